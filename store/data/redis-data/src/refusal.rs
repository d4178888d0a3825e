//! Why a shard has not executed a transaction or a script.

use crate::Step;
use bytes::Bytes;
use quorate_resp::Reply;

pub(crate) const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";

/// Why nothing was done.
#[derive(Clone, PartialEq, Debug)]
pub enum Refusal {
    /// A watched key has changed.
    Changed,
    /// A script has used these databases and keys, which are not here. It can run again with their values.
    MissingKeys(Vec<(u16, Bytes)>),
    /// This shard does not have the script with this SHA-1. Another one may have it.
    MissingScript(Bytes),
    /// The range of a shard has another end than the request assumes. `returned` has the content of a request with
    /// commands or a transaction, so that routers need not keep a copy of each one.
    Moved { range_end: u16, returned: Box<Step> },
    /// Any other reason, as the reply for the client.
    Error(Reply),
}

impl Refusal {
    /// The reply for the client, if nobody tries again.
    #[must_use]
    pub fn reply(self) -> Reply {
        match self {
            Refusal::Changed => Reply::NullArray,
            Refusal::MissingKeys(_) => Reply::error(
                "ERR nothing was done: a script uses too many keys in other shards of this keyspace without declaring \
                 them. Declare its keys, or put the same {tag} into their names",
            ),
            Refusal::MissingScript(_) => Reply::error(NO_SCRIPT),
            Refusal::Moved { .. } => Reply::error("TRYAGAIN nothing was done: the shard was split"),
            Refusal::Error(error) => error,
        }
    }

    pub(crate) fn len_bytes(&self) -> usize {
        match self {
            Refusal::Moved { returned, .. } => returned.len_bytes(),
            Refusal::Changed => 0,
            Refusal::MissingKeys(keys) => keys.iter().map(|(_, key)| key.len()).sum(),
            Refusal::MissingScript(name) => name.len(),
            Refusal::Error(error) => error.len_bytes(),
        }
    }
}
