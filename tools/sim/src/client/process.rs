//! A client: its calls, one after another, and its watch.

use super::call::{self, Step};
use super::descriptions::describe_call;
use super::numbered::{self, Attempted, NextAction, Numbers};
use super::recording::Recorder;
use super::request::{
    ClientRequest, RedisCall, RedisWork, RequestId, RequestKind, Response, StreamEvent,
};
use super::state::{ClientMemory, End, Next, Request, Why};
use super::watching::{WatchUpdate, Watching};
use crate::scenario::{ApiCall, Keyspace, Operation, Scenario};
use crate::trace::{Actor, CallOutcome, Event, EventKind, Trace};
use quorate_check::history::Value;
use quorate_redis_data::Command;
use quorate_types::{NodeId, Rng, Time};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// Minimum timeout of a request.
const TIMEOUT_MIN_MS: u64 = 300;
/// Maximum timeout of a request.
const TIMEOUT_MAX_MS: u64 = 2800;
/// The ids of a call's requests come in blocks of this size.
const BLOCK: u64 = 8;
/// The distance between the ids of two blocks, as a power of 2. It is larger than the number of
/// operations.
const BLOCK_BITS: u32 = 36;
/// More than the number of requests in any call, so that the ids of different calls never collide.
const REQUESTS_MAX: u64 = 14 * BLOCK;
/// Minimum delay before a write with an unknown result is repeated.
const AGAIN_MIN_MS: u64 = 1;
/// Maximum delay before a write with an unknown result is repeated.
const AGAIN_MAX_MS: u64 = 150;
/// 1 of this many responses to numbered writes is lost on its way to the client.
const RESPONSE_LOST_ONE_OF: u64 = 40;
/// The client abandons 1 of this many attempts after at most `ABANDON_AFTER_MAX_MS`, although the
/// node continues to process it.
const IMPATIENT_ONE_OF: u64 = 12;
const ABANDON_AFTER_MAX_MS: u64 = 120;
/// With fewer sessions, many results stay unknown, and the checker must consider them in every
/// order. Therefore clients abandon only 1 of `IMPATIENT_OF_FEW_ONE_OF` attempts.
const FEW_SESSIONS: u64 = 10;
const IMPATIENT_OF_FEW_ONE_OF: u64 = 30;

/// The number of finished calls, by result.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Tally {
    pub done: u64,
    pub failed: u64,
    pub unknown: u64,
}

/// The environment of a client while it acts.
pub(super) struct Turn<'a> {
    pub(super) now: Time,
    pub(super) trace: &'a mut Trace,
    pub(super) out: &'a mut Vec<ClientRequest>,
    pub(super) timing_seed: u64,
    pub(super) nodes: u64,
    pub(super) operations: &'a [Operation],
    pub(super) recorders: &'a mut BTreeMap<Keyspace, Recorder>,
    pub(super) tally: &'a mut Tally,
}

impl Turn<'_> {
    /// A random number for an operation. It depends on the operation itself and not on its
    /// position, so that it stays the same when other operations are removed.
    fn lot(&self, operation: usize) -> u64 {
        let operation = &self.operations[operation];
        let at = Rng::new(self.timing_seed ^ operation.at_us).next_u64();
        Rng::new(at ^ operation.client).next_u64()
    }

    fn timeout(&self, operation: usize, requests: u64) -> Duration {
        let ms = Rng::new(self.lot(operation) ^ requests).between(TIMEOUT_MIN_MS, TIMEOUT_MAX_MS);
        Duration::from_millis(ms)
    }

    /// Random decisions about one attempt of a numbered write.
    fn attempt_lot(&self, operation: usize, requests: u64) -> Rng {
        Rng::new(self.lot(operation).rotate_left(17) ^ requests)
    }

    fn recorder(&mut self, keyspace: Keyspace) -> &mut Recorder {
        self.recorders.get_mut(&keyspace).expect("each used keyspace has a recorder")
    }

    fn note(&mut self, client: u64, what: EventKind) {
        self.trace.push(Event { at: self.now, actor: Actor::Client(client), what });
    }
}

