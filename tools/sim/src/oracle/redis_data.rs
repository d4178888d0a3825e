//! **Replica equality**, **exactly once**, **correct responses** and **fresh reads** for Redis
//! data.
//!
//! When a node is the first to apply an entry, the oracle applies it to its own copy of the data,
//! and keeps all earlier states. Every replica must have the same state at the same log index. The
//! result of a read must match a state between the last log index that its client knew and the one
//! in the response. Clients write each element and each register value only once. So a value that
//! appears twice in the log was applied twice.

use super::broken::{Broken, Check, broken};
use super::declared::{Declared, Position};
use super::queues::Queues;
use super::streams::{self, Moved};
use super::undos::check_restored;
use crate::client::{RequestId, delivered};
use crate::violation::Invariant;
use quorate_consensus::raft::{self, Payload};
use quorate_membership::MergeMode;
use quorate_node::declaration::Level;
use quorate_node::{EntrySequence, RedisEntry, RedisResponse};
use quorate_redis_data::value::{End, GroupChange, StreamChange};
use quorate_redis_data::{
    Change, Command, Dataset, Effect, ShardRequest, ShardResponse, UnixMs, bucket,
};
use quorate_resp::Reply;
use quorate_router::ShardMap;
use quorate_types::{Bytes, LogIndex, NodeId, RequestFailure, StateHash, Term, Time};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// Reads at this time ignore expiry: keys disappear only through effects in the log.
const BEFORE_ALL: UnixMs = UnixMs(i64::MIN);
/// Values of keys with these prefixes are written only once.
const UNIQUE: [&[u8]; 4] = [b"register/", b"list/", b"queue/", b"stream/"];

/// A key, and a value that was written to it.
type Written = (Bytes, Bytes);

struct OpenRequest {
    body: ShardRequest,
    at: Time,
    /// The last log index that any node had applied then.
    newest: LogIndex,
    /// The last log index that its session knew.
    seen: LogIndex,
    /// The maximum staleness that it requests.
    requested: Option<Duration>,
    /// The oldest declaration that it may get.
    declaration: Position,
}

/// What one declaration of the keyspace guarantees.
#[derive(Clone, Copy)]
pub(super) struct Terms {
    pub(super) level: Level,
    /// The maximum staleness of reads in simulated time, if it is limited.
    pub(super) max_staleness: Option<Duration>,
    pub(super) is_on_disk: bool,
    /// Whether a job fills it. A job writes a value again if its key has changed.
    pub(super) is_loading: bool,
    pub(super) is_cache: bool,
    /// The shards of the keyspace, and the number of this one.
    pub(super) shard: (ShardMap, usize),
}

/// The data after a log entry.
struct DataAfter {
    /// When a node first applied the entry.
    since: Time,
    dataset: Rc<Dataset>,
    /// The data before and after a split at this entry. A response to an earlier read can name its
    /// index.
    around_split: Vec<Rc<Dataset>>,
    /// The data before the effects. Entries without effects share one copy.
    before: Rc<Dataset>,
    effects: Vec<Effect>,
    hash: StateHash,
    /// The term of the entry.
    term: Term,
}

impl DataAfter {
    /// Whether `holds` is true after the entry or within it, because responses can show a state
    /// between two commands.
    fn has_held(&self, holds: &dyn Fn(&Dataset) -> bool) -> bool {
        if holds(&self.dataset) || self.around_split.iter().any(|dataset| holds(dataset)) {
            return true;
        }
        if self.effects.len() < 2 {
            return false;
        }
        // Few responses need these states, and a copy of each would take most of the memory of a
        // run.
        let mut dataset = Dataset::clone(&self.before);
        self.effects.iter().any(|effect| {
            dataset.apply(effect);
            holds(&dataset)
        })
    }
}

/// The first state of a shard that a split creates.
pub struct Half {
    pub at: raft::SnapshotMeta,
    pub dataset: Dataset,
    pub since: Time,
    queues: Queues,
    written: BTreeMap<Written, LogIndex>,
    last: EntrySequence,
}

