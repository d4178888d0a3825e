//! All hosts of a run.

use crate::scenario::Scenario;
use crate::world::nodes::host::Host;
use crate::world::nodes::running::Running;
use quorate_consensus::raft::Role;
use quorate_types::{GroupId, NodeId};
use std::ops::{Index, IndexMut};

/// By node id. A list, because every step looks them up many times.
pub struct Hosts(Vec<Host>);

impl Hosts {
    #[must_use]
    pub fn get(&self, id: NodeId) -> Option<&Host> {
        self.0.get((id.0 as usize).checked_sub(1)?)
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Host> {
        self.0.iter()
    }

    #[must_use]
    pub fn ids(&self) -> Vec<NodeId> {
        self.0.iter().map(|host| host.id).collect()
    }

    /// `None` if the node is down.
    #[must_use]
    pub fn running(&self, id: NodeId) -> Option<&Running> {
        self.get(id)?.running.as_ref()
    }

    #[must_use]
    pub fn is_up(&self, id: NodeId) -> bool {
        self.get(id).is_some_and(Host::is_up)
    }

    #[must_use]
    pub fn is_paused(&self, id: NodeId) -> bool {
        self.get(id).is_some_and(Host::is_paused)
    }

    /// The nodes that must work in phase two, without those that never return.
    #[must_use]
    pub fn core(&self, scenario: &Scenario) -> Vec<NodeId> {
        let core = scenario.core.iter().map(|id| NodeId(*id));
        core.filter(|id| self.get(*id).is_some_and(Host::can_return)).collect()
    }

    #[must_use]
    pub fn is_majority(&self, nodes: &[NodeId]) -> bool {
        2 * nodes.len() > self.0.len()
    }

    /// The leader of a group. If several nodes consider themselves leader, the one with the highest
    /// term.
    #[must_use]
    pub fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        let leaders = self.0.iter().filter_map(|host| {
            let raft = host.running.as_ref()?.group(group)?.raft();
            (raft.role() == Role::Leader).then_some((raft.term(), host.id))
        });
        leaders.max().map(|(_, id)| id)
    }
}

impl FromIterator<Host> for Hosts {
    fn from_iter<I: IntoIterator<Item = Host>>(hosts: I) -> Self {
        Hosts(hosts.into_iter().collect())
    }
}

impl Index<&NodeId> for Hosts {
    type Output = Host;

    fn index(&self, id: &NodeId) -> &Host {
        self.get(*id).expect("hosts are never removed")
    }
}

impl IndexMut<&NodeId> for Hosts {
    fn index_mut(&mut self, id: &NodeId) -> &mut Host {
        self.0.get_mut(id.0 as usize - 1).expect("hosts are never removed")
    }
}
