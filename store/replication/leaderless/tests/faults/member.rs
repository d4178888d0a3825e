//! One replica: its core, its state, its disk and its work in progress.

use super::state::Registers;
use quorate_leaderless::{
    Config, Fetch, Leaderless, Message, ReadId, Record, Recovered, Replicas, RequestId, Rows,
};
use quorate_types::{HybridClock, LogIndex, NodeId, ReplicaId, Time, VersionVector};
use std::collections::{BTreeMap, VecDeque};

/// Number of chunks in every state that is sent as rows.
const CHUNKS: u64 = 2;

/// Rows on disk.
#[derive(Clone, Default)]
struct Stored {
    state: Registers,
    version: VersionVector,
    stable: VersionVector,
    position: LogIndex,
    replicas: Replicas,
    last_time: u64,
}

/// A copy of a disk.
struct Copied {
    stored: Stored,
    start: LogIndex,
    records: Vec<Record>,
    is_clean: bool,
}

/// The log on disk. A crash leaves any prefix of the records after `synced`.
#[derive(Default)]
struct Log {
    start: LogIndex,
    records: Vec<Record>,
    synced: LogIndex,
    unsynced: VecDeque<(LogIndex, Vec<(NodeId, Message)>)>,
}

impl Log {
    fn last(&self) -> LogIndex {
        LogIndex(self.start.0 + self.records.len() as u64)
    }
}

pub struct Member {
    pub core: Leaderless,
    pub state: Registers,
    pub clock: HybridClock,
    stored: Stored,
    log: Log,
    copied: Option<Copied>,
    /// Rows that other replicas requested, and the states that are being sent to them.
    pub to_read: VecDeque<(NodeId, Fetch)>,
    sending: BTreeMap<NodeId, (RequestId, u64, Registers, VersionVector)>,
    next_state: u64,
    /// A chunk of another replica's rows, and the chunks that were staged before.
    pub to_store: Option<Rows>,
    put_aside: Vec<Rows>,
    /// The updates that each waiting read must see.
    pub reads: BTreeMap<ReadId, VersionVector>,
}

impl Member {
    pub fn new(core: Leaderless) -> Member {
        Member {
            core,
            state: Registers::default(),
            clock: HybridClock::default(),
            stored: Stored::default(),
            log: Log::default(),
            copied: None,
            to_read: VecDeque::new(),
            sending: BTreeMap::new(),
            next_state: 0,
            to_store: None,
            put_aside: Vec::new(),
            reads: BTreeMap::new(),
        }
    }

    /// A replica without data, on a node that may have stored it before. That node remembers its
    /// last incarnation.
    pub fn without_data(
        config: Config,
        last: Option<ReplicaId>,
        now: Time,
        min_incarnation: u32,
        seed: u64,
    ) -> Member {
        let recovered = Recovered { min_incarnation, ..Recovered::without_data(last) };
        let version = recovered.version.clone();
        let mut member = Member::new(Leaderless::new(config, recovered, now, seed));
        member.stored.version = version;
        member
    }

    /// Copies the disk, while the replica runs or after it was shut down cleanly.
    pub fn copy_disk(&mut self, is_clean: bool) {
        let synced = self.log.synced.0.saturating_sub(self.log.start.0) as usize;
        let records = &self.log.records[..if is_clean { self.log.records.len() } else { synced }];
        let stored = self.stored.clone();
        let start = self.log.start;
        let records = records.to_vec();
        self.copied = Some(Copied { stored, start, records, is_clean });
    }

    /// Replaces the disk by the last copy of it. Returns whether the copy was made after a clean
    /// shutdown. `None` if there is no copy.
    pub fn revert_disk(&mut self) -> Option<bool> {
        let Copied { stored, start, records, is_clean } = self.copied.take()?;
        let synced = LogIndex(start.0 + records.len() as u64);
        self.stored = stored;
        self.log = Log { start, records, synced, unsynced: VecDeque::new() };
        Some(is_clean)
    }

