//! The state of a group that the threads of a node share.

use crate::clock::Clock;
use crate::config::NodeConfig;
use crate::observe::backup_progress::BackupProgress;
use crate::observe::disk_space::DiskSpace;
use crate::observe::history::{History, Outcomes};
use crate::observe::integrity::Integrity;
use crate::observe::meters::{Activity, Meters};
use crate::observe::monitoring::Monitoring;
use crate::observe::peer_monitor::PeerMonitor;
use crate::observe::recovery_report::PreparedTransaction;
use crate::runtime::pubsub::PubSub;
use crate::runtime::table_sync::TableSync;
use crate::runtime::waiters::Waiters;
use arc_swap::ArcSwap;
use quorate_kv::watch::{StreamId, WatchMessage};
use quorate_kv::{Kv, View};
use quorate_membership::{ClusterMetadata, TooOld, Withheld};
use quorate_node::declaration::{Data, Keyspace};
use quorate_node::{
    Machine, RedisStatus, Replica, ReplicaStatus, ShardStatus, Staleness, StoredState,
};
use quorate_redis_data::DatabaseSize;
use quorate_redis_data::MemoryMeter;
use quorate_table::{MemoryTables, Persist, Tables};
use quorate_trace::Tracer;
use quorate_types::{GroupId, Lock, LogIndex, NodeId, Rng, StateHash, Time};
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use tokio::sync::{mpsc, watch};

/// A replica without a leader logs its progress each time it has copied this much.
const PROGRESS_LEN_BYTES: u64 = 64 << 20;

/// The state of Redis data, for all threads.
#[derive(Default)]
pub struct RedisInfo {
    pub sizes: Vec<DatabaseSize>,
    /// The last applied entry, and the state hash after it. Only with a leader.
    pub state: (LogIndex, StateHash),
    pub status: RedisStatus,
    /// Whether the next step of the machine fills `prepared`.
    pub lists_prepared: bool,
    pub prepared: Vec<PreparedTransaction>,
    /// Only in a keyspace without a leader.
    pub replica: Option<ReplicaStatus>,
}

/// The empty view of a keyspace with other data.
fn no_keys() -> Arc<View> {
    Kv::open(Box::new(MemoryTables::new())).expect("tables in memory cannot fail").view()
}

pub struct GroupShared {
    pub id: GroupId,
    /// The newest declaration. The shards of a keyspace share it.
    pub declaration: Arc<ArcSwap<Keyspace>>,
    pub has_leader: bool,
    /// The kind of data in the keyspace.
    pub data: Data,
    /// The newest view of the keys. Always empty in a keyspace with Redis data.
    view: ArcSwap<View>,
    /// The users and roles of that view. Receivers notice a change with one atomic read.
    pub auth: watch::Sender<quorate_kv::Auth>,
    /// The content of the machine's tables, for Redis data.
    stored: Mutex<Option<StoredState>>,
    /// [`Staleness::complete_until`] of the view in nanoseconds; 0 if nothing is proved.
    complete_until_ns: AtomicU64,
    clock_offset_ns: AtomicI64,
    /// The log index of the content of the tables. Updated after the view.
    pub applied: watch::Sender<LogIndex>,
    /// Role, leader and indexes.
    pub status: watch::Sender<ShardStatus>,
    persist: Mutex<Arc<dyn Persist>>,
    streams: Mutex<HashMap<StreamId, mpsc::UnboundedSender<WatchMessage>>>,
    next_stream: AtomicU64,
    slow_watchers: AtomicU64,
    redis: Mutex<RedisInfo>,
    is_reloading: AtomicBool,
    diverged: OnceLock<LogIndex>,
    /// Of the whole keyspace, if this is its first shard.
    pub outcomes: Outcomes,
    pub activity: Activity,
}

