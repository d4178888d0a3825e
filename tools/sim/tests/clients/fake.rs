//! A fake cluster: a single state machine without a log, optionally with a bug.

use quorate_kv::watch::{HubInput, HubOptions, StreamId, WatchHub};
use quorate_kv::{Command, CompareTarget, Envelope, Kv, Operation as Op, View};
use quorate_node::WriteResult;
use quorate_sim::client::{Clients, RequestId, RequestKind, Response, StreamEvent};
use quorate_sim::scenario::{
    ApiCall, Bounds, ClockSettings, DiskSettings, FORMAT, NetworkSettings, Operation, Scenario,
    Settings,
};
use quorate_sim::trace::{CallOutcome, EventKind, Trace};
use quorate_table::MemoryTables;
use quorate_types::{LogIndex, NodeId, RequestFailure, Rng, Term, Time};
use std::collections::BTreeMap;
use std::sync::Arc;

pub const NODES: u64 = 3;

/// The bug of the fake cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flaw {
    None,
    /// Linearizable reads are served from an old view.
    StaleReads,
    /// Every third write of a register is acknowledged but lost.
    LostWrites,
    /// Conditions on revisions are ignored.
    NoConditions,
    /// Node 2 has missed some writes of registers.
    Diverged,
    /// A failed transaction is applied nevertheless.
    RefusedIsDone,
    /// A repeated numbered write is applied again.
    NumbersIgnored,
}

/// The behavior of the fake cluster.
#[derive(Clone, Copy, Debug)]
pub struct Manners {
    pub flaw: Flaw,
    /// Percentage of requests with an unknown result. They are applied immediately, late or never.
    pub doubt: u64,
    /// Interval at which all watch streams are closed, in ms.
    pub breaks_ms: u64,
}

pub const GOOD: Manners = Manners { flaw: Flaw::None, doubt: 0, breaks_ms: 0 };

#[derive(Debug)]
enum Due {
    Request(RequestKind, NodeId),
    Late(Envelope),
    Response(RequestId, Response),
    Stream(StreamId, StreamEvent),
    Break,
}

pub struct World {
    manners: Manners,
    rng: Rng,
    now: Time,
    kv: Kv,
    /// The state of node 2, if it has diverged.
    other: Kv,
    old: Vec<Arc<View>>,
    hub: WatchHub,
    streams: BTreeMap<u64, StreamId>,
    due: BTreeMap<(Time, u64), Due>,
    count: u64,
    writes: u64,
    pub heard: Vec<(u64, String)>,
    pub requests: Vec<(Time, NodeId, RequestKind)>,
    pub trace: Trace,
}

pub fn scenario(operations: Vec<Operation>) -> Scenario {
    let network = NetworkSettings {
        base_us: 100,
        jitter_us: 100,
        tail_per_mille: 0,
        tail_ms: 0,
        loss_per_mille: 0,
        duplicate_per_mille: 0,
        regions: Vec::new(),
        region_us: 0,
    };
    let bounds = Bounds {
        append_bytes: 1,
        inflight_appends: 1,
        inflight_bytes: 1,
        uncommitted_bytes: 1,
        pending_reads: 1,
        apply_bytes: 1,
        apply_entries: 1,
        unapplied_bytes: 1,
        log_tail_bytes: 1,
        log_tail_entries: 1,
        log_retention_kib: 0,
        snapshot_retry_ms: 1,
    };
    let settings = Settings {
        inline_steps: 0,
        workers: Vec::new(),
        heartbeat_ms: 50,
        election_min_ms: 100,
        election_max_ms: 200,
        lease_reads_ppm: None,
        network,
        disk: DiskSettings { sync_max_us: 1, segment_kib: 1, persist_every_ms: 1, max_batch: 1 },
        apply_max_us: 1,
        overload: false,
        bounds,
        clocks: vec![ClockSettings { offset_ms: 0, drift_ppm: 0 }; 3],
        first_index: 1,
        snapshot_chunk_bytes: 1,
        watch_window_bytes: 1,

        sessions_max: 10,
        value_bytes: 0,
        stalls: false,
        failure_detector: false,
        detours: false,
        early_messages: false,
        backup: false,
        healing: false,
        repair_after_ms: 0,
        full_nodes: Vec::new(),
        lost_nodes: Vec::new(),
        size_factor: 0,
        disk_kib: Vec::new(),
        memory_kib: Vec::new(),
        bulk_load: None,
    };
    Scenario {
        format: FORMAT,
        note: String::new(),
        reaches: None,
        bug: None,
        protocol: None,
        liars: Vec::new(),
        nodes: NODES,
        new_members: 0,
        numbered: Vec::new(),
        redis: None,
        etcd_clients: Vec::new(),
        catalog: Vec::new(),
        leaderless: Vec::new(),
        timing_seed: 7,
        faulty_ms: 1000,
        healing_ms: 1000,
        core: vec![1, 2, 3],
        settings,
        faults: Vec::new(),
        operations,
    }
}

