//! The commands that a script cannot use in a part of a keyspace, which has only some slots.

use crate::command::Command;
use crate::commands::leaderboard::Spread;
use crate::scope::KeyScope;
use quorate_resp::Reply;

/// The error of a script's command that concerns other parts of the keyspace.
pub(crate) fn other_part(scope: &KeyScope, command: &Command) -> Option<Reply> {
    if command.spec.name == "lb.create" {
        let (name, options) = (&command.arguments[1], &command.arguments[2..]);
        if Spread::declared(command.database, name, options, scope.is_limited()).is_some() {
            let text = "ERR a leaderboard with OVER or PARTS must be created outside of scripts";
            return Some(Reply::error(text));
        }
    }
    if !scope.is_limited() {
        return None;
    }
    if command.keys().next().is_none() || command.reads_computed_keys() {
        let name = command.spec.name.to_uppercase();
        let text = format!("ERR '{name}' concerns all parts of this keyspace: use it outside of scripts");
        return Some(Reply::error(text));
    }
    let text = "ERR Script attempted to access a key that is not in the slots of its declared keys";
    (!command.keys().all(|key| scope.contains(command.database, key))).then(|| Reply::error(text))
}