/// A pending call.
#[derive(Debug)]
struct Running {
    operation: usize,
    waits: Waits,
    /// Number of requests so far.
    requests: u64,
    /// The node that received the last request.
    node: u64,
    /// The pending write, if the client numbers its writes.
    attempted: Option<Attempted>,
    /// Whether the last request is still pending.
    is_pending: bool,
    /// When the client repeats the write.
    again_at: Option<Time>,
    /// When the client disconnects without waiting for the response.
    leave_at: Option<Time>,
}

impl Running {
    fn new(operation: usize, node: u64, waits: Waits) -> Self {
        Running {
            operation,
            waits,
            requests: 0,
            node,
            attempted: None,
            is_pending: false,
            again_at: None,
            leave_at: None,
        }
    }

    /// The id of the last request.
    fn request(&self) -> RequestId {
        ((self.requests / BLOCK) << BLOCK_BITS)
            + (self.operation as u64 + 1) * BLOCK
            + self.requests % BLOCK
    }
}

#[derive(Debug)]
enum Waits {
    /// Waits for the response to the last request.
    Response(Step),
    /// Waits for a message on the client's stream, until this time.
    Stream(Time),
}

#[derive(Debug)]
pub(super) struct Process {
    client: u64,
    /// Operations that have not started, in order.
    queue: VecDeque<usize>,
    running: Option<Running>,
    knows: ClientMemory,
    watching: Option<Watching>,
    /// The session, if the client numbers its writes.
    numbers: Option<Numbers>,
    /// The client abandons 1 of this many attempts early.
    impatient_one_of: u64,
    /// Pending requests whose responses the client ignores.
    abandoned: BTreeSet<RequestId>,
    free_at: Time,
}

pub(super) fn operation_of(request: RequestId) -> usize {
    usize::try_from((request & ((1 << BLOCK_BITS) - 1)) / BLOCK - 1)
        .expect("a request's id contains the position of its operation")
}

fn begins_at(operation: &Operation) -> Time {
    Time(operation.at_us.saturating_mul(1000))
}

impl Process {
    /// A client without calls.
    pub(super) fn new(client: u64, scenario: &Scenario) -> Self {
        Process {
            client,
            queue: VecDeque::new(),
            running: None,
            knows: ClientMemory::new(client, scenario),
            watching: None,
            numbers: scenario.numbered.contains(&client).then(Numbers::default),
            impatient_one_of: match scenario.settings.sessions_max {
                ..FEW_SESSIONS => IMPATIENT_OF_FEW_ONE_OF,
                _ => IMPATIENT_ONE_OF,
            },
            abandoned: BTreeSet::new(),
            free_at: Time(0),
        }
    }

    pub(super) fn add(&mut self, operation: usize) {
        self.queue.push_back(operation);
    }

    pub(super) fn is_done(&self) -> bool {
        self.running.is_none() && self.queue.is_empty()
    }

    pub(super) fn next_due(&self, operations: &[Operation]) -> Option<Time> {
        let call = match &self.running {
            Some(Running { waits: Waits::Stream(until), .. }) => Some(*until),
            Some(running) => running.again_at.into_iter().chain(running.leave_at).min(),
            None => self.queue.front().map(|next| begins_at(&operations[*next]).max(self.free_at)),
        };
        let reopen = self.watching.as_ref().and_then(|watching| watching.reopen_at);
        call.into_iter().chain(reopen).min()
    }

