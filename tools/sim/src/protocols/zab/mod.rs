//! ZAB, the protocol of ZooKeeper: a primary broadcasts changes over connections that keep their
//! order.
//!
//! Source: Junqueira, Reed, Serafini, "Zab: High-performance broadcast for primary-backup systems"
//! (2011).
//!
//! | term | meaning |
//! |---|---|
//! | epoch | the number of a leadership |
//! | zxid | the number of a proposal: the epoch and a counter |
//! | history | the log |
//! | accepted epoch | the newest epoch whose leader this member has promised to follow |
//! | current epoch | the epoch whose history this member has |
//!
//! | phase | what happens |
//! |---|---|
//! | 0, election | the members vote for the one with the newest history |
//! | 1, discovery | a quorum promises to follow the leader in a new epoch, and sends its histories |
//! | 2, synchronization | a quorum stores the newest of these histories. Then all of it is committed |
//! | 3, broadcast | the leader proposes commands. What a quorum has stored is committed, in order |
//!
//! **Invariant:** a history is on disk before the current epoch that names it. So of a quorum of
//! histories, the one with the highest current epoch and then the highest zxid contains everything
//! that is committed.
//!
//! **Channels:** unlike the other protocols, ZAB needs connections that deliver everything in
//! order. When one ends, the follower begins again with phase 0, and its leader forgets it.
//!
//! **Differences from the paper:** phase 0 is a simple vote, which the paper leaves open. A leader
//! that hears of a higher accepted epoch steps down, because the member that has it could never
//! follow. ZooKeeper sends only the differences between histories.

mod leader;
mod message;

pub use message::{Candidate, Message, Record, Zxid};

use crate::protocols::{Bug, Config, Core, Effect, Effects, Input, Position, Summary, Value};
use leader::{Leadership, Phase};
use message::Proposal;
use quorate_consensus::raft::Role;
use quorate_types::{NodeId, Rng, Time};
use std::collections::BTreeMap;

pub struct Zab {
    config: Config,
    rng: Rng,
    now: Time,
    accepted_epoch: u64,
    current_epoch: u64,
    history: Vec<Proposal>,
    /// The number of proposals that are committed and applied.
    applied: usize,
    /// The member that this one follows, which can be itself. `None` in phase 0.
    leader: Option<NodeId>,
    leadership: Option<Leadership>,
    /// Whether the leader has sent its history since this member follows it. Everything before that
    /// is out of date.
    is_synchronized: bool,
    /// Phase 0: the latest vote of each other member, and when it came.
    votes: BTreeMap<NodeId, (Candidate, NodeId, Time)>,
    /// When to repeat votes or pings.
    next_beat: Time,
    /// When to give up the leader.
    timeout: Time,
}

impl Core for Zab {
    type Message = Message;
    type Record = Record;

    const USES_CONNECTIONS: bool = true;

    fn start(config: Config, records: Vec<Record>, now: Time, seed: u64) -> Self {
        let mut zab = Zab {
            config,
            rng: Rng::new(seed),
            now,
            accepted_epoch: 0,
            current_epoch: 0,
            history: Vec::new(),
            applied: 0,
            leader: None,
            leadership: None,
            is_synchronized: false,
            votes: BTreeMap::new(),
            next_beat: now,
            timeout: now,
        };
        for record in records {
            match record {
                Record::AcceptedEpoch(epoch) => zab.accepted_epoch = epoch,
                Record::CurrentEpoch(epoch) => zab.current_epoch = epoch,
                Record::History(history) => zab.history = history,
                Record::Proposal(proposal) => zab.history.push(proposal),
            }
        }
        zab
    }

    fn step(&mut self, now: Time, input: Input<Message>, out: &mut Effects<Self>) {
        self.now = self.now.max(now);
        match input {
            Input::Message { from, message } => self.on_message(from, message, out),
            Input::Request { command } if self.is_leader() => self.propose(command, out),
            Input::Request { command } => {
                // The client repeats its request if there is no leader.
                let leader = self.leader.filter(|leader| *leader != self.config.id);
                out.extend(
                    leader.map(|to| Effect::Send { to, message: Message::Request { command } }),
                );
            }
            Input::Disconnected { from } => {
                if let Some(leadership) = &mut self.leadership {
                    leadership.forget(from);
                }
                if self.leader == Some(from) {
                    self.elect(out);
                }
            }
            Input::Tick => self.on_tick(out),
        }
    }

