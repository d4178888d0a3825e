//! Applies effects: on the leader during the evaluation of a command, on the other replicas from
//! the log.
//!
//! Applying cannot fail, because everything that an effect needs existed when it was created, and
//! the log keeps the order. If an effect finds a value of another type, the states differ. This is
//! a bug and stops the node.

use crate::databases::change::{change_value, fresh};
use crate::databases::database::Database;
use crate::databases::effect::{Applied, Change, Effect, Expiry};
use crate::databases::entry::Position;
use crate::databases::undo_log::UndoLog;
use crate::value::{Body, Editor, Form, Large, set, sorted_set, string};

/// Applies an effect to the databases that it concerns.
pub(crate) fn apply(
    databases: &mut [Database],
    effect: &Effect,
    undo_log: &mut UndoLog,
) -> Applied {
    let from = usize::from(effect.database);
    match &effect.change {
        Change::Copy { key, to_database, to } => {
            let Some(entry) = databases[from].get(key) else { return Applied::NOTHING };
            let body = entry.record.body.clone().renamed(to);
            databases[usize::from(*to_database)].put_copy(body, undo_log)
        }
        Change::Move { key, to_database } => {
            let Some(body) = databases[from].lift(key, undo_log) else { return Applied::NOTHING };
            databases[usize::from(*to_database)].put(body, undo_log)
        }
        change => apply_within(&mut databases[from], change, undo_log),
    }
}

/// Applies an effect on a single database.
fn apply_within(database: &mut Database, change: &Change, undo_log: &mut UndoLog) -> Applied {
    match change {
        Change::Delete { key } => {
            let Some(position) = database.find(key) else { return Applied::flag(false) };
            database.delete(position, undo_log);
            Applied::flag(true)
        }
        Change::Expire { key } => {
            let Some(position) = database.find(key) else { return Applied::flag(false) };
            database.expire(position, undo_log);
            Applied::flag(true)
        }
        Change::ExpireAt { key, at_ms } => {
            let Some(position) = database.find(key) else { return Applied::flag(false) };
            database.set_expiry(position, Some(*at_ms), undo_log);
            Applied::flag(true)
        }
        Change::Persist { key } => {
            let expires = |position: &Position| database.expiry_ms(*position).is_some();
            let Some(position) = database.find(key).filter(expires) else {
                return Applied::flag(false);
            };
            database.set_expiry(position, None, undo_log);
            Applied::flag(true)
        }
        Change::Rename { key, to } => {
            let Some(body) = database.lift(key, undo_log) else { return Applied::NOTHING };
            database.put(body.renamed(to), undo_log)
        }
        Change::Flush => Applied::count(database.flush(undo_log)),
        Change::PutString { key, value, encoding, expiry } => {
            let kept_ms = if *expiry == Expiry::Kept {
                database.get(key).and_then(|old| old.expires_at_ms)
            } else {
                None
            };

            let mut body = string::body(key, expiry.after(kept_ms), value, *encoding);
            if let Some(Large::String(text)) = body.large_mut() {
                text.divide_if_long(|| undo_log.incarnations.begin());
            }
            database.put(body, undo_log)
        }
        Change::PutSet { key, members } => {
            let mut body = Body::packed(key, None, Form::Integers, &[]);
            // An undo removes the whole value, so the steps that build it are not recorded.
            undo_log.silently(|recorder| {
                let mut editor = Editor::new(&mut body, recorder);
                for member in members {
                    set::add(&mut editor, member);
                }
            });
            Applied { count: members.len(), ..database.put(body, undo_log) }
        }
        Change::PutSortedSet { key, scores } => {
            let body = undo_log.silently(|recorder| sorted_set::body(key, scores, recorder));
            Applied { count: scores.len(), ..database.put(body, undo_log) }
        }
        change => {
            let key = change.key().expect("only a flush has no key");
            database.change(
                key,
                || fresh(key, change),
                undo_log,
                |editor| change_value(editor, change),
            )
        }
    }
}
