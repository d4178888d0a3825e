//! Decides when a leader hands over to a member that should lead instead.
//!
//! The reasons count in this order: the reach of the continuous backup, a declared region, the
//! balance of leaders.
//!
//! **Invariant:** a preference never moves the leadership to a member that the backup avoids. So
//! the two reasons cannot pass the leadership back and forth. No reason moves it to a member that
//! has just resigned.

use super::backup_reach::BackupReach;
use super::vote_timer::VoteTimer;
use crate::declaration::Keyspace;
use quorate_consensus::raft::{Raft, Role, WriteId};
use quorate_membership::{ClusterMetadata, HandoverTurns, PreferredLeader};
use quorate_types::{GroupId, NodeId, Time, bug, reach};

#[derive(Default)]
pub(super) struct Handover {
    preferred_leader: Option<PreferredLeader>,
    backup_reach: BackupReach,
    votes: VoteTimer,
    /// Shared by all groups of the node.
    turns: HandoverTurns,
}

impl Handover {
    /// Sets the first declaration.
    pub fn set_up(&mut self, group: GroupId, keyspace: &Keyspace, turns: HandoverTurns) {
        self.turns = turns;
        self.preferred_leader = self.preference(group, keyspace);
    }

    /// The keyspace has another declaration.
    pub fn declare(&mut self, now: Time, group: GroupId, keyspace: &Keyspace, raft: &Raft) {
        let has_region =
            |preferred: &PreferredLeader| preferred.region() == keyspace.leader_region.as_deref();
        if !self.preferred_leader.as_ref().is_some_and(has_region) {
            self.preferred_leader = self.preference(group, keyspace);
            self.on_new_leader(now, raft);
        }
    }

    fn preference(&self, group: GroupId, keyspace: &Keyspace) -> Option<PreferredLeader> {
        let shard =
            keyspace.shards().iter().position(|id| *id == group).filter(|_| keyspace.is_sharded());
        let region = keyspace.leader_region.clone();
        (shard.is_some() || region.is_some())
            .then(|| PreferredLeader::new(region, shard, self.turns.clone()))
    }

    pub fn set_members(&mut self, now: Time, group: GroupId, list: &ClusterMetadata) {
        self.backup_reach.set(now, &list.backup.cut_off);
        if let Some(preferred) = &mut self.preferred_leader {
            preferred.set_members(list, group);
        }
    }

    pub fn on_new_leader(&mut self, now: Time, raft: &Raft) {
        if let Some(preferred) = &mut self.preferred_leader {
            preferred.on_new_leader(now, raft.role() == Role::Leader);
        }
    }

    /// A write goes to the log. Its duration shows whether an election would be slow.
    pub fn on_written(&mut self, now: Time, write: WriteId, has_vote: bool) {
        self.votes.on_written(now, write, has_vote);
    }

    /// The log is on disk up to and including `write`.
    pub fn on_synced(&mut self, now: Time, write: WriteId, raft: &Raft) {
        self.votes.on_synced(now, write, raft.config().election_timeout_min);
    }

    /// Whether this leader will hand over when its turn comes.
    pub fn has_better_leader(&self, raft: &Raft) -> bool {
        let mut better =
            self.preferred_leader.iter().flat_map(|preferred| preferred.better_than(raft.id()));
        self.backup_reach.avoids(raft.id(), raft.configuration().voters())
            || better.any(|id| raft.configuration().is_voter(*id) && raft.is_active(*id))
    }

    /// The first voter after this one, in a circle, that can lead and write the backup. If each
    /// leader hands over to that one, all of them get their turn.
    pub fn next_in_turn(&self, raft: &Raft) -> Option<NodeId> {
        let voters = raft.configuration().voters();
        let can_lead = |member: &NodeId| {
            *member != raft.id()
                && raft.is_active(*member)
                && raft.has_caught_up(*member)
                && !raft.has_resigned(*member)
                && !self.backup_reach.avoids(*member, voters)
        };
        voters.iter().copied().filter(can_lead).min_by_key(|member| (*member < raft.id(), *member))
    }

    /// The member that this node should hand over to now. A leader asks with each heartbeat.
    pub fn successor(&mut self, now: Time, raft: &Raft) -> Option<NodeId> {
        if raft.role() != Role::Leader {
            return None;
        }

        let voters = raft.configuration().voters();
        // A member that cannot send entries still catches up as a follower.
        let is_fit = |member| raft.has_caught_up(member) && !raft.has_resigned(member);
        if let Some(to) = self.backup_reach.successor(now, raft.id(), voters, is_fit) {
            return Some(to);
        }

        let preferred = self.preferred_leader.as_mut()?;
        // A declared region is more important than a steady leader.
        if preferred.region().is_none() && self.votes.is_slow(now) {
            return None;
        }

        // The new replicas of a move have no vote until all of them have caught up.
        let can_lead = |member| {
            reach!(
                "node: the preferred leader had caught up, but had no vote",
                if raft.has_caught_up(member) && !raft.configuration().is_voter(member)
            );
            bug!(HANDOVER_TO_LEARNER, return raft.has_caught_up(member));
            raft.configuration().is_voter(member)
                && is_fit(member)
                && !self.backup_reach.avoids(member, voters)
        };
        preferred.successor(now, raft.id(), can_lead)
    }
}
