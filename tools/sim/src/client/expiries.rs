//! Values with a time to live, and when they can expire.
//!
//! The log contains the time that Redis data depends on. So a value never expires too early,
//! however much wall clocks differ. Only clock drift makes the time uncertain.

use crate::scenario::Scenario;
use quorate_types::Time;
use std::collections::BTreeSet;
use std::time::Duration;

pub(super) struct Expiries {
    /// Whether all clocks run at the speed of simulated time.
    are_clocks_true: bool,
    /// When a value can expire, with its register and the value.
    waiting: BTreeSet<(Time, (u64, u64))>,
}

impl Expiries {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let drifts = scenario.settings.clocks.iter().any(|clock| clock.drift_ppm != 0);
        let is_struck = scenario.faults.iter().any(|fault| fault.kind.moves_clock());
        Expiries { are_clocks_true: !drifts && !is_struck, waiting: BTreeSet::new() }
    }

    /// Adds a value with a time to live.
    pub(super) fn add(&mut self, now: Time, key: u64, value: u64, ttl_ms: u64) {
        let least =
            if self.are_clocks_true { Duration::from_millis(ttl_ms) } else { Duration::ZERO };
        self.waiting.insert((now + least, (key, value)));
    }

    /// Removes and returns a value that can have expired.
    pub(super) fn take_due(&mut self, now: Time) -> Option<(u64, u64)> {
        let (at, written) = *self.waiting.first()?;
        (at <= now).then(|| {
            self.waiting.pop_first();
            written
        })
    }
}
