//! Commit wait, on three nodes that never exchange a message.
//!
//! **Problem:** clocks differ, so a later transaction can get a lower timestamp. A read at a
//! timestamp then sees it without the earlier one. **Idea:** a clock returns an interval that
//! contains the true time. A transaction takes its upper end as the timestamp, and ends only once
//! the lower end has passed it. **Assumption:** the error of each clock is within the bound. No
//! node can check this alone.
//!
//! Source: Corbett et al., "Spanner: Google's Globally-Distributed Database" (2012), §3 and §4.1.2.
//! Deviations: the bound is constant, and a delay stands for the replication of a transaction.

use super::timeline::{Run, Timeline};
use quorate_types::Rng;

const NAMES: [&str; 3] = ["A", "B", "C"];
/// TrueTime's ε.
const BOUND_MS: u64 = 7;
/// What a correct clock shows at the start. It keeps the time of a slow clock positive.
const START_MS: u64 = 1_000;
const CLIENTS: usize = 2;
const TRANSACTIONS: usize = 6;

enum Event {
    Begin,
    /// The transaction with this index is replicated, and ends unless it must wait.
    TryToEnd(usize),
    ClockJumps,
}

/// The checker uses the true times, which no node knows.
struct Transaction {
    node: usize,
    timestamp: u64,
    began_ms: u64,
    ended_ms: Option<u64>,
}

struct World {
    timeline: Timeline<Event>,
    rng: Rng,
    /// How far each clock is ahead of the true time.
    errors_ms: [i64; 3],
    transactions: Vec<Transaction>,
    waits: bool,
}

pub fn without_wait(seed: u64) -> Run {
    World { waits: false, ..World::new(seed) }.run()
}

pub fn within_bound(seed: u64) -> Run {
    World::new(seed).run()
}

pub fn beyond_bound(seed: u64) -> Run {
    let mut world = World::new(seed);
    world.timeline.schedule(world.rng.below(5 * BOUND_MS), Event::ClockJumps);
    world.run()
}

impl World {
    fn new(seed: u64) -> World {
        let mut rng = Rng::new(seed);
        let errors_ms = NAMES.map(|_| rng.between(0, 2 * BOUND_MS) as i64 - BOUND_MS as i64);
        World { timeline: Timeline::new(), rng, errors_ms, transactions: Vec::new(), waits: true }
    }

    fn run(mut self) -> Run {
        let [a, b, c] = self.errors_ms;
        self.timeline.note(
            "clocks",
            &format!("errors: A {a:+}, B {b:+}, C {c:+} ms; bound: ±{BOUND_MS} ms"),
        );
        (0..CLIENTS).for_each(|_| self.timeline.schedule(self.rng.below(BOUND_MS), Event::Begin));
        while let Some(event) = self.timeline.advance() {
            match event {
                Event::Begin if self.transactions.len() == TRANSACTIONS => {}
                Event::Begin => self.begin(),
                Event::TryToEnd(index) => self.try_to_end(index),
                Event::ClockJumps => self.jump(),
            }
        }
        self.timeline.finish(check(&self.transactions))
    }

    /// TrueTime's `now()`: the earliest and the latest time that this node considers possible.
    fn interval(&self, node: usize) -> (u64, u64) {
        let clock_ms =
            (START_MS + self.timeline.now_ms()).saturating_add_signed(self.errors_ms[node]);
        (clock_ms - BOUND_MS, clock_ms + BOUND_MS)
    }

    fn begin(&mut self) {
        let node = self.rng.below(NAMES.len() as u64) as usize;
        let (earliest, timestamp) = self.interval(node);
        let index = self.transactions.len();
        self.transactions.push(Transaction {
            node,
            timestamp,
            began_ms: self.timeline.now_ms(),
            ended_ms: None,
        });
        let what = format!(
            "T{index} begins at {earliest}..{timestamp}, and gets the timestamp {timestamp}"
        );
        self.timeline.note(NAMES[node], &what);
        self.timeline.schedule(self.rng.between(1, 4), Event::TryToEnd(index));
    }

    fn try_to_end(&mut self, index: usize) {
        let Transaction { node, timestamp, .. } = self.transactions[index];
        let (earliest, latest) = self.interval(node);
        if self.waits && earliest <= timestamp {
            return self.timeline.schedule(1, Event::TryToEnd(index));
        }
        self.transactions[index].ended_ms = Some(self.timeline.now_ms());
        self.timeline.note(NAMES[node], &format!("T{index} ends at {earliest}..{latest}"));
        // The client begins its next transaction, on any node.
        self.timeline.schedule(self.rng.between(1, 3), Event::Begin);
    }

    fn jump(&mut self) {
        let node = self.rng.below(NAMES.len() as u64) as usize;
        let sign = if self.rng.chance(1, 2) { 1 } else { -1 };
        let error_ms = sign * self.rng.between(BOUND_MS + 1, 5 * BOUND_MS) as i64;
        self.errors_ms[node] = error_ms;
        self.timeline
            .note("clocks", &format!("the error of {} jumps to {error_ms:+} ms", NAMES[node]));
    }
}

/// Checks external consistency: the order of the timestamps agrees with the order in true time.
fn check(transactions: &[Transaction]) -> Option<String> {
    transactions.iter().enumerate().find_map(|(first, earlier)| {
        let Some(ended_ms) = earlier.ended_ms else { return Some(format!("T{first} never ends")) };
        let is_misordered =
            |later: &Transaction| ended_ms < later.began_ms && later.timestamp <= earlier.timestamp;
        let second = transactions.iter().position(is_misordered)?;
        Some(format!("T{second} began after T{first} had ended, but its timestamp is not higher"))
    })
}

#[cfg(test)]
mod tests {
    use super::{Run, beyond_bound, within_bound, without_wait};
    use quorate_testkit::seeds;

    fn misordered(simulate: fn(u64) -> Run) -> usize {
        (0..2_000)
            .filter_map(|seed| simulate(seed).violation)
            .filter(|what| what.ends_with("not higher"))
            .count()
    }

    #[test]
    fn the_wait_orders_transactions_while_the_clocks_keep_their_bound() {
        assert_eq!(seeds(2_000).find(|seed| within_bound(*seed).violation.is_some()), None);
        assert!(misordered(without_wait) > 200, "the same clocks need the wait");
    }

    #[test]
    fn a_clock_beyond_its_bound_breaks_the_order() {
        assert!(misordered(beyond_bound) > 200);
    }
}
