//! Connects a replica with the clients that cache its keys, on all nodes.

use crate::pubsub::change_feed::{ChangeFeed, Outbox};
use crate::pubsub::journal::{Changed, ChangedKeys, Position};
use crate::pubsub::notifications::SubscriberInterest;
use crate::pubsub::tracked_keys::TrackedKeys;
use quorate_types::{GroupId, LogIndex, Term};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Reports what a replica applies. It takes no lock for an entry while no client caches.
pub struct ChangeReporter {
    group: GroupId,
    tracked: Arc<TrackedKeys>,
    /// Sends the messages for other nodes.
    interest: Arc<dyn SubscriberInterest>,
    applied: Arc<AtomicU64>,
    /// The term and the role that the feed knows.
    term: Term,
    leads: bool,
}

impl ChangeReporter {
    /// `None` if the node has no clients that can cache. Call [`ChangeReporter::on_loaded`] first.
    #[must_use]
    pub fn new(group: GroupId, interest: Arc<dyn SubscriberInterest>) -> Option<ChangeReporter> {
        let tracked = interest.tracked_keys()?.clone();
        let applied = tracked.register(group);
        Some(ChangeReporter { group, tracked, interest, applied, term: Term(0), leads: false })
    }

    /// The replica has loaded the data after this entry, or has deleted its data.
    pub fn on_loaded(&mut self, at: Position, is_deleted: bool) {
        self.term = at.term;
        self.report(|feed, _| {
            self.applied.store(at.index.0, Ordering::SeqCst);
            feed.on_loaded(self.group, at, is_deleted);
        });
    }

    /// Whether the replica leads, and has applied all entries of earlier leaders.
    pub fn set_leads(&mut self, leads: bool) {
        if std::mem::replace(&mut self.leads, leads) != leads {
            self.report(|feed, out| feed.on_role(self.group, leads, out));
        }
    }

    /// The replica has applied the next committed entry, and reads see its effects.
    pub fn on_applied(&mut self, at: Position, keys: impl FnOnce() -> ChangedKeys) {
        if std::mem::replace(&mut self.term, at.term) == at.term {
            self.applied.store(at.index.0, Ordering::SeqCst);
            if !self.tracked.is_active() {
                return;
            }
        }
        let changed = Changed::new(at.term, keys());
        self.report(|feed, out| {
            self.applied.store(at.index.0, Ordering::SeqCst);
            feed.on_applied(self.group, at.index, changed, out);
        });
    }

    /// [`TrackedKeys::heard`] for this shard.
    #[must_use]
    pub fn heard(&self) -> LogIndex {
        self.tracked.heard(self.group)
    }

    fn report(&self, work: impl FnOnce(&mut ChangeFeed, &mut Outbox)) {
        let mut out = Vec::new();
        self.tracked.feed(|feed| work(feed, &mut out));
        if !out.is_empty() {
            self.interest.send_changes(out);
        }
    }
}

/// A replica that has failed or was closed confirms nothing anymore.
impl Drop for ChangeReporter {
    fn drop(&mut self) {
        self.set_leads(false);
        self.tracked.unregister(self.group, &self.applied);
    }
}
