//! A replica of a keyspace without a leader, with its replication protocol and its data. It runs on
//! one thread.
//!
//! **Problem:** every node must serve reads and writes, even if it cannot reach the others. And no
//! client may see data that a crash can undo.
//!
//! **Idea:** the replica executes commands immediately ([`MergedData`]). Their writes become one
//! update, which [`Leaderless`] replicates. The response waits until the update has enough copies,
//! and until all data in the response is on this node's disk.
//!
//! The log contains the updates in the order of their arrival. Rows in the tables follow within a
//! second, so that the log can be compacted.
//!
//! **Invariant:** when a command is executed, the data matches the version of the core. When rows
//! are written, they match it together with the chunks that are not merged yet.

mod admit;
mod declared;
mod execute;
mod forwarding;
mod incoming;
mod lag;
mod log;
mod merging;
mod pause;
mod placement;
mod requests;
mod responses;
mod rows;
mod spill_limit;
pub mod status;
mod wall_clock;

pub(crate) use rows::{RESTORED_DOT, write_restored};

use crate::crash_loop::EntryGuard;
use crate::forwarded::fail;
use crate::input::{Effect, Input, InvalidMessage};
use crate::machine::redis::RedisStatus;
use crate::messages::peer::PeerMessage;
use crate::messages::redis_messages::RedisMessage;
use forwarding::Forwarding;
use lag::Lag;
use pause::Pause;
use quorate_consensus::raft::{Entry, LogWrite, Loss, Payload, Retention, WriteId};
use quorate_crdt::{DecodedUpdate, MergedData, Update};
use quorate_leaderless::{
    self as leaderless, Body, Config, Durability, Leaderless, Message, NewUpdate, Placement, Rows,
};
use quorate_membership::MemberCommand;
use quorate_redis_data::{DatabaseSize, HashSeed, UnixMs};
use quorate_table::{Persist, TableError, Tables};
use quorate_types::{
    Dot, GroupId, HybridClock, LogIndex, NodeId, RequestFailure, Rng, StateHash, Time,
    VersionVector, bug,
};
use requests::Requests;
use responses::{PendingResponse, Responses};
use rows::{Durable, Reader, RowStore};
use spill_limit::SpillLimit;
use status::ReplicaStatus;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use wall_clock::WallClock;

/// The maximum number of expired keys that one update deletes.
const EXPIRED_MAX: usize = 1_000;
/// The maximum number of such updates at a time. They are made twice a second.
const EXPIRING_UPDATES_MAX: usize = 50;
/// The maximum number of steps that a sweep of spilled rows takes at such a time.
const SWEEP_STEPS_MAX: usize = 8;
/// Unstable updates may keep this many times the memory of their cached merge state.
const RECENT_PER_CACHED_BYTE: usize = 4;
/// How much longer than the previous replica one waits before it evicts for merged updates.
const EVICTION_DELAY: Duration = Duration::from_secs(1);
/// How often the deadlines of requests are checked.
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);

/// The constant properties of a replica.
#[derive(Clone, Debug)]
pub struct ReplicaOptions {
    pub id: GroupId,
    /// The level of the keyspace, for error messages.
    pub level: &'static str,
    pub databases: u16,
    pub hash_seed: HashSeed,
    pub protocol: Config,
}

/// The stored state of a replica.
pub struct RecoveredReplica {
    /// The tables after [`Replica::secure_rows`].
    pub tables: Box<dyn Tables>,
    pub entries: Vec<Entry>,
    /// Whether the last entries may be lost, because the node did not shut down cleanly.
    pub may_lack_entries: bool,
    /// Whether the disk has lost data. The log records that as a [`Loss`], until the replica ends
    /// it.
    pub is_damaged: bool,
    /// The value for [`leaderless::Recovered::min_incarnation`].
    pub min_incarnation: u32,
    pub guard: EntryGuard,
}

