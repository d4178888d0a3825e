//! The contents of the objects with data.

use quorate_consensus::raft::{Entry, Payload};
use quorate_kv::{Command, Envelope};
use quorate_node::{Causes, RedisEntry};
use quorate_types::{Bytes, LogIndex, StateHash, layout};

/// Committed entries of one shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Segment {
    /// The entry before the first one.
    pub after: LogIndex,
    /// Of all entries up to `after`.
    pub causes: Causes,
    /// With their times, which never decrease. A restore to a moment has the entries with earlier
    /// times.
    pub entries: Vec<(i64, Entry)>,
    /// All writes that were acknowledged before this time are here, or in earlier segments.
    pub until_ms: i64,
    /// The state hash after the last entry, if it is known.
    pub hash: Option<StateHash>,
}

/// A chunk of the rows of a shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Part {
    /// Whether the earlier parts of this shard are void.
    pub is_first: bool,
    /// Whether the shard is complete. Without a leader, the next shard follows.
    pub is_last: bool,
    pub rows: Bytes,
}

layout! {
    struct Segment = 1 { after, causes, entries, until_ms, hash }
    struct Part = 1 { is_first, is_last, rows }
}

impl Segment {
    pub fn last(&self) -> LogIndex {
        self.entries.last().map_or(self.after, |(_, entry)| entry.index)
    }
}

/// The entry without its effects, if it has Redis data.
pub(crate) fn redis_head(entry: &Entry) -> Option<RedisEntry> {
    if let Payload::Command(command) = &entry.payload { RedisEntry::peek(command) } else { None }
}

/// Removes secrets from an entry, and adds its causes to `causes`. Returns its time, if it has one.
pub(crate) fn prepare(entry: &mut Entry, causes: &mut Causes) -> Option<i64> {
    if let Some(RedisEntry { at, stamp, .. }) = redis_head(entry) {
        causes.merge(&stamp.causes);
        return Some(at.0.saturating_add(stamp.ahead_ms));
    }
    let Payload::Command(command) = &mut entry.payload else { return None };
    let mut envelope = Envelope::decode(command.clone()).ok()?;
    if let Command::BackupSettings(settings) = &mut envelope.command {
        settings.clear();
        *command = envelope.encode();
    }
    envelope.unix_ms
}