    pub(super) fn on_due(&mut self, turn: &mut Turn<'_>) {
        if let Some(Running { waits: Waits::Stream(until), operation, .. }) = self.running
            && until <= turn.now
        {
            let why = Why::Message("timed out");
            let is_watch = matches!(turn.operations[operation].call, ApiCall::Watch { .. });
            self.end(&if is_watch { End::unknown(why) } else { End::failed(why) }, turn);
        }

        if self
            .running
            .as_ref()
            .and_then(|running| running.again_at)
            .is_some_and(|at| at <= turn.now)
        {
            self.request_again(turn);
        }
        if self
            .running
            .as_ref()
            .and_then(|running| running.leave_at)
            .is_some_and(|at| at <= turn.now)
        {
            self.leave(turn);
        }

        if let Some(watching) = &mut self.watching
            && watching.reopen_at.is_some_and(|at| at <= turn.now)
        {
            watching.reopen(turn.nodes, turn.out);
            let description = if turn.trace.keeps() {
                format!("watches again at node {} from revision {}", watching.node, watching.next)
            } else {
                String::new()
            };
            turn.note(self.client, EventKind::Note { description });
        }

        while self.running.is_none()
            && let Some(next) = self.queue.front().copied()
            && begins_at(&turn.operations[next]) <= turn.now
        {
            self.queue.pop_front();
            self.begin(next, turn);
        }
    }

    fn begin(&mut self, operation: usize, turn: &mut Turn<'_>) {
        let Operation { node, call, .. } = &turn.operations[operation];
        let description = if turn.trace.keeps() {
            format!("node {node}: {}", describe_call(call))
        } else {
            String::new()
        };
        turn.note(self.client, EventKind::Invoked { operation, description });
        let now = turn.now;
        turn.recorder(self.knows.keyspace).invoke(
            now,
            self.knows.position,
            self.client,
            *node,
            call,
        );
        if matches!(call, ApiCall::Watch { .. } | ApiCall::WatchProgress) {
            self.begin_watch(operation, turn);
            return;
        }
        self.knows.calls += 1;
        let (step, next) = call::begin(call, &self.knows);
        self.running = Some(Running::new(operation, *node, Waits::Response(step)));
        self.go_on(next, turn);
    }

    fn begin_watch(&mut self, operation: usize, turn: &mut Turn<'_>) {
        let until = turn.now + turn.timeout(operation, 0);
        let Operation { node, call, .. } = &turn.operations[operation];
        self.running = Some(Running::new(operation, *node, Waits::Stream(until)));
        match call {
            ApiCall::Watch { back } => {
                if let Some(before) = self.watching.take() {
                    before.close(turn.out);
                }
                let start = match back {
                    0 => 0,
                    back => self.knows.revision.saturating_sub_unsigned(*back).max(1),
                };
                let lot = turn.lot(operation);
                self.watching = Some(Watching::open(self.client, *node, start, lot, turn.out));
            }
            _ => {
                let could = self
                    .watching
                    .as_ref()
                    .is_some_and(|watching| watching.request_progress(turn.out));
                if !could {
                    self.end(&End::failed(Why::Message("there is no watch stream")), turn);
                }
            }
        }
    }

    fn go_on(&mut self, next: Next, turn: &mut Turn<'_>) {
        let request = match next {
            Next::End(end) => return self.end(&end, turn),
            Next::Send(request) => request,
        };
        let running = self.running.as_mut().expect("a call is pending");
        let request = match (request, &mut self.numbers) {
            (Request::Write(write), Some(numbers)) if numbered::may_carry(&write.command) => {
                let acknowledges =
                    turn.attempt_lot(running.operation, running.requests).chance(1, 2);
                let attempted =
                    running.attempted.insert(Attempted::new(write.command, acknowledges));
                Request::Write(attempted.again(numbers))
            }
            (request, _) => request,
        };
        self.send(request, turn);
    }

