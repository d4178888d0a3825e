//! The histories of the clients, separated by guarantee.
//!
//! **Idea:** each kind of call has its own history, with the operation names of the models of
//! `quorate-check`. Events are numbered in the order in which clients act, so that events at the
//! same simulated time are distinguishable.
//! **Invariant:** the histories of a correct cluster satisfy their guarantees whatever fails. If a
//! model cannot express a behavior of the store exactly, the history says less. For example, a
//! lease can end a lock at any time.

use super::causal::MergedRegisters;
use super::command;
use super::expiries::Expiries;
use super::sequential::Objects;
use super::state::{End, mops, number};
use crate::scenario::{ApiCall, Keyspace, Scenario};
use HistoryKind::Rankings;
use quorate_check::history::{Builder, History, Invoke, Op, Order, Outcome, Return, Stamp, Value};
use quorate_check::level::Level;
use quorate_check::model::Kind;
use quorate_check::subject::Subject;
use quorate_check::txn;
use quorate_node::declaration::Level as Declared;
use quorate_types::{LogIndex, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

quorate_types::named! {
    /// The guarantee that a history must satisfy.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
    pub enum Guarantee (name) {
        /// Each register is linearizable, with reads, writes, conditional writes and deletions.
        Registers = "the registers",
        /// Local reads are consistent with a single order of all writes, if they are sorted by
        /// their revisions. Deleted registers are omitted, because a reader cannot distinguish two
        /// deletions.
        LocalReads = "the local reads of registers",
        /// Transactions on lists are strictly serializable.
        Lists = "the transactions on lists",
        /// Counters are linearizable. Each increment returns the new value.
        Counters = "the counters",
        /// A lock has at most one holder, and its tokens increase. A lease can release the lock at
        /// any time after the call that acquired it.
        Locks = "the locks",
        /// Queues are linearizable. Elements leave in the order in which they were added, each of
        /// them once.
        Queues = "the queues",
        /// The registers of a sequential keyspace are linearizable with the log indexes of the
        /// sessions as time.
        SessionRegisters = "the registers of a sequential keyspace",
        SessionCounters = "the counters of a sequential keyspace",
        /// Rankings are linearizable.
        Rankings = "the rankings",
        /// The rankings of a sequential keyspace are linearizable with the log indexes of the
        /// sessions as time.
        SessionRankings = "the rankings of a sequential keyspace",
        /// The registers of a causal keyspace are causally convergent. See `MergedRegisters` for
        /// the sessions.
        CausalRegisters = "the registers of a causal keyspace",
    }
}

impl Guarantee {
    /// The model of the history.
    #[must_use]
    pub fn subject(self) -> Subject {
        match self {
            Guarantee::Registers
            | Guarantee::LocalReads
            | Guarantee::SessionRegisters
            | Guarantee::CausalRegisters => Subject::Objects(Kind::Register),
            Guarantee::Lists => Subject::Txns(txn::Kind::ListAppend),
            Guarantee::Counters | Guarantee::SessionCounters => Subject::Objects(Kind::Counter),
            Guarantee::Locks => Subject::Objects(Kind::FencedLock),
            Guarantee::Queues => Subject::Objects(Kind::Queue),
            Guarantee::Rankings | Guarantee::SessionRankings => Subject::Objects(Kind::Leaderboard),
        }
    }

    /// The required consistency level.
    #[must_use]
    pub fn level(self) -> Level {
        match self {
            Guarantee::LocalReads => Level::Sequential,
            Guarantee::Lists => Level::StrictSerializable,
            Guarantee::CausalRegisters => Level::CausalConvergence,
            _ => Level::Linearizable,
        }
    }
}

/// The histories of a run with their guarantees. None is empty.
pub type Histories = Vec<(Guarantee, History)>;

/// A local read.
struct LocalRead {
    revision: i64,
    key: u64,
    value: Value,
}

/// A lock that was acquired, or may have been.
struct LockHold {
    lock: u64,
    /// `None` if the result of the call is unknown.
    token: Option<i64>,
    /// The event number of the call.
    called_at: i64,
    returned: i64,
}

/// With more operations of unknown result, checking a queue takes too long: each of them may have
/// removed any element at any time. The oracle, which sees the log, has already checked every
/// response.
const QUEUE_DOUBTS_MAX: usize = 4;

/// The history of a call.
enum HistoryKind {
    Registers,
    Counters,
    Queues,
    Rankings,
    Locks,
}

pub(super) struct Recorder {
    /// Without a leader, only [`Recorder::merged`] is used.
    keyspace: Keyspace,
    merged: Option<MergedRegisters>,
    registers: Objects,
    lists: Builder,
    counters: Objects,
    locks: Builder,
    queues: Builder,
    /// Whether a client disconnected while it waited for an element of a queue. Its element returns
    /// to the front, so other clients may already have received later elements.
    has_left_queue: bool,
    rankings: Objects,
    /// Whether keys can be evicted at any time. Then only registers are checked: their values are
    /// unique, so a value that reappears is detected.
    is_cache: bool,
    /// Whether responses have one log index. With shards, they do not.
    has_positions: bool,
    expiries: Expiries,
    local_reads: Vec<LocalRead>,
    holds: Vec<LockHold>,
    /// The lock that each client is acquiring, and the event number of the call.
    waiting: BTreeMap<u64, (u64, i64)>,
    /// Numbers the events.
    next: i64,
    /// All registers in the scenario, for finding those in a range.
    known: BTreeSet<u64>,
}

impl Recorder {
    /// Records the calls of the clients of one keyspace.
    pub(super) fn new(scenario: &Scenario, keyspace: Keyspace) -> Self {
        let builder = || Builder::new(Order::RealTime);
        let own = scenario
            .operations
            .iter()
            .filter(|operation| scenario.keyspace_of(operation.client) == keyspace);
        let known = own.filter_map(|operation| match operation.call {
            ApiCall::Get { key }
            | ApiCall::Put { key, .. }
            | ApiCall::PutFor { key, .. }
            | ApiCall::CompareAndSet { key, .. } => Some(key),
            _ => None,
        });

        let redis = scenario.redis.as_ref().filter(|_| keyspace == Keyspace::Redis);
        let reads_may_lag = scenario.may_have_level(keyspace, Declared::Sequential);
        // No conversion waits for a removed node, and a position in the new logs means nothing to
        // it.
        let may_keep_old_data =
            scenario.members_change() && scenario.conversions(keyspace).next().is_some();

        Recorder {
            keyspace,
            merged: MergedRegisters::new(scenario, keyspace),
            registers: Objects::new(reads_may_lag),
            lists: builder(),
            counters: Objects::new(reads_may_lag),
            locks: builder(),
            queues: builder(),
            has_left_queue: false,
            rankings: Objects::new(reads_may_lag),
            is_cache: redis.is_some_and(|redis| redis.maxmemory.is_some()),
            has_positions: !scenario.may_have_shards(keyspace)
                && !scenario.gets_replicas(keyspace)
                && !may_keep_old_data,
            expiries: Expiries::new(scenario),
            local_reads: Vec::new(),
            holds: Vec::new(),
            waiting: BTreeMap::new(),
            next: 0,
            known: known.collect(),
        }
    }

    /// The deletion of a range as one operation per register, each by its own process. The history
    /// does not require that these happen at the same time. The oracle checks that.
    fn deleted(&self, client: u64, key: u64, end: u64) -> Vec<(String, u64)> {
        let range = command::registers(key, end);
        let inside = self.known.iter().filter(|key| range.contains(&command::register(**key)));
        inside.map(|key| (format!("{client}/{key}"), *key)).collect()
    }

    /// Remembers when a value can disappear, if it expires or can be evicted.
    fn note_written(&mut self, now: Time, call: &ApiCall) {
        let (key, value, ttl_ms) = match call {
            ApiCall::PutFor { key, value, ttl_ms } if !self.is_cache => (*key, *value, *ttl_ms),
            ApiCall::Put { key, value }
            | ApiCall::PutFor { key, value, .. }
            | ApiCall::CompareAndSet { key, to: value, .. }
                if self.is_cache =>
            {
                (*key, *value, 0)
            }
            _ => return,
        };
        self.expiries.add(now, key, value, ttl_ms);
    }

    /// Records that values can disappear from now on, if their time has come.
    fn expire(&mut self, now: Time) {
        while let Some((key, value)) = self.expiries.take_due(now) {
            self.next += 1;
            let process = format!("time of {value}");
            let called = called(&process, "cas", Stamp::At(self.next));
            let input = Value::list([number(value), Value::Nil]);
            self.registers.call(Invoke { key: number(key), input, ..called }, LogIndex(0));
        }
    }

    /// Records a call.
    pub(super) fn invoke(
        &mut self,
        now: Time,
        position: LogIndex,
        client: u64,
        node: u64,
        call: &ApiCall,
    ) {
        if !self.keyspace.has_leader() {
            if let Some(merged) = &mut self.merged {
                merged.invoke(client, node, call);
            }
            return;
        }

        self.expire(now);
        self.note_written(now, call);
        self.next += 1;
        let at = Stamp::At(self.next);

        let node: Option<Arc<str>> = Some(node.to_string().into());
        let process = client.to_string();
        let (kind, f, key, input) = match call {
            ApiCall::Get { key } => (HistoryKind::Registers, "read", *key, Value::Nil),
            ApiCall::Put { key, value } | ApiCall::PutFor { key, value, .. } => {
                (HistoryKind::Registers, "write", *key, number(*value))
            }
            ApiCall::CompareAndSet { key, from, to } => {
                let from = if *from == 0 { Value::Nil } else { number(*from) };
                (HistoryKind::Registers, "cas", *key, Value::list([from, number(*to)]))
            }
            ApiCall::Delete { key, end } => {
                for (process, key) in self.deleted(client, *key, *end) {
                    let called = Invoke { node: node.clone(), ..called(&process, "delete", at) };
                    self.registers.call(Invoke { key: number(key), ..called }, position);
                }
                return;
            }
            ApiCall::Transact { reads, appends } => {
                let input = mops(reads, appends, None);
                recorded(self.lists.call(Invoke { node, input, ..called(&process, "txn", at) }));
                return;
            }
            ApiCall::Increment { counter } => {
                (HistoryKind::Counters, "add-and-get", *counter, Value::Nil)
            }
            ApiCall::PipelineIncrements { counter, times } => {
                (HistoryKind::Counters, "add-and-get", *counter, number(*times))
            }
            ApiCall::Count { counter } => (HistoryKind::Counters, "read", *counter, Value::Nil),
            ApiCall::Push { queue, element } => {
                (HistoryKind::Queues, "enqueue", *queue, number(*element))
            }
            ApiCall::Pop { queue } | ApiCall::AwaitPop { queue, .. } => {
                (HistoryKind::Queues, "dequeue", *queue, Value::Nil)
            }
            ApiCall::Score { ranking, player, score } => {
                (Rankings, "add", *ranking, Value::list([number(*player), number(*score)]))
            }
            ApiCall::IncrementScore { ranking, player, by } => {
                (Rankings, "incr", *ranking, Value::list([number(*player), number(*by)]))
            }
            ApiCall::RemovePlayer { ranking, player } => {
                (Rankings, "remove", *ranking, number(*player))
            }
            ApiCall::Rank { ranking, player } => (Rankings, "rank", *ranking, number(*player)),
            ApiCall::Top { ranking, count } => (Rankings, "top", *ranking, number(*count)),
            ApiCall::Lock { lock, .. } => {
                self.waiting.insert(client, (*lock, self.next));
                (HistoryKind::Locks, "acquire", *lock, Value::Nil)
            }
            ApiCall::Unlock { lock } => (HistoryKind::Locks, "release", *lock, Value::Nil),
            _ => return,
        };

        let called = Invoke { node, key: number(key), input, ..called(&process, f, at) };
        match kind {
            HistoryKind::Registers => self.registers.call(called, position),
            HistoryKind::Counters => self.counters.call(called, position),
            HistoryKind::Queues => recorded(self.queues.call(called)),
            Rankings => self.rankings.call(called, position),
            HistoryKind::Locks => recorded(self.locks.call(called)),
        }
    }

    pub(super) fn ended(
        &mut self,
        now: Time,
        position: LogIndex,
        client: u64,
        call: &ApiCall,
        end: &End,
    ) {
        if !self.keyspace.has_leader() {
            if let Some(merged) = &mut self.merged {
                merged.ended(client, end);
            }
            return;
        }

        self.expire(now);
        self.next += 1;
        let (outcome, output) = end.recorded.clone();

        if let (ApiCall::GetLocal { key } | ApiCall::GetRecent { key, .. }, Outcome::Ok) =
            (call, outcome)
        {
            // Redis data has no revisions. The oracle checks these reads.
            if self.keyspace == Keyspace::Default {
                self.local_reads.push(LocalRead {
                    revision: end.seen_at.0,
                    key: *key,
                    value: output,
                });
            }
            return;
        }

        if let ApiCall::Lock { .. } = call {
            self.held(client, outcome, &output);
        }
        self.has_left_queue |= matches!((call, outcome), (ApiCall::AwaitPop { .. }, Outcome::Info));

        let ret = Return { outcome, output, at: Stamp::At(self.next), line: 0, time: None };
        let process = client.to_string();
        let builder = match call {
            ApiCall::Get { .. }
            | ApiCall::Put { .. }
            | ApiCall::PutFor { .. }
            | ApiCall::CompareAndSet { .. } => {
                return self.registers.ret(&process, ret, position);
            }
            ApiCall::Delete { key, end } => {
                for (process, _) in self.deleted(client, *key, *end) {
                    self.registers.ret(&process, ret.clone(), position);
                }
                return;
            }
            ApiCall::Transact { .. } => &mut self.lists,
            ApiCall::Increment { .. }
            | ApiCall::PipelineIncrements { .. }
            | ApiCall::Count { .. } => {
                return self.counters.ret(&process, ret, position);
            }
            ApiCall::Push { .. } | ApiCall::Pop { .. } | ApiCall::AwaitPop { .. } => {
                &mut self.queues
            }
            ApiCall::Score { .. }
            | ApiCall::IncrementScore { .. }
            | ApiCall::RemovePlayer { .. }
            | ApiCall::Rank { .. }
            | ApiCall::Top { .. } => return self.rankings.ret(&process, ret, position),
            ApiCall::Lock { .. } | ApiCall::Unlock { .. } => &mut self.locks,
            _ => return,
        };
        recorded(builder.ret(&process, ret));
    }

    fn held(&mut self, client: u64, outcome: Outcome, output: &Value) {
        let (lock, called_at) =
            self.waiting.remove(&client).expect("every result belongs to a call");
        let returned = self.next;
        match outcome {
            Outcome::Info => self.holds.push(LockHold { lock, token: None, called_at, returned }),
            Outcome::Ok if output.as_int().is_some() => {
                self.holds.push(LockHold { lock, token: output.as_int(), called_at, returned });
            }
            _ => {}
        }
    }

    /// Adds the expiry of leases. A hold with a known token ends before the next hold with a known
    /// token begins. Other holds can end at any time or never.
    fn expire_locks(&mut self) {
        for (at, hold) in self.holds.iter().enumerate() {
            let process = format!("lease of hold {at}");
            let called = called(&process, "expire", Stamp::At(hold.called_at));
            recorded(self.locks.call(Invoke { key: number(hold.lock), ..called }));
            let later = self
                .holds
                .iter()
                .filter(|later| later.lock == hold.lock && later.token > hold.token);
            let next = later.min_by_key(|later| later.token).filter(|_| hold.token.is_some());
            if let Some(next) = next {
                let at = Stamp::At(next.returned.max(hold.returned));
                let ret =
                    Return { outcome: Outcome::Ok, output: Value::Nil, at, line: 0, time: None };
                recorded(self.locks.ret(&process, ret));
            }
        }
    }

    /// The local reads, sorted by revision, together with all writes in the order of their clients.
    fn local_reads(&mut self, registers: &History) -> Builder {
        let deleted: BTreeSet<&Value> =
            registers.ops.iter().filter(|op| &*op.f == "delete").map(|op| &op.key).collect();
        let mut builder = Builder::new(Order::Sessions);
        let mut add =
            |process: &str, f: &str, key: &Value, (input, output): (Value, Value), outcome| {
                let key = key.clone();
                recorded(builder.call(Invoke { key, input, ..called(process, f, Stamp::Next) }));
                recorded(builder.ret(
                    process,
                    Return { outcome, output, at: Stamp::Next, line: 0, time: None },
                ));
            };
        self.local_reads.sort_by_key(|read| read.revision);
        let local_reads =
            self.local_reads.iter().filter(|read| !deleted.contains(&number(read.key)));
        let shown: BTreeSet<Value> = local_reads.clone().map(|read| number(read.key)).collect();
        for op in registers.ops.iter().filter(|op| shown.contains(&op.key)) {
            if let Some((f, input)) = effect(op) {
                let process = &registers.sessions[op.session.0 as usize];
                add(process, f, &op.key, (input, Value::Nil), op.outcome);
            }
        }
        for read in local_reads {
            add("nodes", "read", &number(read.key), (Value::Nil, read.value.clone()), Outcome::Ok);
        }
        builder
    }

    /// The histories. Calls that have not ended have an unknown result.
    pub(super) fn finish(mut self) -> Histories {
        let waiting = std::mem::take(&mut self.waiting).into_values();
        let returned = self.next;
        self.holds.extend(waiting.map(|(lock, called_at)| LockHold {
            lock,
            token: None,
            called_at,
            returned,
        }));

        self.expire_locks();
        let sound = "clients make one call at a time, so operations of a session do not overlap";
        let (registers, session_registers) =
            std::mem::replace(&mut self.registers, Objects::new(false)).finish();
        let (counters, session_counters) =
            std::mem::replace(&mut self.counters, Objects::new(false)).finish();
        let (rankings, session_rankings) =
            std::mem::replace(&mut self.rankings, Objects::new(false)).finish();
        let local = self.local_reads(&registers);
        let finished = |builder: Builder| Some(builder.finish().expect(sound));

        let histories = [
            (Guarantee::Registers, Some(registers)),
            (Guarantee::LocalReads, finished(local)),
            (Guarantee::Lists, finished(self.lists)),
            (Guarantee::Counters, Some(counters)),
            (Guarantee::Locks, finished(self.locks)),
            (Guarantee::Queues, finished(self.queues)),
            (Guarantee::SessionRegisters, session_registers.filter(|_| self.has_positions)),
            (Guarantee::SessionCounters, session_counters.filter(|_| self.has_positions)),
            (Guarantee::Rankings, Some(rankings)),
            (Guarantee::SessionRankings, session_rankings.filter(|_| self.has_positions)),
            (Guarantee::CausalRegisters, self.merged.map(MergedRegisters::finish)),
        ];
        let mut histories: Histories = histories
            .into_iter()
            .filter_map(|(guarantee, history)| Some((guarantee, history?)))
            .collect();

        histories.retain(|(guarantee, history)| {
            let has_order = !self.has_left_queue && in_doubt(history) <= QUEUE_DOUBTS_MAX;
            let is_judged =
                !self.is_cache || guarantee.subject() == Subject::Objects(Kind::Register);
            !history.ops.is_empty() && is_judged && (*guarantee != Guarantee::Queues || has_order)
        });
        histories
    }
}

fn in_doubt(history: &History) -> usize {
    history.ops.iter().filter(|op| op.outcome == Outcome::Info).count()
}

/// What an operation wrote to a register, as seen by local reads. `None` if it certainly wrote
/// nothing.
fn effect(op: &Op) -> Option<(&'static str, Value)> {
    match (&*op.f, op.outcome) {
        (_, Outcome::Fail) => None,
        ("write", _) => Some(("write", op.input.clone())),
        ("cas", Outcome::Ok) if op.output == Value::Bool(false) => None,
        ("cas", Outcome::Ok) => Some(("cas", op.input.clone())),
        // It may have written the value at any time.
        ("cas", Outcome::Info) => Some(("write", op.input.as_pair()?.1.clone())),
        _ => None,
    }
}

fn called<'a>(process: &'a str, f: &str, at: Stamp) -> Invoke<'a> {
    let session = None;
    let node = None;
    let key = Value::Nil;
    let input = Value::Nil;
    Invoke { process, session, node, f: f.into(), key, input, at, line: 0, time: None }
}

fn recorded<E: std::fmt::Debug>(result: Result<(), E>) {
    result.expect("a client makes one call at a time");
}
