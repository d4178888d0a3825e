//! How recently, or how often, keys were used. Eviction policies compare this.
//!
//! Each replica records its own uses, and reads count too. So this is not part of the state, and is
//! lost with the node. As in Redis, it takes a few bytes per key: either the time of the last use,
//! or a counter that grows with the logarithm of the number of uses and decreases with time.

use quorate_types::Rng;
use std::cell::Cell;

/// The time of a last use is counted in units of 2^6 ms, which last for eight years.
const TICK_SHIFT: u32 = 6;
const MINUTE_MS: i64 = 60_000;
/// The counter of a new key, so that it is not evicted at once.
const FREQUENCY_NEW: u8 = 5;
/// How much less probable each step of the counter is than the one before.
const FREQUENCY_FACTOR: u64 = 10;

/// When a key was last used, or how often. 0 if it was not used since the node started.
#[derive(Clone, Default, Debug)]
pub(crate) struct Usage(Cell<u32>);

/// The statistic that a use updates.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum Measure {
    #[default]
    Time,
    Frequency,
}

/// How many keys commands that only read have found, how many were missing, and how many have
/// expired.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Lookups {
    pub hits: u64,
    pub misses: u64,
    pub expired: u64,
}

/// Records uses at the current time.
#[derive(Clone, Default, Debug)]
pub(crate) struct Uses {
    pub(crate) measure: Measure,
    /// The first known time, and the current one, in milliseconds since 1970.
    since_ms: Cell<Option<i64>>,
    now_ms: Cell<i64>,
    seed: Cell<u64>,
    lookups: Cell<Lookups>,
    /// Set while a command runs whose reads are no uses.
    ignores_reads: Cell<bool>,
}

fn ticks(at_ms: i64) -> u32 {
    (at_ms >> TICK_SHIFT) as u32
}

fn minutes(at_ms: i64) -> u16 {
    (at_ms / MINUTE_MS) as u16
}

impl Uses {
    /// A copy that has counted no lookups.
    pub(crate) fn continued(&self) -> Uses {
        Uses { lookups: Cell::default(), ..self.clone() }
    }

    /// Everything that follows happens at this time. Random choices depend on `seed`.
    pub(crate) fn begin(&self, now_ms: i64, seed: u64) {
        self.since_ms.set(self.since_ms.get().or(Some(now_ms)));
        self.now_ms.set(now_ms);
        self.seed.set(seed);
    }

    pub(crate) fn count_lookup(&self, is_hit: bool) {
        let Lookups { hits, misses, expired } = self.lookups.get();
        self.lookups.set(Lookups {
            hits: hits + u64::from(is_hit),
            misses: misses + u64::from(!is_hit),
            expired,
        });
    }

    pub(crate) fn count_expired(&self) {
        self.lookups.update(|lookups| Lookups { expired: lookups.expired + 1, ..lookups });
    }

    /// Sets whether reads are no uses. Returns the old setting.
    pub(crate) fn ignore_reads(&self, ignores: bool) -> bool {
        self.ignores_reads.replace(ignores)
    }

    /// The key is read now.
    pub(crate) fn note_read(&self, usage: &Usage) {
        if !self.ignores_reads.get() {
            self.note(usage);
        }
    }

    pub(crate) fn lookups(&self) -> Lookups {
        self.lookups.get()
    }

    pub(crate) fn set_lookups(&self, lookups: Lookups) {
        self.lookups.set(lookups);
    }

    /// The key is used now.
    pub(crate) fn note(&self, usage: &Usage) {
        let now_ms = self.now_ms.get();
        usage.0.set(match self.measure {
            Measure::Time => ticks(now_ms).max(1),
            Measure::Frequency => {
                let counter = self.frequency(usage);
                let mut rng = Rng::new(self.seed.get());
                self.seed.set(rng.next_u64());
                let steps = u64::from(counter.saturating_sub(FREQUENCY_NEW));
                let grows = usage.0.get() > 0 && rng.below(steps * FREQUENCY_FACTOR + 1) == 0;
                u32::from(minutes(now_ms)) << 8
                    | u32::from(counter.saturating_add(u8::from(grows)).max(1))
            }
        });
    }

    /// How long ago the key was used, in milliseconds. A key that was not used since the start
    /// counts as used then.
    pub(crate) fn idle_ms(&self, usage: &Usage) -> u64 {
        let last = match usage.0.get() {
            0 => ticks(self.since_ms.get().unwrap_or(self.now_ms.get())),
            last => last,
        };
        u64::from(ticks(self.now_ms.get()).saturating_sub(last)) << TICK_SHIFT
    }

    /// How long ago the key was used, in seconds.
    pub(crate) fn idle_s(&self, usage: &Usage) -> u64 {
        // A use is recorded up to a tick too early.
        (self.idle_ms(usage) + (1 << TICK_SHIFT)) / 1000
    }

    /// The counter of uses: 255 stands for about a million. It decreases by 1 per minute.
    pub(crate) fn frequency(&self, usage: &Usage) -> u8 {
        let (last, counter) = match usage.0.get() {
            0 => (minutes(self.since_ms.get().unwrap_or(self.now_ms.get())), FREQUENCY_NEW),
            known => ((known >> 8) as u16, known as u8),
        };
        let passed = minutes(self.now_ms.get()).wrapping_sub(last);
        counter.saturating_sub(u8::try_from(passed).unwrap_or(u8::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::{Measure, Usage, Uses};

    const START_MS: i64 = 1_700_000_000_000;

    #[test]
    fn the_idle_time_counts_from_the_last_use() {
        let uses = Uses::default();
        let key = Usage::default();
        uses.begin(START_MS, 0);
        uses.begin(START_MS + 10_000, 0);
        let about = |expect: u64| {
            assert!(uses.idle_ms(&key).abs_diff(expect) <= 64, "{}", uses.idle_ms(&key));
        };
        about(10_000);
        uses.note(&key);
        about(0);
        uses.begin(START_MS + 3_600_000, 0);
        about(3_590_000);
    }

    #[test]
    fn the_frequency_grows_slowly_and_decreases_with_time() {
        let uses = Uses { measure: Measure::Frequency, ..Uses::default() };
        let used = |count: usize| {
            let key = Usage::default();
            uses.begin(START_MS, 7);
            (0..=count).for_each(|_| uses.note(&key));
            key
        };
        let [new, some, many] = [0, 100, 100_000].map(used);
        let frequencies = || [&new, &some, &many].map(|key| uses.frequency(key));
        let [one, hundred, all] = frequencies();
        assert!(
            one == 5 && (8..14).contains(&hundred) && (120..170).contains(&all),
            "{:?}",
            frequencies()
        );
        uses.begin(START_MS + 7 * 60_000, 7);
        assert_eq!(frequencies(), [0, hundred - 7, all - 7]);
        uses.begin(START_MS + 1_000 * 60_000, 7);
        assert_eq!(frequencies(), [0; 3]);
    }
}
