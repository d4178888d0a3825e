//! A database with slow transactions, a receiver that loses responses, and relays that crash.

use super::{
    Aggregate, EVENTS_MAX, Event, Format, GiveUp, Outcome, Parked, RETRIES_MAX, Removal, Schedule,
    UNPARKED_PER_SECOND, Unparked,
};
use quorate_testkit::seeds;
use quorate_types::{Rng, Time};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const AGGREGATES: usize = 3;
const EVENTS: i64 = 40;

/// How the table is read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Reader {
    /// All visible events.
    Visible,
    /// The events after the last one that was read, as many pollers do.
    AfterLast,
}

struct World {
    rng: Rng,
    now: Time,
    reader: Reader,
    last_seq: i64,
    /// The committed rows, and those of the transaction that holds the lock of an aggregate.
    table: BTreeMap<i64, Event>,
    open: [Vec<Event>; AGGREGATES],
    versions: [i64; AGGREGATES],
    last_read: i64,
    schedule: Schedule,
    /// Requests in flight; those of a relay that has crashed have no schedule anymore.
    sent: Vec<(Vec<Arc<Event>>, bool)>,
    removals: Vec<Removal>,
    parked: Vec<Parked>,
    received: [Vec<i64>; AGGREGATES],
}

/// Half of these schedules park an aggregate as soon as two are blocked.
fn random_schedule(seed: u64) -> Schedule {
    let retries_max = if seed.is_multiple_of(2) { 1 } else { RETRIES_MAX };
    Schedule { retries_max, ..Schedule::new(2, 1 + seed as usize % 3, None, seed) }
}

/// Returns the parked aggregates that are due to the schedule, as the database does.
fn unpark(
    schedule: &mut Schedule,
    parked: &mut Vec<Parked>,
    table: &BTreeMap<i64, Event>,
    now: Time,
) {
    let limit = schedule.take_unpark_limit(now);
    let due = parked.extract_if(.., |parked| parked.due <= now).take(limit);
    let events = due.map(|parked| (table[&parked.seq].clone(), parked.history)).collect();
    let left_since = parked.iter().map(|parked| parked.history.since).min();
    schedule.on_unparked(now, Unparked { events, left: parked.len(), left_since });
}

impl World {
    fn new(seed: u64, reader: Reader) -> World {
        World {
            rng: Rng::new(seed),
            now: Time::default(),
            reader,
            last_seq: 0,
            table: BTreeMap::new(),
            open: Default::default(),
            versions: [0; AGGREGATES],
            last_read: 0,
            schedule: random_schedule(seed),
            sent: Vec::new(),
            removals: Vec::new(),
            parked: Vec::new(),
            received: Default::default(),
        }
    }

    fn pick(&mut self, bound: usize) -> usize {
        usize::try_from(self.rng.below(bound as u64)).expect("it is small")
    }

    fn insert(&mut self) {
        let at = self.pick(AGGREGATES);
        self.last_seq += 1;
        self.versions[at] += 1;
        self.open[at].push(Event {
            seq: self.last_seq,
            id: self.versions[at].to_string(),
            aggregate: Aggregate { kind: "order".to_owned(), id: at.to_string() },
            kind: String::new(),
            payload: None,
            format: Format::Json,
            traceparent: None,
            headers: Vec::new(),
        });
    }

    fn commit(&mut self, at: usize) {
        let rows = std::mem::take(&mut self.open[at]);
        self.table.extend(rows.into_iter().map(|event| (event.seq, event)));
    }

    /// Removes what was published, and reads more.
    fn exchange(&mut self) {
        let removals = std::mem::take(&mut self.removals);
        removals.iter().for_each(|removal| drop(self.table.remove(&removal.event.seq)));
        self.parked.extend(self.schedule.take_parked());
        let parked = self.parked.iter().map(|parked| &parked.aggregate);
        let busy: Vec<_> = self.schedule.busy().chain(parked).cloned().collect();
        let limit = self.pick(5);
        let is_read = |event: &&Event| match self.reader {
            Reader::Visible => !busy.contains(&event.aggregate),
            Reader::AfterLast => busy.is_empty() && event.seq > self.last_read,
        };
        let read: Vec<_> = self.table.values().filter(is_read).take(limit).cloned().collect();
        self.last_read = read.last().map_or(self.last_read, |event| event.seq);
        self.schedule.on_removed(&removals);
        self.schedule.add(self.now, read);
        unpark(&mut self.schedule, &mut self.parked, &self.table, self.now);
    }

