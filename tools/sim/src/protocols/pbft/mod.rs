//! PBFT: agreement although some members are Byzantine (they lie).
//!
//! Source: Castro, Liskov, "Practical Byzantine Fault Tolerance" (1999). Section 4.2 (normal case),
//! 4.3 (checkpoints), 4.4 (view changes).
//!
//! | term | meaning |
//! |---|---|
//! | f | the number of members that may lie, stop or be slow: less than a third |
//! | quorum | any two of them have a member in common that does not lie |
//! | view, primary | the leader is member `view mod n` |
//! | prepared | a quorum has voted for one value at a position in this view. So no other value can be prepared there |
//! | committed | a quorum has this proof. So each later view finds it |
//! | stable checkpoint | a quorum has executed the same history up to here. Everything before it can be forgotten |
//!
//! **Invariant:** if a member that does not lie has committed a value at a position, no such member
//! ever commits another one there.
//!
//! **Why three phases:** a primary that lies can propose different values to different members. The
//! second phase finds out. The third one makes sure that the next primary knows.
//!
//! **Differences from the paper:**
//! - A member that is behind requests the values that others have executed, and accepts f + 1 equal
//!   responses. The paper transfers the state of a checkpoint.
//! - All votes are signed, as in the version of 1999. With message authentication codes (2002), a
//!   proof cannot be passed on, and view changes need another rule.
//! - Every command is ordered, also reads. The paper's shortcut for reads can block clients
//!   forever.

mod liar;
mod message;
mod repair;
mod view_change;

pub use liar::Lie;
pub use message::{
    Certificate, Checkpoint, Digest, Message, NewView, Proposal, Signed, Signer, ViewChange, Vote,
};

use crate::protocols::{
    Bug, Command, Config, Core, Effect, Effects, Input, Position, Summary, Value,
};
use quorate_consensus::raft::Role;
use quorate_types::{NodeId, Rng, Time};
use std::collections::{BTreeMap, BTreeSet};

/// The number of requests between two checkpoints.
const CHECKPOINT_INTERVAL: Position = 8;
/// The primary assigns at most this many positions after the stable checkpoint.
const WINDOW: Position = 2 * CHECKPOINT_INTERVAL;
/// A member that is behind gets at most this many values at once.
const EXECUTED_MAX: usize = 64;

/// A change of the durable state.
#[derive(Clone, Debug)]
pub enum Record {
    /// The view, and whether it has started here.
    View(u64, bool),
    Proposal(Signed<Proposal>),
    Prepared(Certificate),
    Executed(Value),
    Stable(Vec<Signed<Checkpoint>>),
}

/// One position after the stable checkpoint.
#[derive(Default)]
struct Slot {
    /// The newest proposal that this member has accepted.
    proposal: Option<Signed<Proposal>>,
    /// The newest vote of each member.
    prepares: BTreeMap<NodeId, Signed<Vote>>,
    commits: BTreeMap<NodeId, Vote>,
    /// The newest proof that a value is prepared. It survives view changes.
    prepared: Option<Certificate>,
}

pub struct Pbft {
    config: Config,
    signer: Signer,
    rng: Rng,
    now: Time,
    view: u64,
    /// False between a vote for the view and its start.
    has_started: bool,
    slots: BTreeMap<Position, Slot>,
    executed: Vec<Value>,
    /// The digest of everything executed.
    history: Digest,
    /// The proof of the stable checkpoint. Empty for position 0.
    stable: Vec<Signed<Checkpoint>>,
    checkpoints: BTreeMap<Position, BTreeMap<NodeId, Signed<Checkpoint>>>,
    /// Requests that are not executed yet.
    waiting: BTreeSet<Command>,
    /// The newest vote of each member for a view.
    changes: BTreeMap<NodeId, Signed<ViewChange>>,
    /// The start of the current view, for members that have missed it.
    new_view: Option<NewView>,
    /// The values that other members report as executed, after this member's position.
    reports: BTreeMap<Position, BTreeMap<NodeId, Value>>,
    /// When to give up the primary, if requests wait or a view change is in progress. The request
    /// is the one that this member waits for. Others do not count as progress: a primary could
    /// ignore one client forever.
    timeout: Option<(Time, Option<Command>)>,
    /// The number of view changes since the last progress. Each one doubles the timeout.
    failures: u32,
    next_beat: Time,
}

impl Core for Pbft {
    type Message = Message;
    type Record = Record;

    /// Everything that a primary has sent is on its disk.
    const LEADS_AGAIN: bool = true;

