//! Shares the memory of a node among the scripts that run at the same time.
//!
//! **Problem.** Each shard has an interpreter of its own, so a pipeline can start a script in each
//! of them. **Idea.** A script may use half of what the node has left, without the shares of the
//! scripts that are running.

use quorate_redis_data::MemoryMeter;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// No interpreter uses more.
const SHARE_MAX_BYTES: u64 = 128 << 20;
/// A shorter script cannot fill more than a few megabytes.
const MEASURED_AFTER: Duration = Duration::from_millis(1);

pub struct ScriptMemory {
    meter: Option<Arc<dyn MemoryMeter>>,
    /// The shares of the running scripts.
    taken_bytes: AtomicU64,
}

impl ScriptMemory {
    pub fn new(meter: Option<Arc<dyn MemoryMeter>>) -> ScriptMemory {
        ScriptMemory { meter, taken_bytes: AtomicU64::new(0) }
    }

    /// The share of a script that begins, in bytes. [Return](ScriptMemory::give_back) it when the
    /// script ends.
    pub fn take(&self) -> u64 {
        let process = self.meter.as_ref().and_then(|meter| meter.last_measured());
        let left = process.map_or(u64::MAX, |process| process.left_for_requests());
        let share = |taken: u64| (left.saturating_sub(taken) / 2).min(SHARE_MAX_BYTES);
        let take = |taken| Some(taken + share(taken));
        let (Ok(before) | Err(before)) =
            self.taken_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take);
        share(before)
    }

    /// Returns the share of a script that ran for `took`. The thread of its shard keeps the freed
    /// memory for a while, so the next script needs a new measurement.
    pub fn give_back(&self, share_bytes: u64, took: Duration) {
        if let Some(meter) = self.meter.as_ref().filter(|_| took >= MEASURED_AFTER) {
            meter.measure();
        }
        self.taken_bytes.fetch_sub(share_bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_redis_data::ProcessMemory;

    #[derive(Debug)]
    struct Meter;

    impl MemoryMeter for Meter {
        fn measure(&self) -> Option<ProcessMemory> {
            Some(ProcessMemory { max: 600 << 20, used: 200 << 20 })
        }
    }

    #[test]
    fn the_scripts_of_all_shards_share_what_is_left() {
        let memory = ScriptMemory::new(Some(Arc::new(Meter)));
        let shares: Vec<u64> = (0..128).map(|_| memory.take()).collect();
        assert_eq!(shares[0], SHARE_MAX_BYTES);
        assert!(shares.iter().sum::<u64>() <= 500 << 20);
        shares.into_iter().for_each(|share| memory.give_back(share, Duration::ZERO));
        assert_eq!(memory.take(), SHARE_MAX_BYTES);
    }

    /// A process that has grown since its last measurement.
    #[derive(Debug, Default)]
    struct Grown(AtomicU64);

    impl MemoryMeter for Grown {
        fn measure(&self) -> Option<ProcessMemory> {
            self.0.store(680 << 20, Ordering::Relaxed);
            self.last_measured()
        }

        fn last_measured(&self) -> Option<ProcessMemory> {
            Some(ProcessMemory { max: 600 << 20, used: self.0.load(Ordering::Relaxed) })
        }
    }

    #[test]
    fn the_next_script_sees_the_memory_that_a_long_one_left() {
        let memory = ScriptMemory::new(Some(Arc::new(Grown::default())));
        memory.give_back(memory.take(), Duration::ZERO);
        memory.give_back(memory.take(), MEASURED_AFTER);
        assert_eq!(memory.take(), 10 << 20);
    }
}
