//! A host: a node, and the disk and the clocks that survive its restarts.

use crate::scenario::{Settings, Wiped};
use crate::violation::Invariant;
use crate::world::devices::clock::HostClock;
use crate::world::devices::disk::{DATA_DIR, HostDisk};
use crate::world::devices::wall_clocks::{CORRECTED_ERROR_MS, WallClock, true_unix_ms};
use crate::world::environment::Environment;
use crate::world::environment::event::{Event, Incarnation, Local, LogJob};
use crate::world::environment::timing_seed::Topic;
use crate::world::nodes::running::Running;
use crate::world::{MS, coverage_points};
use quorate_consensus::raft::{Configuration, Entry, HardState, LogWrite, Payload, SnapshotMeta};
use quorate_kv::Kv;
use quorate_kv::watch::HubOptions;
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::{Input, LogRequest, MachineInput, StallDetector, ToMachine, WallTime};
use quorate_recovery::{OpenError, Opened, OpenedGroup, Plan};
use quorate_storage::{
    BootstrapRecord, Disk, FaultyDisk, RecoveredGroup, Wal, WalError, WalOptions,
};
use quorate_table::{Engine, LaggingEngine};
use quorate_types::{ClusterId, DirectoryId, GroupId, LogIndex, NodeId, Rng, Term, Time};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const CLUSTER: ClusterId = ClusterId(7);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(400);
/// In phase one, the power fails during 1 of this many starts.
const START_CRASH_CHANCE: u64 = 12;
/// After a restart, a clock shows at most this.
const CLOCK_BASE_MAX_NS: u64 = 100_000 * MS;
/// Wall clocks with smaller skews would agree, if the members compared them.
const AGREED_SKEW_MS: i64 = 500;

pub struct Host {
    pub id: NodeId,
    pub clock: HostClock,
    pub wall_clock: WallClock,
    pub disk: HostDisk,
    pub running: Option<Running>,
    /// Counts the node's starts.
    incarnation: u64,
    /// The events that wait until the node resumes. `Some` while it is paused.
    held: Option<Vec<Event>>,
    /// Number of active faults that pause the node.
    pauses: u64,
    /// When the current pause began.
    paused_at: Time,
    /// Whether the node never starts again.
    stays_down: bool,
    /// Whether the whole disk was lost. Then the node can return only through a membership change.
    is_empty: bool,
    /// Whether the node was removed from the cluster and knows it.
    has_left: bool,
    /// Crashes the node after this many more effects. The flag means a power failure.
    crash_after: Option<(u64, bool)>,
    /// The copy from which a fault will restart the leaderless replicas.
    old_copy: Option<OldCopy>,
}

/// The leaderless replicas on a disk at one time.
pub struct OldCopy {
    logs: BTreeMap<GroupId, RecoveredGroup>,
    tables: LaggingEngine,
}

impl Host {
    /// A host with an empty disk whose node has never started.
    #[must_use]
    pub fn new(id: NodeId, env: &Environment) -> Host {
        Host {
            id,
            clock: HostClock::new(env.scenario.settings.clocks[id.0 as usize - 1]),
            wall_clock: WallClock::new(id, env),
            disk: HostDisk::with_capacity(
                env.timeline.timing_seed().of(Topic::Survivors, id.0, 0).next_u64(),
                env.scenario.settings.disk_kib.get(id.0 as usize - 1).map(|kib| kib << 10),
            ),
            running: None,
            incarnation: 0,
            held: None,
            pauses: 0,
            paused_at: Time(0),
            stays_down: false,
            is_empty: false,
            has_left: false,
            crash_after: None,
            old_copy: None,
        }
    }