impl GroupShared {
    /// The shared state of a group with this state machine.
    pub fn new(status: ShardStatus, keyspace: Arc<ArcSwap<Keyspace>>, machine: &Machine) -> Self {
        let persist = machine.persist_handle();
        let shared = match machine {
            Machine::Keys(machine) => {
                let shared = GroupShared::with(status, keyspace, machine.view(), persist);
                shared.publish(machine.view(), machine.clock_offset_ns());
                shared
            }
            Machine::Redis(machine) => {
                let shared = GroupShared::with(status, keyspace, no_keys(), persist);
                shared.set_stored(machine.stored());
                shared
            }
        };
        shared.update_from_machine(machine);
        shared
    }

    fn with(
        status: ShardStatus,
        keyspace: Arc<ArcSwap<Keyspace>>,
        view: Arc<View>,
        persist: Arc<dyn Persist>,
    ) -> Self {
        let has_leader = keyspace.load().level.has_leader();
        let data = keyspace.load().data;
        GroupShared {
            id: status.group,
            complete_until_ns: AtomicU64::new(0),
            has_leader,
            data,
            declaration: keyspace,
            applied: watch::Sender::new(view.applied().0),
            auth: watch::Sender::new(view.auth().clone()),
            view: ArcSwap::new(view),
            stored: Mutex::default(),
            clock_offset_ns: AtomicI64::new(0),
            status: watch::Sender::new(status),
            persist: Mutex::new(persist),
            streams: Mutex::default(),
            next_stream: AtomicU64::new(1),
            slow_watchers: AtomicU64::new(0),
            redis: Mutex::default(),
            is_reloading: AtomicBool::new(false),
            diverged: OnceLock::new(),
            outcomes: Outcomes::new(),
            activity: Activity::default(),
        }
    }

    /// The shared state of a replica in a keyspace without a leader. Its view is empty.
    pub fn of_replica(replica: &Replica, keyspace: Arc<ArcSwap<Keyspace>>) -> Self {
        let status = ShardStatus::of_replica(replica);
        let shared = GroupShared::with(status, keyspace, no_keys(), replica.persist_handle());
        shared.update_from_replica(replica);
        shared
    }

    /// The name of the keyspace, for messages.
    pub fn name(&self) -> String {
        self.declaration.load().name.clone()
    }

    /// Lets go of the tables, so that their memory and files are freed although clients still have
    /// this.
    pub fn release_data(&self) {
        self.view.store(no_keys());
        *self.stored.hold() = None;
        *self.redis() = RedisInfo::default();
        self.set_persist_handle(MemoryTables::new().persist_handle());
    }

    /// Copies the status of the replica.
    pub fn update_from_replica(&self, replica: &Replica) {
        let mut redis = self.redis();
        redis.sizes.clear();
        redis.sizes.extend(replica.database_sizes());
        redis.status = replica.redis_status();
        let status = replica.status();
        let round = status.row_rounds;
        let is_outrun = status.is_outrun();
        let received_bytes = status.copied_len_bytes;
        let before = redis.replica.replace(status);
        drop(redis);

        let steps = |len_bytes: u64| len_bytes.div_ceil(PROGRESS_LEN_BYTES);
        if before
            .as_ref()
            .is_some_and(|before| steps(received_bytes) > steps(before.copied_len_bytes))
        {
            tracing::info!(
                keyspace = self.name(),
                received_bytes,
                "the replica is copying the rows that it lacks"
            );
        }

        let has_ended_round = before.as_ref().is_some_and(|before| round > before.row_rounds);
        if has_ended_round && is_outrun {
            tracing::warn!(
                keyspace = self.name(),
                round,
                "writes outrun this replica while it catches up: write less, or make its link or its disk faster"
            );
        } else if has_ended_round {
            tracing::info!(
                keyspace = self.name(),
                round,
                "the replica has copied the rows that it lacked"
            );
        }

        if replica.core().has_data() && before.is_some_and(|before| !before.has_data) {
            tracing::info!(keyspace = self.name(), "the replica has its data and serves clients");
        }
    }

    pub fn view(&self) -> Arc<View> {
        self.view.load_full()
    }

    /// The maximum staleness of the view that a later call of [`GroupShared::view`] returns.
    pub fn staleness(&self) -> Staleness {
        let until_ns = self.complete_until_ns.load(Ordering::Acquire);
        Staleness::of((until_ns > 0).then_some(Time(until_ns)))
    }