/// A replica of a keyspace without a leader.
pub struct Replica {
    id: GroupId,
    admission: crate::declaration::Admission,
    core: Leaderless,
    data: MergedData,
    guard: EntryGuard,
    rows: RowStore,
    responses: Responses,
    wall_clock: WallClock,
    /// When it has last looked for expired keys.
    expired_at: Time,
    lag: Lag,
    pause: Pause,
    spill_limit: SpillLimit,
    seeds: Rng,
    protocol: Config,
    requests: Requests,
    /// Forwards requests that other replicas execute.
    forwarding: Forwarding,
    /// The newest placement in the list of members.
    placement: Option<Placement>,
    /// Whether this node is in that list.
    is_member: bool,
    /// The members that have not confirmed the last change to a stronger guarantee.
    outdated: BTreeSet<NodeId>,
    /// The updates in the message that is being processed.
    decoded: BTreeMap<Dot, DecodedUpdate>,
    /// Effects of the core that must wait until the data matches its version.
    deferred: VecDeque<leaderless::Effect>,
    scratch: Vec<leaderless::Effect>,
    has_failed: bool,
    /// Since when the data of a cache exceeds its limit.
    full_since: Option<Time>,
    /// Whether the log records a [`Loss`].
    has_loss: bool,
}

impl Replica {
    /// Continues from tables and log.
    ///
    /// # Errors
    /// [`TableError`] if rows or log entries cannot be read.
    pub fn open(
        options: ReplicaOptions,
        recovered: RecoveredReplica,
        now: Time,
        seed: u64,
    ) -> Result<Replica, TableError> {
        let ReplicaOptions { id, level, databases, hash_seed, protocol } = options;
        let RecoveredReplica {
            tables,
            entries,
            is_damaged,
            may_lack_entries,
            min_incarnation,
            mut guard,
        } = recovered;

        let (mut rows, stored) = RowStore::open(tables, now)?;
        let mut data = MergedData::open(rows.tables(), databases, level, hash_seed)?;
        data.observe(stored.clock);
        data.set_cache_limit(protocol.max_recent_bytes / RECENT_PER_CACHED_BYTE);
        let records = log::replay(entries, &stored, &mut data, rows.tables(), &mut guard)?;
        // Merge state counts against the quota until its rows are written. A refused write would
        // not cause that.
        if data.changed_rows() > 0 && !is_damaged {
            rows.on_changed(now, data.changed_rows());
        }

        // A replica logs its incarnation before its first write.
        let has_run_before = is_damaged || !records.is_empty() || stored.position.0 > 0;
        let recovered = leaderless::Recovered {
            version: stored.version,
            position: stored.position,
            replicas: stored.replicas,
            stable: stored.stable,
            records,
            may_lack_records: may_lack_entries || is_damaged,
            min_incarnation,
        };
        let mut seeds = Rng::new(seed);
        let is_in_memory = protocol.durability == Durability::Memory;
        let mut core = Leaderless::new(protocol.clone(), recovered, now, seeds.next_u64());
        if is_damaged {
            core.on_damaged();
        }

        let lag = Lag::new(now, core.version().clone());
        let responses = Responses::new(id, is_in_memory, core.position());
        let mut forwarding = Forwarding::new(id, protocol.read_quorum > 1, seeds.next_u64());
        forwarding.reopened_at = has_run_before.then_some(now);

        Ok(Replica {
            id,
            admission: crate::declaration::Admission::default(),
            core,
            data,
            guard,
            rows,
            responses,
            wall_clock: WallClock::default(),
            expired_at: now,
            lag,
            pause: Pause::default(),
            spill_limit: SpillLimit::new(now),
            seeds,
            protocol,
            requests: Requests::new(id),
            forwarding,
            placement: None,
            is_member: true,
            outdated: BTreeSet::new(),
            decoded: BTreeMap::new(),
            deferred: VecDeque::new(),
            scratch: Vec::new(),
            has_failed: false,
            full_since: None,
            has_loss: is_damaged,
        })
    }

    /// The id of the shard, equal on all nodes.
    #[must_use]
    pub fn id(&self) -> GroupId {
        self.id
    }

