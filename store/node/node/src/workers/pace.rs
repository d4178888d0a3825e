//! Tells short links from long ones, by how long work takes.

use crate::messages::worker::ROUND_MAX;
use quorate_types::Time;

/// Measures whether the work of one group is quick enough to wait for.
#[derive(Default)]
pub(crate) struct Pace {
    /// The number of the work that is being measured, and its start.
    timed: Option<(u64, Time)>,
    was_quick: bool,
}

impl Pace {
    pub fn is_quick(&self, now: Time) -> bool {
        self.was_quick && self.timed.is_none_or(|(_, begun_at)| now < begun_at + ROUND_MAX)
    }

    pub fn on_begun(&mut self, now: Time, number: u64) {
        self.timed.get_or_insert((number, now));
    }

    /// All work up to this number is done.
    pub fn on_done(&mut self, now: Time, done: u64) {
        if let Some((_, begun_at)) = self.timed.take_if(|(number, _)| *number <= done) {
            self.was_quick = now < begun_at + ROUND_MAX;
        }
    }
}
