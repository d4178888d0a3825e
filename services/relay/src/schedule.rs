//! Decides which event is sent next.
//!
//! **Idea.** Each aggregate has a lane. Only the first batch of a lane is in flight, so the order is kept, and a
//! failing event holds up no other aggregate. After a failure, events are sent one by one. A lane exists until the
//! table no longer contains its published events. Until then, no further events of this aggregate are read.
//! Retries keep their pauses, and leave half of the requests in flight to first attempts.
//!
//! **Invariant.** An event is sent only after all earlier ones of its aggregate were published, or moved to the dead
//! letters.

use quorate_resilience::Backoff;
use quorate_types::{Rng, Time};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// How many events are held in memory.
const EVENTS_MAX: usize = 2_000;
/// After this many failures in a row, their events are tried again as soon as one event was published.
const OUTAGE_FAILURES: u32 = 16;
/// An event whose receiver fails is given up no earlier than this. A short outage may spare other events.
const OUTAGE: Duration = Duration::from_secs(60);
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(30) };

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
    /// There was no connection or no login, so the event is not to blame.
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

/// When to give up an event, so that the later ones of its aggregate can be sent. It becomes a dead letter.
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

#[derive(Default, Debug)]
struct Lane {
    /// When its oldest event was read.
    since: Time,
    /// The first ones are in flight, or wait for their next attempt.
    events: VecDeque<Arc<Event>>,
    failures: u32,
    /// When the failures began.
    failing_since: Time,
    /// How often the receiver got the first event alone, and did not accept it.
    rejections: u32,
    /// How many events had been published at the last failure.
    published: u64,
    /// How many events had been published at the first failure.
    published_before_failures: u64,
    /// Published events that the table still contains.
    unremoved: usize,
}

