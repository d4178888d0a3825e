//! A replica of a keyspace with Redis data. It executes commands if this node is the leader, and
//! applies log entries otherwise.
//!
//! **Problem:** a response can only be sent after the effects of its command are committed, but the
//! next commands need these effects much earlier.
//!
//! **Idea:** the leader executes commands ahead of the log. The effects of all waiting requests
//! become one entry. Until this entry is committed, it is *in flight*, and the responses are held,
//! including those of reads that saw its effects.
//!
//! **Invariant:** no response shows uncommitted data. When no entry is in flight, the data is the
//! result of the log (ADR 0012).
//!
//! [`SpeculativeReplica`] has the control flow. This file applies entries, and these have the other
//! paths:
//!
//! | module | what it does |
//! |---|---|
//! | `evaluate` | executes commands on the leader, and proposes their effects |
//! | `reads` | executes reads on other replicas, and reads of committed keys on the leader |
//! | `inline` | executes requests on the thread of their client, which keeps the responses |
//! | `long_scripts` | runs long-running scripts |
//! | `cross_shard` | executes the steps of cross-shard transactions |
//! | `held_keys` | refuses writes to the keys that a job is restoring |
//! | `barrier` | finds one moment for a backup of all shards |
//! | `storage` | writes rows, splits the data, and deletes a copy that this node should not keep |
//!
//! The parts own the state:
//!
//! | part | what it owns |
//! |---|---|
//! | `request_queue` | the requests that wait for their `execution` |
//! | `allowance`, `open_entry` | the limit of an inline step, and the effects of its requests |
//! | `in_flight` | the entries that are not committed yet, and their `written_keys` |
//! | `responses` | the `held_responses` and `tickets` that wait for these entries |
//! | `fresh_reads` | the rounds that confirm reads |
//! | `leadership` | the role and the applied position, which say whether commands can be executed |
//! | `applied_entries` | the causes, outcomes and changed keys (`tracking`) of applied entries |
//! | `range` | the buckets of the shard, and the attempt to split them |
//! | `fence` | what the catalog forbids, and the requests of jobs |
//! | `cache_limit` | the memory limit of a cache |
//! | `supervision` | the time that requests and scripts take |
//!
//! An entry in flight is lost if the core rejects it, or if an entry of a later term is applied
//! before it. In this case, no replica will ever apply it. So this replica undoes its effects and
//! executes its requests again.

mod allowance;
mod applied_entries;
mod barrier;
mod cache_limit;
mod cross_shard;
mod evaluate;
mod execution;
mod execution_times;
mod fence;
mod fresh_reads;
mod held_keys;
mod held_responses;
mod in_flight;
mod inline;
mod leadership;
mod long_scripts;
mod open_entry;
mod range;
mod reads;
mod request_queue;
mod responses;
mod storage;
mod supervision;
mod tickets;
mod tracking;
mod written_keys;

use super::RedisOptions;
use super::entry::{self, EntryKind, RedisEntry};
use super::replicated_clock::ReplicatedClock;
use super::rows::{Position, Rows};
use super::status::RedisStatus;
use super::transactions::{Coordinator, Participant};
use super::waiters::Waiters;
use crate::coverage_points;
use crate::declaration::Durability;
use crate::input::Input;
use crate::machine::input::MachineEffect;
use crate::messages::redis_messages::{
    Origin, Quorum, RedisRequest, RedisResponse, ToGroup, ToMachine,
};
use crate::wall_clocks::WallTime;
use allowance::Allowance;
use applied_entries::AppliedEntries;
use cache_limit::CacheLimit;
use fence::Fence;
use fresh_reads::FreshReads;
use in_flight::{Committed, InFlight};
use leadership::{Evaluation, Leadership};
use open_entry::OpenEntry;
use quorate_redis_data::pubsub::SubscriberInterest;
use quorate_redis_data::{
    BarrierRequest, DatabaseSize, Dataset, MemoryMeter, Savepoint, ShardRequest, ShardResponse,
    Supervisor,
};
use quorate_table::{Read, TableError};
use quorate_types::codec::DecodeError;
use quorate_types::{
    Bytes, GroupId, LogIndex, NodeId, RequestFailure, Rng, StateHash, Term, Time, bug,
};
use range::ShardRange;
use request_queue::RequestQueue;
use responses::Responses;
use std::sync::Arc;
use supervision::Supervision;

