//! Passes inputs to a node and its state machines, and carries out their effects.

use crate::trace::{Actor, EventKind};
use crate::violation::Invariant;
use crate::world::clients::caches;
use crate::world::clients::requests::Requests;
use crate::world::devices::network::Fate;
use crate::world::environment::descriptions;
use crate::world::environment::event::LogJob;
use crate::world::environment::timing_seed::Topic;
use crate::world::nodes::apply_thread::installs_snapshot;
use crate::world::operations::control::FIRST_CALL;
use crate::world::operations::restores::FIRST_CONFIRMATION;
use crate::world::{Event, Local, MS, World, coverage_points};
use quorate_consensus::raft::{Body, Message, Role};
use quorate_control::Outcome;
use quorate_control::monitor::Monitor;
use quorate_membership::Access;
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::{
    Effect, Input, MachineEffect, MachineInput, PeerMessage, RedisResponse, ShardWorker,
};
use quorate_recovery::{Durable, LogChange};
use quorate_types::codec::{Codec, decode_whole};
use quorate_types::{Bytes, GroupId, LogIndex, NodeId, RequestFailure, Term, Time};
use std::collections::BTreeMap;

impl World {
    /// Handles an event on `id`, which is up.
    pub(crate) fn handle_local(&mut self, id: NodeId, what: Local) {
        let host = &mut self.hosts[&id];
        let env = &mut self.env;
        let (running, disk) = host.up_with_disk();
        if what.shard().is_some_and(|shard| !running.has_opened(shard)) {
            return;
        }

        match what {
            Local::Tick { at } => {
                if host.on_timer(None, at, env) {
                    self.tick_node(id);
                }
            }
            Local::RouterTick { request, at } => self.redis().on_timer(request, at),
            Local::RetryRedis { request } => self.redis().on_retry(request),
            Local::MonitorTick { at } => self.on_monitor_timer(id, at),
            Local::ControlTick { at } => self.on_control_timer(id, at),
            Local::Control(input) => self.step_controller(id, input),
            Local::ControlEffect(effect) => self.carry_out(id, effect),
            Local::MachineTick { group, at } => {
                if host.on_timer(Some(group), at, env) {
                    self.step_machine(id, group, MachineInput::Tick);
                }
            }

            Local::LogDone => {
                if running.log.on_done(disk, env) {
                    coverage_points::WRITE_ASTRAY.reach();
                    self.crash_and_restart(id, true, 100 * MS);
                }
            }
            Local::LogReport { groups } => self.on_log_report(id, &groups),
            Local::Round => {
                let input = running.connections.take_round();
                self.step(id, input);
            }
            Local::Abandon { request } => {
                self.kv(id).on_failed(request, RequestFailure::TimedOut);
                self.step(id, Input::Abandoned { group: DEFAULT_GROUP, sequence: request });
            }
            Local::Housekeeping => running.log.on_housekeeping(disk, env),

            Local::MachineDone { group } => {
                let Some(job) = running.machine(group).take_job(env) else { return };
                self.step_machine(id, group, job);
                // The node may have crashed during the step.
                if let Some(running) = &mut self.hosts[&id].running {
                    running.machine(group).start(&mut self.env);
                }
            }
            Local::Report(input) => self.step(id, input),
            Local::Persist { group } => running.machine(group).begin_persist(env),
            Local::Persisted { group, index } => {
                let Some(has_advanced) = running.machine(group).end_persist(index, disk, env)
                else {
                    return;
                };
                if has_advanced {
                    self.step(id, Input::Durable { group, index });
                }
                if let Some(running) = &mut self.hosts[&id].running {
                    running.machine(group).schedule_persist(&mut self.env);
                }
            }
            Local::PersistedOnRequest { group, index } => self.persist(id, group, index),
            Local::ReadSnapshot { group, request } => {
                let input = running.machine(group).read_snapshot(&request);
                if let Input::SnapshotRead { chunk: Some(chunk), .. } = &input {
                    running.log.on_snapshot(group, request.to, chunk.meta.index);
                }
                self.step(id, input);
            }

            Local::FollowCatalog => self.follow_catalog(id),
            Local::BarrierPassed => self.on_barrier_passed(id),
            Local::BackupRound => self.on_backup_round(id),
            Local::BackupJob { id: job_id, job, fails } => {
                self.on_backup_job(id, job_id, job, fails);
            }
            Local::Caches => self.tick_caches(id),
            Local::Watched { client, stream, message } => {
                self.kv(id).on_watched(client, stream, message);
            }
        }
    }

