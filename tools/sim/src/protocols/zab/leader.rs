//! The leader of an epoch: discovery, synchronization and broadcast.

use super::Zab;
use super::message::{Message, Proposal, Zxid};
use crate::protocols::{Bug, Command, Config, Effect, Effects};
use quorate_types::{NodeId, Time};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Phase {
    #[default]
    Discovery,
    Synchronization,
    Broadcast,
}

/// The state of a leader.
#[derive(Default)]
pub struct Leadership {
    pub(super) phase: Phase,
    /// 0 until a quorum follows.
    epoch: u64,
    /// The accepted epochs of the followers, until there is a new epoch.
    accepted: BTreeMap<NodeId, u64>,
    /// The members that have promised to follow in the new epoch, with their histories.
    promises: BTreeMap<NodeId, (u64, Vec<Proposal>)>,
    /// The members that have accepted the epoch and must get the history.
    joined: BTreeSet<NodeId>,
    /// The members that were sent the history. They get all later proposals.
    synchronized: BTreeSet<NodeId>,
    /// The members that have stored the history, with their last proposal. They get commits.
    stored: BTreeMap<NodeId, Zxid>,
    /// When each member was last heard.
    pub(super) heard: BTreeMap<NodeId, Time>,
    since: Time,
}

impl Zab {
    pub(super) fn on_follower(&mut self, from: NodeId, message: Message, out: &mut Effects<Self>) {
        let Some(leadership) = &mut self.leadership else { return };
        if matches!(message, Message::Ping) && from != self.config.id {
            // Another leader, which follows nobody.
            return;
        }
        leadership.heard.insert(from, self.now);
        match message {
            Message::Follow { accepted_epoch } => self.on_follow(from, accepted_epoch, out),
            Message::AcceptEpoch { epoch, promised, current_epoch, history }
                if epoch == leadership.epoch =>
            {
                leadership.joined.insert(from);
                if promised {
                    leadership.promises.insert(from, (current_epoch, history));
                }
                self.synchronize(out);
            }
            Message::HistoryStored { epoch, last } if epoch == leadership.epoch => {
                leadership.stored.insert(from, last);
                self.on_stored(from, out);
            }
            Message::Ack { zxid } => {
                if let Some(last) = leadership.stored.get_mut(&from) {
                    *last = zxid;
                    self.advance(out);
                }
            }
            // The messages that this member sends to itself as a follower.
            Message::NewEpoch { epoch } if from == self.config.id => {
                self.on_new_epoch(from, epoch, out);
            }
            _ => {}
        }
    }

    /// Phase 1: with a quorum of followers, the new epoch is higher than any that they have
    /// accepted.
    fn on_follow(&mut self, from: NodeId, accepted_epoch: u64, out: &mut Effects<Self>) {
        let majority = self.config.majority();
        let Some(leadership) = &mut self.leadership else { return };
        leadership.forget(from);
        leadership.heard.insert(from, self.now);
        if leadership.epoch > 0 {
            if accepted_epoch > leadership.epoch {
                return self.elect(out);
            }
            let message = Message::NewEpoch { epoch: leadership.epoch };
            return out.push(Effect::Send { to: from, message });
        }
        leadership.accepted.insert(from, accepted_epoch);
        if leadership.accepted.len() >= majority {
            let epoch = leadership.accepted.values().max().map_or(1, |newest| newest + 1);
            leadership.epoch = epoch;
            let message = Message::NewEpoch { epoch };
            let followers = leadership.accepted.keys();
            out.extend(followers.map(|to| Effect::Send { to: *to, message: message.clone() }));
        }
    }