pub use inline::INLINE_STEPS;

pub(crate) struct SpeculativeReplica {
    group: GroupId,
    durability: Durability,
    /// The result of the log, the entries in flight, and the open entry.
    dataset: Dataset,
    rng: Rng,
    clock: ReplicatedClock,
    /// As [`Position::ahead_ms`].
    logged_ahead_ms: i64,
    rows: Rows,

    // The log.
    leadership: Leadership,
    entries: AppliedEntries,
    in_flight: InFlight,
    open_entry: Option<Box<OpenEntry>>,

    // The places where requests wait.
    queue: RequestQueue,
    waiters: Waiters,
    coordinator: Coordinator,
    participant: Participant,
    fresh_reads: FreshReads,
    responses: Responses,
    /// When their deadlines are checked next.
    sweep_at: Option<Time>,

    // The limits of execution.
    range: ShardRange,
    fence: Fence,
    cache: CacheLimit,
    allowance: Allowance,
    supervision: Supervision,
}

impl SpeculativeReplica {
    /// Continues from what `tables` contain.
    ///
    /// # Errors
    /// [`TableError`] if the rows cannot be read or are damaged.
    pub fn open(
        tables: &dyn Read,
        position: Position,
        options: RedisOptions,
    ) -> Result<SpeculativeReplica, TableError> {
        let Position { at, last, moment, ahead_ms, causes, splits, fence, is_deleted } = position;
        let RedisOptions { me, group, databases, hash_seed, keyspace, sole_leader, range_end, rng } =
            options;
        let dataset = Dataset::load_with_seed(tables, databases, hash_seed)?;

        let mut replica = SpeculativeReplica {
            group,
            fresh_reads: FreshReads::new(super::LocalReads::new(&keyspace), keyspace.eviction()),
            in_flight: InFlight::new(last, dataset.state_hash()),
            dataset,
            cache: CacheLimit::default(),
            leadership: Leadership::new(at.index, at.term, sole_leader),
            clock: ReplicatedClock::new(me, moment),
            logged_ahead_ms: ahead_ms,
            sweep_at: None,
            queue: RequestQueue::default(),
            responses: Responses::default(),
            allowance: Allowance::default(),
            open_entry: None,
            waiters: Waiters::new(),
            coordinator: Coordinator::new(group.number()),
            participant: Participant::default(),
            entries: AppliedEntries::new(me, &keyspace, causes, at.index),
            range: ShardRange::new(group, &keyspace, range_end, splits),
            fence: Fence::new(&keyspace, fence),
            durability: keyspace.durability,
            rng,
            supervision: Supervision::default(),
            rows: Rows::new(is_deleted),
        };
        replica.follow_range();
        Ok(replica)
    }

    /// The keyspace has another declaration.
    pub fn declare(&mut self, keyspace: &crate::declaration::Keyspace) {
        let range_end = self.range_end();
        self.range.declare(keyspace);
        self.follow_range();
        if self.range_end() != range_end {
            self.requeue_waiting();
        }

        if self.fence.declare(keyspace) {
            self.dataset.keep_export_to(keyspace.admission().restrictions.stage.destination());
            // Blocking commands may have to continue in another keyspace.
            self.queue.put_first(self.participant.take_waiting());
            self.queue.put_first(self.waiters.take_all());
        }
        self.entries.declare(keyspace);
        self.fresh_reads.declare(keyspace);
        self.durability = keyspace.durability;
    }

    /// Sets what follows from the range.
    fn follow_range(&mut self) {
        let eviction = self.range.configure(&mut self.dataset);
        self.cache.declare(eviction);
    }

    /// Lets all requests that wait for keys try again, because the range has changed.
    fn requeue_waiting(&mut self) {
        self.queue.put_first(self.participant.take_waiting());
        bug!(WAITERS_STAY_AFTER_SPLIT, return);
        self.queue.put_first(self.waiters.take_all());
    }

    /// As [`quorate_router::ShardMap::range_end`].
    pub fn range_end(&self) -> u16 {
        self.range.end(&self.dataset)
    }

