//! A member that has lost its disk, and the new member that takes its place.
//!
//! **Problem:** the node has forgotten its votes, so it must not use its old id. But anybody with
//! its settings can ask for a new one, even a copy on another machine.
//!
//! **Idea:** the successor is added at the address of the old member, which stays as it is. A
//! leader sends the log to that address. Only the node that gets it can publish its name. Then the
//! old member loses its address and its vote.
//!
//! If the old disk returns before its id is retired, the two members change places.
//!
//! Source: ADR 52 and ADR 69.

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
        self.successors(id).next().is_some()
    }

    /// Whether this member was replaced, and then removed.
    #[must_use]
    pub fn is_retired(&self, id: NodeId) -> bool {
        self.removed.contains_key(&id) && self.is_replaced(id)
    }

    /// The members that have taken the place of this one, in that order. They may be removed.
    pub fn successors(&self, id: NodeId) -> impl Iterator<Item = NodeId> + '_ {
        let next = move |id: &NodeId| {
            let mut all = self.present.values().chain(self.removed.values());
            let successor = all.find(|member| member.replaces == Some(*id) && member.has_started());
            successor.map(|member| member.id)
        };
        // No chain is longer than the list.
        std::iter::successors(Some(id), next).skip(1).take(self.present.len() + self.removed.len())
    }

    /// The members that were replaced, and are not retired yet.
    pub fn replaced(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.learners().filter(|id| self.is_replaced(*id))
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
            let was_learner = old.is_learner;
            displace(old);
            // The old member may have got its vote meanwhile, and may be the last voter.
            self.member(own.id)?.is_learner &= was_learner;
        }
        Ok(())
    }

    pub(crate) fn retire(&mut self, id: NodeId) -> Result<(), MemberRefusal> {
        if self.replaced().any(|replaced| replaced == id) { self.remove(id) } else { Ok(()) }
    }

    pub(crate) fn reinstate(&mut self, id: NodeId) {
        let successors: Vec<NodeId> = self.successors(id).collect();
        let latest = self.present.get(successors.last().unwrap_or(&id));
        let (Some(old), Some(latest)) = (self.present.get(&id).cloned(), latest.cloned()) else {
            return;
        };

        // A successor that has not started has no data, and would share the address.
        let waiting = self.present.values().find(|member| member.replaces == Some(latest.id));
        if let Some(waiting) = waiting.cloned() {
            assert!(!waiting.has_started(), "the latest successor is not replaced");
            self.present.remove(&waiting.id);
            self.removed.insert(waiting.id, waiting);
        }
        if latest.id == id {
            return;
        }

        // The member moves to the end of the chain, so all others stay replaced.
        let next = self.present.get_mut(&successors[0]).or(self.removed.get_mut(&successors[0]));
        next.expect("a successor is listed").replaces = old.replaces;
        displace(self.present.get_mut(&latest.id).expect("it is a member"));

        let Member { name, peer_urls, client_urls, is_learner, .. } = latest;
        let replaces = Some(latest.id);
        self.present
            .insert(id, Member { name, peer_urls, client_urls, is_learner, replaces, ..old });
        assert!(!self.is_replaced(id) && self.is_replaced(latest.id), "they have changed places");
    }
}

/// Takes the name, the addresses and the vote of a member whose node runs with another disk.
fn displace(member: &mut Member) {
    member.name = format!("{}-lost-{:04x}", member.name, member.id.0 & 0xffff);
    member.peer_urls.clear();
    member.client_urls.clear();
    member.is_learner = true;
}

#[cfg(test)]
mod tests {
    use crate::{ClusterMetadata, Member, MemberCommand};
    use quorate_types::NodeId;

    const ADDRESS: &str = "h2:1";

    fn add(list: &ClusterMetadata, old: u64, new: u64) -> ClusterMetadata {
        let replaces = Some(NodeId(old));
        let member = Member { replaces, ..Member::new(NodeId(new), "", ADDRESS) };
        list.apply(&MemberCommand::Add { member }).unwrap()
    }

    /// Node 2 has started with the ids 2, 3 and 4, in that order.
    fn replaced_twice() -> ClusterMetadata {
        let first = [Member::new(NodeId(1), "n1", "h1:1"), Member::new(NodeId(2), "n2", ADDRESS)];
        (2..=3).fold(ClusterMetadata::of(first, 7), |list, old| {
            let member = Member::new(NodeId(old + 1), "n2", "");
            add(&list, old, old + 1).apply(&MemberCommand::Publish { member }).unwrap()
        })
    }

    fn ids(ids: impl Iterator<Item = NodeId>) -> Vec<u64> {
        ids.map(|id| id.0).collect()
    }

    #[test]
    fn a_disk_that_returns_changes_places_with_its_latest_successor() {
        let id = NodeId(2);
        let list = add(&replaced_twice(), 4, 5).apply(&MemberCommand::Reinstate { id }).unwrap();
        assert_eq!((ids(list.voters()), ids(list.replaced())), (vec![1, 2], vec![3, 4]));
        assert_eq!(ids(list.successors(NodeId(3))), [4, 2]);
        assert_eq!(
            list.member_at(ADDRESS).map(|member| (member.id, &*member.name)),
            Some((id, "n2"))
        );

        for late in [MemberCommand::Retire { id }, MemberCommand::Reinstate { id }] {
            assert_eq!(list.apply(&late).as_ref(), Ok(&list));
        }
    }

    /// The proposer cannot know whether an earlier entry of the log starts the successor.
    #[test]
    fn a_disk_that_returns_is_the_member_whether_or_not_its_successor_has_started() {
        let waiting = add(&replaced_twice(), 4, 5);
        let member = Member::new(NodeId(5), "n2", "");
        let started = waiting.apply(&MemberCommand::Publish { member }).unwrap();

        for (list, replaced) in [(waiting, vec![2, 3]), (started, vec![2, 3, 5])] {
            let list = list.apply(&MemberCommand::Reinstate { id: NodeId(4) }).unwrap();
            assert_eq!((ids(list.voters()), ids(list.replaced())), (vec![1, 4], replaced));
            assert_eq!(list.member_at(ADDRESS).map(|member| member.id), Some(NodeId(4)));
        }
    }

    #[test]
    fn a_retired_id_never_returns() {
        let id = NodeId(2);
        let list = replaced_twice().apply(&MemberCommand::Retire { id }).unwrap();
        assert!(list.is_retired(id));
        assert_eq!(list.apply(&MemberCommand::Reinstate { id }).as_ref(), Ok(&list));
    }
}
