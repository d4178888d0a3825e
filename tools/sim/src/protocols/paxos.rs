//! Multi-Paxos: the members choose a value for each slot of a log, and one of them proposes all
//! values.
//!
//! Sources: Lamport, "Paxos Made Simple" (2001), whose section 3 is the replicated log; Howard,
//! Malkhi, Spiegelman, "Flexible Paxos" (2016), for the sizes of the quorums.
//!
//! | term | meaning |
//! |---|---|
//! | ballot | the number of a leadership; it contains its proposer, so two proposers never use the same one |
//! | slot | a position in the log |
//! | proposer, acceptor, learner | the roles of the paper; each member has all three |
//! | phase 1 | the acceptors promise to ignore older ballots, and report what they have accepted |
//! | phase 2 | the acceptors accept values. A value is chosen once a phase-2 quorum has accepted it in one ballot |
//!
//! **Invariant:** if a value was chosen in a ballot, every higher ballot proposes this value for
//! the slot. Each phase-1 quorum has a member in common with each phase-2 quorum, and reports what
//! that member has accepted.
//!
//! **Differences from the paper:** a member starts a ballot when it has heard nothing from a leader
//! for a while; the paper leaves leader election open. One promise covers all slots. Members learn
//! which slots are chosen from the leader's next message, and request the values that they lack.

use super::words::BALLOT_BASE;
use crate::protocols::{
    Bug, Command, Config, Core, Effect, Effects, Input, Position, Summary, Value,
};
use quorate_consensus::raft;
use quorate_types::{NodeId, Rng, Time, reach};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The number of a leadership. The counter decides, and then the proposer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Ballot {
    counter: u64,
    proposer: NodeId,
}

impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.counter, self.proposer)
    }
}

/// A value that an acceptor has accepted.
#[derive(Clone, Copy, Debug)]
pub struct Report {
    slot: Position,
    ballot: Ballot,
    value: Value,
}

#[derive(Clone, Debug)]
pub enum Message {
    /// A member passes a command of its client to the leader.
    Request { command: Command },
    /// Phase 1: promise to ignore older ballots, and report what you have accepted from this slot
    /// on.
    Prepare { ballot: Ballot, first: Position },
    /// The response, once the promise is on disk.
    Promise { ballot: Ballot, reports: Vec<Report> },
    /// Phase 2: accept this value. All slots up to `chosen` are chosen.
    Accept { ballot: Ballot, slot: Position, value: Value, chosen: Position },
    /// The response, once the value is on disk.
    Accepted { ballot: Ballot, slot: Position },
    /// The acceptor has promised to ignore this ballot.
    Refused { promised: Ballot },
    /// The leader is alive. All slots up to `chosen` are chosen.
    Alive { ballot: Ballot, chosen: Position },
    /// Which values are chosen from this slot on?
    Query { first: Position },
    /// These values are chosen, from slot `first` on.
    Learn { first: Position, values: Vec<Value> },
}

/// The durable state of an acceptor.
#[derive(Clone, Copy, Debug)]
pub enum Record {
    Promised(Ballot),
    Accepted(Report),
}

/// The state of a proposer.
enum Role {
    Follower,
    /// In phase 1, with the promises so far.
    Candidate(Ballot, BTreeMap<NodeId, Vec<Report>>),
    Leader(Leadership),
}

struct Leadership {
    ballot: Ballot,
    /// The next slot without a proposal.
    next: Position,
    /// The proposals that are not chosen yet.
    open: BTreeMap<Position, Proposal>,
}

struct Proposal {
    value: Value,
    acceptors: BTreeSet<NodeId>,
    /// When to send it again to the acceptors that have not accepted it.
    repeat_at: Time,
}

pub struct Paxos {
    config: Config,
    rng: Rng,
    now: Time,
    /// Acceptor: the highest ballot that it has promised or accepted.
    promised: Ballot,
    /// Acceptor: the newest value that it has accepted for each slot.
    accepted: BTreeMap<Position, (Ballot, Value)>,
    /// Learner: the chosen values.
    chosen: BTreeMap<Position, Value>,
    /// Learner: all slots up to here are chosen and applied.
    applied: Position,
    role: Role,
    /// The member whose proposals this one accepts.
    leader: Option<NodeId>,
    /// The highest counter of a ballot that this member knows.
    highest: u64,
    /// For a leader, when to send the next heartbeat. For others, when to start a ballot.
    deadline: Time,
}

impl Core for Paxos {
    type Message = Message;
    type Record = Record;

