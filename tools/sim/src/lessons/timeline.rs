//! The virtual time of a lesson: the events to come, and the lines that describe the past ones.

use std::collections::BTreeMap;

/// The result of one seed.
pub struct Run {
    pub lines: Vec<String>,
    /// How the run violates the guarantee of its lesson.
    pub violation: Option<String>,
}

pub struct Timeline<E> {
    now_ms: u64,
    /// Events of the same moment happen in the order in which they were scheduled.
    events: BTreeMap<(u64, u64), E>,
    scheduled: u64,
    lines: Vec<String>,
}

impl<E> Timeline<E> {
    /// A protocol that has not ended by now never will. The checker then sees what is unfinished.
    const END_MS: u64 = 10_000;

    pub fn new() -> Self {
        Timeline { now_ms: 0, events: BTreeMap::new(), scheduled: 0, lines: Vec::new() }
    }

    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    pub fn schedule(&mut self, delay_ms: u64, event: E) {
        self.scheduled += 1;
        self.events.insert((self.now_ms + delay_ms, self.scheduled), event);
    }

    /// Advances the time to the next event.
    pub fn advance(&mut self) -> Option<E> {
        let ((at_ms, _), event) = self.events.pop_first()?;
        self.now_ms = at_ms;
        (at_ms < Self::END_MS).then_some(event)
    }

    pub fn note(&mut self, who: &str, what: &str) {
        self.lines.push(format!("{:>5} ms  {who:<13}{what}", self.now_ms));
    }

    pub fn finish(self, violation: Option<String>) -> Run {
        Run { lines: self.lines, violation }
    }
}