    fn send(&mut self, request: Request, turn: &mut Turn<'_>) {
        let running = self.running.as_mut().expect("a call is pending");
        running.requests += 1;
        assert!(running.requests < REQUESTS_MAX, "a call has few requests");
        running.is_pending = true;
        let timeout = turn.timeout(running.operation, running.requests);
        let name = running.request();
        let mut lot = turn.attempt_lot(running.operation, running.requests);
        let may_be_impatient = running.attempted.as_ref().is_some_and(Attempted::is_sent);
        if may_be_impatient && lot.chance(1, self.impatient_one_of) {
            let max_wait = Duration::from_millis(lot.between(1, ABANDON_AFTER_MAX_MS));
            running.again_at = Some(turn.now + max_wait);
        }
        let what = match request {
            Request::Write(envelope) => RequestKind::Write { request: name, envelope, timeout },
            Request::Read(max_staleness) => {
                RequestKind::Read { request: name, timeout, max_staleness }
            }
            Request::LocalRead => RequestKind::LocalRead { request: name },
            Request::Redis(work) => {
                let commands =
                    if let RedisWork::Execute(body) = &work { body.commands() } else { &[] };
                self.knows.sent_scripts =
                    commands.iter().filter_map(Command::script_text).cloned().collect();
                let call = &turn.operations[running.operation].call;
                let leave = call.leave_after();
                let max_staleness = call.max_staleness();
                running.leave_at = leave.map(|after| turn.now + after);
                let timeout = leave.is_none().then_some(timeout);
                let keyspace = self.knows.keyspace;
                let seen = self.knows.position;
                RequestKind::Redis {
                    request: name,
                    call: RedisCall { keyspace, work, seen, max_staleness, timeout },
                }
            }
        };
        turn.out.push(ClientRequest { node: NodeId(running.node), what });
    }

    /// Repeats the pending write, at the same node or at another one.
    fn request_again(&mut self, turn: &mut Turn<'_>) {
        let running = self.running.as_mut().expect("a call is pending");
        let name = running.request();
        let (attempted, numbers) = running
            .attempted
            .as_mut()
            .zip(self.numbers.as_mut())
            .expect("only numbered writes are repeated");
        running.again_at = None;
        if running.is_pending {
            attempted.doubt();
            self.abandoned.insert(name);
        }
        let mut lot = turn.attempt_lot(running.operation, running.requests);
        lot.next_u64();
        if lot.chance(1, 2) {
            running.node = running.node % turn.nodes.max(1) + 1;
        }
        let node = running.node;
        let envelope = attempted.again(numbers);
        let description = if turn.trace.keeps() {
            format!("repeats the write, at node {node}")
        } else {
            String::new()
        };
        turn.note(self.client, EventKind::Note { description });
        self.send(Request::Write(envelope), turn);
    }

