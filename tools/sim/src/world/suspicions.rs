//! The failure detector of a node. As in the driver, the node's shards get its results at an interval.

use quorate_membership::Members;
use quorate_membership::failure_detector::{Detector, Effect, Input, MemberState, Message};
use quorate_types::{NodeId, Time};
use std::collections::BTreeSet;
use std::sync::Arc;

pub struct Suspicions {
    me: NodeId,
    detector: Detector,
    members: Arc<[NodeId]>,
    /// The suspected members that the shards know.
    reported: Arc<BTreeSet<NodeId>>,
}

impl Suspicions {
    #[must_use]
    pub fn new(me: NodeId, now: Time, seed: u64) -> Suspicions {
        let detector = Detector::new(me, now, seed);
        Suspicions { me, detector, members: Arc::from([]), reported: Arc::default() }
    }

    /// Returns the messages to send.
    pub fn on_message(&mut self, now: Time, from: NodeId, message: Message) -> Vec<(NodeId, Message)> {
        self.step(now, [Input::Message { from, message }])
    }

    /// Passes on the time and the members. Returns the messages to send.
    pub fn poll(&mut self, now: Time, list: &Members) -> Vec<(NodeId, Message)> {
        let members: Arc<[NodeId]> = list.present.keys().copied().collect();
        let has_changed = std::mem::replace(&mut self.members, members.clone()) != members;
        self.step(now, has_changed.then_some(Input::SetMembers { members }).into_iter().chain([Input::Tick]))
    }

    #[must_use]
    pub fn suspected(&self) -> &BTreeSet<NodeId> {
        &self.reported
    }

    /// The suspected members, if they have changed since the last call.
    pub fn take_changed(&mut self) -> Option<Arc<BTreeSet<NodeId>>> {
        let is_suspected = |id: &NodeId| *id != self.me && self.detector.state(*id) != MemberState::Alive;
        let suspected: Arc<BTreeSet<NodeId>> =
            Arc::new(self.members.iter().copied().filter(is_suspected).collect());
        (std::mem::replace(&mut self.reported, suspected.clone()) != suspected).then_some(suspected)
    }

    fn step(&mut self, now: Time, inputs: impl IntoIterator<Item = Input>) -> Vec<(NodeId, Message)> {
        let mut effects = Vec::new();
        inputs.into_iter().for_each(|input| self.detector.step(now, input, &mut effects));
        let message = |effect| match effect {
            Effect::Send { to, message } => Some((to, message)),
            Effect::Changed { .. } => None,
        };
        effects.into_iter().filter_map(message).collect()
    }
}
