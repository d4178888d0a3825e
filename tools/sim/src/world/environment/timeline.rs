//! Simulated time: the events that are scheduled, the random decisions that delay them, and the
//! trace of past events.
//!
//! **Invariant:** events happen in order of time, then in order of scheduling.

use crate::trace::{Actor, Event as Happened, EventKind, Trace};
use crate::world::environment::event::{Event, EventQueue, Incarnation, Local};
use crate::world::environment::timing_seed::{TOPICS, TimingSeed, Topic};
use quorate_types::{NodeId, Rng, Time};

pub struct Timeline {
    now: Time,
    queue: EventQueue<Event>,
    timing_seed: TimingSeed,
    /// Number of random decisions so far, by host and topic.
    decisions: Vec<[u64; TOPICS]>,
    trace: Trace,
}

impl Timeline {
    #[must_use]
    pub fn new(timing_seed: TimingSeed, hosts: u64, trace: Trace) -> Timeline {
        let decisions = vec![[0; TOPICS]; hosts as usize];
        Timeline { now: Time(0), queue: EventQueue::default(), timing_seed, decisions, trace }
    }

    #[must_use]
    pub fn now(&self) -> Time {
        self.now
    }

    /// Advances to the next event and returns it, if it is due by `until`. Otherwise advances to
    /// `until`.
    pub fn advance(&mut self, until: Time) -> Option<Event> {
        let Some((at, event)) = self.queue.take(until) else {
            self.now = until;
            return None;
        };
        self.now = self.now.max(at);
        Some(event)
    }

    pub fn schedule(&mut self, delay_ns: u64, event: Event) {
        self.queue.put(Time(self.now.0 + delay_ns), event);
    }

    /// Schedules an event that is void if its node restarts before.
    pub fn schedule_local(&mut self, on: Incarnation, delay_ns: u64, what: Local) {
        self.schedule_local_at(on, Time(self.now.0 + delay_ns), what);
    }

    /// Like [`Self::schedule_local`]. A time in the past means now.
    pub fn schedule_local_at(
        &mut self,
        Incarnation { node, incarnation }: Incarnation,
        at: Time,
        what: Local,
    ) {
        self.queue.put(at.max(self.now), Event::Local { node, incarnation, what });
    }

    /// Drops the scheduled events for which `keep` is false.
    pub fn retain(&mut self, keep: impl Fn(&Event) -> bool) {
        self.queue.retain(keep);
    }

    /// The random generator for the next decision of `id` on `topic`.
    pub fn decide(&mut self, topic: Topic, id: NodeId) -> Rng {
        let count = &mut self.decisions[id.0 as usize - 1][topic as usize];
        *count += 1;
        self.timing_seed.of(topic, id.0, *count)
    }

    /// For decisions that do not depend on earlier ones.
    #[must_use]
    pub fn timing_seed(&self) -> TimingSeed {
        self.timing_seed
    }

    pub fn record(&mut self, actor: Actor, what: EventKind) {
        self.trace.push(Happened { at: self.now, actor, what });
    }

    /// The text for an event. It is empty unless the trace keeps its events.
    pub fn text(&self, description: impl FnOnce() -> String) -> String {
        if self.trace.keeps() { description() } else { String::new() }
    }

    /// Records an event of `id` that is only text.
    pub fn note(&mut self, id: NodeId, description: impl FnOnce() -> String) {
        self.record(Actor::Node(id), EventKind::Note { description: self.text(description) });
    }

    /// For clients, which record their own events.
    pub fn trace(&mut self) -> &mut Trace {
        &mut self.trace
    }

    #[must_use]
    pub fn into_trace(self) -> Trace {
        self.trace
    }
}

#[cfg(test)]
mod tests {
    use super::{Event, NodeId, Time, Timeline, TimingSeed, Topic, Trace};

    #[test]
    fn events_happen_in_order_of_time_and_then_of_scheduling() {
        let mut timeline = Timeline::new(TimingSeed(1), 1, Trace::new(false));
        for (fault, delay_ns) in [7, 3, 7, 20].into_iter().enumerate() {
            timeline.schedule(delay_ns, Event::BeginFault { fault });
        }
        let mut happened = Vec::new();
        while let Some(Event::BeginFault { fault }) = timeline.advance(Time(10)) {
            happened.push((fault, timeline.now().0));
        }
        assert_eq!(happened, [(1, 3), (0, 7), (2, 7)]);
        assert_eq!(timeline.now(), Time(10));
    }

    #[test]
    fn decisions_are_counted_by_host_and_topic() {
        let mut timeline = Timeline::new(TimingSeed(1), 2, Trace::new(false));
        for (topic, id, number) in [
            (Topic::Tick, 1, 1),
            (Topic::Tick, 2, 1),
            (Topic::LocalRead, 1, 1),
            (Topic::Tick, 1, 2),
        ] {
            assert_eq!(
                timeline.decide(topic, NodeId(id)).next_u64(),
                TimingSeed(1).of(topic, id, number).next_u64()
            );
        }
    }
}