    pub(super) fn may_leave(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.leave_at.is_some())
    }

    /// Disconnects from the node and ends the call. Its result is unknown, because the node may
    /// already have removed an element for the client.
    pub(super) fn leave(&mut self, turn: &mut Turn<'_>) {
        let running = self.running.as_ref().expect("a call is pending");
        let node = NodeId(running.node);
        let request = running.request();
        turn.out.push(ClientRequest { node, what: RequestKind::Leave { request } });
        self.end(&End::unknown(Why::Message("the client disconnected")), turn);
    }

    fn end(&mut self, end: &End, turn: &mut Turn<'_>) {
        let Running { operation, .. } = self.running.take().expect("a call is pending");
        let now = turn.now;
        let call = &turn.operations[operation].call;
        turn.recorder(self.knows.keyspace).ended(now, self.knows.position, self.client, call, end);
        self.free_at = turn.now;
        match end.outcome {
            CallOutcome::Done => turn.tally.done += 1,
            CallOutcome::Failed => turn.tally.failed += 1,
            CallOutcome::Unknown => turn.tally.unknown += 1,
        }
        let description = match &end.recorded.1 {
            _ if !turn.trace.keeps() => String::new(),
            output if end.why == Why::Done && *output != Value::Nil => output.to_string(),
            _ => end.why.to_string(),
        };
        turn.note(
            self.client,
            EventKind::Returned { operation, outcome: end.outcome, description },
        );
    }

    pub(super) fn on_response(
        &mut self,
        request: RequestId,
        response: Response,
        turn: &mut Turn<'_>,
    ) {
        if self.abandoned.remove(&request) {
            return;
        }
        let running = self.running.as_mut().expect("the call of a request is pending");
        assert_eq!(
            request,
            running.request(),
            "each request has one response, before the next request of its call"
        );
        running.is_pending = false;
        running.again_at = None;
        running.leave_at = None;
        if running.attempted.is_some() {
            return self.on_attempted(response, turn);
        }
        self.on_ended(response, turn);
    }

    /// Handles the final response to a request.
    fn on_ended(&mut self, response: Response, turn: &mut Turn<'_>) {
        let running = self.running.as_mut().expect("the call of a request is pending");
        let Waits::Response(step) = &mut running.waits else {
            unreachable!("watch calls use a stream")
        };
        let next =
            step.on_response(&turn.operations[running.operation].call, response, &mut self.knows);
        self.go_on(next, turn);
    }

    /// Handles the result of an attempt of a numbered write.
    fn on_attempted(&mut self, response: Response, turn: &mut Turn<'_>) {
        let running = self.running.as_mut().expect("the call of a request is pending");
        let (attempted, numbers) = running
            .attempted
            .as_mut()
            .zip(self.numbers.as_mut())
            .expect("callers check that there is a numbered write");
        let Operation { node: first, call, .. } = &turn.operations[running.operation];
        let mut lot = turn.attempt_lot(running.operation, running.requests).fork();
        let is_lost = attempted.is_sent() && lot.chance(1, RESPONSE_LOST_ONE_OF);
        let response = if is_lost { Response::Gone { sent: true } } else { response };
        let (may_be_done, why) =
            match attempted.on_response(response, running.node != *first, numbers) {
                NextAction::Send(envelope) => return self.send(Request::Write(envelope), turn),
                NextAction::Wait => {
                    let wait = Duration::from_millis(lot.between(AGAIN_MIN_MS, AGAIN_MAX_MS));
                    running.again_at = Some(turn.now + wait);
                    return;
                }
                NextAction::Ended(response) => {
                    running.attempted = None;
                    return self.on_ended(response, turn);
                }
                NextAction::Unsent(why) => (false, why),
                NextAction::InDoubt(why) => (true, why),
            };
        let Waits::Response(step) = &running.waits else {
            unreachable!("watch calls use a stream")
        };
        let end = step.on_not_done(call, may_be_done, why, &mut self.knows);
        self.end(&end, turn);
    }

    pub(super) fn on_stream(&mut self, response: StreamEvent, turn: &mut Turn<'_>) {
        // Events of a closed stream can still arrive.
        let Some(watching) = &mut self.watching else { return };
        let (news, revision) = watching.on_response(turn.now, response, turn.out);
        if let Some(revision) = revision {
            self.knows.learn(revision);
        }
        if news == WatchUpdate::Refused
            && let Some(refused) = self.watching.take()
        {
            refused.close(turn.out);
        }
        let Some(Running { waits: Waits::Stream(_), operation, .. }) = &self.running else {
            return;
        };
        let is_watch = matches!(turn.operations[*operation].call, ApiCall::Watch { .. });
        match news {
            WatchUpdate::Created if is_watch => self.end(&End::done(Value::Nil), turn),
            WatchUpdate::Progress if !is_watch => {
                let revision = revision.map_or(0, |revision| revision.0);
                self.end(&End::done(Value::Int(revision)), turn);
            }
            WatchUpdate::Refused => {
                self.end(&End::failed(Why::Message("the watch was refused")), turn);
            }
            WatchUpdate::Gone => {
                self.end(&End::failed(Why::Message("the watch stream was closed")), turn);
            }
            WatchUpdate::Created | WatchUpdate::Progress | WatchUpdate::Other => {}
        }
    }
}