    /// Phase 2: sends the newest history of a quorum to all members that have accepted the epoch,
    /// or the leader's history to one that has joined later.
    fn synchronize(&mut self, out: &mut Effects<Self>) {
        let by_zxid = self.config.has(Bug::ZxidBeforeEpoch);
        let Some(leadership) = &mut self.leadership else { return };
        let epoch = leadership.epoch;
        if leadership.phase == Phase::Discovery {
            if leadership.promises.len() < self.config.majority() {
                return;
            }
            leadership.phase = Phase::Synchronization;
            let age = |(current_epoch, history): &(u64, Vec<Proposal>)| {
                let last = history.last().map_or(Zxid::default(), |(zxid, _)| *zxid);
                (if by_zxid { 0 } else { *current_epoch }, last)
            };
            let promises = std::mem::take(&mut leadership.promises).into_values();
            let newest = promises.max_by_key(age).map(|(_, history)| history).unwrap_or_default();
            self.adopt(epoch, newest, out);
        }
        let Some(leadership) = &mut self.leadership else { return };
        let joined = std::mem::take(&mut leadership.joined);
        let message = Message::NewLeader { epoch, history: self.history.clone() };
        for to in joined.into_iter().filter(|id| *id != self.config.id) {
            leadership.synchronized.insert(to);
            out.push(Effect::Send { to, message: message.clone() });
        }
    }

    /// A member has stored the history. With a quorum, all of it is committed, and phase 3 begins.
    fn on_stored(&mut self, from: NodeId, out: &mut Effects<Self>) {
        let majority = self.config.majority();
        let Some(leadership) = &mut self.leadership else { return };
        let ready: Vec<NodeId> = match leadership.phase {
            Phase::Broadcast => vec![from],
            _ if leadership.stored.len() < majority => return,
            _ => {
                leadership.phase = Phase::Broadcast;
                leadership.stored.keys().copied().collect()
            }
        };
        self.advance(out);
        let committed = self.committed();
        let others = ready.into_iter().filter(|id| *id != self.config.id);
        out.extend(others.map(|to| Effect::Send { to, message: Message::UpToDate { committed } }));
    }

    /// Phase 3. Members that were sent the history also get all later proposals, even if they have
    /// not stored it yet.
    pub(super) fn propose(&mut self, command: Command, out: &mut Effects<Self>) {
        let Some(leadership) = &self.leadership else { return };
        let epoch = leadership.epoch;
        let last = self.last();
        let counter = if last.epoch == epoch { last.counter + 1 } else { 1 };
        let zxid = Zxid { epoch, counter };
        let forgets_joiners = self.config.has(Bug::CommitToJoiner);
        let gets_it = |id: &&NodeId| !forgets_joiners || leadership.stored.contains_key(*id);
        for to in leadership.synchronized.iter().filter(gets_it) {
            out.push(Effect::Send { to: *to, message: Message::Propose { zxid, command } });
        }
        self.store(self.config.id, (zxid, command), out);
    }

    fn committed(&self) -> Zxid {
        self.applied.checked_sub(1).map_or(Zxid::default(), |last| self.history[last].0)
    }

    /// Commits what a quorum has stored.
    fn advance(&mut self, out: &mut Effects<Self>) {
        let Some(leadership) = &self.leadership else { return };
        let mut stored: Vec<Zxid> = leadership.stored.values().copied().collect();
        stored.sort_unstable_by(|left, right| right.cmp(left));
        let Some(zxid) = stored.get(self.config.majority() - 1).copied() else { return };
        if leadership.phase != Phase::Broadcast || zxid <= self.committed() {
            return;
        }
        let followers = leadership.stored.keys().filter(|id| **id != self.config.id);
        out.extend(followers.map(|to| Effect::Send { to: *to, message: Message::Commit { zxid } }));
        self.commit_up_to(zxid, out);
    }
}

impl Leadership {
    pub(super) fn new(since: Time) -> Self {
        Leadership { since, ..Leadership::default() }
    }

    /// The connection with this member has ended. Its promise remains, because it is on its disk.
    pub(super) fn forget(&mut self, id: NodeId) {
        self.accepted.remove(&id);
        self.joined.remove(&id);
        self.synchronized.remove(&id);
        self.stored.remove(&id);
        self.heard.remove(&id);
    }

    /// Whether too few members were heard lately, or it takes too long to begin with phase 3.
    pub(super) fn has_lost_its_quorum(&self, now: Time, config: &Config) -> bool {
        let timeout = 2 * config.timeout_max;
        let is_near = |heard: &&Time| now.since(**heard) < timeout;
        let is_alone = self.heard.values().filter(is_near).count() < config.majority();
        let age = now.since(self.since);
        (is_alone && age >= timeout) || (self.phase != Phase::Broadcast && age >= 2 * timeout)
    }
}
