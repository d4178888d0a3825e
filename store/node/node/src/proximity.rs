//! Which replica is the nearest one. This is advice: no guarantee depends on it.

use quorate_membership::ClusterMetadata;
use quorate_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The round trip to each member, in coarse steps, so that it rarely changes. Members that are
/// missing have 0.
pub type Distances = BTreeMap<NodeId, u32>;

#[derive(Default)]
pub(crate) struct Proximity {
    in_other_regions: BTreeSet<NodeId>,
    distances: Arc<Distances>,
}

impl Proximity {
    /// Records the regions of the `replicas`.
    pub fn set_regions(
        &mut self,
        list: &ClusterMetadata,
        me: NodeId,
        replicas: impl Iterator<Item = NodeId>,
    ) {
        let region = list.present.get(&me).map(|member| &member.region);
        let others = replicas
            .filter_map(|id| list.present.get(&id))
            .filter(|member| Some(&member.region) != region);
        self.in_other_regions = others.map(|member| member.id).collect();
    }

    pub fn set_distances(&mut self, distances: Arc<Distances>) {
        self.distances = distances;
    }

    /// Less for a nearer node. The region counts first.
    pub fn distance(&self, node: NodeId) -> (bool, u32) {
        (self.in_other_regions.contains(&node), self.distances.get(&node).copied().unwrap_or(0))
    }
}
