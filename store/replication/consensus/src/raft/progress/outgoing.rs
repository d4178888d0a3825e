//! A snapshot that the leader sends to a member, one piece at a time.
//!
//! **Invariant:** a piece is sent only after the member has asked for it or got the previous one. It is kept until
//! then, so that it can be sent again.

use crate::raft::message::SnapshotMeta;
use quorate_types::{Bytes, LogIndex};

#[derive(Clone, Default, Debug)]
pub(in crate::raft) struct OutgoingSnapshot {
    /// Known after the first piece was read.
    meta: Option<SnapshotMeta>,
    /// The piece that is being read or is unacknowledged.
    sequence: u64,
    /// That piece, once it was read.
    chunk: Option<(Bytes, bool)>,
}

impl OutgoingSnapshot {
    /// The last entry in the snapshot, if it is known.
    pub(in crate::raft) fn index(&self) -> Option<LogIndex> {
        self.meta.as_ref().map(|meta| meta.index)
    }

    /// The piece that must be read.
    pub(in crate::raft) fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Whether this piece of the snapshot `meta` must be sent next.
    pub(in crate::raft) fn wants(&self, meta: &SnapshotMeta, sequence: u64) -> bool {
        let is_same = self.meta.as_ref().is_none_or(|known| known == meta);
        is_same && sequence == self.sequence && self.chunk.is_none()
    }

    /// Keeps a piece that is being sent.
    pub(in crate::raft) fn keep(&mut self, meta: SnapshotMeta, data: Bytes, last: bool) {
        (self.meta, self.chunk) = (Some(meta), Some((data, last)));
    }

    /// The piece that was sent last, with its number, if it is unacknowledged.
    pub(in crate::raft) fn unacknowledged(&self) -> Option<(SnapshotMeta, (u64, Bytes, bool))> {
        let (data, last) = self.chunk.clone()?;
        Some((self.meta.clone()?, (self.sequence, data, last)))
    }

    /// The member asks for the piece `next`. If this is new, returns the size of the last piece. A request for the
    /// current piece is a repeated one. The timer handles lost pieces.
    pub(in crate::raft) fn advance(&mut self, index: LogIndex, next: u64) -> Option<usize> {
        let is_new = self.index() == Some(index) && next != self.sequence;
        let (data, _) = self.chunk.take_if(|_| is_new)?;
        self.sequence = next;
        Some(data.len())
    }
}