    /// Executes [`Effect::Persist`].
    fn persist(&mut self, id: NodeId, group: GroupId, index: LogIndex) {
        let (running, disk) = self.hosts[&id].up_with_disk();
        if running.group(group).is_none() {
            let input = running.persist_replica(group, index, disk, &mut self.env);
            self.step(id, input);
        } else if running.machine(group).persist(disk, &mut self.env) {
            self.step(id, Input::Durable { group, index });
        }
    }

    fn on_log_report(&mut self, id: NodeId, groups: &BTreeMap<GroupId, Durable>) {
        let incarnation = self.hosts[&id].starts();
        for (to, group, message) in groups.values().flat_map(|durable| &durable.then) {
            self.send(id, *to, *group, message);
            if !self.survives_effect(id, incarnation) {
                return;
            }
        }
        for (&group, &Durable { write, .. }) in groups {
            if self.hosts[&id].is_running_as(incarnation) {
                self.step(id, Input::Persisted { group, write });
            }
        }
    }

    /// Passes an input to `id` if it is up, and carries out the effects.
    pub(crate) fn step(&mut self, id: NodeId, input: Input) {
        if !self.hosts.is_up(id) {
            return;
        }
        self.sessions.on_input(&input);
        let host = &mut self.hosts[&id];
        let local = host.clock.local(self.env.now());
        let workers = &mut host.up().workers;
        self.env.checks.on_input(local, workers, &input);
        let stepped = input.group();
        let mut effects = Vec::new();
        workers.step(local, input, &mut effects);
        // Sometimes more inputs join the batch, until the tick that is due then.
        let has_flushed =
            !self.counts.steps.is_multiple_of(4) && workers.flush(local, &mut effects);
        let stepped = stepped.filter(|_| !has_flushed);
        workers.iter().for_each(|node| node.check_invariants(stepped));
        self.count_step();
        self.on_stepped(id, stepped, effects);
    }

    /// Checks `id` after a step of the shard `stepped`, or of any, and carries out the effects.
    pub(crate) fn on_stepped(
        &mut self,
        id: NodeId,
        stepped: Option<GroupId>,
        effects: Vec<Effect>,
    ) {
        let now = self.env.now();
        let incarnation = self.hosts[&id].starts();
        let workers = &self.hosts.running(id).expect("the node has just handled an input").workers;
        self.env.checks.on_stepped(now, id, workers, stepped, &effects);
        self.begin_waiting_faults(id, &effects);
        if !self.hosts[&id].is_running_as(incarnation) {
            return;
        }
        for effect in effects {
            self.execute(id, effect);
            if !self.survives_effect(id, incarnation) {
                return;
            }
        }
        self.hosts[&id].schedule_ticks(&mut self.env);
    }

    /// Whether `id` is still running after one more effect. A planned crash can happen here.
    fn survives_effect(&mut self, id: NodeId, incarnation: u64) -> bool {
        let host = &mut self.hosts[&id];
        if !host.is_running_as(incarnation) {
            return false;
        }
        let Some(power) = host.count_effect() else { return true };
        self.crash(id, power);
        false
    }

