//! One member's side of the protocol: direct probes, indirect probes, and Lifeguard's local health.

use crate::failure_detector::arrivals::Arrivals;
use crate::failure_detector::members::Members;
use crate::failure_detector::message::{Kind, MemberState, Message, Update};
use crate::failure_detector::phi_suspects::{PhiSuspects, PhiThreshold};
use crate::failure_detector::round::Round;
use quorate_types::{NodeId, Rng, Time};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// A healthy member probes one other member this often.
pub const PERIOD: Duration = Duration::from_millis(500);
/// Without a response for this long, other members are asked to probe as well. A response still
/// counts until the period ends.
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);
const INDIRECT_PROBES: usize = 3;
/// A `Nack` must reach the prober before its period ends (Lifeguard: 80 % of the timeout).
const NACK_TIMEOUT: Duration = Duration::from_millis(160);
/// Maximum number of pending probes on behalf of other members; more are ignored.
const MAX_INDIRECT: usize = 64;
/// The worst value of [`Detector::local_health`].
pub const MAX_LOCAL_HEALTH: u32 = 7;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Input {
    /// The cluster's members in ascending order, this one included. New ones count as alive.
    SetMembers {
        members: Arc<[NodeId]>,
    },
    /// From now on, a member also becomes a suspect when its φ exceeds `threshold`.
    SetPhiThreshold {
        threshold: PhiThreshold,
    },
    Message {
        from: NodeId,
        message: Message,
    },
    /// The time is [`Detector::next_deadline`] or later.
    Tick,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// May be lost, repeated or late.
    Send { to: NodeId, message: Message },
    /// This member's view of `id` changed.
    Changed { id: NodeId, state: MemberState },
}

/// One member's failure detector.
pub struct Detector {
    id: NodeId,
    rng: Rng,
    members: Members,
    arrivals: Arrivals,
    phi_threshold: Option<PhiThreshold>,
    phi_suspects: PhiSuspects,
    /// The order in which members are probed: each is probed once before any is probed again.
    round: Round,
    /// The present period's probe while it is unanswered.
    probe: Option<Probe>,
    /// Probes for others, the oldest first.
    indirect: VecDeque<IndirectProbe>,
    last_number: u32,
    period_end: Time,
    local_health: u32,
}

struct Probe {
    target: NodeId,
    number: u32,
    /// `None` once others were asked.
    indirect_at: Option<Time>,
    /// How much the local health worsens if no response comes: how far the failure points to this
    /// member rather than the target.
    blame: u32,
}

/// A `Ping` sent on behalf of `requester`.
struct IndirectProbe {
    number: u32,
    requester: NodeId,
    /// The number of the `PingReq`.
    request: u32,
    nack_at: Time,
}

impl Detector {
    /// A detector that knows no members yet. `seed` must differ between members.
    #[must_use]
    pub fn new(id: NodeId, now: Time, seed: u64) -> Detector {
        let mut rng = Rng::new(seed);
        // Members that start together must not probe together.
        let first_period = Duration::from_millis(rng.below(PERIOD.as_millis() as u64));
        Detector {
            id,
            // Responses to probes from before a restart must not match.
            last_number: rng.next_u64() as u32,
            rng,
            members: Members::default(),
            arrivals: Arrivals::default(),
            phi_threshold: None,
            phi_suspects: PhiSuspects::default(),
            round: Round::default(),
            probe: None,
            indirect: VecDeque::new(),
            period_end: now + first_period,
            local_health: 0,
        }
    }

    /// Processes one input and appends the effects to `out`.
    pub fn step(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        match input {
            Input::SetMembers { members } => self.on_set_members(now, members),
            Input::SetPhiThreshold { threshold } => {
                self.phi_threshold = Some(threshold);
                self.restart_phi_deadlines(now);
            }
            Input::Message { from, message } => self.on_message(now, from, message, out),
            Input::Tick => self.on_tick(now, out),
        }
        assert!(
            self.local_health <= MAX_LOCAL_HEALTH && self.indirect.len() <= MAX_INDIRECT,
            "bounds are kept"
        );
    }

    /// When to send the next [`Input::Tick`].
    #[must_use]
    pub fn next_deadline(&self) -> Time {
        let indirect = self.probe.as_ref().and_then(|probe| probe.indirect_at);
        let nack = self.indirect.front().map(|probe| probe.nack_at);
        [indirect, nack, self.phi_suspects.next_deadline()]
            .into_iter()
            .flatten()
            .fold(self.period_end, Time::min)
    }