pub(super) struct RedisData {
    declared: Declared<Terms>,
    dataset: Dataset,
    last: EntrySequence,
    base: LogIndex,
    /// The data after each entry since `base`.
    states: Vec<DataAfter>,
    /// The last entry in which a job has loaded data. No client may see an earlier state.
    loaded_upto: LogIndex,
    /// The log index of each unique value.
    written: BTreeMap<Written, LogIndex>,
    /// Writes that have certainly failed, according to their responses.
    undone: BTreeSet<Written>,
    queues: Queues,
    /// Those of the last entry that has changed them.
    members: raft::Configuration,
    pub(super) half: Option<Half>,
    open: BTreeMap<RequestId, OpenRequest>,
}

/// The unique value that `command` writes.
fn unique(command: &Command) -> Option<Written> {
    let (name, key, value) = match command.arguments() {
        [name, key, _, _, value] if name == "XADD" => (name, key, value),
        [name, key, value, ..] => (name, key, value),
        _ => return None,
    };
    let is_unique = UNIQUE.iter().any(|start| key.starts_with(start));
    (is_unique && value != "last" && [&b"SET"[..], b"RPUSH", b"XADD"].contains(&&name[..]))
        .then(|| (key.clone(), value.clone()))
}

fn commands(body: &ShardRequest) -> &[Command] {
    match body {
        ShardRequest::Commands(commands) | ShardRequest::Transaction { commands, .. } => commands,
        _ => &[],
    }
}

fn command(args: &[&[u8]]) -> Command {
    let args = args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect();
    Command::parse(args, 0).expect("the command is valid")
}

/// The queue whose first element a request removes.
fn taken_from(body: &ShardRequest) -> Option<&Bytes> {
    let commands = match body {
        ShardRequest::Coordinate(transaction) => &transaction.steps.values().last()?.commands,
        body => commands(body),
    };
    let first = commands.first().filter(|command| !command.is_probe())?;
    if let Some(stream) = streams::taken_from(first) {
        return Some(stream);
    }
    first.keys().last().filter(|_| matches!(first.spec().name, "lpop" | "blpop"))
}

impl RedisData {
    /// All nodes start at `base` without data.
    pub(super) fn new(declared: Declared<Terms>, databases: u16, base: LogIndex) -> Self {
        RedisData {
            declared,
            dataset: Dataset::new(databases),
            last: EntrySequence::default(),
            base,
            states: Vec::new(),
            loaded_upto: LogIndex(0),
            written: BTreeMap::new(),
            undone: BTreeSet::new(),
            queues: Queues::default(),
            members: raft::Configuration::default(),
            half: None,
            open: BTreeMap::new(),
        }
    }

    pub(super) fn begin_with(&mut self, Half { at, dataset, since, queues, written, last }: Half) {
        self.queues = queues;
        self.written = written;
        let copy = Rc::new(dataset.clone());
        self.states = vec![DataAfter {
            since,
            dataset: Rc::clone(&copy),
            around_split: Vec::new(),
            before: copy,
            effects: Vec::new(),
            hash: dataset.state_hash(),
            term: at.term,
        }];
        self.base = at.index.previous();
        self.dataset = dataset;
        self.last = last;
        self.members = at.configuration;
    }

    /// Checks that an effect changes no key that a split has given away.
    fn check_range(&self, index: LogIndex, effect: &quorate_redis_data::Effect) -> Check {
        let mut keys =
            effect.change.keys().flatten().filter(|_| effect.database < self.dataset.databases());
        keys.find(|key| !self.dataset.buckets().contains(&bucket(key).into())).map_or(
            Ok(()),
            |key| {
                broken(
                    Invariant::StateMachineSafety,
                    format!(
                        "Entry {index} changes {}, which is in another shard.",
                        key.escape_ascii()
                    ),
                )
            },
        )
    }

    pub(super) fn set_declared(&mut self, declared: Declared<Terms>) {
        self.declared = declared;
    }

    pub(super) fn dataset(&self) -> &Dataset {
        &self.dataset
    }