    fn execute(&mut self, id: NodeId, effect: Effect) {
        let host = &mut self.hosts[&id];
        let env = &mut self.env;

        match effect {
            Effect::Append { group, write, log, then, .. } => {
                if let Some(oracle) = env.checks.group(group) {
                    oracle.on_appended(env.timeline.now(), id, &log);
                }
                host.queue_log(LogJob::Change(LogChange::Append { group, write, log, then }), env);
            }
            Effect::Persist { group, index } => {
                host.up().request_persist(group, index, &mut env.timeline);
            }
            Effect::TablesFailed { detail, .. } => {
                let (running, disk) = host.up_with_disk();
                running.fail_replica(&detail, disk, env);
            }
            Effect::CompactLog { group, upto, retention } => {
                host.queue_log(LogJob::Change(LogChange::Compact { group, upto, retention }), env);
            }
            Effect::RecordCommit { group, index } => {
                host.queue_log(LogJob::Change(LogChange::RecordCommit { group, index }), env);
            }
            Effect::ReadLog { group, request } => host.read_log(group, request, env),

            Effect::Send { to, group, message } => self.send(id, to, group, &message),
            Effect::Apply { group, entries } => {
                host.queue_machine(group, MachineInput::Apply { entries }, env);
            }
            Effect::ChangeMembers { command } => _ = self.kv(id).propose(command),
            Effect::StoreSnapshot { group, chunk } => {
                host.queue_machine(group, MachineInput::StoreSnapshot { chunk }, env);
            }
            Effect::Recover(order) => {
                env.oracle(order.group).on_forced(order.last.1);
                host.queue_machine(order.group, MachineInput::Recover(order), env);
            }
            Effect::ReadReady { group, sequences, staleness } => {
                host.up().machine(group).staleness = staleness;
                for sequence in sequences {
                    self.on_readable(id, group, sequence);
                }
            }
            Effect::Fail { sequence, failure } => self.on_failure(id, sequence, failure),
            Effect::ReadSnapshot { group, request } => {
                let delay = env.timeline.decide(Topic::SnapshotRead, id).below(2 * MS);
                let read = Local::ReadSnapshot { group, request };
                env.timeline.schedule_local(host.incarnation(), delay, read);
            }

            Effect::Became { group, role, term, leader } => {
                self.on_became(id, group, role, term, leader);
            }
            Effect::Respond { sequence, response } => {
                self.on_redis_response(id, sequence, Ok(response));
            }
            Effect::PublishMessages { .. } => unreachable!("nobody subscribes here"),
            Effect::Redis { group, message } => host.send_to_redis(group, message, env),
            Effect::Ignored { from, what, .. } => {
                let detail = format!("node {id} ignores a message of {from}: {what}");
                env.report_violation(Invariant::Assertion, detail);
            }
            Effect::Diverged { index, .. } => {
                env.report_violation(
                    Invariant::ReplicaEquality,
                    format!("node {id} finds that its state differs from its leader's at {index}"),
                );
            }
        }
    }

    fn on_became(
        &mut self,
        id: NodeId,
        group: GroupId,
        role: Role,
        term: Term,
        leader: Option<NodeId>,
    ) {
        let host = &mut self.hosts[&id];
        let env = &mut self.env;
        self.counts.elections += u64::from(role == Role::Leader);
        host.up().log.on_role(group);
        if role == Role::Leader && self.network.is_partitioned() {
            coverage_points::ELECTED_IN_PARTITION.reach();
        }
        env.record_in(group, id, EventKind::Became { role, term, leader });
        let now = env.now();
        env.oracle(group).on_became(now, id, role, term, host.up().workers.of_group(group));
        host.queue_machine(group, MachineInput::Role { term, leads: role == Role::Leader }, env);
    }

    fn on_readable(&mut self, id: NodeId, group: GroupId, sequence: u64) {
        if sequence >= FIRST_CONFIRMATION {
            self.on_backup_confirmed(id, group, sequence);
        } else if sequence >= FIRST_CALL {
            let view = self.host(id).up().machine(group).view().clone();
            self.end_call(id, sequence, Ok(Outcome::View(view)));
        } else {
            self.kv(id).on_readable(sequence);
        }
    }

    /// Passes the failure of a request to its sender.
    fn on_failure(&mut self, id: NodeId, sequence: u64, failure: RequestFailure) {
        if sequence >= FIRST_CONFIRMATION {
            // The shard misses this round of the backup.
        } else if Requests::is_of_redis(sequence) {
            self.on_redis_response(id, sequence, Err(failure));
        } else {
            self.kv(id).on_failed(sequence, failure);
        }
    }

    /// Passes the outcome of a request to a shard with Redis data to its sender.
    fn on_redis_response(
        &mut self,
        id: NodeId,
        sequence: u64,
        response: Result<RedisResponse, RequestFailure>,
    ) {
        if caches::is_read(sequence) {
            self.on_cache_read(id, sequence, response.as_ref().ok());
        } else if sequence >= FIRST_CALL {
            self.on_call_response(id, sequence, response);
        } else {
            self.redis().on_response(sequence, response);
        }
    }