/// One call per millisecond, all from the same client.
pub fn by_one(calls: impl IntoIterator<Item = ApiCall>) -> Vec<Operation> {
    let operation = |(at, call)| Operation { at_us: at as u64 * 1000, client: 1, node: 1, call };
    calls.into_iter().enumerate().map(operation).collect()
}

fn machine() -> Kv {
    Kv::open(Box::new(MemoryTables::new())).expect("tables in memory never fail")
}

fn without_conditions(command: &Command) -> Command {
    let mut command = command.clone();
    if let Command::Txn(txn) = &mut command {
        txn.compare.retain(|compare| matches!(compare.target, CompareTarget::Value(_)));
    }
    command
}

fn writes_register(command: &Command) -> bool {
    let put = match command {
        Command::Put(put) => put,
        Command::Txn(txn) => match &txn.success[..] {
            [Op::Put(put)] => put,
            _ => return false,
        },
        _ => return false,
    };
    put.key.starts_with(b"register")
}

/// Replaces a write by one to an unused key, so that there is still a new revision.
fn elsewhere(command: &Command) -> Command {
    let mut command = command.clone();
    match &mut command {
        Command::Put(put) => put.key = "elsewhere".into(),
        Command::Txn(txn) => {
            if let [Op::Put(put)] = &mut txn.success[..] {
                put.key = "elsewhere".into();
            }
        }
        _ => {}
    }
    command
}

fn apply(kv: &mut Kv, now: Time, envelope: Envelope) -> (WriteResult, quorate_kv::Committed) {
    let index = LogIndex(kv.applied().0.0 + 1);
    let envelope = Envelope { log_time_ns: now.0, ..envelope };
    let applied = kv.apply(index, Term(1), Some(&envelope)).expect("tables in memory never fail");
    let committed = kv.commit().expect("tables in memory never fail");
    let outcome = applied.outcome;
    let revision = applied.revision;
    (WriteResult { outcome, revision, term: Term(1), index }, committed)
}

impl World {
    pub fn new(manners: Manners, seed: u64) -> Self {
        let mut world = World {
            manners,
            rng: Rng::new(seed),
            now: Time(0),
            kv: machine(),
            other: machine(),
            old: Vec::new(),
            hub: WatchHub::new(HubOptions::default(), Rng::new(seed)),
            streams: BTreeMap::new(),
            due: BTreeMap::new(),
            count: 0,
            writes: 0,
            heard: Vec::new(),
            requests: Vec::new(),
            trace: Trace::new(true),
        };
        if manners.breaks_ms > 0 {
            world.after(manners.breaks_ms * 1000, Due::Break);
        }
        world
    }

    fn after(&mut self, us: u64, due: Due) {
        self.count += 1;
        self.due.insert((Time(self.now.0 + us * 1000), self.count), due);
    }

