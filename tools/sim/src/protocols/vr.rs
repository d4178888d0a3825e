//! Viewstamped Replication: the number of a view says who leads, and a view change finds the newest
//! log.
//!
//! Source: Liskov, Cowling, "Viewstamped Replication Revisited" (2012). Sections 4.1 (normal
//! operation), 4.2 (view changes), 4.3 (recovery) and 5.2 (state transfer).
//!
//! | term | meaning |
//! |---|---|
//! | view | the number of a leadership |
//! | primary, backup | the leader is member `view mod n`; all others are backups |
//! | op-number | the length of the log |
//! | commit-number | everything up to here is committed |
//! | last normal view | the last view whose log this member has |
//!
//! **Invariant:** of any majority of logs, the longest one of the highest last normal view contains
//! every committed operation. The last normal view changes only together with the log.
//!
//! **Differences from the paper:**
//! - The state is on disk. Recovery as in section 4.3, from the memory of others, can lose
//!   committed operations: a vote for a view change can arrive after its sender has restarted and
//!   forgotten it ([`Bug::RecoverWithoutDisk`]).
//! - A member that is behind keeps its log until it has the newer one. The paper removes what may
//!   not be committed first, which can also remove committed operations
//!   ([`Bug::TruncateBeforeTransfer`]).
//! - The log contains no results of requests: the simulator recognizes repeated commands.

use crate::protocols::{
    Bug, Command, Config, Core, Effect, Effects, Input, Position, Summary, Value,
};
use quorate_consensus::raft::Role;
use quorate_types::{NodeId, Rng, Time, reach};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug)]
pub enum Message {
    /// A member passes a command of its client to the primary.
    Request {
        command: Command,
    },
    /// The primary has added a command to its log.
    Prepare {
        view: u64,
        number: Position,
        command: Command,
        commit: Position,
    },
    /// The log up to `number` is on the backup's disk.
    PrepareOk {
        view: u64,
        number: Position,
    },
    /// The primary is alive. Everything up to `commit` is committed.
    Commit {
        view: u64,
        commit: Position,
    },
    /// The primary does not respond: change to this view.
    StartViewChange {
        view: u64,
    },
    /// A vote for the new primary, with the log.
    DoViewChange {
        view: u64,
        last_normal: u64,
        log: Vec<Command>,
        commit: Position,
    },
    /// The log of the new view.
    StartView {
        view: u64,
        log: Vec<Command>,
        commit: Position,
    },
    /// A member that is behind requests the log after `number`.
    GetState {
        number: Position,
    },
    NewState {
        view: u64,
        after: Position,
        log: Vec<Command>,
        commit: Position,
    },
    /// A member without a disk requests the whole state. Only with [`Bug::RecoverWithoutDisk`].
    Recovery {
        nonce: u64,
    },
    /// The response. Only the primary sends its log.
    RecoveryResponse {
        view: u64,
        nonce: u64,
        state: Option<(Vec<Command>, Position)>,
    },
}

/// A change of the durable state, atomic. The commands replace everything in the log after a
/// position.
#[derive(Clone, Debug)]
pub struct Record {
    view: u64,
    last_normal: u64,
    after: Position,
    commands: Vec<Command>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Status {
    Normal,
    ViewChange,
    /// Waits for the state of others, without a disk.
    Recovering,
}

/// A vote that a new primary has received for its view.
struct Vote {
    last_normal: u64,
    log: Vec<Command>,
    commit: Position,
}

/// The responses to a recovering member: the view of each responder, and the log of each primary.
type Responses = BTreeMap<NodeId, (u64, Option<(Vec<Command>, Position)>)>;

pub struct Vr {
    config: Config,
    rng: Rng,
    now: Time,
    status: Status,
    view: u64,
    last_normal: u64,
    log: Vec<Command>,
    commit: Position,
    /// The other members that want the current view.
    wanted_by: BTreeSet<NodeId>,
    votes: BTreeMap<NodeId, Vote>,
    /// Primary: the log of each member is durable up to here.
    acknowledged: BTreeMap<NodeId, Position>,
    /// Identifies this recovery.
    nonce: u64,
    responses: Responses,
    /// For a primary, when to send the next heartbeat. For others, when to change the view.
    deadline: Time,
}

impl Core for Vr {
    type Message = Message;
    type Record = Record;

