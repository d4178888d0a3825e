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

use super::reachability::Reachability;
use crate::RangeEnd;
use crate::coverage_points;
use crate::input::Effect;
use crate::messages::redis_messages::ToMachine;
use quorate_consensus::raft::{Body, Message, Raft};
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
    group: GroupId,
    /// Shared with the machine.
    range_end: RangeEnd,
    /// The shards that have had a quorum.
    complete: ShardSet,
    /// Whether a split creates this shard.
    is_child: bool,
    /// The child of the current split, if this shard is that or its parent.
    pending: Option<GroupId>,
    /// When the next step is due.
    due_at: Option<Time>,
    /// Since when an empty replica holds entries back, and the first message with them.
    held: Option<(Time, NodeId, Message)>,
}

impl Splits {
    pub fn new(group: GroupId) -> Splits {
        Splits { group, ..Splits::default() }
    }

    /// Sets the end of the range that the machine updates.
    pub fn share_range_end(&mut self, range_end: RangeEnd) {
        self.range_end = range_end;
    }

    pub fn range_end(&self) -> u16 {
        self.range_end.get()
    }

    pub fn next_deadline(&self) -> Option<Time> {
        self.due_at
    }

    /// Whether the machine has applied a split that is not known to be complete.
    pub fn is_unsettled(&self) -> bool {
        bug!(SNAPSHOT_SKIPS_SPLIT, return false);
        let end = self.range_end.get();
        end < BUCKETS && !self.complete.contains(end.into())
    }

    /// Whether a split creates this shard, and no quorum is known to have its data yet.
    pub fn is_new_child(&self) -> bool {
        self.pending == Some(self.group)
    }

    fn awaits_offer(&self, raft: &Raft) -> bool {
        self.is_child && raft.last_index() == LogIndex(0)
    }

    pub fn follow_catalog(
        &mut self,
        now: Time,
        raft: &Raft,
        reachability: &Reachability,
        list: &ClusterMetadata,
        out: &mut Vec<Effect>,
    ) {
        let has_split = |entry: &&CatalogEntry| !entry.splits.is_empty();
        let Some(entry) = list.catalog.keyspaces.get(&self.group.keyspace()).filter(has_split)
        else {
            return;
        };

        let splitting = entry.splitting.map(usize::from);
        self.complete = entry.splits.iter().filter(|shard| Some(*shard) != splitting).collect();

        // The parent may have made its offer before this shard was opened.
        let was_child =
            std::mem::replace(&mut self.is_child, entry.splits.contains(self.group.number()));
        if !was_child && self.awaits_offer(raft) {
            out.push(Effect::Redis { group: self.group, message: ToMachine::AcceptOffer });
        }

        let pending = entry.pending_split(self.group.keyspace());
        let pending = pending
            .and_then(|(parent, child)| [parent, child].contains(&self.group).then_some(child));
        if std::mem::replace(&mut self.pending, pending) != pending {
            self.due_at = pending.map(|_| now + OPENING_MAX);
        }

        // No node that can be reached still has to open the child.
        if list.unconfirmed(list.catalog.version).all(|id| !reachability.is_reached(id)) {
            self.hurry(now);
        }
    }

    pub fn hurry(&mut self, now: Time) {
        self.due_at = self.pending.map(|_| now);
    }

    /// Does the next step of a split, if one is due.
    pub fn advance(&mut self, now: Time, is_established_leader: bool, out: &mut Vec<Effect>) {
        let Some(child) = self.pending.filter(|_| self.due_at <= Some(now)) else {
            return;
        };
        self.due_at = Some(now + INTERVAL);
        if !is_established_leader {
            return;
        }

        out.push(if child == self.group {
            Effect::ChangeMembers { command: MemberCommand::SplitCompleted { child } }
        } else {
            Effect::Redis {
                group: self.group,
                message: ToMachine::Split { at: child.number() as u8 },
            }
        });
    }

    /// Whether a message waits for the first state of this replica. Otherwise, a follower that
    /// applies a split a moment after its leader would get a snapshot.
    pub fn holds_back(&mut self, now: Time, raft: &Raft, from: NodeId, message: &Message) -> bool {
        if !self.awaits_offer(raft) || !matches!(message.body, Body::Append { .. }) {
            return false;
        }

        let (since, ..) = self.held.get_or_insert_with(|| (now, from, message.clone()));
        bug!(APPENDS_HELD_FOREVER, return true);
        let is_held = now.since(*since) < OFFER_MAX;
        if !is_held {
            coverage_points::CHILD_NEEDS_SNAPSHOT.reach();
        }
        is_held
    }

    /// The first message that was held back, and its sender.
    pub fn take_held(&mut self) -> Option<(NodeId, Message)> {
        self.held.take().map(|(_, from, message)| (from, message))
    }
}
