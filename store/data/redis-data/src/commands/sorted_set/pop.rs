//! Commands that remove the lowest or highest members, possibly after blocking.

use super::{copied, listed, remove, score_reply};
use crate::argument::count;
use crate::commands::pop::{MultiPopArgs, several, timeout, tried};
use crate::context::Edit;
use crate::failure::Failure;
use crate::spec::{BlockingResult, CommandResult};
use crate::value::End;
use bytes::Bytes;
use quorate_ranking::Score;
use quorate_resp::Reply;

/// The names of the ends: the lowest score is on the left.
const ENDS: [&str; 2] = ["min", "max"];

/// Removes up to `count` members, starting at the end.
fn take(
    edit: &mut Edit<'_>,
    key: &Bytes,
    end: End,
    count: usize,
) -> Result<Vec<(Bytes, Score)>, Failure> {
    let Some(set) = edit.view().sorted_set(key)? else { return Ok(Vec::new()) };
    let count = count.min(set.len());
    let ranks = match end {
        End::Left => 0..count,
        End::Right => set.len() - count..set.len(),
    };
    // The undo log gets a copy, too.
    edit.budget().allocate_elements(2 * count)?;
    let mut taken: Vec<_> = copied(edit.budget(), set.range(ranks.clone()))?.collect();
    if end == End::Right {
        taken.reverse();
    }
    remove(edit, key, ranks)?;
    Ok(taken)
}

pub(crate) fn pop(edit: &mut Edit<'_>, end: End) -> CommandResult {
    if edit.count() > 3 {
        return Err(Failure::SYNTAX);
    }
    let wanted = edit.arguments.get(2).map(|text| count(text)).transpose()?;
    let taken = take(edit, edit.argument(1), end, wanted.unwrap_or(1))?;
    // Without a count, the reply has no pairs in either protocol version.
    Ok(if wanted.is_some() { listed(taken.into_iter(), true) } else { Reply::Array(flat(taken)) })
}

fn flat(members: Vec<(Bytes, Score)>) -> Vec<Reply> {
    members
        .into_iter()
        .flat_map(|(member, score)| [Reply::Bulk(member), score_reply(score)])
        .collect()
}

/// The first of `keys` that contains a sorted set.
fn first_sorted_set<'a>(edit: &Edit<'_>, keys: &'a [Bytes]) -> Result<Option<&'a Bytes>, Failure> {
    for key in keys {
        if edit.view().sorted_set(key)?.is_some() {
            return Ok(Some(key));
        }
    }
    Ok(None)
}

fn pop_several(edit: &mut Edit<'_>, wanted: &MultiPopArgs<'_>) -> Result<Option<Reply>, Failure> {
    let Some(key) = first_sorted_set(edit, wanted.keys)? else { return Ok(None) };
    let taken = take(edit, key, wanted.end, wanted.count)?;
    // The reply has pairs in both protocol versions.
    let pair = |(member, score)| Reply::Array(vec![Reply::Bulk(member), score_reply(score)]);
    let pairs = Reply::Array(taken.into_iter().map(pair).collect());
    Ok(Some(Reply::Array(vec![Reply::Bulk(key.clone()), pairs])))
}

pub(crate) fn zmpop(edit: &mut Edit<'_>) -> CommandResult {
    let wanted = several(&edit.arguments[1..], ENDS)?;
    Ok(pop_several(edit, &wanted)?.unwrap_or(Reply::NullArray))
}

pub(crate) fn bzmpop(edit: &mut Edit<'_>) -> Result<BlockingResult, Failure> {
    let wanted = several(&edit.arguments[2..], ENDS)?;
    let timeout_ms = timeout(edit.argument(1))?;
    Ok(tried(pop_several(edit, &wanted)?, timeout_ms, Reply::NullArray))
}

pub(crate) fn blocking_pop(edit: &mut Edit<'_>, end: End) -> Result<BlockingResult, Failure> {
    let (last, before) = edit.arguments.split_last().expect("a command has a name");
    let timeout_ms = timeout(last)?;
    let Some(key) = first_sorted_set(edit, &before[1..])? else {
        return Ok(tried(None, timeout_ms, Reply::NullArray));
    };
    let taken = flat(take(edit, key, end, 1)?);
    Ok(BlockingResult::Done(Reply::Array(
        std::iter::once(Reply::Bulk(key.clone())).chain(taken).collect(),
    )))
}
