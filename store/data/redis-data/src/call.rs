//! The commands that a dry run leaves to the shards of large keys.

use bytes::Bytes;
use quorate_resp::Reply;

/// A command on one large key. It has passed the checks of its user's rights.
#[derive(Clone, PartialEq, Debug)]
pub struct RemoteCall {
    pub(crate) database: u16,
    pub(crate) arguments: Vec<Bytes>,
    pub(crate) rehearsal: Option<Rehearsal>,
}

/// How a command was evaluated tentatively. With the same value, time and seed, it does the same
/// again.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Rehearsal {
    pub at_ms: i64,
    pub seed: u64,
    pub reply: Reply,
    pub has_effects: bool,
}