    fn start(config: Config, records: Vec<Record>, now: Time, seed: u64) -> Self {
        let mut pbft = Pbft {
            config,
            signer: Signer::new(config.id),
            rng: Rng::new(seed),
            now,
            view: 0,
            has_started: true,
            slots: BTreeMap::new(),
            executed: Vec::new(),
            history: Digest::default(),
            stable: Vec::new(),
            checkpoints: BTreeMap::new(),
            waiting: BTreeSet::new(),
            changes: BTreeMap::new(),
            new_view: None,
            reports: BTreeMap::new(),
            timeout: None,
            failures: 0,
            next_beat: now,
        };

        let mut executed = Vec::new();
        for record in records {
            match record {
                Record::View(view, has_started) => {
                    (pbft.view, pbft.has_started) = (view, has_started);
                }
                Record::Proposal(proposal) => {
                    pbft.slot(proposal.said.number).proposal = Some(proposal);
                }
                Record::Prepared(proof) => {
                    let number = proof.proposal.said.number;
                    pbft.slot(number).prepared = Some(proof);
                }
                Record::Executed(value) => executed.push(value),
                Record::Stable(proof) => pbft.stable = proof,
            }
        }

        let stable = pbft.stable_number();
        pbft.slots.retain(|number, _| *number > stable);
        let proposals = pbft.slots.values().filter_map(|slot| slot.proposal?.said.value);
        pbft.waiting = proposals.collect();

        // The first step executes them again.
        let me = config.id;
        let report = |value| BTreeMap::from([(me, value)]);
        pbft.reports = (1..).zip(executed.into_iter().map(report)).collect();
        pbft
    }

    fn step(&mut self, now: Time, input: Input<Message>, out: &mut Effects<Self>) {
        self.now = self.now.max(now);
        if self.config.lies {
            self.respond_falsely(&input, out);
        }
        let honest = out.len();
        match input {
            Input::Message { from, message } => self.on_message(from, message, out),
            Input::Request { command } => self.on_request(command, out),
            Input::Disconnected { .. } => {}
            Input::Tick => self.on_tick(out),
        }
        self.execute(out);
        if self.config.lies {
            self.distort(honest, out);
        }
    }

    fn next_deadline(&self) -> Time {
        self.timeout.map_or(self.next_beat, |(until, _)| until.min(self.next_beat))
    }

    fn leadership(&self) -> u64 {
        self.view
    }

    fn role(&self) -> Role {
        match self.has_started {
            true if self.primary(self.view) == self.config.id => Role::Leader,
            true => Role::Follower,
            false => Role::Candidate,
        }
    }

    fn keeps(&self, position: Position, value: Value) -> bool {
        let proposed = || Some(self.slots.get(&position)?.proposal?.said.value);
        let own = self.executed.get(position as usize - 1).copied().or_else(proposed);
        // A primary can be behind a stable checkpoint. It proposes nothing there.
        own == Some(value) || (own.is_none() && position <= self.stable_number())
    }

    fn check_invariants(&self) {
        let oldest = self.slots.first_key_value().map_or(u64::MAX, |(number, _)| *number);
        assert!(
            oldest > self.stable_number(),
            "everything up to the stable checkpoint is forgotten"
        );
    }

    fn describe(message: &Message, summary: Summary) -> Summary {
        message.describe(summary)
    }
}

impl Pbft {
    /// The number of members that may lie.
    fn faulty_max(&self) -> usize {
        (self.config.nodes as usize - 1) / 3
    }

    /// Two quorums have more than f members in common.
    fn quorum(&self) -> usize {
        if self.config.has(Bug::QuorumOfMajority) {
            return self.config.majority();
        }
        (self.config.nodes as usize + self.faulty_max() + 2) / 2
    }

    fn primary(&self, view: u64) -> NodeId {
        NodeId(view % self.config.nodes + 1)
    }

    fn slot(&mut self, number: Position) -> &mut Slot {
        self.slots.entry(number).or_default()
    }

    fn stable_number(&self) -> Position {
        self.stable.first().map_or(0, |checkpoint| checkpoint.said.number)
    }

    fn done(&self) -> Position {
        self.executed.len() as u64
    }

    fn is_in_window(&self, number: Position) -> bool {
        (1..=WINDOW).contains(&number.saturating_sub(self.stable_number()))
    }

    /// Writes a record, and then sends a message to all members, including this one.
    fn write_and_send(
        &self,
        record: impl Into<Option<Record>>,
        message: &Message,
        out: &mut Effects<Self>,
    ) {
        let then = self.config.members().map(|to| (to, message.clone())).collect();
        out.push(Effect::Write { records: record.into().into_iter().collect(), then });
    }

