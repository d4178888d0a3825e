//! Limits for what commands may add, and what is left of them on this replica.

use crate::databases::state::ReplicatedState;
use crate::limits::cache_budget::{CacheShare, ProcessMemory};
use crate::limits::eviction_policy::Eviction;
use std::fmt;

/// The longest string that commands create, and the longest element, field or member. Members send
/// each other messages of up to 64 MiB, and a write needs several times its size for a moment.
pub const VALUE_LEN_MAX_BYTES: usize = 32 << 20;
/// The maximum size of all changes that are logged together.
pub const ENTRY_LEN_MAX_BYTES: usize = 48 << 20;

/// Memory of a node that a measurement may not show yet, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reservations {
    /// Reserved by the requests that are being evaluated.
    pub running: u64,
    /// Data that requests have just added to shards.
    pub grown: u64,
}

/// Measures the memory of this process, and knows what its requests are about to use.
pub trait MemoryMeter: fmt::Debug + Send + Sync {
    /// `None` if there is no limit.
    fn measure(&self) -> Option<ProcessMemory>;

    /// The result of a recent [`MemoryMeter::measure`]. This is cheap.
    fn last_measured(&self) -> Option<ProcessMemory> {
        self.measure()
    }

    /// Notes that a request is about to use this much more memory. Returns all reservations,
    /// including this one.
    fn reserve(&self, len_bytes: u64) -> Reservations {
        Reservations { running: len_bytes, grown: 0 }
    }

    /// Ends the reservations of a request, which has made the data of a shard grow by
    /// `grown_bytes`.
    fn release(&self, _len_bytes: u64, _grown_bytes: u64) {}

    /// How far writes may take the process beyond its limit, in bytes. It is 0 unless the cluster
    /// could continue without this node: then the node must reach its pause, and not refuse them.
    fn allowance_bytes(&self) -> u64 {
        0
    }

    /// Sets [`MemoryMeter::allowance_bytes`].
    fn set_allowance(&self, _allowance_bytes: u64) {}

    /// Frees large data that was deleted. Another thread may do that.
    fn dispose(&self, _garbage: Box<dyn Send>) {}

    /// How much of their declared size the caches may use. This is cheap.
    fn cache_share(&self) -> CacheShare {
        CacheShare::FULL
    }
}

/// The memory of the process is measured each time commands have reserved this much.
const MEASURED_BYTES: u64 = 128 << 10;
/// A row is copied into a page, and from there into a file.
const ROW_COPIES: usize = 2;
/// One log entry of a cache may exceed the limit of the process by the limit divided by this. The
/// next one evicts keys.
const OVERDRAFT_SHARE: u64 = 8;
/// Small commands may always add this much to the shards of a cache, until measurements show it.
const CACHE_GROWTH_MIN_BYTES: u64 = 32 << 20;
/// Data that other shards add on this node counts this many times. Each of the three replicas of a
/// shard leads other shards, and may add as much at the same moment. All of that is copied to write
/// its rows.
const SHARDS_FACTOR: u64 = 3 * (1 + ROW_COPIES as u64);

/// The remaining capacity for commands on this replica. Not part of the state.
#[derive(Clone, Debug)]
pub(crate) struct WriteLimits {
    /// The limit of a cache.
    eviction: Option<Eviction>,
    /// The memory reserved since the last measurement.
    unmeasured_bytes: u64,
    /// The largest size of the data so far. The process keeps the memory of deleted data, and uses
    /// it again.
    most_bytes: u64,
    /// The size of the data when commands began to say that their node is full.
    pub(crate) full_at_bytes: Option<u64>,
    /// The size of the data before the current log entry.
    before_bytes: u64,
    /// The remaining capacity of the current log entry.
    entry_len_bytes: usize,
}

impl Default for WriteLimits {
    fn default() -> WriteLimits {
        WriteLimits {
            eviction: None,
            unmeasured_bytes: 0,
            most_bytes: 0,
            full_at_bytes: None,
            before_bytes: 0,
            entry_len_bytes: usize::MAX,
        }
    }
}