    #[must_use]
    pub fn state(&self, id: NodeId) -> MemberState {
        match self.members.get(id).state {
            MemberState::Alive if self.phi_suspects.contains(id) => MemberState::Suspect,
            state => state,
        }
    }

    /// How long ago the last message of this member arrived.
    #[must_use]
    pub fn silence(&self, now: Time, id: NodeId) -> Duration {
        self.arrivals.silence(now, id)
    }

    /// Thousandths of φ, which grows with the silence of a member: at 2,000, a running member is
    /// silent this long with a probability of 1 %. With n members, messages of one of them come
    /// every n ÷ 2 periods on average, so `state` usually reacts earlier.
    #[must_use]
    pub fn phi_thousandths(&self, now: Time, id: NodeId) -> u64 {
        self.arrivals.phi_thousandths(now, id)
    }

    /// Lifeguard's local health score, from 0 (healthy) to [`MAX_LOCAL_HEALTH`]. The member probes
    /// that much slower.
    #[must_use]
    pub fn local_health(&self) -> u32 {
        self.local_health
    }

    /// Checks what is too slow to check in every step.
    ///
    /// # Panics
    /// If an invariant is broken.
    pub fn check_invariants(&self) {
        self.members.check_invariants();
        self.phi_suspects.check_invariants();
        assert_eq!(self.state(self.id), MemberState::Alive, "no member doubts that it is alive");
    }

    fn on_set_members(&mut self, now: Time, members: Arc<[NodeId]>) {
        // Each member sends one `Ping` and about one `Ack` per period, each to any other.
        self.arrivals.reset(now, PERIOD * (members.len().max(2) as u32 - 1) / 2);
        self.members.set(members);
        self.round = Round::default();
        self.phi_suspects.retain(|id| self.members.contains(id));
        self.restart_phi_deadlines(now);
    }

    fn on_message(&mut self, now: Time, from: NodeId, message: Message, out: &mut Vec<Effect>) {
        if self.members.contains(from) {
            self.arrivals.record(now, from);
            self.on_sign_of_life(now, from, out);
        }
        for update in message.updates {
            self.learn(now, update, out);
        }
        match message.kind {
            Kind::Ping => self.send(from, Kind::Ack, message.number, out),
            Kind::Ack => self.on_ack(now, message.number, out),
            Kind::PingReq { target } => self.on_ping_req(now, from, target, message.number, out),
            Kind::Nack => {
                if let Some(probe) =
                    self.probe.as_mut().filter(|probe| probe.number == message.number)
                {
                    probe.blame = probe.blame.saturating_sub(1);
                }
            }
        }
    }

    fn on_ack(&mut self, now: Time, number: u32, out: &mut Vec<Effect>) {
        if let Some(probe) = self.probe.take_if(|probe| probe.number == number) {
            // The response may have come through a helper. A broken link must not keep a member a
            // suspect.
            self.on_sign_of_life(now, probe.target, out);
            self.local_health = self.local_health.saturating_sub(1);
        } else if let Some(at) = self.indirect.iter().position(|probe| probe.number == number)
            && let Some(probe) = self.indirect.remove(at)
        {
            self.send(probe.requester, Kind::Ack, probe.request, out);
        }
    }

    fn on_ping_req(
        &mut self,
        now: Time,
        from: NodeId,
        target: NodeId,
        request: u32,
        out: &mut Vec<Effect>,
    ) {
        if self.indirect.len() == MAX_INDIRECT
            || !self.members.contains(target)
            || target == self.id
        {
            return;
        }
        let number = self.next_number();
        self.indirect.push_back(IndirectProbe {
            number,
            requester: from,
            request,
            nack_at: now + NACK_TIMEOUT,
        });
        self.send(target, Kind::Ping, number, out);
    }

    fn on_tick(&mut self, now: Time, out: &mut Vec<Effect>) {
        self.suspect_by_phi(now, out);
        while let Some(probe) = self.indirect.front().filter(|probe| now >= probe.nack_at) {
            let requester = probe.requester;
            let request = probe.request;
            self.indirect.pop_front();
            self.send(requester, Kind::Nack, request, out);
        }
        if now >= self.period_end {
            self.end_period(now, out);
            self.begin_period(now, out);
        } else if self
            .probe
            .as_ref()
            .and_then(|probe| probe.indirect_at)
            .is_some_and(|at| now >= at)
        {
            self.probe_indirectly(out);
        }
    }