    /// Restarts from the disk. After a crash, only `survivors` of the writes in progress are in the
    /// log.
    pub fn restart(
        mut self,
        config: Config,
        survivors: Option<usize>,
        now: Time,
        min_incarnation: u32,
        seed: u64,
    ) -> Member {
        let under_way = self.log.unsynced.iter().map(|(last, _)| *last);
        let end = match survivors {
            Some(count) => under_way.take(count).next_back().unwrap_or(self.log.synced),
            None => self.log.last(),
        };
        self.log.records.truncate((end.0 - self.log.start.0) as usize);
        let position = self.stored.position;
        let covered = (position.0 - self.log.start.0) as usize;
        self.log.records.drain(..covered.min(self.log.records.len()));
        let recovered = Recovered {
            version: self.stored.version.clone(),
            position,
            replicas: self.stored.replicas.clone(),
            stable: self.stored.stable.clone(),
            records: self.log.records.clone(),
            may_lack_records: survivors.is_some(),
            min_incarnation,
        };
        let mut member = Member::new(Leaderless::new(config, recovered, now, seed));
        member.state = self.stored.state.clone();
        member.clock = HybridClock::new(self.stored.last_time);
        for record in &self.log.records {
            if let Record::Update(update) = record {
                member.state.apply(update);
                member.clock.observe(update.time);
            }
        }
        let synced = LogIndex(position.0 + self.log.records.len() as u64);
        member.log =
            Log { start: position, records: self.log.records, synced, unsynced: VecDeque::new() };
        member.stored = self.stored;
        member.copied = self.copied;
        member.next_state = seed;
        member
    }

    /// The updates that would survive a crash.
    pub fn on_disk(&self) -> VersionVector {
        let mut version = self.stored.version.clone();
        let synced = self.log.synced.0.saturating_sub(self.log.start.0) as usize;
        for record in &self.log.records[..synced] {
            match record {
                Record::Update(update) => version.raise(update.dot.replica, update.dot.sequence),
                Record::Incarnation(replica) => version.raise(*replica, 0),
                Record::Replicas(_) | Record::RowsMerged(_) => false,
            };
        }
        version
    }

    pub fn unsynced(&self) -> usize {
        self.log.unsynced.len()
    }

    pub fn append(
        &mut self,
        position: LogIndex,
        records: Vec<Record>,
        then: Vec<(NodeId, Message)>,
    ) {
        assert_eq!(position, self.log.last().next(), "the log has no gaps");
        self.log.records.extend(records);
        self.log.unsynced.push_back((self.log.last(), then));
    }

    /// The oldest write becomes durable.
    pub fn sync(&mut self) -> Option<(LogIndex, Vec<(NodeId, Message)>)> {
        let (position, then) = self.log.unsynced.pop_front()?;
        self.log.synced = position;
        Some((position, then))
    }

    /// Writes all rows to disk, and drops the log that they make obsolete.
    pub fn store(&mut self, merged: &VersionVector) {
        let mut version = self.core.version().clone();
        version.merge(merged);
        let state = self.state.clone();
        let position = self.core.position();
        let stable = self.core.stable().clone();
        let replicas = self.core.replicas().clone();
        self.stored =
            Stored { state, version, stable, position, replicas, last_time: self.clock.last() };
    }

    /// Reads the next chunk that another replica has requested.
    pub fn read_rows(&mut self) -> Option<(NodeId, Rows)> {
        let (to, Fetch { request, sequence, .. }) = self.to_read.pop_front()?;
        if sequence == 0 {
            self.next_state = self.next_state.wrapping_add(1);
            let state = self.state.clone();
            let version = self.core.version().clone();
            self.sending.insert(to, (request, self.next_state, state, version));
        }
        let (_, number, state, version) =
            self.sending.get(&to).filter(|(known, ..)| *known == request)?;
        let version = version.clone();
        let data = state.encode(sequence, CHUNKS);
        Some((
            to,
            Rows {
                request,
                sequence,
                state: *number,
                version,
                data,
                is_last: sequence + 1 == CHUNKS,
            },
        ))
    }

    /// Stores a chunk of another replica's rows, and merges all of them after the last one. Returns
    /// whether there was a chunk.
    pub fn store_rows(&mut self) -> bool {
        let Some(rows) = self.to_store.take() else { return false };
        if rows.sequence == 0 {
            self.put_aside.clear();
        }
        let version = rows.version.clone();
        let is_last = rows.is_last;
        self.put_aside.push(rows);
        if is_last {
            let chunks: Vec<_> =
                std::mem::take(&mut self.put_aside).into_iter().map(|rows| rows.data).collect();
            if self.core.is_outdated() {
                self.state.replace(&chunks, &version);
            } else {
                chunks.iter().for_each(|rows| self.state.merge(rows));
            }
            self.clock.observe(self.state.last_time());
            self.store(&version);
        }
        true
    }
}