    /// Whether the data had this property after the entry at `index`, or at any later moment. True
    /// if that entry is from before the run.
    pub(super) fn has_held_since(&self, index: LogIndex, holds: impl Fn(&Dataset) -> bool) -> bool {
        let mut later = self.states.iter().skip(index.0.saturating_sub(self.base.0) as usize);
        let then = self.state(index).map(|state| &*state.dataset);
        then.is_none_or(&holds) || later.any(|state| state.has_held(&holds))
    }

    pub(super) fn newest(&self) -> LogIndex {
        LogIndex(self.base.0 + self.states.len() as u64)
    }

    /// The last log index that any node had applied at this time.
    fn newest_at(&self, at: Time) -> LogIndex {
        LogIndex(self.base.0 + self.states.partition_point(|state| state.since < at) as u64)
    }

    fn state(&self, index: LogIndex) -> Option<&DataAfter> {
        self.states.get(index.0.checked_sub(self.base.0 + 1)? as usize)
    }

    /// A node is about to apply `entry`. Does nothing if another node was first. Returns whether
    /// other shards may rely on the entry: it prepares a transaction, records a decision, ends a
    /// prepared transaction, begins a term, or is a split.
    pub(super) fn on_apply(&mut self, now: Time, entry: &raft::Entry) -> Result<bool, Broken> {
        if entry.index != self.newest().next() {
            return Ok(false);
        }

        let prepared_transactions =
            |dataset: &Dataset| dataset.prepared_transactions().collect::<Vec<_>>();
        let prepared = prepared_transactions(&self.dataset);
        let decisions = self.dataset.decisions().count();
        let previous = self.states.last().map(|state| Rc::clone(&state.dataset));
        let mut before = previous.unwrap_or_else(|| Rc::new(self.dataset.clone()));

        let mut around_split = Vec::new();
        let mut applied = Vec::new();
        if let Payload::Command(command) = &entry.payload
            && RedisEntry::is_one(command)
        {
            let Ok(RedisEntry { sequence, effects, .. }) = RedisEntry::decode(command.clone())
            else {
                let description = format!(
                    "The entry with Redis effects at log index {} cannot be decoded.",
                    entry.index
                );
                return Err(Broken { invariant: Invariant::StateMachineSafety, description });
            };

            let follows =
                sequence.epoch == self.last.epoch && sequence.number == self.last.number + 1;
            if follows || sequence.epoch > self.last.epoch && sequence.number == 1 {
                self.last = sequence;
                if let Some(bucket) = RedisEntry::split_at(command) {
                    let at = raft::SnapshotMeta {
                        index: entry.index,
                        term: entry.term,
                        configuration: self.members.clone(),
                    };
                    self.half = Some(Half {
                        at,
                        dataset: self.dataset.split_off(bucket),
                        since: now,
                        queues: self.queues.of_child(),
                        written: self.written.clone(),
                        last: sequence,
                    });
                    let whole = std::mem::replace(&mut before, Rc::new(self.dataset.clone()));
                    around_split = vec![whole, Rc::clone(&before)];
                }

                let merge = self.dataset.running_merge().map(|running| running.merge.mode);
                for effect in &effects {
                    self.check_range(entry.index, effect)?;
                    if self.declared.newest().is_loading {
                        self.loaded_upto = entry.index;
                    } else {
                        self.note(entry.index, &effect.change)?;
                    }
                    self.dataset.apply(effect);
                }
                if merge == Some(MergeMode::Undo) && self.dataset.running_merge().is_none() {
                    let Terms { shard: (shards, number), is_cache, .. } = *self.declared.newest();
                    check_restored(&self.dataset, |key| shards.of(key) == number, is_cache)?;
                }
                applied = effects;
            }
        }

        if let Payload::Configuration(members) = &entry.payload {
            self.members = members.clone();
        }

        let dataset =
            if applied.is_empty() { Rc::clone(&before) } else { Rc::new(self.dataset.clone()) };
        let hash = self.dataset.state_hash();
        self.states.push(DataAfter {
            since: now,
            dataset,
            around_split,
            before,
            effects: applied,
            hash,
            term: entry.term,
        });

        let has_step = prepared_transactions(&self.dataset) != prepared
            || self.dataset.decisions().count() > decisions;
        Ok(has_step || self.half.is_some() || entry.payload == Payload::NoOp)
    }

