//! How a status names nodes.

use quorate_driver::Member;
use quorate_types::NodeId;
use std::collections::BTreeMap;

/// The names of the members in a status.
pub(super) struct Names(BTreeMap<NodeId, String>);

impl Names {
    /// A shard can still have a `removed` member. No list shows its id, and a new member may have
    /// its name.
    pub(super) fn new<'a>(members: &[Member], removed: impl Iterator<Item = &'a Member>) -> Names {
        let name = |member: &Member| match member.name.is_empty() {
            true => member.peer_address().to_owned(),
            false => member.name.clone(),
        };
        let removed = removed.map(|member| (member.id, format!("{} (removed)", name(member))));
        let present = members.iter().map(|member| (member.id, name(member)));
        Names(removed.chain(present).collect())
    }

    /// The id, if this node has not learned of that member yet.
    pub(super) fn of(&self, id: NodeId) -> String {
        self.0.get(&id).cloned().unwrap_or_else(|| id.to_string())
    }

    pub(super) fn all(&self, ids: impl IntoIterator<Item = NodeId>) -> Vec<String> {
        let mut names: Vec<String> = ids.into_iter().map(|id| self.of(id)).collect();
        names.sort_unstable();
        names
    }
}

#[cfg(test)]
mod tests {
    use super::{Member, Names, NodeId};

    #[test]
    fn a_removed_member_keeps_its_name_beside_its_successor() {
        let [old, new] = [1, 2].map(|id| Member::new(NodeId(id), "n3", "host:2380"));
        let names = Names::new(&[new], [&old].into_iter());
        assert_eq!(names.all([NodeId(1), NodeId(2)]), ["n3", "n3 (removed)"]);
    }
}
