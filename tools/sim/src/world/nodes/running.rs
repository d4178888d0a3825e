//! A running node with its threads and timers: everything on a host that a crash destroys.

use crate::violation::Invariant;
use crate::world::clients::caches::Caches;
use crate::world::clients::connections::Connections;
use crate::world::devices::clock::HostClock;
use crate::world::devices::disk::HostDisk;
use crate::world::environment::Environment;
use crate::world::environment::event::{Incarnation, Local, Timer};
use crate::world::environment::timeline::Timeline;
use crate::world::environment::timing_seed::Topic;
use crate::world::environment::workers::Workers;
use crate::world::nodes::apply_thread::ApplyThread;
use crate::world::nodes::links::Links;
use crate::world::nodes::log_thread::LogThread;
use crate::world::operations::control::Control;
use crate::world::operations::restores::NodeBackup;
use crate::world::{MS, coverage_points};
use quorate_control::monitor::{Advice, Monitor};
use quorate_membership::{ClusterMetadata, ClusterVersion, KnownMembers};
use quorate_node::{EarlyMessages, Effect, Group, Input, Machine, Replica, Shard};
use quorate_recovery::{Bootstrap, CatalogFollower, Log};
use quorate_table::Persist;
use quorate_types::{GroupId, LogIndex, Time};
use std::collections::BTreeMap;
use std::sync::Arc;

/// 1 of this many timers is late, by at most `LATE_TICK_MAX_NS`.
const LATE_TICK_CHANCE: u64 = 16;
const LATE_TICK_MAX_NS: u64 = 20 * MS;
/// Maximum time until the rows of a leaderless replica are durable.
const PERSIST_MAX_NS: u64 = 30 * MS;

pub struct Running {
    pub workers: Workers,
    pub early_messages: EarlyMessages,
    /// The log of all shards.
    pub log: LogThread,
    /// The members that the node knows.
    pub known: KnownMembers,
    /// The last list that the shards got.
    pub informed: Arc<ClusterMetadata>,
    pub monitor: Monitor,
    pub monitor_timer: Timer,
    pub advice: Advice,
    /// Only if the members or the keyspaces of the run can change, or shards are placed.
    pub control: Option<Control>,
    /// Only if the scenario has detours.
    pub links: Option<Links>,
    /// The version that the controller has announced.
    pub announced: Option<ClusterVersion>,
    /// Whether the node may take part in the cluster. Keeps the data directory locked.
    pub bootstrap: Bootstrap,
    pub catalog: CatalogFollower,
    /// Whether the thread of the catalog waits for the log.
    pub awaits_barrier: bool,
    pub catalog_stalled_until: Time,
    pub connections: Connections,
    pub caches: Option<Caches>,
    pub backup: Option<NodeBackup>,
    owner: Incarnation,
    /// The state machine of each Raft group.
    machines: BTreeMap<GroupId, ApplyThread>,
    /// The tables of the leaderless replicas.
    replica_tables: BTreeMap<GroupId, Arc<dyn Persist>>,
    /// Whether the tables of a leaderless replica have failed.
    has_failed_replica: bool,
    timer: Timer,
}

impl Running {
    /// Starts a node without shards.
    #[must_use]
    pub fn new(
        owner: Incarnation,
        log: Log,
        bootstrap: Bootstrap,
        catalog: CatalogFollower,
        known: KnownMembers,
        monitor: Monitor,
        last_batch: Option<u64>,
        env: &Environment,
    ) -> Running {
        Running {
            owner,
            workers: Workers::new(
                env.scenario.settings.workers.get(owner.node.0 as usize - 1).copied(),
            ),
            early_messages: EarlyMessages::default(),
            machines: BTreeMap::new(),
            replica_tables: BTreeMap::new(),
            has_failed_replica: false,
            known,
            informed: Arc::default(),
            monitor,
            monitor_timer: Timer::default(),
            advice: Advice::default(),
            control: None,
            links: None,
            announced: None,
            log: LogThread::new(
                owner,
                log,
                env.scenario.settings.bounds.log_retention_kib,
                last_batch,
                env.now(),
            ),
            timer: Timer::default(),
            bootstrap,
            catalog,
            awaits_barrier: false,
            catalog_stalled_until: Time(0),
            connections: Connections::new(owner),
            caches: None,
            backup: None,
        }
    }

    /// Starts the state machine of a group that the node is about to get.
    pub fn add_machine(
        &mut self,
        group: GroupId,
        machine: Machine,
        env: &Environment,
    ) -> &ApplyThread {
        let mut thread = ApplyThread::new(self.owner, group, machine, env);
        self.caches.iter().for_each(|caches| thread.set_interest(caches.interest()));
        self.machines.entry(group).or_insert(thread)
    }

    pub fn add_replica(&mut self, local: Time, replica: Replica, out: &mut Vec<Effect>) {
        self.replica_tables.insert(replica.id(), replica.persist_handle());
        self.workers.add(local, Shard::Leaderless(Box::new(replica)), out);
    }

    /// Removes the messages that have waited for shards that are open now.
    pub fn take_early_messages(&mut self) -> Vec<(GroupId, Input)> {
        let Running { early_messages, machines, replica_tables, .. } = self;
        early_messages
            .take(|shard| machines.contains_key(&shard) || replica_tables.contains_key(&shard))
    }