    /// The newest view is proved to be no staler than this.
    pub fn set_staleness(&self, staleness: Staleness) {
        let until_ns = staleness.complete_until().map_or(0, |until| until.0);
        self.complete_until_ns.store(until_ns, Ordering::Release);
    }

    /// The difference between the log time and the clock of this node, in nanoseconds.
    pub fn clock_offset_ns(&self) -> i64 {
        self.clock_offset_ns.load(Ordering::Relaxed)
    }

    /// The state of Redis data after the last step of the machine.
    pub fn redis(&self) -> MutexGuard<'_, RedisInfo> {
        self.redis.hold()
    }

    /// Copies the state of the machine that operators need.
    pub fn update_from_machine(&self, machine: &Machine) {
        match machine {
            Machine::Keys(machine) => {
                self.slow_watchers.store(machine.slow_watchers() as u64, Ordering::Relaxed);
            }
            Machine::Redis(machine) => {
                let mut redis = self.redis();
                redis.status = machine.status();
                redis.state = machine.state();
                redis.sizes.clear();
                redis.sizes.extend(machine.database_sizes());
                if std::mem::take(&mut redis.lists_prepared) {
                    redis.prepared = PreparedTransaction::list(machine);
                }
            }
        }
    }

    /// The content of the machine's tables.
    pub fn stored(&self) -> StoredState {
        let stored = self.stored.hold().clone();
        stored.unwrap_or_else(|| self.view().as_ref().into())
    }

    /// The machine's tables now have this content.
    pub fn set_stored(&self, state: StoredState) {
        let index = state.at.index;
        *self.stored.hold() = Some(state);
        self.applied.send_replace(index);
    }

    /// Whether the machine is reading a snapshot or deleting its copy. Meanwhile, it executes
    /// nothing. A snapshot with a million members takes about a second.
    pub fn is_reloading(&self) -> bool {
        self.is_reloading.load(Ordering::Relaxed)
    }

    /// Sets [`GroupShared::is_reloading`].
    pub fn set_reloading(&self, is_reloading: bool) {
        self.is_reloading.store(is_reloading, Ordering::Relaxed);
    }

    /// Publishes `view` as the newest one.
    pub fn publish(&self, view: Arc<View>, clock_offset_ns: i64) {
        let applied = view.applied().0;
        let version = |auth: &quorate_kv::Auth| (auth.revision(), auth.is_enabled());
        let changed =
            (version(view.auth()) != version(&self.auth.borrow())).then(|| view.auth().clone());
        self.view.store(view);
        if let Some(auth) = changed {
            self.auth.send_replace(auth);
        }
        self.clock_offset_ns.store(clock_offset_ns, Ordering::Relaxed);
        self.applied.send_replace(applied);
    }

    /// Makes the tables of the group durable.
    pub fn persist_handle(&self) -> Arc<dyn Persist> {
        self.persist.hold().clone()
    }

    /// The tables were replaced.
    pub fn set_persist_handle(&self, persist: Arc<dyn Persist>) {
        *self.persist.hold() = persist;
    }

    /// The number of watchers that have not received all past events, as of the last step of the
    /// machine.
    pub fn slow_watchers(&self) -> u64 {
        self.slow_watchers.load(Ordering::Relaxed)
    }

    /// The log index at which this replica differs from the leader, if a difference was found.
    pub fn diverged(&self) -> Option<LogIndex> {
        self.diverged.get().copied()
    }

    /// Records that this replica differs from the leader.
    pub fn set_diverged(&self, index: LogIndex) {
        let _ = self.diverged.set(index);
    }

    /// Opens a watch stream and returns the receiver of its messages. The hub limits the unread
    /// messages.
    pub fn open_stream(&self) -> (StreamId, mpsc::UnboundedReceiver<WatchMessage>) {
        let stream = StreamId(self.next_stream.fetch_add(1, Ordering::Relaxed));
        let (sender, receiver) = mpsc::unbounded_channel();
        self.streams.hold().insert(stream, sender);
        (stream, receiver)
    }

    /// Ends all watch streams.
    pub fn close_streams(&self) {
        self.streams.hold().clear();
    }

    pub fn close_stream(&self, stream: StreamId) {
        self.streams.hold().remove(&stream);
    }

    /// Sends messages to their streams. Messages to closed streams are dropped.
    pub fn deliver(&self, messages: impl Iterator<Item = (StreamId, WatchMessage)>) {
        let streams = self.streams.hold();
        for (stream, message) in messages {
            if let Some(sender) = streams.get(&stream) {
                let _ = sender.send(message);
            }
        }
    }
}

