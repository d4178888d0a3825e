//! Decides which event is sent next.
//!
//! **Idea.** Each aggregate has a queue. Only the first batch of a queue is in flight, so the order
//! is kept, and a failing event holds up no other aggregate. After a failure, events are sent one
//! by one. A queue exists until the table no longer contains its published events. Until then, no
//! further events of this aggregate are read. Retries keep their pauses, and leave half of the
//! requests in flight to first attempts.
//!
//! If many aggregates are blocked, their queues would fill the memory. So they are *parked*: the
//! database keeps their history, and leaves their events out of reads, until their next attempt.
//!
//! **Invariant.** An event is sent only after all earlier ones of its aggregate were published, or
//! moved to the dead letters.

use quorate_resilience::Backoff;
use quorate_types::{Rng, Time};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// No further events are read while this many are in memory.
const EVENTS_MAX: usize = 2_000;
/// While this many aggregates wait for a retry, each one that fails is parked.
const RETRIES_MAX: usize = EVENTS_MAX / 2;
/// How many parked aggregates are retried in a second while they all fail. More would flood a
/// receiver that is down.
const UNPARKED_PER_SECOND: usize = 200;
/// After this many failures in a row, their events are tried again as soon as one event was
/// published.
const OUTAGE_FAILURES: u32 = 16;
/// An event whose receiver fails is given up no earlier than this. A short outage may spare other
/// events.
const OUTAGE: Duration = Duration::from_secs(60);
const BACKOFF: Backoff =
    Backoff { first: Duration::from_millis(100), max: Duration::from_secs(30) };

/// The entity whose events are ordered.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Aggregate {
    /// For example `order`.
    pub kind: String,
    pub id: String,
}

/// A row of the outbox table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Event {
    /// Its position in the order.
    pub seq: i64,
    pub id: String,
    pub aggregate: Aggregate,
    /// For example `OrderPlaced`.
    pub kind: String,
    pub payload: Option<String>,
    pub format: Format,
    /// The trace that the event belongs to, in the format of the header `traceparent`.
    pub traceparent: Option<String>,
    /// The further columns of the table, with their values.
    pub headers: Vec<(String, String)>,
}

/// What a payload contains.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Format {
    #[default]
    Json,
    /// It may contain JSON nevertheless.
    Text,
    /// As PostgreSQL writes bytes: `\x`, and hexadecimal digits.
    Bytes,
}

/// What became of an attempt to publish a batch: either all of it, or nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    Published,
    /// There was no connection, no login or no room in the stream, so the event is not to blame.
    Unreached {
        reason: String,
    },
    /// The receiver fails, or is overloaded. It may have the event.
    Unavailable {
        reason: String,
        retry_after: Option<Duration>,
    },
    /// The receiver does not accept this event.
    Rejected {
        reason: String,
    },
}

impl Outcome {
    /// Why the batch was not published.
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        match self {
            Outcome::Published => None,
            Outcome::Unreached { reason }
            | Outcome::Unavailable { reason, .. }
            | Outcome::Rejected { reason } => Some(reason),
        }
    }
}

/// When to give up an event, so that the later ones of its aggregate can be sent. It becomes a dead
/// letter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GiveUp {
    /// After this many failed attempts. An outage of the receiver does not count.
    Attempts(u32),
    /// After it has failed for this time, whatever the reason.
    Time(Duration),
}

/// An event that must leave the table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Removal {
    pub event: Arc<Event>,
    /// For a dead letter, why it could not be published.
    pub reason: Option<String>,
}

/// How an aggregate has fared so far. It decides the next pause, and when to give up.
#[derive(Clone, Copy, Default, Debug)]
pub struct History {
    /// When its oldest event was read.
    pub since: Time,
    pub failures: u32,
    /// When the failures began.
    pub failing_since: Time,
    /// How often the receiver got the first event alone, and did not accept it.
    pub rejections: u32,
    /// How many events had been published at the last failure.
    pub published: u64,
    /// How many events had been published at the first failure.
    pub published_before_failures: u64,
}

/// A blocked aggregate that waits for its next attempt in the database, and not in memory.
#[derive(Clone, Debug)]
pub struct Parked {
    pub aggregate: Aggregate,
    /// The event that has failed.
    pub seq: i64,
    pub due: Time,
    pub history: History,
}

