//! Passes inputs to a node and carries out its effects.

use super::network::Fate;
use super::noise::Topic;
use super::{Event, Local, World, marks, words};
use crate::trace::{Actor, EventKind};
use crate::violation::Invariant;
use crate::world::event::LogJob;
use quorate_consensus::raft::Role;
use quorate_membership::Access;
use quorate_node::{Effect, Input, Machine, MachineInput, PeerMessage};
use quorate_types::codec::{Codec, decode_whole};
use quorate_types::{Bytes, GroupId, NodeId, Time};

/// 1 of this many timers is late, by at most `LATE_TICK_MAX_NS`.
const LATE_TICK_CHANCE: u64 = 16;
const LATE_TICK_MAX_NS: u64 = 20_000_000;

impl World {
    /// Passes an input to `id` if it is up, and carries out the effects.
    pub(super) fn step(&mut self, id: NodeId, input: Input) {
        if !self.is_up(id) {
            return;
        }
        self.note_taken(id, &input);
        let (now, life) = (self.env.now(), self.hosts[&id].life);
        let host = self.host(id);
        let local = host.clock.local(now);
        let (stepped, mut effects) = (input.group(), Vec::new());
        host.up().node.step(local, input, &mut effects);
        host.up().node.check_invariants(stepped);
        self.count_step();
        let node = &self.hosts[&id].running.as_ref().expect("the node has just handled an input").node;
        self.env.checks.on_stepped(now, id, node, stepped, &effects);
        self.begin_waiting_faults(id, &effects);
        if !self.lives(id, life) {
            return;
        }
        for effect in effects {
            self.execute(id, effect);
            if !self.survives_effect(id, life) {
                return;
            }
        }
        self.schedule_ticks(id);
    }

    pub(super) fn lives(&self, id: NodeId, life: u64) -> bool {
        self.is_up(id) && self.hosts[&id].life == life
    }

    /// Whether `id` is still running after one more effect. A planned crash can happen here.
    pub(super) fn survives_effect(&mut self, id: NodeId, life: u64) -> bool {
        if !self.lives(id, life) {
            return false;
        }
        match &mut self.host(id).crash_after {
            Some((0, power)) => {
                let power = *power;
                self.crash(id, power);
                false
            }
            Some((left, _)) => {
                *left -= 1;
                true
            }
            None => true,
        }
    }

    pub(super) fn tick(&mut self, id: NodeId, at: Time) {
        let now = self.env.now();
        let host = self.host(id);
        let local = host.clock.local(now);
        let running = host.up();
        if running.tick_at == Some(at) {
            running.tick_at = None;
            // The deadline may have moved. As in the driver, a tick is only for deadlines that have passed.
            if running.node.next_deadline().is_some_and(|deadline| deadline <= local) {
                self.tick_node(id);
            } else {
                self.schedule_ticks(id);
            }
        }
    }

    /// Sets the timers of the node and its state machines to their next deadlines.
    pub(super) fn schedule_ticks(&mut self, id: NodeId) {
        let now = self.env.now();
        let late = self.lateness(id);
        let Some(host) = self.hosts.get_mut(id) else { return };
        let Some(running) = &mut host.running else { return };
        let due = |deadline: Option<Time>, scheduled: &mut Option<Time>| {
            let at = Time(host.clock.when(deadline?).max(now).0 + late);
            let is_sooner = scheduled.is_none_or(|scheduled| at < scheduled);
            is_sooner.then(|| *scheduled.insert(at))
        };
        let node = due(running.node.next_deadline(), &mut running.tick_at);
        let machines = running.machines.iter_mut().filter_map(|(group, worker)| {
            let deadline = worker.machine.as_ref().and_then(Machine::next_deadline);
            Some((*group, due(deadline, &mut worker.tick_at)?))
        });
        let machines: Vec<(GroupId, Time)> = machines.collect();
        if let Some(at) = node {
            self.schedule_local(id, at, Local::Tick { at });
        }
        for (group, at) in machines {
            self.schedule_local(id, at, Local::MachineTick { group, at });
        }
    }

    /// Timers are sometimes late. Then messages are handled before a tick that was due earlier.
    fn lateness(&mut self, id: NodeId) -> u64 {
        if !self.is_up(id) {
            return 0;
        }
        let mut rng = self.env.timeline.decide(Topic::Tick, id);
        match rng.below(LATE_TICK_CHANCE) {
            0 => rng.below(LATE_TICK_MAX_NS),
            _ => 0,
        }
    }

    /// Sets all timers again after a change of the clock.
    pub(super) fn reschedule_ticks(&mut self, id: NodeId) {
        if let Some(running) = &mut self.host(id).running {
            running.tick_at = None;
            running.machines.values_mut().for_each(|worker| worker.tick_at = None);
        }
        self.schedule_ticks(id);
    }

