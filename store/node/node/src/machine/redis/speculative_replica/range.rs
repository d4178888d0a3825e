//! The buckets that a replica owns, and the entry that splits them.
//!
//! **Invariant:** a request is executed only if its sender has assumed the range that the data has
//! at this moment.
//!
//! **Invariant:** no prepared transaction locks a key that moves. While a split is in flight,
//! nothing is executed.

use super::SpeculativeReplica;
use super::execution::Batch;
use crate::RangeEnd;
use crate::coverage_points;
use crate::declaration::Keyspace;
use crate::machine::input::MachineEffect;
use crate::machine::redis::entry::EntryKind;
use crate::machine::redis::rows::{Position, Rows};
use crate::messages::redis_messages::{RedisRequest, RedisResponse};
use quorate_consensus::raft::{Configuration, SnapshotMeta};
use quorate_redis_data::pubsub::Notifications;
use quorate_redis_data::{Dataset, Eviction, Refusal, ShardRequest, slots_of};
use quorate_router::UNSHARDED;
use quorate_types::{BUCKETS, GroupId, LogIndex, ShardSet, Term, Time, bug};
use std::ops::Range;
use std::time::Duration;

/// How long the first attempt holds back new transactions. The time doubles with each attempt,
/// because distant shards need more. After this many, it starts again: a coordinator may be down
/// for long.
const FIRST_WAIT: Duration = Duration::from_millis(50);
const DOUBLINGS: u32 = 5;
/// The pause after an attempt, as a multiple of its time.
const PAUSE_FACTOR: u32 = 4;
/// A half counts as even unless it exceeds its share of the data by one in this many bytes.
const UNEVEN_ONE_OF: u64 = 10;

/// What the keyspace declares for a shard before any split.
pub(super) struct Declared {
    range_end: u16,
    /// For all buckets together.
    eviction: Option<Eviction>,
    notifications: Option<Notifications>,
}

impl Declared {
    pub fn new(keyspace: &Keyspace, group: GroupId) -> Declared {
        let end = ShardSet::even(keyspace.first_shard_count()).buckets(group.number()).end;
        Declared {
            range_end: if keyspace.is_sharded() { end } else { UNSHARDED },
            eviction: keyspace.eviction(),
            notifications: keyspace.notifications(),
        }
    }
}

#[derive(Default)]
pub(super) struct Splitting {
    pub range_end: RangeEnd,
    /// As in [`Position::splits`].
    pub done: Vec<crate::Split>,
    /// The first bucket that moves, and until when this attempt waits for its locks.
    attempt: Option<(u8, Time)>,
    attempts: u32,
    paused_until: Time,
    /// Requests to prepare transactions, which would take new locks.
    held_back: Vec<RedisRequest>,
    /// The number of the last entry with a split that this node has proposed.
    proposed: Option<u64>,
}

impl Splitting {
    pub fn next_deadline(&self) -> Option<Time> {
        self.attempt.map(|(_, until)| until)
    }
}

/// The upper half of a shard.
pub(in super::super) struct Half {
    pub dataset: Dataset,
    pub shared_pages: Range<u64>,
    /// What differs from these pages, and the position of the data.
    pub rows: quorate_table::Batch,
}

impl SpeculativeReplica {
    /// As [`quorate_router::ShardMap::range_end`].
    pub fn range_end(&self) -> u16 {
        let end = self.dataset.buckets().end;
        if end < BUCKETS { end.min(self.declared.range_end) } else { self.declared.range_end }
    }

    /// Sets what follows from the range: the keys that scripts can use, and the share of
    /// `maxmemory`.
    pub(super) fn follow_range(&mut self) {
        let end = self.range_end();
        let buckets = if end == UNSHARDED { 0..BUCKETS } else { self.group.number() as u16..end };
        let share = |all: u64| {
            (u128::from(all) * buckets.len() as u128 / u128::from(BUCKETS)).max(1) as u64
        };
        let eviction = self
            .declared
            .eviction
            .map(|all| Eviction { max_memory_bytes: share(all.max_memory_bytes), ..all });
        self.dataset.set_eviction(eviction);
        self.dataset.declare_notifications(self.declared.notifications);
        self.cache = super::CacheLimit::new(eviction);
        self.dataset.set_slots((end != UNSHARDED).then(|| slots_of(buckets)));
        self.splitting.range_end.set(self.dataset.buckets().end);
        self.compare_halves();
    }

    /// Finds the memory limit below which a split in the middle would evict keys or refuse writes:
    /// each half gets the share of its buckets, wherever the keys are.
    pub(super) fn compare_halves(&mut self) {
        let start = self.group.number() as u16;
        let end = self.range_end();
        self.counted.split_needs_bytes = 0;
        if self.declared.eviction.is_none() || end == UNSHARDED || end <= start + 1 {
            return;
        }
        let middle = start.midpoint(end);
        let all = self.dataset.memory_bytes();
        let upper = self.dataset.memory_bytes_from(middle as u8);
        let limit_for =
            |len_bytes: u64, buckets: u16| len_bytes * u64::from(BUCKETS) / u64::from(buckets);
        let needed = limit_for(all - upper, middle - start).max(limit_for(upper, end - middle));
        // The halves of a full cache are never exactly equal.
        if needed > limit_for(all + all / UNEVEN_ONE_OF, end - start) {
            self.counted.split_needs_bytes = needed;
        }
    }