/// Parked aggregates that return for their next attempt.
#[derive(Debug)]
pub struct Unparked {
    /// The first event of each one.
    pub events: Vec<(Event, History)>,
    /// How many aggregates are still parked.
    pub left: usize,
    /// When the oldest event of those was read.
    pub left_since: Option<Time>,
}

/// The events of one aggregate that are in memory, in order.
#[derive(Default, Debug)]
struct AggregateQueue {
    /// The first ones are in flight, or wait for their next attempt.
    events: VecDeque<Arc<Event>>,
    history: History,
    /// Published events that the table still contains.
    unremoved: usize,
}

/// Schedules events, in order within each aggregate.
#[derive(Debug)]
pub struct Schedule {
    queues: BTreeMap<Arc<Aggregate>, AggregateQueue>,
    /// The queues whose next request is a first attempt.
    due: BTreeSet<(Time, Arc<Aggregate>)>,
    /// The queues whose last request has failed.
    retries: BTreeSet<(Time, Arc<Aggregate>)>,
    /// [`RETRIES_MAX`], except in tests.
    retries_max: usize,
    /// Aggregates that have no queue anymore, and must be parked before the next read.
    to_park: Vec<Parked>,
    /// How many aggregates are parked, and when their oldest event was read.
    parked: usize,
    parked_since: Option<Time>,
    /// How many parked aggregates may return now, and when this is refilled.
    unpark_budget: usize,
    next_refill: Time,
    /// Without it, events are sent until they are accepted.
    give_up: Option<GiveUp>,
    /// Whether events that were read and not published are read again later.
    is_reread: bool,
    /// Maximum number of batches in flight.
    concurrency: usize,
    /// Maximum number of events in a batch.
    batch_max: usize,
    sending: usize,
    /// How many of the batches in flight are retries.
    retrying: usize,
    held: usize,
    /// Since the last published event.
    failures: u32,
    /// How many events were published.
    published: u64,
    rng: Rng,
}

impl Schedule {
    #[must_use]
    pub fn new(
        concurrency: usize,
        batch_max: usize,
        give_up: Option<GiveUp>,
        seed: u64,
    ) -> Schedule {
        Schedule {
            queues: BTreeMap::new(),
            due: BTreeSet::new(),
            retries: BTreeSet::new(),
            retries_max: RETRIES_MAX,
            to_park: Vec::new(),
            parked: 0,
            parked_since: None,
            unpark_budget: 0,
            next_refill: Time::default(),
            give_up,
            is_reread: true,
            concurrency,
            batch_max,
            sending: 0,
            retrying: 0,
            held: 0,
            failures: 0,
            published: 0,
            rng: Rng::new(seed),
        }
    }

    /// Keeps all events in memory, because they are not read again.
    #[must_use]
    pub fn keeping_all(self) -> Schedule {
        Schedule { is_reread: false, ..self }
    }

    /// How many more events it takes.
    #[must_use]
    pub fn capacity(&self) -> usize {
        EVENTS_MAX.saturating_sub(self.held)
    }

    /// The aggregates whose events must not be read now, besides the parked ones.
    pub fn busy(&self) -> impl Iterator<Item = &Aggregate> {
        self.queues.keys().map(|aggregate| &**aggregate)
    }