/// The state that all threads of a node share, besides its groups.
pub struct NodeShared {
    /// Requests that wait for their completion.
    pub waiters: Waiters,
    /// Why the node stopped serving requests, if it has.
    pub failure: watch::Sender<Option<NodeFailure>>,
    is_leaving: AtomicBool,
    is_paused: AtomicBool,
    has_log_failed: AtomicBool,
    has_full_tables: AtomicBool,
    /// Bytes appended to the write-ahead log since the start.
    pub log_len_bytes: AtomicU64,
    /// The space that these writes have taken on the disk, and the size of the log there now.
    pub log_written_bytes: AtomicU64,
    /// Its value when the tables were last made durable. Later entries are in memory.
    pub log_persisted_bytes: AtomicU64,
    pub log_disk_bytes: AtomicU64,
    pub table_sync: TableSync,
    pub integrity: Integrity,
    /// Whether the last run has ended without a clean shutdown.
    pub has_crashed: AtomicBool,
    /// Syncs of the write-ahead log since the start.
    pub log_syncs: AtomicU64,
    /// Checks the free space on the disk.
    pub disk_space: DiskSpace,
    /// Locked while the tables are defragmented.
    pub defragmenting: Arc<tokio::sync::Mutex<()>>,
    /// Measured durations.
    pub meters: Meters,
    /// Records traces of requests, if tracing is on.
    pub tracer: Option<Tracer>,
    pub pubsub: Arc<PubSub>,
    pub memory_meter: Option<Arc<dyn MemoryMeter>>,
    pub history: History,
    pub monitoring: Monitoring,
    pub monitor: Arc<PeerMonitor>,
    /// The last metadata that the default keyspace has announced.
    pub metadata: watch::Sender<Option<Arc<ClusterMetadata>>>,
    /// As [`Controller::withheld`](quorate_control::Controller::withheld).
    pub withheld: Mutex<BTreeMap<NodeId, Withheld>>,
    /// As [`Controller::needs`](quorate_control::Controller::needs).
    pub needs: Mutex<BTreeMap<NodeId, quorate_control::Need>>,
    /// `None` without a continuous backup.
    pub backup: Mutex<Option<BackupProgress>>,
}

