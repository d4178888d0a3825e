//! When a group can leave its periodic messages to the [heartbeats of its
//! worker](crate::workers::heartbeats).
//!
//! **Invariant:** before a group takes a step that depends on when it has heard its partners, it
//! gets those times.

use super::Group;
use crate::coverage_points;
use crate::input::Input;
use crate::messages::peer::PeerMessage;
use crate::messages::redis_messages::ToGroup;
use crate::messages::worker::{Claim, ReadRound, Topic};
use crate::workers::heartbeats::{Heard, Heartbeats};
use quorate_consensus::raft::{Body, Entry, Message, Payload, Role};
use quorate_types::{NodeId, Time, bug, reach};

/// A group is idle after this many of the longest election timeouts without requests. So claims
/// rarely change.
const IDLE_AFTER_TIMEOUTS: u32 = 2;
/// A quiescent leader still gets a tick after this many times `snapshot_retry`. It then renews the
/// retention of the log.
const TICK_AFTER_RETRIES: u32 = 15;

#[derive(Default)]
pub(super) struct Quiescence {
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
    pub fn on_committed(&mut self, now: Time, entries: &[Entry]) {
        if entries.iter().any(|entry| matches!(entry.payload, Payload::Command(_))) {
            self.active_at = Some(now);
        }
    }
}

impl Group {
    /// Whether its worker sends the periodic messages of this topic for it.
    #[must_use]
    pub fn is_quiescent(&self, topic: Topic) -> bool {
        self.quiescence.topics[topic as usize].is_quiescent
    }

    pub(super) fn raft_deadline(&self) -> Option<Time> {
        let deadline = self.raft.next_deadline()?;
        if self.is_quiescent(Topic::Replication) {
            let config = self.raft.config();
            let pause = if self.has_better_leader() {
                config.election_timeout_max
            } else {
                config.snapshot_retry * TICK_AFTER_RETRIES
            };
            return self.leads().then(|| deadline + pause);
        }
        (!(self.raft.is_dormant() && self.is_elsewhere())).then_some(deadline)
    }

    fn leads(&self) -> bool {
        self.raft.role() == Role::Leader
    }

    /// Call this before each step.
    pub(crate) fn prepare_step(
        &mut self,
        now: Time,
        input: &Input,
        heartbeats: &mut [Heartbeats; 2],
    ) {
        let mut needs_contact = self.quiescence.topics[Topic::Replication as usize].claim.is_some();
        match input {
            Input::Requests { .. }
            | Input::FromMachine {
                message: ToGroup::Propose { .. } | ToGroup::ConfirmRead { .. },
                ..
            } => {
                self.quiescence.active_at = Some(now);
            }
            Input::Peer {
                message:
                    PeerMessage::Raft(Message {
                        body: Body::PreVote { .. } | Body::Vote { .. }, ..
                    }),
                ..
            } => needs_contact = true,
            Input::Tick { .. } | Input::Members { .. } => {
                needs_contact = true;
                self.hear_partners(now, Topic::Leaders, heartbeats);
            }
            _ => {}
        }
        if needs_contact {
            self.hear_partners(now, Topic::Replication, heartbeats);
        }
        if matches!(input, Input::Members { .. }) {
            // The claim can stay the same, while other nodes need it.
            self.set_claim(Topic::Leaders, None, heartbeats);
        }
    }

    /// Call this after each step.
    pub(crate) fn finish_step(&mut self, now: Time, heartbeats: &mut [Heartbeats; 2]) {
        for topic in Topic::ALL {
            let claim = self.claim(now, topic);
            let has_changed = claim != self.quiescence.topics[topic as usize].claim;
            if has_changed {
                self.set_claim(topic, claim, heartbeats);
            }
            // A busy leader has a claim for all other nodes, and its steps do not concern them.
            if claim.is_some()
                && (has_changed || topic == Topic::Replication || self.non_members.take_announced())
            {
                self.review(now, topic, heartbeats);
            }
        }
    }

    pub(crate) fn set_claim(
        &mut self,
        topic: Topic,
        claim: Option<Claim>,
        heartbeats: &mut [Heartbeats; 2],
    ) {
        let partners = if claim.is_some() { self.partners(topic) } else { Vec::new() };
        let standing = &mut self.quiescence.topics[topic as usize];
        let heartbeats = &mut heartbeats[topic as usize];
        standing.partners.iter().for_each(|id| heartbeats.set(*id, self.id, None));
        partners.iter().for_each(|id| heartbeats.set(*id, self.id, claim));
        *standing = Standing { claim, partners, is_quiescent: false };
    }