impl WriteLimits {
    /// Sets the limit of a cache, and returns the previous one.
    pub(crate) fn replace_eviction(&mut self, eviction: Option<Eviction>) -> Option<Eviction> {
        std::mem::replace(&mut self.eviction, eviction)
    }

    pub(crate) fn eviction(&self) -> Option<Eviction> {
        self.eviction
    }

    /// Reserves memory for `more` bytes of data, and for `copied` bytes that are copied to write
    /// them. Usually this only counts. Returns whether there is enough. A refusal is not forgotten:
    /// the next call measures again.
    ///
    /// `reserved_bytes` is what the current request has reserved with the meter. `is_shard` says
    /// whether other shards of the keyspace may grow at the same time.
    pub(crate) fn reserve(
        &mut self,
        state: &ReplicatedState,
        meter: Option<&dyn MemoryMeter>,
        more: usize,
        copied: usize,
        reserved_bytes: u64,
        is_shard: bool,
    ) -> bool {
        let more = more as u64;
        let unmeasured = self.unmeasured_bytes + more;
        if unmeasured + (copied as u64) < MEASURED_BYTES {
            self.unmeasured_bytes = unmeasured;
            return true;
        }

        if self.eviction.is_some_and(|eviction| !eviction.fits(state, more)) {
            return false;
        }
        let Some((meter, ProcessMemory { max, used })) =
            meter.and_then(|meter| Some((meter, meter.measure()?)))
        else {
            self.unmeasured_bytes = 0;
            return true;
        };

        let copies = (ROW_COPIES * copied) as u64;
        let memory_bytes = state.memory_bytes();
        let reusable = self.most_bytes.saturating_sub(memory_bytes);
        let limit = max.saturating_add(meter.allowance_bytes());
        let free = (limit.saturating_sub(used) + reusable).min(limit.saturating_sub(memory_bytes));

        let evicts = self.eviction.is_some_and(|eviction| eviction.policy.evicts());
        let added = memory_bytes.saturating_sub(self.before_bytes);
        let all = is_shard.then(|| meter.reserve(0));
        let recent = all.map_or(0, |all| all.grown + all.running.saturating_sub(reserved_bytes));
        let others = SHARDS_FACTOR * recent;

        let overdraft = max / OVERDRAFT_SHARE;
        // Evictions keep up with small writes, unless they arrive very fast.
        let is_paced = more < MEASURED_BYTES && recent <= overdraft.max(CACHE_GROWTH_MIN_BYTES);
        let fits = unmeasured + copies + others + (ROW_COPIES * state.unwritten_len_bytes()) as u64
            <= free
            || evicts && added + more + copies + if is_paced { 0 } else { others } <= overdraft;

        if fits {
            self.unmeasured_bytes = 0;
            // A request with a reservation reports its growth when it ends. Smaller ones are
            // reported together.
            if is_shard && reserved_bytes == 0 {
                meter.release(0, unmeasured);
            }
        }
        fits
    }

    /// The next effects go into a new log entry.
    pub(crate) fn begin_entry(&mut self, memory_bytes: u64) {
        self.entry_len_bytes = ENTRY_LEN_MAX_BYTES;
        self.before_bytes = memory_bytes;
        self.most_bytes = self.most_bytes.max(memory_bytes);
    }

    /// How much the data has grown since the current log entry began.
    pub(crate) fn grown_bytes(&self, state: &ReplicatedState) -> u64 {
        state.memory_bytes().saturating_sub(self.before_bytes)
    }

    /// The remaining capacity of the current log entry.
    pub(crate) fn entry_len_bytes(&self) -> usize {
        self.entry_len_bytes
    }

    /// Effects were undone, so the log entry can carry this much again.
    pub(crate) fn undo(&mut self, entry_len_bytes: usize) {
        self.entry_len_bytes = entry_len_bytes;
    }

    /// An effect of this size was added to the current log entry.
    pub(crate) fn note(&mut self, len_bytes: usize) {
        self.entry_len_bytes = self.entry_len_bytes.saturating_sub(len_bytes);
    }
}
