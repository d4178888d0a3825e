//! The cores of a node, ready to run.

use quorate_node::declaration::Keyspace;
use quorate_node::{Group, Machine, Replica};

pub struct OpenedGroup {
    pub keyspace: Keyspace,
    pub group: Group,
    pub machine: Machine,
}

pub struct OpenedReplica {
    pub keyspace: Keyspace,
    pub replica: Replica,
}
