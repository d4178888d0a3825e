//! How stale the data of a replica is.
//!
//! **Problem:** a replica cannot know from its own data how much is missing.
//!
//! **Idea:** from time to time, it requests a read index. After it has applied the log up to this
//! index, it has everything that was acknowledged before the request.
//!
//! **Invariant:** staleness is measured from the request, not from its response.

use quorate_types::{Time, bug};
use std::time::Duration;

/// The staleness of a replica. Unknown by default.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Staleness {
    /// The replica has everything that was acknowledged before this time.
    complete_until: Option<Time>,
}

impl Staleness {
    /// Creates it from the result of [`Staleness::complete_until`].
    #[must_use]
    pub fn of(complete_until: Option<Time>) -> Self {
        Staleness { complete_until }
    }

    /// The replica has everything that was acknowledged before this time. `None` if this is
    /// unknown.
    #[must_use]
    pub fn complete_until(self) -> Option<Time> {
        self.complete_until
    }

    /// Whether the staleness is less than `max`. Always false for 0.
    #[must_use]
    pub fn is_within(self, now: Time, max: Duration) -> bool {
        self.complete_until.is_some_and(|until| now.since(until) < max)
    }

    /// Whether a read with the maximum staleness `max` can be served without the node. Otherwise,
    /// it goes to the node, which then renews the confirmation in time.
    #[must_use]
    pub fn is_fresh(self, now: Time, max: Duration) -> bool {
        self.is_within(now, max / 2)
    }

    /// The log is applied up to the read index that was requested at `requested_at`.
    pub fn on_proved(&mut self, now: Time, mut requested_at: Time) {
        bug!(STALENESS_UNDERESTIMATED, requested_at = now);
        self.complete_until = self.complete_until.max(Some(requested_at));
    }
}