impl NodeShared {
    /// Whether this node was removed. Then it refuses requests.
    pub fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::Relaxed)
    }

    /// The other members no longer respond to a removed node. So its clients should use another one
    /// now, and not wait for a timeout.
    pub fn set_leaving(&self, is_leaving: bool) {
        self.is_leaving.store(is_leaving, Ordering::Relaxed);
        if is_leaving {
            self.waiters.close();
        }
    }

    /// Whether the replica of the default keyspace pauses, because this node is full.
    pub fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::Relaxed)
    }

    /// Sets [`NodeShared::is_paused`], and logs a change.
    pub fn set_paused(&self, is_paused: bool) {
        match (self.is_paused.swap(is_paused, Ordering::Relaxed), is_paused) {
            (false, true) => tracing::warn!(
                "this node pauses, because its disk or its memory is almost full: its clients must use other nodes"
            ),
            (true, false) => tracing::info!("this node resumes"),
            _ => {}
        }
    }

    /// `seeds` must differ at each start of a node.
    pub fn new(config: &NodeConfig, me: NodeId, clock: Clock, seeds: &mut Rng) -> NodeShared {
        let monitor =
            Arc::new(PeerMonitor::new(me, clock.now(), seeds.next_u64(), config.phi_threshold));
        NodeShared {
            waiters: Waiters::new(seeds.next_u64()),
            failure: watch::Sender::new(None),
            is_leaving: AtomicBool::new(false),
            is_paused: AtomicBool::new(false),
            has_log_failed: AtomicBool::new(false),
            has_full_tables: AtomicBool::new(false),
            log_len_bytes: AtomicU64::new(0),
            log_written_bytes: AtomicU64::new(0),
            log_persisted_bytes: AtomicU64::new(0),
            log_disk_bytes: AtomicU64::new(0),
            table_sync: TableSync::default(),
            integrity: Integrity::default(),
            has_crashed: AtomicBool::new(false),
            log_syncs: AtomicU64::new(0),
            disk_space: DiskSpace::new(config.data_dir.as_deref(), config.storage, monitor.clone()),
            defragmenting: Arc::default(),
            meters: Meters::new(),
            tracer: config.tracer.clone(),
            pubsub: Arc::new(PubSub::new(clock, seeds.next_u64())),
            memory_meter: config.memory_meter.clone(),
            history: History::default(),
            monitoring: Monitoring::default(),
            backup: Mutex::default(),
            metadata: watch::Sender::default(),
            withheld: Mutex::default(),
            needs: Mutex::default(),
            monitor,
        }
    }

    /// Whether the log accepts no more writes, or may not have synced earlier ones.
    pub fn has_log_failed(&self) -> bool {
        self.has_log_failed.load(Ordering::SeqCst)
    }

    /// Whether the log must stop, because tables have failed on a full disk.
    pub fn has_full_tables(&self) -> bool {
        self.has_full_tables.load(Ordering::SeqCst)
    }

    /// Records that the tables of a keyspace have failed. `is_full`: for lack of space.
    pub fn fail_tables(&self, keyspace: &str, detail: &str, is_full: bool) {
        let failure = NodeFailure::of_tables(keyspace, detail, is_full, &self.disk_space);
        let stops_log = matches!(failure, NodeFailure::Log { .. });
        // The failure is recorded before the log stops, and drops its barriers.
        self.fail(failure);
        self.has_full_tables.fetch_or(stops_log, Ordering::SeqCst);
    }

    /// Records a failure, and wakes those that watch for one. Any thread may call this. It stops
    /// nothing itself.
    ///
    /// The first failure counts, unless the node survives it and a later one stops the node.
    pub fn fail(&self, failure: NodeFailure) {
        // The flag is set even if this failure does not count, so that the node does not record a
        // clean shutdown.
        let is_log = matches!(failure, NodeFailure::Log { .. } | NodeFailure::Panicked { .. });
        self.has_log_failed.fetch_or(is_log, Ordering::SeqCst);

        self.failure.send_if_modified(|known| {
            let is_news = known.as_ref().is_none_or(|known| failure.replaces(known));
            if is_news {
                tracing::error!("{failure}");
                *known = Some(failure);
            }
            is_news
        });
    }
}

/// Why a node stopped serving requests.
#[derive(Clone, Debug, thiserror::Error)]
pub enum NodeFailure {
    /// The write-ahead log accepts no more writes. The node still serves reads from its own state.
    #[error("the log of this node has stopped, so the node accepts no writes: {detail}")]
    Log {
        /// The error of the disk.
        detail: Arc<str>,
    },
    /// The state of a group can no longer be changed or trusted. The node must be stopped.
    #[error("keyspace {keyspace} had to stop on this node: {detail}")]
    Machine { keyspace: Arc<str>, detail: Arc<str> },
    /// A thread has panicked, because of a bug. The node must be stopped, because its state may be
    /// wrong.
    #[error(
        "the {part} thread of this node panicked, which is a bug: see the message above, and restart \
         the node"
    )]
    Panicked { part: &'static str },
    /// The cluster has removed this node and no longer needs it.
    #[error(
        "this node was removed from the cluster: to use this machine again, add a new member and start it \
         with an empty data directory"
    )]
    Removed,
    /// The node must be stopped and started again with the same settings. It then repairs itself.
    #[error("this node must start again to repair itself: {reason}")]
    Restart { reason: Arc<str> },
    /// A replica differs from its leader. The node no longer serves that keyspace.
    #[error(
        "the data of keyspace {keyspace} on this node differs from the leader's at log index {index}. Keep a copy of its \
         data directory until you know which data is complete; see docs/reference/findings.md#replica-differs"
    )]
    Diverged { keyspace: Arc<str>, index: LogIndex },
    /// All other members were upgraded, and this one was not.
    #[error(transparent)]
    TooOld(TooOld),
}

