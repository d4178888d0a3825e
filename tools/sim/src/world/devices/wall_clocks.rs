//! The wall clocks of the hosts. In runs with leaderless keyspaces or a wrong clock, the members
//! compare them, as in the driver. They use the time that most clocks show, so some clocks can be
//! very wrong.

use crate::scenario::RedisSettings;
use crate::world::MS;
use crate::world::environment::Environment;
use crate::world::environment::timing_seed::Topic;
use quorate_redis_data::UnixMs;
use quorate_types::{NodeId, Time};

/// The wall-clock time at the start of a run: a day in 2023.
const BEGINNING_MS: i64 = 1_700_000_000_000;
/// Maximum skew of a clock that is right.
const SKEW_MAX_MS: u64 = 50;
/// The skew of a wrong clock, in either direction.
const WRONG_MS: (u64, u64) = (2_000, 10_000);
/// The error that is left after a node has corrected its clock: the longest round trip that counts.
pub const CORRECTED_ERROR_MS: i64 = 1_010;

pub struct WallClock {
    /// How far it is ahead of simulated time without faults.
    skew_ms: i64,
    ahead_ms: i64,
}

impl WallClock {
    #[must_use]
    pub fn new(id: NodeId, env: &Environment) -> WallClock {
        let skew_ms = skew_ms(id, env);
        WallClock { skew_ms, ahead_ms: skew_ms }
    }

    /// The time that it shows.
    #[must_use]
    pub fn unix(&self, now: Time) -> UnixMs {
        UnixMs(true_unix_ms(now) + self.ahead_ms)
    }

    /// The time of a controller, in seconds. It is inexact, but a wrong clock is corrected.
    #[must_use]
    pub fn unix_s(&self, now: Time) -> u64 {
        let is_wrong = self.skew_ms.abs() >= RedisSettings::WRONG_CLOCK_MS;
        let unix_ms = self.unix(now).0 - if is_wrong { self.skew_ms } else { 0 };
        u64::try_from(unix_ms / 1000).unwrap_or_default()
    }

    #[must_use]
    pub fn ahead_ms(&self) -> i64 {
        self.ahead_ms
    }

    #[must_use]
    pub fn is_right(&self) -> bool {
        self.ahead_ms.unsigned_abs() <= SKEW_MAX_MS
    }

    pub fn jump(&mut self, by_ms: i64) {
        self.ahead_ms = self.ahead_ms.saturating_add(by_ms);
    }

    /// Undoes all jumps.
    pub fn heal(&mut self) {
        self.ahead_ms = self.skew_ms;
    }
}

#[must_use]
pub fn true_unix_ms(now: Time) -> i64 {
    BEGINNING_MS + i64::try_from(now.0 / MS).unwrap_or(i64::MAX)
}

/// How far a node's wall clock is ahead without faults.
fn skew_ms(id: NodeId, env: &Environment) -> i64 {
    if let Some(redis) = &env.scenario.redis {
        return redis.skew_ms(id.0);
    }
    if !env.checks.has_shards() {
        return 0;
    }
    let mut rng = env.timeline.timing_seed().of(Topic::WallClock, id.0, 0);
    let skew_ms = rng.below(SKEW_MAX_MS) as i64;
    if !has_wrong_clock(id, env) {
        return skew_ms;
    }
    let wrong_ms = rng.between(WRONG_MS.0, WRONG_MS.1) as i64;
    if rng.chance(1, 2) { wrong_ms } else { -wrong_ms }
}

/// Whether the clock of `id` is among the wrong ones: up to a minority of the initial members.
fn has_wrong_clock(id: NodeId, env: &Environment) -> bool {
    let nodes = env.scenario.nodes;
    let mut rng = env.timeline.timing_seed().of(Topic::WallClock, 0, 0);
    let first = rng.below(nodes);
    let count = rng.below(nodes.div_ceil(2));
    id.0 <= nodes && (id.0 + nodes - 1 - first) % nodes < count
}