    fn start(config: Config, records: Vec<Record>, now: Time, seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let is_restart = !records.is_empty();
        let mut vr = Vr {
            deadline: now + config.timeout(&mut rng),
            nonce: rng.next_u64(),
            config,
            rng,
            now,
            status: Status::ViewChange,
            view: 0,
            last_normal: 0,
            log: Vec::new(),
            commit: 0,
            wanted_by: BTreeSet::new(),
            votes: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            responses: BTreeMap::new(),
        };

        if is_restart && config.has(Bug::RecoverWithoutDisk) {
            vr.status = Status::Recovering;
            vr.deadline = now;
            return vr;
        }

        for record in records {
            vr.view = record.view;
            vr.last_normal = record.last_normal;
            vr.log.truncate(record.after as usize);
            vr.log.extend(record.commands);
        }
        reach!("vr: a member restarted during a view change", if vr.view > vr.last_normal);

        // A primary may have lost operations that it has already sent. So it never leads the same
        // view again.
        if vr.primary() == config.id {
            vr.view += 1;
        }
        // Nobody leads view 0, in which a member without records starts.
        if vr.view > 0 && vr.last_normal == vr.view {
            vr.status = Status::Normal;
        }
        vr
    }

    fn step(&mut self, now: Time, input: Input<Message>, out: &mut Effects<Self>) {
        self.now = self.now.max(now);
        match input {
            Input::Message { from, message } if self.status == Status::Recovering => {
                self.recover(from, message, out);
            }
            Input::Message { from, message } => self.on_message(from, message, out),
            Input::Request { command } if self.is_leader() => self.append(command, out),
            Input::Request { command } if self.status == Status::Normal => {
                out.push(Effect::Send {
                    to: self.primary(),
                    message: Message::Request { command },
                });
            }
            // The client repeats its request.
            Input::Request { .. } | Input::Disconnected { .. } => {}
            Input::Tick if self.now < self.deadline => {}
            Input::Tick if self.status == Status::Recovering => {
                self.deadline = self.now + self.config.heartbeat;
                self.config.broadcast(&Message::Recovery { nonce: self.nonce }, out);
            }
            Input::Tick if self.is_leader() => self.send_heartbeat(out),
            Input::Tick => self.change_view(self.view + 1, out),
        }
    }

    fn next_deadline(&self) -> Time {
        self.deadline
    }

    fn leadership(&self) -> u64 {
        self.view
    }

    fn role(&self) -> Role {
        match self.status {
            Status::Normal if self.primary() == self.config.id => Role::Leader,
            Status::Normal => Role::Follower,
            Status::ViewChange => Role::Candidate,
            Status::Recovering => Role::PreCandidate,
        }
    }

    fn keeps(&self, position: Position, chosen: Value) -> bool {
        self.log.get(position as usize - 1).copied().map(Some) == Some(chosen)
    }

    fn check_invariants(&self) {
        assert!(self.commit <= self.log.len() as u64, "committed operations are in the log");
        assert!(self.last_normal <= self.view, "the log is not newer than the view");
    }

