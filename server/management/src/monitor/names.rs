//! How a status names nodes.

use quorate_driver::Member;
use quorate_types::NodeId;
use std::collections::BTreeMap;

/// The names of the members in a status.
pub(super) struct Names(BTreeMap<NodeId, String>);

impl Names {
    pub(super) fn new(members: &[Member]) -> Names {
        let name = |member: &Member| match member.name.is_empty() {
            true => member.peer_address().to_owned(),
            false => member.name.clone(),
        };
        Names(members.iter().map(|member| (member.id, name(member))).collect())
    }

    /// The id, if the node is no longer a member.
    pub(super) fn of(&self, id: NodeId) -> String {
        self.0.get(&id).cloned().unwrap_or_else(|| id.to_string())
    }

    pub(super) fn all(&self, ids: impl IntoIterator<Item = NodeId>) -> Vec<String> {
        let mut names: Vec<String> = ids.into_iter().map(|id| self.of(id)).collect();
        names.sort_unstable();
        names
    }
}
