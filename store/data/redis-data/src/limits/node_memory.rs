//! How a node divides its memory between its data and everything else.
//!
//! **Problem.** If the size of the process decides, the buffers of one client refuse the writes of
//! all others. And limits for each kind of buffer do not bound their sum.
//!
//! **Idea.** The [`Footprint`] of the data may grow up to the memory limit. All other memory comes
//! from one *pool*, which has a sixth of the limit, and half of what the data leaves. The size of
//! the process is only the last guard.
//!
//! **Invariant.** Above the minimum of the pool, the data and the pool need at most 7/6 of the
//! limit. The default limit leaves twice as much of the machine.
//!
//! Source: ADR 75.

use crate::limits::cache_budget::{CacheShare, ProcessMemory, ShardUsage, usable_memory_bytes};
use std::fmt;

/// With this pool, clients can still find and delete keys, whatever the limit is.
const POOL_MIN_BYTES: u64 = 32 << 20;
/// The pool of a full node is the limit divided by this.
const POOL_SHARE: u64 = 6;
/// The last guard acts when the process exceeds the limit by the limit divided by this.
const GUARD_SHARE: u64 = 4;
/// A small node needs this much for its pool, its log and its write buffers.
const GUARD_MIN_BYTES: u64 = 96 << 20;
/// A machine that does not report its memory is assumed to have this much, or twice the limit.
const UNKNOWN_MACHINE_BYTES: u64 = 16 << 30;

/// The part of a process that is due to its data. Sizes are in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Footprint {
    pub len_bytes: u64,
    /// The part of it that caches can evict.
    pub evictable_bytes: u64,
    /// How far writes may take it beyond the limit. This is 0 unless the cluster could continue
    /// without this node: then the node must reach its pause, and not refuse them.
    pub allowance_bytes: u64,
    /// What the machine or container has, if that is known.
    pub available_bytes: Option<u64>,
}

/// Each method takes the process, whose limit is 0 if it has none.
impl Footprint {
    /// Whether only caches can take more data.
    #[must_use]
    pub fn is_full(self, process: ProcessMemory) -> bool {
        self.is_above_limit(process) || self.is_unexplained(process)
    }

    /// Whether the last guard acts: the process is too large, although its data fits.
    #[must_use]
    pub fn is_unexplained(self, process: ProcessMemory) -> bool {
        process.max > 0 && process.used > self.guard_bytes(process) && !self.is_above_limit(process)
    }

    /// The size of the pool, of which `held_bytes` are in use.
    #[must_use]
    pub fn pool_bytes(self, process: ProcessMemory, held_bytes: u64) -> u64 {
        let limit = self.effective_limit(process);

        // Charges are estimates, and the data can grow. So the pool takes only half of the rest.
        let planned = limit / POOL_SHARE + limit.saturating_sub(self.len_bytes) / 2;
        let measured = (held_bytes + self.guard_bytes(process)).saturating_sub(process.used);
        planned.min(measured).max(POOL_MIN_BYTES)
    }

    /// How much the process may grow for commands and scripts. They are the least exact charges, so
    /// they stop before the last guard.
    #[must_use]
    pub fn headroom_bytes(self, process: ProcessMemory) -> u64 {
        let limit = self.effective_limit(process);
        (limit + limit / POOL_SHARE).saturating_sub(process.used)
    }

    /// The same with the default limit, which only the machine decides.
    #[must_use]
    pub fn machine_headroom_bytes(self, process: ProcessMemory) -> u64 {
        let max = self.available_bytes.map_or(0, |available_bytes| available_bytes / 4 * 3);
        self.headroom_bytes(ProcessMemory { max, ..process })
    }

    fn is_above_limit(self, process: ProcessMemory) -> bool {
        let kept_bytes = self.len_bytes.saturating_sub(self.evictable_bytes);
        process.max > 0 && kept_bytes > process.max.saturating_add(self.allowance_bytes)
    }

    /// The limit, or less if the machine would have no space for the pool beside it.
    fn effective_limit(self, process: ProcessMemory) -> u64 {
        let fitting = self.usable_bytes(process) / (POOL_SHARE + 1) * POOL_SHARE;
        if process.max == 0 { fitting } else { process.max.min(fitting) }
    }

    fn guard_bytes(self, process: ProcessMemory) -> u64 {
        let beyond = (process.max / GUARD_SHARE).max(GUARD_MIN_BYTES).max(self.allowance_bytes);
        let guard = if process.max == 0 { u64::MAX } else { process.max.saturating_add(beyond) };
        guard.min(self.usable_bytes(process))
    }