    pub(super) fn has_range_of(&self, request: &RedisRequest) -> bool {
        request.range_end.is_none_or(|end| end == self.range_end())
            || !request.body.depends_on_range()
    }

    /// Returns the request if this leader can execute it now. Otherwise it is refused, or waits for
    /// a split.
    pub(super) fn pass_range(
        &mut self,
        now: Time,
        request: RedisRequest,
        out: &mut Vec<MachineEffect>,
    ) -> Option<RedisRequest> {
        bug!(RANGE_UNCHECKED, return Some(request));
        if self.has_range_of(&request) {
            if self.splitting.attempt.is_none()
                || !matches!(request.body, ShardRequest::Prepare { .. })
            {
                return Some(request);
            }
            self.splitting.held_back.push(request);
            return None;
        }
        if self.coordinator.own_step(&request).is_some() {
            bug!(OWN_STEP_UNCHECKED, return Some(request));
            // This aborts the steps of the other shards.
            let mut actions = Vec::new();
            let _ = self.coordinator.decide(now, &request, Err(Refusal::Changed), &mut actions);
            self.act(actions, out);
        }
        self.refuse_moved(request, out);
        None
    }

    /// The response needs no confirmation: it shows no data, and a split is never undone.
    fn refuse_moved(&mut self, request: RedisRequest, out: &mut Vec<MachineEffect>) {
        let body = request.body.moved(self.range_end());
        self.respond(request.origin, Ok(RedisResponse::new(body, LogIndex(0))), out);
    }

    /// Begins an attempt to give the buckets from `at` on to a new shard.
    pub(super) fn request_split(&mut self, now: Time, at: u8) {
        let is_possible =
            self.leadership.evaluating().is_some() && u16::from(at) < self.range_end();
        if is_possible && !self.is_split_in_flight() && now >= self.splitting.paused_until {
            let wait = FIRST_WAIT * (1 << (self.splitting.attempts % DOUBLINGS));
            self.splitting.attempts += 1;
            self.splitting.attempt = Some((at, now + wait));
            self.splitting.paused_until = now + wait * PAUSE_FACTOR;
        }
    }

    pub(super) fn is_split_in_flight(&self) -> bool {
        bug!(EVALUATES_DURING_SPLIT, return false);
        !self.in_flight.is_empty() && self.splitting.proposed == Some(self.in_flight.newest())
    }

    /// Proposes the split, if one is wanted and no key that moves is locked.
    pub(super) fn try_split(&mut self, now: Time, term: Term, out: &mut Vec<MachineEffect>) {
        // A backup may have paused the shard.
        let Some((at, _)) = self
            .splitting
            .attempt
            .filter(|_| self.queue.paused_until().is_none() && !self.rows.has_undone())
        else {
            return;
        };
        let mut is_locked = self.dataset.has_locks_from(at);
        bug!(SPLIT_WHILE_LOCKED, is_locked = false);
        if is_locked {
            return coverage_points::SPLIT_WAITED_FOR_LOCKS.reach();
        }
        self.dataset.begin_entry();
        let batch = Batch::new(self.clock.now(now), term.0, self.dataset.savepoint(), Vec::new());
        self.end_entry(now, term, Batch { kind: EntryKind::Split(at), ..batch }, 0, out);
        self.splitting.proposed = Some(self.in_flight.newest());
        self.splitting.attempts = 0;
        self.splitting.paused_until = now;
        self.end_split_attempt();
    }

    pub(super) fn end_split_attempt(&mut self) {
        self.splitting.attempt = None;
        self.queue.put_first(self.splitting.held_back.drain(..));
    }

    /// Removes the buckets from `at` on. They are the first state of a group with these members.
    pub(in super::super) fn split_off(
        &mut self,
        now: Time,
        at: u8,
        configuration: Configuration,
        out: &mut Vec<MachineEffect>,
    ) -> Half {
        let shared_pages = self.dataset.page_numbers();
        let (index, term) = self.applied();
        let mut dataset = self.dataset.split_off(at);
        self.in_flight.set_last(self.in_flight.last(), self.dataset.state_hash());
        self.follow_range();
        bug!(EXECUTED_WRITE_REFUSED, {
            self.held
                .take_all()
                .collect::<Vec<_>>()
                .into_iter()
                .for_each(|request| self.refuse_moved(request, out));
        });
        self.requeue_waiting();
        let moment = self.clock.present(now);
        let mut position =
            Position { moment, ..self.position(now, SnapshotMeta { index, term, configuration }) };
        position.splits.retain(|split| split.child == usize::from(at));
        // Without space, no old rows are written again. Clients wait for this step.
        let rows = Rows::default().stage(now, &mut dataset, &position, 0);
        Half { dataset, shared_pages, rows }
    }

    /// Lets all requests that wait for keys try again, because the range has changed.
    pub(super) fn requeue_waiting(&mut self) {
        self.queue.put_first(self.participant.take_waiting());
        bug!(WAITERS_STAY_AFTER_SPLIT, return);
        self.queue.put_first(self.waiters.take_all());
    }

    /// The rows of this half. The next ones follow after the child had time to make the tables
    /// durable.
    pub fn stage_half(
        &mut self,
        now: Time,
        configuration: Configuration,
    ) -> (SnapshotMeta, quorate_table::Batch) {
        let staged = self.stage(now, configuration, 0);
        self.rows = Rows::new(false);
        self.rows.wake(now);
        staged
    }
}