    fn on_message(&mut self, from: NodeId, message: Message, out: &mut Effects<Self>) {
        match message {
            Message::Request { command } => self.on_request(command, out),
            Message::PrePrepare(proposal) => self.on_pre_prepare(proposal, out),
            Message::Prepare(vote) => self.on_prepare(vote, out),
            Message::Commit(vote) => {
                if vote.view == self.view && self.is_in_window(vote.number) {
                    self.slot(vote.number).commits.insert(from, vote);
                }
            }
            Message::Checkpoint(checkpoint) => self.on_checkpoint(checkpoint, out),
            Message::ViewChange(change) => self.on_view_change(from, change, out),
            Message::NewView(start) => self.on_new_view(start, out),
            Message::Status { view, executed } => self.on_status(from, view, executed, out),
            Message::Executed { first, values } => {
                let done = self.done();
                for (number, value) in (first..).zip(values).filter(|(number, _)| *number > done) {
                    self.reports.entry(number).or_default().insert(from, value);
                    // If too few members confirm it, a view change must order it again.
                    self.waiting.extend(value.filter(|_| !self.executed.contains(&value)));
                }
            }
        }
    }

    // The normal case (section 4.2).

    fn on_request(&mut self, command: Command, out: &mut Effects<Self>) {
        if self.executed.contains(&Some(command)) || !self.waiting.insert(command) {
            return;
        }
        if self.has_started {
            self.start_timer();
        }
        if self.is_leader() {
            self.propose_waiting(out);
        } else {
            out.push(Effect::Send {
                to: self.primary(self.view),
                message: Message::Request { command },
            });
        }
    }

    /// Assigns the next positions to the requests that have none.
    fn propose_waiting(&mut self, out: &mut Effects<Self>) {
        let current = self.slots.values().filter_map(|slot| slot.proposal);
        let current =
            current.map(|signed| signed.said).filter(|proposal| proposal.view == self.view);
        let proposed: BTreeMap<Position, Value> =
            current.map(|proposal| (proposal.number, proposal.value)).collect();
        let last = proposed.last_key_value().map_or(0, |(number, _)| *number);
        let mut number = last.max(self.done()).max(self.stable_number());
        let open: Vec<Command> = self
            .waiting
            .iter()
            .copied()
            .filter(|it| !proposed.values().any(|value| *value == Some(*it)))
            .collect();
        for command in open {
            number += 1;
            if !self.is_in_window(number) {
                return;
            }
            let proposal =
                self.signer.sign(Proposal { view: self.view, number, value: Some(command) });
            self.slot(number).proposal = Some(proposal);
            self.write_and_send(Record::Proposal(proposal), &Message::PrePrepare(proposal), out);
        }
    }

    /// Accepts a proposal, unless this member has accepted another one for the position in this
    /// view.
    fn on_pre_prepare(&mut self, proposal: Signed<Proposal>, out: &mut Effects<Self>) {
        let Proposal { view, number, value } = proposal.said;
        // Only the start of a view can contain empty proposals.
        let is_current =
            view == self.view && self.has_started && self.is_in_window(number) && value.is_some();
        if !is_current || proposal.by != self.primary(view) || proposal.by == self.config.id {
            return;
        }
        if self.slot(number).proposal.is_none_or(|known| known.said.view < view) {
            self.accept(proposal, out);
        }
    }

    fn accept(&mut self, proposal: Signed<Proposal>, out: &mut Effects<Self>) {
        let number = proposal.said.number;
        if !self.is_in_window(number) {
            return;
        }
        self.slot(number).proposal = Some(proposal);
        if let Some(command) =
            proposal.said.value.filter(|command| !self.executed.contains(&Some(*command)))
        {
            self.waiting.insert(command);
            self.start_timer();
        }
        // The proposal itself is the vote of the primary.
        let vote = Message::Prepare(self.signer.sign(proposal.said.vote()));
        let then = if self.is_leader() { Vec::new() } else { self.config.members().collect() };
        let then = then.into_iter().map(|to| (to, vote.clone())).collect();
        out.push(Effect::Write { records: vec![Record::Proposal(proposal)], then });
    }

