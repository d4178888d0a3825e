//! The members whose φ has exceeded a threshold.
//!
//! Such a suspicion stays on this node. Each node hears from a member at other moments, so if all
//! of them spread their suspicions, a healthy member would have to refute all the time.

use quorate_types::{NodeId, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// The φ above which a member becomes a suspect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PhiThreshold(u32);

impl PhiThreshold {
    /// Below φ = 1, more than a tenth of the usual gaps look suspicious. Above 16, φ adds nothing
    /// to the probes.
    const THOUSANDTHS: RangeInclusive<u32> = 1_000..=16_000;

    /// `None` unless φ is between 1 and 16.
    #[must_use]
    pub fn from_thousandths(thousandths: u32) -> Option<PhiThreshold> {
        PhiThreshold::THOUSANDTHS.contains(&thousandths).then_some(PhiThreshold(thousandths))
    }

    #[must_use]
    pub fn thousandths(self) -> u32 {
        self.0
    }
}

/// **Invariant:** `queue` and `deadlines` have the same pairs, and none for a suspect.
#[derive(Default)]
pub struct PhiSuspects {
    /// When each member becomes a suspect, unless it responds before.
    deadlines: BTreeMap<NodeId, Time>,
    /// Ordered by time, so that no tick has to visit all members.
    queue: BTreeSet<(Time, NodeId)>,
    suspects: BTreeSet<NodeId>,
}

impl PhiSuspects {
    pub fn contains(&self, id: NodeId) -> bool {
        self.suspects.contains(&id)
    }

    pub fn next_deadline(&self) -> Option<Time> {
        self.queue.first().map(|(at, _)| *at)
    }

    /// Ends a suspicion of `id`, and sets the start of the next one.
    pub fn trust_until(&mut self, id: NodeId, deadline: Time) {
        self.suspects.remove(&id);
        if let Some(old) = self.deadlines.insert(id, deadline) {
            self.queue.remove(&(old, id));
        }
        self.queue.insert((deadline, id));
    }

    /// Suspects a member whose deadline has come, and returns it.
    pub fn suspect_next(&mut self, now: Time) -> Option<NodeId> {
        self.next_deadline().filter(|at| *at <= now)?;
        let (_, id) = self.queue.pop_first()?;
        self.deadlines.remove(&id);
        self.suspects.insert(id);
        Some(id)
    }

    pub fn retain(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.deadlines.retain(|id, _| is_member(*id));
        self.queue.retain(|(_, id)| is_member(*id));
        self.suspects.retain(|id| is_member(*id));
    }

    pub fn check_invariants(&self) {
        assert_eq!(self.queue.len(), self.deadlines.len(), "each deadline is queued once");
        assert!(
            self.queue.iter().all(|(at, id)| self.deadlines.get(id) == Some(at)),
            "the queue is current"
        );
        assert!(
            self.suspects.iter().all(|id| !self.deadlines.contains_key(id)),
            "a suspect has no deadline"
        );
    }
}