    fn step_machine(&mut self, id: NodeId, group: GroupId, input: MachineInput) {
        let host = &mut self.hosts[&id];
        let local = host.clock.local(self.env.now());
        let incarnation = host.starts();
        let installs = installs_snapshot(&input);

        // As in the driver. Otherwise, a follower would store the time that it knew at its start.
        if matches!(input, MachineInput::Tick) {
            let (unix, _) = host.wall_time(&mut self.env);
            host.up().machine(group).set_unix_time(local, unix);
        }

        let (running, disk) = host.up_with_disk();
        let Some(effects) = running.machine(group).step(local, input, disk, &mut self.env) else {
            return;
        };
        if let Some(repeated) = running.machine(group).inline.take_repeated() {
            host.send_to_redis(group, repeated, &mut self.env);
        }
        self.count_step();
        self.counts.snapshots += u64::from(installs);
        if installs && self.network.is_partitioned() {
            coverage_points::SNAPSHOT_IN_PARTITION.reach();
        }
        for effect in effects {
            self.execute_machine(id, group, effect);
            if !self.survives_effect(id, incarnation) {
                return;
            }
        }
        self.send_changes(id);
        self.hosts[&id].schedule_ticks(&mut self.env);
    }

    fn execute_machine(&mut self, id: NodeId, group: GroupId, effect: MachineEffect) {
        let running = self.hosts[&id].up();
        let env = &mut self.env;
        match effect {
            MachineEffect::Publish { view, .. } => running.machine(group).on_published(view, env),
            MachineEffect::Stored(state) => running.machine(group).on_stored(state, env),
            MachineEffect::WriteResult { sequence: sequence @ FIRST_CALL.., response } => {
                let written = response.outcome.map(drop).map_err(|refusal| format!("{refusal:?}"));
                self.end_call(id, sequence, Ok(Outcome::Written(written)));
            }
            MachineEffect::WriteResult { sequence, response: reply } => {
                self.kv(id).on_response(sequence, reply);
            }
            MachineEffect::ToNode(input) => running.machine(group).report(input, env),
            MachineEffect::Members { list } => self.on_members(id, &list),
            MachineEffect::Respond { sequence, response } => {
                self.on_redis_response(id, sequence, response);
            }
            MachineEffect::Watch { stream, message } => {
                running.connections.send(stream, message, &mut env.timeline);
            }
            // Simulated clients do not subscribe.
            MachineEffect::PublishMessages { .. } => {}
            MachineEffect::EndTicket { .. } => unreachable!("it has become responses"),
            MachineEffect::ExpiryPostponed { .. } => {
                unreachable!(
                    "these tables always have spare capacity for the small values of leases"
                )
            }
            MachineEffect::Skipped { index, source } => {
                env.report_violation(
                    Invariant::Assertion,
                    format!("node {id} cannot read entry {index}: {source}"),
                );
            }
        }
    }

    /// Sends a message, directly or through a relay.
    pub(crate) fn send(&mut self, from: NodeId, to: NodeId, group: GroupId, message: &PeerMessage) {
        if self.env.scenario.settings.detours {
            self.route(from, to, group, message);
        } else {
            self.transmit(from, to, group, message);
        }
        let sender = self.hosts.running(from).expect("the sender is running");
        if let Some(oracle) = self.env.checks.group(group) {
            oracle.on_sent(
                self.env.timeline.now(),
                from,
                sender.workers.of_group(group),
                to,
                message,
            );
        }
    }

    /// Encodes a message and puts it on the link to `to`.
    pub(crate) fn transmit(
        &mut self,
        from: NodeId,
        to: NodeId,
        group: GroupId,
        message: &PeerMessage,
    ) {
        assert_ne!(from, to, "nodes never send messages to themselves");

        self.counts.messages += 1;
        let number = self.counts.messages;
        let link = (from.0, to.0);
        let (kind, term) = descriptions::kind(message);
        let text = self.env.timeline.text(|| descriptions::message(message));
        self.env.timeline.record(
            Actor::Node(from),
            EventKind::Sent { message: number, to, kind, term, description: text },
        );

        let sender = self.hosts.running(from).expect("the sender is running");
        let bootstrap_id = sender.known.list().bootstrap_id;
        let mut bytes = group.encoded();
        message.encode(&mut bytes);
        self.counts.message_bytes += bytes.len() as u64;
        let bytes = Bytes::from(bytes);

        if message.priority() == quorate_node::Priority::Bulk
            && self.is_too_large(from, to, bytes.len() as u64)
        {
            return self.lose(to, number, "too large");
        }
        if !self.passes_connection(from, to, message.priority(), bytes.len()) {
            return self.lose(to, number, "blocked by a large packet");
        }
        match self.network.fate(link) {
            Fate::Lost(why) => self.lose(to, number, why),
            Fate::Arrives(delays) => {
                for delay in delays {
                    let message = number;
                    let bytes = bytes.clone();
                    let event = Event::Message {
                        to,
                        from,
                        bootstrap_id,
                        message,
                        bytes,
                        sent_at: self.env.now(),
                    };
                    if let Some(event) = self.network.hold(link, event) {
                        self.env.timeline.schedule(delay, event);
                    }
                }
            }
        }
    }