    /// A request arrives at the receiver, and its response may be lost.
    fn receive(&mut self, at: usize) {
        let (batch, is_current) = self.sent.swap_remove(at);
        for event in &batch {
            let aggregate: usize = event.aggregate.id.parse().expect("a number");
            let version: i64 = event.id.parse().expect("a number");
            let received = &mut self.received[aggregate];
            // The inbox of the receiver.
            if !received.contains(&version) {
                received.push(version);
            }
        }
        if is_current {
            let lost = Outcome::Unavailable { reason: String::new(), retry_after: None };
            let outcome = if self.rng.chance(1, 4) { lost } else { Outcome::Published };
            self.removals.extend(self.schedule.on_outcome(self.now, &batch, outcome));
        }
    }

    fn crash(&mut self) {
        let seed = self.rng.next_u64();
        self.schedule = random_schedule(seed);
        self.parked.clear();
        self.removals.clear();
        self.sent.iter_mut().for_each(|(_, is_current)| *is_current = false);
    }

    fn step(&mut self) {
        match self.rng.below(20) {
            0..4 if self.last_seq < EVENTS => self.insert(),
            4..7 => {
                let at = self.pick(AGGREGATES);
                self.commit(at);
            }
            7..11 => self.exchange(),
            11 if self.rng.chance(1, 10) => self.crash(),
            12..15 if !self.sent.is_empty() => {
                let at = self.pick(self.sent.len());
                self.receive(at);
            }
            15 => self.now = self.now + Duration::from_secs(60),
            _ => {
                let batch = self.schedule.next_batch(self.now);
                self.sent.extend((!batch.is_empty()).then_some((batch, true)));
            }
        }
    }

    /// Whether every event arrived, in the order of its aggregate.
    fn run(mut self) -> bool {
        for _ in 0..600 {
            self.step();
        }
        (0..AGGREGATES).for_each(|at| self.commit(at));
        for _ in 0..2_000 {
            self.step();
        }
        self.received
            .iter()
            .zip(self.versions)
            .all(|(received, last)| received.iter().copied().eq(1..=last))
    }
}

#[test]
fn every_event_arrives_in_order() {
    for seed in seeds(500) {
        assert!(World::new(seed, Reader::Visible).run(), "seed {seed}");
    }
}

#[test]
fn a_reader_that_remembers_the_last_event_loses_some() {
    let failures = (0..100).filter(|seed| !World::new(*seed, Reader::AfterLast).run()).count();
    assert!(failures > 50, "only {failures} of 100 runs noticed it");
}

fn event(seq: i64, aggregate: &str) -> Event {
    let aggregate = Aggregate { kind: "order".to_owned(), id: aggregate.to_owned() };
    Event {
        seq,
        id: seq.to_string(),
        aggregate,
        kind: String::new(),
        payload: None,
        format: Format::Json,
        traceparent: None,
        headers: Vec::new(),
    }
}

#[test]
fn a_rejected_event_holds_up_only_its_aggregate() {
    let now = Time::default();
    let rejected = || Outcome::Rejected { reason: "bad".to_owned() };
    let mut schedule = Schedule::new(8, 10, Some(GiveUp::Attempts(2)), 1);
    schedule.add(now, vec![event(1, "a"), event(2, "a"), event(3, "b")]);
    let first = schedule.next_batch(now);
    let second = schedule.next_batch(now);
    assert_eq!((first.len(), second.len()), (2, 1));
    assert_eq!(schedule.on_outcome(now, &first, rejected()), []);
    assert_eq!(schedule.on_outcome(now, &second, Outcome::Published).len(), 1);
    assert_eq!((schedule.next_batch(now).len(), schedule.blocked()), (0, 1));
    // From now on, the events of this aggregate are sent one by one.
    for is_dead in [false, true] {
        let later = schedule.next_deadline().expect("a waits");
        let again = schedule.next_batch(later);
        assert_eq!((again.len(), again[0].seq), (1, 1));
        let removals = schedule.on_outcome(later, &again, rejected());
        assert_eq!(
            removals.first().and_then(|removal| removal.reason.as_deref()),
            is_dead.then_some("bad")
        );
        schedule.on_removed(&removals);
    }
    assert!(
        schedule.busy().all(|aggregate| aggregate.id == "b"),
        "the rest of a can be read again"
    );
}