    fn describe(message: &Message, summary: Summary) -> Summary {
        let with_log = |summary: Summary, log: &[Command], commit: &Position| {
            summary
                .list("log", log, |list, command| list.value(*command))
                .number("commit-number", commit)
        };

        match message {
            Message::Request { command } => summary.named("Request").value(*command),
            Message::Prepare { view, number, command, commit } => {
                let prepare =
                    summary.named("Prepare").number("view", view).number("op-number", number);
                prepare.value(*command).number("commit-number", commit)
            }
            Message::PrepareOk { view, number } => {
                summary.named("PrepareOk").number("view", view).number("op-number", number)
            }
            Message::Commit { view, commit } => {
                summary.named("Commit").number("view", view).number("commit-number", commit)
            }

            Message::StartViewChange { view } => {
                summary.named("StartViewChange").number("view", view)
            }
            Message::DoViewChange { view, last_normal, log, commit } => {
                let vote = summary.named("DoViewChange").number("view", view);
                with_log(vote.number("last normal view", last_normal), log, commit)
            }
            Message::StartView { view, log, commit } => {
                with_log(summary.named("StartView").number("view", view), log, commit)
            }

            Message::GetState { number } => {
                summary.named("GetState").number("after op-number", number)
            }
            Message::NewState { view, after, log, commit } => {
                let state = summary.named("NewState").number("view", view);
                with_log(state.number("after op-number", after), log, commit)
            }

            Message::Recovery { nonce } => summary.named("Recovery").number("nonce", nonce),
            Message::RecoveryResponse { view, nonce, state } => {
                let response =
                    summary.named("RecoveryResponse").number("view", view).number("nonce", nonce);
                match state {
                    Some((log, commit)) => with_log(response, log, commit),
                    None => response,
                }
            }
        }
    }
}

impl Vr {
    fn primary(&self) -> NodeId {
        NodeId(self.view % self.config.nodes + 1)
    }

    /// The number of members that may fail.
    fn faulty_max(&self) -> usize {
        self.config.majority() - 1
    }

    fn end(&self) -> Position {
        self.log.len() as u64
    }

    fn on_message(&mut self, from: NodeId, message: Message, out: &mut Effects<Self>) {
        match message {
            Message::Request { command } => {
                if self.is_leader() {
                    self.append(command, out);
                }
            }
            Message::Prepare { view, number, command, commit } => {
                if self.follows(from, view, out) {
                    self.on_prepare(from, number, command, out);
                    self.commit_up_to(commit, out);
                }
            }
            Message::PrepareOk { view, number } => self.on_prepare_ok(from, view, number, out),
            Message::Commit { view, commit } => {
                if self.follows(from, view, out) {
                    self.commit_up_to(commit, out);
                    if self.commit < commit {
                        self.get_state(from, out);
                    }
                }
            }

            Message::StartViewChange { view } => self.on_start_view_change(from, view, out),
            Message::DoViewChange { view, last_normal, log, commit } => {
                self.on_do_view_change(from, view, Vote { last_normal, log, commit }, out);
            }
            Message::StartView { view, log, commit } => {
                let is_new =
                    view > self.view || (view == self.view && self.status == Status::ViewChange);
                if is_new || (view < self.view && self.config.has(Bug::OldStartViewTaken)) {
                    self.adopt(view, 0, log, out);
                    self.commit_up_to(commit, out);
                }
            }

            Message::GetState { number } => {
                if self.status == Status::Normal && number <= self.end() {
                    let view = self.view;
                    let log = self.log[number as usize..].to_vec();
                    let commit = self.commit;
                    let message = Message::NewState { view, after: number, log, commit };
                    out.push(Effect::Send { to: from, message });
                }
            }
            Message::NewState { view, after, log, commit } => {
                let has_more = after + log.len() as u64 > self.end();
                let is_new = view > self.view
                    || (view == self.view && (self.status == Status::ViewChange || has_more));
                if is_new && after <= self.commit && self.commit <= after + log.len() as u64 {
                    self.adopt(view, after, log, out);
                    self.commit_up_to(commit, out);
                }
            }

            Message::Recovery { nonce } => {
                if self.status == Status::Normal {
                    let state = self.is_leader().then(|| (self.log.clone(), self.commit));
                    let message = Message::RecoveryResponse { view: self.view, nonce, state };
                    out.push(Effect::Send { to: from, message });
                }
            }
            Message::RecoveryResponse { .. } => {}
        }
    }

