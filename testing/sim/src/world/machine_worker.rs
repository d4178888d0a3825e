//! The threads of a state machine: the apply thread, and the maintenance thread that persists tables and reads
//! snapshots.

use super::noise::Topic;
use super::{Local, MS, World, marks};
use crate::scenario::Settings;
use crate::trace::EventKind;
use crate::violation::Invariant;
use quorate_kv::{Kv, View};
use quorate_membership::{ClusterVersion, Members};
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::{
    Input, Machine, MachineEffect, MachineInput, PieceRequest, SnapshotReader, Staleness, StoredState,
};
use quorate_table::{MemoryTables, Persist};
use quorate_types::{GroupId, LogIndex, NodeId, Time};
use std::collections::VecDeque;
use std::sync::Arc;

/// Maximum time until a report reaches the executor.
const REPORT_MAX_NS: u64 = 300_000;
/// Maximum time until tables are durable.
const PERSIST_MAX_NS: u64 = 30 * MS;
/// Unused snapshots are dropped 1 time in this many.
const FORGET_CHANCE: u64 = 8;

/// The state machine of a group, with its job queue.
pub struct MachineWorker {
    /// `None` after it has failed.
    pub machine: Option<Machine>,
    /// The newest published view of the keys. Always empty for Redis data.
    pub view: Arc<View>,
    /// What the tables contain.
    pub stored: StoredState,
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
    /// When the timer of the state machine expires.
    pub tick_at: Option<Time>,
}

impl MachineWorker {
    #[must_use]
    pub fn new(machine: Machine, settings: &Settings, now: Time) -> Self {
        let stored = machine.stored();
        let view = match &machine {
            Machine::Keys(machine) => machine.view(),
            Machine::Redis(_) => Kv::open(Box::new(MemoryTables::new())).expect("memory").view(),
        };
        MachineWorker {
            machine: Some(machine),
            durable: stored.at.index,
            stored,
            view,
            staleness: Staleness::default(),
            reader: SnapshotReader::new(settings.snapshot_piece_bytes as usize),
            jobs: VecDeque::new(),
            is_working: false,
            persisting: None,
            reports_at: now,
            tick_at: None,
        }
    }

    /// Whether more than the current job is left to do.
    #[must_use]
    pub fn has_waiting_jobs(&self) -> bool {
        self.jobs.len() > 1
    }
}

impl World {
    pub(super) fn queue_machine(&mut self, id: NodeId, group: GroupId, job: MachineInput) {
        self.host(id).up().machine(group).jobs.push_back(job);
        self.start_machine(id, group);
    }

    fn start_machine(&mut self, id: NodeId, group: GroupId) {
        let worker = self.host(id).up().machine(group);
        if worker.is_working || worker.jobs.is_empty() || worker.machine.is_none() {
            return;
        }
        worker.is_working = true;
        let max = self.env.scenario.settings.apply_max_us;
        let delay = 1000 * self.env.timeline.decide(Topic::MachineJob, id).below(max + 1);
        self.env.timeline.schedule_local(self.hosts[&id].incarnation(), delay, Local::MachineDone { group });
    }

    /// Finishes the oldest job, sometimes together with the entries behind it.
    pub(super) fn finish_machine(&mut self, id: NodeId, group: GroupId) {
        let joins = self.env.timeline.decide(Topic::MachineJob, id).chance(1, 2);
        let worker = self.host(id).up().machine(group);
        worker.is_working = false;
        let Some(mut job) = worker.jobs.pop_front() else { return };
        while joins && let Some(next) = worker.jobs.pop_front() {
            if let Some(next) = job.join(next) {
                worker.jobs.push_front(next);
                break;
            }
        }
        self.step_machine(id, group, job);
        if self.is_up(id) {
            self.start_machine(id, group);
        }
    }

    pub(super) fn tick_machine(&mut self, id: NodeId, group: GroupId, at: Time) {
        let now = self.env.now();
        let host = self.host(id);
        let local = host.clock.local(now);
        let worker = host.up().machine(group);
        if worker.tick_at == Some(at) {
            worker.tick_at = None;
            let deadline = worker.machine.as_ref().and_then(Machine::next_deadline);
            if deadline.is_some_and(|deadline| deadline <= local) {
                self.step_machine(id, group, MachineInput::Tick);
            } else {
                self.schedule_ticks(id);
            }
        }
    }

    fn step_machine(&mut self, id: NodeId, group: GroupId, input: MachineInput) {
        let (now, life) = (self.env.now(), self.hosts[&id].life);
        let host = self.hosts.get_mut(id).expect("the node is up");
        let local = host.clock.local(now);
        let oracle = self.env.checks.group(group).expect("every group has one");
        let Some(machine) = &mut host.up().machine(group).machine else { return };
        if let MachineInput::Apply { entries } = &input {
            for entry in entries {
                oracle.on_apply(now, id, entry);
            }
        }
        let installs = matches!(&input, MachineInput::StoreSnapshot { piece } if piece.last);
        let applies = match &input {
            MachineInput::Apply { entries } => entries.last().map(|last| (last.index, last.term)),
            _ => None,
        };
        let mut effects = Vec::new();
        if let Err(failure) = machine.step(local, input, &mut effects) {
            return self.fail_machine(id, group, &failure.to_string());
        }
        if let Machine::Redis(machine) = machine {
            machine.check_invariants();
            if !machine.lacks_data() {
                oracle.on_redis_state(now, id, machine.state());
            }
        }
        let installed = installs.then(|| machine.stored().at.index);
        self.count_step();
        if let Some((index, term)) = applies {
            self.env.record_in(group, id, EventKind::Applied { index, term });
        }
        if let Some(index) = installed {
            self.counts.snapshots += 1;
            if self.network.is_partitioned() {
                marks::SNAPSHOT_IN_PARTITION.reach();
            }
            self.env.record_in(group, id, EventKind::Installed { index });
        }
        for effect in effects {
            self.execute_machine(id, group, effect);
            if !self.survives_effect(id, life) {
                return;
            }
        }
        self.schedule_ticks(id);
    }

