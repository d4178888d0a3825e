//! Intersection, union and difference of sets. A missing key is an empty set.

use crate::argument::{at_least, is};
use crate::context::{Edit, View};
use crate::databases::effect::Change;
use crate::failure::Failure;
use crate::limits::request_budget::ELEMENT_LEN_BYTES;
use crate::spec::CommandResult;
use crate::value::{PACKED_LEN_MAX_BYTES, Set};
use bytes::Bytes;
use indexmap::IndexSet;
use quorate_resp::Reply;

type Combine = fn(&View<'_>, &[Bytes]) -> Result<Vec<Bytes>, Failure>;

fn sets<'a>(view: &View<'a>, keys: &[Bytes]) -> Result<Vec<Option<Set<'a>>>, Failure> {
    keys.iter().map(|key| view.set(key)).collect()
}

/// The members that are in all sets. Stops early if the request runs out of steps.
fn common<'a>(
    view: &View<'a>,
    keys: &[Bytes],
) -> Result<impl Iterator<Item = Bytes> + use<'a>, Failure> {
    let mut sets = sets(view, keys)?.into_iter().collect::<Option<Vec<_>>>().unwrap_or_default();
    sets.sort_by_key(|set| set.len());
    let budget = view.budget();
    let smallest = sets.first().copied();
    let is_in_all = move |member: &Bytes| {
        sets[1..].iter().all(|set| budget.may_search(*set, member) && set.contains(member))
    };
    Ok(budget.metered(smallest.into_iter().flat_map(Set::iter), |_| 2).filter(is_in_all))
}

pub(crate) fn intersection(view: &View<'_>, keys: &[Bytes]) -> Result<Vec<Bytes>, Failure> {
    view.budget().collect_members(common(view, keys)?)
}

pub(crate) fn union(view: &View<'_>, keys: &[Bytes]) -> Result<Vec<Bytes>, Failure> {
    let budget = view.budget();
    let mut all = IndexSet::with_hasher(view.dataset.hash_seed());
    let members = sets(view, keys)?.into_iter().flatten().flat_map(Set::iter);
    for member in members.take_while(|member| budget.may_look_up(member)) {
        let copied_bytes = member.len().min(PACKED_LEN_MAX_BYTES);
        if all.insert(member) {
            budget.allocate(2 * ELEMENT_LEN_BYTES + copied_bytes)?;
        }
    }
    budget.check().map(|()| all.into_iter().collect())
}

pub(crate) fn difference(view: &View<'_>, keys: &[Bytes]) -> Result<Vec<Bytes>, Failure> {
    let budget = view.budget();
    let sets = sets(view, keys)?;
    let Some((Some(first), others)) = sets.split_first() else { return Ok(Vec::new()) };
    let others: Vec<Set<'_>> = others.iter().flatten().copied().collect();
    let is_in_none = |member: &Bytes| {
        others.iter().all(|set| budget.may_search(*set, member) && !set.contains(member))
    };
    budget.collect_members(budget.metered(first.iter(), |_| 2).filter(is_in_none))
}

pub(crate) fn read(view: &View<'_>, combine: Combine) -> CommandResult {
    let members = combine(view, &view.arguments[1..])?;
    Ok(Reply::Set(members.into_iter().map(Reply::Bulk).collect()))
}

pub(crate) fn store(edit: &mut Edit<'_>, combine: Combine) -> CommandResult {
    let key = edit.argument(1).clone();
    let members = combine(&edit.view(), &edit.arguments[2..])?;
    let count = members.len();
    edit.reserve_elements(members.iter())?;
    edit.make(if members.is_empty() {
        Change::Delete { key }
    } else {
        Change::PutSet { key, members }
    });
    Ok(Reply::count(count))
}

pub(crate) fn sintercard(view: &View<'_>) -> CommandResult {
    let count =
        at_least(view.argument(1), 1, Failure::fixed("ERR numkeys should be greater than 0"))?;
    if count > view.count() - 2 {
        return Err(Failure::fixed("ERR Number of keys can't be greater than number of args"));
    }
    let (keys, options) = view.arguments[2..].split_at(count);
    let mut limit = 0;
    let mut args = options.iter();
    while let Some(arg) = args.next() {
        let value = args.next().filter(|_| is(arg, "limit")).ok_or(Failure::SYNTAX)?;
        limit = at_least(value, 0, Failure::fixed("ERR LIMIT can't be negative"))?;
    }
    let limit = if limit == 0 { usize::MAX } else { limit };
    let count = common(view, keys)?.take(limit).count();
    view.budget().check().map(|()| Reply::count(count))
}
