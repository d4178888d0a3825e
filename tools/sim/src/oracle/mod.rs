//! The invariants, checked by an observer that sees all nodes at once.
//!
//! The simulated world reports every event to the oracle. When a node is the first to apply an
//! entry, the oracle applies the entry to its own state machine. So it knows the entry, the state
//! and the request for every log index.
//! **Invariant:** the oracle does not influence the run. It keeps the first violation and then
//! stops checking.
//!
//! | file | invariant |
//! |---|---|
//! | `election` | election safety |
//! | `logs` | log matching, leader completeness, state machine safety of committed entries |
//! | `disk` | disk durability, sync before send, durability of acknowledged writes |
//! | `machine` | state machine safety of applied entries, replica equality |
//! | `redis_data` | replica equality, exactly once, correct responses and fresh reads of Redis data |
//! | `queues` | exactly once for elements of Redis lists |
//! | `requests` | exactly once, correct responses |
//! | `numbered` | exactly once and correct responses of numbered writes |
//! | `reads` | fresh reads |
//! | `leases` | leases |
//! | `watches` | watches |
//! | `deadlines`, `end` | liveness, and durability at the end of the run |
//! | `catalog` | deletions, purges and ids of keyspaces |
//! | `declared` | which declarations a request is checked against |
//! | `leaderless` | the guarantees of leaderless keyspaces |
//!
//! Not checked here: `History`, which is checked after the run, and violations that the world
//! itself detects, such as failed assertions and refused starts.

mod broken;
mod catalog;
mod deadlines;
mod declared;
mod disk;
mod election;
mod end;
mod invariants;
mod leaderless;
mod leases;
mod logs;
mod machine;
mod numbered;
mod queues;
mod reads;
mod redis_data;
mod requests;
mod streams;
mod terms;
pub mod undos;
mod watches;

pub use catalog::{CatalogOracle, Published};
pub use declared::Declared;
pub use leaderless::LeaderlessOracle;
pub use redis_data::Half;

use crate::client::RequestId;
use crate::violation::Violation;
use broken::{Broken, Check};
use invariants::Invariants;
use quorate_consensus::raft::{Entry, LogWrite, Role};
use quorate_kv::watch::{WatchMessage, WatchRequest};
use quorate_kv::{Envelope, Kv, View};
use quorate_membership::ClusterMetadata;
use quorate_membership::{MemberCommand, Stage};
use quorate_node::declaration::{DATABASES_MAX, Durability, Keyspace};
use quorate_node::{PeerMessage, RedisResponse, ShardWorker, WriteResult};
use quorate_redis_data::{Dataset, ShardRequest};
use quorate_types::{GroupId, LogIndex, NodeId, RequestFailure, StateHash, Term, Time};
use redis_data::{RedisData, Terms};
use std::time::Duration;

/// Observes one Raft group; a run has one oracle per group. `now` is always simulated time. The id
/// of a request is the sequence number of its proposal.
pub struct Oracle {
    invariants: Invariants,
    violation: Option<Violation>,
    /// The time of the last event.
    now: Time,
}

impl Oracle {
    /// The oracle at the start of a run. Every node starts with the rows of `kv`, at the first log
    /// index of the scenario. Limits in simulated time, for leases and requests, are checked only
    /// if `clocks_are_true`: no clock jumps, and none drifts by more than `drift_ppm`.
    #[must_use]
    pub fn new(group: GroupId, kv: Kv, clocks_are_true: bool, drift_ppm: u64) -> Self {
        let invariants = Invariants::new(group, kv, clocks_are_true, drift_ppm);
        Oracle { invariants, violation: None, now: Time(0) }
    }

    /// Expects the Redis data of a keyspace that is created with this declaration.
    pub fn expect_redis(&mut self, keyspace: &Keyspace) {
        let base = self.invariants.machines.newest();
        let declared = Declared::new(self.terms(keyspace));
        self.invariants.redis_data = Some(RedisData::new(declared, DATABASES_MAX, base));
    }

    /// The upper half of the data, if the last entry was a split. It is returned once.
    pub fn take_half(&mut self) -> Option<Half> {
        self.invariants.redis_data.as_mut()?.half.take()
    }