    fn start(config: Config, records: Vec<Record>, now: Time, seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let mut paxos = Paxos {
            deadline: now + config.timeout(&mut rng),
            config,
            rng,
            now,
            promised: Ballot::default(),
            accepted: BTreeMap::new(),
            chosen: BTreeMap::new(),
            applied: 0,
            role: Role::Follower,
            leader: None,
            highest: 0,
        };
        for record in records {
            match record {
                Record::Promised(ballot) => paxos.promised = ballot,
                Record::Accepted(report) => paxos.accept(report),
            }
        }
        paxos.highest = paxos.promised.counter;
        if config.has(Bug::BallotUsedAgain) && paxos.promised.proposer == config.id {
            paxos.highest -= 1;
        }
        paxos
    }

    fn step(&mut self, now: Time, input: Input<Message>, out: &mut Effects<Self>) {
        self.now = self.now.max(now);
        match input {
            Input::Message { from, message } => self.on_message(from, message, out),
            Input::Request { command } => match (&self.role, self.leader) {
                (Role::Leader(_), _) => self.propose(Some(command), out),
                (_, Some(to)) => {
                    out.push(Effect::Send { to, message: Message::Request { command } });
                }
                // The client repeats its request.
                (_, None) => {}
            },
            Input::Disconnected { .. } => {}
            Input::Tick if self.now < self.deadline => {}
            Input::Tick => match self.role {
                Role::Leader(_) => self.send_heartbeat(out),
                _ => self.start_ballot(out),
            },
        }
        self.apply(out);
    }

    fn next_deadline(&self) -> Time {
        self.deadline
    }

    /// 302 for the third ballot of member 2.
    fn leadership(&self) -> u64 {
        BALLOT_BASE * self.promised.counter + self.promised.proposer.0
    }

    fn role(&self) -> raft::Role {
        match self.role {
            Role::Follower => raft::Role::Follower,
            Role::Candidate(..) => raft::Role::Candidate,
            Role::Leader(_) => raft::Role::Leader,
        }
    }

    fn keeps(&self, slot: Position, chosen: Value) -> bool {
        let Role::Leader(leadership) = &self.role else { return false };
        let open = || leadership.open.get(&slot).map(|proposal| proposal.value);
        self.chosen.get(&slot).copied().or_else(open) == Some(chosen)
    }

    fn check_invariants(&self) {
        let newest =
            self.accepted.last_key_value().map(|(_, (ballot, _))| *ballot).unwrap_or_default();
        let may_forget = self.config.has(Bug::AcceptWithoutPromise);
        assert!(newest <= self.promised || may_forget, "an accepted ballot is also promised");
        assert!(self.chosen.len() as u64 >= self.applied, "applied slots are chosen");
    }

    fn describe(message: &Message, summary: Summary) -> Summary {
        let report = |summary: Summary, report: &Report| {
            summary.number("slot", report.slot).number("ballot", report.ballot).value(report.value)
        };
        match message {
            Message::Request { command } => summary.named("Request").value(*command),
            Message::Prepare { ballot, first } => {
                summary.named("Prepare").number("ballot", ballot).number("from slot", first)
            }
            Message::Promise { ballot, reports } => {
                summary.named("Promise").number("ballot", ballot).list("accepted", reports, report)
            }
            Message::Accept { ballot, slot, value, chosen } => {
                let accept = summary.named("Accept").number("ballot", ballot).number("slot", slot);
                accept.value(*value).number("chosen up to", chosen)
            }
            Message::Accepted { ballot, slot } => {
                summary.named("Accepted").number("ballot", ballot).number("slot", slot)
            }
            Message::Refused { promised } => {
                summary.named("Refused").number("promised ballot", promised)
            }
            Message::Alive { ballot, chosen } => {
                summary.named("Alive").number("ballot", ballot).number("chosen up to", chosen)
            }
            Message::Query { first } => summary.named("Query").number("from slot", first),
            Message::Learn { first, values } => {
                let learn = summary.named("Learn").number("from slot", first);
                learn.list("chosen", values, |list, value| list.value(*value))
            }
        }
    }
}

impl Paxos {
    /// With an even number of members, half of them are enough for phase 2, because phase 1 needs
    /// one more.
    fn phase_2_quorum(&self) -> usize {
        self.config.nodes as usize + 1 - self.config.majority()
    }

    fn phase_1_quorum(&self) -> usize {
        let quorum = self.config.majority();
        if self.config.has(Bug::PhasesDisjoint) { quorum - 1 } else { quorum }
    }

