//! Handles changes of the member list in the log.

use crate::inbox::{Event, Inbox};
use crate::peer_directory::PeerDirectory;
use crate::shared::{NodeFailure, NodeShared};
use quorate_membership::Members;
use quorate_node::Input;
use std::sync::Arc;

/// Informs the whole node about a new list.
#[derive(Clone)]
pub struct MembersChanged {
    /// Shared by all threads.
    pub peer_directory: Arc<PeerDirectory>,
    pub executors: Vec<Inbox>,
    pub shared: Arc<NodeShared>,
}

impl MembersChanged {
    /// The log now contains `list`.
    pub fn notify(&self, list: &Arc<Members>) {
        if let Err(too_old) = list.check_version() {
            self.shared.fail(NodeFailure::TooOld(too_old));
        }
        let names = |ids: Vec<String>| ids.join(", ");
        let members = list.present.values().map(|member| format!("{}={}", member.id, member.name)).collect();
        tracing::info!(members = names(members), version = %list.version, "the cluster's list of members");
        self.shared.wall_clocks().set_members(list);
        self.peer_directory.set_list(list.clone());
        for inbox in &self.executors {
            inbox.complete(Event::MembersChanged);
            inbox.complete(Event::Input(Input::Members { list: list.clone() }));
        }
    }
}
