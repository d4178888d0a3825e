//! The threads of a state machine: the apply thread, and the maintenance thread that persists
//! tables and reads snapshots.

use crate::trace::EventKind;
use crate::violation::Invariant;
use crate::world::devices::disk::HostDisk;
use crate::world::environment::Environment;
use crate::world::environment::event::{Incarnation, Local, Timer};
use crate::world::environment::timing_seed::Topic;
use crate::world::nodes::inline::InlineThreads;
use crate::world::{MS, coverage_points};
use quorate_archive::ShardState;
use quorate_kv::{Kv, View};
use quorate_membership::Bootstrapper;
use quorate_node::{
    ChunkRequest, Input, Machine, MachineEffect, MachineInput, SnapshotReader, Staleness,
    StoredState,
};
use quorate_redis_data::pubsub::SubscriberInterest;
use quorate_table::{MemoryTables, Persist};
use quorate_types::{GroupId, LogIndex, Time, reach};
use std::cell::OnceCell;
use std::collections::VecDeque;
use std::sync::Arc;

/// Maximum time until a report reaches the executor.
const REPORT_MAX_NS: u64 = 300_000;
/// Maximum time until tables are durable.
const PERSIST_MAX_NS: u64 = 30 * MS;
/// Beyond this many jobs, single messages take no time: acknowledgments of watchers, Redis requests
/// and votes. They would overload a machine that needs as long for each as for a batch of entries.
const BACKLOG_LEN: usize = 8;
/// Unused snapshots are dropped 1 time in this many.
const FORGET_CHANCE: u64 = 8;

/// The state machine of a group, with its job queue.
pub struct ApplyThread {
    owner: Incarnation,
    group: GroupId,
    /// `None` after it has failed.
    machine: Option<Machine>,
    /// The deadline of `machine` since its last change. The host asks all its threads after each
    /// step of any.
    deadline: OnceCell<Option<Time>>,
    view: Arc<View>,
    /// What the tables contain.
    stored: StoredState,
    pub staleness: Staleness,
    /// Reads snapshots for other nodes.
    reader: SnapshotReader,
    jobs: VecDeque<MachineInput>,
    /// Whether the state machine is working on the oldest job.
    is_working: bool,
    /// Set while the tables are being persisted.
    persisting: Option<Arc<dyn Persist>>,
    /// The last entry whose effects are reported as durable in the tables.
    durable: LogIndex,
    /// Reports arrive in order, none before this time.
    reports_at: Time,
    pub timer: Timer,
    pub inline: InlineThreads,
}

