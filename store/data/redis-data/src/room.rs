//! Limits for what commands may add, and what is left of them on this replica.

use crate::effect::Effect;
use crate::eviction_policy::Eviction;
use crate::state::ReplicatedState;
use std::fmt;
use std::sync::Arc;

/// The longest string that commands create, and the longest element, field or member. Members send each other messages
/// of up to 64 MiB, and a write needs several times its size for a moment.
pub const VALUE_LEN_MAX_BYTES: usize = 32 << 20;
/// The maximum size of all changes that are logged together.
pub const ENTRY_LEN_MAX_BYTES: usize = 48 << 20;

/// The memory of a process, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProcessMemory {
    pub max: u64,
    pub used: u64,
}

/// Measures the memory of this process.
pub trait MemoryMeter: fmt::Debug + Send + Sync {
    /// `None` if there is no limit.
    fn measure(&self) -> Option<ProcessMemory>;
}

/// The memory of the process is measured each time commands have reserved this much.
const MEASURED_BYTES: u64 = 1 << 20;
/// A row is copied into a page, and from there into a file.
const ROW_COPIES: usize = 2;

/// What is left for commands on this replica. Not part of the state.
#[derive(Clone, Debug)]
pub(crate) struct Room {
    /// The limit of a cache.
    eviction: Option<Eviction>,
    meter: Option<Arc<dyn MemoryMeter>>,
    /// What was reserved since the last measurement.
    unmeasured_bytes: u64,
    /// The largest size of the data so far. The process keeps the memory of deleted data, and uses it again.
    most_bytes: u64,
    /// What the current log entry can still carry.
    entry_len_bytes: usize,
}

impl Default for Room {
    fn default() -> Room {
        Room { eviction: None, meter: None, unmeasured_bytes: 0, most_bytes: 0, entry_len_bytes: usize::MAX }
    }
}

impl Room {
    /// Sets the limit of a cache, and returns the previous one.
    pub(crate) fn replace_eviction(&mut self, eviction: Option<Eviction>) -> Option<Eviction> {
        std::mem::replace(&mut self.eviction, eviction)
    }

    pub(crate) fn eviction(&self) -> Option<Eviction> {
        self.eviction
    }

    pub(crate) fn set_meter(&mut self, meter: Option<Arc<dyn MemoryMeter>>) {
        self.meter = meter;
    }

    pub(crate) fn meter(&self) -> Option<&Arc<dyn MemoryMeter>> {
        self.meter.as_ref()
    }

    /// Reserves memory for `more` bytes of data, and for `copied` bytes that are copied to write them. Usually this
    /// only counts. Returns whether there is enough.
    pub(crate) fn reserve(&mut self, state: &ReplicatedState, more: usize, copied: usize) -> bool {
        let more = self.unmeasured_bytes + more as u64;
        let is_measured = more + copied as u64 >= MEASURED_BYTES;
        self.unmeasured_bytes = if is_measured { 0 } else { more };
        if !is_measured {
            return true;
        }
        let copies = ROW_COPIES * (copied + state.unwritten_len_bytes());
        self.eviction.is_none_or(|eviction| eviction.fits(state, more))
            && self.fits(more + copies as u64, state.memory_bytes())
    }

    /// Whether the process has memory for `needed` more bytes. The data needs `memory_bytes` now.
    fn fits(&self, needed: u64, memory_bytes: u64) -> bool {
        let measured = self.meter.as_ref().and_then(|meter| meter.measure());
        measured.is_none_or(|ProcessMemory { max, used }| {
            let reusable = self.most_bytes.saturating_sub(memory_bytes);
            let free = (max.saturating_sub(used) + reusable).min(max.saturating_sub(memory_bytes));
            needed <= free
        })
    }

    /// The next effects go into a new log entry.
    pub(crate) fn begin_entry(&mut self, memory_bytes: u64) {
        self.entry_len_bytes = ENTRY_LEN_MAX_BYTES;
        self.most_bytes = self.most_bytes.max(memory_bytes);
    }

    /// What the current log entry can still carry.
    pub(crate) fn entry_len_bytes(&self) -> usize {
        self.entry_len_bytes
    }

    /// Effects were undone, so the log entry can carry this much again.
    pub(crate) fn undo(&mut self, entry_len_bytes: usize) {
        self.entry_len_bytes = entry_len_bytes;
    }

    /// An effect was added to the current log entry.
    pub(crate) fn note(&mut self, effect: &Effect) {
        self.entry_len_bytes = self.entry_len_bytes.saturating_sub(effect.change.content_len_bytes());
    }
}