    fn has_range_of(&self, request: &RedisRequest) -> bool {
        self.range.fits(request, &self.dataset)
    }

    fn is_split_in_flight(&self) -> bool {
        self.range.is_split_in_flight(&self.in_flight)
    }

    fn end_split_attempt(&mut self) {
        self.queue.put_first(self.range.end_attempt());
    }

    /// Sets the receivers of published messages, and the memory meter for large data.
    pub fn set_up(
        &mut self,
        interest: Arc<dyn SubscriberInterest>,
        meter: Option<Arc<dyn MemoryMeter>>,
    ) {
        self.entries.begin_tracking(
            self.group,
            interest.clone(),
            self.applied(),
            self.is_deleted(),
        );
        self.dataset.set_interest(Some(interest));
        self.dataset.set_memory_meter(meter);
    }

    /// The state hash as of the last applied entry. It is equal on all replicas.
    pub fn state_hash(&self) -> StateHash {
        self.in_flight.hash()
    }

    pub fn sizes(&self) -> impl Iterator<Item = DatabaseSize> {
        self.dataset.sizes()
    }

    /// The last applied entry and its term. Entries in flight do not count.
    pub fn applied(&self) -> (LogIndex, Term) {
        self.leadership.applied()
    }

    /// Sets the wall clock.
    pub fn set_unix_time(&mut self, now: Time, unix: WallTime) {
        self.clock.set_wall_clock(now, unix);
        self.dataset.set_wall_clock_ahead(self.clock.wall_clock_ahead_ms());
    }

    pub fn leads(&self) -> bool {
        self.leadership.term().is_some()
    }

    pub fn on_message(&mut self, now: Time, message: ToMachine, out: &mut Vec<MachineEffect>) {
        match message {
            ToMachine::Execute { mut requests } => {
                self.entries.require_heard(&mut requests);
                for request in self.serve_reads(now, requests, out) {
                    self.accept(now, request, out);
                }
            }
            ToMachine::Responded { number, response } => {
                self.on_shard_response(now, number, response, out);
            }
            ToMachine::Rejected { number } => self.on_rejected(now, number),
            ToMachine::LeaderChanged { term } => self.clock.on_leader(term),
            ToMachine::ReadConfirmed { round } => self.fresh_reads.on_confirmed(round),
            ToMachine::Cancel { origin } => {
                if !self.cancel(origin, out) {
                    out.push(self.to_group(ToGroup::Cancel { origin }));
                }
            }
            ToMachine::Split { at } => {
                let is_possible =
                    self.leadership.evaluating().is_some() && u16::from(at) < self.range_end();
                if is_possible && !self.is_split_in_flight() {
                    self.range.begin_attempt(now, at);
                }
            }
            ToMachine::DeleteData { .. } | ToMachine::AcceptOffer => {
                unreachable!("the machine does this")
            }
            ToMachine::Forget { origin } => {
                self.cancel(origin, out);
            }
            ToMachine::MemberLost { id } => self.on_member_lost(id, out),
        }
    }

    /// Queues a new request, unless it must be handled at once.
    fn accept(&mut self, now: Time, request: RedisRequest, out: &mut Vec<MachineEffect>) {
        if matches!(request.body, ShardRequest::Barrier(BarrierRequest::Resume { .. })) {
            // It confirms that nothing was logged since the barrier, so no write may precede it.
            self.queue.resume();
            self.queue.push_first(request);
        } else if self.queue.is_at_barrier() && barrier::begins(&request) {
            self.refuse_barrier(request.origin, out);
        } else if let ShardRequest::Shrink(share) = request.body {
            self.cache.on_shrink(now, share);
            let response = RedisResponse::new(ShardResponse::Done, LogIndex(0));
            self.respond(request.origin, Ok(response), out);
        } else if let Err(origin) = self.queue.push(request) {
            coverage_points::REFUSED_OVERLOADED.reach();
            self.respond(origin, Err(RequestFailure::Overloaded), out);
        }
    }

