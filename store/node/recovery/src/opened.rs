//! The cores of a node, ready to run.

use crate::{Bootstrap, Log};
use quorate_node::declaration::{DEFAULT_GROUP, Keyspace};
use quorate_node::{Group, Machine, Replica};
use quorate_types::{GroupId, LogIndex, bug};

pub struct Opened {
    /// The Raft groups with their state machines, sorted by keyspace.
    pub groups: Vec<OpenedGroup>,
    /// The replicas of keyspaces without a leader.
    pub replicas: Vec<OpenedReplica>,
    pub log: Log,
    /// Decides whether the node may participate yet. Keeps the directory locked.
    pub bootstrap: Bootstrap,
}

impl Opened {
    /// All groups except that of the default keyspace, each with the declared number of replicas. Their first voters
    /// must be in the list of members, even if a group started from a backup. Otherwise, a later member without data
    /// would start the group again.
    #[must_use]
    pub fn other_groups(&self) -> Vec<(GroupId, Option<u8>)> {
        let is_recorded = |opened: &&OpenedGroup| {
            bug!(RestoredGroupUnrecorded, return opened.group.raft().last_index() == LogIndex(0));
            true
        };
        let others = self.groups.iter().filter(|opened| opened.group.id() != DEFAULT_GROUP);
        let groups = others.filter(is_recorded);
        groups.map(|opened| (opened.group.id(), opened.keyspace.replicas)).collect()
    }

    pub(crate) fn await_first_voters(&mut self) {
        let has_data = |id: &GroupId| {
            let mut all = self.groups.iter().map(|opened| &opened.group);
            all.any(|group| group.id() == *id && group.raft().last_index() > LogIndex(0))
        };
        let groups = self.other_groups().into_iter().map(|(id, _)| id).filter(has_data).collect();
        if let Some(default) = self.groups.iter_mut().find(|opened| opened.group.id() == DEFAULT_GROUP) {
            default.group.await_first_voters(groups);
        }
    }

    /// The shards of keyspaces without a leader whose replicas may have to be recorded, each with the declared number
    /// of replicas.
    #[must_use]
    pub fn new_replicas(&self) -> Vec<(GroupId, Option<u8>)> {
        let is_new = |opened: &&OpenedReplica| {
            opened.keyspace.replicas.is_some() || !opened.replica.core().replicas().is_known()
        };
        let replicas = self.replicas.iter().filter(is_new);
        replicas.map(|opened| (opened.replica.id(), opened.keyspace.replicas)).collect()
    }
}

pub struct OpenedGroup {
    pub keyspace: Keyspace,
    pub group: Group,
    pub machine: Machine,
}

pub struct OpenedReplica {
    pub keyspace: Keyspace,
    pub replica: Replica,
}
