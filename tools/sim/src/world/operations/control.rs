//! Runs the [`Controller`] of each node, as the driver does.
//!
//! Each effect is carried out after a delay of its own, so they overtake each other. Some are late
//! by seconds: such a runner has stalled, and continues after another one has taken over.

use crate::violation::Invariant;
use crate::world::environment::event::{Local, Timer};
use crate::world::environment::timing_seed::Topic;
use crate::world::{MS, World, coverage_points};
use quorate_control::{
    CallId, Cluster, Controller, Effect, Input, Options, Outcome, Report, Survey, Work,
};
use quorate_kv::{Command, Envelope};
use quorate_membership::{Capacity, ClusterMetadata, MemberCommand};
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::forced_recovery::Order;
use quorate_node::shard_policy::{Load, Observation};
use quorate_node::{
    Origin, Quorum, ReadRequest, RedisRequest, RedisResponse, RedisStatus, ToMachine, WriteRequest,
};
use quorate_redis_data::transfer::TransferRequest;
use quorate_redis_data::{ShardRequest, ShardResponse};
use quorate_types::{GroupId, NodeId, ProposalId, RequestFailure, Time};
use std::collections::BTreeMap;
use std::time::Duration;

/// The requests of controllers to shards have ids from here on.
pub(crate) const FIRST_CALL: u64 = 1 << 45;
/// Each start of a node has this many of them.
const CALLS_PER_START: u64 = 1 << 24;
const CALLS_PER_NODE: u64 = 1 << 36;
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const DELAY_MAX_NS: u64 = MS;
/// In phase one of a run with faults, 1 of this many effects is late, by at most `STALL_MAX_NS`.
const STALLED_ONE_OF: u64 = 200;
const STALL_MAX_NS: u64 = 2_000 * MS;
/// Each order of a recovery arrives a second time, at most this late.
const LATE_ORDER_MAX_NS: u64 = 1_000 * MS;
/// The oracles keep each position.
pub(crate) const INDEX_GAP: u64 = 100;

pub struct Control {
    /// `None` during a step.
    controller: Option<Controller>,
    timer: Timer,
    /// The requests to shards, by their ids.
    calls: BTreeMap<u64, CallId>,
    last_call: u64,
    /// The reports of the previous survey. A report can be that old when it arrives.
    reports: Survey,
}

impl World {
    pub(crate) fn start_controller(&mut self, id: NodeId) {
        if !self.env.records_members() || !self.env.has_upkeep() {
            return;
        }
        let repair_after_ms = Some(self.env.scenario.settings.repair_after_ms).filter(|ms| *ms > 0);
        let seed = self.env.timeline.decide(Topic::Control, id).next_u64();
        let options = Options {
            repair_after: repair_after_ms.map(Duration::from_millis),
            index_gap: INDEX_GAP,
            restore_limits: super::undos::limits(seed),
            seed,
        };
        let host = &mut self.hosts[&id];
        let control = Control {
            controller: Some(Controller::new(host.clock.local(self.env.now()), options)),
            timer: Timer::default(),
            calls: BTreeMap::new(),
            last_call: FIRST_CALL + id.0 * CALLS_PER_NODE + host.starts() * CALLS_PER_START,
            reports: Survey::new(),
        };
        host.up().control = Some(control);
        self.wake_controller(id);
    }

    /// The metadata or the catalog in force has changed on `id`.
    pub(crate) fn wake_controller(&mut self, id: NodeId) {
        if self.host(id).up().control.is_some() {
            self.send_to_controller(id, Input::Tick);
        }
    }

    fn control(&mut self, id: NodeId) -> &mut Control {
        self.host(id).up().control.as_mut().expect("only a controller causes such events")
    }

    pub(crate) fn send_to_controller(&mut self, id: NodeId, input: Input) {
        let delay = self.env.timeline.decide(Topic::Control, id).below(DELAY_MAX_NS);
        self.env.timeline.schedule_local(
            self.hosts[&id].incarnation(),
            delay,
            Local::Control(input),
        );
    }

    pub(crate) fn on_control_timer(&mut self, id: NodeId, at: Time) {
        if self.control(id).timer.expire(at) {
            self.step_controller(id, Input::Tick);
        }
    }