    /// Whether no aggregate is busy or parked.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty() && self.without_queue() == 0
    }

    /// How many blocked aggregates are parked, or about to be.
    fn without_queue(&self) -> usize {
        self.parked + self.to_park.len()
    }

    /// How many aggregates wait because their first event cannot be published.
    #[must_use]
    pub fn blocked(&self) -> usize {
        self.queues.values().filter(|queue| queue.history.failures > 0).count()
            + self.without_queue()
    }

    /// How long the oldest unpublished event has waited since it was read.
    #[must_use]
    pub fn oldest(&self, now: Time) -> Duration {
        let waiting = self.queues.values().filter(|queue| !queue.events.is_empty());
        let oldest = waiting.map(|queue| queue.history.since).chain(self.parked_since).min();
        oldest.map_or(Duration::ZERO, |since| now.since(since))
    }

    /// Adds events in the order in which they were read. None of their aggregates was busy when the
    /// read began.
    pub fn add(&mut self, now: Time, events: Vec<Event>) {
        for event in events {
            let aggregate = Arc::new(event.aggregate.clone());
            let new = || AggregateQueue {
                history: History { since: now, ..History::default() },
                ..AggregateQueue::default()
            };
            let queue = self.queues.entry(aggregate.clone()).or_insert_with(new);
            assert_eq!(queue.unremoved, 0, "{aggregate:?} was read while it was busy");
            if queue.events.is_empty() {
                self.due.insert((now, aggregate));
            }
            queue.events.push_back(Arc::new(event));
            self.held += 1;
        }
    }

    /// The aggregates that the caller must park before its next read.
    pub fn take_parked(&mut self) -> Vec<Parked> {
        let parked = std::mem::take(&mut self.to_park);
        self.parked += parked.len();
        self.parked_since =
            parked.iter().map(|parked| parked.history.since).chain(self.parked_since).min();
        parked
    }

    /// How many parked aggregates the caller may return with [`Schedule::on_unparked`], after its
    /// next read. They count as used even if fewer are due, so that the database is not searched
    /// for them with each read.
    pub fn take_unpark_limit(&mut self, now: Time) -> usize {
        if self.next_refill <= now {
            self.next_refill = now + Duration::from_secs(1);
            self.unpark_budget = self.unpark_budget.max(UNPARKED_PER_SECOND);
        }

        let room = self.retries_max.saturating_sub(self.retries.len() + self.retrying);
        let limit = self.unpark_budget.min(room).min(self.parked);
        self.unpark_budget -= limit;
        limit
    }

    /// Adds parked aggregates whose next attempt is due.
    pub fn on_unparked(&mut self, now: Time, Unparked { events, left, left_since }: Unparked) {
        self.parked = left;
        self.parked_since = left_since;

        for (event, history) in events {
            let aggregate = Arc::new(event.aggregate.clone());
            let queue = AggregateQueue { events: [Arc::new(event)].into(), history, unremoved: 0 };
            assert!(
                self.queues.insert(aggregate.clone(), queue).is_none(),
                "{aggregate:?} was read while parked"
            );
            self.retries.insert((now, aggregate));
            self.held += 1;
        }
    }

    /// The next events to send, all of one aggregate. Empty if none is due.
    pub fn next_batch(&mut self, now: Time) -> Vec<Arc<Event>> {
        let Some(next) = self.next_queue().filter(|(due, _)| *due <= now).cloned() else {
            return Vec::new();
        };
        let queue = self.queues.get(&next.1).expect("what is due has a queue");
        let is_retry = queue.history.failures > 0;
        let set = if is_retry { &mut self.retries } else { &mut self.due };
        assert!(set.remove(&next), "a queue is in `retries` exactly if it has failures");
        self.sending += 1;
        self.retrying += usize::from(is_retry);
        let len = if is_retry { 1 } else { self.batch_max };
        queue.events.iter().take(len).cloned().collect()
    }

    /// When [`Schedule::next_batch`] has events again, unless some come back before.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        self.next_queue().map(|(due, _)| *due)
    }

    /// The queue that is due first, among those for which another request may be in flight.
    fn next_queue(&self) -> Option<&(Time, Arc<Aggregate>)> {
        let retry = self.retries.first().filter(|_| self.retrying < self.concurrency.div_ceil(2));
        self.due.first().into_iter().chain(retry).min().filter(|_| self.sending < self.concurrency)
    }

    /// Reports what became of a batch. Returns the events that must leave the table.
    pub fn on_outcome(
        &mut self,
        now: Time,
        batch: &[Arc<Event>],
        outcome: Outcome,
    ) -> Vec<Removal> {
        self.sending -= 1;
        let aggregate = Arc::new(batch[0].aggregate.clone());
        let has_arrived = !matches!(outcome, Outcome::Unreached { .. });
        let is_rejected = matches!(outcome, Outcome::Rejected { .. });
        let (failure, requested_pause) = match outcome {
            Outcome::Published => (None, None),
            Outcome::Unreached { reason } | Outcome::Rejected { reason } => (Some(reason), None),
            Outcome::Unavailable { reason, retry_after } => (Some(reason), retry_after),
        };

        let is_alone = batch.len() == 1;
        let is_dead = failure.is_some()
            && self.is_given_up(now, &aggregate, is_alone, has_arrived, is_rejected);
        debug_assert!(is_alone || !is_dead, "only an event that was sent alone is given up");

        let queue = self.queues.get_mut(&aggregate).expect("events in flight have a queue");
        let was_retry = queue.history.failures > 0;
        self.retrying -= usize::from(was_retry);
        if failure.is_some() && !is_dead {
            queue.history.failures = queue.history.failures.saturating_add(1);
            let backoff = BACKOFF.pause(queue.history.failures, &mut self.rng);
            let pause = backoff.max(requested_pause.unwrap_or_default());
            self.failures = self.failures.saturating_add(1);
            self.retry_at(now + pause, aggregate);
            return Vec::new();
        }

        if was_retry {
            // The pace doubles with each round of successful retries, so a backlog is gone soon
            // after a repair.
            self.unpark_budget = (self.unpark_budget + 2).min(RETRIES_MAX);
        }

        // The batch was published, or it is a dead letter. Both leave the table.
        queue.events.drain(..batch.len());
        self.held -= batch.len();
        queue.unremoved += batch.len();
        queue.history.failures = 0;
        queue.history.rejections = 0;
        self.published += u64::from(!is_dead);
        if !queue.events.is_empty() {
            self.due.insert((now, aggregate));
        }

        if !is_dead && std::mem::take(&mut self.failures) >= OUTAGE_FAILURES {
            self.retry_after_outage(now);
        }
        batch
            .iter()
            .map(|event| Removal { event: event.clone(), reason: failure.clone() })
            .collect()
    }

    /// Schedules the next attempt of a queue that has failed, and leaves as much memory as possible
    /// to other aggregates.
    fn retry_at(&mut self, due: Time, aggregate: Arc<Aggregate>) {
        // The parked ones count, too. So all take turns, and none of them keeps its place in memory
        // forever.
        let is_crowded = self.retries.len() + self.without_queue() >= self.retries_max;
        let queue = self.queues.get_mut(&aggregate).expect("events in flight have a queue");
        if self.is_reread {
            self.held -= queue.events.len() - 1;
            queue.events.truncate(1);
        }

        // A queue with published events stays until they are removed. It is parked after its next
        // failure.
        if self.is_reread && is_crowded && queue.unremoved == 0 {
            let seq = queue.events[0].seq;
            let history = queue.history;
            self.queues.remove(&aggregate);
            self.held -= 1;
            self.to_park.push(Parked {
                aggregate: Arc::unwrap_or_clone(aggregate),
                seq,
                due,
                history,
            });
        } else {
            self.retries.insert((due, aggregate));
        }
    }

    /// Counts a failed attempt, and decides whether it was the last one.
    fn is_given_up(
        &mut self,
        now: Time,
        aggregate: &Aggregate,
        is_alone: bool,
        has_arrived: bool,
        is_rejected: bool,
    ) -> bool {
        let published = self.published;
        let blocked = self.blocked();
        let queue = self.queues.get_mut(aggregate).expect("events in flight have a queue");
        if queue.history.failures == 0 {
            queue.history.failing_since = now;
            queue.history.published = published;
            queue.history.published_before_failures = published;
        }
        // Since the last failure.
        let has_taken_others =
            std::mem::replace(&mut queue.history.published, published) < published;
        let is_for_all = !has_taken_others && blocked > 1;
        // It is unknown which event of a batch is the bad one.
        if !is_alone {
            return false;
        }
        queue.history.rejections += u32::from(has_arrived && (is_rejected || !is_for_all));
        let rejections = queue.history.rejections;
        let failing_for = now.since(queue.history.failing_since);
        match self.give_up {
            None => false,
            Some(GiveUp::Time(limit)) => failing_for >= limit,
            Some(GiveUp::Attempts(max)) if !has_arrived || rejections < max => false,
            Some(GiveUp::Attempts(_)) => is_rejected || (failing_for >= OUTAGE && !is_for_all),
        }
    }

    /// Makes the events due that have failed only since the last but one published event. The
    /// others have failed while the receiver worked. If they lost their pauses, their failures in a
    /// row would look like the next outage.
    fn retry_after_outage(&mut self, now: Time) {
        let retries = std::mem::take(&mut self.retries);
        for (due, aggregate) in retries {
            let is_from_outage =
                self.queues[&aggregate].history.published_before_failures + 1 == self.published;
            self.retries.insert((if is_from_outage { now } else { due }, aggregate));
        }
    }

    /// Reports that the table no longer contains these events. Returns whether further events can
    /// be read now.
    pub fn on_removed(&mut self, removals: &[Removal]) -> bool {
        let busy = self.queues.len();
        for Removal { event, .. } in removals {
            let Some(queue) = self.queues.get_mut(&event.aggregate) else { continue };
            queue.unremoved -= 1;
            if queue.unremoved == 0 && queue.events.is_empty() {
                self.queues.remove(&event.aggregate);
            }
        }
        self.queues.len() < busy
    }
}

#[cfg(test)]
mod tests;
