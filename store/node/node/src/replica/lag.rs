//! Notices that updates take long to become stable, because a replica is away or far behind.
//!
//! **Problem:** spilling tombstones and expired values bounds their memory, but then writes must
//! read rows. **Idea:** usually they are gone within a second. So a replica spills only while one
//! of its versions, or its clock, is much further ahead of what is stable.
//!
//! **Invariant:** the result of merging does not depend on this decision.

use quorate_types::{Time, VersionVector, bug};
use std::time::Duration;

/// While all replicas keep up, an update is stable within this time.
const LAG_MAX: Duration = Duration::from_secs(2);
/// A replica without other reasons to write its rows spills at most this often.
const SPILL_INTERVAL: Duration = Duration::from_millis(100);

pub struct Lag {
    /// The updates that the replica had at `since`.
    version: VersionVector,
    since: Time,
    /// The time of the last report of stable updates. It stands still while a replica is away.
    stable_unix_ms: i64,
    spill_at: Time,
}

impl Lag {
    pub fn new(now: Time, version: VersionVector) -> Lag {
        Lag { version, since: now, stable_unix_ms: i64::MIN, spill_at: now }
    }

    /// The updates in `stable` are stable, and all clocks have passed the time `behind` ago. The
    /// replica has `version`.
    pub fn on_stable(
        &mut self,
        now: Time,
        stable: &VersionVector,
        behind: Duration,
        version: &VersionVector,
    ) {
        // Updates that the replica has dropped with its data may never become stable.
        self.version.intersect(version);

        if stable.includes(&self.version) && behind < LAG_MAX {
            self.version.clone_from(version);
            self.since = now;
        }
    }

    /// Whether all replicas have responded since the last call, which had an earlier `unix_ms`.
    pub fn has_advanced_to(&mut self, unix_ms: i64) -> bool {
        std::mem::replace(&mut self.stable_unix_ms, unix_ms) != unix_ms
    }

    /// Whether the replica should spill after it has written its rows.
    pub fn is_long(&self, now: Time) -> bool {
        bug!(TOMBSTONES_STAY_IN_MEMORY, return false);
        now.since(self.since) >= LAG_MAX
    }

    /// Whether it should also write its rows in order to spill.
    pub fn is_spill_due(&self, now: Time) -> bool {
        self.is_long(now) && now >= self.spill_at
    }

    pub fn on_spilled(&mut self, now: Time) {
        self.spill_at = now + SPILL_INTERVAL;
    }
}
