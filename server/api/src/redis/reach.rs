//! Which leaders and members this node reaches. Clients should leave a node that is cut off from them.

use quorate_driver::{Handle, Keyspace, MemberState};
use quorate_types::NodeId;
use std::collections::BTreeSet;

/// This node, and the members that are connected and respond.
pub(super) fn responding(handle: &Handle) -> BTreeSet<NodeId> {
    let (mut nodes, health) = (handle.connected_members(), handle.member_health());
    nodes.retain(|id| health.get(id).is_none_or(|health| health.state == MemberState::Alive));
    nodes
}

/// Whether the keyspace has leaders, and this node reaches none of them.
pub(super) fn lacks_leaders(handle: &Handle, keyspace: &Keyspace) -> bool {
    keyspace.level().has_leader() && {
        let responding = responding(handle);
        let is_reached =
            |shard: Keyspace| shard.status().borrow().leader.is_some_and(|id| responding.contains(&id));
        !keyspace.shards().any(is_reached)
    }
}

/// The members that this node does not reach, if it reaches neither a leader of the keyspace nor a majority. Then only
/// they can have a leader.
pub(super) fn beyond_minority(handle: &Handle, keyspace: &Keyspace) -> Option<Vec<NodeId>> {
    if !lacks_leaders(handle, keyspace) {
        return None;
    }
    let (members, responding) = (handle.members(), responding(handle));
    let silent: Vec<NodeId> =
        members.iter().map(|member| member.id).filter(|id| !responding.contains(id)).collect();
    (2 * silent.len() >= members.len()).then_some(silent)
}