    /// Writes the view and the log after a position. Then sends the messages.
    fn write(&self, after: Position, then: Vec<(NodeId, Message)>, out: &mut Effects<Self>) {
        let Vr { view, last_normal, .. } = *self;
        let record =
            Record { view, last_normal, after, commands: self.log[after as usize..].to_vec() };
        out.push(Effect::Write { records: vec![record], then });
    }

    // Normal operation (section 4.1).

    fn append(&mut self, command: Command, out: &mut Effects<Self>) {
        self.log.push(command);
        let view = self.view;
        let number = self.end();
        let commit = self.commit;
        self.config.broadcast(&Message::Prepare { view, number, command, commit }, out);
        self.write(number - 1, vec![(self.config.id, Message::PrepareOk { view, number })], out);
    }

    /// Handles a message from the primary of a view. Returns whether this member is its backup.
    fn follows(&mut self, from: NodeId, view: u64, out: &mut Effects<Self>) -> bool {
        if view < self.view || from == self.config.id {
            return false;
        }
        self.deadline = self.now + self.config.timeout(&mut self.rng);
        let is_backup = view == self.view && self.status == Status::Normal;
        if !is_backup {
            reach!(
                "vr: a member with uncommitted operations missed a view change",
                if self.commit < self.end()
            );
            if self.config.has(Bug::TruncateBeforeTransfer) {
                self.log.truncate(self.commit as usize);
                self.view = view;
                self.last_normal = view;
                self.status = Status::Normal;
                self.write(self.commit, Vec::new(), out);
            }
            self.get_state(from, out);
        }
        is_backup
    }

    /// Requests the log after everything that this member knows to be committed (section 5.2). It
    /// keeps its own log until it has the response.
    fn get_state(&self, from: NodeId, out: &mut Effects<Self>) {
        out.push(Effect::Send { to: from, message: Message::GetState { number: self.commit } });
    }

    fn on_prepare(
        &mut self,
        from: NodeId,
        number: Position,
        command: Command,
        out: &mut Effects<Self>,
    ) {
        if number > self.end() + 1 {
            return self.get_state(from, out);
        }
        if number > self.end() {
            self.log.push(command);
        }
        let ok = Message::PrepareOk { view: self.view, number: self.end() };
        self.write(number - 1, vec![(from, ok)], out);
    }

    fn on_prepare_ok(
        &mut self,
        from: NodeId,
        view: u64,
        number: Position,
        out: &mut Effects<Self>,
    ) {
        if view != self.view || !self.is_leader() {
            return;
        }
        let known = self.acknowledged.entry(from).or_default();
        *known = number.max(*known);
        let mut numbers: Vec<Position> = self.acknowledged.values().copied().collect();
        numbers.sort_unstable_by(|left, right| right.cmp(left));
        if let Some(number) = numbers.get(self.faulty_max()) {
            self.commit_up_to(*number, out);
        }
    }

    fn commit_up_to(&mut self, commit: Position, out: &mut Effects<Self>) {
        while self.commit < commit.min(self.end()) {
            out.push(Effect::Apply { value: Some(self.log[self.commit as usize]) });
            self.commit += 1;
        }
    }

    /// Sends a heartbeat to the backups, and repeats the first operation that each of them may
    /// lack.
    fn send_heartbeat(&mut self, out: &mut Effects<Self>) {
        self.deadline = self.now + self.config.heartbeat;
        let view = self.view;
        let commit = self.commit;
        self.config.broadcast(&Message::Commit { view, commit }, out);
        for to in self.config.members().filter(|id| *id != self.config.id) {
            let number = self.acknowledged.get(&to).copied().unwrap_or_default().max(commit) + 1;
            if let Some(command) = self.log.get(number as usize - 1) {
                let message = Message::Prepare { view, number, command: *command, commit };
                out.push(Effect::Send { to, message });
            }
        }
    }