    /// Stops a shard. Its requests get no response.
    pub fn close(&mut self, shard: GroupId) {
        self.workers.remove(shard);
        self.machines.remove(&shard);
        self.replica_tables.remove(&shard);
    }

    /// Whether the node has opened this shard, and not closed it.
    #[must_use]
    pub fn has_opened(&self, shard: GroupId) -> bool {
        self.machines.contains_key(&shard) || self.replica_tables.contains_key(&shard)
    }

    #[must_use]
    pub fn group(&self, id: GroupId) -> Option<&Group> {
        self.workers.groups().find(|group| group.id() == id)
    }

    #[must_use]
    pub fn replica(&self, id: GroupId) -> Option<&Replica> {
        self.workers.replicas().find(|replica| replica.id() == id)
    }

    #[must_use]
    pub fn machines(&self) -> &BTreeMap<GroupId, ApplyThread> {
        &self.machines
    }

    /// The state machine of a Raft group.
    ///
    /// # Panics
    /// If the node does not have this group.
    pub fn machine(&mut self, group: GroupId) -> &mut ApplyThread {
        self.machines.get_mut(&group).expect("the group is open")
    }

    /// Whether an operator must restart the node.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.log.has_failed()
            || self.has_failed_replica
            || self.machines.values().any(ApplyThread::has_failed)
    }

    /// Sets the timers of the node and its state machines to their next deadlines.
    pub fn schedule_ticks(&mut self, clock: &HostClock, timeline: &mut Timeline) {
        // Timers are sometimes late. Then messages are handled before a tick that was due earlier.
        let now = timeline.now();
        let mut rng = timeline.decide(Topic::Tick, self.owner.node);
        let late = if rng.below(LATE_TICK_CHANCE) == 0 { rng.below(LATE_TICK_MAX_NS) } else { 0 };
        let due = |deadline: Option<Time>, timer: &mut Timer| {
            let at = Time(clock.when(deadline?).max(now).0 + late);
            timer.set(at).then_some(at)
        };
        if let Some(at) = due(self.workers.next_deadline(), &mut self.timer) {
            timeline.schedule_local_at(self.owner, at, Local::Tick { at });
        }
        for (group, thread) in &mut self.machines {
            if let Some(at) = due(thread.next_deadline(), &mut thread.timer) {
                timeline.schedule_local_at(
                    self.owner,
                    at,
                    Local::MachineTick { group: *group, at },
                );
            }
        }
    }

    /// Sets all timers again after a change of the clock.
    pub fn reschedule_ticks(&mut self, clock: &HostClock, timeline: &mut Timeline) {
        self.timer = Timer::default();
        self.machines.values_mut().for_each(|thread| thread.timer = Timer::default());
        self.schedule_ticks(clock, timeline);
    }

    /// Handles the timer of the node, or of the state machine of `group`. Returns whether a tick is
    /// due.
    pub fn on_timer(
        &mut self,
        group: Option<GroupId>,
        at: Time,
        clock: &HostClock,
        timeline: &mut Timeline,
    ) -> bool {
        let deadline = match group {
            None if self.timer.expire(at) => self.workers.next_deadline(),
            Some(group) if self.machine(group).timer.expire(at) => {
                self.machine(group).next_deadline()
            }
            _ => return false,
        };
        // The deadline may have moved. As in the driver, a tick is only for deadlines that have
        // passed.
        let is_due = deadline.is_some_and(|deadline| deadline <= clock.local(timeline.now()));
        if !is_due {
            self.schedule_ticks(clock, timeline);
        }
        is_due
    }

    /// Schedules what [`quorate_node::Effect::Persist`] requests.
    pub fn request_persist(&self, group: GroupId, index: LogIndex, timeline: &mut Timeline) {
        let delay = timeline.decide(Topic::Persist, self.owner.node).below(PERSIST_MAX_NS);
        timeline.schedule_local(self.owner, delay, Local::PersistedOnRequest { group, index });
    }

    /// Persists the rows of a leaderless replica. Returns the report for the node.
    pub fn persist_replica(
        &mut self,
        group: GroupId,
        index: LogIndex,
        disk: &HostDisk,
        env: &mut Environment,
    ) -> Input {
        let persisted = self.replica_tables[&group].persist();
        let replica = self.replica(group).expect("the replica is open");
        match persisted.and_then(|()| replica.committed_version()) {
            Ok(version) => {
                let oracle = env.checks.leaderless_shard(group).expect("every shard has one");
                oracle.on_rows_persisted(self.owner.node, version);
                Input::Durable { group, index }
            }
            Err(error) => {
                self.fail_replica(&error.to_string(), disk, env);
                Input::MachineFailed { group }
            }
        }
    }

    /// The tables of a replica have failed. An operator must restart the node.
    pub fn fail_replica(&mut self, description: &str, disk: &HostDisk, env: &mut Environment) {
        let id = self.owner.node;
        if !disk.may_tables_fail() && !disk.is_harmed() {
            let description = format!("the tables of a replica of node {id} fail: {description}");
            return env.report_violation(Invariant::Assertion, description);
        }
        self.has_failed_replica = true;
        coverage_points::REPLICA_FAILED.reach();
        env.timeline.note(id, || format!("a replica fails: {description}"));
    }
}