    fn next_deadline(&self) -> Time {
        if self.leader.is_some() && self.leadership.is_none() {
            self.timeout
        } else {
            self.next_beat
        }
    }

    fn leadership(&self) -> u64 {
        self.accepted_epoch
    }

    fn role(&self) -> Role {
        match (&self.leadership, self.leader) {
            (Some(leadership), _) if leadership.phase == Phase::Broadcast => Role::Leader,
            (Some(_), _) => Role::Candidate,
            (None, Some(_)) => Role::Follower,
            (None, None) => Role::PreCandidate,
        }
    }

    fn keeps(&self, position: Position, chosen: Value) -> bool {
        self.history.get(position as usize - 1).map(|(_, command)| Some(*command)) == Some(chosen)
    }

    fn check_invariants(&self) {
        assert!(
            self.accepted_epoch >= self.current_epoch,
            "a member follows only an accepted epoch"
        );
        assert!(self.applied <= self.history.len(), "applied proposals are in the history");
        if let [.., (before, _), (last, _)] = self.history[..] {
            let follows = before.epoch == last.epoch && last.counter == before.counter + 1;
            assert!(
                follows || (before.epoch < last.epoch && last.counter == 1),
                "no proposal is missing"
            );
        }
    }

    fn describe(message: &Message, summary: Summary) -> Summary {
        message.describe(summary)
    }
}

impl Zab {
    fn last(&self) -> Zxid {
        self.history.last().map_or(Zxid::default(), |(zxid, _)| *zxid)
    }

    fn candidate(&self) -> Candidate {
        // The order of the fields decides: first the epoch of the history, then its last zxid.
        let by_zxid = self.config.has(Bug::ZxidBeforeEpoch);
        let current_epoch = if by_zxid { 0 } else { self.current_epoch };
        Candidate { current_epoch, last: self.last(), id: self.config.id }
    }

    fn on_tick(&mut self, out: &mut Effects<Self>) {
        if self.now < self.next_deadline() {
            return;
        }
        self.next_beat = self.now + self.config.heartbeat;
        match (&self.leadership, self.leader) {
            (Some(leadership), _) if leadership.has_lost_its_quorum(self.now, &self.config) => {
                self.elect(out);
            }
            (Some(leadership), _) => {
                let followers = leadership.heard.keys();
                out.extend(followers.map(|to| Effect::Send { to: *to, message: Message::Ping }));
            }
            (None, Some(_)) => self.elect(out),
            (None, None) => self.count_votes(out),
        }
    }

    fn on_message(&mut self, from: NodeId, message: Message, out: &mut Effects<Self>) {
        match message {
            Message::Request { command } if self.is_leader() => self.propose(command, out),
            Message::Vote { candidate, leader } => self.on_vote(from, candidate, leader, out),
            // A member ignores followers until it leads, so they try again.
            Message::Leads
                if self.leader.is_none_or(|leader| leader == from && !self.is_synchronized) =>
            {
                self.follow(from, out);
            }
            // A vote for this member, which does not lead yet.
            Message::Follow { .. } if self.leader.is_none() => {
                self.votes.insert(from, (self.candidate(), self.config.id, self.now));
            }
            message if self.leadership.is_some() => self.on_follower(from, message, out),
            message if self.leader == Some(from) => self.on_leader(from, message, out),
            _ => {}
        }
    }

    // Phase 0: election.

    fn elect(&mut self, out: &mut Effects<Self>) {
        self.leader = None;
        self.leadership = None;
        self.votes.clear();
        self.next_beat = self.now + self.config.heartbeat;
        self.vote(self.config.id, out);
    }

    fn vote(&self, leader: NodeId, out: &mut Effects<Self>) {
        self.config.broadcast(&Message::Vote { candidate: self.candidate(), leader }, out);
    }

    fn on_vote(
        &mut self,
        from: NodeId,
        candidate: Candidate,
        leader: NodeId,
        out: &mut Effects<Self>,
    ) {
        if self.leadership.is_some() {
            out.push(Effect::Send { to: from, message: Message::Leads });
        }
        if self.leader == Some(from) && self.is_synchronized {
            // That member is no longer the leader.
            self.elect(out);
        }
        if self.leader.is_none() {
            self.votes.insert(from, (candidate, leader, self.now));
        }
    }