/// Schedules events, in order within each aggregate.
#[derive(Debug)]
pub struct Schedule {
    lanes: BTreeMap<Arc<Aggregate>, Lane>,
    /// The lanes whose next request is a first attempt.
    due: BTreeSet<(Time, Arc<Aggregate>)>,
    /// The lanes whose last request has failed.
    retries: BTreeSet<(Time, Arc<Aggregate>)>,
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
    pub fn new(concurrency: usize, batch_max: usize, give_up: Option<GiveUp>, seed: u64) -> Schedule {
        Schedule {
            lanes: BTreeMap::new(),
            due: BTreeSet::new(),
            retries: BTreeSet::new(),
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

    /// The aggregates whose events must not be read now.
    pub fn busy(&self) -> impl Iterator<Item = &Aggregate> {
        self.lanes.keys().map(|aggregate| &**aggregate)
    }

    /// How many aggregates wait because their first event cannot be published.
    #[must_use]
    pub fn blocked(&self) -> usize {
        self.lanes.values().filter(|lane| lane.failures > 0).count()
    }

    /// How long the oldest unpublished event has waited since it was read.
    #[must_use]
    pub fn oldest(&self, now: Time) -> Duration {
        let waiting = self.lanes.values().filter(|lane| !lane.events.is_empty());
        waiting.map(|lane| now.since(lane.since)).max().unwrap_or_default()
    }

    /// Adds events in the order in which they were read. None of their aggregates was busy when the read began.
    pub fn add(&mut self, now: Time, events: Vec<Event>) {
        for event in events {
            let aggregate = Arc::new(event.aggregate.clone());
            let lane =
                self.lanes.entry(aggregate.clone()).or_insert_with(|| Lane { since: now, ..Lane::default() });
            assert_eq!(lane.unremoved, 0, "{aggregate:?} was read while it was busy");
            if lane.events.is_empty() {
                self.due.insert((now, aggregate));
            }
            lane.events.push_back(Arc::new(event));
            self.held += 1;
        }
    }

    /// The next events to send, all of one aggregate. Empty if none is due.
    pub fn next_batch(&mut self, now: Time) -> Vec<Arc<Event>> {
        let Some(next) = self.next_lane().filter(|(due, _)| *due <= now).cloned() else { return Vec::new() };
        let lane = self.lanes.get(&next.1).expect("what is due has a lane");
        let is_retry = lane.failures > 0;
        let queue = if is_retry { &mut self.retries } else { &mut self.due };
        assert!(queue.remove(&next), "the failures of a lane decide its queue");
        self.sending += 1;
        self.retrying += usize::from(is_retry);
        let len = if is_retry { 1 } else { self.batch_max };
        lane.events.iter().take(len).cloned().collect()
    }

    /// When [`Schedule::next_batch`] has events again, unless some come back before.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        self.next_lane().map(|(due, _)| *due)
    }

    /// The lane that is due first, among those for which another request may be in flight.
    fn next_lane(&self) -> Option<&(Time, Arc<Aggregate>)> {
        let retry = self.retries.first().filter(|_| self.retrying < self.concurrency.div_ceil(2));
        self.due.first().into_iter().chain(retry).min().filter(|_| self.sending < self.concurrency)
    }

    /// Reports what became of a batch. Returns the events that must leave the table.
    pub fn on_outcome(&mut self, now: Time, batch: &[Arc<Event>], outcome: Outcome) -> Vec<Removal> {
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
        let is_dead =
            failure.is_some() && self.is_given_up(now, &aggregate, is_alone, has_arrived, is_rejected);
        let pause = (failure.is_some() && !is_dead).then(|| requested_pause.unwrap_or_default());
        let reason = failure.filter(|_| is_dead);
        let lane = self.lanes.get_mut(&aggregate).expect("events on their way have a lane");
        self.retrying -= usize::from(lane.failures > 0);
        if let Some(pause) = pause {
            lane.failures = lane.failures.saturating_add(1);
            let pause = BACKOFF.pause(lane.failures, &mut self.rng).max(pause);
            self.retries.insert((now + pause, aggregate));
            self.failures = self.failures.saturating_add(1);
            if self.is_reread {
                // Leave the memory to other aggregates.
                self.held -= lane.events.len() - 1;
                lane.events.truncate(1);
            }
            return Vec::new();
        }
        lane.events.drain(..batch.len());
        self.held -= batch.len();
        lane.unremoved += batch.len();
        lane.failures = 0;
        lane.rejections = 0;
        self.published += u64::from(reason.is_none());
        if !lane.events.is_empty() {
            self.due.insert((now, aggregate));
        }
        if reason.is_none() && std::mem::take(&mut self.failures) >= OUTAGE_FAILURES {
            self.retry_after_outage(now);
        }
        batch.iter().map(|event| Removal { event: event.clone(), reason: reason.clone() }).collect()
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
        let lane = self.lanes.get_mut(aggregate).expect("events on their way have a lane");
        if lane.failures == 0 {
            lane.failing_since = now;
            lane.published = published;
            lane.published_before_failures = published;
        }
        // Since the last failure.
        let has_taken_others = std::mem::replace(&mut lane.published, published) < published;
        let is_for_all = !has_taken_others && blocked > 1;
        // It is unknown which event of a batch is the bad one.
        if !is_alone {
            return false;
        }
        lane.rejections += u32::from(has_arrived && (is_rejected || !is_for_all));
        let rejections = lane.rejections;
        let failing_for = now.since(lane.failing_since);
        match self.give_up {
            None => false,
            Some(GiveUp::Time(limit)) => failing_for >= limit,
            Some(GiveUp::Attempts(max)) if !has_arrived || rejections < max => false,
            Some(GiveUp::Attempts(_)) => is_rejected || (failing_for >= OUTAGE && !is_for_all),
        }
    }

    /// Makes the events due that have failed only since the last but one published event. The others have failed while
    /// the receiver worked. If they lost their pauses, their failures in a row would look like the next outage.
    fn retry_after_outage(&mut self, now: Time) {
        let retries = std::mem::take(&mut self.retries);
        for (due, aggregate) in retries {
            let is_from_outage = self.lanes[&aggregate].published_before_failures + 1 == self.published;
            self.retries.insert((if is_from_outage { now } else { due }, aggregate));
        }
    }

    /// Reports that the table no longer contains these events. Returns whether further events can be read now.
    pub fn on_removed(&mut self, removals: &[Removal]) -> bool {
        let busy = self.lanes.len();
        for Removal { event, .. } in removals {
            let Some(lane) = self.lanes.get_mut(&event.aggregate) else { continue };
            lane.unremoved -= 1;
            if lane.unremoved == 0 && lane.events.is_empty() {
                self.lanes.remove(&event.aggregate);
            }
        }
        self.lanes.len() < busy
    }
}

#[cfg(test)]
mod tests;
