//! What a node learns about its peers: whether they respond, and the state of their links, clocks
//! and disks.
//!
//! **Problem:** four protocols watch the peers, and each has its own messages and timers. A
//! simulator that connects them by itself tests another node than the one in production.
//!
//! **Idea:** a [`Monitor`] contains all four. Its driver calls [`Monitor::poll`] at an interval,
//! passes messages to [`Monitor::on_message`], and gives the shards what [`Monitor::advise`]
//! returns.
//!
//! **Invariant:** what the shards get is advice. No guarantee depends on it.

use crate::disk::{self, Disks};
use crate::liveness::Liveness;
use crate::memory::Measurement;
use quorate_membership::failure_detector::{self, Detector, MemberState, PhiThreshold};
use quorate_membership::{ClusterMetadata, KnownMembers};
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::links::{Connection, Distances, LinkMonitor, Report};
use quorate_node::{Input, PeerMessage, Rooms, WallClocks};
use quorate_redis_data::Footprint;
use quorate_redis_data::UnixMs;
use quorate_types::{NodeId, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How often a driver calls [`Monitor::poll`] and [`Monitor::advise`].
pub const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The settings of a monitor.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// It differs between nodes and starts, so that responses to an earlier process do not count.
    pub seed: u64,
    pub phi_threshold: Option<PhiThreshold>,
    pub protocols: Protocols,
    /// How long the transport needs to connect after a start. A probe before that is lost, and its
    /// member is suspected.
    pub connect_time: Duration,
}

/// The protocols that run. Some simulations leave one out, which shows that no guarantee needs it.
#[derive(Clone, Copy, Debug)]
pub struct Protocols {
    pub probes: bool,
    pub links: bool,
    pub clocks: bool,
}

impl Protocols {
    pub const ALL: Protocols = Protocols { probes: true, links: true, clocks: true };
}

/// What the driver must send, and what operators should learn.
#[derive(Debug)]
pub enum Effect {
    /// Send this, through a relay if necessary.
    Send {
        to: NodeId,
        message: PeerMessage,
    },
    /// Send this as [`PeerMessage::Links`], and never through a relay.
    Report {
        to: NodeId,
        report: Report,
    },
    RoundTrip {
        member: NodeId,
        duration: Duration,
    },
    /// The failure detector has changed its opinion.
    MemberChanged {
        member: NodeId,
        state: MemberState,
    },
    /// A wall clock is ahead of most others by this much. With 0, it is right again.
    ClockChanged {
        member: NodeId,
        ahead_ms: i64,
    },
    BecameFull {
        member: NodeId,
    },
}

/// The health of another member, as this node sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemberHealth {
    pub state: MemberState,
    /// The suspicion level: [`Detector::phi_thousandths`].
    pub phi_thousandths: u64,
    /// How long ago its last message arrived.
    pub silence: Duration,
}

/// What some shards have last got from [`Monitor::advise`].
#[derive(Default)]
pub struct Advice {
    suspected: Arc<BTreeSet<NodeId>>,
    unreachable: Arc<BTreeSet<NodeId>>,
    distances: Arc<Distances>,
    rooms: Arc<Rooms>,
}

/// The view that one node has of its peers.
pub struct Monitor {
    me: NodeId,
    protocols: Protocols,
    /// Sorted, and with this node.
    members: Arc<[NodeId]>,
    detector: Detector,
    links: LinkMonitor,
    clocks: WallClocks,
    disks: Disks,
}

impl Monitor {
    /// Knows no members yet.
    #[must_use]
    pub fn new(me: NodeId, now: Time, options: Options) -> Monitor {
        let mut detector = Detector::new(me, now + options.connect_time, options.seed);
        if let Some(threshold) = options.phi_threshold {
            let mut effects = Vec::new();
            detector.step(
                now,
                failure_detector::Input::SetPhiThreshold { threshold },
                &mut effects,
            );
            assert!(effects.is_empty(), "a detector without members sends nothing");
        }
        Monitor {
            me,
            protocols: options.protocols,
            members: Arc::from([]),
            detector,
            links: LinkMonitor::new(now, options.seed),
            clocks: WallClocks::new(me),
            disks: Disks::new(me),
        }
    }

    /// The log has this metadata. Call this before the shards get it, because they need the time of
    /// its members.
    pub fn on_metadata(&mut self, metadata: &ClusterMetadata) {
        self.clocks.set_members(metadata);
    }

