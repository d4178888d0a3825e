//! A group whose messages and writes are controlled by the test.
//!
//! The clock moves only when the test fires a timer or waits. Messages wait until they are
//! delivered. Disks write at once unless they are held, and state machines apply at once.

pub mod lone;
pub mod text;

use quorate_consensus::raft::{
    Config, Configuration, Effect, Entry, HardState, Input, LogWrite, Loss, LossKind, Message,
    Payload, Proposal, ProposalId, Raft, ReadId, Restored, Role, SnapshotMeta, WriteId,
};
use quorate_types::{Bytes, LogIndex, NodeId, Term, Time};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// Far more deliveries than any test needs.
const MAX_DELIVERIES: usize = 10_000;

/// A write in progress: its id, its content, and the messages that wait for it.
type Write = (WriteId, LogWrite, Vec<(NodeId, Message)>);

/// The content of a member's disk, and its unfinished writes.
#[derive(Default)]
pub struct Disk {
    pub hard_state: HardState,
    pub snapshot: SnapshotMeta,
    pub entries: Vec<Entry>,
    pub writes: VecDeque<Write>,
    pub is_held: bool,
    /// Entries of terms before this one may be lost.
    pub complete_since: Term,
    pub loss: Loss,
}

impl Disk {
    fn write(&mut self, log: &LogWrite) {
        if let Some(meta) = &log.reset {
            self.snapshot = meta.clone();
            self.entries = Vec::new();
        }
        self.hard_state = log.hard_state.unwrap_or(self.hard_state);
        if let Some(first) = log.entries.first() {
            self.entries.retain(|entry| entry.index < first.index);
            self.entries.extend(log.entries.iter().cloned());
        }
    }
}

/// A member with its disk and state machine.
pub struct Member {
    pub raft: Option<Raft>,
    pub disk: Disk,
    pub applied: Vec<Entry>,
    pub table: Vec<Entry>,
    /// The responses to its clients, as text.
    pub responses: Vec<String>,
    pub config: Config,
}

pub struct Cluster {
    pub members: BTreeMap<NodeId, Member>,
    pub network: VecDeque<(NodeId, NodeId, Message)>,
    pub blocked: BTreeSet<(NodeId, NodeId)>,
    pub now: Time,
    configuration: Configuration,
    seed: u64,
    sequence: u64,
    /// All writes, messages and responses since the last call of `take_trace`, as text.
    pub trace: String,
}

pub fn id(id: u64) -> NodeId {
    NodeId(id)
}

/// A log whose entries have these `terms`.
pub fn entries(terms: &[u64]) -> Vec<Entry> {
    let entry = |(index, term): (u64, &u64)| Entry {
        term: Term(*term),
        index: LogIndex(index),
        payload: Payload::Command(Bytes::from_static(b"x")),
    };
    (1..).zip(terms).map(entry).collect()
}

impl Cluster {
    pub fn of_voters(count: u64) -> Cluster {
        Cluster::new(&Configuration::of_voters((1..=count).map(NodeId).collect()), |_| ())
    }

    pub fn new(configuration: &Configuration, change: impl Fn(&mut Config)) -> Cluster {
        let mut cluster = Cluster {
            members: BTreeMap::new(),
            network: VecDeque::new(),
            blocked: BTreeSet::new(),
            now: Time::from_millis(1000),
            configuration: configuration.clone(),
            seed: 0,
            sequence: 0,
            trace: String::new(),
        };
        for id in configuration.members() {
            let mut config = Config::new(id);
            change(&mut config);
            let snapshot =
                SnapshotMeta { configuration: configuration.clone(), ..SnapshotMeta::default() };
            let disk = Disk { snapshot, ..Disk::default() };
            let member = Member {
                raft: None,
                disk,
                applied: Vec::new(),
                table: Vec::new(),
                responses: Vec::new(),
                config,
            };
            cluster.members.insert(id, member);
            cluster.restart(id);
        }
        cluster
    }

    pub fn raft(&self, id: NodeId) -> &Raft {
        self.members[&id].raft.as_ref().expect("the member is running")
    }

    pub fn member(&mut self, id: NodeId) -> &mut Member {
        self.members.get_mut(&id).expect("the member exists")
    }