    /// Calls `decide` with what `id`, which is up, knows of the cluster.
    pub(crate) fn with_cluster<T>(&self, id: NodeId, decide: impl FnOnce(&Cluster<'_>) -> T) -> T {
        let running = self.hosts.running(id).expect("the node is up");
        let configuration = |group| {
            running
                .group(group)
                .map(|group| group.raft().configuration().clone())
                .unwrap_or_default()
        };
        let connected =
            self.hosts.ids().into_iter().filter(|other| self.are_connected(id, *other)).collect();
        decide(&Cluster {
            me: id,
            metadata: running.machines()[&DEFAULT_GROUP].view().members().clone(),
            declarations: running.catalog.declarations().clone(),
            in_force: running.catalog.in_force(),
            leads: running.group(DEFAULT_GROUP).is_some_and(|group| group.status().is_leader()),
            liveness: running.monitor.liveness(connected),
            // In phase two, no further purge becomes due, so the catalog comes to rest.
            unix_ms: 1000
                * self.hosts[&id].wall_clock.unix_s(self.healed_at.unwrap_or(self.env.now()))
                    as i64,
            rooms: running.monitor.disks().rooms().clone(),
            has_backup: self.env.scenario.settings.backup,
            configuration: &configuration,
        })
    }

    pub(crate) fn are_connected(&self, id: NodeId, other: NodeId) -> bool {
        let is_blocked =
            self.network.is_blocked((id.0, other.0)) || self.network.is_blocked((other.0, id.0));
        self.hosts.is_up(other) && !is_blocked
    }

    pub(crate) fn step_controller(&mut self, id: NodeId, input: Input) {
        let now = self.env.now();
        let Some(input) = self.undos.take_input(now, input) else { return };
        let local = self.hosts[&id].clock.local(now);
        let mut controller = self.control(id).controller.take().expect("steps do not overlap");
        let mut effects = Vec::new();
        self.with_cluster(id, |cluster| controller.step(local, cluster, input, &mut effects));
        self.count_step();
        let at = self.hosts[&id].clock.when(controller.next_deadline()).max(Time(now.0 + 1));
        let owner = self.hosts[&id].incarnation();
        self.control(id).controller = Some(controller);
        if self.control(id).timer.set(at) {
            self.env.timeline.schedule_local_at(owner, at, Local::ControlTick { at });
        }
        self.schedule_effects(id, effects);
    }

    pub(crate) fn schedule_effects(&mut self, id: NodeId, effects: Vec<Effect>) {
        let owner = self.hosts[&id].incarnation();
        let may_stall = self.healed_at.is_none() && !self.env.scenario.faults.is_empty();
        for effect in effects {
            let mut rng = self.env.timeline.decide(Topic::Control, id);
            let is_stalled = rng.chance(1, STALLED_ONE_OF) && may_stall;
            let delay = rng.below(if is_stalled { STALL_MAX_NS } else { DELAY_MAX_NS });
            self.env.timeline.schedule_local(owner, delay, Local::ControlEffect(effect));
        }
    }

    pub(crate) fn carry_out(&mut self, id: NodeId, effect: Effect) {
        match effect {
            Effect::Propose { command, notice } => {
                if matches!(command, MemberCommand::Confirm { .. }) {
                    coverage_points::CATALOG_CONFIRMED.reach();
                } else if let MemberCommand::Mark { id: member, is_dead } = command {
                    coverage_points::MARKED_DEAD.reach_if(|| is_dead);
                    let state = if is_dead { "dead" } else { "alive" };
                    self.env.timeline.note(id, || format!("it marks node {} as {state}", member.0));
                } else if let Some(notice) = notice {
                    self.env.timeline.note(id, || format!("it proposes {notice:?}"));
                }
                self.kv(id).propose(command);
            }
            Effect::Observe
                if self.env.scenario.settings.size_factor == 0 || self.healed_at.is_some() => {}
            Effect::Observe => {
                let shards = self.observe(id);
                self.send_to_controller(id, Input::Observed(shards));
            }
            Effect::Call { call, work: Work::Survey } => {
                let outcome = Ok(Outcome::Survey(self.survey(id)));
                self.send_to_controller(id, Input::Done { call, outcome });
            }
            Effect::Call { call, work: Work::Transfer { shard, request, quorum } } => {
                self.call_shard(id, call, shard, request, quorum);
            }
            Effect::Call { call, work: Work::View { keyspace } } => {
                self.call_keys(id, call, keyspace, None);
            }
            Effect::Call { call, work: Work::Write { keyspace, command } } => {
                self.call_keys(id, call, keyspace, Some(*command));
            }
            Effect::Recover(order) => self.send_order(&order),
        }
    }

    /// The shards that `id` leads, and that split by themselves.
    fn observe(&mut self, id: NodeId) -> Vec<Observation> {
        let factor = self.env.scenario.settings.size_factor;
        let running = self.hosts.running(id).expect("the node is up");
        let metadata = running.machines()[&DEFAULT_GROUP].view().members();
        let keyspaces =
            running.catalog.declarations().hosted().filter(|keyspace| keyspace.splits_by_itself());
        let mut shards: Vec<GroupId> = keyspaces.flat_map(|keyspace| keyspace.shards()).collect();
        shards.sort_unstable();
        let observation = |shard: GroupId| {
            let data = running.machines().get(&shard)?.redis_status()?;
            let data =
                RedisStatus { memory_bytes: data.memory_bytes.saturating_mul(factor), ..data };
            Observation::of(&running.group(shard)?.status(), &data, Load::default(), metadata)
        };
        shards.into_iter().filter_map(observation).collect()
    }

    /// The reports of the members that respond to `id`.
    pub(crate) fn reports(&self, id: NodeId) -> Survey {
        let members = self.env.checks.members();
        let report = |other: NodeId| {
            let responds = self.are_connected(id, other) && !self.hosts.is_paused(other);
            let running =
                self.hosts.running(other).filter(|running| responds && !running.has_failed())?;
            let groups = running
                .workers
                .groups()
                .filter_map(|group| Some((group.id(), group.status().recovery?)));
            let is_full = self.env.scenario.settings.full_nodes.contains(&other.0);
            let capacity = Capacity {
                free_bytes: if is_full { 0 } else { u64::MAX },
                memory_bytes: u64::MAX,
                disk_bytes: if is_full { 0 } else { u64::MAX },
                shard_bytes: members.shards_placed_on(other).map(|shard| (shard, 1)).collect(),
            };
            let published =
                running.backup.iter().flat_map(|backup| &backup.archiver.published().shards);
            let archived = published
                .filter_map(|(id, history)| Some((*id, history.windows().last()?.until_ms)))
                .collect();

            let replicas = || running.workers.replicas().map(quorate_node::Replica::status);
            let damaged_groups = running.workers.groups().filter(|group| group.damage().is_some());
            let damaged = replicas().filter(|replica| replica.is_damaged);
            let damaged = damaged
                .map(|replica| replica.group.keyspace())
                .chain(damaged_groups.map(|group| group.id().keyspace()))
                .collect();
            let lone_writes = replicas().filter(|replica| replica.has_lone_writes);
            let lone_writes = lone_writes.map(|replica| replica.group).collect();
            Some((
                other,
                Report { capacity, groups: groups.collect(), archived, damaged, lone_writes },
            ))
        };
        self.hosts.ids().into_iter().filter_map(report).collect()
    }

    /// The same for the controller of `id`. Some of them are old.
    fn survey(&mut self, id: NodeId) -> Survey {
        let mut survey = self.reports(id);
        let earlier = std::mem::replace(&mut self.control(id).reports, survey.clone());
        for (other, old) in earlier {
            if self.env.timeline.decide(Topic::Control, id).chance(1, 2) {
                survey.entry(other).and_modify(|report| report.groups = old.groups);
            }
        }
        survey
    }

    pub(crate) fn send_order(&mut self, order: &Order) {
        let mut rng = self.env.timeline.decide(Topic::Control, order.node);
        for delay in [rng.below(DELAY_MAX_NS), rng.below(LATE_ORDER_MAX_NS)] {
            let input = Local::Report(quorate_node::Input::Recover(Box::new(order.clone())));
            self.env.timeline.schedule_local(self.hosts[&order.node].incarnation(), delay, input);
        }
    }

    /// Returns the id of its request, or fails it.
    fn begin_call(&mut self, id: NodeId, call: CallId, shard: GroupId) -> Option<u64> {
        if !self.host(id).up().has_opened(shard) {
            self.send_to_controller(
                id,
                Input::Done { call, outcome: Err(RequestFailure::NoKeyspace) },
            );
            return None;
        }
        let control = self.control(id);
        control.last_call += 1;
        control.calls.insert(control.last_call, call);
        Some(control.last_call)
    }

    pub(crate) fn end_call(
        &mut self,
        id: NodeId,
        sequence: u64,
        outcome: Result<Outcome, RequestFailure>,
    ) {
        if let Some(call) = self.control(id).calls.remove(&sequence) {
            self.send_to_controller(id, Input::Done { call, outcome });
        }
    }

    /// Writes to a keyspace with etcd keys. Without a command, it reads.
    fn call_keys(&mut self, id: NodeId, call: CallId, group: GroupId, command: Option<Command>) {
        let Some(sequence) = self.begin_call(id, call, group) else { return };
        let deadline = self.hosts[&id].clock.local(self.env.now()) + CALL_TIMEOUT;
        let read = ReadRequest {
            sequence,
            deadline,
            require_leader: false,
            max_staleness: Duration::ZERO,
        };
        let reads = Vec::from_iter(command.is_none().then_some(read));
        let envelope = command.map(|command| Envelope {
            id: ProposalId { origin: id, sequence },
            ..Envelope::by_node(command)
        });
        if let Some(envelope) = &envelope {
            let now = self.env.now();
            // The controller has its own timeout, so no response is ever due.
            self.env.oracle(group).on_request(now, envelope, Time(u64::MAX));
        }
        let writes = Vec::from_iter(envelope.map(|envelope| WriteRequest {
            envelope,
            deadline,
            require_leader: false,
        }));
        self.step(id, quorate_node::Input::Requests { group, writes, reads });
    }

    fn call_shard(
        &mut self,
        id: NodeId,
        call: CallId,
        shard: GroupId,
        request: TransferRequest,
        quorum: Quorum,
    ) {
        let Some(sequence) = self.begin_call(id, call, shard) else { return };
        let origin = Origin::Here(sequence);
        let host = &mut self.hosts[&id];
        let deadline = host.clock.local(self.env.now()) + CALL_TIMEOUT;
        let requests =
            vec![RedisRequest::new(origin, ShardRequest::Transfer(Box::new(request)), deadline)];
        if host.up().group(shard).is_some() {
            host.send_to_redis(shard, ToMachine::Execute { requests }, &mut self.env);
        } else {
            self.step(id, quorate_node::Input::Redis { group: shard, requests, quorum });
        }
    }

    pub(crate) fn on_call_response(
        &mut self,
        id: NodeId,
        sequence: u64,
        response: Result<RedisResponse, RequestFailure>,
    ) {
        let outcome = response.and_then(|response| match response.body {
            ShardResponse::Transfer(response) => Ok(Outcome::Transfer(response)),
            _ => Err(RequestFailure::NotApplied),
        });
        self.end_call(id, sequence, outcome);
    }

    /// Checks that the marks of dead members cost no replicas.
    pub(crate) fn check_replication_factors(&mut self) {
        let has_repair = self.env.scenario.settings.repair_after_ms > 0;
        if let Some(shard) = has_repair.then(|| shrunk(self.env.checks.members())).flatten() {
            let description = format!("shard {shard} is placed on fewer nodes than it could have");
            self.env.report_violation(Invariant::Catalog, description);
        }
    }
}

/// A shard with fewer replicas than it declares, although there are enough voters.
fn shrunk(list: &ClusterMetadata) -> Option<GroupId> {
    let voters = list.configuration(DEFAULT_GROUP)?.voters().len();
    let with_leader = list.groups.keys().filter_map(|group| {
        list.placement(*group)
            .map(|placement| (*group, Some(placement.replication_factor), placement.nodes.len()))
    });
    let without = list
        .replicas
        .iter()
        .map(|(group, placement)| (*group, placement.replication_factor, placement.target.len()));
    let mut all = with_leader.chain(without);
    all.find(|(_, declared, nodes)| *nodes < declared.map_or(voters, usize::from).min(voters))
        .map(|shard| shard.0)
}
