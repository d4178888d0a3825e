//! A snapshot that this member receives, one chunk at a time.
//!
//! **Invariant:** each chunk is stored once, and in order. From the last chunk on, the installation
//! cannot be aborted.

use crate::raft::coverage_points;
use crate::raft::message::SnapshotMeta;
use quorate_types::{LogIndex, NodeId, Term};

struct Incoming {
    meta: SnapshotMeta,
    /// The term of the sender. Another leader may split the snapshot differently.
    term: Term,
    /// The next chunk to receive.
    next: u64,
    /// Whether that chunk is being stored.
    is_storing: bool,
    /// Whether it is the last one.
    is_installing: bool,
}

/// What to do with a chunk.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Received {
    Store,
    /// It is already being stored.
    Repeated,
    /// The sender must send this one instead.
    Wanted(u64),
}

/// What to do after a chunk was stored.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Stored {
    Wanted(u64),
    Complete(SnapshotMeta),
}

#[derive(Default)]
pub(in crate::raft) struct IncomingSnapshot(Option<Incoming>);

impl IncomingSnapshot {
    /// Whether the snapshot is replacing the state machine now.
    pub(super) fn is_installing(&self) -> bool {
        self.0.as_ref().is_some_and(|incoming| incoming.is_installing)
    }

    /// The members in the snapshot that is being installed, if there is one.
    pub(in crate::raft) fn installing_members(&self) -> impl Iterator<Item = NodeId> + '_ {
        let installing = self.0.iter().filter(|incoming| incoming.is_installing);
        installing.flat_map(|incoming| incoming.meta.configuration.members())
    }

    /// The chunks so far are not needed.
    pub(in crate::raft) fn abort(&mut self) {
        self.0 = None;
    }

    /// A chunk has arrived from the leader of `term`.
    pub(super) fn on_chunk(
        &mut self,
        meta: &SnapshotMeta,
        term: Term,
        sequence: u64,
        last: bool,
    ) -> Received {
        let is_same = |incoming: &Incoming| incoming.meta == *meta && incoming.term == term;
        let incoming = match &mut self.0 {
            Some(incoming) if is_same(incoming) => incoming,
            _ if sequence == 0 => {
                let meta = meta.clone();
                self.0.insert(Incoming {
                    meta,
                    term,
                    next: 0,
                    is_storing: false,
                    is_installing: false,
                })
            }
            _ => return Received::Wanted(0),
        };
        if sequence != incoming.next {
            coverage_points::SNAPSHOT_CHUNK_MISSED.reach();
            return Received::Wanted(incoming.next);
        }
        if incoming.is_storing {
            return Received::Repeated;
        }
        incoming.is_storing = true;
        incoming.is_installing = last;
        Received::Store
    }

    /// A chunk is stored. `None` if it belongs to a snapshot that was aborted.
    pub(super) fn on_stored(&mut self, index: LogIndex, sequence: u64) -> Option<Stored> {
        let is_this = |incoming: &&mut Incoming| {
            (incoming.meta.index, incoming.next) == (index, sequence) && incoming.is_storing
        };
        let incoming = self.0.as_mut().filter(is_this)?;
        if incoming.is_installing {
            return self.0.take().map(|incoming| Stored::Complete(incoming.meta));
        }
        incoming.is_storing = false;
        incoming.next = sequence + 1;
        Some(Stored::Wanted(incoming.next))
    }
}

#[cfg(test)]
mod tests {
    use super::{IncomingSnapshot, Received, Stored};
    use crate::raft::message::SnapshotMeta;
    use crate::raft::progress::OutgoingSnapshot;
    use quorate_testkit::seeds;
    use quorate_types::{Bytes, LogIndex, Rng, Term};

    const CHUNKS: u64 = 5;

    fn meta(index: u64) -> SnapshotMeta {
        SnapshotMeta { index: LogIndex(index), ..SnapshotMeta::default() }
    }

    /// Sends a snapshot over a network that loses half of all messages. Returns the stored chunks.
    fn transfer(seed: u64) -> Vec<u64> {
        let mut rng = Rng::new(seed);
        let mut sender = OutgoingSnapshot::default();
        let mut receiver = IncomingSnapshot::default();
        let mut stored = Vec::new();
        let mut is_storing = false;
        loop {
            let sequence = sender.sequence();
            if sender.wants(&meta(9), sequence) {
                sender.keep(meta(9), Bytes::new(), sequence + 1 == CHUNKS);
            }
            let (sent, (sequence, _, last)) = sender.unacknowledged().unwrap();
            let mut wanted = None;
            if rng.chance(1, 2) {
                match receiver.on_chunk(&sent, Term(1), sequence, last) {
                    Received::Store => is_storing = true,
                    Received::Repeated => assert!(is_storing),
                    Received::Wanted(next) => wanted = Some(next),
                }
            }
            if is_storing && rng.chance(1, 2) {
                is_storing = false;
                stored.push(sequence);
                match receiver.on_stored(LogIndex(9), sequence).unwrap() {
                    Stored::Wanted(next) => wanted = Some(next),
                    Stored::Complete(_) => return stored,
                }
            }
            if let Some(next) = wanted.filter(|_| rng.chance(1, 2)) {
                sender.advance(LogIndex(9), next);
            }
        }
    }

    #[test]
    fn each_chunk_is_stored_once_although_messages_are_lost() {
        for seed in seeds(50) {
            assert_eq!(transfer(seed), (0..CHUNKS).collect::<Vec<_>>(), "{seed}");
        }
    }

    #[test]
    fn another_leader_starts_again() {
        let mut receiver = IncomingSnapshot::default();
        assert_eq!(receiver.on_chunk(&meta(9), Term(1), 0, false), Received::Store);
        assert_eq!(receiver.on_stored(LogIndex(9), 0), Some(Stored::Wanted(1)));
        assert_eq!(receiver.on_chunk(&meta(9), Term(2), 1, true), Received::Wanted(0));
        assert_eq!(receiver.on_chunk(&meta(9), Term(2), 0, true), Received::Store);
        assert!(receiver.is_installing());
        assert_eq!(receiver.on_stored(LogIndex(8), 0), None, "another snapshot");
        assert_eq!(receiver.on_stored(LogIndex(9), 0), Some(Stored::Complete(meta(9))));
    }
}
