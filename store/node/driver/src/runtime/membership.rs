//! Handles changes of the member list in the log.

use crate::runtime::inbox::{Event, Inbox};
use crate::runtime::peer_directory::PeerDirectory;
use crate::runtime::shared::{NodeFailure, NodeShared};
use quorate_membership::ClusterMetadata;
use quorate_node::Input;
use quorate_types::Lock;
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex};

/// Informs the whole node about a new list.
#[derive(Clone)]
pub struct MembersChanged {
    /// Shared by all threads.
    pub peer_directory: Arc<PeerDirectory>,
    pub shared: Arc<NodeShared>,
    /// Wakes the thread that follows the catalog.
    pub catalog: SyncSender<()>,
    pub executors: Arc<Mutex<Informed>>,
}

/// The executors, and the last list that they got.
#[derive(Default)]
pub struct Informed {
    inboxes: Vec<Inbox>,
    list: Arc<ClusterMetadata>,
}

impl MembersChanged {
    /// The log now contains `list`.
    pub fn notify(&self, list: &Arc<ClusterMetadata>) {
        if let Err(too_old) = list.check_version() {
            self.shared.fail(NodeFailure::TooOld(too_old));
        }
        let mut informed = self.executors.hold();
        let before = std::mem::replace(&mut informed.list, list.clone());
        let are_same_members = (&before.present, before.version) == (&list.present, list.version);
        if !are_same_members {
            log_change(&before, list);
            self.shared.monitor.with(|monitor| monitor.on_metadata(list));
        }
        self.peer_directory.set_list(list.clone());
        if list.concerns_shards(&before) {
            informed.inboxes.iter().for_each(|inbox| inform(inbox, list));
        }
        self.shared.metadata.send_replace(Some(list.clone()));
        // If the channel is full, the thread has not looked at the list yet.
        let _ = self.catalog.try_send(());
    }

    pub fn add_executor(&self, inbox: Inbox) {
        let mut informed = self.executors.hold();
        if !informed.list.present.is_empty() {
            inform(&inbox, &informed.list);
        }
        informed.inboxes.push(inbox);
    }

    /// The executors may connect with other peers now.
    pub fn relink(&self) {
        self.executors
            .hold()
            .inboxes
            .iter()
            .for_each(|inbox| inbox.complete(Event::MembersChanged));
    }
}

/// Members also change in ways that these lines do not show, for example at their first start.
fn log_change(before: &ClusterMetadata, list: &ClusterMetadata) {
    let describe = |list: &ClusterMetadata| {
        let members = list.present.values().map(|member| format!("{}={}", member.id, member.name));
        members.collect::<Vec<_>>().join(", ")
    };

    let members = describe(list);
    if members != describe(before) {
        tracing::info!(members, version = %list.version, "the cluster's list of members");
    } else if list.version != before.version {
        tracing::info!(version = %list.version, "the active cluster version");
    }
}

fn inform(inbox: &Inbox, list: &Arc<ClusterMetadata>) {
    inbox.complete(Event::MembersChanged);
    inbox.complete(Event::Input(Input::Members { list: list.clone() }));
}
