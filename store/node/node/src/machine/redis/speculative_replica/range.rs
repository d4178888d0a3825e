//! The buckets that a replica owns, and the entry that splits them.
//!
//! **Invariant:** a request is executed only if its sender has assumed the range that the data has
//! at this moment.
//!
//! **Invariant:** no prepared transaction locks a key that moves. While a split is in flight,
//! nothing is executed.

use super::in_flight::InFlight;
use crate::declaration::Keyspace;
use crate::messages::redis_messages::RedisRequest;
use crate::{RangeEnd, Split};
use quorate_redis_data::pubsub::Notifications;
use quorate_redis_data::{Dataset, Eviction, ShardRequest, slots_of};
use quorate_router::UNSHARDED;
use quorate_types::{BUCKETS, GroupId, ShardSet, Time, bug};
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
struct Declared {
    range_end: u16,
    /// For all buckets together.
    eviction: Option<Eviction>,
    notifications: Option<Notifications>,
}

impl Declared {
    fn new(keyspace: &Keyspace, group: GroupId) -> Declared {
        let end = ShardSet::even(keyspace.first_shard_count()).buckets(group.number()).end;
        Declared {
            range_end: if keyspace.is_sharded() { end } else { UNSHARDED },
            eviction: keyspace.eviction(),
            notifications: keyspace.notifications(),
        }
    }
}

pub(super) struct ShardRange {
    group: GroupId,
    declared: Declared,
    /// Shared with the group.
    shared_end: RangeEnd,
    /// As in [`Position::splits`](crate::machine::redis::rows::Position::splits).
    splits: Vec<Split>,
    /// The result of [`ShardRange::compare_halves`], or 0 if the halves are even.
    split_needs_bytes: u64,
    /// The first bucket that moves, and until when this attempt waits for its locks.
    attempt: Option<(u8, Time)>,
    attempts: u32,
    paused_until: Time,
    /// Requests to prepare transactions, which would take new locks.
    held_back: Vec<RedisRequest>,
    /// The number of the last entry with a split that this node has proposed.
    proposed: Option<u64>,
}

impl ShardRange {
    /// Call [`ShardRange::configure`] next.
    pub fn new(
        group: GroupId,
        keyspace: &Keyspace,
        shared_end: RangeEnd,
        splits: Vec<Split>,
    ) -> Self {
        ShardRange {
            group,
            declared: Declared::new(keyspace, group),
            shared_end,
            splits,
            split_needs_bytes: 0,
            attempt: None,
            attempts: 0,
            paused_until: Time::default(),
            held_back: Vec::new(),
            proposed: None,
        }
    }

    /// Call [`ShardRange::configure`] next.
    pub fn declare(&mut self, keyspace: &Keyspace) {
        self.declared = Declared::new(keyspace, self.group);
    }

    /// As [`quorate_router::ShardMap::range_end`].
    pub fn end(&self, dataset: &Dataset) -> u16 {
        let end = dataset.buckets().end;
        if end < BUCKETS { end.min(self.declared.range_end) } else { self.declared.range_end }
    }

    /// Sets what follows from the range: the keys that scripts can use, and the share of
    /// `maxmemory`. Returns that share.
    pub fn configure(&mut self, dataset: &mut Dataset) -> Option<Eviction> {
        let end = self.end(dataset);
        let buckets = if end == UNSHARDED { 0..BUCKETS } else { self.group.number() as u16..end };
        let share = |all: u64| {
            (u128::from(all) * buckets.len() as u128 / u128::from(BUCKETS)).max(1) as u64
        };
        let eviction = self
            .declared
            .eviction
            .map(|all| Eviction { max_memory_bytes: share(all.max_memory_bytes), ..all });
        dataset.set_eviction(eviction);
        dataset.declare_notifications(self.declared.notifications);
        dataset.set_slots((end != UNSHARDED).then(|| slots_of(buckets)));

        self.shared_end.set(dataset.buckets().end);
        self.compare_halves(dataset);
        eviction
    }

    /// Finds the memory limit below which a split in the middle would evict keys or refuse writes:
    /// each half gets the share of its buckets, wherever the keys are.
    pub fn compare_halves(&mut self, dataset: &Dataset) {
        let start = self.group.number() as u16;
        let end = self.end(dataset);
        self.split_needs_bytes = 0;
        if self.declared.eviction.is_none() || end == UNSHARDED || end <= start + 1 {
            return;
        }

        let middle = start.midpoint(end);
        let all = dataset.memory_bytes();
        let upper = dataset.memory_bytes_from(middle as u8);
        let limit_for =
            |len_bytes: u64, buckets: u16| len_bytes * u64::from(BUCKETS) / u64::from(buckets);
        let needed = limit_for(all - upper, middle - start).max(limit_for(upper, end - middle));
        // The halves of a full cache are never exactly equal.
        if needed > limit_for(all + all / UNEVEN_ONE_OF, end - start) {
            self.split_needs_bytes = needed;
        }
    }

    pub fn split_needs_bytes(&self) -> u64 {
        self.split_needs_bytes
    }

    /// Whether the sender of a request has assumed the range that the data has.
    pub fn fits(&self, request: &RedisRequest, dataset: &Dataset) -> bool {
        request.range_end.is_none_or(|end| end == self.end(dataset))
            || !request.body.depends_on_range()
    }

    /// The splits that this shard has applied.
    pub fn splits(&self) -> &[Split] {
        &self.splits
    }

    pub fn on_split(&mut self, split: Split) {
        self.splits.push(split);
    }

    /// A snapshot with these splits has replaced the data.
    pub fn on_snapshot(&mut self, splits: Vec<Split>) {
        self.splits = splits;
    }

    /// Begins an attempt to give the buckets from `at` on to a new shard, unless the last one was
    /// too recent.
    pub fn begin_attempt(&mut self, now: Time, at: u8) {
        if now < self.paused_until {
            return;
        }

        let wait = FIRST_WAIT * (1 << (self.attempts % DOUBLINGS));
        self.attempts += 1;
        self.attempt = Some((at, now + wait));
        self.paused_until = now + wait * PAUSE_FACTOR;
    }

    /// The first bucket that moves, during an attempt.
    pub fn wanted_split(&self) -> Option<u8> {
        self.attempt.map(|(at, _)| at)
    }

    /// When the attempt has waited too long for its locks.
    pub fn next_deadline(&self) -> Option<Time> {
        self.attempt.map(|(_, until)| until)
    }

    /// Returns the request, unless it would take new locks during an attempt. Then it waits for
    /// the end of the attempt.
    pub fn pass(&mut self, request: RedisRequest) -> Option<RedisRequest> {
        if self.attempt.is_none() || !matches!(request.body, ShardRequest::Prepare { .. }) {
            return Some(request);
        }
        self.held_back.push(request);
        None
    }

    /// The entry with this number has the split. The next attempt needs no pause.
    pub fn on_proposed(&mut self, now: Time, number: u64) {
        self.proposed = Some(number);
        self.attempts = 0;
        self.paused_until = now;
    }

    /// Returns the requests that the attempt has held back.
    pub fn end_attempt(&mut self) -> impl Iterator<Item = RedisRequest> {
        self.attempt = None;
        self.held_back.drain(..)
    }

    pub fn is_split_in_flight(&self, in_flight: &InFlight) -> bool {
        bug!(EVALUATES_DURING_SPLIT, return false);
        !in_flight.is_empty() && self.proposed == Some(in_flight.newest())
    }
}