    fn note(&mut self, index: LogIndex, change: &Change) -> Check {
        let (key, values) = match change {
            Change::PutString { key, value, .. } => (key, std::slice::from_ref(value)),
            Change::Push { key, values, .. } => (key, &values[..]),
            Change::Stream { key, change: StreamChange::Add { pairs, .. } } => (key, &pairs[1..2]),
            Change::Stream { key, change: StreamChange::Group { change, .. } } => {
                return self.note_group(index, key, change);
            }
            Change::Pop { key, .. } => {
                if let Reply::Bulk(element) = self.first(key) {
                    self.queues.on_taken(index, key, element);
                }
                return Ok(());
            }
            _ => return Ok(()),
        };

        if !UNIQUE.iter().any(|start| key.starts_with(start)) {
            return Ok(());
        }

        // Clients append at the other end. This returns an element whose client has disconnected.
        let is_at_front = matches!(change, Change::Push { end: End::Left, .. });
        // All last requests of a run append the same value.
        for value in values.iter().filter(|value| *value != "last") {
            let written = (key.clone(), value.clone());
            let description = named(&written);
            if self.undone.contains(&written) {
                let description = format!(
                    "{description} was written at log index {index}, but its client got the response that it was not."
                );
                return broken(Invariant::ExactlyOnce, description);
            }

            match self.written.entry(written) {
                Entry::Vacant(place) => _ = place.insert(index),
                // The response still contains the log index of the first write.
                Entry::Occupied(_) if is_at_front && self.queues.on_requeue(key, value) => {}
                Entry::Occupied(before) => {
                    let before = before.get();
                    let description = format!(
                        "{description} was written twice: at log index {before} and at log index {index}."
                    );
                    return broken(Invariant::ExactlyOnce, description);
                }
            }
        }
        Ok(())
    }

    /// A consumer group delivers entries of a stream, or returns them.
    fn note_group(&mut self, index: LogIndex, key: &Bytes, change: &GroupChange) -> Check {
        match streams::moved(&self.dataset, key, change) {
            Moved::Taken(elements) => {
                elements.into_iter().for_each(|element| self.queues.on_taken(index, key, element));
            }
            Moved::Returned(elements) => {
                if let Some(element) =
                    elements.iter().find(|element| !self.queues.on_requeue(key, element))
                {
                    let description = named(&(key.clone(), element.clone()));
                    let description = format!(
                        "{description} returns to the queue at log index {index}, but a client has received it."
                    );
                    return broken(Invariant::ExactlyOnce, description);
                }
            }
        }
        Ok(())
    }

    /// The first element of a list, before the next effect.
    fn first(&self, key: &Bytes) -> Reply {
        self.dataset.read(BEFORE_ALL, 0, &command(&[b"LINDEX", key, b"0"]))
    }

    /// Checks the final state, after all clients have stopped.
    pub(super) fn check_end(&self) -> Check {
        if self.dataset.running_merge().is_some() {
            return broken(Invariant::Liveness, "At the end, a job still holds keys.".to_owned());
        }
        if self.dataset.has_prepared() {
            let description = "At the end, a cross-shard transaction is still open.".to_owned();
            return broken(Invariant::Liveness, description);
        }
        let open = self.open.values().filter(|open| taken_from(&open.body).is_some());
        self.queues.check_end(open.count())
    }

    /// Compares the hash of a node's committed data.
    pub(super) fn on_stands(&self, node: NodeId, index: LogIndex, hash: StateHash) -> Check {
        let expected = match self.state(index) {
            Some(state) => state.hash,
            None if index <= self.base => StateHash::default(),
            None => {
                let description = format!(
                    "The Redis data of node {node} is at log index {index}, but no node has applied this entry."
                );
                return broken(Invariant::ReplicaEquality, description);
            }
        };
        if hash == expected {
            return Ok(());
        }
        let description = format!(
            "The Redis data of node {node} has the hash {:032x} at log index {index}, but expected is {:032x}.",
            hash.0, expected.0
        );
        broken(Invariant::ReplicaEquality, description)
    }

