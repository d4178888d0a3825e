//! A running node, for front ends and embedding programs. It works from any thread.

use crate::clock::Clock;
use crate::config::{NodeConfig, Timing};
use crate::observe::audit::{AUDIT_LEN_BYTES, AuditLog};
use crate::observe::meters::Meters;
use crate::runtime::inbox::Event;
use crate::runtime::peer_directory::PeerDirectory;
use crate::runtime::pubsub::PubSub;
use crate::runtime::registry::Registry;
use crate::runtime::shard_handle::ShardHandle;
use crate::runtime::shared::{NodeFailure, NodeShared};
use arc_swap::ArcSwap;
use quorate_consensus::raft::Configuration;
use quorate_control::monitor::MemberHealth;
use quorate_kv::Quota;
use quorate_membership::Member;
use quorate_node::links::LinkStatus;
use quorate_node::{AutoCompaction, EarlyMessages, Input};
use quorate_storage::FreeSpace;
use quorate_trace::Tracer;
use quorate_types::{ClusterId, GroupId, Lock, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;

/// A running node.
#[derive(Clone)]
pub struct Handle {
    pub(crate) inner: Arc<HandleInner>,
}

/// The state behind all copies of a [`Handle`].
pub(crate) struct HandleInner {
    pub config: NodeConfig,
    pub cluster: ClusterId,
    pub me: NodeId,
    pub peer_directory: Arc<PeerDirectory>,
    pub clock: Clock,
    pub shared: Arc<NodeShared>,
    pub registry: ArcSwap<Registry>,
    /// Counts the changes of `registry`.
    pub generation: AtomicU64,
    pub generations: watch::Sender<u64>,
    /// The version of the catalog that this node may confirm.
    pub in_force: watch::Sender<u64>,
    /// Locked while this node proposes a change of the catalog.
    pub changing: tokio::sync::Mutex<()>,
    pub early_messages: Mutex<EarlyMessages>,
    pub audit: Arc<AuditLog>,
    /// New shards, until their executors take them.
    pub opening: Mutex<BTreeMap<GroupId, Arc<ShardHandle>>>,
}

impl HandleInner {
    /// A node without keyspaces.
    pub fn new(
        config: NodeConfig,
        cluster: ClusterId,
        me: NodeId,
        peer_directory: Arc<PeerDirectory>,
        clock: Clock,
        shared: Arc<NodeShared>,
    ) -> HandleInner {
        let audit_dir =
            config.audit_dir.clone().or_else(|| Some(config.data_dir.as_ref()?.join("audit")));
        HandleInner {
            audit: Arc::new(AuditLog::new(
                config.name.clone(),
                audit_dir,
                config.audit_len_bytes.unwrap_or(AUDIT_LEN_BYTES),
            )),
            config,
            cluster,
            me,
            peer_directory,
            clock,
            shared,
            registry: ArcSwap::default(),
            generation: AtomicU64::default(),
            generations: watch::Sender::default(),
            in_force: watch::Sender::default(),
            changing: tokio::sync::Mutex::default(),
            early_messages: Mutex::default(),
            opening: Mutex::default(),
        }
    }

    /// Announces that the registry was replaced.
    pub fn publish_generation(&self) {
        self.generations.send_replace(self.generation.fetch_add(1, Ordering::SeqCst) + 1);
    }

    /// Replaces the registry. New shards first get the messages that have waited, so that no later
    /// one overtakes them.
    pub fn publish_registry(&self, registry: &Arc<Registry>) {
        let mut early_messages = self.early_messages.hold();
        for (group, input) in early_messages.take(|group| registry.shards.contains_key(&group)) {
            registry.shards[&group].inbox.complete_while_busy(Event::Input(input));
        }
        self.registry.store(registry.clone());
    }

    /// Keeps a message for a shard that the registry did not have a moment ago.
    pub fn keep_early_message(&self, group: GroupId, input: Input) {
        let mut early_messages = self.early_messages.hold();
        match self.registry.load().shards.get(&group) {
            Some(shard) => shard.inbox.complete_while_busy(Event::Input(input)),
            None => early_messages.push(input),
        }
    }
}

/// Counters of the log since the start of the node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogCounters {
    pub appended_len_bytes: u64,
    /// The size of the log on disk.
    pub disk_len_bytes: u64,
    /// The number of syncs.
    pub syncs: u64,
}

