//! Reads the state of this node in chunks, for a follower that needs entries which the log no
//! longer contains.
//!
//! The chunks are read from an immutable [`StoredState`], on any thread. A follower may get the
//! chunks of one snapshot from different attempts. So if the leader starts again at the same log
//! position, it continues to use the same state. Another state could have other chunk boundaries,
//! because compaction removes rows without changing the log position.
//!
//! **Invariant:** all chunks of a snapshot for a follower are from one state, as long as its log
//! position is the newest.

use crate::coverage_points;
use crate::input::{ChunkRequest, SnapshotChunk};
use crate::machine::tables::StoredState;
use quorate_consensus::raft::Configuration;
use quorate_table::{SnapshotCursor, TableError};
use quorate_types::{Bytes, LogIndex, NodeId};
use std::collections::BTreeMap;

/// The usual size of a chunk.
const CHUNK_LEN_BYTES: usize = 1 << 20;

struct Outgoing {
    state: StoredState,
    /// Where the chunk `next_sequence` starts. `None` after the last one.
    cursor: Option<SnapshotCursor>,
    next_sequence: u64,
    newest: Option<(u64, Bytes)>,
    /// Whether no chunk was read since the last [`SnapshotReader::forget_idle`].
    is_idle: bool,
}

impl Outgoing {
    /// Reads the chunk `sequence`, if it exists. Only reads this chunk if it is the next one.
    fn walk_to(&mut self, sequence: u64, chunk_len_bytes: usize) -> Result<(), TableError> {
        if sequence + 1 < self.next_sequence {
            self.cursor = Some(SnapshotCursor::default());
            self.next_sequence = 0;
        }
        while self.next_sequence <= sequence
            && let Some(cursor) = &self.cursor
        {
            let (data, next) = self.state.rows.chunk(cursor, chunk_len_bytes)?;
            self.newest = Some((self.next_sequence, data));
            self.next_sequence += 1;
            self.cursor = next;
        }
        Ok(())
    }
}

pub struct SnapshotReader {
    chunk_len_bytes: usize,
    outgoing: BTreeMap<NodeId, Outgoing>,
}

impl Default for SnapshotReader {
    fn default() -> Self {
        SnapshotReader::new(CHUNK_LEN_BYTES)
    }
}

impl SnapshotReader {
    /// A chunk ends with the row with which it reaches this size.
    #[must_use]
    pub fn new(chunk_len_bytes: usize) -> Self {
        SnapshotReader { chunk_len_bytes, outgoing: BTreeMap::new() }
    }

    /// Reads a chunk. If the first chunk of a new snapshot is requested, starts a snapshot of
    /// `state`. Returns `None` if the chunk no longer exists. In this case, the caller must start
    /// again.
    ///
    /// # Errors
    /// [`TableError`] if the rows cannot be read.
    pub fn read(
        &mut self,
        state: &StoredState,
        request: &ChunkRequest,
    ) -> Result<Option<SnapshotChunk>, TableError> {
        let ChunkRequest { to, index, sequence, .. } = *request;
        if index.is_none() && sequence == 0 {
            self.begin(state, &request.members, to);
        }
        let Some(outgoing) = self.outgoing.get_mut(&to) else { return Ok(None) };
        outgoing.is_idle = false;
        if index.is_some_and(|index| index != outgoing.state.at.index) {
            return Ok(None);
        }
        outgoing.walk_to(sequence, self.chunk_len_bytes)?;
        let Some((at, data)) = &outgoing.newest else { return Ok(None) };
        if *at != sequence {
            return Ok(None);
        }
        let last = outgoing.cursor.is_none();
        Ok(Some(SnapshotChunk {
            meta: outgoing.state.at.clone(),
            sequence,
            data: data.clone(),
            last,
        }))
    }

    fn begin(&mut self, state: &StoredState, members: &Configuration, to: NodeId) {
        if self.outgoing.get(&to).is_some_and(|outgoing| outgoing.state.at.index == state.at.index)
        {
            coverage_points::SNAPSHOT_FROM_KEPT_VIEW.reach();
            return;
        }
        let mut state = state.clone();
        if state.at.configuration.voters().is_empty() {
            state.at.configuration = members.clone();
        }
        let cursor = Some(SnapshotCursor::default());
        let begun = Outgoing { state, cursor, next_sequence: 0, newest: None, is_idle: false };
        self.outgoing.insert(to, begun);
    }