    /// A client sends a request. `seen` is the last log index that its session knows. `requested`
    /// is the maximum staleness that it requests.
    pub(super) fn on_request(
        &mut self,
        now: Time,
        node: NodeId,
        request: RequestId,
        body: &ShardRequest,
        seen: LogIndex,
        requested: Option<Duration>,
    ) {
        if let ShardRequest::Requeue { reply: Reply::Array(pair), .. } = body
            && let [Reply::Bulk(queue), Reply::Bulk(element)] = &pair[..]
        {
            self.queues.on_undelivered(queue, element);
        }
        let body = body.clone();
        let newest = self.newest();
        let declaration = self.declared.oldest_at(node);
        self.open
            .insert(request, OpenRequest { body, at: now, newest, seen, requested, declaration });
    }

    /// The response to `open` must not be older than this log index.
    fn floor(&self, open: &OpenRequest) -> LogIndex {
        let oldest = |bound: Duration| {
            Time(open.at.0.saturating_sub(u64::try_from(bound.as_nanos()).unwrap_or(u64::MAX)))
        };
        let floor =
            |terms: &Terms| match terms.max_staleness.into_iter().chain(open.requested).min() {
                None if terms.level == Level::Linearizable => open.newest,
                Some(bound) => open.seen.max(self.newest_at(oldest(bound))),
                None => open.seen,
            };
        let floors = self.declared.since(open.declaration).iter().map(floor);
        floors.min().expect("there is a declaration").max(self.loaded_upto)
    }

    /// The entries with the values of a pending request that must be on disk when it is
    /// acknowledged.
    pub(super) fn must_be_on_disk(&self, request: RequestId) -> Vec<(LogIndex, Term)> {
        let is_on_disk = |open: &&OpenRequest| {
            self.declared.since(open.declaration).iter().all(|declared| declared.is_on_disk)
        };
        let commands =
            self.open.get(&request).filter(is_on_disk).map_or(&[][..], |open| commands(&open.body));
        let indexes = commands.iter().filter_map(|command| self.written.get(&unique(command)?));
        indexes.filter_map(|index| Some((*index, self.state(*index)?.term))).collect()
    }

    /// A request has failed.
    pub(super) fn on_failed(&mut self, request: RequestId, failure: RequestFailure) -> Check {
        let Some(OpenRequest { body, .. }) = self.open.remove(&request) else { return Ok(()) };
        if failure.may_be_done() {
            if taken_from(&body).is_some() {
                self.queues.on_doubt();
            }
            return Ok(());
        }
        self.undo(&body, failure)?;
        if failure == RequestFailure::Fenced {
            self.allow_again(&body);
        }
        Ok(())
    }

    /// The node sends a refused request again, so it may be written once from now on.
    fn allow_again(&mut self, body: &ShardRequest) {
        commands(body)
            .iter()
            .filter_map(unique)
            .for_each(|written| _ = self.undone.remove(&written));
    }

    /// The response says that `body` had no effect.
    fn undo(&mut self, body: &ShardRequest, why: impl std::fmt::Debug) -> Check {
        for written in commands(body).iter().filter_map(unique) {
            if let Some(index) = self.written.get(&written) {
                let description = format!(
                    "{} was written at log index {index}, but its client got the response {why:?}.",
                    named(&written)
                );
                return broken(Invariant::ExactlyOnce, description);
            }
            self.undone.insert(written);
        }
        Ok(())
    }