    /// A split has created this group. `kv` is at its index.
    pub fn begin_with(&mut self, kv: Kv, half: Half) {
        self.run_check(half.since, |invariants| {
            if invariants.machines.newest() > LogIndex(0) {
                return broken::broken(
                    crate::Invariant::StateMachineSafety,
                    "A shard has applied entries before the split that creates it.".to_owned(),
                );
            }
            invariants.logs.begin_after(half.at.index);
            invariants.machines.begin_with(kv);
            invariants.redis_data.as_mut().expect("only Redis data splits").begin_with(half);
            Ok(())
        });
    }

    /// The last entry that any node has applied.
    #[must_use]
    pub fn newest(&self) -> LogIndex {
        self.invariants.machines.newest()
    }

    /// The catalog or the members have changed.
    pub fn set_declared(&mut self, declared: &Declared<Keyspace>) {
        let declared = declared.map(|keyspace| self.terms(keyspace));
        if let Some(redis_data) = &mut self.invariants.redis_data {
            redis_data.set_declared(declared);
        }
    }

    fn terms(&self, keyspace: &Keyspace) -> Terms {
        let max_staleness =
            keyspace.max_staleness().and_then(|bound| self.invariants.longest(bound));
        let is_on_disk = keyspace.durability == Durability::Disk;
        Terms {
            level: keyspace.level,
            max_staleness,
            is_on_disk,
            is_cache: keyspace.eviction().is_some(),
            shard: (keyspace.shard_map(), self.invariants.group.number()),
            is_loading: keyspace.restrictions.stage == Stage::Loading,
        }
    }

    /// Expects that entries can be acknowledged before they are on disk, at some time of the run.
    pub fn expect_memory(&mut self) {
        self.invariants.disks.expect_memory();
    }

    /// Whether the Redis data had this property after the entry at `index`, or at any later moment.
    pub fn has_held_since(&self, index: LogIndex, holds: impl Fn(&Dataset) -> bool) -> bool {
        self.invariants.redis_data.as_ref().is_none_or(|data| data.has_held_since(index, holds))
    }

    /// The Redis data after the last entry that any node has applied.
    #[must_use]
    pub fn redis_dataset(&self) -> Option<&Dataset> {
        self.invariants.redis_data.as_ref().map(RedisData::dataset)
    }

    pub fn on_redis_state(&mut self, now: Time, node: NodeId, index: LogIndex, hash: StateHash) {
        self.run_check(now, |invariants| {
            invariants
                .redis_data
                .as_ref()
                .map_or(Ok(()), |redis_data| redis_data.on_stands(node, index, hash))
        });
    }

    /// A client sends a Redis request to a node. `seen` is the last log index that its session
    /// knows. It can request a maximum staleness. The response is due by `due`, unless it is a
    /// blocking command.
    pub fn on_redis_request(
        &mut self,
        now: Time,
        node: NodeId,
        request: RequestId,
        body: &ShardRequest,
        seen: LogIndex,
        max_staleness: Option<Duration>,
        due: Option<Time>,
    ) {
        self.run_check(now, |invariants| {
            // Without reliable clocks, any staleness is possible.
            let longest = |max| invariants.longest(max).unwrap_or(Duration::MAX);
            let max_staleness = max_staleness.map(longest);
            due.into_iter().for_each(|due| invariants.deadlines.on_request(node, request, due));
            invariants.redis_data.iter_mut().for_each(|redis_data| {
                redis_data.on_request(now, node, request, body, seen, max_staleness);
            });
            Ok(())
        });
    }

    /// The client of a Redis request has disconnected.
    pub fn on_redis_cancel(&mut self, request: RequestId) {
        self.run_check(self.now, |invariants| {
            invariants.deadlines.on_ended(request);
            Ok(())
        });
    }

    /// The Redis state machine of `node` has failed. The node stops and ends its Redis requests.
    pub fn on_redis_failed(&mut self, node: NodeId) {
        self.run_check(self.now, |invariants| {
            if invariants.redis_data.is_some() {
                invariants.deadlines.on_failed(node);
            }
            Ok(())
        });
    }

