//! Which other members respond: the failure detector, driven by the executor of the default keyspace.
//!
//! **Invariant:** the result is advice. No guarantee depends on it.

use quorate_membership::failure_detector::{Detector, Effect, Input, MemberState, Message, PhiThreshold};
use quorate_types::{CollectMap, NodeId, Time};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The health of another member, as this node sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemberHealth {
    pub state: MemberState,
    /// The suspicion level: [`Detector::phi_thousandths`].
    pub phi_thousandths: u64,
    /// How long ago its last message arrived.
    pub silence: Duration,
}

/// Runs the failure detector of this node.
pub struct HealthMonitor {
    me: NodeId,
    detector: Detector,
    members: Arc<[NodeId]>,
    effects: Vec<Effect>,
}

impl HealthMonitor {
    /// Knows no members yet. The seed must differ between nodes and starts: responses to an earlier process must not
    /// count.
    pub fn new(me: NodeId, now: Time, seed: u64, phi_threshold: Option<PhiThreshold>) -> HealthMonitor {
        let mut detector = Detector::new(me, now, seed);
        let mut effects = Vec::new();
        if let Some(threshold) = phi_threshold {
            detector.step(now, Input::SetPhiThreshold { threshold }, &mut effects);
        }
        let members = Arc::from([]);
        HealthMonitor { me, detector, members, effects }
    }

    /// When [`HealthMonitor::tick`] must be called.
    pub fn next_deadline(&self) -> Time {
        self.detector.next_deadline()
    }

    /// The members of the cluster, this node included.
    pub fn set_members(&mut self, now: Time, ids: impl IntoIterator<Item = NodeId>) {
        let mut ids: Vec<NodeId> = ids.into_iter().collect();
        ids.sort_unstable();
        if ids[..] != self.members[..] {
            self.members = ids.into();
            let members = self.members.clone();
            self.detector.step(now, Input::SetMembers { members }, &mut self.effects);
        }
    }

    pub fn on_message(&mut self, now: Time, from: NodeId, message: Message) {
        self.detector.step(now, Input::Message { from, message }, &mut self.effects);
    }

    pub fn tick(&mut self, now: Time) {
        if self.detector.next_deadline() <= now {
            self.detector.step(now, Input::Tick, &mut self.effects);
        }
    }

    /// Takes the messages that must be sent.
    pub fn unsent(&mut self) -> Vec<(NodeId, Message)> {
        let mut messages = Vec::new();
        for effect in self.effects.drain(..) {
            match effect {
                Effect::Send { to, message } => messages.push((to, message)),
                Effect::Changed { id, state: MemberState::Alive } => {
                    tracing::info!(member = %id, "a member responds again");
                }
                Effect::Changed { id, state } => {
                    // In the log, "dead" is the mark that begins a repair.
                    let confirmed = state == MemberState::Dead;
                    tracing::info!(member = %id, confirmed, "a member does not respond");
                }
            }
        }
        messages
    }

    /// The health of each other member.
    pub fn health(&self, now: Time) -> BTreeMap<NodeId, MemberHealth> {
        let health = |id: NodeId| MemberHealth {
            state: self.detector.state(id),
            phi_thousandths: self.detector.phi_thousandths(now, id),
            silence: self.detector.silence(now, id),
        };
        self.members.iter().filter(|id| **id != self.me).map(|id| (*id, health(*id))).collect_map()
    }
}

#[cfg(test)]
mod tests {
    use super::HealthMonitor;
    use quorate_membership::failure_detector::{MemberState, PhiThreshold};
    use quorate_types::{NodeId, Time};
    use std::time::Duration;

    #[test]
    fn a_threshold_suspects_members_that_no_probe_has_reached() {
        let suspects_all = |threshold| {
            let mut node = HealthMonitor::new(NodeId(1), Time(0), 1, threshold);
            node.set_members(Time(0), (1..=7).map(NodeId));
            (0..5_000).step_by(10).for_each(|ms| node.tick(Time::from_millis(ms)));
            node.health(Time::from_millis(5_000)).values().all(|health| health.state != MemberState::Alive)
        };
        assert!(suspects_all(PhiThreshold::from_thousandths(1_000)));
        assert!(!suspects_all(None));
    }

    #[test]
    fn a_silent_member_is_suspected_and_one_that_responds_is_not() {
        let ids = [3, 1, 2].map(NodeId);
        let mut nodes = [1, 2].map(|id| HealthMonitor::new(NodeId(id), Time(0), id, None));
        nodes.iter_mut().for_each(|node| node.set_members(Time(0), ids));
        for ms in (0..3_000).step_by(10) {
            let now = Time(0) + Duration::from_millis(ms);
            for from in 0..2 {
                nodes[from].tick(now);
                for (to, message) in nodes[from].unsent() {
                    let receiver = nodes.iter_mut().find(|node| node.me == to);
                    receiver
                        .into_iter()
                        .for_each(|node| node.on_message(now, NodeId(from as u64 + 1), message.clone()));
                }
            }
        }
        let health = nodes[0].health(Time(0) + Duration::from_secs(3));
        assert_eq!(health.keys().copied().collect::<Vec<_>>(), [2, 3].map(NodeId));
        assert_eq!(health[&NodeId(2)].state, MemberState::Alive);
        assert_ne!(health[&NodeId(3)].state, MemberState::Alive);
        assert!(health[&NodeId(3)].phi_thousandths > health[&NodeId(2)].phi_thousandths);
    }
}
