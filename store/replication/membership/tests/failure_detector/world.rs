//! A cluster of failure detectors in one thread and in virtual time, on a network with message
//! loss, delays and partitions. Everything follows from the seed.

use quorate_membership::failure_detector::{Detector, Effect, Input, MemberState};
use quorate_types::codec::{Codec, decode_whole};
use quorate_types::{Bytes, NodeId, Rng, Time};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;
use std::time::Duration;

/// The output of one step of a member.
#[derive(Default)]
pub struct Outbox {
    pub sent: Vec<(NodeId, Bytes)>,
    pub changed: Vec<(NodeId, MemberState)>,
}

/// A failure detector that can run in a [`World`].
pub trait Member {
    fn start(id: NodeId, members: &Arc<[NodeId]>, now: Time, seed: u64, out: &mut Outbox) -> Self;
    fn next_deadline(&self) -> Time;
    fn tick(&mut self, now: Time, out: &mut Outbox);
    fn receive(&mut self, now: Time, from: NodeId, bytes: Bytes, out: &mut Outbox);
}

impl Member for Detector {
    fn start(id: NodeId, members: &Arc<[NodeId]>, now: Time, seed: u64, out: &mut Outbox) -> Self {
        let mut detector = Detector::new(id, now, seed);
        step(&mut detector, now, Input::SetMembers { members: members.clone() }, out);
        detector
    }

    fn next_deadline(&self) -> Time {
        Detector::next_deadline(self)
    }

    fn tick(&mut self, now: Time, out: &mut Outbox) {
        step(self, now, Input::Tick, out);
    }

    fn receive(&mut self, now: Time, from: NodeId, bytes: Bytes, out: &mut Outbox) {
        let message = decode_whole(bytes).expect("the network damages nothing");
        step(self, now, Input::Message { from, message }, out);
    }
}

fn step(detector: &mut Detector, now: Time, input: Input, out: &mut Outbox) {
    let mut effects = Vec::new();
    detector.step(now, input, &mut effects);
    for effect in effects {
        match effect {
            Effect::Send { to, message } => {
                out.sent.push((to, message.encoded().into()));
            }
            Effect::Changed { id, state } => out.changed.push((id, state)),
        }
    }
}

pub struct Node<M> {
    pub id: NodeId,
    /// `None` while the node is stopped.
    pub member: Option<M>,
    /// Handles nothing before this moment.
    pub paused_until: Time,
    /// Messages to this node take this much longer; its timers are on time.
    pub lag: Duration,
    /// Nodes in different partitions do not reach each other.
    pub partition: u8,
    pub sent_messages: u64,
    pub sent_bytes: u64,
    /// The moment of the one tick that counts.
    tick_at: Time,
}

/// `observer` changed its view of `subject`. Both are positions in [`World::nodes`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Change {
    pub at: Time,
    pub observer: usize,
    pub subject: usize,
    pub state: MemberState,
    /// The observer found out by itself rather than from others.
    pub is_first_hand: bool,
}

enum Event {
    Tick,
    Message { from: NodeId, bytes: Bytes },
}

/// An event, ordered by its moment and then by its number. The third value is the node's position.
struct Scheduled(Time, u64, usize, Event);

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        self.1 == other.1
    }
}
impl Eq for Scheduled {}
impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Scheduled {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.0, self.1).cmp(&(other.0, other.1))
    }
}

pub struct World<M> {
    pub now: Time,
    pub nodes: Vec<Node<M>>,
    pub changes: Vec<Change>,
    /// Lost messages per thousand.
    pub loss_per_mille: u64,
    /// These two nodes do not reach each other.
    pub broken_link: Option<(usize, usize)>,
    ids: Arc<[NodeId]>,
    rng: Rng,
    events: BinaryHeap<Reverse<Scheduled>>,
    event_count: u64,
}

impl<M: Member> World<M> {
    pub fn new(count: usize, loss_per_mille: u64, seed: u64) -> World<M> {
        let mut rng = Rng::new(seed);
        // Random ids, as in production: short ones would make messages look shorter than they are.
        let mut ids: Vec<NodeId> =
            (0..count).map(|_| NodeId((rng.next_u64() >> 1).max(1))).collect();
        ids.sort_unstable();
        let new_node = |id: &NodeId| Node {
            id: *id,
            member: None,
            paused_until: Time(0),
            lag: Duration::ZERO,
            partition: 0,
            sent_messages: 0,
            sent_bytes: 0,
            tick_at: Time(u64::MAX),
        };
        let mut world = World {
            now: Time(0),
            nodes: ids.iter().map(new_node).collect(),
            changes: Vec::new(),
            loss_per_mille,
            broken_link: None,
            ids: ids.into(),
            rng,
            events: BinaryHeap::new(),
            event_count: 0,
        };
        (0..count).for_each(|at| world.start(at));
        world
    }

    /// Starts a node, without any state from an earlier run.
    pub fn start(&mut self, at: usize) {
        let mut out = Outbox::default();
        let seed = self.rng.next_u64();
        self.nodes[at].member =
            Some(M::start(self.nodes[at].id, &self.ids, self.now, seed, &mut out));
        self.take_out(at, out, true);
    }

    pub fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.events.peek().is_some_and(|Reverse(event)| event.0 <= end) {
            let Some(Reverse(Scheduled(now, _, at, event))) = self.events.pop() else { break };
            self.now = now;
            self.handle(at, event);
        }
        self.now = end;
    }

    fn handle(&mut self, at: usize, event: Event) {
        let now = self.now;
        let node = &mut self.nodes[at];
        let is_tick = matches!(event, Event::Tick);
        let Some(member) = &mut node.member else { return };
        if is_tick && node.tick_at != now {
            return;
        }
        if now < node.paused_until {
            let until = node.paused_until;
            if is_tick {
                node.tick_at = until;
            }
            self.schedule(until, at, event);
            return;
        }
        let mut out = Outbox::default();
        match event {
            Event::Tick => {
                node.tick_at = Time(u64::MAX);
                member.tick(now, &mut out);
            }
            Event::Message { from, bytes } => member.receive(now, from, bytes, &mut out),
        }
        self.take_out(at, out, is_tick);
    }

    fn take_out(&mut self, at: usize, out: Outbox, is_first_hand: bool) {
        for (id, state) in out.changed {
            let subject = self.position(id);
            self.changes.push(Change { at: self.now, observer: at, subject, state, is_first_hand });
        }
        for (to, bytes) in out.sent {
            self.nodes[at].sent_messages += 1;
            self.nodes[at].sent_bytes += bytes.len() as u64;
            let to = self.position(to);
            let is_cut = self.nodes[at].partition != self.nodes[to].partition
                || [Some((at, to)), Some((to, at))].contains(&self.broken_link);
            if !is_cut && !self.rng.chance(self.loss_per_mille, 1_000) {
                let delay =
                    Duration::from_micros(self.rng.between(200, 20_000)) + self.nodes[to].lag;
                let from = self.nodes[at].id;
                self.schedule(self.now + delay, to, Event::Message { from, bytes });
            }
        }
        let node = &mut self.nodes[at];
        let deadline = node.member.as_ref().map_or(Time(u64::MAX), M::next_deadline).max(self.now);
        if deadline != node.tick_at {
            node.tick_at = deadline;
            self.schedule(deadline, at, Event::Tick);
        }
    }

    fn schedule(&mut self, at: Time, node: usize, event: Event) {
        self.event_count += 1;
        self.events.push(Reverse(Scheduled(at, self.event_count, node, event)));
    }

    fn position(&self, id: NodeId) -> usize {
        self.ids.binary_search(&id).expect("all members are in the list")
    }
}