    /// Does the regular work. `unix` is the wall clock of this node. `connections` has each node
    /// that it must reach.
    pub fn poll(
        &mut self,
        now: Time,
        unix: UnixMs,
        metadata: &ClusterMetadata,
        connections: &BTreeMap<NodeId, Connection>,
        out: &mut Vec<Effect>,
    ) {
        if !metadata.present.keys().eq(self.members.iter()) {
            self.members = metadata.present.keys().copied().collect();
            self.detect(
                now,
                failure_detector::Input::SetMembers { members: self.members.clone() },
                out,
            );
        }
        self.tick(now, out);

        if self.protocols.links {
            let is_removed = |id| metadata.removed.contains_key(&id);
            for (to, report) in self.links.tick(now, connections, is_removed) {
                out.push(Effect::Report { to, report });
            }
        }

        if self.protocols.clocks {
            for (to, wants_reply) in self.clocks.receivers(now) {
                out.push(Effect::Send {
                    to,
                    message: PeerMessage::WallClock { unix, wants_reply },
                });
            }
            for (member, ahead_ms) in self.clocks.changed() {
                out.push(Effect::ClockChanged { member, ahead_ms });
            }
        }

        let silent = self.suspected();
        self.disks.on_tick(now, silent);
        if let Some(disk::Report { disk, memory, max_delete_len_bytes }) = self.disks.report() {
            for to in self.others() {
                out.push(Effect::Send {
                    to,
                    message: PeerMessage::Room { disk, memory, max_delete_len_bytes },
                });
            }
        }
    }

    /// Records a measurement of this node's memory.
    pub fn on_memory(
        &mut self,
        measurement: Measurement<'_>,
        metadata: &ClusterMetadata,
    ) -> Footprint {
        let members = metadata.configuration(DEFAULT_GROUP).unwrap_or_default();
        let may_pause = self.disks.rooms().have_more_memory(&members, self.me);
        self.disks.on_memory(measurement, may_pause)
    }

    /// When [`Monitor::tick`] is due. It changes only with the calls that have effects.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        self.protocols.probes.then(|| self.detector.next_deadline())
    }

    /// Sends the probes that are due, and ends those without a response.
    pub fn tick(&mut self, now: Time, out: &mut Vec<Effect>) {
        if self.detector.next_deadline() <= now {
            self.detect(now, failure_detector::Input::Tick, out);
        }
    }

    /// Whether a message is for [`Monitor::on_message`].
    #[must_use]
    pub fn handles(message: &PeerMessage) -> bool {
        matches!(
            message,
            PeerMessage::Probe(_)
                | PeerMessage::Links(_)
                | PeerMessage::WallClock { .. }
                | PeerMessage::Room { .. }
        )
    }

    /// Handles a message. `sent_at` is the earliest time at which it can have been sent, on the
    /// clock of `now`.
    ///
    /// # Panics
    /// Unless the monitor [handles](Monitor::handles) such messages.
    pub fn on_message(
        &mut self,
        now: Time,
        unix: UnixMs,
        from: NodeId,
        sent_at: Time,
        message: PeerMessage,
        out: &mut Vec<Effect>,
    ) {
        match message {
            PeerMessage::Probe(message) => {
                self.detect(now, failure_detector::Input::Message { from, message }, out);
            }
            PeerMessage::Links(report) => self.links.on_report(from, report),
            PeerMessage::WallClock { unix: theirs, wants_reply } => {
                self.clocks.on_time(sent_at, now, from, theirs);
                out.push(Effect::RoundTrip { member: from, duration: now.since(sent_at) });
                if wants_reply {
                    let message = PeerMessage::WallClock { unix, wants_reply: false };
                    out.push(Effect::Send { to: from, message });
                }
            }
            PeerMessage::Room { disk, memory, max_delete_len_bytes } => {
                if self.disks.on_report(
                    now,
                    from,
                    disk::Report { disk, memory, max_delete_len_bytes },
                ) {
                    out.push(Effect::BecameFull { member: from });
                }
            }
            _ => unreachable!("the message is for a shard"),
        }
    }

    /// A peer has opened a connection to this node.
    pub fn on_visit(&mut self, from: NodeId) {
        self.links.on_visit(from);
    }

    fn detect(&mut self, now: Time, input: failure_detector::Input, out: &mut Vec<Effect>) {
        if !self.protocols.probes {
            return;
        }
        let mut effects = Vec::new();
        self.detector.step(now, input, &mut effects);
        out.extend(effects.into_iter().map(|effect| match effect {
            failure_detector::Effect::Send { to, message } => {
                Effect::Send { to, message: PeerMessage::Probe(message) }
            }
            failure_detector::Effect::Changed { id, state } => {
                Effect::MemberChanged { member: id, state }
            }
        }));
    }

    /// The inputs for the shards that have got `advice` so far.
    #[must_use]
    pub fn advise(&self, known: &KnownMembers, advice: &mut Advice) -> Vec<Input> {
        let mut inputs = Vec::new();
        if let Some(members) = update(&mut advice.suspected, self.suspected()) {
            inputs.push(Input::Suspected { members });
        }
        if let Some(members) = update(&mut advice.distances, self.links.distances()) {
            inputs.push(Input::Distances { members });
        }
        if let Some(members) = update(&mut advice.unreachable, self.links.unreachable()) {
            inputs.push(Input::Unreachable { members });
        }
        if let Some(rooms) = update(&mut advice.rooms, Rooms::clone(self.disks.rooms())) {
            inputs.push(Input::Rooms { rooms });
        }
        for id in known.needed_removed() {
            inputs.push(Input::InformRemoved { group: DEFAULT_GROUP, id });
        }
        inputs
    }

    fn others(&self) -> impl Iterator<Item = NodeId> {
        self.members.iter().copied().filter(|id| *id != self.me)
    }

    /// The members that the failure detector suspects.
    #[must_use]
    pub fn suspected(&self) -> BTreeSet<NodeId> {
        let is_suspected =
            |id: &NodeId| self.protocols.probes && self.detector.state(*id) != MemberState::Alive;
        self.others().filter(is_suspected).collect()
    }

    /// Which members respond. `connected` are those to which this node has a connection. A relay is
    /// as good.
    #[must_use]
    pub fn liveness(&self, mut connected: BTreeSet<NodeId>) -> Liveness {
        connected.extend(
            self.links.routes().iter().filter(|(_, route)| route.via.is_some()).map(|(id, _)| id),
        );
        Liveness::new(self.me, &connected, &self.suspected())
    }

    /// The health of each other member.
    #[must_use]
    pub fn health(&self, now: Time) -> BTreeMap<NodeId, MemberHealth> {
        let health = |id: NodeId| MemberHealth {
            state: self.detector.state(id),
            phi_thousandths: self.detector.phi_thousandths(now, id),
            silence: self.detector.silence(now, id),
        };
        self.others().map(|id| (id, health(id))).collect()
    }

    /// As [`WallClocks::common`].
    pub fn common_time(&mut self, now: Time, unix: UnixMs) -> Option<UnixMs> {
        self.clocks.common(now, unix)
    }

    #[must_use]
    pub fn clocks(&self) -> &WallClocks {
        &self.clocks
    }

    #[must_use]
    pub fn links(&self) -> &LinkMonitor {
        &self.links
    }

    #[must_use]
    pub fn disks(&self) -> &Disks {
        &self.disks
    }

    /// For the measurements and the deletes of this node.
    pub fn disks_mut(&mut self) -> &mut Disks {
        &mut self.disks
    }
}

