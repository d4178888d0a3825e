//! Which leaders and members this node reaches. Clients should leave a node that is cut off from
//! them.

use quorate_driver::{Handle, Keyspace, MemberState, ShardHandle};
use quorate_node::declaration::{DEFAULT_WRITE_QUORUM, Level};
use quorate_types::NodeId;
use std::collections::BTreeSet;

/// This node, and the members that are connected and respond.
pub(super) fn responding(handle: &Handle) -> BTreeSet<NodeId> {
    let mut nodes = handle.connected_members();
    let health = handle.member_health();
    nodes.retain(|id| health.get(id).is_none_or(|health| health.state == MemberState::Alive));
    nodes
}

/// How many shards of a keyspace this node cannot write to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Lost {
    None,
    /// At least one shard, or possibly so.
    Some,
    All,
}

/// Whether clients that write should use another node: this one can write nothing to the keyspace,
/// or it is in a minority and cannot write everything.
pub(super) fn is_cut_off(handle: &Handle, keyspace: &Keyspace) -> bool {
    let members = handle.members().len();
    let responding = responding(handle);
    let lost = match keyspace.level() {
        // With `replicas`, a paused replica forwards its requests.
        Level::Causal | Level::Eventual
            if keyspace.declaration().replicas.is_none()
                && keyspace.replica_status().is_some_and(|replica| replica.is_paused) =>
        {
            Lost::All
        }
        Level::Causal => Lost::None,
        Level::Eventual => {
            let declaration = keyspace.declaration();
            let writes = declaration.writes.unwrap_or(DEFAULT_WRITE_QUORUM).into();
            let replicas = declaration.replicas.map_or(members, usize::from);
            lost_quorums(members, responding.len(), replicas, writes)
        }
        Level::Linearizable | Level::Sequential if handle.is_paused() => Lost::All,
        Level::Linearizable | Level::Sequential => lost_leaders(keyspace, &responding),
    };
    lost == Lost::All || (lost == Lost::Some && 2 * responding.len() < members)
}

fn lost_quorums(members: usize, responding: usize, replicas: usize, writes: usize) -> Lost {
    let replicas = replicas.min(members);
    let silent = members.saturating_sub(responding);
    match writes.min(replicas) {
        needed if responding < needed => Lost::All,
        needed if silent + needed > replicas => Lost::Some,
        _ => Lost::None,
    }
}

fn lost_leaders(keyspace: &Keyspace, responding: &BTreeSet<NodeId>) -> Lost {
    let is_reached = |shard: &ShardHandle| {
        shard.status().borrow().leader.is_some_and(|id| responding.contains(&id))
    };
    match (keyspace.shards().any(is_reached), keyspace.shards().all(is_reached)) {
        (false, _) => Lost::All,
        (true, false) => Lost::Some,
        (true, true) => Lost::None,
    }
}

/// The members that this node does not reach, if it reaches neither a leader of the keyspace nor a
/// majority. Then only they can have a leader.
pub(super) fn beyond_minority(handle: &Handle, keyspace: &Keyspace) -> Option<Vec<NodeId>> {
    let members = handle.members();
    let responding = responding(handle);
    if !keyspace.level().has_leader() || lost_leaders(keyspace, &responding) != Lost::All {
        return None;
    }
    let silent: Vec<NodeId> =
        members.iter().map(|member| member.id).filter(|id| !responding.contains(id)).collect();
    (2 * silent.len() >= members.len()).then_some(silent)
}

#[cfg(test)]
mod tests {
    use super::{Lost, lost_quorums};

    #[test]
    fn a_write_needs_enough_replicas_of_its_shard() {
        // Members, those that respond, `replicas` and `writes`.
        assert_eq!(lost_quorums(1, 1, 3, 2), Lost::None);
        assert_eq!(lost_quorums(3, 1, 3, 1), Lost::None);
        assert_eq!(lost_quorums(3, 1, 3, 2), Lost::All);
        assert_eq!(lost_quorums(5, 2, 5, 2), Lost::None);
        assert_eq!(lost_quorums(5, 2, 3, 2), Lost::Some);
        assert_eq!(lost_quorums(5, 4, 3, 2), Lost::None);
    }
}
