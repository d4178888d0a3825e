//! An executor runs some groups and the connections to their peers.
//!
//! It never waits for a disk. Log writes go to the log thread, and entries and snapshots to the
//! apply threads. All respond through the inbox. Any thread can [run](Executor::run_waiting) it.
//! Its own one does so at deadlines, and when no other thread does.

use crate::observe::history::Resolution;
use crate::observe::monitoring;
use crate::observe::round_trips::RoundTrips;
use crate::observe::traced::TracedRequests;
use crate::replication::keepalive::StallMonitor;
use crate::replication::log_thread::{LogJob, LogSender};
use crate::replication::maintenance_job::{MaintenanceJob, MaintenanceSender};
use crate::replication::peers::Peers;
use crate::replication::protocol_log::{self, Direction, Line, ProtocolLog};
use crate::requests::keyspace::Keyspace;
use crate::runtime::apply_thread::ApplyJob;
use crate::runtime::handle::{self, HandleInner};
use crate::runtime::inbox::{Done, Event, InboxReceiver, ShardChange};
use crate::runtime::offloading::OffloadedShards;
use crate::runtime::pool::Pool;
use crate::runtime::pubsub::OtherMembers;
use crate::runtime::shard_handle::ShardHandle;
use crate::runtime::shard_status::publish_status;
use crate::runtime::shared::{GroupShared, NodeFailure};
use crate::runtime::waiters::Completion;
use quorate_consensus::raft::Role;
use quorate_control::monitor::{self, Advice, Monitor, POLL_INTERVAL};
use quorate_membership::MemberCommand;
use quorate_membership::failure_detector::MemberState;
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::{
    Effect, Input, MachineInput, PeerMessage, Quorum, ReadRequest, RedisRequest, Shard,
    ShardWorker, WorkerId, WriteRequest,
};
use quorate_os::run_queue_delay;
use quorate_recovery::LogChange;
use quorate_redis_data::UnixMs;
use quorate_types::codec::decode_whole;
use quorate_types::{Bytes, GroupId, Lock, NodeId, Term, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::runtime::Handle;

const SYNCHRONIZE: &str = "synchronize the clocks of all machines, for example with chrony, because the last write wins \
                           in causal and eventual keyspaces";

/// The threads that do the slow work of executors.
#[derive(Clone)]
pub struct SharedThreads {
    pub log: LogSender,
    pub maintenance: MaintenanceSender,
    pub pool: Arc<Pool>,
}

pub struct Executor {
    /// The number of this executor. The first one also does the node-wide work.
    position: usize,
    /// Decides for the shards of this executor.
    core: ShardWorker,
    /// The nodes that its shards need. `None`: any node.
    needed: Option<BTreeSet<NodeId>>,
    offloaded: OffloadedShards,
    shards: BTreeMap<GroupId, Arc<ShardHandle>>,
    /// The keyspace that contains the list of members.
    default: Keyspace,
    node: Arc<HandleInner>,
    /// The connections to the peers.
    peers: Peers,
    shared_threads: SharedThreads,
    /// When the monitor needs a tick. Only the executor of the default keyspace runs it, because it
    /// gets its messages.
    monitor_at: Option<Time>,
    advice: Advice,
    /// Only with Raft groups, on a node that can have peers.
    stalls: Option<StallMonitor>,
    /// Measures the response times of the peers.
    round_trips: RoundTrips,
    protocol_log: ProtocolLog,
    /// Records the traced requests, if tracing is on.
    traced: Option<TracedRequests>,
    inbox: InboxReceiver,
    /// Empty between two rounds, except for effects that are not urgent.
    round: Round,
    /// The [barriers](LogJob::Barrier) that the log gets after the writes of this round.
    barriers: Vec<(Option<GroupId>, Done)>,
    /// When the status is updated next.
    status_at: Time,
    /// How long the thread had waited for a processor in total, as of the last update.
    delayed: Option<Duration>,
    /// The event loop of the thread.
    runtime: Handle,
    has_stopped: bool,
}

impl Executor {
    /// Creates an executor without shards, and links it with the members.
    ///
    /// Must be called on the executor's own thread, inside a `LocalSet`. It keeps the runtime of
    /// that thread, and reads how long that thread has waited for a processor.
    pub fn new(
        position: usize,
        worker: WorkerId,
        default: Keyspace,
        peers: Peers,
        inbox: InboxReceiver,
        shared_threads: SharedThreads,
    ) -> Executor {
        let node = default.node.clone();
        let now = node.clock.now();
        let mut executor = Executor {
            position,
            core: ShardWorker::with_id(worker),
            needed: None,
            offloaded: OffloadedShards::default(),
            shards: BTreeMap::new(),
            peers,
            shared_threads,
            monitor_at: None,
            advice: Advice::default(),
            stalls: None,
            round_trips: RoundTrips::default(),
            protocol_log: ProtocolLog::default(),
            traced: node
                .shared
                .tracer
                .clone()
                .map(|tracer| TracedRequests::new(tracer, node.clock)),
            default,
            node,
            inbox,
            round: Round::default(),
            barriers: Vec::new(),
            status_at: now,
            delayed: run_queue_delay(),
            runtime: Handle::current(),
            has_stopped: false,
        };

        executor.publish_shards();
        executor.link_members();
        executor
    }

    pub fn with_stall_monitor(self, stalls: Option<StallMonitor>) -> Executor {
        Executor { stalls, ..self }
    }

    /// Whether the inbox is empty.
    pub fn is_idle(&self) -> bool {
        self.inbox.is_empty()
    }

    /// When this needs its own thread next.
    pub fn next_deadline(&self) -> Time {
        let deadlines = [
            self.core.next_deadline(),
            self.monitor_at,
            self.stalls.as_ref().map(StallMonitor::next_deadline),
        ];
        deadlines.into_iter().flatten().fold(self.status_at, Time::min)
    }

    /// Handles the events that wait. Returns false from [`Event::Stop`] on.
    pub fn run_waiting(&mut self) -> bool {
        let mut round = std::mem::take(&mut self.round);
        let mut events = std::mem::take(&mut round.events);
        self.inbox.take_waiting(&mut events);
        let now = self.node.clock.now();

        // The core learns of a stall before it gets the inputs that have waited meanwhile.
        let duration =
            self.stalls.as_mut().map_or(Duration::ZERO, |stalls| stalls.begin_round(now));
        if !duration.is_zero() {
            self.core.step(now, Input::Stalled { duration }, &mut round.effects);
        }

        for event in events.drain(..) {
            self.has_stopped |= matches!(event, Event::Stop);
            if self.has_stopped {
                return false;
            }
            self.on_event(now, event, &mut round);
        }
        round.events = events;

        self.finish_round(now, &mut round);
        self.round = round;
        !self.has_stopped
    }

    /// Updates what other threads see, if that is due. The executor's own thread does this after
    /// each of its rounds.
    pub fn update_status(&mut self) {
        if let Some(stalls) = &self.stalls {
            stalls.on_own_round();
        }

        let now = self.node.clock.now();
        if now < self.status_at {
            return;
        }
        self.status_at = now + POLL_INTERVAL;

        if self.core.has_changed() {
            self.publish_shards();
        }
        self.publish_statuses(now);
        self.protocol_log.prune(now, |group| self.shards.contains_key(group));

        let monitor = &self.node.shared.monitor;
        let advise =
            |known: &mut _| monitor.with(|monitor| monitor.advise(known, &mut self.advice));
        for input in self.node.peer_directory.known(advise) {
            self.core.step(now, input, &mut self.round.effects);
        }

        let before = std::mem::replace(&mut self.delayed, run_queue_delay());
        if let (Some(delayed), Some(before)) = (self.delayed, before) {
            self.node.shared.meters.pressure.run_queue.note(delayed.saturating_sub(before));
        }
    }

    /// Handles an event. Requests of clients are only collected, so that the core gets them in
    /// batches.
    fn on_event(&mut self, now: Time, event: Event, round: &mut Round) {
        match event {
            Event::Input(Input::Peer { from, message, sent_at, .. })
                if Monitor::handles(&message) =>
            {
                let unix = self.node.clock.unix();
                self.step_monitor(|monitor, out| {
                    monitor.on_message(now, unix, from, sent_at, message, out);
                });
            }
            Event::Input(Input::Peer {
                from, message: PeerMessage::Monitoring { body }, ..
            }) => {
                if let Some(response) = self.on_monitoring(now, from, body) {
                    self.peers.send(from, DEFAULT_GROUP, &response.into());
                }
            }
            // This node is the relay of a detour. The transport opens envelopes for this node.
            Event::Input(Input::Peer { message: PeerMessage::Envelope(envelope), .. }) => {
                self.peers.send_directly(
                    envelope.to,
                    DEFAULT_GROUP,
                    &PeerMessage::Envelope(envelope),
                );
            }

            Event::Input(input) => {
                if protocol_log::is_enabled() {
                    self.log_input(now, &input);
                }
                if let Input::Peer { from, group, message, .. } = &input {
                    self.round_trips.on_receive(
                        now,
                        *from,
                        *group,
                        message,
                        &self.node.shared.meters,
                    );
                }
                self.core.step(now, input, &mut round.effects);
            }

            Event::Write(group, write, requested_at) => {
                round.longest_wait = round.longest_wait.max(now.since(requested_at));
                if let (Some(traced), Some(parent)) = (&mut self.traced, write.envelope.trace) {
                    traced.on_taken(now, requested_at, parent);
                }
                round.requests.entry(group).or_default().0.push(write);
            }
            Event::Read(group, read) => round.requests.entry(group).or_default().1.push(read),
            Event::Redis(group, request, quorum) => {
                round.redis.entry((group, quorum)).or_default().push(request);
            }

            Event::Send(messages) => {
                for (to, group, message) in messages {
                    self.peers.send(to, group, &message);
                }
            }
            Event::Published => {
                for (to, message) in self.node.shared.pubsub.unsent() {
                    self.peers.send(to, DEFAULT_GROUP, &PeerMessage::PubSub(message));
                }
            }

            // Only the executor's own thread can open connections. It does so with the status.
            Event::MembersChanged => self.status_at = now,
            Event::Shard(change) => self.change_shards(now, change, &mut round.effects),
            Event::OffloadEnded(group) => self.on_offload_ended(group, &mut round.effects),
            // `run_waiting` has handled it.
            Event::Stop => {}
        }
    }

    fn on_offload_ended(&mut self, group: GroupId, effects: &mut Vec<Effect>) {
        // `recall` may have taken the shard back already.
        let Some((began_at, offloaded)) = self.offloaded.take_ended(group) else { return };

        // A busy shard can be offloaded at each update of the status, so it is published here.
        let has_missed_status = began_at + POLL_INTERVAL <= self.status_at;
        if has_missed_status && let Some(shared) = self.group(group) {
            publish_shard(shared, offloaded.shard(), &self.node);
        }

        self.core.take_back(offloaded, effects);
    }

    /// Waits for the shard if it is offloaded, and gives it back to the core.
    fn recall(&mut self, group: GroupId, effects: &mut Vec<Effect>) {
        if let Some(offloaded) = self.offloaded.recall(group) {
            self.core.take_back(offloaded, effects);
        }
    }

    fn change_shards(&mut self, now: Time, change: ShardChange, effects: &mut Vec<Effect>) {
        match change {
            ShardChange::Open(shard) => {
                let handle =
                    self.node.opening.hold().remove(&shard.id()).expect("it was put there before");
                let group = shard.id();
                let durable = *handle.group.applied.borrow();
                self.shared_threads.log.send(LogJob::Open {
                    group,
                    exit: (handle.inbox.clone(), self.peers.senders()),
                });
                self.shared_threads
                    .maintenance
                    .send(MaintenanceJob::Open { shard: handle.clone(), durable });

                // Its commands would delay other keyspaces here, so the shards run in the pool.
                if !handle.group.has_leader
                    && self.shards.keys().any(|other| other.keyspace() != group.keyspace())
                {
                    tracing::debug!(group = group.0, "offloading the shards of an executor");
                    self.core.begin_offloading();
                }

                self.shards.insert(group, handle);
                self.core.add(now, shard, effects);
                self.tick(now, effects);
                self.status_at = now;
            }
            ShardChange::Declare { keyspace, done } => {
                for group in keyspace.shards() {
                    self.recall(group, effects);
                }
                self.core.declare(now, &keyspace, effects);
                self.barriers.push((None, done));
            }
            ShardChange::Close { group, done } => {
                self.recall(group, effects);
                self.core.remove(group);
                self.shards.remove(&group);
                self.shared_threads
                    .maintenance
                    .send(MaintenanceJob::Close { group, done: done.clone() });
                self.barriers.push((Some(group), done));
            }
        }
    }

    /// The part of a group that all threads see.
    fn group(&self, id: GroupId) -> Option<&Arc<GroupShared>> {
        self.shards.get(&id).map(|shard| &shard.group)
    }

    /// Returns the response. Unknown messages of newer releases are ignored.
    fn on_monitoring(&self, now: Time, from: NodeId, body: Bytes) -> Option<monitoring::Message> {
        let shared = &self.node.shared;
        match decode_whole(body).ok()? {
            monitoring::Message::HistoryRequest { resolution, after_s } => {
                let samples = shared.history.series(resolution).response(after_s);
                Some(monitoring::Message::History { resolution, samples })
            }
            monitoring::Message::History { resolution, samples } => {
                shared.history.series(resolution).on_response(from, &samples);
                None
            }
            monitoring::Message::RecoverySurvey { survey, lists_prepared } => {
                let node = handle::Handle { inner: self.node.clone() };
                self.runtime.spawn(node.on_recovery_survey(from, survey, lists_prepared));
                None
            }
            monitoring::Message::Scrub { request } => {
                handle::Handle { inner: self.node.clone() }
                    .request_scrub(&[self.node.me].into(), request);
                None
            }
            monitoring::Message::Recover { order } => {
                handle::Handle { inner: self.node.clone() }.order_recovery(order);
                None
            }
            other => shared.monitoring.on_message(now, from, other),
        }
    }

    /// Connects this node with all members and with removed nodes that are still needed. Closes
    /// other connections.
    fn link_members(&mut self) {
        self.peers.keep_to(&self.node.peer_directory.addresses(), self.needed.as_ref());

        let now = self.node.clock.now();
        let connections = self.peers.share_connections(self.position);
        if self.position == 0 {
            let unix = self.node.clock.unix();
            let metadata = self.node.peer_directory.known(|known| known.list().clone());
            self.step_monitor(|monitor, out| monitor.poll(now, unix, &metadata, &connections, out));
        }
        self.peers.follow_routes(now, self.position);

        if self.position == 0 {
            let connected = self.peers.connected();
            if !self.node.shared.monitoring.is_shutting_down() {
                for new in connected.difference(&self.node.peer_directory.connected()) {
                    self.peers.send(*new, DEFAULT_GROUP, &monitoring::Message::Running.into());
                }
            }
            let all = self.node.peer_directory.other_members();
            self.node.shared.pubsub.tick(OtherMembers { all, connected: connected.clone() });
            self.node.peer_directory.set_connected(connected);
        }
    }

    /// Gives the collected requests to the core, and carries out all effects of the round.
    fn finish_round(&mut self, now: Time, round: &mut Round) {
        let longest_wait = std::mem::take(&mut round.longest_wait);
        if !longest_wait.is_zero() {
            self.node.shared.meters.pressure.executor_queue.note(longest_wait);
        }

        while let Some(((group, quorum), requests)) = round.redis.pop_first() {
            self.core.step(now, Input::Redis { group, requests, quorum }, &mut round.effects);
        }
        while let Some((group, (writes, reads))) = round.requests.pop_first() {
            self.core.step(now, Input::Requests { group, writes, reads }, &mut round.effects);
        }
        self.core.flush(now, &mut round.effects);
        if self.core.next_deadline().is_some_and(|deadline| deadline <= now) {
            self.tick(now, &mut round.effects);
        }

        if protocol_log::is_enabled() {
            self.log_effects(now, &round.effects);
        }
        for effect in round.effects.drain(..) {
            self.execute(now, effect, &mut round.completions);
        }
        for (closed, done) in self.barriers.drain(..) {
            self.shared_threads.log.send(LogJob::Barrier { closed, done });
        }
        self.node.shared.waiters.complete_all(std::mem::take(&mut round.completions));

        if self.monitor_at.is_some_and(|at| at <= now) {
            self.step_monitor(|monitor, out| monitor.tick(now, out));
        }
        self.peers.flush();

        // These effects wait for the next round. The core repeats its request only after a moment.
        for response in self.peers.unsent() {
            self.core.step(now, response, &mut round.effects);
        }

        for offloaded in self.core.offload() {
            let inbox = self.shards[&offloaded.shard().id()].inbox.clone();
            self.offloaded.start(offloaded, &self.shared_threads.pool, inbox, self.node.clock);
        }
    }

    fn execute(&mut self, now: Time, effect: Effect, completions: &mut Vec<(u64, Completion)>) {
        let SharedThreads { log: to_log, maintenance, .. } = &self.shared_threads;

        match effect {
            Effect::Append { group, is_acknowledged, write, log, then } => {
                let traced =
                    self.traced.as_mut().and_then(|traced| traced.on_append(now, group, &log));
                let job = LogJob::Change(LogChange::Append { group, write, log, then }, traced);
                // No client waits for an append that was acknowledged from memory.
                if is_acknowledged {
                    to_log.send_later(job);
                } else {
                    to_log.send(job);
                }
            }
            Effect::Send { to, group, message } => {
                self.round_trips.on_send(now, to, group, &message);
                self.peers.send(to, group, &message);
            }
            Effect::Apply { group, entries } => {
                if let (Some(traced), Some(shared)) = (&mut self.traced, self.shards.get(&group)) {
                    let leads = shared.group.status.borrow().is_leader();
                    traced.on_commit(now, group, &entries, leads);
                }
                self.apply(group, MachineInput::Apply { entries });
            }

            Effect::ReadReady { group, sequences, staleness } => {
                if let Some(shared) = self.group(group) {
                    shared.set_staleness(staleness);
                }
                completions.extend(
                    sequences.into_iter().map(|sequence| (sequence, Completion::ReadReady)),
                );
            }
            Effect::PublishMessages { messages } => self.node.shared.pubsub.publish_later(messages),
            Effect::Respond { sequence, response } => {
                completions.push((sequence, Completion::Redis(response)));
            }
            Effect::Redis { group, message } => {
                let unix = self.node.shared.monitor.wall_time(&self.node.clock);
                self.apply(group, MachineInput::Redis { message, unix });
            }
            Effect::Fail { sequence, failure } => {
                completions.push((sequence, Completion::Failed(failure)));
            }

            Effect::ReadSnapshot { group, request } => {
                maintenance.send(MaintenanceJob::ReadSnapshot { group, request });
            }
            Effect::StoreSnapshot { group, chunk } => {
                self.apply(group, MachineInput::StoreSnapshot { chunk });
            }
            Effect::Recover(order) => self.apply(order.group, MachineInput::Recover(order)),
            Effect::Persist { group, index } => {
                maintenance.send(MaintenanceJob::Persist { group, index });
            }
            Effect::ChangeMembers { command } => self.propose(command),
            Effect::TablesFailed { group, detail, is_full } => {
                let keyspace = self.group(group).map(|shared| shared.name()).unwrap_or_default();
                self.node.shared.fail_tables(&keyspace, &detail, is_full);
            }

            Effect::CompactLog { group, upto, retention } => {
                to_log.send(LogJob::Change(LogChange::Compact { group, upto, retention }, None));
            }
            Effect::RecordCommit { group, index } => {
                to_log.send(LogJob::Change(LogChange::RecordCommit { group, index }, None));
            }
            Effect::ReadLog { group, request } => {
                to_log.send(LogJob::Read { group, request, reader: maintenance.clone() });
            }

            Effect::Became { group, role, term, leader } => self.on_role(group, role, term, leader),
            Effect::Ignored { group, from, what } => {
                let keyspace = self.group(group).map(|shared| shared.name());
                let member = self.node.peer_directory.name_of(from);
                tracing::warn!(keyspace, group = group.0, member, %what, "ignored an invalid message from a peer");
            }
            Effect::Diverged { group, index } => self.on_diverged(group, index),
        }
    }

    #[cold]
    fn log_input(&mut self, now: Time, input: &Input) {
        match *input {
            Input::Peer { from, group, ref message, .. } => {
                self.log_message(now, group, from, Direction::Received, message);
            }
            Input::SnapshotStored { group, index, sequence } => {
                let line = self.protocol_log.on_snapshot_stored(group, index, sequence);
                self.log_line(group, line);
            }
            _ => {}
        }
    }

    /// A message that waits for a sync is logged before that sync.
    #[cold]
    fn log_effects(&mut self, now: Time, effects: &[Effect]) {
        for effect in effects {
            match effect {
                Effect::Send { to, group, message } => {
                    self.log_message(now, *group, *to, Direction::Sent, message);
                }
                Effect::Append { group, then, .. } => {
                    for (to, message) in then {
                        self.log_message(now, *group, *to, Direction::Sent, message);
                    }
                }
                _ => {}
            }
        }
    }

    fn log_message(
        &mut self,
        now: Time,
        group: GroupId,
        peer: NodeId,
        direction: Direction,
        message: &PeerMessage,
    ) {
        if let PeerMessage::Raft(message) = message {
            let line = self.protocol_log.on_message(now, group, peer, direction, message);
            self.log_line(group, line);
        }
    }

    fn log_line(&self, group: GroupId, line: Option<Line>) {
        if let Some(line) = line {
            let keyspace = self.group(group).map(|shared| shared.name());
            line.write(keyspace.as_deref(), &self.node.peer_directory);
        }
    }

    fn on_diverged(&self, group: GroupId, index: quorate_types::LogIndex) {
        if let Some(shared) = self.group(group) {
            shared.set_diverged(index);
            self.node.shared.fail(NodeFailure::Diverged { keyspace: shared.name().into(), index });
        }
    }

    fn apply(&self, group: GroupId, input: MachineInput) {
        if let Some(shard) = self.shards.get(&group) {
            shard.apply.send(ApplyJob::new(input));
        } else if let Some(shard) = self.node.registry.load().shards.get(&group) {
            // A response for a shard of the same keyspace on another executor.
            shard.apply.send(ApplyJob::new(input));
        }
    }

    fn on_role(&mut self, group: GroupId, role: Role, term: Term, leader: Option<NodeId>) {
        let leads = role == Role::Leader;
        if let Some(shared) = self.group(group) {
            let cause = {
                let before = shared.status.borrow();
                protocol_log::election_cause(before.role, before.leader.is_some(), role)
            };
            tracing::info!(
                keyspace = shared.name(),
                group = group.0,
                ?role,
                %term,
                leader = leader.map(|id| self.node.peer_directory.name_of(id)),
                cause,
                "role"
            );
            shared.status.send_modify(|status| {
                status.role = Some(role);
                status.term = term;
                status.leader = leader;
            });
        }
        self.apply(group, MachineInput::Role { term, leads });
    }

    /// Passes the current time to the shards.
    fn tick(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let unix = self.common_time(now);
        self.core.step(now, Input::Tick { unix }, effects);
    }

    /// Proposes a change once. The shard repeats it while the metadata does not show it.
    fn propose(&self, command: MemberCommand) {
        let default = self.default.clone();
        self.runtime.spawn(async move { default.execute_own(command).await });
    }

    fn common_time(&self, now: Time) -> Option<UnixMs> {
        let unix = self.node.clock.unix();
        self.node.shared.monitor.with(|monitor| monitor.common_time(now, unix))
    }

    /// Lets the monitor take a step, and carries out its effects.
    fn step_monitor(&mut self, step: impl FnOnce(&mut Monitor, &mut Vec<monitor::Effect>)) {
        let mut effects = Vec::new();
        self.monitor_at = self.node.shared.monitor.with(|monitor| {
            step(monitor, &mut effects);
            monitor.next_deadline()
        });

        for effect in effects {
            self.execute_for_monitor(effect);
        }
    }

    fn execute_for_monitor(&mut self, effect: monitor::Effect) {
        match effect {
            monitor::Effect::Send { to, message } => self.peers.send(to, DEFAULT_GROUP, &message),
            monitor::Effect::Report { to, report } => self.peers.send_report(to, report),
            monitor::Effect::RoundTrip { member, duration } => {
                let round_trip_us = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX).max(1);
                self.node
                    .shared
                    .meters
                    .traffic
                    .with(member)
                    .round_trip_us
                    .store(round_trip_us, Ordering::Relaxed);
            }
            monitor::Effect::MemberChanged { member, state: MemberState::Alive } => {
                let member = self.node.peer_directory.name_of(member);
                tracing::info!(member, "a member responds again");
            }
            monitor::Effect::MemberChanged { member, state } => {
                let member = self.node.peer_directory.name_of(member);
                // In the log, "dead" is the mark that begins a re-replication.
                let confirmed = state == MemberState::Dead;
                tracing::info!(member, confirmed, "a member does not respond");
            }
            monitor::Effect::ClockChanged { member, ahead_ms } => self.log_clock(member, ahead_ms),
            monitor::Effect::BecameFull { member } => {
                let member = self.node.peer_directory.name_of(member);
                tracing::error!(
                    member,
                    "the disk or the memory of a member is almost full: each shard continues without it, or rejects writes that add data"
                );
            }
        }
    }

    fn log_clock(&self, id: NodeId, ahead_ms: i64) {
        let member = self.node.peer_directory.name_of(id);
        if ahead_ms == 0 {
            tracing::info!(member, "the wall clock of a member is right again");
        } else if self.node.peer_directory.members().len() > 2 {
            tracing::warn!(
                member,
                ahead_ms,
                "the wall clock of a member differs from the clocks of most others: {SYNCHRONIZE}"
            );
        } else {
            tracing::warn!(
                member,
                ahead_ms,
                "the wall clock of a member is ahead of the other one: {SYNCHRONIZE}"
            );
        }
    }

    /// Records the state of this node once per second. While the history is being read, requests
    /// that of the other members.
    fn record_history(&mut self, now: Time) {
        let Some(unix) = self.common_time(now) else { return };
        let unix_s = unix.0.max(0).unsigned_abs() / 1000;
        if !self.node.shared.history.is_due(unix_s) {
            return;
        }
        self.node
            .shared
            .history
            .record(&handle::Handle { inner: self.node.clone() }.sample(unix_s));

        let others: Vec<NodeId> =
            self.node.shared.monitor.with(|monitor| monitor.clocks().others().collect());
        self.node.shared.monitoring.forget(now, &others);
        for resolution in Resolution::ALL {
            let series = self.node.shared.history.series(resolution);
            for (to, after_s) in series.requests(now, &others) {
                let request = monitoring::Message::HistoryRequest { resolution, after_s };
                self.peers.send(to, DEFAULT_GROUP, &request.into());
            }
        }
    }

    /// Logs the writes that the cluster does not get, because this node was removed while it was
    /// partitioned.
    fn report_uncopied(&self) {
        for replica in self.core.replicas().filter(|replica| replica.core().uncopied() > 0) {
            let keyspace = self.group(replica.id()).map(|shared| shared.name());
            let updates = replica.core().uncopied();
            tracing::error!(
                keyspace,
                updates,
                "this node was removed before other members had its last writes: only this data directory has them"
            );
        }
    }

    fn publish_statuses(&mut self, now: Time) {
        self.link_members();
        if self.position == 0 {
            self.record_history(now);
        }

        let election_max = self.node.config.timing.election_max;
        if self.node.peer_directory.known(|known| known.must_stop(now, election_max)) {
            // The first failure is kept, so this is logged only once.
            if self.node.shared.failure.borrow().is_none() {
                self.report_uncopied();
            }
            self.node.shared.fail(NodeFailure::Removed);
        }
        self.node.shared.set_leaving(self.node.peer_directory.known(|known| known.is_leaving()));
    }

    /// Updates what follows from the state of the shards. An idle executor skips this.
    fn publish_shards(&mut self) {
        let needs = self.core.needs();
        self.needed.clone_from(&needs.members);
        self.node.peer_directory.set_needs(self.position, needs);
        if let Some(stalls) = &self.stalls {
            stalls.set_keepalives(&self.core);
        }

        for shard in self.core.changed_shards() {
            if let Some(shared) = self.shards.get(&shard.id()).map(|handle| &handle.group) {
                publish_shard(shared, shard, &self.node);
            }
        }
    }
}

/// The collected work of one iteration of the loop.
#[derive(Default)]
struct Round {
    events: Vec<Event>,
    effects: Vec<Effect>,
    requests: BTreeMap<GroupId, (Vec<WriteRequest>, Vec<ReadRequest>)>,
    /// For replicas without a leader. What arrives together is replicated together.
    redis: BTreeMap<(GroupId, Quorum), Vec<RedisRequest>>,
    /// Completed requests of clients. They are completed together, so that each client thread wakes
    /// up only once.
    completions: Vec<(u64, Completion)>,
    /// The longest time that a write has waited for the executor; zero if there is none.
    longest_wait: Duration,
}

fn publish_shard(shared: &GroupShared, shard: &Shard, node: &HandleInner) {
    if let Some(replica) = shard.replica() {
        shared.update_from_replica(replica);
    }
    if let Some(default) = shard.raft_group().filter(|group| group.id() == DEFAULT_GROUP) {
        node.shared.set_paused(default.is_paused());
    }
    publish_status(shared, shard.status(), &node.peer_directory);
}
