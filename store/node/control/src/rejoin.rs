//! Gives a node that has lost its disk a new member id, and removes the old one.
//!
//! **Invariant:** the controller gives up no write. If only the lost disk may have one, the
//! operator removes the member.

use crate::interface::Cluster;
use crate::removal::Removal;
use quorate_membership::{Member, MemberCommand};
use quorate_types::NodeId;

/// The response to a node that has no usable data directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Admission {
    /// It is this member, which has never voted.
    Listed(NodeId),
    /// It is listed after this command.
    After(MemberCommand),
    /// The member with its address responds, so the node is a copy.
    InUse,
    /// No member has its address.
    NotListed,
}

impl Admission {
    /// Decides about the node at `peer_address`, whose directory has had the id `former`, or 0. The
    /// metadata must be newer than its request. `new` is a random id.
    #[must_use]
    pub fn of(cluster: &Cluster<'_>, peer_address: &str, former: NodeId, new: NodeId) -> Admission {
        let Some(listed) = cluster.metadata.member_at(peer_address) else {
            return Admission::NotListed;
        };
        if !listed.has_started() && listed.id != former {
            Admission::Listed(listed.id)
        } else if cluster.liveness.responds(listed.id) {
            Admission::InUse
        } else {
            let member = Member { replaces: Some(listed.id), ..Member::new(new, "", peer_address) };
            Admission::After(MemberCommand::Add { member })
        }
    }
}

/// Whether a replaced member can be removed without giving up a write.
#[must_use]
pub fn may_retire(cluster: &Cluster<'_>, id: NodeId) -> bool {
    let removal = Removal::new(cluster, id);
    let has_lone_writes = removal.risk_of_lost_writes().is_some() && !cluster.liveness.responds(id);
    !has_lone_writes && !cluster.metadata.is_last_replica(id) && removal.check(false).is_ok()
}

/// The next member to remove: one that is replaced, or a successor whose old member is back.
pub(crate) fn next_removal(cluster: &Cluster<'_>) -> Option<MemberCommand> {
    let metadata = &cluster.metadata;
    if !cluster.leads || cluster.declarations.version() < metadata.catalog.version {
        return None;
    }
    let is_back = |old| metadata.present.contains_key(&old) && cluster.liveness.responds(old);
    let is_obsolete = |member: &&Member| match member.has_started() {
        true => {
            member.is_learner && metadata.is_replaced(member.id) && may_retire(cluster, member.id)
        }
        false => member.replaces.is_some_and(is_back) && !cluster.liveness.responds(member.id),
    };
    metadata
        .present
        .values()
        .find(is_obsolete)
        .map(|member| MemberCommand::Remove { id: member.id })
}
