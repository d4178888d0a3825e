//! How a stream changes, and the encoding of that in the log.

use super::{GroupChange, GroupPosition, Receipt, StreamCounters, StreamId};
use bytes::Bytes;
use quorate_types::codec::{Codec, DecodeError, Reader, Write};
use quorate_types::layout;

/// No client can set a higher count, and increments never reach it.
const COUNT_MAX: u64 = 3 << 62;

/// What changes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StreamChange {
    /// Adds an entry. Creates the stream if it does not exist.
    Add {
        /// Higher than all before.
        id: StreamId,
        /// Names and values in turn; at least one of each.
        pairs: Vec<Bytes>,
    },
    /// Removes all entries up to this one.
    Trim { upto: StreamId },
    /// Removes these entries.
    Delete { ids: Vec<StreamId> },
    /// Sets the stream's counters. Creates the stream if it does not exist.
    SetCounters(StreamCounters),
    /// Changes a group.
    Group { group: Bytes, change: GroupChange },
    /// Remembers a message of a producer.
    Remember { producer: Bytes, receipt: Receipt },
}

layout! {
    enum StreamChange: "stream change" {
        1 = Add { id, pairs as pairs },
        2 = Trim { upto },
        3 = Delete { ids },
        4 = SetCounters(counters),
        5 = Group { group, change },
        6 = Remember { producer, receipt },
    }
    enum GroupChange: "change of a group" {
        1 = SetPosition(position),
        2 = Remove,
        3 = Deliver { consumer, now_ms, is_active, position, entries },
        4 = Acknowledge { ids },
        5 = RemoveConsumer { consumer },
    }
    struct StreamId { ms, number }
    struct StreamCounters { last, last_deleted, added if is_countable }
    struct GroupPosition { last, read as read }
}

/// The number of pairs, then names and values in turn.
mod pairs {
    use super::{Bytes, Codec, DecodeError, Reader, Write};

    pub fn encode(pairs: &[Bytes], out: &mut Vec<u8>) {
        out.put_varint(pairs.len() as u64 / 2);
        pairs.iter().for_each(|text| text.encode(out));
    }

    pub fn decode(input: &mut Reader) -> Result<Vec<Bytes>, DecodeError> {
        let pairs = input.list(|input| Ok([input.bytes()?, input.bytes()?]))?;
        if pairs.is_empty() {
            Err(DecodeError::Invalid { field: "fields" })
        } else {
            Ok(pairs.concat())
        }
    }
}

/// A count plus 1, or 0 if it is not known.
mod read {
    use super::{Codec, DecodeError, Reader, is_countable};

    pub fn encode(read: &Option<u64>, out: &mut Vec<u8>) {
        read.map_or(0, |read| read + 1).encode(out);
    }

    pub fn decode(input: &mut Reader) -> Result<Option<u64>, DecodeError> {
        let read = input.varint()?;
        if is_countable(&read) {
            Ok(read.checked_sub(1))
        } else {
            Err(DecodeError::Invalid { field: "read" })
        }
    }
}

/// Whether a count can still grow.
pub(super) fn is_countable(count: &u64) -> bool {
    *count <= COUNT_MAX
}

impl StreamChange {
    /// Whether it creates a missing stream.
    pub(crate) fn creates(&self) -> bool {
        matches!(self, StreamChange::Add { .. } | StreamChange::SetCounters(_))
    }
}