    /// A member does not respond. Its blocking commands end, so that no element is taken for them.
    fn on_member_lost(&mut self, id: NodeId, out: &mut Vec<MachineEffect>) {
        let is_lost = |request: &RedisRequest| {
            matches!(request.origin, Origin::Member(from, _) if from == id) && request.is_blocking()
        };
        let (lost, others): (Vec<_>, Vec<_>) =
            self.participant.take_waiting().into_iter().partition(is_lost);
        self.queue.put_first(others);

        for request in self.waiters.take_of(id).into_iter().chain(lost) {
            self.decline(request, out);
        }
    }

    /// This client has disconnected. If its request was executed already, the response is sent
    /// nevertheless, so that the receiver can put back what was taken. Returns false if there is no
    /// request of this client.
    fn cancel(&mut self, origin: Origin, out: &mut Vec<MachineEffect>) -> bool {
        if self.responses.cancel(origin) {
            return true;
        }

        let count = |replica: &SpeculativeReplica| {
            replica.queue.len() + replica.participant.len() + replica.fresh_reads.len()
        };
        let before = count(self);
        self.queue.retain(|request| request.origin != origin);
        let others = self.participant.drop_unless(|request| request.origin != origin);
        self.queue.put_first(others);
        self.fresh_reads.retain(|request| request.origin != origin);

        let has_waited = self.waiters.cancel(origin) || count(self) < before;
        if has_waited {
            self.respond(origin, Err(RequestFailure::NotApplied), out);
        }
        has_waited
    }

    /// This node has become the leader, or is no longer the leader.
    pub fn on_role(&mut self, term: Term, leads: bool, out: &mut Vec<MachineEffect>) {
        if !self.leadership.set_term(leads.then_some(term)) {
            return;
        }

        self.begin();
        self.entries.on_role(&self.leadership);
        self.end_split_attempt();
        self.dataset.keep_export_to(None);

        // It can no longer be confirmed that this node was the leader when it executed these
        // requests. They have changed nothing. Blocking commands cannot wait here either.
        let unconfirmed = self.responses.on_leadership_ended();
        let waiting = self.waiters.take_all().chain(self.fresh_reads.take_all());
        let cross_shard = self.participant.clear().into_iter().chain(self.coordinator.clear());
        self.return_requests(unconfirmed.chain(waiting).chain(cross_shard), out);
    }

    /// An entry without Redis effects was applied.
    pub fn on_other(&mut self, index: LogIndex, term: Term, out: &mut Vec<MachineEffect>) {
        self.enter(index, term, out);
        self.entries.on_other(index);
        self.entries.leave(None, &self.leadership, &self.dataset);
    }

    /// An entry with Redis effects was committed. Returns its kind, unless it is void.
    ///
    /// # Errors
    /// [`DecodeError`] if it cannot be decoded. Then it is void, like an entry that does not follow
    /// the last one.
    pub fn on_entry(
        &mut self,
        now: Time,
        index: LogIndex,
        term: Term,
        command: Bytes,
        out: &mut Vec<MachineEffect>,
    ) -> Result<Option<EntryKind>, DecodeError> {
        self.enter(index, term, out);
        let kind = self.apply(now, &command);
        let applied = matches!(kind, Ok(Some(_))).then_some(command);
        self.entries.leave(applied, &self.leadership, &self.dataset);
        kind
    }

    /// Applies the effects of the entry that was entered last, unless the data contains them.
    fn apply(&mut self, now: Time, command: &Bytes) -> Result<Option<EntryKind>, DecodeError> {
        let (index, term) = self.applied();
        let (kind, RedisEntry { at, sequence, stamp, .. }) = entry::peek(command)?;
        self.entries.on_command(index, kind, &stamp.causes);

        if let EntryKind::Fence(version) = kind {
            self.fence.raise(version);
        }
        let is_valid = sequence.follows(self.in_flight.last());
        if is_valid {
            self.logged_ahead_ms = stamp.ahead_ms;
        }
        if let EntryKind::Split(child) = kind
            && is_valid
        {
            let parent = self.group.number();
            let at_ms = at.0.saturating_add(stamp.ahead_ms);
            self.range.on_split(super::Split { parent, child: child.into(), index, term, at_ms });
        }

        match self.in_flight.on_committed(now, sequence) {
            // The data has the effects already, and they can no longer be undone.
            Committed::Own => {
                self.entries.on_own();
                let kept =
                    self.in_flight.oldest_savepoint().unwrap_or_else(|| self.dataset.savepoint());
                self.dataset.forget(kept);
                self.rows.on_entry(index, kind);
                return Ok(Some(kind));
            }
            Committed::Void => {
                coverage_points::VOID_ENTRY.reach();
                return Ok(None);
            }
            Committed::Other => {}
        }

        let mut entry = RedisEntry::decode(command.clone())?;
        self.entries.take_responses(&self.dataset, &mut entry.effects);
        self.clock.follow(now, entry.at, term);
        self.note_effects(entry.effects.len());
        self.dataset.apply_all(entry.at, &entry.effects);
        self.in_flight.set_last(sequence, self.dataset.state_hash());
        self.rows.on_entry(index, kind);
        Ok(Some(kind))
    }