    /// Runs until all calls have ended, and then 200 ms longer for the watches.
    pub fn run(&mut self, clients: &mut Clients) {
        let mut out = Vec::new();
        let mut until = None;
        loop {
            if clients.are_done() && until.is_none() {
                until = Some(Time(self.now.0 + 200_000_000));
            }
            let next = self.due.keys().next().map(|(at, _)| *at);
            let Some(now) = next.into_iter().chain(clients.next_due()).min() else { break };
            self.now = self.now.max(now);
            if until.is_some_and(|until| self.now > until) {
                break;
            }
            if clients.next_due().is_some_and(|at| at <= self.now) {
                clients.on_due(self.now, &mut self.trace, &mut out);
            } else if let Some((_, due)) = self.due.pop_first() {
                self.do_due(due, clients, &mut out);
            }
            for request in out.drain(..) {
                let is_stream = matches!(
                    request.what,
                    RequestKind::OpenStream { .. }
                        | RequestKind::Watch { .. }
                        | RequestKind::CloseStream { .. }
                );
                let us = if is_stream { 50 } else { self.rng.between(50, 3000) };
                self.requests.push((self.now, request.node, request.what.clone()));
                self.after(us, Due::Request(request.what, request.node));
            }
        }
    }

    fn do_due(
        &mut self,
        due: Due,
        clients: &mut Clients,
        out: &mut Vec<quorate_sim::client::ClientRequest>,
    ) {
        match due {
            Due::Request(requests, node) => self.on_request(requests, node),
            Due::Late(envelope) => {
                self.write(&envelope);
            }
            Due::Response(request, response) => {
                clients.on_response(self.now, request, response, &mut self.trace, out);
            }
            Due::Stream(stream, response) => {
                let client = self
                    .streams
                    .iter()
                    .find(|(_, open)| **open == stream)
                    .map(|(client, _)| *client);
                let Some(client) = client else { return };
                if let StreamEvent::Message(message) = &response {
                    self.heard.push((client, format!("{message:?}")));
                    let len_bytes = message.len_bytes();
                    self.notify_hub(HubInput::Consumed { stream, len_bytes });
                } else {
                    self.streams.remove(&client);
                }
                clients.on_stream(self.now, client, response, &mut self.trace, out);
            }
            Due::Break => {
                for stream in self.streams.values().copied().collect::<Vec<_>>() {
                    self.after(0, Due::Stream(stream, StreamEvent::Gone));
                    self.notify_hub(HubInput::Close { stream });
                }
                if !clients.are_done() {
                    self.after(self.manners.breaks_ms * 1000, Due::Break);
                }
            }
        }
    }

    fn notify_hub(&mut self, input: HubInput<'_>) {
        let mut out = Vec::new();
        let view = self.kv.view();
        self.hub.step(self.now, &*view, input, &mut out).expect("tables in memory never fail");
        while self.hub.next_deadline().is_some_and(|at| at <= self.now) {
            self.hub
                .step(self.now, &*view, HubInput::Tick, &mut out)
                .expect("tables in memory never fail");
        }
        for (stream, message) in out {
            self.after(100, Due::Stream(stream, StreamEvent::Message(message)));
        }
    }

    fn write(&mut self, envelope: &Envelope) -> WriteResult {
        self.old.push(self.kv.view());
        let due = self.kv.view().due_leases(self.now.0, 100);
        if !due.is_empty() {
            self.write_one(&Command::LeaseExpire { leases: due, term: 1 }.into());
        }
        self.write_one(envelope)
    }

    fn write_one(&mut self, envelope: &Envelope) -> WriteResult {
        let flaw = self.manners.flaw;
        let command = &envelope.command;
        self.writes += u64::from(writes_register(command));
        let is_third = writes_register(command) && self.writes.is_multiple_of(3);
        let with = |command: Command| Envelope { command, ..envelope.clone() };
        let done = match flaw {
            Flaw::LostWrites if is_third => with(elsewhere(command)),
            Flaw::NoConditions => with(without_conditions(command)),
            Flaw::NumbersIgnored => Envelope { session: None, ..envelope.clone() },
            _ => envelope.clone(),
        };
        if flaw == Flaw::Diverged {
            let other = if is_third { with(elsewhere(command)) } else { envelope.clone() };
            apply(&mut self.other, self.now, other);
        }
        let (mut reply, committed) = apply(&mut self.kv, self.now, done);
        self.notify_hub(HubInput::Applied { events: &committed.events });
        if flaw == Flaw::RefusedIsDone
            && let Command::Txn(txn) = command
            && let Ok(quorate_kv::Outcome::Txn(response)) = &mut reply.outcome
            && !response.succeeded
        {
            let again = Command::Txn(quorate_kv::TxnRequest { compare: Vec::new(), ..txn.clone() });
            let (_, committed) = apply(&mut self.kv, self.now, again.into());
            self.notify_hub(HubInput::Applied { events: &committed.events });
        }
        reply
    }