    fn fail_machine(&mut self, id: NodeId, group: GroupId, words: &str) {
        let is_planned = self.hosts[&id].disk.may_tables_fail();
        if !is_planned {
            return self.env.break_promise(
                Invariant::Assertion,
                format!("the state machine of node {id} fails: {words}"),
            );
        }
        marks::MACHINE_FAILED.reach();
        self.env.timeline.note(id, || format!("the state machine fails: {words}"));
        let worker = self.host(id).up().machine(group);
        worker.machine = None;
        worker.jobs.clear();
        self.env.oracle(group).on_redis_failed(id);
        self.report(id, group, Input::MachineFailed { group });
    }

    fn execute_machine(&mut self, id: NodeId, group: GroupId, effect: MachineEffect) {
        match effect {
            MachineEffect::Publish { view, .. } => {
                let now = self.env.now();
                self.env.oracle(group).on_published(now, id, &view);
                let worker = self.host(id).up().machine(group);
                worker.stored = view.as_ref().into();
                worker.view = view;
            }
            MachineEffect::Stored(state) => {
                let now = self.env.now();
                self.env.oracle(group).on_stored(now, id, state.at.index);
                self.host(id).up().machine(group).stored = state;
            }
            MachineEffect::Answer { sequence, answer } => self.on_answer(id, sequence, answer),
            MachineEffect::ToNode(input) => self.report(id, group, input),
            MachineEffect::Members { list } => self.on_members(id, &list),
            MachineEffect::Respond { sequence, response } => self.on_redis_response(sequence, response),
            MachineEffect::Watch { stream, message } => self.on_watch_message(id, stream, message),
            // Simulated clients do not subscribe.
            MachineEffect::PublishMessages { .. } => {}
            MachineEffect::Skipped { index, source } => {
                self.env.break_promise(
                    Invariant::Assertion,
                    format!("node {id} cannot read entry {index}: {source}"),
                );
            }
        }
    }

    /// Passes a new member list from the state machine of the default keyspace to the whole node.
    pub(super) fn on_members(&mut self, id: NodeId, list: &Arc<Members>) {
        if !list.present.is_empty() {
            let running = self.host(id).up();
            let before = running.known.list().version;
            if before > ClusterVersion::default() && before < list.version {
                marks::CLUSTER_UPGRADED.reach();
            }
            running.known.set_list(list.clone());
            running.clocks.set_members(list);
            self.refresh_needs(id);
            self.report(id, DEFAULT_GROUP, Input::Members { list: list.clone() });
        }
    }

    /// Passes a report of a state machine to the node, in order.
    fn report(&mut self, id: NodeId, group: GroupId, input: Input) {
        let delay = self.env.timeline.decide(Topic::Report, id).below(REPORT_MAX_NS);
        let at = Time(self.env.now().0 + delay);
        let reports_at = &mut self.host(id).up().machine(group).reports_at;
        let at = (*reports_at).max(at);
        *reports_at = at;
        self.schedule_local(id, at, Local::Report(input));
    }

    /// Schedules persisting the tables of a group.
    pub(super) fn schedule_persist(&mut self, id: NodeId, group: GroupId) {
        let every_ns = self.env.scenario.settings.disk.persist_every_ms * MS;
        let delay = every_ns / 2 + self.env.timeline.decide(Topic::Persist, id).below(every_ns + 1);
        self.env.timeline.schedule_local(self.hosts[&id].incarnation(), delay, Local::Persist { group });
    }

    pub(super) fn begin_persist(&mut self, id: NodeId, group: GroupId) {
        let mut rng = self.env.timeline.decide(Topic::Persist, id);
        let worker = self.host(id).up().machine(group);
        let index = worker.stored.at.index;
        if rng.chance(1, FORGET_CHANCE) {
            worker.reader.forget_idle(index);
        }
        // As in the maintenance thread: take the state first, then the handle. In between, a snapshot can replace the
        // tables.
        worker.persisting = worker.machine.as_ref().map(Machine::persist_handle);
        let at = Time(self.env.now().0 + rng.below(PERSIST_MAX_NS));
        self.schedule_local(id, at, Local::Persisted { group, index });
    }

    pub(super) fn end_persist(&mut self, id: NodeId, group: GroupId, index: LogIndex) {
        let worker = self.host(id).up().machine(group);
        let Some(persisting) = worker.persisting.take().filter(|_| worker.machine.is_some()) else {
            return;
        };
        if index > worker.durable {
            if let Err(error) = persisting.persist() {
                return self.fail_machine(id, group, &error.to_string());
            }
            worker.durable = index;
            self.step(id, Input::Durable { group, index });
        }
        if self.is_up(id) {
            self.schedule_persist(id, group);
        }
    }

    pub(super) fn read_snapshot(&mut self, id: NodeId, group: GroupId, request: &PieceRequest) {
        let worker = self.host(id).up().machine(group);
        // If a piece cannot be read, the leader starts the snapshot again, as with the driver's maintenance thread.
        let piece = worker.reader.read(&worker.stored, request).unwrap_or_default();
        self.step(id, Input::SnapshotRead { group, to: request.to, piece });
    }
}
