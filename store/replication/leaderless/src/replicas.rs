//! The nodes that store the data, and how that set changes.
//!
//! Problem: when nodes join or leave, their data must move first, and no acknowledged write may get
//! lost meanwhile. Idea: the member list, outside this protocol, has one [`Placement`] for each set
//! of data. First the new nodes copy the data, in addition to the old ones, so that no write waits
//! for a copy on a node without data. Then the old and the new nodes both count. The old ones are
//! dropped when the new ones report that they have everything.
//!
//! **Invariant:** each change has a later epoch, and a node that leaves comes back as a new replica
//! without data.

use quorate_types::{NodeId, bug};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A version of the set of replicas.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct Epoch(pub u64);

/// Nodes that store the data, each with the epoch in which it started without data.
pub type Members = BTreeMap<NodeId, Epoch>;

/// The nodes that store the data. While data moves, there are two sets, and copies and responses
/// are needed in each of them.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Replicas {
    pub epoch: Epoch,
    /// The nodes that have all data. Empty if the replicas are not known yet.
    pub current: Members,
    /// The nodes that will have it. Equal to `current` if no data moves.
    pub next: Members,
    /// Nodes of `current` that have left the cluster for good, so that nobody waits for them for
    /// long.
    pub removed: BTreeSet<NodeId>,
}

impl Replicas {
    /// Replicas that start together and never change.
    pub fn fixed(nodes: impl IntoIterator<Item = NodeId>) -> Self {
        let current: Members = nodes.into_iter().map(|node| (node, Epoch(0))).collect();
        Replicas { next: current.clone(), current, ..Replicas::default() }
    }

    /// Whether the replicas are known. A new node learns them from the list.
    #[must_use]
    pub fn is_known(&self) -> bool {
        !self.current.is_empty()
    }

    /// Whether data moves.
    #[must_use]
    pub fn is_moving(&self) -> bool {
        self.current != self.next
    }

    /// Whether the change only removes replicas.
    #[must_use]
    pub fn is_shrinking(&self) -> bool {
        self.is_moving() && self.next.keys().all(|node| self.current.contains_key(node))
    }

    /// All nodes of both sets.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        let joining = self.next.keys().filter(|node| !self.current.contains_key(node));
        self.current.keys().chain(joining).copied()
    }

    /// The epoch in which `node` started without data; `None` if it is in neither set.
    #[must_use]
    pub fn since(&self, node: NodeId) -> Option<Epoch> {
        self.current.get(&node).or_else(|| self.next.get(&node)).copied()
    }

    /// Whether the old set can only be dropped after a report of `node`. New replicas must report.
    /// If there are none, any replica that stays can.
    pub(crate) fn must_report(&self, node: NodeId) -> bool {
        let is_new = !self.current.contains_key(&node);
        self.is_moving() && self.next.contains_key(&node) && (is_new || self.is_shrinking())
    }

    /// Whether `counts` is true for enough nodes of each set. `needed` returns how many nodes of a
    /// set are enough.
    pub fn has_quorum(
        &self,
        needed: impl Fn(&Members) -> usize,
        counts: impl Fn(NodeId) -> bool,
    ) -> bool {
        let is_enough = |set: &Members| {
            set.keys().filter(|node| counts(**node)).count() >= needed(set).min(set.len())
        };
        bug!(OLD_SET_IGNORED, return is_enough(&self.next));
        is_enough(&self.current) && is_enough(&self.next)
    }
}

/// The replicas of one set of data in the list that all nodes agree on.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Placement {
    pub replicas: Replicas,
    /// The nodes that should eventually store the data. `replicas.next` also has the old ones until
    /// the new ones have copied it.
    pub target: BTreeSet<NodeId>,
    /// The nodes that have reported their arrival in this epoch.
    pub arrived: BTreeSet<NodeId>,
    /// The replication factor. `None`: all nodes store the data.
    pub replication_factor: Option<u8>,
}

impl Placement {
    /// The data starts on these nodes.
    #[must_use]
    pub fn new(nodes: impl IntoIterator<Item = NodeId>) -> Placement {
        let target: BTreeSet<NodeId> = nodes.into_iter().collect();
        Placement {
            replicas: Replicas::fixed(target.iter().copied()),
            target,
            ..Placement::default()
        }
    }

    /// All data is lost. Starts again on `nodes`, empty.
    pub fn start_anew(&mut self, nodes: BTreeSet<NodeId>) {
        let epoch = Epoch(self.replicas.epoch.0 + 1);
        let current: Members = nodes.iter().map(|node| (*node, epoch)).collect();
        self.replicas =
            Replicas { epoch, next: current.clone(), current, removed: BTreeSet::new() };
        self.target = nodes;
        self.arrived.clear();
    }

