//! The invariants that must hold after each step.

use super::super::state::Registers;
use super::World;
use quorate_types::{NodeId, ReplicaId};

impl World {
    /// A replica does not serve sessions that have seen more than it has, as long as another
    /// replica of the same set has it.
    fn check_sessions(&self, node: NodeId) {
        let core = &self.members[&node].core;
        for other in
            self.members.values().map(|member| &member.core).filter(|other| other.has_data())
        {
            let seen = other.spreading_version();
            if other.replicas() == core.replicas() && core.covers(&seen) {
                let lacks = |(replica, sequence): &(ReplicaId, u64)| {
                    replica.node.0 > 0 && core.version().get(*replica).unwrap_or(0) < *sequence
                };
                let missing = seen.iter().find(lacks);
                assert_eq!(
                    missing,
                    None,
                    "{node} serves a session of {}, but has {}",
                    other.replica(),
                    core.version()
                );
            }
        }
    }

    /// A replica has no effect without its causes, and its state is the merge of its updates.
    pub(super) fn check(&self, node: NodeId) {
        let member = &self.members[&node];
        assert!(
            self.has_reverted || !member.core.is_outdated(),
            "{node} discards a state that lacks nothing"
        );
        if !member.core.has_data() {
            return;
        }
        let version = member.core.version();
        let mut merged = Registers::default();
        for (dot, (update, causes)) in
            self.history.iter().filter(|(dot, _)| version.contains(**dot))
        {
            assert!(
                version.includes(causes),
                "{node} has {dot} without its causes {causes}: {version}"
            );
            merged.apply(update);
        }
        if !self.has_reverted {
            self.check_sessions(node);
        }
        let visible = member.state.visible();
        let expected = merged.visible();
        assert_eq!(visible, expected, "{node} does not show what {version} comes to");
    }
}