impl NodeFailure {
    /// Tables without space stop the log, and the node waits for space. That needs a disk that
    /// counts as low. Otherwise, the node could not tell when it has space again.
    fn of_tables(keyspace: &str, detail: &str, is_full: bool, disk: &DiskSpace) -> NodeFailure {
        // Another program can have filled the disk since its last measurement.
        if is_full && disk.is_low_now() {
            let detail = format!("no space is left on the disk for keyspace {keyspace}");
            NodeFailure::Log { detail: detail.into() }
        } else {
            NodeFailure::Machine { keyspace: keyspace.into(), detail: detail.into() }
        }
    }

    /// Whether the node must stop. Otherwise, it continues with reduced function.
    #[must_use]
    pub fn stops_node(&self) -> bool {
        match self {
            NodeFailure::Log { .. } | NodeFailure::Diverged { .. } => false,
            NodeFailure::Machine { .. }
            | NodeFailure::Panicked { .. }
            | NodeFailure::Removed
            | NodeFailure::Restart { .. }
            | NodeFailure::TooOld(_) => true,
        }
    }

    /// Whether this failure counts instead of an `earlier` one. A failure that the node survives
    /// must not hide one that stops it.
    fn replaces(&self, earlier: &NodeFailure) -> bool {
        let is_exception = matches!(
            (earlier, self),
            // The tables share the disk with the log. The node serves reads until it has space.
            (NodeFailure::Log { .. }, NodeFailure::Machine { .. })
            // A repair could delete the only complete copy before an operator has saved it.
            | (NodeFailure::Diverged { .. }, NodeFailure::Restart { .. } | NodeFailure::Machine { .. })
        );
        self.stops_node() && !earlier.stops_node() && !is_exception
    }
}

#[cfg(test)]
mod tests {
    use super::{DiskSpace, NodeFailure, PeerMonitor};
    use crate::config::StorageOptions;
    use quorate_types::{LogIndex, NodeId, Time};

    #[test]
    fn a_node_survives_tables_without_space_on_a_low_disk() {
        let stops = |is_full, is_low| {
            let dir = tempfile::tempdir().expect("a temporary directory");
            let reserve_bytes = Some(if is_low { u64::MAX } else { 0 });
            let options = StorageOptions { reserve_bytes, ..StorageOptions::default() };
            let monitor = PeerMonitor::new(NodeId(1), Time(0), 0, None).into();
            let disk = DiskSpace::new(Some(&dir.path().join("data")), options, monitor);

            // The first measurement has found no disk, so only a new one shows that it is low.
            std::fs::create_dir_all(dir.path().join("data/log")).expect("the directory is empty");
            assert!(!disk.is_low_here());
            NodeFailure::of_tables("a", "error", is_full, &disk).stops_node()
        };
        assert!(!stops(true, true));
        assert!(stops(true, false));
        assert!(stops(false, true));
    }

    #[test]
    fn a_survivable_failure_does_not_hide_a_panic() {
        let log = NodeFailure::Log { detail: "full".into() };
        let diverged = NodeFailure::Diverged { keyspace: "a".into(), index: LogIndex(1) };
        let machine = NodeFailure::Machine { keyspace: "a".into(), detail: "full".into() };
        let restart = NodeFailure::Restart { reason: "damage".into() };
        let panicked = NodeFailure::Panicked { part: "log" };

        for earlier in [&log, &diverged] {
            assert!(panicked.replaces(earlier));
            assert!(NodeFailure::Removed.replaces(earlier));
            assert!(!machine.replaces(earlier));
            assert!(!earlier.replaces(&panicked));
        }
        assert!(restart.replaces(&log));
        assert!(!restart.replaces(&diverged));
        assert!(!restart.replaces(&panicked));
    }
}
