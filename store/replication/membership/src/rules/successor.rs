//! A member that has lost its disk, and the new member that takes its place.
//!
//! **Problem:** the node has forgotten its votes, so it must not use its old id. But anybody with
//! its settings can ask for a new one, even a copy on another machine.
//!
//! **Idea:** the successor is added at the address of the old member, which stays as it is. A
//! leader sends the log to that address. Only the node that gets it can publish its name. Then the
//! old member loses its address and its vote.
//!
//! Source: ADR 52.

use crate::command::MemberRefusal;
use crate::list::ClusterMetadata;
use crate::member::Member;
use quorate_types::NodeId;

impl ClusterMetadata {
    /// The member that a node with this peer address and an empty directory is, or replaces.
    #[must_use]
    pub fn member_at(&self, peer_address: &str) -> Option<&Member> {
        self.present
            .values()
            .filter(|member| member.is_at(peer_address))
            .min_by_key(|member| member.has_started())
    }

    /// Whether a successor has taken the place of this member.
    #[must_use]
    pub fn is_replaced(&self, id: NodeId) -> bool {
        self.present
            .values()
            .chain(self.removed.values())
            .any(|member| member.replaces == Some(id) && member.has_started())
    }

    pub(crate) fn add_successor(&mut self, old: NodeId, new: &Member) -> Result<(), MemberRefusal> {
        if self.present.contains_key(&new.id) || self.removed.contains_key(&new.id) {
            return Err(MemberRefusal::IdExists);
        }
        // This fails for the second of two requests.
        let old = self.member_at(new.peer_address()).filter(|listed| listed.id == old);
        let old = old.ok_or(MemberRefusal::PeerUrlExists)?.clone();
        let replaces = if old.has_started() { Some(old.id) } else { old.replaces };
        let peer_urls = old.peer_urls.clone();
        self.present.insert(
            new.id,
            Member {
                id: new.id,
                peer_urls,
                is_learner: old.is_learner,
                replaces,
                ..Member::default()
            },
        );
        if !old.has_started() {
            self.present.remove(&old.id);
            self.removed.insert(old.id, old);
        }
        Ok(())
    }

    pub(crate) fn publish(&mut self, own: &Member) -> Result<(), MemberRefusal> {
        if self.is_replaced(own.id) {
            return Err(MemberRefusal::PeerUrlExists);
        }
        let listed = self.member(own.id)?;
        let replaced = listed.replaces.filter(|_| !listed.has_started());
        listed.publish(own);
        if let Some(old) = replaced.and_then(|id| self.present.get_mut(&id)) {
            let was_learner = std::mem::replace(&mut old.is_learner, true);
            old.name = format!("{}-lost-{:04x}", old.name, old.id.0 & 0xffff);
            old.peer_urls.clear();
            old.client_urls.clear();
            // The old member may have got its vote meanwhile, and may be the last voter.
            self.member(own.id)?.is_learner &= was_learner;
        }
        Ok(())
    }
}
