//! Random members and fields.

use crate::argument::{count, is, negatable};
use crate::context::{Edit, View};
use crate::databases::effect::Change;
use crate::failure::Failure;
use crate::limits::request_budget::LOOKUP_STEPS;
use crate::spec::CommandResult;
use crate::value::Set;
use bytes::Bytes;
use quorate_resp::Reply;
use quorate_types::Rng;
use std::collections::BTreeSet;

/// The maximum number of elements with repetition, which bounds the size of the reply.
const REPEATS_MAX: u64 = 1 << 20;

/// Random positions below `len`: up to `count` different ones, or exactly `-count` with repetition
/// if it is negative.
pub(super) fn random_positions(
    view: &View<'_>,
    count: i64,
    len: usize,
) -> Result<Vec<usize>, Failure> {
    let wanted = count.unsigned_abs();
    let mut rng = view.rng();
    if count < 0 {
        if wanted > REPEATS_MAX {
            return Err(Failure::OUT_OF_RANGE);
        }
        charge(view, wanted as usize)?;
        return Ok((0..wanted).map(|_| rng.below(len as u64) as usize).collect());
    }
    let count = usize::try_from(wanted).unwrap_or(usize::MAX).min(len);
    charge(view, count).map(|()| distinct(&mut rng, count, len))
}

/// Charges the positions of `count` elements, and their places in the reply.
fn charge(view: &View<'_>, count: usize) -> Result<(), Failure> {
    view.budget().allocate_elements(count)?;
    view.budget().spend(2 * LOOKUP_STEPS * count)
}

/// Up to `count` different random positions below `len`, all equally likely.
fn distinct(rng: &mut Rng, count: usize, len: usize) -> Vec<usize> {
    if count >= len {
        return (0..len).collect();
    }
    let mut drawn = BTreeSet::new();
    // Floyd's algorithm: a position that is already drawn is replaced by the newest one, which
    // cannot have been drawn yet.
    for newest in len - count..len {
        let position = rng.below(newest as u64 + 1) as usize;
        if !drawn.insert(position) {
            drawn.insert(newest);
        }
    }
    drawn.into_iter().collect()
}

pub(crate) fn hrandfield(view: &View<'_>) -> CommandResult {
    let key = view.argument(1);
    if view.count() == 2 {
        let Some(hash) = view.hash(key)? else { return Ok(Reply::Null) };
        let position = view.rng().below(hash.len() as u64) as usize;
        return Ok(hash.pick(vec![position]).next().map(|field| field.name.to_bytes()).into());
    }
    let wanted = negatable(view.argument(2))?;
    let with_values = view.count() == 4 && is(view.argument(3), "withvalues");
    if view.count() > 3 && !with_values {
        return Err(Failure::SYNTAX);
    }
    if with_values && wanted.unsigned_abs() > i64::MAX.unsigned_abs() / 2 {
        return Err(Failure::OUT_OF_RANGE);
    }
    let Some(hash) = view.hash(key)? else { return Ok(Reply::Array(Vec::new())) };
    let positions = random_positions(view, wanted, hash.len())?;
    view.budget().allocate_elements(usize::from(with_values) * positions.len())?;
    let drawn = hash.pick(positions);
    let budget = view.budget();
    if !with_values {
        return budget.share_all(drawn.map(|field| Some(field.name)));
    }
    let pairs = drawn
        .map(|field| Ok((budget.share(field.name)?.into(), budget.share(field.value)?.into())));
    pairs.collect::<Result<_, _>>().map(Reply::Pairs)
}

pub(crate) fn srandmember(view: &View<'_>) -> CommandResult {
    let key = view.argument(1);
    if view.count() == 2 {
        let Some(set) = view.set(key)? else { return Ok(Reply::Null) };
        return Ok(set.at(view.rng().below(set.len() as u64) as usize).into());
    }
    if view.count() > 3 {
        return Err(Failure::SYNTAX);
    }
    let wanted = negatable(view.argument(2))?;
    let Some(set) = view.set(key)? else { return Ok(Reply::Array(Vec::new())) };
    let positions = random_positions(view, wanted, set.len())?;
    let members = view.budget().charged(positions.into_iter().map(|position| set.at(position)));
    let members = members.map(Reply::Bulk).collect();
    view.budget().check().map(|()| Reply::Array(members))
}

pub(crate) fn spop(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1).clone();
    if edit.count() > 3 {
        return Err(Failure::SYNTAX);
    }
    let wanted = edit.arguments.get(2).map(|text| count(text)).transpose()?;
    let set = edit.view().set(&key)?;
    let positions = random_positions(
        &edit.view(),
        i64::try_from(wanted.unwrap_or(1)).unwrap_or(i64::MAX),
        set.map_or(0, Set::len),
    )?;
    edit.budget().allocate_elements(3 * positions.len())?;
    let members = positions.into_iter().filter_map(|position| Some(set?.at(position)));
    let members: Vec<Bytes> = edit.budget().charged(members).collect();
    edit.budget().check()?;
    edit.check_logged(members.iter())?;
    if !members.is_empty() {
        edit.make(Change::RemoveMembers { key, members: members.clone() });
    }
    Ok(match wanted {
        Some(_) => Reply::Set(members.into_iter().map(Reply::Bulk).collect()),
        None => members.into_iter().next().into(),
    })
}

#[cfg(test)]
mod tests {
    use super::distinct;
    use quorate_types::Rng;
    use std::collections::BTreeSet;

    #[test]
    fn distinct_places_are_distinct_and_all_are_drawn() {
        let mut rng = Rng::new(7);
        let mut seen = BTreeSet::new();
        for _ in 0..200 {
            let positions: BTreeSet<_> = distinct(&mut rng, 3, 10).into_iter().collect();
            assert_eq!(positions.len(), 3);
            seen.extend(positions);
        }
        assert_eq!(seen, (0..10).collect());
        assert_eq!(distinct(&mut rng, 11, 3), [0, 1, 2]);
    }
}