    fn execute(&mut self, id: NodeId, effect: Effect) {
        match effect {
            Effect::Append { group, write, log, then } => {
                if let Some(oracle) = self.env.checks.group(group) {
                    oracle.on_appended(self.env.timeline.now(), id, &log);
                }
                self.queue_log(id, LogJob::Append { group, write, log, then });
            }
            Effect::Persist { group, index } => self.persist_replica(id, group, index),
            Effect::TablesFailed { detail, .. } => self.fail_replica(id, &detail),
            Effect::CompactLog { group, upto } => self.queue_log(id, LogJob::Compact { group, upto }),
            Effect::Send { to, group, message } => self.send(id, to, group, &message),
            Effect::Apply { group, entries } => {
                self.queue_machine(id, group, MachineInput::Apply { entries });
            }
            Effect::ChangeMembers { command } => {
                self.propose(id, command);
            }
            Effect::StoreSnapshot { group, piece } => {
                self.queue_machine(id, group, MachineInput::StoreSnapshot { piece });
            }
            Effect::ReadReady { group, sequences, staleness } => {
                self.host(id).up().machine(group).staleness = staleness;
                for sequence in sequences {
                    self.on_readable(id, sequence);
                }
            }
            Effect::Fail { sequence, failure } if self.requests.is_of_redis(sequence) => {
                self.on_redis_response(sequence, Err(failure));
            }
            Effect::Fail { sequence, failure } => self.on_request_failed(sequence, failure),
            Effect::ReadSnapshot { group, request } => {
                let delay = self.env.timeline.decide(Topic::SnapshotRead, id).below(2 * super::MS);
                let at = Time(self.env.now().0 + delay);
                self.schedule_local(id, at, Local::ReadSnapshot { group, request });
            }
            Effect::Became { group, role, term, leader } => {
                self.counts.elections += u64::from(role == Role::Leader);
                if role == Role::Leader && self.network.is_partitioned() {
                    marks::ELECTED_IN_PARTITION.reach();
                }
                self.env.record_in(group, id, EventKind::Became { role, term, leader });
                let node = &self.hosts[&id].running.as_ref().expect("the node is handling an input").node;
                let oracle = self.env.checks.group(group).expect("every group has one");
                oracle.on_became(self.env.timeline.now(), id, role, term, node);
                self.queue_machine(id, group, MachineInput::Role { term, leads: role == Role::Leader });
            }
            Effect::Respond { sequence, response } => self.on_redis_response(sequence, Ok(response)),
            Effect::PublishMessages { .. } => unreachable!("nobody subscribes here"),
            Effect::Redis { group, message } => self.send_to_redis(id, group, message),
            Effect::Ignored { from, what, .. } => {
                self.env.break_promise(
                    Invariant::Assertion,
                    format!("node {id} ignores a message of {from}: {what}"),
                );
            }
            Effect::Diverged { index, .. } => {
                self.env.break_promise(
                    Invariant::ReplicaEquality,
                    format!("node {id} finds that its state differs from its leader's at {index}"),
                );
            }
        }
    }

    /// Encodes a message and sends it.
    pub(super) fn send(&mut self, from: NodeId, to: NodeId, group: GroupId, message: &PeerMessage) {
        assert_ne!(from, to, "nodes never send messages to themselves");
        self.counts.messages += 1;
        let (number, link) = (self.counts.messages, (from.0, to.0));
        let (kind, term) = words::kind(message);
        let text = self.env.timeline.text(|| words::message(message));
        self.env
            .timeline
            .record(Actor::Node(from), EventKind::Sent { message: number, to, kind, term, words: text });
        let sender = self.hosts[&from].running.as_ref().expect("the sender is running");
        let bootstrap_id = sender.known.list().bootstrap_id;
        if let Some(oracle) = self.env.checks.group(group) {
            oracle.on_sent(self.env.timeline.now(), from, &sender.node, (to, message));
        }
        let mut bytes = group.encoded();
        message.encode(&mut bytes);
        self.counts.message_bytes += bytes.len() as u64;
        let bytes = Bytes::from(bytes);
        match self.network.fate(link) {
            Fate::Lost(why) => self.lose(to, number, why),
            Fate::Arrives(delays) => {
                for delay in delays {
                    let (message, bytes) = (number, bytes.clone());
                    let event =
                        Event::Message { to, from, bootstrap_id, message, bytes, sent_at: self.env.now() };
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
    pub(super) fn deliver(
        &mut self,
        to: NodeId,
        (from, bootstrap_id): (NodeId, u64),
        number: u64,
        (bytes, sent_at): (Bytes, Time),
    ) {
        let Some(receiver) = &self.hosts[&to].running else { return self.lose(to, number, "down") };
        let Ok(access) = receiver.known.access(from, bootstrap_id) else {
            return self.lose(to, number, "refused");
        };
        match decode_whole::<(GroupId, PeerMessage)>(bytes) {
            Ok((_, message)) if access == Access::AsLeader && !message.is_of_leader() => {
                self.lose(to, number, "refused");
            }
            Ok((group, message)) => {
                self.env.timeline.record(Actor::Node(to), EventKind::Delivered { message: number, from });
                let local = self.hosts[&to].clock.local(self.env.now());
                let sent_at = Time(local.0.saturating_sub(self.env.now().since(sent_at).as_nanos() as u64));
                match message {
                    PeerMessage::WallClock { unix, asks } => self.on_time(to, sent_at, from, (unix, asks)),
                    message => self.step(to, Input::Peer { from, group, message, sent_at }),
                }
            }
            Err(error) => self.env.break_promise(
                Invariant::Assertion,
                format!("message #{number} of node {from} cannot be read: {error}"),
            ),
        }
    }
}