    /// The node since its last start.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        Incarnation { node: self.id, incarnation: self.incarnation }
    }

    #[must_use]
    pub fn starts(&self) -> u64 {
        self.incarnation
    }

    #[must_use]
    pub fn is_up(&self) -> bool {
        self.running.is_some()
    }

    /// Whether the node is up, and does not wait for its catalog.
    #[must_use]
    pub fn serves(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.catalog.awaited().is_none())
    }

    /// Whether the node is up, and has not restarted since `incarnation`.
    #[must_use]
    pub fn is_running_as(&self, incarnation: u64) -> bool {
        self.running.is_some() && self.incarnation == incarnation
    }

    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.held.is_some()
    }

    #[must_use]
    pub fn can_start(&self) -> bool {
        !self.stays_down && !self.has_left
    }

    /// Whether the node can take part in the cluster again.
    #[must_use]
    pub fn can_return(&self) -> bool {
        self.can_start() && !self.is_empty
    }

    /// The running node.
    ///
    /// # Panics
    /// If the node is down.
    pub fn up(&mut self) -> &mut Running {
        self.running.as_mut().expect("callers check that the node is up")
    }

    /// The running node and its disk. Panics like [`Self::up`].
    pub fn up_with_disk(&mut self) -> (&mut Running, &mut HostDisk) {
        (self.running.as_mut().expect("callers check that the node is up"), &mut self.disk)
    }

    /// Sets the timers of the node and its state machines to their next deadlines.
    pub fn schedule_ticks(&mut self, env: &mut Environment) {
        if let Some(running) = &mut self.running {
            running.schedule_ticks(&self.clock, &mut env.timeline);
        }
    }

    /// Sets all timers again after a change of the clock.
    pub fn reschedule_ticks(&mut self, env: &mut Environment) {
        if let Some(running) = &mut self.running {
            running.reschedule_ticks(&self.clock, &mut env.timeline);
        }
    }

    /// Handles the timer of the node, or of the state machine of `group`. Returns whether a tick is
    /// due.
    pub fn on_timer(&mut self, group: Option<GroupId>, at: Time, env: &mut Environment) -> bool {
        self.running
            .as_mut()
            .is_some_and(|running| running.on_timer(group, at, &self.clock, &mut env.timeline))
    }

    pub fn queue_log(&mut self, job: LogJob, env: &mut Environment) {
        let (running, disk) = self.up_with_disk();
        running.log.queue(job, disk, env);
    }

    /// Reads the log for a follower. A leader keeps entries only for members, because any snapshot
    /// tells a former member of its removal.
    pub fn read_log(&mut self, group: GroupId, request: LogRequest, env: &mut Environment) {
        let running = self.up();
        if running
            .group(group)
            .is_some_and(|group| !group.raft().configuration().contains(request.to))
        {
            running.log.on_former_member(group, request.to);
        }
        self.queue_log(LogJob::Read { group, request }, env);
    }

    pub fn queue_machine(&mut self, group: GroupId, job: MachineInput, env: &mut Environment) {
        self.up().machine(group).queue(job, env);
    }

    /// Sends a message to the Redis state machine of `group`.
    pub fn send_to_redis(&mut self, group: GroupId, message: ToMachine, env: &mut Environment) {
        let (unix, _) = self.wall_time(env);
        self.queue_machine(group, MachineInput::Redis { message, unix }, env);
    }

    /// Reads the wall clock as the driver does. Also returns whether most clocks show that time.
    pub fn wall_time(&mut self, env: &mut Environment) -> (WallTime, bool) {
        let own = self.wall_clock.unix(env.now());
        if !env.compares_clocks() {
            let mut skews_ms = env.scenario.redis.iter().flat_map(|redis| &redis.skews_ms);
            return (own.into(), skews_ms.all(|skew_ms| skew_ms.abs() < AGREED_SKEW_MS));
        }

        let local = self.clock.local(env.now());
        let running = self.up();
        let time = running.monitor.clocks().bounds().time(local, own);
        let is_agreed = running.monitor.clocks().is_agreed(local, own);

        let is_wrong = (time.unix().0 - true_unix_ms(env.now())).abs() > CORRECTED_ERROR_MS;
        let leads = || running.workers.groups().any(|group| group.status().is_leader());
        // Of three clocks, at most one is wrong.
        let known = running.monitor.clocks().ahead_ms().len();
        env.was_time_unknown |= is_wrong && known < 3 && leads();
        (time, is_agreed)
    }

    /// Begins a new incarnation and opens the data. With `may_lose_power`, the power sometimes
    /// fails during a restart.
    ///
    /// # Errors
    /// [`OpenError`].
    pub fn start(
        &mut self,
        may_lose_power: bool,
        env: &mut Environment,
    ) -> Result<Opened, OpenError> {
        let now = env.now();
        let id = self.id;
        let is_restart = self.incarnation > 0;
        self.incarnation += 1;
        if is_restart {
            let base =
                MS * 1000 + env.timeline.decide(Topic::ClockBase, id).below(CLOCK_BASE_MAX_NS);
            self.clock.restart(now, Time(base));
        }
        let mut seeds = env.timeline.decide(Topic::Start, id);
        let interruption =
            (is_restart && may_lose_power).then(|| env.timeline.decide(Topic::StartCrash, id));
        if let Some(mut rng) = interruption.filter(|rng| rng.clone().chance(1, START_CRASH_CHANCE))
        {
            rng.next_u64();
            self.disk.cut_power_at(1 + rng.below(20));
        }
        // New members start without a member list. Their leader sends it.
        let members = if id.0 <= env.scenario.nodes { env.initial_members() } else { Vec::new() };
        self.open(env, &members, self.clock.local(now), &mut seeds)
    }

    /// Stops the node, which must be up. With `power`, unsynced data can be lost. Returns the
    /// clients that had a watch stream.
    pub fn stop(&mut self, power: bool, env: &mut Environment) -> Vec<u64> {
        let mut rng = env.timeline.decide(Topic::Survivors, self.id);
        let mut running = self.running.take().expect("callers check that the node is up");
        let writes = running.log.is_writing();
        if writes && power {
            coverage_points::TORN_WRITE.reach();
            self.disk.cut_power_at(1 + rng.below(3));
            running.log.interrupt();
        } else if power && rng.chance(1, 2) {
            self.disk.cut_power_at(1 + rng.below(6));
            running.log.interrupt_maintenance();
        } else if writes && rng.chance(1, 2) {
            running.log.interrupt();
        }
        self.held = None;
        self.pauses = 0;
        self.crash_after = None;
        self.disk.set_last_batch(running.log.last_batch());
        self.stays_down |= !self.disk.on_stopped();
        let streams = running.connections.watchers();
        drop(running);
        if power {
            self.disk.lose_power(&mut rng);
        } else {
            self.disk.kill_processes();
        }
        if let Err(description) = self.disk.tables().check_space() {
            env.report_violation(
                Invariant::DiskSpace,
                format!("On node {}, {description}.", self.id),
            );
        }
        streams
    }

    /// The node has refused to start.
    pub fn keep_down(&mut self) {
        self.stays_down = true;
    }

    /// The node has learned of its removal.
    pub fn leave(&mut self) {
        self.has_left = true;
    }

    /// Plans a crash after a number of effects, or cancels it. The flag means a power failure.
    pub fn plan_crash(&mut self, after: Option<(u64, bool)>) {
        self.crash_after = after;
    }

    /// Counts an effect of the node. If a planned crash is due, returns whether it is a power
    /// failure.
    pub fn count_effect(&mut self) -> Option<bool> {
        let (left, power) = self.crash_after.as_mut()?;
        let is_due = *left == 0;
        *left = left.saturating_sub(1);
        is_due.then_some(*power)
    }

    pub fn pause(&mut self, env: &mut Environment) {
        if self.is_up() {
            self.pauses += 1;
            if self.held.is_none() {
                self.held = Some(Vec::new());
                self.paused_at = env.now();
                self.schedule_keepalives(env);
            }
            env.checks.on_paused(env.now(), self.id);
        }
    }

    /// Schedules the next keepalives of a paused node, if pauses are stalls. Returns whether they
    /// are due now.
    pub fn schedule_keepalives(&self, env: &mut Environment) -> bool {
        let Some(detector) = self.stall_detector(env) else { return false };
        let interval = detector.interval();
        let now = env.now();
        if !detector.stalled_for(Time(u64::MAX), now, self.paused_at).is_zero() {
            env.timeline.schedule(interval.as_nanos() as u64, Event::Keepalive { node: self.id });
        }
        detector.is_stalled(now, self.paused_at)
    }

    /// Only while the node is paused, and if pauses are stalls.
    fn stall_detector(&self, env: &Environment) -> Option<StallDetector> {
        let Settings { stalls, heartbeat_ms, election_max_ms, .. } = env.scenario.settings;
        let detector = StallDetector::new(
            Duration::from_millis(heartbeat_ms),
            Duration::from_millis(election_max_ms),
        );
        (stalls && self.is_paused()).then_some(detector)
    }

    /// Keeps an event until the paused node resumes.
    pub fn hold(&mut self, event: Event) {
        self.held.as_mut().expect("the node is paused").push(event);
    }

    /// Ends one pause. The node resumes after the last one.
    pub fn resume(&mut self, env: &mut Environment) {
        self.pauses = self.pauses.saturating_sub(1);
        if self.pauses > 0 {
            return;
        }
        if let Some(detector) = self.stall_detector(env) {
            let duration = detector.stalled_for(env.now(), self.paused_at, self.paused_at);
            env.timeline.schedule_local(
                self.incarnation(),
                0,
                Local::Report(Input::Stalled { duration }),
            );
        }
        // Messages that waited are handled before timers, as in a round of the executor.
        let is_tick = |event: &Event| {
            matches!(
                event,
                Event::Local { what: Local::Tick { .. } | Local::MachineTick { .. }, .. }
            )
        };
        let (ticks, others): (Vec<_>, Vec<_>) =
            self.held.take().into_iter().flatten().partition(is_tick);
        for event in others.into_iter().chain(ticks) {
            env.timeline.schedule(0, event);
        }
    }

    pub fn jump_clock(&mut self, by_ms: i64, env: &mut Environment) {
        if env.scenario.redis.is_some() || env.checks.has_shards() {
            // Redis data depends on wall clocks, which people and time servers can change. The
            // monotonic clock for timers does not jump.
            return self.wall_clock.jump(by_ms);
        }
        self.clock.jump(env.now(), by_ms);
        self.reschedule_ticks(env);
    }

    /// Changes the drift of the clock. `None` restores the usual drift.
    pub fn set_drift(&mut self, ppm: Option<i64>, env: &mut Environment) {
        self.clock.set_drift(env.now(), ppm);
        self.reschedule_ticks(env);
    }

    pub fn on_wiped(&mut self, what: Wiped, initial_members: u64) {
        if what == Wiped::All {
            // The node starts with its old flags and must not vote. It cannot detect the loss if it
            // is the only initial member or joined later. Then it must not return.
            self.is_empty = true;
            self.stays_down = initial_members < 2 || self.id.0 > initial_members;
        }
    }

    /// Ends all faults of the disk and the clocks, and all pauses.
    pub fn heal(&mut self, env: &mut Environment) {
        self.disk.heal();
        self.crash_after = None;
        self.pauses = 0;
        self.clock.heal(env.now());
        self.wall_clock.heal();
        self.resume(env);
    }

    /// Lets the cluster start at `first_index`: every node has applied the entries up to it, and no
    /// log contains them.
    ///
    /// # Errors
    /// [`OpenError`]; never on a disk without faults.
    pub fn age(&mut self, env: &Environment) -> Result<(), OpenError> {
        if env.scenario.settings.first_index == 0 {
            return Ok(());
        }
        self.age_groups(env)?;
        if env.keyspaces.has_others() {
            let tables = self
                .disk
                .tables()
                .open(&DEFAULT_GROUP.0.to_string())
                .expect("tables without faults");
            let mut default =
                Kv::open_with(tables, env.scenario.settings.machine_options()).expect("valid rows");
            env.keyspaces.restore_catalog(&mut default);
            default.persist_handle().persist().expect("tables without faults");
            drop(default);
            self.disk.kill_processes();
            self.age_groups(env)?;
        }
        Ok(())
    }

    /// Ages the groups that the node opens and that are still empty.
    fn age_groups(&self, env: &Environment) -> Result<(), OpenError> {
        let first = LogIndex(env.scenario.settings.first_index);
        let members = env.initial_members();
        let now = Time(MS);
        let Opened { mut log, mut groups, bootstrap, .. } =
            self.open(env, &members, now, &mut Rng::new(0))?;
        groups.retain(|opened| opened.machine.stored().at.index < first);
        for OpenedGroup { group, mut machine, .. } in groups {
            let entry =
                |index| Entry { term: Term(1), index: LogIndex(index), payload: Payload::NoOp };
            let entries = MachineInput::Apply { entries: (1..=first.0).map(entry).collect() };
            // Redis data is written to the tables 1 second later.
            for (at, input) in [(now, entries), (now + Duration::from_secs(1), MachineInput::Tick)]
            {
                machine.step(at, input, &mut Vec::new()).expect("tables without faults");
            }
            machine.persist_handle().persist().expect("tables without faults");
            let configuration = Configuration::of_voters(members.clone());
            let snapshot = SnapshotMeta { index: first, term: Term(1), configuration };
            let hard_state = Some(HardState { term: Term(1), vote: None });
            log.append(
                group.id(),
                &LogWrite { loss: None, reset: Some(snapshot), hard_state, entries: Vec::new() },
            )?;
        }
        log.sync()?;
        drop((log, bootstrap));
        self.disk.kill_processes();
        Ok(())
    }

    /// The bootstrap record on an empty disk. At the start of a run, the cluster has already
    /// completed its bootstrap. Only a node that has lost its disk comes with a new directory.
    fn new_directory(&self, members: &[NodeId]) -> BootstrapRecord {
        let others = members.iter().copied().filter(|member| *member != self.id);
        let directory = |id: NodeId, incarnation| DirectoryId(id.0 << 32 | incarnation);
        if self.is_empty {
            return BootstrapRecord::new(directory(self.id, self.incarnation), others);
        }
        let members = others.map(|other| (other, directory(other, 1))).collect();
        BootstrapRecord { directory: directory(self.id, 1), is_pending: false, members }
    }

    pub fn open_log(
        &self,
        disk: &FaultyDisk,
        settings: &Settings,
    ) -> Result<(Wal, BTreeMap<GroupId, RecoveredGroup>), WalError> {
        let segment_bytes = settings.disk.segment_kib << 10;
        let options = WalOptions { segment_bytes, ..WalOptions::new(CLUSTER, self.id) };
        let dir = Path::new(DATA_DIR).join("log");
        let (wal, recovered) = Wal::open(Arc::new(disk.clone()), &dir, options)?;
        Ok((wal, recovered.groups))
    }

    /// Copies the leaderless replicas, if the node is up.
    pub fn copy_replicas(&mut self, env: &Environment) {
        if self.is_up() {
            let opened = self.open_log(&self.disk.files().copy(), &env.scenario.settings).ok();
            self.old_copy = opened.map(|(_, mut logs)| {
                logs.retain(|group, _| env.checks.leaderless_shards().any(|shard| shard == *group));
                OldCopy { logs, tables: self.disk.tables().copy() }
            });
        }
    }

    /// Removes the copy, and returns it if the node could start from it.
    pub fn take_old_copy(&mut self) -> Option<OldCopy> {
        self.old_copy
            .take()
            .filter(|_| self.is_up() && !self.disk.is_harmed() && !self.disk.is_full())
    }

    /// Replaces the leaderless replicas by a copy. The node must be down. Returns false if it never
    /// starts again.
    ///
    /// # Errors
    /// [`WalError`]; never on a disk without faults.
    pub fn revert_replicas(&self, copy: OldCopy, settings: &Settings) -> Result<bool, WalError> {
        if self.stays_down {
            return Ok(false);
        }
        let (mut wal, _) = self.open_log(self.disk.files(), settings)?;
        for (group, RecoveredGroup { snapshot, entries, .. }) in copy.logs {
            wal.append(group, &LogWrite { reset: Some(snapshot), entries, ..LogWrite::default() })?;
            self.disk.tables().replace(&group.0.to_string(), &copy.tables);
        }
        wal.sync()?;
        drop(wal);
        self.disk.kill_processes();
        Ok(true)
    }

    /// Opens the data on the disk with the production code.
    fn open(
        &self,
        env: &Environment,
        members: &[NodeId],
        local: Time,
        seeds: &mut Rng,
    ) -> Result<Opened, OpenError> {
        let name = format!("n{}", self.id);
        let settings = &env.scenario.settings;
        let plan = Plan {
            cluster: CLUSTER,
            me: self.id,
            name,
            members: members.to_vec(),
            bootstrap: self.new_directory(members),
            min_incarnation: u32::try_from(self.incarnation).expect("runs are short"),
            raft: settings.raft_config(self.id),
            leaderless: settings.leaderless_config(self.id),
            hub: HubOptions {
                progress_interval: PROGRESS_INTERVAL,
                fragment_len_bytes: 1024,
                window_len_bytes: settings.watch_window_bytes as usize,
                ..HubOptions::default()
            },
            machine: settings.machine_options(),
            segment_bytes: settings.disk.segment_kib << 10,
            load_limit: None,
            load_progress: Arc::default(),
            run_load_tasks: quorate_recovery::load_in_turn,
            allows_data_loss: false,
            run_token: seeds.clone().fork().next_u64(),
            crash_recovery: quorate_node::CrashRecovery::default(),
        };

        let engine: Arc<dyn Engine> = Arc::new(self.disk.engine().clone());
        let disk: Arc<dyn Disk> = Arc::new(self.disk.files().clone());
        quorate_recovery::open(
            &plan,
            &disk,
            Path::new(DATA_DIR),
            |_| Ok(engine),
            || local,
            || seeds.next_u64(),
        )
    }
}
