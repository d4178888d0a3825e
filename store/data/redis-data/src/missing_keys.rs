//! The commands and keys that a script cannot use in a shard of a keyspace, which has only some slots.

use crate::command::Command;
use crate::commands::leaderboard::Spread;
use crate::request::Response;
use crate::scope::KeyScope;
use bytes::Bytes;
use quorate_resp::Reply;
use std::collections::BTreeSet;

/// A script has accessed keys that it does not declare, and that are not here. All its changes were undone, so it can
/// run again with the values of these keys.
pub struct MissingKeys;

impl MissingKeys {
    const MESSAGE: &str = "ERR nothing was done: a script uses keys in other shards of this keyspace without declaring \
                        them. Declare its keys, or put the same {tag} into their names";

    /// The reply to the script, or to its transaction.
    #[must_use]
    pub fn reply() -> Reply {
        Reply::error(Self::MESSAGE)
    }

    /// Whether this is [`MissingKeys::reply`].
    #[must_use]
    pub fn is(reply: &Reply) -> bool {
        matches!(reply, Reply::Error(text) if text == Self::MESSAGE)
    }

    /// The response to a dry run: the error, and then a reply for each key.
    pub(crate) fn response(keys: BTreeSet<(u16, Bytes)>) -> Response {
        let named =
            |(database, key)| Reply::Array(vec![Reply::Integer(i64::from(database)), Reply::Bulk(key)]);
        Response::Replies([Self::reply()].into_iter().chain(keys.into_iter().map(named)).collect())
    }

    /// The databases and keys that a dry run was missing. Empty if these are the replies to anything else.
    #[must_use]
    pub fn named_in(replies: &[Reply]) -> Vec<(u16, Bytes)> {
        let named = |reply: &Reply| match reply {
            Reply::Array(pair) if let [Reply::Integer(database), Reply::Bulk(key)] = &pair[..] => {
                Some((u16::try_from(*database).ok()?, key.clone()))
            }
            _ => None,
        };
        let keys = replies.split_first().filter(|(first, _)| Self::is(first)).map(|(_, keys)| keys);
        keys.into_iter().flatten().filter_map(named).collect()
    }
}

/// The error of a script's command that concerns all shards of the keyspace.
pub(crate) fn all_shards(scope: &KeyScope, command: &Command) -> Option<Reply> {
    if command.spec.name == "lb.create" {
        let (name, options) = (&command.arguments[1], &command.arguments[2..]);
        if Spread::declared(name, options, scope.is_limited()).is_some() {
            let text = "ERR a leaderboard with SHARDS must be created outside of scripts";
            return Some(Reply::error(text));
        }
    }
    (scope.is_limited() && !command.names_its_keys()).then(|| {
        let name = command.spec.name.to_uppercase();
        Reply::error(format!("ERR '{name}' concerns all shards of this keyspace: use it outside of scripts"))
    })
}