    fn suspect_by_phi(&mut self, now: Time, out: &mut Vec<Effect>) {
        if now >= self.next_deadline() + PERIOD {
            // This process was paused, so the silence says nothing about the others.
            self.restart_phi_deadlines(now);
        }
        while let Some(id) = self.phi_suspects.suspect_next(now) {
            if self.members.get(id).state == MemberState::Alive {
                out.push(Effect::Changed { id, state: MemberState::Suspect });
            }
        }
    }

    fn on_sign_of_life(&mut self, now: Time, id: NodeId, out: &mut Vec<Effect>) {
        let before = self.state(id);
        self.restart_phi_deadline(now, id);
        self.report_change(id, before, out);
    }

    /// Counts the silence of all members from now on. Suspects stay suspects.
    fn restart_phi_deadlines(&mut self, now: Time) {
        if self.phi_threshold.is_none() {
            return;
        }
        for id in self.members.ids().to_vec() {
            if !self.phi_suspects.contains(id) {
                self.restart_phi_deadline(now, id);
            }
        }
    }

    fn restart_phi_deadline(&mut self, now: Time, id: NodeId) {
        if let Some(threshold) = self.phi_threshold
            && id != self.id
            && self.members.contains(id)
        {
            self.phi_suspects
                .trust_until(id, now + self.arrivals.silence_above(id, threshold.thousandths()));
        }
    }

    fn report_change(&self, id: NodeId, before: MemberState, out: &mut Vec<Effect>) {
        let state = self.state(id);
        if state != before {
            out.push(Effect::Changed { id, state });
        }
    }

    fn end_period(&mut self, now: Time, out: &mut Vec<Effect>) {
        let delay = now.since(self.period_end);
        if delay >= PERIOD {
            // This process was paused: responses and refutations may still be unread.
            self.probe = None;
            self.members.postpone_expiry(delay);
            self.worsen_local_health(1);
        }
        if let Some(probe) = self.probe.take()
            && self.state(probe.target) != MemberState::Dead
        {
            self.worsen_local_health(probe.blame);
            let is_expired = self.members.expired(now, PERIOD).contains(&probe.target);
            let state = if is_expired { MemberState::Dead } else { MemberState::Suspect };
            let target = self.members.get(probe.target);
            self.learn(now, Update { state, by: self.id, ..target }, out);
        }
    }

    /// Probes the next member. Dead members are probed, too: a response brings them back.
    fn begin_period(&mut self, now: Time, out: &mut Vec<Effect>) {
        let slowdown = 1 + self.local_health;
        self.period_end = now + PERIOD * slowdown;
        let Some(target) = self.next_target() else { return };
        let number = self.next_number();
        let indirect_at =
            (self.state(target) != MemberState::Dead).then(|| now + PROBE_TIMEOUT * slowdown);
        self.probe = Some(Probe { target, number, indirect_at, blame: 1 });
        self.send(target, Kind::Ping, number, out);
    }

    /// A suspect whose time to refute ends with this period, or else the next member of the round.
    /// So a member is declared dead only by one whose probe of it has just failed, and a lost
    /// refutation does no harm.
    fn next_target(&mut self) -> Option<NodeId> {
        let expiring = self.members.expired(self.period_end, PERIOD);
        if !expiring.is_empty() {
            // All observers together check all suspects.
            return Some(expiring[self.rng.below(expiring.len() as u64) as usize]);
        }
        let ids = self.members.ids();
        let next_other =
            |round: &mut Round| round.map(|index| ids[index]).find(|id| *id != self.id);
        next_other(&mut self.round).or_else(|| {
            self.round = Round::new(ids.len(), &mut self.rng);
            next_other(&mut self.round)
        })
    }

    fn probe_indirectly(&mut self, out: &mut Vec<Effect>) {
        let Some(probe) = &mut self.probe else { return };
        let target = probe.target;
        let number = probe.number;
        let everybody = Round::new(self.members.ids().len(), &mut self.rng)
            .map(|index| self.members.ids()[index]);
        let can_help = |id: &NodeId| {
            *id != self.id && *id != target && self.members.get(*id).state == MemberState::Alive
        };
        let helpers: Vec<NodeId> = everybody.filter(can_help).take(INDIRECT_PROBES).collect();
        probe.indirect_at = None;
        // Each of them sends at least a `Nack`, unless the fault is here.
        probe.blame = helpers.len().max(1) as u32;
        for helper in helpers {
            self.send(helper, Kind::PingReq { target }, number, out);
        }
    }

