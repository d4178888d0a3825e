//! What a replica takes from the applied entries besides their effects: their causes in other
//! shards, the responses that members may have missed, and the changed keys for clients that cache
//! them.
//!
//! **Invariant:** all three follow the same entries in log order, and a snapshot restarts all three
//! at its position.

use super::leadership::Leadership;
use super::tracking::Tracking;
use crate::declaration::Keyspace;
use crate::machine::redis::causes::{CauseTracker, Causes};
use crate::machine::redis::entry::EntryKind;
use crate::machine::redis::outcomes::KeptResponses;
use crate::messages::redis_messages::{RedisRequest, ToGroup};
use quorate_redis_data::pubsub::SubscriberInterest;
use quorate_redis_data::{Dataset, Effect};
use quorate_types::{Bytes, GroupId, LogIndex, NodeId, Term};
use std::sync::Arc;

pub(super) struct AppliedEntries {
    causes: CauseTracker,
    kept_responses: KeptResponses,
    tracking: Tracking,
    /// How many effects the data has got since the start, including those that were undone.
    effects: u64,
}

impl AppliedEntries {
    /// The entries up to `applied` have these `causes`.
    pub fn new(me: NodeId, keyspace: &Keyspace, causes: Causes, applied: LogIndex) -> Self {
        AppliedEntries {
            causes: CauseTracker::new(causes, applied),
            kept_responses: KeptResponses::new(me, keyspace.is_placeable()),
            tracking: Tracking::default(),
            effects: 0,
        }
    }

    pub fn declare(&mut self, keyspace: &Keyspace) {
        if keyspace.is_placeable() {
            self.kept_responses.keep_all();
        }
    }

    /// Reports the keys that change after the `applied` entry.
    pub fn begin_tracking(
        &mut self,
        group: GroupId,
        interest: Arc<dyn SubscriberInterest>,
        applied: (LogIndex, Term),
        is_deleted: bool,
    ) {
        self.tracking = Tracking::new(group, interest);
        self.tracking.on_loaded(applied.0, applied.1, is_deleted);
    }

    /// Call this before an entry is applied. The first one of a term decides the outcomes of all
    /// requests to earlier leaders. Returns the message that reports them to the group.
    pub fn enter(&mut self, index: LogIndex, term: Term) -> Option<ToGroup> {
        let (outcomes, of_others) = self.kept_responses.enter(term)?;
        Some(ToGroup::Outcomes { term, seen: index, outcomes, of_others })
    }

    /// The entry has no Redis effects.
    pub fn on_other(&mut self, index: LogIndex) {
        self.causes.synced = index;
    }

    /// The entry has Redis effects. It may still be void.
    pub fn on_command(&mut self, index: LogIndex, kind: EntryKind, causes: &Causes) {
        self.causes.on_entry(causes);
        // A plain entry may be only in memory.
        if kind != EntryKind::Plain {
            self.causes.synced = index;
        }
    }

    /// This node has proposed the entry.
    pub fn on_own(&mut self) {
        self.kept_responses.note_own();
    }

    /// Another leader has proposed the entry. Removes the responses from its `effects`.
    pub fn take_responses(&mut self, dataset: &Dataset, effects: &mut Vec<Effect>) {
        self.kept_responses.take(dataset.library_database(), effects);
    }

    /// Call this after an entry is applied. `command` is its content if it has effects.
    pub fn leave(&mut self, command: Option<Bytes>, leadership: &Leadership, dataset: &Dataset) {
        let (index, term) = leadership.applied();
        self.tracking.on_applied(index, term, command, dataset);
        self.on_role(leadership);
    }

    pub fn on_role(&mut self, leadership: &Leadership) {
        self.tracking.set_leads(leadership.evaluating().is_some());
    }

    /// A snapshot has replaced all entries up to this one. Returns what
    /// [`AppliedEntries::enter`] does.
    pub fn on_snapshot(
        &mut self,
        index: LogIndex,
        term: Term,
        causes: Causes,
        is_deleted: bool,
    ) -> Option<ToGroup> {
        self.tracking.on_loaded(index, term, is_deleted);
        self.causes = CauseTracker::new(causes, index);

        self.kept_responses.skip_entries();
        let outcomes = self.enter(index, term);
        // The snapshot also contains entries of the current term, whose requests have no outcome
        // yet.
        self.kept_responses.skip_entries();
        outcomes
    }

    /// A message of another shard depends on its entries up to `index`.
    pub fn on_message(&mut self, shard: usize, index: LogIndex) {
        self.causes.on_message(shard, index);
    }

    /// The causes in the applied entries.
    pub fn logged_causes(&self) -> &Causes {
        &self.causes.logged
    }

    /// The causes that the next entry must contain.
    pub fn heard_causes(&self) -> &Causes {
        &self.causes.heard
    }

    /// The last applied entry that survives any power failure.
    pub fn synced(&self) -> LogIndex {
        self.causes.synced
    }

    /// As [`Tracking::require_heard`].
    pub fn require_heard(&self, requests: &mut [RedisRequest]) {
        self.tracking.require_heard(requests);
    }

    pub fn count_effects(&mut self, count: usize) {
        self.effects += count as u64;
    }

    pub fn effects(&self) -> u64 {
        self.effects
    }
}