    pub fn leader(&self) -> Option<NodeId> {
        let leads =
            |member: &Member| member.raft.as_ref().is_some_and(|raft| raft.role() == Role::Leader);
        self.members.iter().find(|(_, member)| leads(member)).map(|(id, _)| *id)
    }

    pub fn step(&mut self, id: NodeId, input: Input) {
        let now = self.now;
        let raft = self.member(id).raft.as_mut().expect("the member is running");
        let mut effects = Vec::new();
        raft.step(now, input, &mut effects);
        raft.check_invariants();
        for effect in effects {
            self.execute(id, effect);
        }
    }

    fn execute(&mut self, id: NodeId, effect: Effect) {
        if let Some(line) = text::effect(id, &effect) {
            self.trace.push_str(&line);
        }
        match effect {
            Effect::Append { write, log, then } => {
                self.member(id).disk.writes.push_back((write, log, then));
                if !self.members[&id].disk.is_held {
                    self.persist(id);
                }
            }
            Effect::Send { to, message } => self.network.push_back((id, to, message)),
            Effect::Apply { entries } => {
                let index = entries.last().expect("a batch is never empty").index;
                self.member(id).applied.extend(entries);
                self.step(id, Input::Applied { index });
            }
            Effect::ReadReady { .. }
            | Effect::ReadRejected { .. }
            | Effect::Rejected { .. }
            | Effect::Contradicted { .. } => {
                let line = text::effect(id, &effect).expect("responses have a text");
                self.member(id).responses.push(line.trim().to_string());
            }
            Effect::ReadSnapshot { to, index, sequence } => {
                self.read_snapshot(id, to, index, sequence);
            }
            Effect::StoreSnapshot { meta, sequence, last, .. } => {
                if last {
                    self.member(id).applied = self.snapshot_source(&meta);
                }
                self.step(id, Input::SnapshotStored { index: meta.index, sequence });
            }
            Effect::ReadLog { .. } => unreachable!("these members do not read their disks"),
            Effect::Became { .. } => {}
        }
    }

    /// A snapshot has two chunks. Their content does not matter, because the receiver copies the
    /// state of the sender.
    fn read_snapshot(&mut self, from: NodeId, to: NodeId, index: Option<LogIndex>, sequence: u64) {
        let Some(last) = self.members[&from].applied.last() else {
            return self.step(from, Input::SnapshotReadFailed { to });
        };
        let configuration = self.configuration.clone();
        let meta = SnapshotMeta { index: last.index, term: last.term, configuration };
        let input = if index.is_none_or(|index| index == meta.index) {
            Input::SnapshotRead {
                to,
                meta,
                sequence,
                data: Bytes::from_static(b"chunk"),
                last: sequence == 1,
            }
        } else {
            Input::SnapshotReadFailed { to }
        };
        self.step(from, input);
    }

    fn snapshot_source(&self, meta: &SnapshotMeta) -> Vec<Entry> {
        let has_all =
            |member: &&Member| member.applied.last().is_some_and(|last| last.index >= meta.index);
        let source = self.members.values().find(has_all).expect("a member has sent the snapshot");
        source.applied.iter().filter(|entry| entry.index <= meta.index).cloned().collect()
    }

    /// Makes all writes of `id` durable.
    pub fn persist(&mut self, id: NodeId) {
        while let Some((write, log, then)) = self.member(id).disk.writes.pop_front() {
            self.member(id).disk.write(&log);
            for (to, message) in then {
                self.trace.push_str(&text::message(id, to, &message));
                self.network.push_back((id, to, message));
            }
            self.step(id, Input::Persisted { write });
        }
    }

    /// Advances the clock to the timer of `id` and fires it.
    pub fn tick(&mut self, id: NodeId) {
        self.now = self.now.max(self.raft(id).next_deadline().expect("a timer is always set"));
        self.step(id, Input::Tick);
    }

    pub fn wait(&mut self, time: Duration) {
        self.now = self.now + time;
    }

    /// Delivers the messages that `wanted` selects in order, and the resulting ones, until none is
    /// left.
    pub fn deliver_where(&mut self, wanted: impl Fn(NodeId, NodeId) -> bool) {
        for _ in 0..MAX_DELIVERIES {
            let Some(position) = self.network.iter().position(|(from, to, _)| wanted(*from, *to))
            else {
                return;
            };
            let (from, to, message) =
                self.network.remove(position).expect("the position was found above");
            let is_up = self.members.get(&to).is_some_and(|member| member.raft.is_some());
            if is_up && !self.blocked.contains(&(from, to)) {
                self.step(to, Input::Message { from, message });
            }
        }
        panic!("the group sends messages forever");
    }