    fn lose(&mut self, to: NodeId, message: u64, why: &'static str) {
        self.counts.lost_messages += 1;
        self.env.timeline.record(Actor::Node(to), EventKind::Lost { message, why });
    }

    /// Delivers a message to `to`, unless the node does not accept messages from the sender.
    pub(crate) fn deliver(
        &mut self,
        to: NodeId,
        from: NodeId,
        bootstrap_id: u64,
        number: u64,
        bytes: Bytes,
        sent_at: Time,
    ) {
        let Some(receiver) = &self.hosts[&to].running else { return self.lose(to, number, "down") };
        let is_stale = receiver.links.as_ref().is_some_and(|links| sent_at < links.started_at);
        match decode_whole::<(GroupId, PeerMessage)>(bytes) {
            // A connection ends with its process. Nodes rely on that when they repeat requests.
            Ok((_, message)) if is_stale && message.is_request() => self.lose(to, number, "down"),
            Ok((_, message)) if !self.accepts(to, from, bootstrap_id, &message) => {
                self.lose(to, number, "refused");
            }
            Ok((group, message)) => {
                self.env
                    .timeline
                    .record(Actor::Node(to), EventKind::Delivered { message: number, from });
                match message {
                    PeerMessage::Envelope(envelope) => self.on_envelope(to, from, number, envelope),
                    message => self.receive(to, from, group, message, sent_at),
                }
            }
            Err(error) => self.env.report_violation(
                Invariant::Assertion,
                format!("message #{number} of node {from} cannot be read: {error}"),
            ),
        }
    }

    /// Whether `to` accepts this message of `from`.
    pub(crate) fn accepts(
        &self,
        to: NodeId,
        from: NodeId,
        bootstrap_id: u64,
        message: &PeerMessage,
    ) -> bool {
        let access = self
            .hosts
            .running(to)
            .and_then(|receiver| receiver.known.access(from, bootstrap_id).ok());
        access.is_some_and(|access| access == Access::Full || message.is_of_leader())
    }

    /// Handles a message of `from` that has arrived, directly or through a relay.
    pub(crate) fn receive(
        &mut self,
        to: NodeId,
        from: NodeId,
        group: GroupId,
        message: PeerMessage,
        sent_at: Time,
    ) {
        let local = self.hosts[&to].clock.local(self.env.now());
        let sent_at = Time(local.0.saturating_sub(self.env.now().since(sent_at).as_nanos() as u64));
        if matches!(message, PeerMessage::Raft(Message { body: Body::TimeoutNow, .. })) {
            self.handed_over_at = Some(self.env.now());
        }

        match message {
            message if Monitor::handles(&message) => {
                self.send_to_monitor(to, from, sent_at, message);
            }
            PeerMessage::PubSub(message) => self.on_pubsub(to, from, message),
            message => self.step_or_keep(to, Input::Peer { from, group, message, sent_at }),
        }
    }

    /// Passes a message to its shard, or keeps it until the node has opened that.
    fn step_or_keep(&mut self, id: NodeId, input: Input) {
        let Some(running) = &mut self.hosts[&id].running else { return };
        let is_early = input.group().is_some_and(|group| !running.has_opened(group));
        if is_early && self.env.scenario.settings.early_messages {
            running.early_messages.push(input);
        } else {
            self.step(id, input);
        }
    }

    /// Passes the time to the node and its replicas.
    pub(crate) fn tick_node(&mut self, id: NodeId) {
        let host = &mut self.hosts[&id];
        let now = self.env.now();
        let local = host.clock.local(now);
        let unix = host.wall_clock.unix(now);
        let unix = host.up().monitor.common_time(local, unix);
        self.step(id, Input::Tick { unix });
    }

    /// Sends the keepalives of a node that is stalled.
    pub(crate) fn send_keepalives(&mut self, id: NodeId) {
        if self.hosts[&id].schedule_keepalives(&mut self.env) {
            let keepalives: Vec<_> =
                self.host(id).up().workers.iter().flat_map(ShardWorker::keepalives).collect();
            for (to, group, message) in keepalives {
                self.send(id, to, group, &message);
            }
        }
    }
}
