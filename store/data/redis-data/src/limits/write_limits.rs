//! Limits for what commands may add, and what is left of them on this replica.

use crate::databases::state::ReplicatedState;
use crate::limits::eviction_policy::Eviction;
use crate::limits::node_memory::MemoryMeter;

/// The longest string that commands create, and the longest element, field or member. Members send
/// each other messages of up to 64 MiB, and a write needs several times its size for a moment.
pub const VALUE_LEN_MAX_BYTES: usize = 32 << 20;
/// The maximum size of all changes that are logged together.
pub const ENTRY_LEN_MAX_BYTES: usize = 48 << 20;

/// The room of the node is checked each time commands have reserved this much.
const MEASURED_BYTES: u64 = 128 << 10;
/// A row is copied into a page, and from there into a file.
const ROW_COPIES: usize = 2;
/// One log entry of a cache may exceed the limit of the process by the limit divided by this. The
/// next one evicts keys.
const OVERDRAFT_SHARE: u64 = 8;
/// Small commands may always add this much to the shards of a cache, until measurements show it.
const CACHE_GROWTH_MIN_BYTES: u64 = 32 << 20;
/// Data that other shards add on this node counts this many times. Each of the three replicas of a
/// shard leads other shards, and may add as much at the same moment.
const SHARDS_FACTOR: u64 = 3;

/// The remaining capacity for commands on this replica. Not part of the state.
#[derive(Clone, Debug)]
pub(crate) struct WriteLimits {
    /// The limit of a cache.
    eviction: Option<Eviction>,
    /// The memory reserved since the last measurement.
    unmeasured_bytes: u64,
    /// The size of the data when commands began to say that their node is full.
    pub(crate) full_at_bytes: Option<u64>,
    /// The size of the data before the current log entry.
    before_bytes: u64,
    /// The remaining capacity of the current log entry.
    entry_len_bytes: usize,
    /// The capacity of a whole entry.
    pub(crate) entry_len_max_bytes: usize,
}

impl Default for WriteLimits {
    fn default() -> WriteLimits {
        WriteLimits {
            eviction: None,
            unmeasured_bytes: 0,
            full_at_bytes: None,
            before_bytes: 0,
            entry_len_bytes: usize::MAX,
            entry_len_max_bytes: ENTRY_LEN_MAX_BYTES,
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
        let evicts = self.eviction.is_some_and(|eviction| eviction.policy.evicts());
        let measured =
            |meter: &dyn MemoryMeter| Some((meter.measure()?, meter.room_bytes(!evicts)?));
        let Some((meter, (process, room))) =
            meter.and_then(|meter| Some((meter, measured(meter)?)))
        else {
            self.unmeasured_bytes = 0;
            return true;
        };

        let recent = if is_shard { meter.grow(0) } else { 0 };
        let others = SHARDS_FACTOR * recent;
        let own_copies = (ROW_COPIES * copied) as u64;
        let other_copies = ROW_COPIES as u64 * others;
        let copies = own_copies + other_copies + (ROW_COPIES * state.unwritten_len_bytes()) as u64;

        // Only the data stays. Its copies can also use the pool.
        let data = unmeasured + others;
        let has_room = data <= room && data + copies <= room + meter.free_bytes().unwrap_or(0);

        // Evictions keep up with small writes, unless they arrive very fast.
        let overdraft = process.max / OVERDRAFT_SHARE;
        let is_paced = more < MEASURED_BYTES && recent <= overdraft.max(CACHE_GROWTH_MIN_BYTES);
        let unpaced = if is_paced { 0 } else { others + other_copies };
        let overdrawn = self.grown_bytes(state) + more + own_copies + unpaced;
        let fits = has_room || evicts && overdrawn <= overdraft;

        if fits {
            self.unmeasured_bytes = 0;
            // A request with a reservation reports its growth when it ends. Smaller ones are
            // reported together.
            if reserved_bytes == 0 {
                meter.grow(unmeasured);
            }
        }
        fits
    }

    /// The next effects go into a new log entry.
    pub(crate) fn begin_entry(&mut self, memory_bytes: u64) {
        self.entry_len_bytes = self.entry_len_max_bytes;
        self.before_bytes = memory_bytes;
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
