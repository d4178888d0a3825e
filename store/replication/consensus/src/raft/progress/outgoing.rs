//! A snapshot that the leader sends to a member, one chunk at a time.
//!
//! **Invariant:** a chunk is sent only after the member has requested it or received the previous
//! one. It is kept until then, so that it can be sent again.

use crate::raft::message::SnapshotMeta;
use quorate_types::{Bytes, LogIndex};

#[derive(Clone, Default, Debug)]
pub(in crate::raft) struct OutgoingSnapshot {
    /// Known after the first chunk was read.
    meta: Option<SnapshotMeta>,
    /// The chunk that is being read or is unacknowledged.
    sequence: u64,
    /// That chunk, once it was read.
    chunk: Option<(Bytes, bool)>,
}

impl OutgoingSnapshot {
    /// The last entry in the snapshot, if it is known.
    pub(in crate::raft) fn index(&self) -> Option<LogIndex> {
        self.meta.as_ref().map(|meta| meta.index)
    }

    /// The chunk that must be read.
    pub(in crate::raft) fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Whether this chunk of the snapshot `meta` must be sent next.
    pub(in crate::raft) fn wants(&self, meta: &SnapshotMeta, sequence: u64) -> bool {
        let is_same = self.meta.as_ref().is_none_or(|known| known == meta);
        is_same && sequence == self.sequence && self.chunk.is_none()
    }

    /// Keeps a chunk that is being sent.
    pub(in crate::raft) fn keep(&mut self, meta: SnapshotMeta, data: Bytes, last: bool) {
        self.meta = Some(meta);
        self.chunk = Some((data, last));
    }

    /// The chunk that was sent last, with its number, if it is unacknowledged.
    pub(in crate::raft) fn unacknowledged(&self) -> Option<(SnapshotMeta, (u64, Bytes, bool))> {
        let (data, last) = self.chunk.clone()?;
        Some((self.meta.clone()?, (self.sequence, data, last)))
    }

    /// The member requests the chunk `next`. If this is new, returns the size of the last chunk. A
    /// request for the current chunk is a duplicate. The timer handles lost chunks.
    pub(in crate::raft) fn advance(&mut self, index: LogIndex, next: u64) -> Option<usize> {
        let is_new = self.index() == Some(index) && next != self.sequence;
        let (data, _) = self.chunk.take_if(|_| is_new)?;
        self.sequence = next;
        Some(data.len())
    }
}