    pub fn deliver(&mut self) {
        self.deliver_where(|_, _| true);
    }

    pub fn drop_where(&mut self, unwanted: impl Fn(NodeId, NodeId) -> bool) {
        self.network.retain(|(from, to, _)| !unwanted(*from, *to));
    }

    /// Makes `id` the leader after an election timeout, and informs all members.
    pub fn elect(&mut self, id: NodeId) {
        let timeout = self.raft(id).config().election_timeout_max;
        self.wait(timeout);
        self.tick(id);
        self.deliver();
        assert_eq!(self.leader(), Some(id), "{id} was elected");
    }

    /// Cuts all links of `id`.
    pub fn isolate(&mut self, id: NodeId) {
        for other in self.members.keys().copied().collect::<Vec<_>>() {
            self.blocked.insert((id, other));
            self.blocked.insert((other, id));
        }
    }

    pub fn propose(&mut self, id: NodeId, command: &str) {
        self.sequence += 1;
        let proposal = Proposal {
            id: ProposalId { origin: id, sequence: self.sequence },
            command: Bytes::copy_from_slice(command.as_bytes()),
        };
        self.step(id, Input::Propose { proposals: vec![proposal] });
    }

    pub fn read(&mut self, id: NodeId, read: u64) {
        self.step(id, Input::Read { id: ReadId(read) });
    }

    /// Makes the applied state durable in the tables, so that the log up to there can be dropped.
    pub fn compact(&mut self, id: NodeId) {
        let member = self.member(id);
        member.table = member.applied.clone();
        let index = member.table.last().map_or(LogIndex(0), |entry| entry.index);
        self.step(id, Input::Compactable { index });
    }

    pub fn crash(&mut self, id: NodeId) {
        let member = self.member(id);
        member.raft = None;
        member.disk.writes.clear();
    }

    /// Crashes `id` and restarts it without the entries from `from` on, which it had acknowledged
    /// from memory.
    pub fn crash_and_lose(&mut self, id: NodeId, from: LogIndex) {
        self.crash(id);
        let disk = &mut self.member(id).disk;
        disk.entries.retain(|entry| entry.index < from);
        disk.hard_state = HardState { term: disk.hard_state.term.next(), vote: None };
        disk.complete_since = disk.hard_state.term;
        self.restart(id);
    }

    /// Restarts `id` without its last entry, which was in a batch that recovery has dropped.
    pub fn drop_last_batch(&mut self, id: NodeId, kind: LossKind) {
        self.crash(id);
        let disk = &mut self.member(id).disk;
        let last = disk.entries.pop().expect("the log has an entry");
        disk.loss = Loss { upto: (last.term, last.index), kind };
        disk.hard_state = HardState { term: disk.hard_state.term.next(), vote: None };
        self.restart(id);
    }

    pub fn restart(&mut self, id: NodeId) {
        self.seed += 1;
        let now = self.now;
        let seed = self.seed;
        let member = self.member(id);
        member.applied = member.table.clone();
        let restored = Restored {
            lacks_data: false,
            loss: member.disk.loss,
            compacted_terms: Default::default(),
            hard_state: member.disk.hard_state,
            snapshot: member.disk.snapshot.clone(),
            entries: member.disk.entries.clone(),
            applied: member.applied.last().map_or(member.disk.snapshot.index, |entry| entry.index),
            complete_since: member.disk.complete_since,
            committed: LogIndex(0),
        };
        member.raft = Some(Raft::new(member.config.clone(), restored, now, seed));
    }

    /// The commands that `id` has applied, in order.
    pub fn commands(&self, id: NodeId) -> Vec<String> {
        let command = |entry: &Entry| match &entry.payload {
            Payload::Command(bytes) => Some(String::from_utf8_lossy(bytes).into_owned()),
            Payload::NoOp | Payload::Configuration(_) | Payload::Damaged => None,
        };
        self.members[&id].applied.iter().filter_map(command).collect()
    }

    pub fn take_trace(&mut self) -> String {
        std::mem::take(&mut self.trace)
    }
}