    /// An entry of `term` is applied. Entries that were proposed in an earlier term and are not
    /// committed yet never will be.
    fn enter(&mut self, index: LogIndex, term: Term, out: &mut Vec<MachineEffect>) {
        self.leadership.apply(index, term);
        if let Some(outcomes) = self.entries.enter(index, term) {
            out.push(self.to_group(outcomes));
        }

        if let Some((first, savepoint)) = self.in_flight.take_lost(term) {
            coverage_points::IN_FLIGHT_LOST.reach();
            let lost = self.undo(first, savepoint);
            self.return_requests(lost, out);
        }
        self.begin();
    }

    /// Starts an epoch if this node can now execute commands.
    fn begin(&mut self) {
        match self.leadership.poll() {
            Evaluation::Begins => {
                self.in_flight.begin_leadership(self.dataset.hash_seed());
                self.dataset.record();
            }
            Evaluation::None if self.in_flight.is_empty() => self.dataset.stop_recording(),
            Evaluation::None | Evaluation::Continues => {}
        }
    }

    /// An entry was not appended to the log. This node is still the leader, and executes the
    /// requests again before all others.
    fn on_rejected(&mut self, now: Time, number: u64) {
        let Some((first, savepoint)) = self.in_flight.take_rejected(number) else { return };
        coverage_points::ENTRY_REJECTED.reach();
        let lost = self.undo(first, savepoint);
        self.requeue(lost);
        self.queue.pause(now);
    }

    /// This node has left the group, so no entry of the next leader shows which proposals came too
    /// late. Those after `appended` did. Their requests go to that leader.
    pub fn on_left(&mut self, appended: u64, out: &mut Vec<MachineEffect>) {
        if let Some((first, savepoint)) = self.in_flight.take_after(appended) {
            let lost = self.undo(first, savepoint);
            self.return_requests(lost, out);
        }
    }

    /// Puts requests whose effects were undone before all others.
    fn requeue(&mut self, requests: impl Iterator<Item = RedisRequest>) {
        // A blocking command may have seen a list as empty because of the undone effects.
        self.queue.put_first(requests.chain(self.waiters.take_all()));
    }

    /// Puts blocking commands back that the newest request had served before it was undone. Without
    /// any, all others are still right to wait.
    fn requeue_served(&mut self, served: Vec<RedisRequest>) {
        if !served.is_empty() {
            self.requeue(served.into_iter());
        }
    }

    /// Undoes this entry and all later ones, and returns their requests. Their messages are
    /// published again.
    fn undo(
        &mut self,
        number: u64,
        before: Savepoint,
    ) -> impl Iterator<Item = RedisRequest> + use<> {
        let lost = self.responses.on_undone(number);
        self.rows.on_undone(number);
        bug!(LOST_EFFECTS_KEPT, return lost);
        self.dataset.retract(before);
        self.coordinator.undo_from(number);
        // A barrier is the newest entry, and its request must not wait for its own pause.
        if self.queue.is_at_barrier() {
            self.queue.resume();
        }
        // The lock that they wait for may be gone.
        self.queue.put_first(self.participant.take_waiting());
        lost
    }

