//! How an effect changes a sorted set.

use crate::effect::{Applied, Change};
use crate::undo_log::ValueUndoLog;
use crate::value::{Before, SortedSet, SortedSetBefore};
use bytes::Bytes;
use quorate_ranking::Score;

/// `count` is the number of members that were added or removed. A changed score also counts as a change.
pub(super) fn change(set: &mut SortedSet, change: &Change, undo_log: &mut ValueUndoLog<'_>) -> Applied {
    match change {
        Change::PutScore { member, score, .. } => {
            let old = put(set, member, *score, undo_log);
            Applied { changed: old != Some(*score), count: usize::from(old.is_none()) }
        }
        Change::PutScores { scores, .. } => put_all(set, scores, undo_log),
        Change::RemoveScores { members, .. } => {
            let mut remove = |member: &&Bytes| {
                let score = set.remove(member)?;
                undo_log.step(|| Before::SortedSet(SortedSetBefore::Score((*member).clone(), score)));
                Some(score)
            };
            Applied::count(members.iter().filter(|member| remove(member).is_some()).count())
        }
        Change::RemoveBetween { ends, .. } => {
            let [(first, first_score), (last, last_score)] = &**ends;
            let start = set.count_before(*first_score, first, false);
            let ranks = start..set.count_before(*last_score, last, true).max(start);
            let count = ranks.len();
            if count > 0 {
                let before = set.remove_ranks(ranks, undo_log.is_recorded());
                undo_log.step(|| Before::SortedSet(before));
            }
            Applied::count(count)
        }
        other => unreachable!("{other:?} was made for another kind than sorted set"),
    }
}

fn put(set: &mut SortedSet, member: &Bytes, score: Score, undo_log: &mut ValueUndoLog<'_>) -> Option<Score> {
    if !set.takes(member) {
        let before = set.spread(undo_log.new_incarnation());
        undo_log.step(|| Before::SortedSet(before));
    }
    let old = set.put(member, score);
    note(member, old, score, undo_log);
    old
}

/// Records the previous score of a member.
fn note(member: &Bytes, old: Option<Score>, score: Score, undo_log: &mut ValueUndoLog<'_>) {
    if old != Some(score) {
        undo_log.step(|| {
            let member = member.clone();
            Before::SortedSet(
                old.map_or(SortedSetBefore::Absent(member.clone()), |old| {
                    SortedSetBefore::Score(member, old)
                }),
            )
        });
    }
}

fn put_all(set: &mut SortedSet, scores: &[(Bytes, Score)], undo_log: &mut ValueUndoLog<'_>) -> Applied {
    let mut old = Vec::with_capacity(scores.len());
    // Any of them may make the set too large for the small form.
    while set.is_packed()
        && let Some((member, score)) = scores.get(old.len())
    {
        old.push(put(set, member, *score, undo_log));
    }
    let rest = &scores[old.len()..];
    let items: Vec<_> = rest.iter().map(|(member, score)| (&member[..], *score)).collect();
    let rest_old = set.put_all(&items);
    rest.iter().zip(&rest_old).for_each(|((member, score), old)| note(member, *old, *score, undo_log));
    old.extend(rest_old);
    let changed = scores.iter().zip(&old).any(|((_, score), old)| *old != Some(*score));
    Applied { changed, count: old.iter().filter(|old| old.is_none()).count() }
}