    pub fn on_redis_response(
        &mut self,
        now: Time,
        request: RequestId,
        end: &Result<RedisResponse, RequestFailure>,
    ) {
        self.run_check(now, |invariants| {
            invariants.deadlines.on_ended(request);
            match (&mut invariants.redis_data, end) {
                (None, _) => Ok(()),
                (Some(redis_data), Ok(response)) => {
                    let entries = redis_data.must_be_on_disk(request);
                    redis_data.on_response(request, response)?;
                    entries.into_iter().try_for_each(|(index, term)| {
                        invariants.disks.on_durable_write(index, term)
                    })
                }
                (Some(redis_data), Err(failure)) => redis_data.on_failed(request, *failure),
            }
        });
    }

    /// The first violation.
    #[must_use]
    pub fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// The newest member list that any node has applied.
    #[must_use]
    pub fn members(&self) -> &ClusterMetadata {
        self.invariants.machines.view().members()
    }

    /// Runs a check, unless there is already a violation.
    fn run_check(&mut self, now: Time, run_check: impl FnOnce(&mut Invariants) -> Check) {
        self.now = self.now.max(now);
        if self.violation.is_none()
            && let Err(Broken { invariant, description }) = run_check(&mut self.invariants)
        {
            self.violation = Some(Violation { invariant, description, at: now });
        }
    }

    /// A node has started and has not handled any input yet. Its tables contain the log up to
    /// `stored`.
    pub fn on_started(
        &mut self,
        now: Time,
        node: NodeId,
        state: &ShardWorker,
        stored: LogIndex,
        view: &View,
    ) {
        self.run_check(now, |invariants| invariants.on_started(node, state, stored, view));
    }

    /// A node has stopped. Its clients get no more responses, and its watch streams are closed.
    pub fn on_crashed(&mut self, now: Time, node: NodeId) {
        self.run_check(now, |invariants| {
            invariants.on_crashed(node);
            Ok(())
        });
    }

    /// A node is paused and may resume later.
    pub fn on_paused(&mut self, now: Time, node: NodeId) {
        self.run_check(now, |invariants| {
            invariants.deadlines.on_paused(node);
            Ok(())
        });
    }

    /// A node's disk is damaged, so synced data may be lost. The node must not start with missing
    /// data.
    pub fn on_harmed(&mut self, now: Time, node: NodeId) {
        self.run_check(now, |invariants| {
            invariants.disks.on_harmed(node);
            Ok(())
        });
    }

    /// A node passes a write to its log. Call this for each write, in order, before any other
    /// effect of the same step.
    pub fn on_appended(&mut self, now: Time, node: NodeId, write: &LogWrite) {
        self.run_check(now, |invariants| {
            invariants.disks.on_appended(node, write);
            Ok(())
        });
    }

    /// A write to the log is durable. Call this for each write, in order, before the messages that
    /// waited for it are sent.
    pub fn on_persisted(&mut self, now: Time, node: NodeId, write: &LogWrite) {
        self.run_check(now, |invariants| invariants.on_persisted(node, write));
    }

    pub fn on_sent(
        &mut self,
        now: Time,
        node: NodeId,
        state: &ShardWorker,
        to: NodeId,
        message: &PeerMessage,
    ) {
        if let PeerMessage::Raft(message) = message {
            self.run_check(now, |invariants| match invariants.raft(state) {
                Some(raft) => invariants.disks.on_sent(node, raft, to, message),
                None => Ok(()),
            });
        }
    }

    /// The role, the term or the known leader of a node has changed.
    pub fn on_became(
        &mut self,
        now: Time,
        node: NodeId,
        role: Role,
        term: Term,
        state: &ShardWorker,
    ) {
        self.run_check(now, |invariants| invariants.on_became(now, node, role, term, state));
    }

    /// A node has handled an input. This is called after every step, so expensive checks run only
    /// from time to time.
    pub fn on_stepped(&mut self, now: Time, node: NodeId, state: &ShardWorker) {
        self.run_check(now, |invariants| invariants.on_stepped(now, node, state));
    }

    /// A node is about to apply an entry.
    pub fn on_apply(&mut self, now: Time, node: NodeId, entry: &Entry) {
        self.run_check(now, |invariants| invariants.on_apply(now, node, entry));
    }

    /// A node applies its log up to `last` without a majority, for a forced recovery.
    pub fn on_forced(&mut self, last: LogIndex) {
        self.invariants.forced = last;
    }

    /// A forced recovery of etcd keys has skipped the last `skipped` positions.
    pub fn on_recovered(&mut self, now: Time, skipped: u64, loss: Option<&MemberCommand>) {
        self.run_check(now, |invariants| invariants.machines.on_recovered(skipped, loss));
    }