impl ApplyThread {
    #[must_use]
    pub fn new(owner: Incarnation, group: GroupId, machine: Machine, env: &Environment) -> Self {
        let stored = machine.stored();
        let view = match &machine {
            Machine::Keys(machine) => machine.view(),
            Machine::Redis(_) => Kv::open(Box::new(MemoryTables::new())).expect("memory").view(),
        };
        ApplyThread {
            owner,
            group,
            machine: Some(machine),
            deadline: OnceCell::new(),
            durable: stored.at.index,
            stored,
            view,
            staleness: Staleness::default(),
            reader: SnapshotReader::new(env.scenario.settings.snapshot_chunk_bytes as usize),
            jobs: VecDeque::new(),
            is_working: false,
            persisting: None,
            reports_at: env.now(),
            timer: Timer::default(),
            inline: InlineThreads::default(),
        }
    }

    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.machine.is_none()
    }

    /// The newest published view of the keys. Always empty for Redis data.
    #[must_use]
    pub fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// The state for a continuous backup, unless the state machine has failed.
    #[must_use]
    pub fn state(&self) -> Option<ShardState> {
        let Machine::Redis(machine) = self.machine.as_ref()? else {
            return Some(ShardState::of_view(&self.view));
        };
        let (applied, hash) = machine.state();
        Some(ShardState {
            applied,
            hash,
            stored: self.stored.clone(),
            revision: quorate_types::Revision(0),
        })
    }

    /// `None` without Redis data, and after the state machine has failed.
    #[must_use]
    pub fn redis_status(&self) -> Option<quorate_node::RedisStatus> {
        let Machine::Redis(machine) = self.machine.as_ref()? else { return None };
        Some(machine.status())
    }

    /// The last entry whose effects are in the tables.
    #[must_use]
    pub fn stored_index(&self) -> LogIndex {
        self.stored.at.index
    }

    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        let machine = self.machine.as_ref()?;
        *self
            .deadline
            .get_or_init(|| machine.next_deadline().map(|deadline| self.inline.tick_at(deadline)))
    }

    fn machine_mut(&mut self) -> Option<&mut Machine> {
        self.deadline.take();
        self.machine.as_mut()
    }

    /// `None` after the state machine has failed.
    #[must_use]
    pub fn persist_handle(&self) -> Option<Arc<dyn Persist>> {
        self.machine.as_ref().map(Machine::persist_handle)
    }

    pub fn set_unix_time(&mut self, local: Time, unix: quorate_node::WallTime) {
        if let Some(Machine::Redis(machine)) = self.machine_mut() {
            machine.set_unix_time(local, unix);
        }
    }

    pub fn set_interest(&mut self, interest: Arc<dyn SubscriberInterest>) {
        if let Some(Machine::Redis(machine)) = self.machine_mut() {
            machine.set_up(interest, None);
        }
    }

    pub fn set_bootstrapper(&mut self, bootstrapper: Bootstrapper) {
        if let Some(Machine::Keys(machine)) = self.machine_mut() {
            machine.set_bootstrapper(bootstrapper);
        }
    }

    pub fn queue(&mut self, job: MachineInput, env: &mut Environment) {
        self.jobs.push_back(job);
        self.start(env);
    }

    /// Starts the oldest job if the state machine is idle.
    pub fn start(&mut self, env: &mut Environment) {
        if self.is_working || self.jobs.is_empty() || self.machine.is_none() {
            return;
        }
        self.is_working = true;
        let is_message =
            matches!(self.jobs[0], MachineInput::Consumed { .. } | MachineInput::Redis { .. });
        let is_free = is_message && self.jobs.len() > BACKLOG_LEN;
        let max = if is_free { 0 } else { env.scenario.settings.apply_max_us };
        let delay = 1000 * env.timeline.decide(Topic::MachineJob, self.owner.node).below(max + 1);
        env.timeline.schedule_local(self.owner, delay, Local::MachineDone { group: self.group });
    }

    /// Removes the oldest job, sometimes together with the entries behind it.
    pub fn take_job(&mut self, env: &mut Environment) -> Option<MachineInput> {
        let joins = env.timeline.decide(Topic::MachineJob, self.owner.node).chance(1, 2);
        self.is_working = false;
        let mut job = self.jobs.pop_front()?;
        while joins && let Some(next) = self.jobs.pop_front() {
            if let Some(next) = job.join(next) {
                self.jobs.push_front(next);
                break;
            }
        }
        Some(job)
    }

    /// Passes an input to the state machine and returns its effects. `None` if it has failed, now
    /// or before.
    pub fn step(
        &mut self,
        local: Time,
        input: MachineInput,
        disk: &HostDisk,
        env: &mut Environment,
    ) -> Option<Vec<MachineEffect>> {
        let now = env.now();
        let id = self.owner.node;
        let group = self.group;
        self.deadline.take();
        let machine = self.machine.as_mut()?;

        if let MachineInput::Apply { entries } = &input {
            for entry in entries {
                env.on_apply(id, group, entry);
            }
        }

        let recovers = match &input {
            MachineInput::Recover(order) => Some(order.clone()),
            _ => None,
        };
        let installs = installs_snapshot(&input);
        let before = match machine {
            Machine::Redis(machine) => machine.state().0,
            Machine::Keys(machine) => machine.view().applied().0,
        };
        let applies = match &input {
            MachineInput::Apply { entries } => entries.last().map(|last| (last.index, last.term)),
            _ => None,
        };

        let mut effects = Vec::new();
        let allowance = env.scenario.settings.inline_steps;
        let rng = &mut env.timeline.decide(Topic::Inline, id);
        if let Err(failure) = self.inline.step(machine, local, input, allowance, rng, &mut effects)
        {
            reach!("recover: the tables failed meanwhile", if recovers.is_some());
            self.on_failure(&failure.to_string(), disk, env);
            return None;
        }

        if let Some(order) = recovers {
            env.on_recovered(&order, before, matches!(machine, Machine::Keys(_)));
            env.timeline.note(id, || format!("it recovers shard {group}"));
        }

        if let Machine::Redis(machine) = machine {
            machine.check_invariants();
            if !machine.lacks_data() {
                let (index, hash) = machine.state();
                env.oracle(group).on_redis_state(now, id, index, hash);
                if applies.is_none() && index != before {
                    env.checks.on_replaced(now, id, group, before, &machine.stored().at);
                }
            }
        }

        if let Some((index, term)) = applies {
            env.record_in(group, id, EventKind::Applied { index, term });
        }
        if installs {
            env.record_in(group, id, EventKind::Installed { index: machine.stored().at.index });
        }
        Some(effects)
    }

    fn on_failure(&mut self, description: &str, disk: &HostDisk, env: &mut Environment) {
        let id = self.owner.node;
        let group = self.group;
        if !disk.may_tables_fail() {
            let description = format!("the state machine of node {id} fails: {description}");
            return env.report_violation(Invariant::Assertion, description);
        }
        coverage_points::MACHINE_FAILED.reach();
        env.timeline.note(id, || format!("the state machine fails: {description}"));
        self.machine = None;
        self.jobs.clear();
        env.oracle(group).on_redis_failed(id);
        self.report(Input::MachineFailed { group }, env);
    }

    pub fn on_published(&mut self, view: Arc<View>, env: &mut Environment) {
        let now = env.now();
        env.oracle(self.group).on_published(now, self.owner.node, &view);
        self.stored = view.as_ref().into();
        self.view = view;
    }

    pub fn on_stored(&mut self, state: StoredState, env: &mut Environment) {
        let now = env.now();
        env.oracle(self.group).on_stored(now, self.owner.node, state.at.index);
        self.stored = state;
    }

    /// Passes a report of the state machine to the node, in order.
    pub fn report(&mut self, mut input: Input, env: &mut Environment) {
        if env.scenario.settings.overload
            && let Input::Applied { steps, .. } = &mut input
        {
            *steps = u64::MAX;
        }

        let delay = env.timeline.decide(Topic::Report, self.owner.node).below(REPORT_MAX_NS);
        self.reports_at = self.reports_at.max(Time(env.now().0 + delay));
        env.timeline.schedule_local_at(self.owner, self.reports_at, Local::Report(input));
    }

    /// Schedules persisting the tables.
    pub fn schedule_persist(&self, env: &mut Environment) {
        let every_ns = env.scenario.settings.disk.persist_every_ms * MS;
        let delay =
            every_ns / 2 + env.timeline.decide(Topic::Persist, self.owner.node).below(every_ns + 1);
        env.timeline.schedule_local(self.owner, delay, Local::Persist { group: self.group });
    }

    pub fn begin_persist(&mut self, env: &mut Environment) {
        let mut rng = env.timeline.decide(Topic::Persist, self.owner.node);
        let group = self.group;
        let index = self.stored.at.index;
        if rng.chance(1, FORGET_CHANCE) {
            self.reader.forget_idle(index);
        }
        // As in the maintenance thread: take the state first, then the handle. In between, a
        // snapshot can replace the tables.
        self.persisting = self.persist_handle();
        env.timeline.schedule_local(
            self.owner,
            rng.below(PERSIST_MAX_NS),
            Local::Persisted { group, index },
        );
    }

    /// Returns whether more entries are durable than before. `None` if the state machine has
    /// failed, now or before.
    pub fn end_persist(
        &mut self,
        index: LogIndex,
        disk: &HostDisk,
        env: &mut Environment,
    ) -> Option<bool> {
        let persisting = self.persisting.take().filter(|_| self.machine.is_some())?;
        if index <= self.durable {
            return Some(false);
        }
        if let Err(error) = persisting.persist() {
            self.on_failure(&error.to_string(), disk, env);
            return None;
        }
        self.durable = index;
        Some(true)
    }

    /// Persists the tables at once. Returns false if the state machine has failed, now or before.
    pub fn persist(&mut self, disk: &HostDisk, env: &mut Environment) -> bool {
        let Some(tables) = self.persist_handle() else { return false };
        tables.persist().inspect_err(|error| self.on_failure(&error.to_string(), disk, env)).is_ok()
    }

    /// Reads a chunk of a snapshot, and returns it as an input for the node.
    pub fn read_snapshot(&mut self, request: &ChunkRequest) -> Input {
        // If a chunk cannot be read, the leader starts the snapshot again, as with the driver's
        // maintenance thread.
        let chunk = self.reader.read(&self.stored, request).unwrap_or_default();
        Input::SnapshotRead { group: self.group, to: request.to, chunk }
    }
}

/// Whether this is the last chunk of a snapshot.
#[must_use]
pub fn installs_snapshot(input: &MachineInput) -> bool {
    matches!(input, MachineInput::StoreSnapshot { chunk } if chunk.last)
}