    /// Other tables have replaced the old ones. `dataset` is their data, if that is in memory.
    ///
    /// # Errors
    /// As [`SpeculativeReplica::open`].
    pub fn reload(
        &mut self,
        now: Time,
        tables: &dyn Read,
        dataset: Option<Dataset>,
        position: Position,
        out: &mut Vec<MachineEffect>,
    ) -> Result<(), TableError> {
        let Position { at, last, moment, ahead_ms, causes, splits, fence, is_deleted } = position;
        assert!(!self.leads(), "a leader receives no snapshots");

        let databases = self.dataset.databases();
        let hash_seed = self.dataset.hash_seed();
        let interest = self.dataset.interest().cloned();
        let meter = self.dataset.memory_meter().cloned();
        // Frees the old data first: there may not be enough memory for both.
        self.dataset = Dataset::new(databases);
        self.dataset =
            dataset.map_or_else(|| Dataset::load_with_seed(tables, databases, hash_seed), Ok)?;
        self.dataset.set_supervisor(
            self.supervision.supervisor().map(|supervisor| supervisor as Arc<dyn Supervisor>),
        );
        self.dataset.set_interest(interest);
        self.follow_range();
        self.dataset.set_memory_meter(meter);

        self.clock.follow(now, moment.at, moment.term);
        self.logged_ahead_ms = ahead_ms;
        self.leadership.apply(at.index, at.term);
        self.rows = Rows::new(is_deleted);
        self.range.on_snapshot(splits);
        self.fence.raise(fence);
        if let Some(outcomes) = self.entries.on_snapshot(at.index, at.term, causes, is_deleted) {
            out.push(self.to_group(outcomes));
        }

        self.in_flight.replace(last, self.dataset.state_hash());
        self.responses.give_up_tickets(Time(u64::MAX));
        for request in self.responses.take_held() {
            // The snapshot may contain its effects.
            if request.body.can_repeat() {
                self.queue.extend([request]);
            } else {
                coverage_points::GIVEN_UP_FOR_SNAPSHOT.reach();
                self.respond(request.origin, Err(RequestFailure::TimedOut), out);
            }
        }
        Ok(())
    }

    /// Responds to a client of this node, to another member, or to another shard of the keyspace.
    pub fn respond(
        &mut self,
        origin: Origin,
        mut response: Result<RedisResponse, RequestFailure>,
        out: &mut Vec<MachineEffect>,
    ) {
        let executed = self.supervision.take_time(origin);
        if let Ok(response) = &mut response {
            response.executed_us = executed.as_micros() as u64;
        }

        if let Ok(RedisResponse { body, seen, .. }) = &mut response
            && matches!(
                body,
                ShardResponse::Vote(_) | ShardResponse::Decision { .. } | ShardResponse::Done
            )
        {
            // Another shard logs this index as a cause, so no power failure may lose its entry.
            *seen = self.entries.synced().min(*seen);
        }
        out.push(match origin {
            Origin::Here(sequence) => MachineEffect::Respond { sequence, response },
            Origin::Shard(group, number) => {
                let message = ToGroup::Responded { number, response };
                MachineEffect::ToNode(Input::FromMachine { group, message })
            }
            Origin::Member(to, number) => self.to_group(ToGroup::Respond { to, number, response }),
        });
    }

    fn to_group(&self, message: ToGroup) -> MachineEffect {
        MachineEffect::ToNode(Input::FromMachine { group: self.group, message })
    }

    /// Passes requests to the group, which forwards them to the leader.
    fn to_leader(&self, requests: Vec<RedisRequest>) -> MachineEffect {
        MachineEffect::ToNode(Input::Redis {
            group: self.group,
            requests,
            quorum: Quorum::default(),
        })
    }

    /// Returns requests that were not executed, because this leadership is over. Requests of this
    /// node's clients go to the front of the queue. Other members send theirs to the next leader.
    fn return_requests(
        &mut self,
        requests: impl Iterator<Item = RedisRequest>,
        out: &mut Vec<MachineEffect>,
    ) {
        let mut again = Vec::new();
        for request in requests {
            match request.origin {
                Origin::Here(_) | Origin::Shard(..) => again.push(request),
                Origin::Member(..) => self.decline(request, out),
            }
        }
        self.queue.put_first(again);
    }