    /// From now on, the data should be on `nodes`. `is_removed` is true for nodes that have left
    /// the cluster for good.
    pub fn move_to(&mut self, nodes: &BTreeSet<NodeId>, is_removed: impl Fn(NodeId) -> bool) {
        let current = &self.replicas.current;
        let removed = current.keys().copied().filter(|node| is_removed(*node)).collect();
        if *nodes == self.target && removed == self.replicas.removed {
            return;
        }
        self.target.clone_from(nodes);
        let has_new = nodes.iter().any(|node| !current.contains_key(node));
        let copying_from = current.keys().copied().filter(|_| has_new);
        self.change(nodes.iter().copied().chain(copying_from).collect(), removed);
    }

    fn change(&mut self, next: BTreeSet<NodeId>, removed: BTreeSet<NodeId>) {
        let before = &self.replicas;
        let epoch = Epoch(before.epoch.0 + 1);
        let next: Members =
            next.into_iter().map(|node| (node, before.since(node).unwrap_or(epoch))).collect();
        if next != before.next || removed != before.removed {
            let current = before.current.clone();
            self.replicas = Replicas { epoch, current, next, removed };
            self.arrived.clear();
        }
    }

    /// `node` has reported [`crate::Effect::Arrived`]. After the last report, either the copying is
    /// complete, or the old set is dropped. Late reports change nothing.
    pub fn on_arrived(&mut self, node: NodeId, epoch: Epoch) {
        if epoch != self.replicas.epoch || !self.replicas.must_report(node) {
            return;
        }
        self.arrived.insert(node);
        let Replicas { current, next, .. } = &self.replicas;
        if !next.keys().all(|node| current.contains_key(node) || self.arrived.contains(node)) {
            return;
        }
        if next.keys().eq(&self.target) {
            let epoch = Epoch(epoch.0 + 1);
            let next = next.clone();
            self.replicas =
                Replicas { epoch, current: next.clone(), next, removed: BTreeSet::new() };
            self.arrived.clear();
        } else {
            self.change(self.target.clone(), self.replicas.removed.clone());
        }
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::{Epoch, Placement};
    use quorate_types::NodeId;
    use std::collections::BTreeSet;

    fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn the_old_set_counts_until_the_new_replicas_have_arrived() {
        let mut placement = Placement::new(nodes(&[1, 2, 3]));
        let check = |placement: &Placement, epoch, current: &[u64], next: &[u64]| {
            let replicas = &placement.replicas;
            assert_eq!(replicas.epoch, Epoch(epoch));
            assert!(
                replicas.current.keys().eq(&nodes(current))
                    && replicas.next.keys().eq(&nodes(next))
            );
        };
        placement.move_to(&nodes(&[1, 2, 3]), |_| false);
        check(&placement, 0, &[1, 2, 3], &[1, 2, 3]);
        placement.move_to(&nodes(&[1, 2, 4, 5]), |node| node == NodeId(3));
        assert_eq!(placement.replicas.removed, nodes(&[3]));
        placement.on_arrived(NodeId(4), Epoch(1));
        placement.on_arrived(NodeId(5), Epoch(0));
        placement.on_arrived(NodeId(1), Epoch(1));
        check(&placement, 1, &[1, 2, 3], &[1, 2, 3, 4, 5]);
        placement.on_arrived(NodeId(5), Epoch(1));
        check(&placement, 2, &[1, 2, 3], &[1, 2, 4, 5]);
        placement.move_to(&nodes(&[1, 2, 4, 5]), |node| node == NodeId(3));
        check(&placement, 2, &[1, 2, 3], &[1, 2, 4, 5]);
        placement.on_arrived(NodeId(4), Epoch(2));
        placement.on_arrived(NodeId(5), Epoch(2));
        check(&placement, 3, &[1, 2, 4, 5], &[1, 2, 4, 5]);
        assert_eq!(placement.replicas.since(NodeId(4)), Some(Epoch(1)));
        placement.start_anew(nodes(&[1, 6]));
        check(&placement, 4, &[1, 6], &[1, 6]);
        assert_eq!(
            placement.replicas.since(NodeId(1)),
            Some(Epoch(4)),
            "what it has does not count"
        );
    }

    #[test]
    fn a_smaller_set_is_confirmed_by_a_replica_that_stays() {
        let mut placement = Placement::new(nodes(&[1, 2, 3]));
        placement.move_to(&nodes(&[1, 2]), |_| true);
        placement.on_arrived(NodeId(3), Epoch(1));
        assert!(placement.replicas.is_moving(), "3 leaves");
        placement.on_arrived(NodeId(2), Epoch(1));
        assert!(!placement.replicas.is_moving());
    }
}
