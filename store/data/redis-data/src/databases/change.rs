//! How an effect changes a part of a value.

use crate::databases::effect::{Applied, Change, Expiry};
use crate::value::{
    Before, Body, Editor, End, Form, Large, Stream, Value, hash, list, set, sorted_set, string,
};
use bytes::Bytes;

/// The initial value if the key does not exist.
pub(crate) fn fresh(key: &[u8], change: &Change) -> Option<Body> {
    let form = match change {
        Change::Overwrite { .. } => Form::RawString,
        Change::PutFields { .. } | Change::WriteFields { .. } => Form::Hash,
        Change::AddMembers { .. } => Form::Integers,
        Change::Push { .. } => Form::List,
        Change::PutScore { .. } | Change::PutScores { .. } => Form::SortedSet,
        Change::Stream { change, .. } if change.creates() => {
            return Some(Body::large(key, None, Large::Stream(Box::new(Stream::new()))));
        }
        _ => return None,
    };
    Some(Body::packed(key, None, form, &[]))
}

/// Changes a part of a value.
pub(crate) fn change_value(editor: &mut Editor<'_>, change: &Change) -> Applied {
    match (editor.value(), change) {
        (Value::String(_), Change::Overwrite { offset, bytes, .. }) => {
            string::overwrite(editor, *offset, bytes);
            Applied::CHANGED
        }
        (Value::Hash(_), change) => change_hash(editor, change),
        (Value::Set(_), Change::AddMembers { members, .. }) => {
            count(members, |member| set::add(editor, member))
        }
        (Value::Set(_), Change::RemoveMembers { members, .. }) => {
            count(members, |member| set::remove(editor, member))
        }
        (Value::List(list), change) => change_list(list.len(), editor, change),
        (Value::SortedSet(_), change) => change_sorted_set(editor, change),
        (Value::Stream(_), Change::Stream { change, .. }) => {
            let (Large::Stream(stream), recorder) = editor.large() else {
                unreachable!("it is a stream")
            };
            stream.change(change, || recorder.new_incarnation()).map_or(
                Applied::NOTHING,
                |(count, before)| {
                    if recorder.is_recorded() {
                        recorder.record(Before::Stream(Box::new(before)));
                    }
                    Applied { changed: true, count }
                },
            )
        }
        (value, change) => {
            unreachable!("{change:?} was made for another kind than {}", value.kind())
        }
    }
}

/// Counts the names for which `change` changes something.
fn count(names: &[Bytes], mut change: impl FnMut(&Bytes) -> bool) -> Applied {
    Applied::count(names.iter().filter(|name| change(name)).count())
}

fn change_hash(editor: &mut Editor<'_>, change: &Change) -> Applied {
    let mut put = |pairs: &[(Bytes, Bytes)], expiry| {
        let count =
            pairs.iter().filter(|(name, value)| hash::put(editor, name, value, expiry)).count();
        Applied { changed: !pairs.is_empty(), count }
    };
    match change {
        Change::PutFields { pairs, .. } => put(pairs, Expiry::Never),
        Change::WriteFields { pairs, expiry, .. } => put(pairs, *expiry),
        Change::RemoveFields { fields, .. } => count(fields, |name| hash::remove(editor, name)),
        Change::SetFieldExpiry { fields, at_ms, .. } => {
            count(fields, |name| hash::set_expiry(editor, name, *at_ms))
        }
        Change::ExpireFields { now_ms, count_max, .. } => {
            Applied::count(hash::remove_expired(editor, *now_ms, *count_max))
        }
        other => unreachable!("{other:?} was made for another kind than hash"),
    }
}

fn change_list(len: usize, editor: &mut Editor<'_>, change: &Change) -> Applied {
    match change {
        Change::Push { end, values, .. } => list::push(editor, *end, values),
        Change::Pop { end, count, .. } => list::pop(editor, *end, *count),
        Change::SetAt { index, .. } if *index >= len => {}
        Change::SetAt { index, value, .. } => {
            list::set(editor, *index, value);
            return Applied::CHANGED;
        }
        Change::Insert { index, value, .. } => list::insert(editor, *index, value),
        Change::RemoveAt { indices, .. } => list::remove(editor, indices),
        Change::Keep { start, len: kept, .. } => {
            list::pop(editor, End::Right, len.saturating_sub(start.saturating_add(*kept)));
            list::pop(editor, End::Left, *start);
        }
        other => unreachable!("{other:?} was made for another kind than list"),
    }
    let Value::List(list) = editor.value() else { unreachable!("it is a list") };
    Applied::count(len.abs_diff(list.len()))
}

/// `count` is the number of members that were added or removed. A changed score also counts as a
/// change.
fn change_sorted_set(editor: &mut Editor<'_>, change: &Change) -> Applied {
    match (editor.value(), change) {
        (_, Change::PutScore { member, score, .. }) => {
            let old = sorted_set::put(editor, member, *score);
            Applied { changed: old != Some(*score), count: usize::from(old.is_none()) }
        }
        (_, Change::PutScores { scores, .. }) => {
            let old = sorted_set::put_all(editor, scores);
            let changed = scores.iter().zip(&old).any(|((_, score), old)| *old != Some(*score));
            Applied { changed, count: old.iter().filter(|old| old.is_none()).count() }
        }
        (_, Change::RemoveScores { members, .. }) => {
            count(members, |member| sorted_set::remove(editor, member))
        }
        (Value::SortedSet(set), Change::RemoveBetween { ends, .. }) => {
            let ranks = set.ranks_between(ends);
            if !ranks.is_empty() {
                sorted_set::remove_ranks(editor, ranks.clone());
            }
            Applied::count(ranks.len())
        }
        (_, other) => unreachable!("{other:?} was made for another kind than sorted set"),
    }
}