impl Handle {
    /// Whether the last run of this node has ended without a clean shutdown.
    #[must_use]
    pub fn has_crashed(&self) -> bool {
        self.inner.shared.has_crashed.load(Ordering::Relaxed)
    }

    /// The audit log, which front ends write.
    #[must_use]
    pub fn audit(&self) -> &AuditLog {
        &self.inner.audit
    }

    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        self.inner.cluster
    }

    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.inner.me
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.inner.config.name
    }

    /// All members that this node knows, including itself.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        self.inner.peer_directory.members()
    }

    /// The `host:port` on which a member serves Redis clients, if it has announced one.
    #[must_use]
    pub fn redis_address(&self, id: NodeId) -> Option<String> {
        self.inner.peer_directory.redis_address(id)
    }

    /// This node, and the members that it is connected with, directly or through a relay.
    #[must_use]
    pub fn connected_members(&self) -> BTreeSet<NodeId> {
        self.inner.peer_directory.connected()
    }

    /// The link to each other member. Empty until all initial members have started.
    #[must_use]
    pub fn links(&self) -> BTreeMap<NodeId, LinkStatus> {
        let mut links = self.inner.shared.monitor.with(|monitor| monitor.links().status());
        self.inner
            .peer_directory
            .known(|known| links.retain(|id, _| known.list().present.contains_key(id)));
        links
    }

    /// For how long this node has reached no majority of the voters, not even through relays. It is
    /// at least 2 s.
    #[must_use]
    pub fn cut_off_for(&self) -> Option<Duration> {
        let voters =
            self.inner.peer_directory.known(|known| known.list().default_voters().collect());
        self.inner
            .shared
            .monitor
            .with(|monitor| monitor.links().cut_off_for(&Configuration::of_voters(voters)))
    }

    /// The state of the other members from the view of this node, for operators. Two nodes can
    /// disagree at any time.
    #[must_use]
    pub fn member_health(&self) -> BTreeMap<NodeId, MemberHealth> {
        self.inner.shared.monitor.with(|monitor| monitor.health(self.inner.clock.now()))
    }

    /// How far the wall clock of each member is ahead of the time on which most of them agree, in
    /// milliseconds. Empty if this node knows only its own clock.
    #[must_use]
    pub fn clocks_ahead_ms(&self) -> BTreeMap<NodeId, i64> {
        self.inner.shared.monitor.with(|monitor| monitor.clocks().ahead_ms())
    }

    /// The Unix time in seconds, by the clocks of most members.
    #[must_use]
    pub fn unix_s(&self) -> u64 {
        self.unix_ms().max(0).unsigned_abs() / 1000
    }

    /// The Unix time in milliseconds, by the clocks of most members.
    #[must_use]
    pub fn unix_ms(&self) -> i64 {
        self.inner.shared.monitor.wall_time(&self.inner.clock).unix().0
    }

    /// Whether this node knows that the clocks of most members show [`Handle::unix_ms`].
    #[must_use]
    pub fn is_time_agreed(&self) -> bool {
        let clock = &self.inner.clock;
        self.inner
            .shared
            .monitor
            .with(|monitor| monitor.clocks().is_agreed(clock.now(), clock.unix()))
    }

    /// The time since this node has started.
    #[must_use]
    pub fn uptime(&self) -> Duration {
        self.inner.clock.elapsed()
    }

    /// The initial members that this node waits for, before it takes part in a new cluster.
    #[must_use]
    pub fn awaited_members(&self) -> BTreeSet<NodeId> {
        let bootstrapping = &self.inner.peer_directory.bootstrapping;
        // A node that has lost its data directory waits for nobody: it restarts and rejoins.
        let is_superseded = self.inner.peer_directory.superseded.borrow().is_some();
        if is_superseded { BTreeSet::new() } else { bootstrapping.unconfirmed().1 }
    }

    /// The free space on the fullest disk of this node. `None` if all data is in memory.
    #[must_use]
    pub fn free_space(&self) -> Option<FreeSpace> {
        self.inner.shared.disk_space.free()
    }

    /// How much history the keyspaces with etcd keys keep.
    #[must_use]
    pub fn auto_compaction(&self) -> AutoCompaction {
        self.inner.config.maintenance.auto_compaction
    }

    /// Whether [`NodeConfig::peer_transition`] lets peers connect with less protection.
    #[must_use]
    pub fn is_in_peer_transition(&self) -> bool {
        let transition = self.inner.config.peer_transition;
        transition.tls || transition.secret
    }

    /// See [`MaintenanceOptions::repair_after`](crate::MaintenanceOptions::repair_after).
    #[must_use]
    pub fn repair_after(&self) -> Option<Duration> {
        self.inner.config.maintenance.repair_after
    }

    /// About how much memory the newest log entries, the write buffers and the block cache of all
    /// keyspaces use.
    #[must_use]
    pub fn storage_memory_bytes(&self) -> u64 {
        let shared = &self.inner.shared;
        let log_bytes = shared
            .log_written_bytes
            .load(Ordering::Relaxed)
            .saturating_sub(shared.log_persisted_bytes.load(Ordering::Relaxed));
        log_bytes + shared.integrity.engine.get().map_or(0, |engine| engine.memory_bytes())
    }

    /// The data directory; `None` if all data is in memory.
    #[must_use]
    pub fn data_dir(&self) -> Option<&Path> {
        self.inner.config.data_dir.as_deref()
    }

    #[must_use]
    pub fn timing(&self) -> Timing {
        self.inner.config.timing
    }

    /// Measured durations on this node.
    #[must_use]
    pub fn meters(&self) -> &Meters {
        &self.inner.shared.meters
    }

    #[must_use]
    pub fn pubsub(&self) -> &PubSub {
        &self.inner.shared.pubsub
    }

    /// Records traces of requests, if tracing is on.
    #[must_use]
    pub fn tracer(&self) -> Option<&Tracer> {
        self.inner.shared.tracer.as_ref()
    }

    /// Whether the disk of this node is almost full.
    #[must_use]
    pub fn own_disk_is_low(&self) -> bool {
        self.inner.shared.disk_space.is_low_here()
    }

    /// Whether the memory of this node is so full that its replicas pause where they can.
    #[must_use]
    pub fn own_memory_is_full(&self) -> bool {
        self.inner.shared.monitor.with(|monitor| monitor.disks().is_memory_full_here())
    }

    /// Whether the log has stopped because tables found no space while the disk was almost full.
    #[must_use]
    pub fn has_full_tables(&self) -> bool {
        self.inner.shared.has_full_tables()
    }

    /// Whether this node is full, and the default keyspace continues without it. Then it refuses
    /// the requests that need a leader.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.inner.shared.is_paused()
    }

    /// Whether the log of this node has stopped. The node may still hear its leaders, but it gets
    /// no more entries until it is restarted.
    #[must_use]
    pub fn has_log_failed(&self) -> bool {
        self.inner.shared.has_log_failed()
    }

    /// The maximum size of a keyspace with etcd keys that declares none.
    #[must_use]
    pub fn quota(&self) -> Quota {
        self.inner.config.maintenance.quota
    }

    /// Why the node stopped serving requests, if it has.
    #[must_use]
    pub fn failure(&self) -> watch::Receiver<Option<NodeFailure>> {
        self.inner.shared.failure.subscribe()
    }

    #[must_use]
    pub fn log_counters(&self) -> LogCounters {
        LogCounters {
            appended_len_bytes: self.inner.shared.log_len_bytes.load(Ordering::Relaxed),
            disk_len_bytes: self.inner.shared.log_disk_bytes.load(Ordering::Relaxed),
            syncs: self.inner.shared.log_syncs.load(Ordering::Relaxed),
        }
    }
}
