//! The members that this node cannot reach. Without a majority, the group refuses requests.
//!
//! **Problem:** a request waits for a leader until its deadline. On the minority side of a
//! partition, each one would wait for seconds in vain. **Idea:** once the node has known for
//! seconds that it is cut off, waiting requests fail at their next periodic check, so their clients
//! can use another node. This short delay also slows down clients that retry without a pause.
//!
//! **Invariant:** a write is refused only if no leader can have it. A lost member stays lost.

use super::non_members::NonMembers;
use crate::room::Rooms;
use quorate_consensus::raft::Raft;
use quorate_types::NodeId;
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Default)]
pub(super) struct Reachability {
    /// The members that this node has not reached for seconds.
    unreachable: Arc<BTreeSet<NodeId>>,
    /// Their messages are ignored, also those that the transport has already accepted.
    lost: BTreeSet<NodeId>,
    rooms: Arc<Rooms>,
}

impl Reachability {
    pub fn set_unreachable(&mut self, members: Arc<BTreeSet<NodeId>>) {
        self.unreachable = members;
    }

    pub fn is_reached(&self, id: NodeId) -> bool {
        !self.unreachable.contains(&id)
    }

    pub fn set_rooms(&mut self, rooms: Arc<Rooms>) {
        self.rooms = rooms;
    }

    pub fn rooms(&self) -> &Rooms {
        &self.rooms
    }

    /// Whether a member ignores this leader, because it is full. Its node still responds.
    pub fn has_paused(&self, raft: &Raft, id: NodeId) -> bool {
        self.rooms.pauses(raft.configuration(), id) && !raft.is_active(id)
    }

    /// Adds removed members whose messages no node accepts.
    pub fn add_lost<'a>(&mut self, members: impl IntoIterator<Item = &'a NodeId>) {
        self.lost.extend(members);
    }

    pub fn is_lost(&self, id: NodeId) -> bool {
        self.lost.contains(&id)
    }

    pub fn lost_count(&self) -> usize {
        self.lost.len()
    }

    /// Whether this node reaches neither a leader nor a majority of the voters.
    pub fn is_cut_off(&self, raft: &Raft, non_members: &NonMembers) -> bool {
        let is_reached = |id| self.is_reached(id);
        if self.unreachable.is_empty() || non_members.leader(raft).1.is_some_and(is_reached) {
            return false;
        }

        // A node without a copy knows no members until a leader announces them.
        let members =
            Some(non_members.members(raft)).filter(|members| !members.voters().is_empty());
        let members = members.as_ref().or(non_members.placed_on());
        members.is_some_and(|members| !members.has_quorum(is_reached))
    }
}
