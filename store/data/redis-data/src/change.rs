//! How an effect changes a value, step by step.
//!
//! Each step is recorded in the undo log, which keeps the old data as long as the change may have to be undone.

mod sorted_set;

use crate::effect::{Applied, Change};
use crate::undo_log::ValueUndoLog;
use crate::value::{Before, End, Hash, List, Set, SortedSet, Stream, StringEncoding, StringValue, Value};
use bytes::Bytes;

/// The initial value if the key does not exist.
pub(crate) fn fresh(change: &Change) -> Option<Value> {
    match change {
        Change::Overwrite { .. } => Some(Value::String(StringValue::new(&Bytes::new(), StringEncoding::Raw))),
        Change::PutFields { .. } => Some(Value::Hash(Hash::new(true))),
        Change::AddMembers { .. } => Some(Value::Set(Set::new())),
        Change::Push { .. } => Some(Value::List(List::default())),
        Change::PutScore { .. } | Change::PutScores { .. } => Some(Value::SortedSet(SortedSet::new())),
        Change::Stream { change, .. } if change.creates() => Some(Value::Stream(Box::new(Stream::new()))),
        _ => None,
    }
}

/// Changes a part of a value.
pub(crate) fn change_value(value: &mut Value, change: &Change, undo_log: &mut ValueUndoLog<'_>) -> Applied {
    match (value, change) {
        (Value::String(text), Change::Overwrite { offset, bytes, .. }) => {
            undo_log.step(|| Before::String(text.before(*offset, bytes.len())));
            text.overwrite(*offset, bytes);
            Applied::CHANGED
        }
        (Value::Hash(hash), Change::PutFields { pairs, .. }) => put_fields(hash, pairs, undo_log),
        (Value::Hash(hash), Change::RemoveFields { fields, .. }) => {
            let gone = fields.iter().filter_map(|field| hash.remove(field));
            Applied::count(gone.map(|before| undo_log.step(|| Before::Hash(before))).count())
        }
        (Value::Set(set), Change::AddMembers { members, .. }) => {
            Applied::count(add_members(set, members, undo_log))
        }
        (Value::Set(set), Change::RemoveMembers { members, .. }) => {
            let gone = members.iter().filter_map(|member| set.remove(member));
            Applied::count(gone.map(|before| undo_log.step(|| Before::Set(before))).count())
        }
        (Value::List(list), change) => change_list(list, change, undo_log),
        (Value::SortedSet(set), change) => sorted_set::change(set, change, undo_log),
        (Value::Stream(stream), Change::Stream { change, .. }) => {
            let changed = stream.change(change, || undo_log.new_incarnation());
            changed.map_or(Applied::NOTHING, |(count, before)| {
                undo_log.step(|| Before::Stream(Box::new(before)));
                Applied { changed: true, count }
            })
        }
        (value, change) => unreachable!("{change:?} was made for another kind than {}", value.kind()),
    }
}

fn put_fields(hash: &mut Hash, pairs: &[(Bytes, Bytes)], undo_log: &mut ValueUndoLog<'_>) -> Applied {
    let len = hash.len();
    let longest = pairs.iter().map(|(field, value)| field.len().max(value.len())).max().unwrap_or(0);
    if let Some(before) = hash.unpack_for(longest) {
        undo_log.step(|| Before::Hash(before));
    }
    for (field, value) in pairs {
        let before = hash.put(field, Bytes::copy_from_slice(value));
        undo_log.step(|| Before::Hash(before));
    }
    if let Some(before) = hash.unpack_for(0) {
        undo_log.step(|| Before::Hash(before));
    }
    if hash.overflows(longest) {
        let before = hash.spread(undo_log.new_incarnation());
        undo_log.step(|| Before::Hash(before));
    }
    Applied { changed: !pairs.is_empty(), count: hash.len() - len }
}

/// Adds members. Returns how many are new.
pub(crate) fn add_members(set: &mut Set, members: &[Bytes], undo_log: &mut ValueUndoLog<'_>) -> usize {
    let len = set.len();
    for member in members {
        if let Some(before) = set.mix_for(Some(member)) {
            undo_log.step(|| Before::Set(before));
        }
        if let Some(before) = set.add(member) {
            undo_log.step(|| Before::Set(before));
        }
    }
    if let Some(before) = set.mix_for(None) {
        undo_log.step(|| Before::Set(before));
    }
    if set.overflows(members.iter().map(Bytes::len).max().unwrap_or(0)) {
        let before = set.spread(undo_log.new_incarnation());
        undo_log.step(|| Before::Set(before));
    }
    set.len() - len
}

fn change_list(list: &mut List, change: &Change, undo_log: &mut ValueUndoLog<'_>) -> Applied {
    let len = list.len();
    let before = match change {
        Change::Push { end, values, .. } => list.push(*end, values),
        Change::Pop { end, count, .. } => list.pop(*end, *count),
        Change::SetAt { index, value, .. } => match list.set(*index, value) {
            Some(before) => before,
            None => return Applied::NOTHING,
        },
        Change::Insert { index, value, .. } => list.insert(*index, value),
        Change::RemoveAt { indices, .. } => list.remove(indices),
        Change::Keep { start, len, .. } => {
            let before = list.pop(End::Right, list.len().saturating_sub(start.saturating_add(*len)));
            undo_log.step(|| Before::List(before));
            list.pop(End::Left, *start)
        }
        other => unreachable!("{other:?} was made for another kind than list"),
    };
    undo_log.step(|| Before::List(before));
    if list.overflows() {
        let before = list.spread(undo_log.new_incarnation());
        undo_log.step(|| Before::List(before));
    }
    if matches!(change, Change::SetAt { .. }) {
        Applied::CHANGED
    } else {
        Applied::count(len.abs_diff(list.len()))
    }
}