    /// The status for operators.
    #[must_use]
    pub fn status(&self) -> ReplicaStatus {
        ReplicaStatus {
            group: self.id,
            version: self.core.version().clone(),
            shards: usize::from(self.core.replicas().is_known()),
            replicas: self.core.replicas().nodes().count(),
            reachable: self.core.reachable_replicas(),
            write_quorum: self.protocol.write_quorum.min(self.core.reachable_replicas()),
            has_data: self.core.has_data(),
            is_damaged: self.has_loss && self.core.is_outdated(),
            has_lone_writes: self.core.has_lone_writes(),
            is_paused: self.is_paused(),
            row_rounds: self.core.row_rounds(),
            copied_len_bytes: self.core.copied_len_bytes(),
            is_merging_rows: self.rows.is_merging(),
            pending_requests: self.responses.len() + self.requests.len() + self.forwarding.len(),
        }
    }

    /// Whether it takes no updates and no writes, because its node is full.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.pause.is_paused()
    }

    /// The data, for observers.
    #[must_use]
    pub fn data(&self) -> &MergedData {
        &self.data
    }

    /// Makes the rows in the tables durable when the node starts, and returns their log position.
    /// The position can be lower than the end of the log, or higher: in this case, the log must
    /// continue after it. Must be called before [`Replica::open`], because rows that another
    /// replica sent can contain updates that are not in the log.
    ///
    /// # Errors
    /// [`TableError`] if the rows cannot be read or made durable.
    pub fn secure_rows(tables: &dyn Tables) -> Result<LogIndex, TableError> {
        tables.persist_handle().persist()?;
        rows::Stored::read(tables).map(|stored| stored.position)
    }

    /// How many of the first `entries` of the log can be replayed on these tables: those before
    /// damage, and before a merge of rows that the tables have lost.
    ///
    /// # Errors
    /// [`TableError`] if the tables cannot be read.
    pub fn usable_entries(tables: &dyn Tables, entries: &[Entry]) -> Result<usize, TableError> {
        let stored = rows::Stored::read(tables)?;
        let is_lost = |entry: &Entry| {
            entry.payload == Payload::Damaged
                || log::record(entry.clone())
                    .is_ok_and(|record| rows::check_merged(&record, &stored).is_err())
        };
        Ok(entries
            .iter()
            .take_while(|entry| entry.index <= stored.position || !is_lost(entry))
            .count())
    }

    /// The updates that a replica has had, as far as its damaged tables and log still show them.
    #[must_use]
    pub fn traces(tables: &dyn Tables, entries: &[Entry]) -> VersionVector {
        let stored = rows::Stored::read(tables).map(|stored| stored.version).unwrap_or_default();
        let mut dots: Vec<_> = stored.iter().collect();
        for record in entries.iter().filter_map(|entry| log::record(entry.clone()).ok()) {
            match record {
                leaderless::Record::Update(update) => {
                    dots.push((update.dot.replica, update.dot.sequence));
                }
                leaderless::Record::RowsMerged(merged) => dots.extend(merged.iter()),
                leaderless::Record::Incarnation(_) | leaderless::Record::Replicas(_) => {}
            }
        }

        let mut had = VersionVector::new();
        for (replica, sequence) in dots.into_iter().filter(|(_, sequence)| *sequence > 0) {
            had.raise(replica, sequence);
        }
        had
    }

    /// The updates in the rows of the tables, for observers.
    ///
    /// # Errors
    /// [`TableError`] if they cannot be read.
    pub fn committed_version(&self) -> Result<VersionVector, TableError> {
        rows::Stored::read(self.rows.tables()).map(|stored| stored.version)
    }

    pub fn database_sizes(&self) -> impl Iterator<Item = DatabaseSize> {
        self.data.sizes()
    }

    /// How the data is used, as part of a [`RedisStatus`].
    #[must_use]
    pub fn redis_status(&self) -> RedisStatus {
        let lookups = self.data.lookups();
        let memory_bytes = self.data.memory_bytes();
        RedisStatus {
            lookups,
            evicted: self.data.evicted(),
            memory_bytes,
            ..RedisStatus::default()
        }
    }

    /// A hash of the data. It is equal on replicas with equal versions.
    #[must_use]
    pub fn state_hash(&self) -> StateHash {
        self.data.state_hash()
    }

    /// The core of the protocol, for observers.
    #[must_use]
    pub fn core(&self) -> &Leaderless {
        &self.core
    }

    /// Makes committed rows durable, on the thread that executes [`Effect::Persist`].
    #[must_use]
    pub fn persist_handle(&self) -> Arc<dyn Persist> {
        self.rows.persist_handle()
    }

    /// When the replica next needs an [`Input::Tick`].
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        let own =
            [self.core.next_deadline(), self.rows.next_deadline(), self.wall_clock.next_deadline()];
        let clients = [self.responses.next_deadline(), self.requests.next_deadline()];
        let others = [self.forwarding.next_deadline(), self.merge_deadline()];
        own.into_iter().chain(clients).chain(others).flatten().min()
    }

    /// When the next chunk of another replica is merged. `None` while there is no room for it.
    fn merge_deadline(&self) -> Option<Time> {
        self.rows.merge_deadline().filter(|_| !self.has_failed && self.pause.can_catch_up())
    }

    /// Checks the invariants in O(size of the data), for tests and the simulator.
    pub fn check_invariants(&self) {
        self.core.check_invariants();
        if !self.rows.is_stopped() {
            self.data.check_invariants(self.rows.tables());
        }
    }

    /// Processes one input. Ignores those for other protocols.
    pub fn step(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        match input {
            Input::Redis { requests, quorum, .. } => {
                self.on_requests(now, requests.into_iter().map(|request| (request, quorum)), out);
            }
            Input::Wait { sequence, written, copies, deadline, .. } => {
                let response = PendingResponse::count(sequence, written, copies, deadline);
                self.responses.hold(now, response, out);
            }
            Input::Peer { from, message: PeerMessage::Leaderless(message), .. } => {
                self.on_message(now, from, message, out);
            }
            Input::Peer { from, message: PeerMessage::Redis(message), sent_at, .. } => {
                match message {
                    RedisMessage::Requests(batch) => {
                        let requests = self.forwarding.receive(now, from, sent_at, batch, out);
                        self.on_requests(now, requests, out);
                    }
                    RedisMessage::Response { number, response } => {
                        self.forwarding.on_response(now, number, response, out);
                    }
                    // No command blocks in these keyspaces, and there are no scripts and leaders.
                    _ => {}
                }
            }
            Input::Persisted { write: WriteId(position), .. } => {
                let position = LogIndex(position);
                self.responses.on_persisted(position, out);
                self.feed(now, leaderless::Input::Persisted { position }, out);
            }
            Input::Members { list } => self.on_members(now, &list, out),
            Input::Suspected { members } => self.forwarding.set_suspected(members),
            Input::Distances { members } => self.forwarding.proximity.set_distances(members),
            Input::Unreachable { members } => self.forwarding.set_unreachable(members),
            Input::Rooms { rooms } => {
                self.pause.set_rooms(rooms);
                self.spill_limit.expire(now);
            }
            Input::Durable { index, .. } => self.on_rows_durable(now, index, out),
            Input::LogGrown { .. } => self.rows.hurry(now),
            Input::DiskFailed | Input::MachineFailed { .. } => self.fail(now, out),
            Input::Tick { unix } => self.on_tick(now, unix, out),
            _ => {}
        }

        self.follow_room(now);

        // The data matches the version of the core now.
        while let Some(effect) = self.deferred.pop_front() {
            self.on_deferred(now, effect, out);
        }
        self.responses.release(now, || self.core.copied().collect(), out);
    }

    /// Decides whether this replica pauses, and whether its shard may spill more.
    fn follow_room(&mut self, now: Time) {
        self.spill_limit.update(now, self.data.spilled_bytes(), || self.rows.disk_room());
        let is_exceeded = self.spill_limit.is_exceeded();
        let is_merging = self.rows.merge_deadline().is_some();
        self.pause.update(&self.core, &self.protocol, is_merging, is_exceeded);

        if self.rows.is_merging_in_steps() {
            self.spill_limit.on_merging(now);
        }

        // A paused replica takes no updates, so it has no reason to stop them.
        let is_harmed = !self.is_paused() && (self.lag.is_long(now) || self.pause.is_full());
        self.core.set_backpressure(self.spill_limit.needs_backpressure(now, is_harmed));
        let mut has_backpressure = self.core.has_backpressure();
        bug!(BACKPRESSURE_IGNORED, has_backpressure = is_exceeded);
        self.data.set_backpressure(has_backpressure);
    }

    fn on_tick(&mut self, now: Time, unix: Option<UnixMs>, out: &mut Vec<Effect>) {
        self.set_wall_clock(now, unix, out);
        let unix_ms = self.wall_clock.unix_ms(now);
        self.feed(now, leaderless::Input::Tick { unix_ms }, out);

        self.responses.sweep(now, out);
        self.requests.sweep(now, out);
        self.evict(now, out);
        self.resume(now, out);
        self.execute_behind(now, out);
        self.forwarding.sweep(now, out);

        if self.rows.is_due(now) && self.rows.is_emptying() {
            self.delete_rows(now, out);
        } else if self.merge_deadline().is_some_and(|at| at <= now) {
            self.merge_chunk(now, out);
        } else if self.rows.is_due(now) {
            self.write_rows(now, out);
        } else if self.lag.is_spill_due(now) && self.may_spill() && self.data.can_spill(unix_ms) {
            if self.data.changed_rows() > 0 { self.write_rows(now, out) } else { self.spill(now) }
        }
    }

    fn set_wall_clock(&mut self, now: Time, unix: Option<UnixMs>, out: &mut Vec<Effect>) {
        let Some(unix) = unix else { return self.wall_clock.on_unknown(now) };
        if let Some(before_ms) = self.wall_clock.set(now, unix) {
            // Keys expire by the corrected clock, but the times of updates must not go back.
            let mut clock = self.data.clock();
            self.data.observe(clock.next(before_ms));
        }

        let unix_ms = self.wall_clock.unix_ms(now);
        if !self.rows.is_stopped()
            && let Err(error) = self.data.load_unexpired(self.rows.tables(), unix_ms)
        {
            self.on_merge_failed(now, &error, out);
        }
    }

    fn on_message(&mut self, now: Time, from: NodeId, mut message: Message, out: &mut Vec<Effect>) {
        let is_data = matches!(message.body, Body::Updates { .. } | Body::Rows(_));
        if is_data && self.rows.is_merging_in_steps()
            || self.pause.ignores(&self.core, &message.body)
        {
            return;
        }

        let latest = HybridClock::latest(self.wall_clock.unix_ms(now));
        let (decoded, has_dropped) = admit::decode(&self.data, &self.guard, latest, &mut message);
        if has_dropped {
            out.push(Effect::Ignored { group: self.id, from, what: InvalidMessage::Command });
        }

        self.decoded = decoded;
        self.data.set_time(self.wall_clock.unix_ms(now));
        self.feed(now, leaderless::Input::Message { from, message }, out);
        self.decoded.clear();

        // The message may have brought what waiting requests need.
        self.resume(now, out);
        self.execute_behind(now, out);
    }

    /// Passes an input to the core, and updates the data. Effects that need both to match are
    /// deferred.
    fn feed(&mut self, now: Time, input: leaderless::Input, out: &mut Vec<Effect>) {
        let group = self.id;
        let mut effects = std::mem::take(&mut self.scratch);
        self.core.set_hurried(self.data.must_forget());
        self.core.step(now, input, &mut effects);

        let mut merged = Ok(());
        for effect in effects.drain(..) {
            match effect {
                leaderless::Effect::Append { position, records, then } => {
                    self.append(position, &records, then, out);
                }
                leaderless::Effect::Send { message, .. }
                    if self.pause.withholds(&self.core, &message.body) => {}
                // The response would be ignored.
                leaderless::Effect::Send {
                    message: Message { body: Body::Fetch(_), .. }, ..
                } if self.rows.is_merging_in_steps() => {}
                leaderless::Effect::Send { to, message } => {
                    out.push(Effect::Send { to, group, message: PeerMessage::Leaderless(message) });
                }
                leaderless::Effect::Deliver { updates } => {
                    for update in updates {
                        let decoded = self.decoded.remove(&update.dot);
                        // After a failure, the data must not be used any more.
                        if merged.is_ok() {
                            let tables = self.rows.tables();
                            merged = merging::merge(
                                &mut self.data,
                                tables,
                                &mut self.guard,
                                &update,
                                decoded,
                            );
                        }
                    }
                    self.rows.on_changed(now, self.data.changed_rows());
                }
                leaderless::Effect::Replicated { sequence } => {
                    self.responses.on_replicated(sequence, out);
                }
                effect => self.deferred.push_back(effect),
            }
        }
        self.scratch = effects;

        if let Err(error) = merged {
            self.on_merge_failed(now, &error, out);
        }
    }

    /// Writes records to the log, from `position` on. The messages in `then` wait for the disk.
    fn append(
        &mut self,
        position: LogIndex,
        records: &[leaderless::Record],
        then: Vec<(NodeId, Message)>,
        out: &mut Vec<Effect>,
    ) {
        let write = WriteId(position.0 + records.len() as u64 - 1);
        let entries =
            (position.0..).zip(records).map(|(index, record)| log::entry(LogIndex(index), record));
        // The first write after a repair ends the loss that the log records.
        let is_repaired = !self.core.is_outdated() && std::mem::take(&mut self.has_loss);
        let log = LogWrite {
            entries: entries.collect(),
            loss: is_repaired.then(Loss::default),
            ..LogWrite::default()
        };

        let is_acknowledged = self.protocol.durability == Durability::Memory && then.is_empty();
        let then =
            then.into_iter().map(|(to, message)| (to, PeerMessage::Leaderless(message))).collect();
        out.push(Effect::Append { group: self.id, is_acknowledged, write, log, then });
    }

    fn on_deferred(&mut self, now: Time, effect: leaderless::Effect, out: &mut Vec<Effect>) {
        match effect {
            leaderless::Effect::Stable { .. } | leaderless::Effect::StoreRows { .. }
                if self.rows.is_stopped() => {}
            leaderless::Effect::ReadReady { id } => {
                let requests = self.requests.take_reads(id);
                self.execute(now, requests, out);
            }
            leaderless::Effect::ReadUnavailable { id } => {
                for (request, _) in self.requests.take_reads(id) {
                    fail(self.id, request.origin, RequestFailure::TooFewReplicas, out);
                }
            }
            leaderless::Effect::Stable { version, unix_ms } => {
                self.on_stable(now, &version, unix_ms, out);
            }
            leaderless::Effect::ReadRows { to, fetch } => {
                let state = self.seeds.next_u64();
                let reader = Reader::Replica(to);
                match self.rows.read(now, &mut self.data, &self.core, reader, &fetch, state) {
                    Ok(Some(rows)) => self.feed(now, leaderless::Input::RowsRead { to, rows }, out),
                    Ok(None) => {}
                    Err(error) => self.on_tables_failed(now, &error, out),
                }
            }
            leaderless::Effect::StoreRows { rows } => self.on_rows(now, rows, out),
            leaderless::Effect::DataLost => {
                let detail = "other replicas have updates of this node that its disk has lost. Writes that it has accepted since \
                              then are only here".into();
                self.on_tables_failed(now, &TableError::Corrupt { detail }, out);
            }
            leaderless::Effect::Arrived { epoch } => {
                let id = self.core.replica().node;
                let command = MemberCommand::Arrived { group: self.id, id, epoch };
                out.push(Effect::ChangeMembers { command });
            }
            _ => unreachable!("`feed` handles every other effect"),
        }
    }

    /// All replicas have the updates in `stable`, and their clocks have passed `upto_ms`.
    fn on_stable(
        &mut self,
        now: Time,
        stable: &VersionVector,
        upto_ms: i64,
        out: &mut Vec<Effect>,
    ) {
        // After a start, the core knows nothing of a merge. The remaining chunks could bring back
        // data whose tombstone is deleted now.
        let mut is_merging = self.rows.is_merging_in_steps();
        bug!(STABLE_DURING_MERGE, is_merging = false);
        if is_merging {
            return;
        }

        let behind_ms = self.wall_clock.unix_ms(now).saturating_sub(upto_ms);
        let behind = Duration::from_millis(u64::try_from(behind_ms).unwrap_or(0));
        self.lag.on_stable(now, stable, behind, self.core.version());

        // An idle replica writes nothing.
        if self.data.tombstones() > 0 {
            self.rows.on_changed(now, self.data.changed_rows());
        }

        // A hurried core reports after each sync. Clients need pauses between the deletions
        // nevertheless.
        let is_early =
            self.data.must_forget() && now.since(self.expired_at) < self.protocol.announce_interval;
        self.data.forget(stable);
        if !is_early && !self.is_paused() {
            self.expired_at = now;
            self.delete_expired(now, upto_ms, out);
            self.sweep(now, upto_ms, out);
        }
    }

    /// Receives a chunk of another replica's rows. Clients must not see a part of them, so the
    /// merge begins after all chunks have arrived. A new replica has no clients yet, so it
    /// merges each chunk when it arrives. An outdated one replaces its data.
    fn on_rows(&mut self, now: Time, rows: Rows, out: &mut Vec<Effect>) {
        let is_new = !self.core.has_data() && !self.core.is_outdated();
        let is_last = rows.is_last;
        if is_new && rows.sequence == 0 && self.data.registers() > 0 {
            // Another source stopped before it had sent everything. Its rows may be deleted by now.
            self.data = self.data.emptied();
            if let Err(error) = self.rows.delete_all() {
                return self.on_tables_failed(now, &error, out);
            }
        }

        let merged = if is_new {
            if is_last {
                self.rows.begin_merge(rows.version);
            }
            self.data.merge_rows(self.rows.tables(), &rows.data)
        } else {
            self.rows.receive(now, rows, self.wall_clock.unix_ms(now), &mut self.data, &self.core)
        };
        if let Err(error) = merged {
            return self.on_merge_failed(now, &error, out);
        }

        if is_last || is_new {
            self.write_rows(now, out);
        }
        if !is_last {
            self.feed(now, leaderless::Input::RowsStored, out);
        }
    }

    fn merge_chunk(&mut self, now: Time, out: &mut Vec<Effect>) {
        match self.rows.merge_chunk(now, &mut self.data, &self.core) {
            Ok(true) => self.write_rows(now, out),
            Ok(false) => {}
            Err(error) => self.on_merge_failed(now, &error, out),
        }
    }

    /// Deletes keys that had expired before `upto_ms` on every replica. One replica does it for
    /// all.
    fn delete_expired(&mut self, now: Time, upto_ms: i64, out: &mut Vec<Effect>) {
        if self.must_wait() || !self.deletes_expired() {
            return;
        }

        let unix_ms = self.wall_clock.unix_ms(now);
        for _ in 0..EXPIRING_UPDATES_MAX {
            let dot = self.core.next_dot();
            let deleted = match self.data.delete_expired(
                self.rows.tables(),
                dot,
                unix_ms,
                upto_ms,
                EXPIRED_MAX,
            ) {
                Ok(deleted) => deleted,
                Err(error) => return self.on_merge_failed(now, &error, out),
            };
            self.publish(out);
            let Some(update) = deleted else { return };
            self.write_removal(now, update, out);
        }
    }

    /// Whether this is the replica that deletes expired keys.
    fn deletes_expired(&self) -> bool {
        let me = self.core.replica().node;
        self.core.replicas().nodes().all(|node| node >= me)
    }

    /// Removes some of the spilled rows that no replica needs any more.
    fn sweep(&mut self, now: Time, upto_ms: i64, out: &mut Vec<Effect>) {
        // While a replica is away, a sweep would read all rows in vain.
        let has_advanced = self.lag.has_advanced_to(upto_ms);
        let is_removed = self.core.replicas().removed.contains(&self.core.replica().node);
        if !has_advanced || is_removed || self.must_wait() || self.has_failed {
            return;
        }

        let unix_ms = self.wall_clock.unix_ms(now);
        let before_ms = self.deletes_expired().then_some(upto_ms);
        for _ in 0..SWEEP_STEPS_MAX {
            match self.data.sweep(self.rows.tables(), self.core.next_dot(), unix_ms, before_ms) {
                Ok(Some(update)) => {
                    self.publish(out);
                    self.write_removal(now, update, out);
                }
                Ok(None) => {}
                Err(error) => return self.on_merge_failed(now, &error, out),
            }
            if !self.data.is_sweeping() {
                return;
            }
        }
    }

    /// An outdated replica does not write rows that it is about to replace. A merge of chunks
    /// spills by itself.
    fn may_spill(&self) -> bool {
        let is_busy = self.rows.is_emptying() || self.rows.merge_deadline().is_some();
        !self.has_failed && !is_busy && !self.core.is_outdated()
    }

    /// Leaves to the tables what waits for another replica. The rows must be up to date.
    fn spill(&mut self, now: Time) {
        if self.lag.is_long(now) && self.may_spill() {
            self.data.spill(self.wall_clock.unix_ms(now));
            self.lag.on_spilled(now);
        }
    }

    /// A replica evicts for its own writes. Merged ones, or a lower limit, can leave too much
    /// nevertheless. If all replicas evicted that at once, each would choose other keys. So they
    /// wait for different times.
    fn evict(&mut self, now: Time, out: &mut Vec<Effect>) {
        if !self.data.dataset().must_evict()
            || self.must_wait()
            || self.is_paused()
            || self.has_failed
            || !self.core.has_data()
        {
            self.full_since = None;
            return;
        }

        let me = self.core.replica().node;
        let rank = self.core.replicas().nodes().filter(|node| *node < me).count() as u32;
        if now.since(*self.full_since.get_or_insert(now)) < EVICTION_DELAY * rank {
            return;
        }

        let unix_ms = self.wall_clock.unix_ms(now);
        match self.data.evict(
            self.rows.tables(),
            self.core.next_dot(),
            unix_ms,
            self.seeds.next_u64(),
        ) {
            Ok(Some(update)) => {
                self.publish(out);
                self.write_removal(now, update, out);
            }
            Ok(None) => {}
            Err(error) => self.on_merge_failed(now, &error, out),
        }
    }

    /// Replicates an update that has removed expired or evicted keys from the data.
    fn write_removal(&mut self, now: Time, update: Update, out: &mut Vec<Effect>) {
        let Update { time, body } = update;
        self.rows.on_changed(now, self.data.changed_rows());
        self.feed(now, leaderless::Input::Write { updates: vec![NewUpdate { time, body }] }, out);
    }

    fn write_rows(&mut self, now: Time, out: &mut Vec<Effect>) {
        match self.rows.write(now, &mut self.data, &self.core) {
            Ok(Some(index)) => out.push(Effect::Persist { group: self.id, index }),
            Ok(None) => {}
            Err(error) => return self.on_tables_failed(now, &error, out),
        }
        self.spill(now);
    }

    fn on_rows_durable(&mut self, now: Time, index: LogIndex, out: &mut Vec<Effect>) {
        let group = self.id;
        out.push(Effect::CompactLog { group, upto: index, retention: Retention::default() });
        match self.rows.on_durable() {
            Durable::Done => {}
            Durable::Again(index) => out.push(Effect::Persist { group, index }),
            Durable::Merged => {
                // If the merge began before a start, the core has its version already.
                if self.core.is_storing_rows() {
                    self.feed(now, leaderless::Input::RowsStored, out);
                }
                self.resume(now, out);
            }
        }
    }

    /// The data may contain a part of an update. A restart restores it from the rows and the log.
    fn on_merge_failed(&mut self, now: Time, error: &TableError, out: &mut Vec<Effect>) {
        self.rows.stop(error.clone());
        self.on_tables_failed(now, error, out);
    }

    fn on_tables_failed(&mut self, now: Time, error: &TableError, out: &mut Vec<Effect>) {
        let is_full = matches!(error, TableError::Full);
        out.push(Effect::TablesFailed {
            group: self.id,
            detail: error.to_string().into(),
            is_full,
        });
        self.fail(now, out);
    }

    fn fail(&mut self, now: Time, out: &mut Vec<Effect>) {
        self.has_failed = true;
        self.feed(now, leaderless::Input::DiskFailed, out);
        self.responses.fail_all(out);
        self.requests.fail_all(out);
    }
}