    /// Returns a request to another member without executing it. If it would have put something
    /// back, that member must do it.
    fn decline(&mut self, request: RedisRequest, out: &mut Vec<MachineEffect>) {
        let response = match request.body {
            ShardRequest::Requeue { reply, .. } => {
                Ok(RedisResponse::new(ShardResponse::Replies(vec![reply]), self.applied().0))
            }
            _ => Err(RequestFailure::NoLeader),
        };
        self.respond(request.origin, response, out);
    }

    /// The status for operators.
    pub fn status(&self) -> RedisStatus {
        RedisStatus {
            queued: self.queue.len() + self.participant.len(),
            held: self.responses.len() + self.fresh_reads.len(),
            waiting: self.waiters.len(),
            locked_out: self.participant.len(),
            up_to_date_at: self.fresh_reads.up_to_date_at(),
            lookups: self.dataset.lookups(),
            memory_bytes: self.dataset.memory_bytes(),
            shares_pages: self.shares_pages(),
            cache: self.cache.usage(&self.dataset).filter(|_| self.has_copy()),
            unshardable: self.dataset.unshardable(),
            spanning_script: self.dataset.spanning_script(),
            transactions: self.coordinator.commits(),
            conflicts: self.coordinator.conflicts(),
            effects: self.entries.effects(),
            local_reads: self.fresh_reads.executed(),
            passed_on: self.fresh_reads.forwarded(),
            evicted: self.cache.evicted(),
            split_needs_bytes: self.range.split_needs_bytes(),
        }
    }

    /// Checks the invariants in O(n), for tests and the simulator.
    pub fn check_invariants(&self) {
        self.dataset.check_invariants();
        let mut is_committed = self.in_flight.is_empty() && self.open_entry.is_none();
        bug!(LOST_EFFECTS_KEPT, is_committed = false);
        if is_committed {
            assert_eq!(
                self.in_flight.hash(),
                self.dataset.state_hash(),
                "when no entry is in flight, the data is the result of the log"
            );
        }
        self.responses.check_invariants();
        assert!(
            self.leads() || self.waiters.is_empty(),
            "blocking commands wait only on the leader"
        );
        assert!(
            self.waiters.iter().all(|request| self.has_range_of(request)),
            "they wait in the shard of their keys"
        );
    }
}

#[cfg(test)]
impl SpeculativeReplica {
    /// A replica with one database.
    pub(super) fn of(tables: &dyn Read) -> SpeculativeReplica {
        let declared = crate::declaration::Declarations::default().with_redis().unwrap();
        let options = RedisOptions {
            me: quorate_types::NodeId(1),
            group: GroupId(256),
            databases: 1,
            hash_seed: quorate_redis_data::HashSeed(7),
            keyspace: declared.selected(0).unwrap().clone(),
            range_end: crate::RangeEnd::default(),
            sole_leader: super::sole_leader::SoleLeader::default(),
            rng: Rng::new(1),
        };
        SpeculativeReplica::open(tables, Position::read(tables).unwrap(), options).unwrap()
    }
}

#[cfg(test)]
mod tests {
    use super::{AppliedEntries, EntryKind, Position, SpeculativeReplica, ToMachine, entry};
    use crate::declaration::{Data, Keyspace};
    use crate::machine::redis::{Causes, EntrySequence};
    use quorate_consensus::raft::Configuration;
    use quorate_redis_data::UnixMs;
    use quorate_table::{MemoryTables, Tables};
    use quorate_types::{LogIndex, NodeId, Term, Time};

    const HOUR_MS: u64 = 3_600_000;
    /// The wall clock when the node stopped.
    const STOPPED: i64 = 1_000_000;

    /// A node that was down for an hour, knows a leader, and applies an entry from before.
    fn restarted(now: Time, leads_in: Option<Term>) -> SpeculativeReplica {
        let mut tables = MemoryTables::default();
        let mut before = SpeculativeReplica::of(&tables);
        before.set_unix_time(Time::from_millis(5), UnixMs(STOPPED).into());
        before.clock.follow(Time::from_millis(5), UnixMs(STOPPED), Term(1));
        tables.commit(before.stage(Time::from_millis(5), Configuration::default(), 0).1).unwrap();
        let mut replica = SpeculativeReplica::of(&tables);
        replica.set_unix_time(now, UnixMs(STOPPED + HOUR_MS as i64).into());
        replica.on_message(now, ToMachine::LeaderChanged { term: Term(2) }, &mut Vec::new());
        if let Some(term) = leads_in {
            replica.on_role(term, true, &mut Vec::new());
        }
        replica.work(now, &mut Vec::new());
        apply(&mut replica, now, 1, UnixMs(STOPPED + 20));
        replica
    }