    fn on_message(&mut self, from: NodeId, message: Message, out: &mut Effects<Self>) {
        match message {
            Message::Request { command } => {
                if self.is_leader() {
                    self.propose(Some(command), out);
                }
            }

            Message::Prepare { ballot, first } => self.on_prepare(from, ballot, first, out),
            Message::Promise { ballot, reports } => self.on_promise(from, ballot, reports, out),
            Message::Accept { ballot, slot, value, chosen } => {
                if self.follows(from, ballot, out) {
                    let report = Report { slot, ballot, value };
                    self.accept(report);
                    let then = vec![(from, Message::Accepted { ballot, slot })];
                    out.push(Effect::Write { records: vec![Record::Accepted(report)], then });
                    self.learn_up_to(ballot, chosen);
                }
            }
            Message::Accepted { ballot, slot } => self.on_accepted(from, ballot, slot),
            Message::Refused { promised } => {
                self.highest = self.highest.max(promised.counter);
                self.give_up_below(promised);
            }

            Message::Alive { ballot, chosen } => {
                if self.follows(from, ballot, out) {
                    self.learn_up_to(ballot, chosen);
                    self.apply(out);
                    if self.applied < chosen {
                        out.push(Effect::Send {
                            to: from,
                            message: Message::Query { first: self.applied + 1 },
                        });
                    }
                }
            }
            Message::Query { first } => {
                let values = (first..=self.applied).map(|slot| self.chosen[&slot]).collect();
                out.push(Effect::Send { to: from, message: Message::Learn { first, values } });
            }
            Message::Learn { first, values } => self.chosen.extend((first..).zip(values)),
        }
    }

    // Proposer.

    /// Phase 1 for all slots that this member does not know to be chosen.
    fn start_ballot(&mut self, out: &mut Effects<Self>) {
        self.highest += 1;
        let ballot = Ballot { counter: self.highest, proposer: self.config.id };
        self.role = Role::Candidate(ballot, BTreeMap::new());
        self.deadline = self.now + self.config.timeout(&mut self.rng);
        let first = self.applied + 1;
        // The proposer promises first. So its ballot is on disk before anybody else hears of it.
        self.promise(ballot);
        let prepare = |to| (to, Message::Prepare { ballot, first });
        let then = self.config.members().map(prepare).collect();
        out.push(Effect::Write { records: vec![Record::Promised(ballot)], then });
    }

    fn on_promise(
        &mut self,
        from: NodeId,
        ballot: Ballot,
        reports: Vec<Report>,
        out: &mut Effects<Self>,
    ) {
        let quorum = self.phase_1_quorum();
        let Role::Candidate(own, promises) = &mut self.role else { return };
        if ballot != *own {
            return;
        }
        promises.insert(from, reports);
        if promises.len() >= quorum {
            let promises = std::mem::take(promises);
            self.take_over(ballot, promises.into_values().flatten(), out);
        }
    }

    /// The invariant: for each slot, propose the value of the highest ballot that was reported. If
    /// there is none, no value can have been chosen, and the slot is filled with nothing.
    fn take_over(
        &mut self,
        ballot: Ballot,
        reports: impl Iterator<Item = Report>,
        out: &mut Effects<Self>,
    ) {
        let mut highest: BTreeMap<Position, Report> = BTreeMap::new();
        for report in reports {
            let known = highest.entry(report.slot).or_insert(report);
            if report.ballot > known.ballot || self.config.has(Bug::NewestReportWins) {
                *known = report;
            }
        }
        let last = highest.last_key_value().map_or(0, |(slot, _)| *slot).max(self.applied);
        self.role =
            Role::Leader(Leadership { ballot, next: self.applied + 1, open: BTreeMap::new() });
        for slot in self.applied + 1..=last {
            match highest.get(&slot) {
                Some(report) => self.propose(report.value, out),
                None if self.config.has(Bug::HoleLeftOpen) => self.skip_slot(),
                None => self.propose(None, out),
            }
        }
        self.send_heartbeat(out);
    }

    fn skip_slot(&mut self) {
        if let Role::Leader(leadership) = &mut self.role {
            leadership.next += 1;
        }
    }

    /// Phase 2 for the next slot.
    fn propose(&mut self, value: Value, out: &mut Effects<Self>) {
        let Role::Leader(leadership) = &mut self.role else { return };
        let ballot = leadership.ballot;
        let slot = leadership.next;
        let chosen = self.applied;
        leadership.next += 1;
        let repeat_at = self.now + self.config.timeout_min;
        leadership.open.insert(slot, Proposal { value, acceptors: BTreeSet::new(), repeat_at });
        let message = Message::Accept { ballot, slot, value, chosen };
        self.config.broadcast(&message, out);
        out.push(Effect::Send { to: self.config.id, message });
    }

    fn on_accepted(&mut self, from: NodeId, ballot: Ballot, slot: Position) {
        let quorum = self.phase_2_quorum();
        let Role::Leader(leadership) = &mut self.role else { return };
        if ballot != leadership.ballot {
            return;
        }
        let Some(proposal) = leadership.open.get_mut(&slot) else { return };
        proposal.acceptors.insert(from);
        if proposal.acceptors.len() >= quorum {
            self.chosen.insert(slot, proposal.value);
            leadership.open.remove(&slot);
        }
    }

