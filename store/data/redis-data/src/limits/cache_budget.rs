//! Shrinks the caches of a node that has reached its memory limit.
//!
//! **Problem.** The limit of a cache counts its data, and the limit of a node counts the whole
//! process. The node can be full first. Evicting until the process is smaller would empty the
//! caches, because the allocator keeps freed memory.
//!
//! **Idea.** Freed memory is used again. So the data may stay as large as it was when the process
//! reached the limit, and shrinks only if the process continues to grow. Other keyspaces take what
//! they need of this budget. The caches get the rest: all of them are limited to the same share of
//! their declared size.

/// If the process grows by some fraction beyond its limit, the budget shrinks by this many times
/// that fraction.
const SHRINK_FACTOR: u64 = 3;
/// The caches may always use the limit of the process, divided by this.
const FLOOR_SHARE: u64 = 16;

/// The memory of a process, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProcessMemory {
    pub max: u64,
    pub used: u64,
}

/// How large a process may be with its data, if its machine or container has this much memory.
/// The rest is needed to serve requests at all.
#[must_use]
pub fn usable_memory_bytes(available_bytes: u64) -> u64 {
    available_bytes - available_bytes / 16
}

/// How much of its declared size a cache may use, in millionths.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CacheShare(pub u32);

impl CacheShare {
    pub const FULL: CacheShare = CacheShare(1_000_000);

    /// This share of `max_bytes`.
    #[must_use]
    pub fn of(self, max_bytes: u64) -> u64 {
        scale(max_bytes, u64::from(self.0), u64::from(CacheShare::FULL.0))
    }
}

/// The Redis data of one shard of a keyspace on this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShardUsage {
    pub len_bytes: u64,
    /// `None` if its policy never evicts.
    pub cache: Option<CacheUsage>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CacheUsage {
    /// The declared size.
    pub max_bytes: u64,
    /// Whether the policy allows evicting any of its current keys.
    pub can_evict: bool,
}

#[derive(Default, Debug)]
pub struct CacheBudget {
    /// The size of the data and of the process, when their ratio was best. `None` within the limit.
    densest: Option<(u64, u64)>,
}

impl CacheBudget {
    /// The share after a new measurement.
    pub fn step(&mut self, process: ProcessMemory, shards: &[ShardUsage]) -> CacheShare {
        let ProcessMemory { max, used } = process;
        if used <= max {
            self.densest = None;
            return CacheShare::FULL;
        }
        let data = shards.iter().map(|shard| shard.len_bytes).sum();
        let known = self.densest.filter(|(then, then_used)| scale(data, *then_used, used) <= *then);
        let (then, then_used) = *self.densest.insert(known.unwrap_or((data, used)));
        let growth = used.saturating_sub(then_used);
        let at_limit = scale(then, max, then_used);
        let budget = scale(at_limit, then_used.saturating_sub(SHRINK_FACTOR * growth), then_used);
        let others: u64 =
            shards.iter().filter(|shard| shard.cache.is_none()).map(|shard| shard.len_bytes).sum();
        divide(budget.saturating_sub(others).max(max / FLOOR_SHARE), shards)
    }
}

/// The largest share with which the caches stay within `budget`. A cache that needs less leaves the
/// rest to others.
fn divide(budget: u64, shards: &[ShardUsage]) -> CacheShare {
    let caches = || shards.iter().filter_map(|shard| Some((shard.len_bytes, shard.cache?)));
    let free = budget.saturating_sub(caches().map(|(len_bytes, _)| len_bytes).sum());
    // Each one may grow by this much until the next measurement.
    let growth = free / caches().count().max(1) as u64 + 1;
    let fits = |share: CacheShare| {
        let size = |(len_bytes, cache): (u64, CacheUsage)| {
            share
                .of(cache.max_bytes)
                .clamp(if cache.can_evict { 0 } else { len_bytes }, len_bytes + growth)
        };
        caches().map(size).sum::<u64>() <= budget
    };
    let mut low = 0;
    let mut high = CacheShare::FULL.0;
    while low < high {
        let middle = (low + high).div_ceil(2);
        (low, high) = if fits(CacheShare(middle)) { (middle, high) } else { (low, middle - 1) };
    }
    CacheShare(low)
}

fn scale(bytes: u64, times: u64, by: u64) -> u64 {
    u64::try_from(u128::from(bytes) * u128::from(times) / u128::from(by)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::{CacheBudget, CacheUsage, ProcessMemory, ShardUsage};

    const DECLARED: u64 = 2_000;

    fn cache(len_bytes: u64) -> ShardUsage {
        ShardUsage { len_bytes, cache: Some(CacheUsage { max_bytes: DECLARED, can_evict: true }) }
    }

    fn other(len_bytes: u64) -> ShardUsage {
        ShardUsage { len_bytes, cache: None }
    }

    /// Each step has the size of a process with a limit of 1,000, its data, and the expected limit
    /// of each cache.
    fn check(steps: &[(u64, &[ShardUsage], u64)]) {
        let mut budget = CacheBudget::default();
        for (step, (used, shards, expect)) in steps.iter().enumerate() {
            let share = budget.step(ProcessMemory { max: 1_000, used: *used }, shards);
            assert_eq!(share.of(DECLARED), *expect, "step {step}");
        }
    }

    #[test]
    fn memory_that_the_process_keeps_evicts_no_more_keys() {
        check(&[
            (1_000, &[cache(600)], DECLARED),
            (1_010, &[cache(606)], 600),
            (1_010, &[cache(600)], 600),
            (1_010, &[cache(0)], 600),
            (990, &[cache(600)], DECLARED),
        ]);
    }

    #[test]
    fn caches_shrink_while_the_process_grows_but_never_to_nothing() {
        check(&[
            (1_010, &[cache(606)], 600),
            (1_111, &[cache(600)], 420),
            (1_010, &[cache(420)], 600),
            (5_000, &[cache(600)], 62),
        ]);
    }

    #[test]
    fn data_that_arrives_after_the_process_has_grown_counts() {
        check(&[(1_100, &[cache(0)], 62), (1_100, &[cache(660)], 600)]);
    }

    #[test]
    fn other_keyspaces_come_first() {
        check(&[(1_010, &[cache(506), other(100)], 500), (1_010, &[cache(300), other(305)], 295)]);
    }

    #[test]
    fn the_fullest_cache_shrinks_first() {
        let stuck = ShardUsage {
            len_bytes: 400,
            cache: Some(CacheUsage { max_bytes: DECLARED, can_evict: false }),
        };
        check(&[
            (1_010, &[cache(596), cache(10)], 589),
            (1_010, &[cache(303), cache(303)], 300),
            (1_010, &[cache(206), stuck], 200),
            (1_010, &[cache(200), cache(0)], 399),
        ]);
    }
}