    /// Drops the snapshots that were not used since the last call. Keeps those of the newest log
    /// position `applied`: they need no space, and a new snapshot could have other chunk
    /// boundaries. Must be called rarely enough that followers can repeat requests in between.
    pub fn forget_idle(&mut self, applied: LogIndex) {
        self.outgoing.retain(|_, outgoing| !outgoing.is_idle || outgoing.state.at.index == applied);
        self.outgoing.values_mut().for_each(|outgoing| outgoing.is_idle = true);
    }
}

#[cfg(test)]
mod tests {
    use super::{CHUNK_LEN_BYTES, ChunkRequest, SnapshotReader};
    use quorate_consensus::raft::Configuration;
    use quorate_kv::{Command, Kv, PutRequest, View};
    use quorate_table::MemoryTables;
    use quorate_types::{Bytes, LogIndex, NodeId, Revision, Term};

    const TO: NodeId = NodeId(2);

    fn request(index: Option<LogIndex>, sequence: u64) -> ChunkRequest {
        ChunkRequest {
            to: TO,
            index,
            sequence,
            members: Configuration::of_voters(vec![NodeId(1), TO]),
        }
    }

    fn apply(kv: &mut Kv, command: Command) {
        let index = kv.applied().0.next();
        kv.apply(index, Term(1), Some(&command.into())).unwrap().outcome.unwrap();
    }

    /// A machine whose snapshot has several chunks. Half of them are history.
    fn machine() -> Kv {
        let mut kv = Kv::open(Box::new(MemoryTables::new())).unwrap();
        let value = Bytes::from(vec![7; CHUNK_LEN_BYTES / 2]);
        for _ in 0..8 {
            let put = PutRequest { key: "k".into(), value: value.clone(), ..PutRequest::default() };
            apply(&mut kv, Command::Put(put));
        }
        kv.commit().unwrap();
        kv
    }

    #[test]
    fn all_chunks_of_a_log_position_are_from_one_state() {
        let mut kv = machine();
        apply(&mut kv, Command::Compact { revision: Revision(6) });
        let view = kv.commit().unwrap().view;
        let position = view.applied().0;
        let index = Some(position);
        let mut reader = SnapshotReader::default();
        let mut read = |view: &View, (index, sequence)| {
            reader.read(&view.into(), &request(index, sequence)).unwrap()
        };
        let first: Vec<_> =
            (0..3).map(|n| read(&view, (index.filter(|_| n > 0), n)).unwrap()).collect();
        assert!(!kv.compact_slice(100).unwrap());
        let purged = kv.commit().unwrap().view;
        assert_eq!(purged.applied().0, position, "another view of the same position");
        assert_eq!(read(&purged, (None, 0)).unwrap(), first[0], "started again");
        assert_eq!(read(&purged, (index, 2)).unwrap(), first[2], "skipped one");
        assert_eq!(read(&purged, (index, 1)).unwrap(), first[1], "went back");
        assert_eq!(read(&purged, (index, 1000)), None);
        assert_eq!(read(&purged, (Some(LogIndex(1)), 0)), None);
    }

    #[test]
    fn idle_snapshots_of_old_positions_are_dropped() {
        let mut kv = machine();
        let view = kv.view();
        let index = view.applied().0;
        let mut reader = SnapshotReader::default();
        let read = |reader: &mut SnapshotReader, index, n| {
            reader.read(&view.as_ref().into(), &request(index, n)).unwrap()
        };
        assert!(read(&mut reader, None, 0).is_some());
        reader.forget_idle(index);
        reader.forget_idle(index);
        assert!(read(&mut reader, Some(index), 1).is_some());
        apply(&mut kv, Command::Tick);
        kv.commit().unwrap();
        reader.forget_idle(index.next());
        assert!(read(&mut reader, Some(index), 2).is_some());
        reader.forget_idle(index.next());
        reader.forget_idle(index.next());
        assert_eq!(read(&mut reader, Some(index), 3), None);
    }
}