    fn claim(&self, now: Time, topic: Topic) -> Option<Claim> {
        if topic == Topic::Leaders {
            return self.claim_about_leader();
        }
        let idle_after = self.raft.config().election_timeout_max * IDLE_AFTER_TIMEOUTS;
        (self.quiescence.active_at.is_none_or(|at| at + idle_after <= now)
            && self.raft.is_settled())
        .then(|| Claim { term: self.raft.term(), state: self.raft.last_index().0 })
    }

    fn partners(&self, topic: Topic) -> Vec<NodeId> {
        match (topic, self.leads()) {
            (Topic::Replication, true) => self.raft.progress().map(|(id, _)| id).collect(),
            (Topic::Replication, false) => Vec::from_iter(self.raft.leader()),
            (Topic::Leaders, true) => self.non_members(),
            (Topic::Leaders, false) => Vec::from_iter(self.non_members.announced_leader()),
        }
    }

    pub(crate) fn hear_partners(&mut self, now: Time, topic: Topic, heartbeats: &[Heartbeats; 2]) {
        for id in self.partners(topic) {
            self.hear(now, topic, id, heartbeats[topic as usize].heard(id, self.id));
        }
    }

    /// Counts the last claim of a peer as a message of this group.
    pub(crate) fn hear(&mut self, now: Time, topic: Topic, from: NodeId, heard: Option<Heard>) {
        let Some(Heard { claim: Some(claim), at, .. }) =
            heard.filter(|_| !self.lost.contains(&from))
        else {
            return;
        };
        match topic {
            Topic::Replication => self.raft.on_heard(now, from, claim.term, at),
            Topic::Leaders => self.non_members.on_heard(from, claim.term, at),
        }
    }

    /// Decides whether the group is quiescent. A leader ignores dead members, if the others are a
    /// quorum.
    pub(crate) fn review(&mut self, now: Time, topic: Topic, heartbeats: &[Heartbeats; 2]) {
        self.hear_partners(now, topic, heartbeats);
        let Standing { claim: claim @ Some(_), partners, is_quiescent: was_quiescent } =
            &self.quiescence.topics[topic as usize]
        else {
            return;
        };
        let heard = |id| {
            heartbeats[topic as usize]
                .heard(id, self.id)
                .filter(|heard| !heard.is_silent && !self.lost.contains(&id))
        };
        let agrees = |id| heard(id).is_some_and(|heard| heard.claim == *claim);
        let mut partners = partners.iter().copied();
        let is_quiescent = match (topic, self.leads()) {
            (_, false) => partners.all(agrees),
            (Topic::Leaders, true) => partners.all(|id| {
                agrees(id) || heard(id).is_none() && !self.non_members.is_active(now, id)
            }),
            (Topic::Replication, true) => {
                let is_dead = |id| heard(id).is_none() && !self.raft.is_active(id);
                partners.all(|id| agrees(id) && self.raft.has_replicated_to(id) || is_dead(id))
                    && self.raft.configuration().has_quorum(|id| id == self.me || agrees(id))
            }
        };
        match (topic, *was_quiescent, is_quiescent) {
            (Topic::Replication, false, true) => coverage_points::GROUP_QUIESCED.reach(),
            (Topic::Replication, true, false) => coverage_points::GROUP_WOKEN.reach(),
            _ => {}
        }
        self.quiescence.topics[topic as usize].is_quiescent = is_quiescent;
    }

    /// Confirms a round of the leader without a step. Returns false if it must be handled as a
    /// heartbeat.
    pub(crate) fn confirm(&mut self, now: Time, from: NodeId, round: ReadRound) -> bool {
        let mut confirms =
            self.raft.only_confirms(from, round.term, round.commit) && !self.lost.contains(&from);
        reach!("worker: a former leader asked to confirm a read", if round.term < self.raft.term());
        bug!(CONFIRMATION_HIDES_TERM, confirms |= round.term < self.raft.term());
        if confirms {
            self.raft.on_heard(now, from, round.term, now);
        }
        confirms
    }
}
