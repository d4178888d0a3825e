//! A node: its replica and its disk.

use quorate_consensus::raft::{Entry, WriteId};
use quorate_leaderless::Config;
use quorate_node::{Effect, Input, PeerMessage, RecoveredReplica, Replica, ReplicaOptions};
use quorate_table::{Direction, Engine, LaggingEngine};
use quorate_types::{GroupId, LogIndex, NodeId, Rng, Time};
use std::collections::VecDeque;
use std::ops::Bound;

pub const GROUP: GroupId = GroupId(7);
const SPACE: &str = "7";

/// A log write that is not synced yet.
struct Unsynced {
    write: WriteId,
    entries: Vec<Entry>,
    then: Vec<(NodeId, PeerMessage)>,
}

/// A copy of a node's disk.
struct Copied {
    tables: LaggingEngine,
    log: Vec<Entry>,
    floor: LogIndex,
    /// Whether the node had shut down cleanly.
    is_clean: bool,
}

pub struct Member {
    pub replica: Replica,
    /// Counts the starts.
    starts: u32,
    copied: Option<Copied>,
    options: ReplicaOptions,
    tables: LaggingEngine,
    /// The synced entries.
    log: Vec<Entry>,
    /// The log starts after this position.
    floor: LogIndex,
    unsynced: VecDeque<Unsynced>,
    /// The positions of tables that are being made durable.
    persisting: VecDeque<LogIndex>,
}

fn open(
    options: &ReplicaOptions,
    tables: &LaggingEngine,
    log: &[Entry],
    is_clean: bool,
    now: Time,
    min_incarnation: u32,
    seed: u64,
) -> Replica {
    let recovered = RecoveredReplica {
        is_damaged: false,
        tables: tables.open(SPACE).expect("memory"),
        entries: log.to_vec(),
        may_lack_entries: !is_clean,
        min_incarnation,
        guard: quorate_node::EntryGuard::default(),
    };
    Replica::open(options.clone(), recovered, now, seed).expect("readable")
}

impl Member {
    /// `is_sharded`: only some nodes store the data.
    pub fn new(node: NodeId, is_sharded: bool, now: Time, rng: &mut Rng) -> Member {
        let mut protocol = Config::new(node);
        protocol.is_strict = is_sharded;
        // In some clusters, replicas that are only a little behind already need rows.
        protocol.max_recent_bytes = [500, 5_000, 64 << 20][rng.below(3) as usize];
        let options = ReplicaOptions {
            hash_seed: quorate_redis_data::HashSeed(7),
            id: GROUP,
            level: "causal",
            databases: 2,
            protocol,
        };
        let tables = LaggingEngine::new();
        let replica = open(&options, &tables, &[], true, now, 1, rng.next_u64());
        Member {
            replica,
            starts: 1,
            copied: None,
            options,
            tables,
            log: Vec::new(),
            floor: LogIndex(0),
            unsynced: VecDeque::new(),
            persisting: VecDeque::new(),
        }
    }

    /// Whether the tables have no data.
    pub fn is_empty(&self) -> bool {
        let tables = self.tables.open(SPACE).expect("memory");
        let all = Bound::Unbounded;
        quorate_crdt::TABLES
            .iter()
            .all(|table| tables.range(*table, (all, all), Direction::Forward).next().is_none())
    }

    /// Executes effects for the disk, and returns all others.
    pub fn keep(&mut self, effect: Effect) -> Option<Effect> {
        match effect {
            Effect::Append { write, log, then, .. } => {
                self.unsynced.push_back(Unsynced { write, entries: log.entries, then });
            }
            Effect::Persist { index, .. } => self.persisting.push_back(index),
            Effect::CompactLog { upto, .. } => {
                self.floor = self.floor.max(upto.min(self.last()));
                self.log.retain(|entry| entry.index > self.floor);
            }
            other => return Some(other),
        }
        None
    }

    fn last(&self) -> LogIndex {
        self.log.last().map_or(self.floor, |entry| entry.index)
    }

    /// Syncs the oldest write. Returns the input for the replica, and the messages that can be sent
    /// now.
    pub fn sync(&mut self) -> Option<(Input, Vec<(NodeId, PeerMessage)>)> {
        let Unsynced { write, entries, then } = self.unsynced.pop_front()?;
        for entry in entries {
            assert_eq!(entry.index, self.last().next(), "the log has no gaps");
            self.log.push(entry);
        }
        Some((Input::Persisted { group: GROUP, write }, then))
    }

    /// Makes the tables durable, for the oldest request.
    pub fn persist(&mut self) -> Option<Input> {
        let index = self.persisting.pop_front()?;
        let tables = self.tables.open(SPACE).expect("memory");
        tables.persist_handle().persist().expect("memory");
        Some(Input::Durable { group: GROUP, index })
    }

    /// Restarts the node. A crash removes any part of the data that is not durable.
    pub fn restart(&mut self, crashed: bool, now: Time, rng: &mut Rng) {
        if crashed {
            let survivors = rng.below(self.unsynced.len() as u64 + 1);
            (0..survivors).for_each(|_| drop(self.sync()));
            self.tables.lose_power(|commits| rng.below(commits as u64 + 1) as usize);
        } else {
            while self.sync().is_some() {}
            self.tables.restart();
            if rng.chance(1, 2) {
                self.copy_disk(true);
            }
        }
        self.open(!crashed, now, rng);
    }

    /// Copies the disk as it is now.
    pub fn copy_disk(&mut self, is_clean: bool) {
        let tables = self.tables.copy();
        let log = self.log.clone();
        let floor = self.floor;
        self.copied = Some(Copied { tables, log, floor, is_clean });
    }

    /// Replaces the disk by its last copy, and starts the node. Returns whether there was one.
    pub fn revert(&mut self, now: Time, rng: &mut Rng) -> bool {
        let Some(Copied { tables, log, floor, is_clean }) = self.copied.take() else {
            return false;
        };
        self.tables = tables;
        self.log = log;
        self.floor = floor;
        self.open(is_clean, now, rng);
        true
    }

    fn open(&mut self, is_clean: bool, now: Time, rng: &mut Rng) {
        self.unsynced.clear();
        self.persisting.clear();
        // As in `quorate-recovery`: the tables may be ahead of the log.
        let tables = self.tables.open(SPACE).expect("memory");
        let stored = Replica::secure_rows(&*tables).expect("readable");
        if stored > self.last() {
            self.floor = stored;
            self.log = Vec::new();
        }
        drop(tables);
        self.starts += 1;
        self.replica = open(
            &self.options,
            &self.tables,
            &self.log,
            is_clean,
            now,
            self.starts,
            rng.next_u64(),
        );
    }
}