    fn on_prepare(&mut self, vote: Signed<Vote>, out: &mut Effects<Self>) {
        let is_of_primary =
            vote.by == self.primary(vote.said.view) && !self.config.has(Bug::PrimaryCountsTwice);
        if vote.said.view != self.view || is_of_primary || !self.is_in_window(vote.said.number) {
            return;
        }
        let quorum = self.quorum();
        let ignores_digest = self.config.has(Bug::DigestUncompared);
        let slot = self.slots.entry(vote.said.number).or_default();
        slot.prepares.insert(vote.by, vote);
        let Some(proposal) = slot.proposal.filter(|proposal| proposal.said.view == vote.said.view)
        else {
            return;
        };
        let expected = proposal.said.vote();
        let agrees = |vote: &&Signed<Vote>| {
            vote.said == expected || (ignores_digest && vote.said.view == expected.view)
        };
        let prepares: Vec<Signed<Vote>> = slot.prepares.values().filter(agrees).copied().collect();
        let is_known = slot.prepared.as_ref().is_some_and(|known| known.proposal == proposal);
        // The proposal counts as the vote of the primary.
        if prepares.len() + 1 >= quorum && !is_known {
            let proof = Certificate { proposal, prepares };
            slot.prepared = Some(proof.clone());
            self.write_and_send(Record::Prepared(proof), &Message::Commit(expected), out);
        }
    }

    /// The value at a position, if it is committed.
    fn committed(&self, number: Position) -> Option<Value> {
        let slot = self.slots.get(&number)?;
        let proof = slot.prepared.as_ref().filter(|proof| proof.proposal.said.view == self.view)?;
        let proposal = proof.proposal.said;
        let ignores_digest = self.config.has(Bug::DigestUncompared);
        let agrees = |vote: &&Vote| {
            **vote == proposal.vote() || (ignores_digest && vote.view == proposal.view)
        };
        (slot.commits.values().filter(agrees).count() >= self.quorum()).then_some(proposal.value)
    }

    /// The value that f + 1 members have executed at a position. At least one of them is honest.
    fn reported(&self, number: Position) -> Option<Value> {
        let reports = self.reports.get(&number)?;
        if let Some(own) = reports.get(&self.config.id) {
            return Some(*own);
        }
        let count = |value: &Value| reports.values().filter(|other| *other == value).count();
        reports.values().copied().find(|value| count(value) > self.faulty_max())
    }

    /// Executes what is committed, in order.
    fn execute(&mut self, out: &mut Effects<Self>) {
        loop {
            let number = self.done() + 1;
            let Some(value) = self.reported(number).or_else(|| self.committed(number)) else {
                break;
            };
            let is_stored =
                self.reports.remove(&number).is_some_and(|by| by.contains_key(&self.config.id));
            out.push(Effect::Apply { value });
            self.executed.push(value);
            self.history = self.history.then(value);
            if let Some(command) = value {
                self.waiting.remove(&command);
            }
            if value.is_some() && self.timeout.is_some_and(|(_, awaited)| awaited == value) {
                self.failures = 0;
                self.timeout = None;
            }
            let records = if is_stored { Vec::new() } else { vec![Record::Executed(value)] };
            self.note_executed(number, records, out);
        }
        match (self.has_started, self.waiting.is_empty()) {
            (true, true) => self.timeout = None,
            (true, false) => self.start_timer(),
            (false, _) => {}
        }
    }

    // Checkpoints (section 4.3).

    fn note_executed(&self, number: Position, records: Vec<Record>, out: &mut Effects<Self>) {
        let mut then = Vec::new();
        if number.is_multiple_of(CHECKPOINT_INTERVAL) {
            let checkpoint =
                Message::Checkpoint(self.signer.sign(Checkpoint { number, digest: self.history }));
            then.extend(self.config.members().map(|to| (to, checkpoint.clone())));
        }
        out.push(Effect::Write { records, then });
    }

    fn on_checkpoint(&mut self, checkpoint: Signed<Checkpoint>, out: &mut Effects<Self>) {
        let number = checkpoint.said.number;
        if number <= self.stable_number() {
            return;
        }
        let known = self.checkpoints.entry(number).or_default();
        known.insert(checkpoint.by, checkpoint);
        let equal: Vec<_> =
            known.values().filter(|other| other.said == checkpoint.said).copied().collect();
        if equal.len() >= self.quorum() {
            self.stabilize(equal, out);
        }
    }

    /// Forgets everything up to a checkpoint that a quorum has signed.
    fn stabilize(&mut self, proof: Vec<Signed<Checkpoint>>, out: &mut Effects<Self>) {
        self.stable = proof.clone();
        let number = self.stable_number();
        self.slots.retain(|other, _| *other > number);
        self.checkpoints.retain(|other, _| *other > number);
        out.push(Effect::Write { records: vec![Record::Stable(proof)], then: Vec::new() });
        if self.is_leader() {
            self.propose_waiting(out);
        }
    }
}