/// Stores `new`, and returns it if it differs.
fn update<T: PartialEq>(known: &mut Arc<T>, new: T) -> Option<Arc<T>> {
    if **known == new {
        return None;
    }
    *known = Arc::new(new);
    Some(known.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_membership::Member;

    /// Runs the first members of a cluster for five seconds. The others are silent.
    fn run(members: u64, monitors: &mut [Monitor]) {
        let member = |id| Member { id: NodeId(id), ..Member::default() };
        let metadata = ClusterMetadata::of((1..=members).map(member), 0);
        for ms in (0..5_000).step_by(10) {
            let now = Time::from_millis(ms);
            let mut unsent = Vec::new();
            for monitor in monitors.iter_mut() {
                let mut out = Vec::new();
                monitor.poll(now, UnixMs(0), &metadata, &BTreeMap::new(), &mut out);
                unsent.extend(out.into_iter().map(|effect| (monitor.me, effect)));
            }
            while let Some((from, effect)) = unsent.pop() {
                if let Effect::Send { to, message } = effect
                    && let Some(receiver) = monitors.iter_mut().find(|monitor| monitor.me == to)
                {
                    let mut out = Vec::new();
                    receiver.on_message(now, UnixMs(0), from, now, message, &mut out);
                    unsent.extend(out.into_iter().map(|effect| (to, effect)));
                }
            }
        }
    }

    fn monitor(id: u64, phi_threshold: Option<PhiThreshold>) -> Monitor {
        Monitor::new(
            NodeId(id),
            Time(0),
            Options {
                seed: id,
                phi_threshold,
                protocols: Protocols::ALL,
                connect_time: Duration::ZERO,
            },
        )
    }

    #[test]
    fn a_threshold_suspects_members_that_no_probe_has_reached() {
        let suspects_all = |threshold| {
            let mut alone = [monitor(1, threshold)];
            run(7, &mut alone);
            alone[0].suspected().len() == 6
        };
        assert!(suspects_all(PhiThreshold::from_thousandths(1_000)));
        assert!(!suspects_all(None));
    }

    #[test]
    fn shards_learn_once_that_a_silent_member_is_suspected() {
        let mut monitors = [1, 2].map(|id| monitor(id, None));
        run(3, &mut monitors);
        let health = monitors[0].health(Time::from_millis(5_000));
        assert!(health[&NodeId(3)].phi_thousandths > health[&NodeId(2)].phi_thousandths);
        let known = KnownMembers::new(NodeId(1), Vec::new(), false);
        let mut advice = Advice::default();
        let inputs = monitors[0].advise(&known, &mut advice);
        assert!(
            matches!(&inputs[..], [Input::Suspected { members }] if members.iter().eq([&NodeId(3)]))
        );
        assert!(monitors[0].advise(&known, &mut advice).is_empty());
    }

    #[test]
    fn a_low_disk_is_known_on_the_other_members() {
        let mut monitors = [1, 2].map(|id| monitor(id, None));
        monitors[1].disks_mut().on_measured(Some(800), quorate_node::Room::Full);
        run(2, &mut monitors);
        assert_eq!(monitors[0].disks().rooms().full_member(), Some(NodeId(2)));
    }
}