    pub fn on_published(&mut self, now: Time, node: NodeId, view: &View) {
        self.run_check(now, |invariants| invariants.machines.on_published(node, view));
    }

    /// The tables of a node contain Redis data up to this log index.
    pub fn on_stored(&mut self, now: Time, node: NodeId, index: LogIndex) {
        self.run_check(now, |invariants| invariants.machines.on_stored(node, index).map(drop));
    }

    /// A client sends a write. The response is due by `due`.
    pub fn on_request(&mut self, now: Time, envelope: &Envelope, due: Time) {
        self.run_check(now, |invariants| {
            invariants.deadlines.on_request(envelope.id.origin, envelope.id.sequence, due);
            invariants.requests.on_request(now, envelope, invariants.machines.newest());
            Ok(())
        });
    }

    pub fn on_write_response(
        &mut self,
        now: Time,
        node: NodeId,
        request: RequestId,
        response: &WriteResult,
    ) {
        self.run_check(now, |invariants| invariants.on_write_response(node, request, response));
    }

    /// A write or a read has failed.
    pub fn on_failed(&mut self, now: Time, request: RequestId, failure: RequestFailure) {
        self.run_check(now, |invariants| {
            invariants.deadlines.on_ended(request);
            invariants.reads.on_failed(request);
            invariants.requests.on_failed(request, failure)
        });
    }

    /// The last entry of Redis data that any node has applied.
    #[must_use]
    pub fn newest_redis_index(&self) -> LogIndex {
        self.invariants.redis_data.as_ref().map_or(LogIndex(0), RedisData::newest)
    }

    /// A client sends a read with this maximum staleness. The response is due by `due`.
    pub fn on_read_request(
        &mut self,
        now: Time,
        node: NodeId,
        request: RequestId,
        max_staleness: Duration,
        due: Time,
    ) {
        self.run_check(now, |invariants| {
            invariants.deadlines.on_request(node, request, due);
            let floor = match invariants.longest(max_staleness) {
                _ if max_staleness.is_zero() => invariants.machines.newest(),
                Some(longest) => invariants.machines.newest_at(now - longest),
                // Without reliable clocks, any staleness is possible.
                None => LogIndex(0),
            };
            invariants.reads.on_request(node, request, floor);
            Ok(())
        });
    }

    /// A read is served from this view.
    pub fn on_read(&mut self, now: Time, request: RequestId, view: &View) {
        self.run_check(now, |invariants| {
            invariants.deadlines.on_ended(request);
            invariants
                .machines
                .check_view(format_args!("Read {request} is served from a view"), view)?;
            invariants.reads.on_read(request, view.applied().0)
        });
    }

    /// A client has read the applied state of a node. The only guarantee is that this state
    /// existed.
    pub fn on_polled(&mut self, now: Time, node: NodeId, view: &View) {
        self.run_check(now, |invariants| {
            invariants.machines.check_view(format_args!("Node {node} shows a view"), view)
        });
    }

    /// A client sends a request on its watch stream. Call this in the order in which the node's
    /// state machine handles the requests.
    pub fn on_watch_request(
        &mut self,
        now: Time,
        node: NodeId,
        client: u64,
        request: &WatchRequest,
    ) {
        self.run_check(now, |invariants| {
            invariants.watches.on_request(node, client, request);
            Ok(())
        });
    }

    /// A client receives a message on its watch stream. Messages of closed streams are ignored.
    pub fn on_watch_message(&mut self, now: Time, client: u64, message: &WatchMessage) {
        self.run_check(now, |invariants| {
            invariants.watches.on_response(client, message, &invariants.machines)
        });
    }

    /// A client's watch stream was closed or lost.
    pub fn on_stream_gone(&mut self, client: u64) {
        self.run_check(self.now, |invariants| {
            invariants.watches.on_gone(client);
            Ok(())
        });
    }

    /// Checks the final state. All nodes of the core were healed at `healed` and are running, and
    /// all messages have arrived. No request may be overdue, the core must have one leader and one
    /// state, expired leases must be gone, and watchers must have all their events.
    pub fn on_end(&mut self, now: Time, healed: Time, core: &[(NodeId, &ShardWorker, &View)]) {
        self.run_check(now, |invariants| invariants.on_end(now, healed, core));
    }
}