    /// Applies an entry of term 1 that has only a time.
    fn apply(replica: &mut SpeculativeReplica, now: Time, number: u64, at: UnixMs) {
        let command = entry::encode(
            EntryKind::Plain,
            at,
            EntrySequence { epoch: 1, number },
            &entry::EntryStamp::default(),
            &quorate_redis_data::EncodedEffects::default(),
            &[],
        );
        let kind = replica.on_entry(now, LogIndex(number), Term(1), command, &mut Vec::new());
        assert!(kind.unwrap().is_some(), "the entry is not void");
        replica.work(now, &mut Vec::new());
    }

    /// The time that commands are executed with after the first entry of the term, in ms since the
    /// stop.
    fn evaluates_at(replica: &mut SpeculativeReplica, now: Time, term: Term) -> i64 {
        replica.on_other(LogIndex(replica.applied().0.0 + 1), term, &mut Vec::new());
        replica.work(now, &mut Vec::new());
        assert_eq!(replica.leadership.evaluating(), Some(term));
        assert_eq!(
            replica.clock.wall_clock_ahead_ms(),
            0,
            "keys use the same time as the wall clock"
        );
        replica.clock.now(now).0 - STOPPED
    }

    fn assert_passed(passed_ms: i64, hours: u64) {
        let expect = (hours * HOUR_MS) as i64;
        assert!((expect - 500..=expect).contains(&passed_ms), "{passed_ms} ms of {expect}");
    }

    #[test]
    fn requests_that_a_snapshot_may_contain_have_an_unknown_outcome() {
        let tables = MemoryTables::default();
        let mut replica = SpeculativeReplica::of(&tables);
        let mut position = Position::read(&tables).unwrap();
        position.at.index = LogIndex(4);
        position.at.term = Term(2);
        let placeable = Keyspace::plain("a", Data::Redis);
        replica.entries =
            AppliedEntries::new(NodeId(1), &placeable, Causes::default(), LogIndex(0));
        replica.entries.enter(LogIndex(1), Term(1));
        replica.reload(Time(5), &tables, None, position, &mut Vec::new()).unwrap();
        let Some(super::ToGroup::Outcomes { of_others, .. }) =
            replica.entries.enter(LogIndex(5), Term(3))
        else {
            panic!("a new term has outcomes")
        };
        assert_eq!(
            of_others.unwrap().since,
            Term(3),
            "term 2 had entries before the snapshot, too"
        );
    }

    #[test]
    fn keys_age_while_all_nodes_are_down() {
        let now = Time::from_millis(7);
        let mut replica = restarted(now, Some(Term(2)));
        assert_passed(evaluates_at(&mut replica, now, Term(2)), 1);
    }

    #[test]
    fn keys_age_during_an_outage_with_a_write_in_flight() {
        let mut replica = SpeculativeReplica::of(&MemoryTables::default());
        replica.set_unix_time(Time::from_millis(7), UnixMs(STOPPED).into());
        apply(&mut replica, Time::from_millis(7), 1, UnixMs(STOPPED));

        // The next entry is committed only when this node is elected, an hour later.
        let now = Time::from_millis(7 + HOUR_MS);
        replica.on_role(Term(2), true, &mut Vec::new());
        apply(&mut replica, now, 2, UnixMs(STOPPED + 500));
        assert_passed(evaluates_at(&mut replica, now, Term(2)), 1);
    }

    #[test]
    fn keys_do_not_get_younger_when_a_restarted_follower_leads() {
        let mut replica = restarted(Time::from_millis(7), None);
        // There are no writes for two hours.
        let now = Time::from_millis(7 + 2 * HOUR_MS);
        replica.on_role(Term(3), true, &mut Vec::new());
        assert_passed(evaluates_at(&mut replica, now, Term(3)), 3);
    }
}
