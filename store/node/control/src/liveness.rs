//! Which members respond. Every decision of the control plane uses this one definition.

use quorate_types::NodeId;
use std::collections::BTreeSet;

/// The members that respond, from the view of one node. It is advice: no guarantee depends on it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Liveness {
    responding: BTreeSet<NodeId>,
}

impl Liveness {
    /// A member responds if `me` is connected with it, and its failure detector does not suspect
    /// it. Neither is enough: the connection to a paused machine stays open, and the detector needs
    /// a moment to notice a crash.
    #[must_use]
    pub fn new(me: NodeId, connected: &BTreeSet<NodeId>, suspected: &BTreeSet<NodeId>) -> Liveness {
        Liveness { responding: connected.difference(suspected).copied().chain([me]).collect() }
    }

    #[must_use]
    pub fn responds(&self, id: NodeId) -> bool {
        self.responding.contains(&id)
    }
}
