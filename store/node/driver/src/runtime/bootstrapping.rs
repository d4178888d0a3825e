//! The bootstrap of a cluster, shared by all threads of an initial member.
//!
//! While it is pending, the node runs but only exchanges directory ids with its peers. It opens no
//! other connections and rejects those of peers. [`quorate_recovery::Bootstrap`] makes the
//! decisions.

use quorate_recovery::{Bootstrap, Registration};
use quorate_storage::{DataDirError, History};
use quorate_types::{DirectoryId, Lock, NodeId};
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;

/// By default, no bootstrap is pending.
#[derive(Default)]
pub struct Bootstrapping {
    state: Mutex<Option<Bootstrap>>,
    is_pending: AtomicBool,
    changed: Notify,
}

impl Bootstrapping {
    /// Continues from this state.
    pub fn begin(&self, bootstrap: Bootstrap) {
        self.is_pending.store(bootstrap.is_pending(), Ordering::Release);
        *self.state.hold() = Some(bootstrap);
    }

    /// Whether the node must not participate in the cluster yet.
    pub fn is_pending(&self) -> bool {
        self.is_pending.load(Ordering::Acquire)
    }

    /// The directory of this node, and the members that have not yet confirmed that they recorded
    /// it.
    pub fn unconfirmed(&self) -> (DirectoryId, BTreeSet<NodeId>) {
        // The lock can wait for the disk.
        if !self.is_pending() {
            return Default::default();
        }
        self.state
            .hold()
            .as_ref()
            .map(|state| (state.directory(), state.unconfirmed().clone()))
            .unwrap_or_default()
    }

    /// Processes the directory id of `from`. `None` if it cannot be recorded now.
    pub fn on_request(&self, from: NodeId, directory: DirectoryId) -> Option<Registration> {
        self.step(|state| state.on_request(from, directory))
    }

    /// Member `by` has recorded the directory of this node. False if that could not be stored; then
    /// the member must repeat it.
    pub fn on_recorded(&self, by: NodeId) -> bool {
        self.step(|state| state.on_recorded(by)).is_some()
    }

    fn step<T>(&self, step: impl FnOnce(&mut Bootstrap) -> Result<T, DataDirError>) -> Option<T> {
        let mut state = self.state.hold();
        let state = state.as_mut()?;
        let outcome = step(state);
        if self.is_pending() {
            self.is_pending.store(state.is_pending(), Ordering::Release);
            self.changed.notify_waiters();
        }
        outcome
            .inspect_err(|error| tracing::error!(%error, "cannot record the initial members"))
            .ok()
    }

    /// What the data directory remembers.
    pub fn history(&self) -> History {
        self.state.hold().as_ref().map(Bootstrap::history).unwrap_or_default()
    }

    /// Replaces the history, durably.
    pub fn remember(&self, history: History) -> Result<(), DataDirError> {
        self.state.hold().as_mut().map_or(Ok(()), |state| state.remember(|saved| *saved = history))
    }

    /// Returns after a possible change.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Releases the data directory.
    pub fn end(&self) {
        *self.state.hold() = None;
    }
}
