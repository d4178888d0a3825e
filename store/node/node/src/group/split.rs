//! The part of a Raft group in a split, as its parent or its child.
//!
//! **Problem:** when the parent commits a split, only its leader may have applied it. If the other
//! replicas then skipped the entry with a snapshot, or left the group, the data of the child would
//! have one copy.
//!
//! **Idea:** the child reports to the catalog that it has committed an entry. Then a quorum has its
//! data on disk.
//!
//! **Invariant:** until then, a parent that has applied the split begins no snapshot and no change
//! of members.

use super::Group;
use crate::RangeEnd;
use crate::coverage_points;
use crate::input::Effect;
use crate::messages::redis_messages::ToMachine;
use quorate_consensus::raft::{self, Body, Message, Role, SnapshotMeta};
use quorate_membership::{CatalogEntry, ClusterMetadata, MemberCommand};
use quorate_types::{BUCKETS, GroupId, LogIndex, NodeId, ShardSet, Time, bug};
use std::time::Duration;

/// How often a leader repeats its step of a split.
const INTERVAL: Duration = Duration::from_millis(250);
/// How long a leader waits until all nodes have opened the child. Requests at the others wait for
/// that.
const OPENING_MAX: Duration = Duration::from_secs(1);
/// How long an empty replica waits for the state of its parent, before it needs a snapshot.
const OFFER_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Splits {
    /// Shared with the machine.
    pub range_end: RangeEnd,
    /// The shards that have had a quorum.
    complete: ShardSet,
    /// Whether a split creates this shard.
    is_child: bool,
    /// The child of the current split, if this shard is that or its parent.
    pending: Option<GroupId>,
    /// When the next step is due.
    pub due_at: Option<Time>,
    /// Since when an empty replica holds entries back, and the first message with them.
    held: Option<(Time, NodeId, Message)>,
}

impl Splits {
    /// Whether the machine has applied a split that is not known to be complete.
    pub fn is_unsettled(&self) -> bool {
        bug!(SNAPSHOT_SKIPS_SPLIT, return false);
        let end = self.range_end.get();
        end < BUCKETS && !self.complete.contains(end.into())
    }
}

impl Group {
    fn awaits_offer(&self) -> bool {
        self.splits.is_child && self.raft.last_index() == LogIndex(0)
    }

    pub(super) fn follow_splits(
        &mut self,
        now: Time,
        list: &ClusterMetadata,
        out: &mut Vec<Effect>,
    ) {
        let has_split = |entry: &&CatalogEntry| !entry.splits.is_empty();
        let Some(entry) = list.catalog.keyspaces.get(&self.id.keyspace()).filter(has_split) else {
            return;
        };
        let splitting = entry.splitting.map(usize::from);
        self.splits.complete =
            entry.splits.iter().filter(|shard| Some(*shard) != splitting).collect();
        // The parent may have made its offer before this shard was opened.
        let was_child =
            std::mem::replace(&mut self.splits.is_child, entry.splits.contains(self.id.number()));
        if !was_child && self.awaits_offer() {
            out.push(Effect::Redis { group: self.id, message: ToMachine::AcceptOffer });
        }
        let pending = entry.pending_split(self.id.keyspace());
        let pending =
            pending.and_then(|(parent, child)| [parent, child].contains(&self.id).then_some(child));
        if std::mem::replace(&mut self.splits.pending, pending) != pending {
            self.splits.due_at = pending.map(|_| now + OPENING_MAX);
        }
        if list.unconfirmed(list.catalog.version).all(|id| self.unreachable.contains(&id)) {
            self.hurry_split(now);
        }
    }

    pub(super) fn hurry_split(&mut self, now: Time) {
        self.splits.due_at = self.splits.pending.map(|_| now);
    }

    /// Does the next step of a split, if one is due.
    pub(super) fn advance_split(&mut self, now: Time, out: &mut Vec<Effect>) {
        let Some(child) = self.splits.pending.filter(|_| self.splits.due_at <= Some(now)) else {
            return;
        };
        self.splits.due_at = Some(now + INTERVAL);
        if self.raft.role() != Role::Leader || self.applied_term != self.raft.term() {
            return;
        }
        out.push(if child == self.id {
            Effect::ChangeMembers { command: MemberCommand::SplitCompleted { child } }
        } else {
            Effect::Redis { group: self.id, message: ToMachine::Split { at: child.number() as u8 } }
        });
    }

    /// Whether a message waits for the first state of this replica. Otherwise, a follower that
    /// applies a split a moment after its leader would get a snapshot.
    pub(super) fn holds_back(&mut self, now: Time, from: NodeId, message: &Message) -> bool {
        if !self.awaits_offer() || !matches!(message.body, Body::Append { .. }) {
            return false;
        }
        let (since, ..) = self.splits.held.get_or_insert_with(|| (now, from, message.clone()));
        bug!(APPENDS_HELD_FOREVER, return true);
        let is_held = now.since(*since) < OFFER_MAX;
        if !is_held {
            coverage_points::CHILD_NEEDS_SNAPSHOT.reach();
        }
        is_held
    }

    /// The machine has the first state of this shard on disk.
    pub(super) fn on_accepted(
        &mut self,
        now: Time,
        meta: SnapshotMeta,
        campaigns: bool,
        out: &mut Vec<Effect>,
    ) {
        self.raft_step(now, raft::Input::FirstState { meta, campaigns }, out);
        if let Some((_, from, message)) = self.splits.held.take() {
            self.on_raft_message(now, from, now, message, out);
        }
        self.compact_log(out);
    }
}
