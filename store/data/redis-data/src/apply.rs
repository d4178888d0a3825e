//! Applies effects: on the leader during the evaluation of a command, on the other replicas from the log.
//!
//! Applying cannot fail, because everything that an effect needs existed when it was created, and the log keeps the
//! order. If an effect finds a value of another type, the states differ. This is a bug and stops the node.

use crate::change::{add_members, change_value, fresh};
use crate::database::Database;
use crate::effect::{Applied, Change, Effect, Expiry};
use crate::undo_log::UndoLog;
use crate::value::{Set, SortedSet, StringValue, Value};
use bytes::Bytes;

/// Applies an effect to the databases that it concerns.
pub(crate) fn apply(databases: &mut [Database], effect: &Effect, undo_log: &mut UndoLog) -> Applied {
    let from = usize::from(effect.database);
    match &effect.change {
        Change::Copy { key, to_database, to } => {
            let copied = databases[from].get(key).cloned();
            let database = &mut databases[usize::from(*to_database)];
            copied.map_or(Applied::NOTHING, |mut entry| {
                if let Some(parts) = entry.value.parts_mut() {
                    parts.renew(undo_log.incarnations.begin());
                }
                put_whole(database, to, entry.value, entry.expires_at_ms, undo_log)
            })
        }
        Change::Move { key, to_database } => {
            let moved = databases[from].lift(key, undo_log);
            let database = &mut databases[usize::from(*to_database)];
            moved.map_or(Applied::NOTHING, |entry| {
                put_whole(database, key, entry.value, entry.expires_at_ms, undo_log)
            })
        }
        change => apply_within(&mut databases[from], change, undo_log),
    }
}

/// Applies an effect on a single database.
fn apply_within(database: &mut Database, change: &Change, undo_log: &mut UndoLog) -> Applied {
    match change {
        Change::Delete { key } => {
            let position = database.find(key);
            Applied::flag(position.map(|position| database.delete(position, undo_log)).is_some())
        }
        Change::Expire { key } => {
            let position = database.find(key);
            Applied::flag(position.map(|position| database.expire(position, undo_log)).is_some())
        }
        Change::ExpireAt { key, at_ms } => {
            let position = database.find(key);
            let set = |position| database.set_expiry(position, Some(*at_ms), undo_log);
            Applied::flag(position.map(set).is_some())
        }
        Change::Persist { key } => {
            let expires = |position: &usize| database.expiry_ms(*position).is_some();
            let position = database.find(key).filter(expires);
            Applied::flag(position.map(|position| database.set_expiry(position, None, undo_log)).is_some())
        }
        Change::Rename { key, to } => database.lift(key, undo_log).map_or(Applied::NOTHING, |entry| {
            put_whole(database, to, entry.value, entry.expires_at_ms, undo_log)
        }),
        Change::Flush => Applied::count(database.flush(undo_log)),
        Change::PutString { key, value, encoding, expiry } => {
            let position = database.put(key, Value::String(StringValue::new(value, *encoding)), undo_log);
            let at_ms = match expiry {
                Expiry::Kept => return Applied::CHANGED,
                Expiry::Never => None,
                Expiry::At(at_ms) => Some(*at_ms),
            };
            set_expiry(database, position, at_ms, undo_log)
        }
        Change::PutSet { key, members } => {
            let mut set = Set::new();
            undo_log.silently(|undo_log| add_members(&mut set, members, undo_log));
            put_whole(database, key, Value::Set(set), None, undo_log);
            Applied { changed: true, count: members.len() }
        }
        Change::PutSortedSet { key, scores } => {
            let set =
                undo_log.silently(|undo_log| SortedSet::from_sorted(scores, || undo_log.new_incarnation()));
            put_whole(database, key, Value::SortedSet(set), None, undo_log);
            Applied { changed: true, count: scores.len() }
        }
        change => database.change(
            change.key().expect("only a flush has no key"),
            || fresh(change),
            undo_log,
            |value, undo_log| change_value(value, change, undo_log),
        ),
    }
}

/// Replaces a key's value and expiry.
fn put_whole(
    database: &mut Database,
    key: &Bytes,
    value: Value,
    expires_at_ms: Option<i64>,
    undo_log: &mut UndoLog,
) -> Applied {
    let position = database.put(key, value, undo_log);
    set_expiry(database, position, expires_at_ms, undo_log)
}

/// Sets the expiry of a key that was just written.
fn set_expiry(
    database: &mut Database,
    position: usize,
    at_ms: Option<i64>,
    undo_log: &mut UndoLog,
) -> Applied {
    if database.expiry_ms(position) != at_ms {
        database.set_expiry(position, at_ms, undo_log);
    }
    Applied::CHANGED
}
