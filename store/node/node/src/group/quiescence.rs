//! When a group can leave its periodic messages to the [heartbeats of its
//! worker](crate::workers::heartbeats).
//!
//! **Invariant:** before a group takes a step that depends on when it has heard its partners, it
//! gets those times. The heartbeats have the claim of a group for exactly its stored partners, and
//! a new claim ends the quiescence.

use super::non_members::NonMembers;
use super::reachability::Reachability;
use crate::coverage_points;
use crate::messages::worker::{Claim, Topic};
use crate::workers::heartbeats::Heartbeats;
use quorate_consensus::raft::{Entry, Payload, Raft, Role};
use quorate_types::{GroupId, NodeId, Time};

/// A group is idle after this many of the longest election timeouts without requests. So claims
/// rarely change.
const IDLE_AFTER_TIMEOUTS: u32 = 2;
/// A quiescent leader still gets a tick after this many times `snapshot_retry`. It then renews the
/// retention of the log.
const TICK_AFTER_RETRIES: u32 = 15;

#[derive(Default)]
pub(super) struct Quiescence {
    group: GroupId,
    /// When it last had a request or a command. An election does not count, so that many of them
    /// leave no load behind.
    active_at: Option<Time>,
    /// For each [`Topic`].
    topics: [Standing; 2],
}

#[derive(Default)]
struct Standing {
    claim: Option<Claim>,
    /// The nodes that get the claim.
    partners: Vec<NodeId>,
    is_quiescent: bool,
}

impl Quiescence {
    pub fn new(group: GroupId) -> Quiescence {
        Quiescence { group, ..Quiescence::default() }
    }

    pub fn is_quiescent(&self, topic: Topic) -> bool {
        self.topics[topic as usize].is_quiescent
    }

    /// The claim that the heartbeats have.
    pub fn claim(&self, topic: Topic) -> Option<Claim> {
        self.topics[topic as usize].claim
    }

    pub fn on_request(&mut self, now: Time) {
        self.active_at = Some(now);
    }

    pub fn on_committed(&mut self, now: Time, entries: &[Entry]) {
        if entries.iter().any(|entry| matches!(entry.payload, Payload::Command(_))) {
            self.active_at = Some(now);
        }
    }

    pub fn set_claim(
        &mut self,
        topic: Topic,
        claim: Option<Claim>,
        raft: &Raft,
        non_members: &NonMembers,
        heartbeats: &mut [Heartbeats; 2],
    ) {
        let partners =
            if claim.is_some() { partners(topic, raft, non_members) } else { Vec::new() };
        let standing = &mut self.topics[topic as usize];
        let heartbeats = &mut heartbeats[topic as usize];

        for id in &standing.partners {
            heartbeats.set(*id, self.group, None);
        }
        for id in &partners {
            heartbeats.set(*id, self.group, claim);
        }
        *standing = Standing { claim, partners, is_quiescent: false };
    }

    /// The claim that the group can make now.
    pub fn possible_claim(
        &self,
        now: Time,
        topic: Topic,
        raft: &Raft,
        non_members: &NonMembers,
    ) -> Option<Claim> {
        if topic == Topic::Leaders {
            return non_members.claim(raft);
        }

        let idle_after = raft.config().election_timeout_max * IDLE_AFTER_TIMEOUTS;
        (self.active_at.is_none_or(|at| at + idle_after <= now) && raft.is_settled())
            .then(|| Claim { term: raft.term(), state: raft.last_index().0 })
    }

    /// Decides whether the group is quiescent. A leader ignores dead and paused members, if the
    /// others are a quorum.
    pub fn review(
        &mut self,
        now: Time,
        topic: Topic,
        raft: &Raft,
        non_members: &NonMembers,
        reachability: &Reachability,
        heartbeats: &[Heartbeats; 2],
    ) {
        let Standing { claim: claim @ Some(_), partners, is_quiescent: was_quiescent } =
            &self.topics[topic as usize]
        else {
            return;
        };

        let heard = |id| {
            heartbeats[topic as usize]
                .heard(id, self.group)
                .filter(|heard| !heard.is_silent && !reachability.is_lost(id))
        };
        let agrees = |id| heard(id).is_some_and(|heard| heard.claim == *claim);
        let mut partners = partners.iter().copied();
        let is_quiescent = match (topic, raft.role() == Role::Leader) {
            (_, false) => partners.all(agrees),
            (Topic::Leaders, true) => partners
                .all(|id| agrees(id) || heard(id).is_none() && !non_members.is_active(now, id)),
            (Topic::Replication, true) => {
                let is_dead = |id| {
                    heard(id).is_none() && !raft.is_active(id) || reachability.has_paused(raft, id)
                };
                partners.all(|id| agrees(id) && raft.has_replicated_to(id) || is_dead(id))
                    && raft.configuration().has_quorum(|id| id == raft.id() || agrees(id))
            }
        };

        match (topic, *was_quiescent, is_quiescent) {
            (Topic::Replication, false, true) => coverage_points::GROUP_QUIESCED.reach(),
            (Topic::Replication, true, false) => coverage_points::GROUP_WOKEN.reach(),
            _ => {}
        }
        self.topics[topic as usize].is_quiescent = is_quiescent;
    }
}

/// The nodes with which a group exchanges claims about this topic.
pub(super) fn partners(topic: Topic, raft: &Raft, non_members: &NonMembers) -> Vec<NodeId> {
    match (topic, raft.role() == Role::Leader) {
        (Topic::Replication, true) => raft.progress().map(|(id, _)| id).collect(),
        (Topic::Replication, false) => Vec::from_iter(raft.leader()),
        (Topic::Leaders, true) => non_members.receivers(raft),
        (Topic::Leaders, false) => Vec::from_iter(non_members.announced_leader()),
    }
}

/// When the core of a quiescent group needs a tick, if it has asked for one at `deadline`.
pub(super) fn delayed_tick(deadline: Time, raft: &Raft, has_better_leader: bool) -> Option<Time> {
    let config = raft.config();
    let pause = if has_better_leader {
        config.election_timeout_max
    } else {
        config.snapshot_retry * TICK_AFTER_RETRIES
    };
    (raft.role() == Role::Leader).then(|| deadline + pause)
}