    /// Sends a heartbeat, and repeats proposals whose messages may be lost.
    fn send_heartbeat(&mut self, out: &mut Effects<Self>) {
        self.deadline = self.now + self.config.heartbeat;
        let Role::Leader(Leadership { ballot, open, .. }) = &mut self.role else { return };
        let ballot = *ballot;
        let chosen = self.applied;
        self.config.broadcast(&Message::Alive { ballot, chosen }, out);
        for (&slot, proposal) in
            open.iter_mut().filter(|(_, proposal)| proposal.repeat_at <= self.now)
        {
            proposal.repeat_at = self.now + self.config.timeout_min;
            let message = Message::Accept { ballot, slot, value: proposal.value, chosen };
            let missing = self.config.members().filter(|id| !proposal.acceptors.contains(id));
            out.extend(missing.map(|to| Effect::Send { to, message: message.clone() }));
        }
    }

    /// Ends this member's ballot if it is older than `ballot`.
    fn give_up_below(&mut self, ballot: Ballot) {
        let own = match &self.role {
            Role::Follower => return,
            Role::Candidate(own, _) | Role::Leader(Leadership { ballot: own, .. }) => *own,
        };
        if own < ballot {
            self.role = Role::Follower;
            self.deadline = self.now + self.config.timeout(&mut self.rng);
        }
    }

    // Acceptor.

    fn on_prepare(
        &mut self,
        from: NodeId,
        ballot: Ballot,
        first: Position,
        out: &mut Effects<Self>,
    ) {
        if self.refuses(from, ballot, out) {
            return;
        }
        self.promise(ballot);
        if from != self.config.id {
            self.leader = None;
            self.deadline = self.now + self.config.timeout(&mut self.rng);
        }
        let hides = |slot: &Position| {
            self.config.has(Bug::PromiseHidesChosen) && self.chosen.contains_key(slot)
        };
        let accepted = self.accepted.range(first..).filter(|(slot, _)| !hides(slot));
        let reports =
            accepted.map(|(&slot, &(ballot, value))| Report { slot, ballot, value }).collect();
        let records = vec![Record::Promised(ballot)];
        let response = (from, Message::Promise { ballot, reports });
        if self.config.has(Bug::PromiseBeforeSync) {
            out.push(Effect::Write { records, then: Vec::new() });
            out.push(Effect::Send { to: response.0, message: response.1 });
        } else {
            out.push(Effect::Write { records, then: vec![response] });
        }
    }

    fn promise(&mut self, ballot: Ballot) {
        self.promised = ballot;
        self.highest = self.highest.max(ballot.counter);
        self.give_up_below(ballot);
    }

    fn accept(&mut self, Report { slot, ballot, value }: Report) {
        reach!("paxos: an acceptor accepted a ballot that it had not promised", if ballot > self.promised);
        self.accepted.insert(slot, (ballot, value));
        if !self.config.has(Bug::AcceptWithoutPromise) {
            self.promised = self.promised.max(ballot);
        }
    }

    /// Whether this acceptor has promised to ignore the ballot. If so, notifies the sender.
    fn refuses(&self, from: NodeId, ballot: Ballot, out: &mut Effects<Self>) -> bool {
        let is_old = ballot < self.promised;
        if is_old {
            out.push(Effect::Send {
                to: from,
                message: Message::Refused { promised: self.promised },
            });
        }
        is_old
    }

    /// Handles a message from a leader. Returns whether this member accepts its proposals.
    fn follows(&mut self, from: NodeId, ballot: Ballot, out: &mut Effects<Self>) -> bool {
        if self.refuses(from, ballot, out) {
            return false;
        }
        self.highest = self.highest.max(ballot.counter);
        self.give_up_below(ballot);
        self.leader = Some(from);
        if from != self.config.id {
            self.deadline = self.now + self.config.timeout(&mut self.rng);
        }
        true
    }

    // Learner.

    /// All slots up to `chosen` are chosen. This member knows the value if it has accepted it in
    /// the same ballot. A value of an older ballot can have been replaced.
    fn learn_up_to(&mut self, ballot: Ballot, chosen: Position) {
        for (&slot, &(accepted_in, value)) in
            self.accepted.range(self.applied + 1..=chosen.max(self.applied + 1))
        {
            let is_chosen = accepted_in == ballot || self.config.has(Bug::ChosenByPosition);
            if slot <= chosen && is_chosen {
                self.chosen.entry(slot).or_insert(value);
            }
        }
    }

    fn apply(&mut self, out: &mut Effects<Self>) {
        while let Some(value) = self.chosen.get(&(self.applied + 1)) {
            self.applied += 1;
            out.push(Effect::Apply { value: *value });
        }
    }
}