    fn learn(&mut self, now: Time, update: Update, out: &mut Vec<Effect>) {
        if update.id != self.id {
            let before = self.state(update.id);
            if self.members.apply(now, update) && update.state == MemberState::Alive {
                // A refutation comes from the member itself, whoever passes it on.
                self.restart_phi_deadline(now, update.id);
            }
            self.report_change(update.id, before, out);
        } else if update.state != MemberState::Alive {
            self.refute(update.incarnation);
        }
    }

    /// Refutes the claim that this member does not respond.
    fn refute(&mut self, incarnation: u32) {
        let mut own = self.members.get(self.id);
        if incarnation >= own.incarnation {
            own.incarnation = incarnation.saturating_add(1);
            self.worsen_local_health(1);
        }
        self.members.spread(own);
    }

    fn worsen_local_health(&mut self, by: u32) {
        self.local_health = (self.local_health + by).min(MAX_LOCAL_HEALTH);
    }

    fn next_number(&mut self) -> u32 {
        self.last_number = self.last_number.wrapping_add(1);
        self.last_number
    }

    fn send(&mut self, to: NodeId, kind: Kind, number: u32, out: &mut Vec<Effect>) {
        let updates = self.members.updates_for(to);
        out.push(Effect::Send { to, message: Message { kind, number, updates } });
    }
}

#[cfg(test)]
mod tests {
    use super::{Detector, Effect, Input, MAX_INDIRECT, NACK_TIMEOUT};
    use crate::failure_detector::message::{Kind, MemberState, Message, Update};
    use quorate_types::{NodeId, Time};

    const OWN: NodeId = NodeId(1);

    fn detector() -> Detector {
        let mut detector = Detector::new(OWN, Time(0), 1);
        let members = (1..=5).map(NodeId).collect();
        detector.step(Time(0), Input::SetMembers { members }, &mut Vec::new());
        detector
    }

    /// The messages that the detector sends when member `from` sends it a message.
    fn responses_to(
        detector: &mut Detector,
        from: u64,
        kind: Kind,
        number: u32,
        updates: &[Update],
    ) -> Vec<(NodeId, Message)> {
        let message = Message { kind, number, updates: updates.to_vec() };
        let mut out = Vec::new();
        detector.step(Time(0), Input::Message { from: NodeId(from), message }, &mut out);
        sent(out)
    }

    fn sent(out: Vec<Effect>) -> Vec<(NodeId, Message)> {
        let message = |effect| match effect {
            Effect::Send { to, message } => Some((to, message)),
            Effect::Changed { .. } => None,
        };
        out.into_iter().filter_map(message).collect()
    }

    #[test]
    fn a_suspected_member_refutes_in_its_response() {
        let mut detector = detector();
        let update = |incarnation, state, by| Update { id: OWN, incarnation, state, by };
        for (accusation, refutation) in [(0, 1), (0, 1), (5, 6)] {
            let accusation = update(accusation, MemberState::Suspect, NodeId(3));
            let responses = responses_to(&mut detector, 2, Kind::Ping, 7, &[accusation]);
            let message = Message {
                kind: Kind::Ack,
                number: 7,
                updates: vec![update(refutation, MemberState::Alive, OWN)],
            };
            assert_eq!(responses, [(NodeId(2), message)]);
        }
        // An accusation that was refuted before says nothing about this member's health.
        assert_eq!(detector.local_health(), 2);
    }

    #[test]
    fn a_probe_for_another_member_ends_with_one_response() {
        let mut detector = detector();
        let kind = Kind::PingReq { target: NodeId(3) };
        let pings = responses_to(&mut detector, 2, kind, 7, &[]);
        let (to, ping) = &pings[0];
        assert_eq!((*to, ping.kind), (NodeId(3), Kind::Ping));
        let ack = Message { kind: Kind::Ack, number: 7, updates: vec![] };
        assert_eq!(responses_to(&mut detector, 3, Kind::Ack, ping.number, &[]), [(NodeId(2), ack)]);
        assert_eq!(responses_to(&mut detector, 3, Kind::Ack, ping.number, &[]), []);
    }

    #[test]
    fn probes_for_others_are_bounded() {
        let mut detector = detector();
        let kind = Kind::PingReq { target: NodeId(3) };
        let pings = (0..100).map(|number| responses_to(&mut detector, 2, kind, number, &[]).len());
        assert_eq!(pings.sum::<usize>(), MAX_INDIRECT);
        let mut out = Vec::new();
        detector.step(Time(0) + NACK_TIMEOUT, Input::Tick, &mut out);
        let nacks = sent(out)
            .into_iter()
            .filter(|(to, message)| *to == NodeId(2) && message.kind == Kind::Nack);
        assert_eq!(nacks.count(), MAX_INDIRECT);
    }
}