#[test]
fn everything_is_retried_when_an_outage_ends() {
    let now = Time::default();
    let away = || Outcome::Unavailable { reason: String::new(), retry_after: None };
    // Retries may use half of these requests.
    let mut schedule = Schedule::new(40, 1, None, 1);
    schedule.add(now, (0..20).map(|seq| event(seq, &seq.to_string())).collect());
    let due = |schedule: &mut Schedule| {
        let next = || Some(schedule.next_batch(now)).filter(|batch| !batch.is_empty());
        std::iter::from_fn(next).collect::<Vec<_>>()
    };
    let sent = due(&mut schedule);
    let (last, others) = sent.split_last().expect("20 events");
    for batch in others {
        schedule.on_outcome(now, batch, away());
    }
    assert!(due(&mut schedule).is_empty());
    schedule.on_outcome(now, last, Outcome::Published);
    assert_eq!(due(&mut schedule).len(), 19);
}

/// What the receiver does.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Receiver {
    /// It fails for one event.
    Works,
    /// It fails for all.
    Fails,
    IsAway,
}

/// Sends an event that the receiver does not accept, and one of another aggregate per second if
/// there are `others`. Returns how many became dead letters in this time.
fn dead_letters(seconds: u64, give_up: GiveUp, receiver: Receiver, others: bool) -> usize {
    let mut schedule = Schedule::new(2, 1, Some(give_up), 1);
    schedule.add(Time::default(), vec![event(0, "bad")]);
    let mut dead = 0;
    for second in 1..=seconds {
        let now = Time::from_millis(second * 1_000);
        if others {
            schedule.add(now, vec![event(second as i64, &format!("good {second}"))]);
        }
        loop {
            let batch = schedule.next_batch(now);
            let Some(first) = batch.first() else { break };
            let outcome = match receiver {
                Receiver::Works if first.aggregate.id != "bad" => Outcome::Published,
                Receiver::IsAway => Outcome::Unreached { reason: "connection refused".to_owned() },
                _ => Outcome::Unavailable { reason: "500".to_owned(), retry_after: None },
            };
            let removals = schedule.on_outcome(now, &batch, outcome);
            dead += removals.iter().filter(|removal| removal.reason.is_some()).count();
            schedule.on_removed(&removals);
        }
    }
    dead
}

#[test]
fn an_event_that_breaks_its_receiver_becomes_a_dead_letter() {
    let attempts = GiveUp::Attempts(3);
    assert_eq!(dead_letters(50, attempts, Receiver::Works, true), 0, "this may be a short outage");
    assert_eq!(dead_letters(200, attempts, Receiver::Works, true), 1);
    assert_eq!(dead_letters(200, attempts, Receiver::Fails, false), 1, "there is no other event");
    assert_eq!(
        dead_letters(200, attempts, Receiver::Fails, true),
        0,
        "the receiver is down for all"
    );
    assert_eq!(
        dead_letters(200, attempts, Receiver::IsAway, false),
        0,
        "the event is not to blame"
    );
}

#[test]
fn an_event_can_be_given_up_after_a_time() {
    let time = GiveUp::Time(Duration::from_secs(100));
    assert_eq!(dead_letters(90, time, Receiver::IsAway, false), 0);
    assert_eq!(dead_letters(200, time, Receiver::IsAway, false), 1);
    assert_eq!(dead_letters(90, time, Receiver::Works, true), 0);
    assert_eq!(dead_letters(200, time, Receiver::Works, true), 1);
}

#[test]
fn the_age_of_the_oldest_event_is_known() {
    let now = Time::from_millis(1_000);
    let later = Time::from_millis(9_000);
    let mut schedule = Schedule::new(2, 1, None, 1);
    assert_eq!(schedule.oldest(later), Duration::ZERO);
    schedule.add(now, vec![event(1, "a")]);
    schedule.add(later, vec![event(2, "b")]);
    assert_eq!(schedule.oldest(later), Duration::from_secs(8));
    let batch = schedule.next_batch(later);
    schedule.on_outcome(later, &batch, Outcome::Published);
    assert_eq!(schedule.oldest(later), Duration::ZERO);
}

