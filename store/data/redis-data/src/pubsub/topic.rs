//! Topics and messages.

use quorate_resp::Reply;
use quorate_types::{Bytes, GroupId};

/// How a topic selects messages.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// All messages of one channel (`SUBSCRIBE`).
    Channel,
    /// The messages of all channels with a matching name (`PSUBSCRIBE`).
    Pattern,
    /// All messages of one shard channel (`SSUBSCRIBE`). Patterns do not match these channels.
    ShardChannel,
}

impl Kind {
    pub const ALL: [Kind; 3] = [Kind::Channel, Kind::Pattern, Kind::ShardChannel];
}

/// What a client subscribes to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Topic {
    /// The id of its keyspace. Each keyspace has its own channels.
    pub keyspace: GroupId,
    pub kind: Kind,
    pub name: Bytes,
}

/// A published message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    /// As [`Topic::keyspace`].
    pub keyspace: GroupId,
    /// [`Kind::Channel`] or [`Kind::ShardChannel`].
    pub kind: Kind,
    pub channel: Bytes,
    pub payload: Bytes,
}

/// Clients of Redis Sentinel connect to the address in a message of this channel, and send their
/// password there.
pub const SENTINEL_CHANNEL: Bytes = Bytes::from_static(b"+switch-master");
/// The reply to a client or a script that publishes to [`SENTINEL_CHANNEL`].
pub const CHANNEL_RESERVED: Reply =
    Reply::Error(Bytes::from_static(b"ERR only nodes publish to this channel"));