    fn on_request(&mut self, requests: RequestKind, node: NodeId) {
        let back_us = self.rng.between(50, 3000);
        let in_doubt = self.rng.chance(self.manners.doubt, 100);
        match requests {
            RequestKind::Write { request, envelope, timeout } => {
                assert_eq!(
                    quorate_kv::validate(&envelope.command),
                    Ok(()),
                    "clients send only valid commands"
                );
                assert!((300..=2800).contains(&timeout.as_millis()));
                if !in_doubt {
                    let reply = self.write(&envelope);
                    return self.after(back_us, Due::Response(request, Response::Written(reply)));
                }
                match self.rng.below(5) {
                    0 => drop(self.write(&envelope)),
                    1 => self.after(20_000, Due::Late(envelope)),
                    2 => {}
                    3 => {
                        return self.after(
                            back_us,
                            Due::Response(request, Response::Gone { sent: false }),
                        );
                    }
                    _ => {
                        let response = Response::Failed(RequestFailure::NoLeader);
                        return self.after(back_us, Due::Response(request, response));
                    }
                }
                let sent = Response::Gone { sent: true };
                let response = if self.rng.chance(1, 2) {
                    sent
                } else {
                    Response::Failed(RequestFailure::TimedOut)
                };
                self.after(back_us, Due::Response(request, response));
            }
            RequestKind::Read { request, .. } if in_doubt => {
                self.after(
                    back_us,
                    Due::Response(request, Response::Failed(RequestFailure::TimedOut)),
                );
            }
            RequestKind::Read { request, .. } => {
                let view = match self.old.len() {
                    len if self.manners.flaw == Flaw::StaleReads && len > 0 => {
                        self.old[len.saturating_sub(8)].clone()
                    }
                    _ => self.kv.view(),
                };
                self.after(back_us, Due::Response(request, Response::Readable(view)));
            }
            RequestKind::LocalRead { request } => {
                // The applied state can be old and differs between nodes.
                let lag = self.rng.below(4) as usize;
                let view = match self.old.len() {
                    _ if self.manners.flaw == Flaw::Diverged && node == NodeId(2) => {
                        self.other.view()
                    }
                    len if len > lag && lag > 0 => self.old[len - lag].clone(),
                    _ => self.kv.view(),
                };
                self.after(back_us, Due::Response(request, Response::Readable(view)));
            }
            RequestKind::Redis { .. } | RequestKind::Leave { .. } => {
                unreachable!("this cluster has no Redis data")
            }
            RequestKind::OpenStream { client } => {
                self.count += 1;
                let stream = StreamId(self.count);
                assert_eq!(self.streams.insert(client, stream), None, "a client has one stream");
                self.notify_hub(HubInput::Open { stream });
            }
            RequestKind::Watch { client, request } => {
                if let Some(stream) = self.streams.get(&client).copied() {
                    self.notify_hub(HubInput::Request { stream, request });
                }
            }
            RequestKind::CloseStream { client } => {
                if let Some(stream) = self.streams.remove(&client) {
                    self.notify_hub(HubInput::Close { stream });
                }
            }
        }
    }

    /// The results of all calls, in the order in which they ended.
    pub fn ends(&self) -> Vec<(usize, CallOutcome, String)> {
        let end = |event: &quorate_sim::trace::Event| match &event.what {
            EventKind::Returned { operation, outcome, description } => {
                Some((*operation, *outcome, description.clone()))
            }
            _ => None,
        };
        self.trace.events().iter().filter_map(end).collect()
    }
}