    fn usable_bytes(self, process: ProcessMemory) -> u64 {
        let assumed_bytes = UNKNOWN_MACHINE_BYTES.max(process.max.min(1 << 60) * 2);
        usable_memory_bytes(self.available_bytes.unwrap_or(assumed_bytes))
    }
}

/// The memory of this process, as shards see it. Sizes are in bytes. The defaults have no pool.
pub trait MemoryMeter: fmt::Debug + Send + Sync {
    /// `None` if there is no limit.
    fn measure(&self) -> Option<ProcessMemory>;

    /// The result of a recent [`MemoryMeter::measure`]. This is cheap.
    fn last_measured(&self) -> Option<ProcessMemory> {
        self.measure()
    }

    /// The memory that clients hold, and that is certainly in use.
    fn client_bytes(&self) -> u64 {
        0
    }

    /// Takes the footprint that follows from a measurement of the process and of these shards.
    fn on_footprint(&self, _footprint: Footprint, _shards: &[ShardUsage]) {}

    /// How much more data fits; `None` without a limit. `may_evict` says whether the data of caches
    /// gives way to it.
    fn room_bytes(&self, _may_evict: bool) -> Option<u64> {
        self.measure().map(|process| process.max.saturating_sub(process.used))
    }

    /// Counts new data, which the footprint does not show yet. Returns all recent growth.
    fn grow(&self, _len_bytes: u64) -> u64 {
        0
    }

    /// The most that one request may use of the pool.
    fn request_max_bytes(&self) -> Option<u64> {
        None
    }

    /// The part of the pool that is free for commands and scripts, as of the last measurement.
    fn free_bytes(&self) -> Option<u64> {
        None
    }

    /// Takes this much from the pool. Returns false, and takes nothing, if it is not free.
    fn reserve(&self, _len_bytes: u64) -> bool {
        true
    }

    /// Takes half of the free pool, but at most `max_bytes`, for work whose need is not known.
    /// Returns how much that is.
    fn reserve_half(&self, max_bytes: u64) -> u64 {
        max_bytes
    }

    /// Ends a reservation.
    fn release(&self, _len_bytes: u64) {}

    /// Frees large data that was deleted. Another thread may do that.
    fn dispose(&self, _garbage: Box<dyn Send>) {}

    /// How much of their declared size the caches may use. This is cheap.
    fn cache_share(&self) -> CacheShare {
        CacheShare::FULL
    }
}

#[cfg(test)]
mod tests {
    use super::{Footprint, ProcessMemory};

    /// A node with the default limit in a container of 512 MiB. Sizes are in MiB.
    fn node(footprint: u64, used: u64) -> (Footprint, ProcessMemory) {
        let available_bytes = Some(512 << 20);
        (
            Footprint { len_bytes: footprint << 20, available_bytes, ..Footprint::default() },
            ProcessMemory { max: 384 << 20, used: used << 20 },
        )
    }

    fn pool((footprint, process): (Footprint, ProcessMemory), held: u64) -> u64 {
        footprint.pool_bytes(process, held << 20) >> 20
    }

    #[test]
    fn the_pool_takes_half_of_what_the_data_leaves() {
        let pools = [40, 284, 384].map(|footprint| pool(node(footprint, footprint), 0));
        assert_eq!(pools, [236, 114, 64]);
        assert_eq!(pool(node(284, 398), 114), 114, "its use does not change its size");
    }

    #[test]
    fn buffers_refuse_no_write_until_the_last_guard() {
        let state = |(footprint, process): (Footprint, ProcessMemory)| {
            (footprint.is_full(process), footprint.is_unexplained(process))
        };
        assert_eq!(state(node(300, 480)), (false, false));
        assert_eq!(state(node(300, 481)), (true, true));
        assert_eq!(state(node(385, 490)), (true, false));

        let (footprint, process) = node(400, 400);
        assert!(!Footprint { evictable_bytes: 16 << 20, ..footprint }.is_full(process));
        assert!(!Footprint { allowance_bytes: 16 << 20, ..footprint }.is_full(process));
        assert!(!footprint.is_full(ProcessMemory { max: 0, used: u64::MAX }));
    }

    #[test]
    fn charges_that_are_too_low_shrink_the_pool() {
        assert_eq!(pool(node(284, 460), 50), 70);
        assert_eq!(pool(node(284, 490), 50), 40);
        assert_eq!(pool(node(284, 490), 0), 32);
    }

    #[test]
    fn the_pool_fits_into_the_container_whatever_the_limit_is() {
        for max in [0, 500 << 20, u64::MAX] {
            let (footprint, process) = node(411, 411);
            assert_eq!(pool((footprint, ProcessMemory { max, ..process }), 0), 68, "{max}");
        }
    }
}