    /// Votes for the member with the newest history among those that respond. Once in a heartbeat,
    /// so that there is time to hear of better candidates.
    fn count_votes(&mut self, out: &mut Effects<Self>) {
        let now = self.now;
        let timeout = self.config.timeout_min;
        self.votes.retain(|_, (_, _, at)| now.since(*at) < timeout);
        let candidates = self.votes.values().map(|(candidate, _, _)| *candidate);
        let best = candidates.fold(self.candidate(), Candidate::max).id;
        let agreeing = self.votes.values().filter(|(_, leader, _)| *leader == best).count() + 1;
        if agreeing >= self.config.majority() {
            return self.follow(best, out);
        }
        self.vote(best, out);
    }

    /// Follows a member in a new epoch, or leads.
    fn follow(&mut self, leader: NodeId, out: &mut Effects<Self>) {
        self.leader = Some(leader);
        self.is_synchronized = false;
        self.timeout = self.now + 2 * self.config.timeout(&mut self.rng);
        if leader == self.config.id {
            self.leadership = Some(Leadership::new(self.now));
            self.config.broadcast(&Message::Leads, out);
        }
        let accepted_epoch = self.accepted_epoch;
        // A leader also follows itself.
        out.push(Effect::Send { to: leader, message: Message::Follow { accepted_epoch } });
    }

    // The follower. A leader is its own follower.

    fn on_leader(&mut self, from: NodeId, message: Message, out: &mut Effects<Self>) {
        self.timeout = self.now + self.config.timeout(&mut self.rng);
        match message {
            Message::NewEpoch { epoch } => self.on_new_epoch(from, epoch, out),
            Message::NewLeader { epoch, history } if epoch == self.accepted_epoch => {
                self.adopt(epoch, history, out);
            }
            Message::NewLeader { .. } => self.elect(out),
            Message::Ping => out.push(Effect::Send { to: from, message: Message::Pong }),
            _ if !self.is_synchronized => {}
            Message::Propose { zxid, command } if zxid > self.last() => {
                self.store(from, (zxid, command), out);
            }
            Message::UpToDate { committed: zxid } | Message::Commit { zxid } => {
                self.commit_up_to(zxid, out);
            }
            _ => {}
        }
    }

    /// An epoch is accepted once. So no two leaders get the promises of a quorum for it.
    fn on_new_epoch(&mut self, from: NodeId, epoch: u64, out: &mut Effects<Self>) {
        if epoch < self.accepted_epoch {
            return self.elect(out);
        }
        let promised = epoch > self.accepted_epoch;
        self.accepted_epoch = epoch;
        let current_epoch = self.current_epoch;
        let history = self.history.clone();
        let message = Message::AcceptEpoch { epoch, promised, current_epoch, history };
        out.push(Effect::Write {
            records: vec![Record::AcceptedEpoch(epoch)],
            then: vec![(from, message)],
        });
    }

    /// Replaces the history: first the history on disk, then the epoch that names it, then the
    /// response.
    fn adopt(&mut self, epoch: u64, history: Vec<Proposal>, out: &mut Effects<Self>) {
        let Some(leader) = self.leader else { return };
        self.current_epoch = epoch;
        self.history = history;
        self.is_synchronized = true;
        let mut records = vec![Record::History(self.history.clone()), Record::CurrentEpoch(epoch)];
        if self.config.has(Bug::EpochBeforeHistory) {
            records.reverse();
        }
        let stored = Message::HistoryStored { epoch, last: self.last() };
        if self.config.has(Bug::JoinBeforeSync) {
            out.push(Effect::Write { records, then: Vec::new() });
            out.push(Effect::Send { to: leader, message: stored });
        } else {
            out.push(Effect::Write { records, then: vec![(leader, stored)] });
        }
    }

    fn store(&mut self, leader: NodeId, proposal: Proposal, out: &mut Effects<Self>) {
        self.history.push(proposal);
        let then = vec![(leader, Message::Ack { zxid: proposal.0 })];
        out.push(Effect::Write { records: vec![Record::Proposal(proposal)], then });
    }

    fn commit_up_to(&mut self, zxid: Zxid, out: &mut Effects<Self>) {
        while let Some((next, command)) = self.history.get(self.applied)
            && *next <= zxid
        {
            self.applied += 1;
            out.push(Effect::Apply { value: Some(*command) });
        }
    }
}