    // View changes (section 4.2).

    fn change_view(&mut self, view: u64, out: &mut Effects<Self>) {
        self.view = view;
        self.status = Status::ViewChange;
        if self.config.has(Bug::NormalViewEarly) {
            self.last_normal = view;
        }
        self.wanted_by.clear();
        self.votes.clear();
        // A view change takes several messages and writes.
        self.deadline = self.now + 2 * self.config.timeout(&mut self.rng);
        let others = self.config.members().filter(|id| *id != self.config.id);
        // On disk first: after a restart, this member must not take part in an older view.
        let then = others.map(|to| (to, Message::StartViewChange { view })).collect();
        self.write(self.end(), then, out);
    }

    fn on_start_view_change(&mut self, from: NodeId, view: u64, out: &mut Effects<Self>) {
        if view > self.view {
            self.change_view(view, out);
        }
        // In a view that has started, a late request must not start another change.
        if view < self.view || self.status == Status::Normal {
            return;
        }
        self.wanted_by.insert(from);
        if self.wanted_by.len() >= self.faulty_max() {
            let last_normal = self.last_normal;
            let log = self.log.clone();
            let commit = self.commit;
            let vote = Message::DoViewChange { view, last_normal, log, commit };
            self.write(self.end(), vec![(self.primary(), vote)], out);
        }
    }

    fn on_do_view_change(&mut self, from: NodeId, view: u64, vote: Vote, out: &mut Effects<Self>) {
        if view > self.view {
            self.change_view(view, out);
        }
        if view < self.view || self.status == Status::Normal {
            return;
        }
        self.votes.insert(from, vote);
        if self.votes.len() <= self.faulty_max() {
            return;
        }
        let by_length = self.config.has(Bug::LongestLogWins);
        let newest = |vote: &Vote| (if by_length { 0 } else { vote.last_normal }, vote.log.len());
        let votes = std::mem::take(&mut self.votes);
        let commit = votes.values().map(|vote| vote.commit).max().unwrap_or_default();
        let Some(best) = votes.into_values().max_by_key(newest) else { return };
        self.acknowledged.clear();
        self.adopt(view, 0, best.log.clone(), out);
        self.commit_up_to(commit, out);
        let start = Message::StartView { view, log: best.log, commit: self.commit };
        self.config.broadcast(&start, out);
        self.send_heartbeat(out);
    }

    /// Continues in a view with its log: everything after a position is replaced.
    fn adopt(&mut self, view: u64, after: Position, log: Vec<Command>, out: &mut Effects<Self>) {
        self.log.truncate(after as usize);
        self.log.extend(log);
        self.view = view;
        self.last_normal = view;
        self.status = Status::Normal;
        self.deadline = self.now + self.config.timeout(&mut self.rng);
        // In the new view, this member acknowledges the whole log.
        let ok = Message::PrepareOk { view, number: self.end() };
        self.write(after, vec![(self.primary(), ok)], out);
    }

    // Recovery without a disk (section 4.3).

    fn recover(&mut self, from: NodeId, message: Message, out: &mut Effects<Self>) {
        let Message::RecoveryResponse { view, nonce, state } = message else { return };
        if nonce != self.nonce {
            return;
        }
        self.responses.insert(from, (view, state));
        let newest = self.responses.values().map(|(view, _)| *view).max();
        let of_newest = self.responses.values().filter(|(view, _)| Some(*view) == newest);
        let state = of_newest.filter_map(|(view, state)| Some((*view, state.clone()?))).next();
        if self.responses.len() > self.faulty_max()
            && let Some((view, (log, commit))) = state
        {
            self.adopt(view, 0, log, out);
            self.commit_up_to(commit, out);
        }
    }
}