    /// A request has succeeded.
    pub(super) fn on_response(&mut self, request: RequestId, response: &RedisResponse) -> Check {
        let Some(open) = self.open.remove(&request) else { return Ok(()) };
        let floor = self.floor(&open);
        let body = open.body;
        let seen = response.seen;

        if seen > self.newest() {
            let description = format!(
                "The response to request {request} refers to log index {seen}, which no node has applied."
            );
            return broken(Invariant::TrueResponses, description);
        }

        if let ShardResponse::Refused(refusal) = &response.body {
            self.undo(&body, refusal)?;
            if let quorate_redis_data::Refusal::Moved { .. } = refusal {
                self.allow_again(&body);
            }
            return Ok(());
        }

        let replies = match (&response.body, &body) {
            (ShardResponse::Committed(shards), _) if taken_from(&body).is_some() => {
                &shards[shards.len() - 1]
            }
            (ShardResponse::Replies(replies), ShardRequest::Transaction { .. })
                if taken_from(&body).is_some()
                    && let [Reply::Array(all)] = &replies[..] =>
            {
                all
            }
            (ShardResponse::Replies(replies), _) => replies,
            _ => return Ok(()),
        };

        if body.is_read() {
            return self.check_read(request, &body, floor, replies, seen);
        }

        if let Some(queue) = taken_from(&body) {
            let element = match &replies[..] {
                [Reply::Bulk(element)] => element.clone(),
                [Reply::Array(pair)] if let [_, Reply::Bulk(element)] = &pair[..] => {
                    element.clone()
                }
                [reply] if let Some(element) = delivered(reply) => element,
                _ if queue.starts_with(b"stream/") => {
                    let is_empty = |dataset: &Dataset| streams::is_empty(dataset, queue);
                    return self.check_shown(request, &body, floor, replies, seen, is_empty);
                }
                // Otherwise the client would have received an element. So the queue must have been
                // empty.
                _ => {
                    let len = command(&[b"LLEN", queue]);
                    let body = ShardRequest::Commands(vec![len]);
                    return self.check_read(request, &body, floor, &[Reply::Integer(0)], seen);
                }
            };
            return self.queues.on_response(request, queue, &element, floor, seen);
        }

        if matches!(replies[..], [Reply::Null | Reply::NullArray]) {
            return self.undo(&body, replies);
        }
        for written in commands(&body).iter().filter_map(unique) {
            let index = self.written.get(&written);
            if index.is_none_or(|index| *index <= floor || *index > seen) {
                let description = format!(
                    "A client got the response at log index {seen} that {} was written after {floor}, but the log contains it at {index:?}.",
                    named(&written)
                );
                return broken(Invariant::Durability, description);
            }
        }
        Ok(())
    }

    /// Checks that the replies of a read match a state that was neither too old nor too new.
    fn check_read(
        &self,
        request: RequestId,
        body: &ShardRequest,
        floor: LogIndex,
        replies: &[Reply],
        seen: LogIndex,
    ) -> Check {
        let replies = match (body, replies) {
            (ShardRequest::Transaction { .. }, [Reply::Array(all)]) => &all[..],
            _ => replies,
        };
        let shows = |dataset: &Dataset| {
            let all = commands(body).iter().map(|command| dataset.read(BEFORE_ALL, 0, command));
            all.eq(replies.iter().cloned())
        };
        self.check_shown(request, body, floor, replies, seen, shows)
    }

    /// Checks that `shows` is true for a state that was neither too old nor too new.
    fn check_shown(
        &self,
        request: RequestId,
        body: &ShardRequest,
        floor: LogIndex,
        replies: &[Reply],
        seen: LogIndex,
        shows: impl Fn(&Dataset) -> bool,
    ) -> Check {
        let shows = |index: u64| match self.state(LogIndex(index)) {
            Some(state) => state.has_held(&shows),
            None => shows(&Dataset::new(self.dataset.databases())),
        };
        // Other nodes may be the first to apply entries of the same leader that contain no data,
        // such as a new configuration.
        let version = |index| self.state(index).map(|state| (state.term, state.hash));
        let floor = if version(floor) == version(seen) { floor.min(seen) } else { floor };
        if (floor.0..=seen.0).rev().any(shows) {
            return Ok(());
        }
        let was = (self.base.0..=self.newest().0).rev().find(|index| shows(*index));
        let what: Vec<String> =
            commands(body).iter().map(|command| format!("{:?}", command.arguments())).collect();
        let description = format!(
            "Request {request}, {}, got the response {replies:?} at log index {seen}. This was last correct at {was:?}, but the client already knew {floor}.",
            what.join(" ")
        );
        broken(Invariant::FreshReads, description)
    }
}

fn named((key, value): &Written) -> String {
    format!("{} in {}", String::from_utf8_lossy(value).trim_end(), String::from_utf8_lossy(key))
}
