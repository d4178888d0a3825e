//! Sorted sets, by command type.

pub(crate) mod algebra;
pub(crate) mod pop;
pub(crate) mod range;
mod read;
mod update;

pub(crate) use algebra::zintercard;
pub(crate) use pop::{bzmpop, zmpop};
pub(crate) use range::zrangestore;
pub(crate) use read::{rank, zcard, zmscore, zrandmember, zscore};
pub(crate) use update::{has_capacity, zadd, zincrby, zrem};

use crate::context::Edit;
use crate::databases::effect::Change;
use crate::failure::Failure;
use crate::limits::request_budget::RequestBudget;
use crate::value::SortedSet;
use bytes::Bytes;
use quorate_ranking::Score;
use quorate_resp::Reply;
use std::ops::{Deref, Range};

/// This only happens with more than 32 GiB of members.
pub(crate) const FULL: Failure = Failure::fixed("ERR the sorted set is full");

/// Most members are not longer than this.
const LIKELY_LEN_BYTES: usize = 16;
/// The memory for such a member with its score, while it is copied into a reply.
const MEMBER_LEN_BYTES: usize = 112;

fn score_reply(score: Score) -> Reply {
    Reply::Double(score.get())
}

/// Copies members with their scores into a single buffer.
fn copied<M: Deref<Target = [u8]>, I: Iterator<Item = (M, Score)>>(
    budget: &RequestBudget,
    members: I,
) -> Result<impl Iterator<Item = (Bytes, Score)> + use<M, I>, Failure> {
    let (least, _) = members.size_hint();
    budget.allocate(least * MEMBER_LEN_BYTES)?;
    let mut all = Vec::with_capacity(least * LIKELY_LEN_BYTES);
    let mut ends = Vec::with_capacity(least);
    for (member, score) in members {
        if member.len() > LIKELY_LEN_BYTES || ends.len() >= least {
            budget
                .allocate(member.len() + if ends.len() < least { 0 } else { MEMBER_LEN_BYTES })?;
        }
        all.extend_from_slice(&member);
        ends.push((all.len(), score));
    }
    let all = Bytes::from(all);
    let mut start = 0;
    Ok(ends
        .into_iter()
        .map(move |(end, score)| (all.slice(std::mem::replace(&mut start, end)..end), score)))
}

/// Converts members to a reply, optionally with their scores.
fn listed(members: impl Iterator<Item = (Bytes, Score)>, with_scores: bool) -> Reply {
    if with_scores {
        Reply::Pairs(
            members.map(|(member, score)| (Reply::Bulk(member), score_reply(score))).collect(),
        )
    } else {
        Reply::Array(members.map(|(member, _)| Reply::Bulk(member)).collect())
    }
}

/// Replaces the value of `key` with a sorted set. Returns the number of members.
pub(crate) fn store(
    edit: &mut Edit<'_>,
    key: &Bytes,
    scores: Vec<(Bytes, Score)>,
) -> Result<usize, Failure> {
    if !SortedSet::EMPTY.has_capacity_for(scores.iter().map(|(member, _)| member.len())) {
        return Err(FULL);
    }
    edit.reserve_elements(scores.iter().map(|(member, _)| member))?;
    let key = key.clone();
    let count = scores.len();
    edit.make(if count == 0 {
        Change::Delete { key }
    } else {
        Change::PutSortedSet { key, scores }
    });
    Ok(count)
}

/// Removes the members with these ranks.
fn remove(edit: &mut Edit<'_>, key: &Bytes, ranks: Range<usize>) -> Result<(), Failure> {
    let Some(set) = edit.view().sorted_set(key)?.filter(|_| !ranks.is_empty()) else {
        return Ok(());
    };
    let member = |rank| {
        let (member, score) =
            set.range(rank..rank + 1).next().expect("ranks that are there have members");
        (Bytes::copy_from_slice(member), score)
    };
    edit.budget().remove(ranks.len())?;
    let key = key.clone();
    let first = member(ranks.start);
    edit.make(if ranks.len() == 1 {
        Change::RemoveScores { key, members: vec![first.0] }
    } else {
        Change::RemoveBetween { key, ends: Box::new([first, member(ranks.end - 1)]) }
    });
    Ok(())
}
