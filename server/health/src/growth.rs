//! When a node will be full, if it continues to grow as it has.
//!
//! **Problem:** a fixed threshold warns too late of fast growth. But logs, merges and moves make
//! the use of a node jump, and a line through two samples would give false alarms.
//!
//! **Idea:** divide a recent period into three parts, and take the lowest use in each. Only growth
//! from each part to the next one counts. A short period predicts only the near future.

use crate::status::NodeStatus;
use std::collections::VecDeque;

const MINUTE_MS: u64 = 60_000;
const SAMPLE_INTERVAL_MS: u64 = 5_000;
/// The periods over which growth is measured, from the shortest to the longest.
const PERIODS_MS: [u64; 5] =
    [MINUTE_MS, 4 * MINUTE_MS, 15 * MINUTE_MS, 45 * MINUTE_MS, 120 * MINUTE_MS];
/// A period predicts at most this many times its length. For the longest one, that is a day.
const HORIZON_PERIODS: u64 = 12;
/// Other programs often use a disk briefly. So only longer periods of its free space count.
const FREE_SPACE_PERIOD_MIN_MS: u64 = 15 * MINUTE_MS;

/// What a node has used in the longest period.
#[derive(Default)]
pub struct Growth {
    /// Oldest first.
    samples: VecDeque<Sample>,
    disk_full_in_s: Option<u64>,
    memory_full_in_s: Option<u64>,
}

struct Sample {
    uptime_ms: u64,
    tables_bytes: u64,
    /// The use of the disk, plus a constant.
    disk_bytes: u64,
    /// The Redis data that cannot be evicted.
    memory_bytes: u64,
}

impl Growth {
    pub fn observe(&mut self, status: &NodeStatus) {
        let NodeStatus { uptime_ms, ref disk, ref memory, .. } = *status;
        if self.samples.back().is_some_and(|last| uptime_ms < last.uptime_ms + SAMPLE_INTERVAL_MS) {
            return;
        }

        let evictable_bytes = status.evictable_bytes();
        let kept_ms = PERIODS_MS[PERIODS_MS.len() - 1] + MINUTE_MS;
        self.samples.retain(|sample| sample.uptime_ms + kept_ms > uptime_ms);
        self.samples.push_back(Sample {
            uptime_ms,
            tables_bytes: status.keyspaces.iter().map(|keyspace| keyspace.tables_len_bytes).sum(),
            disk_bytes: u64::MAX - disk.free_bytes.unwrap_or(0),
            memory_bytes: memory.data_bytes.saturating_sub(evictable_bytes),
        });

        let room_bytes = disk.free_bytes.and_then(|free| free.checked_sub(disk.reserve_bytes));
        self.disk_full_in_s = room_bytes.and_then(|room_bytes| {
            let own = self.full_in_s(room_bytes, 0, |sample| sample.tables_bytes);
            let all =
                self.full_in_s(room_bytes, FREE_SPACE_PERIOD_MIN_MS, |sample| sample.disk_bytes);
            own.into_iter().chain(all).min()
        });

        let used_bytes = memory.counted_bytes().saturating_sub(evictable_bytes);
        let room_bytes = memory.max_bytes.and_then(|max| max.checked_sub(used_bytes));
        self.memory_full_in_s = room_bytes
            .and_then(|room_bytes| self.full_in_s(room_bytes, 0, |sample| sample.memory_bytes));
    }

    pub fn complete(&self, status: &mut NodeStatus) {
        status.disk.full_in_s = self.disk_full_in_s;
        status.memory.full_in_s = self.memory_full_in_s;
    }

    /// The prediction of the shortest period that has one, because that is the most recent growth.
    fn full_in_s(&self, room_bytes: u64, min_ms: u64, used: fn(&Sample) -> u64) -> Option<u64> {
        let predict = |period_ms: u64| {
            let begins_ms = self.samples.back()?.uptime_ms.checked_sub(period_ms)?;
            let part_ms = period_ms / 3;
            let lowest = |part: u64| {
                let times = begins_ms + part * part_ms..begins_ms + (part + 1) * part_ms;
                self.samples
                    .iter()
                    .filter(|sample| times.contains(&sample.uptime_ms))
                    .map(used)
                    .min()
            };

            let [first, second, third] = [lowest(0)?, lowest(1)?, lowest(2)?];
            let growth_bytes = second.checked_sub(first)?.min(third.checked_sub(second)?);
            let left_ms =
                (u128::from(room_bytes) * u128::from(part_ms)).checked_div(growth_bytes.into())?;
            u64::try_from(left_ms).ok().filter(|left_ms| *left_ms <= HORIZON_PERIODS * period_ms)
        };

        let mut periods = PERIODS_MS.into_iter().filter(|period_ms| *period_ms >= min_ms);
        periods.find_map(predict).map(|left_ms| left_ms / 1000)
    }
}
