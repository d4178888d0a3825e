//! Why a shard has not executed a transaction or a script.

use crate::Step;
use crate::call::RemoteCall;
use crate::databases::wall_clock::FrozenClock;
use bytes::Bytes;
use quorate_resp::Reply;

pub(crate) const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";

/// Why nothing was done.
#[derive(Clone, PartialEq, Debug)]
pub enum Refusal {
    /// A watched key has changed.
    Changed,
    /// A script has used these databases and keys, which are not here. It can run again with their
    /// values.
    MissingKeys(Vec<(u16, Bytes)>),
    /// A dry run has guessed some replies.
    Incomplete(Box<Lacking>),
    /// This shard does not have the script with this SHA-1. Another one may have it.
    MissingScript(Bytes),
    /// The range of a shard has another end than the request assumes. `returned` has the content of
    /// a request with commands or a transaction, so that routers need not keep a copy of each one.
    Moved { range_end: u16, returned: Box<Step> },
    /// Any other reason, as the reply for the client.
    Error(Reply),
}

/// What the next dry run needs.
#[derive(Clone, PartialEq, Debug)]
pub struct Lacking {
    /// Databases and keys that it did not know, and large ones whose whole values it needs.
    pub keys: Vec<(u16, Bytes)>,
    /// All commands on each large key that has some without a reply, in their order.
    pub calls: Vec<RemoteCall>,
    pub clock: FrozenClock,
}

impl Refusal {
    /// The reply for the client, if nobody tries again.
    #[must_use]
    pub fn reply(self) -> Reply {
        match self {
            Refusal::Changed => Reply::NullArray,
            Refusal::MissingKeys(_) | Refusal::Incomplete(_) => Reply::error(
                "ERR nothing was done: a script uses too many keys in other shards. Put the same {tag} into their names \
                 (docs/reference/limits.md)",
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
            Refusal::Incomplete(lacking) => {
                let names = lacking.keys.iter().map(|(_, key)| key.len());
                names
                    .chain(lacking.calls.iter().flat_map(|call| &call.arguments).map(Bytes::len))
                    .sum()
            }
            Refusal::MissingKeys(keys) => keys.iter().map(|(_, key)| key.len()).sum(),
            Refusal::MissingScript(name) => name.len(),
            Refusal::Error(error) => error.len_bytes(),
        }
    }
}