/// Sends a good event every 100 ms for five minutes, beside 300 bad ones whose requests take
/// `bad_ms`. Returns the longest wait of a good event in the last four minutes, and the number of
/// requests for bad ones.
fn good_events_beside_bad_ones(bad_ms: u64) -> (Duration, u64) {
    let mut schedule = Schedule::new(16, 1, None, 1);
    schedule
        .add(Time::default(), (0..300).map(|number| event(-1, &format!("bad {number}"))).collect());
    let mut in_flight: Vec<(u64, Vec<Arc<Event>>)> = Vec::new();
    let mut longest_wait_ms = 0;
    let mut bad_requests = 0;
    for now_ms in (0..300_000).step_by(10) {
        let now = Time::from_millis(now_ms);
        if now_ms % 100 == 0 {
            schedule.add(now, vec![event(now_ms.cast_signed(), &format!("good {now_ms}"))]);
        }
        for (_, batch) in in_flight.extract_if(.., |(ends_ms, _)| *ends_ms <= now_ms) {
            let failure = Outcome::Unavailable { reason: "500".to_owned(), retry_after: None };
            let outcome = if batch[0].seq < 0 { failure } else { Outcome::Published };
            let removals = schedule.on_outcome(now, &batch, outcome);
            schedule.on_removed(&removals);
        }
        for batch in std::iter::repeat_with(|| schedule.next_batch(now))
            .take_while(|batch| !batch.is_empty())
        {
            let added_ms = u64::try_from(batch[0].seq).ok();
            bad_requests += u64::from(added_ms.is_none());
            if let Some(added_ms) = added_ms.filter(|added_ms| *added_ms >= 60_000) {
                longest_wait_ms = longest_wait_ms.max(now_ms - added_ms);
            }
            in_flight.push((now_ms + added_ms.map_or(bad_ms, |_| 10), batch));
        }
    }
    (Duration::from_millis(longest_wait_ms), bad_requests)
}

#[test]
fn bad_events_keep_their_pauses_and_do_not_delay_good_ones() {
    for bad_ms in [10, 1_000] {
        let (longest_wait, bad_requests) = good_events_beside_bad_ones(bad_ms);
        assert_eq!(longest_wait, Duration::ZERO, "{bad_ms}");
        // Nine attempts until the pauses are longest, and then one in 15 to 30 s.
        assert!(bad_requests <= 300 * 30, "{bad_ms}: {bad_requests}");
    }
}

#[test]
fn blocked_aggregates_need_bounded_memory_and_are_retried_at_a_bounded_rate() {
    const BLOCKED: usize = 2 * EVENTS_MAX;
    let table: BTreeMap<_, _> =
        (0..BLOCKED as i64).map(|seq| (seq, event(seq, &seq.to_string()))).collect();
    let mut schedule = Schedule::new(16, 1, None, 1);
    let mut parked = Vec::new();
    let mut unread = table.values().cloned();

    // Reads and sends once. Returns the number of requests.
    let mut round = |schedule: &mut Schedule, now_ms: u64, outcome: &Outcome| {
        let now = Time::from_millis(now_ms);
        parked.extend(schedule.take_parked());
        schedule.add(now, unread.by_ref().take(schedule.capacity()).collect());
        unpark(schedule, &mut parked, &table, now);
        assert!(
            schedule.held <= EVENTS_MAX + RETRIES_MAX && schedule.queues.len() <= schedule.held
        );

        let mut requests = 0;
        while let batch @ [_, ..] = &schedule.next_batch(now)[..] {
            let removals = schedule.on_outcome(now, batch, outcome.clone());
            schedule.on_removed(&removals);
            requests += 1;
        }
        requests
    };

    let down = Outcome::Unreached { reason: String::new() };
    let requests: Vec<usize> =
        (0..12).map(|half| round(&mut schedule, half * 500, &down)).collect();
    assert_eq!((schedule.blocked(), schedule.capacity()), (BLOCKED, EVENTS_MAX));
    assert_eq!(requests[10] + requests[11], UNPARKED_PER_SECOND);
    assert_eq!(schedule.oldest(Time::from_millis(6_000)), Duration::from_secs(6));

    // After the repair, the rest does not wait for the next second.
    let published: usize = (0..10).map(|_| round(&mut schedule, 60_000, &Outcome::Published)).sum();
    assert_eq!((published, schedule.is_empty()), (BLOCKED, true));
}
