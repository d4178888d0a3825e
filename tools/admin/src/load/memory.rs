//! The memory of restores and imports.
//!
//! **Invariant:** a command holds a slice or a page of its data at a time. If it must hold more, it
//! checks that here, before clients see any change.

use quorate_archive::MemoryLimits;
use quorate_command::failure::Failure;
use quorate_health::text::bytes;

/// What a command needs besides the data that it counts: its code, and its buffers.
pub(crate) const BASE_BYTES: u64 = 96 << 20;
/// Small keys need about four times as much in memory.
const SLICE_LEN_BYTES: u64 = 8 << 20;
/// A request to a source should return about this much.
const PAGE_LEN_BYTES: usize = 8 << 20;
/// The keys in the first request, whose sizes are unknown.
pub(crate) const FIRST_PAGE_KEYS: usize = 8;

/// The memory of this machine or container.
#[derive(Clone, Copy)]
pub(crate) struct Memory {
    available_bytes: u64,
}

impl Memory {
    pub fn measure() -> Memory {
        Memory { available_bytes: quorate_os::available_memory_bytes().unwrap_or(u64::MAX) }
    }

    /// One slice always fits, so that small data can be restored anywhere.
    fn data_max_bytes(self) -> u64 {
        self.available_bytes.saturating_sub(BASE_BYTES).max(4 * SLICE_LEN_BYTES)
    }

    pub fn limits(self) -> MemoryLimits {
        MemoryLimits { slice_len_bytes: SLICE_LEN_BYTES, max_bytes: self.data_max_bytes() }
    }

    /// Checks that data of this size fits. `what` needs it, and `advice` is another way.
    pub fn check(self, data_bytes: u64, what: &str, advice: &str) -> Result<(), Failure> {
        if data_bytes <= self.data_max_bytes() {
            return Ok(());
        }
        Err(Failure::new(format!(
            "nothing was imported: {what} needs at least {} of memory, but this command has {}. Run it with more memory, or {advice}",
            bytes(data_bytes + BASE_BYTES),
            bytes(self.available_bytes)
        )))
    }
}

/// How many keys to request next, after `keys` of them whose largest had `largest_bytes`.
pub(crate) fn next_page_keys(keys: usize, largest_bytes: usize) -> usize {
    (PAGE_LEN_BYTES / largest_bytes.max(1)).clamp(1, 2 * keys)
}

#[cfg(test)]
mod tests {
    use super::{Memory, next_page_keys};

    #[test]
    fn data_that_does_not_fit_is_refused_with_both_sizes() {
        let memory = Memory { available_bytes: 500_000_000 };
        assert!(memory.check(300_000_000, "it", "wait").is_ok());
        let refusal = memory.check(600_000_000, "it", "wait").unwrap_err().to_string();
        assert!(refusal.contains("at least 70") && refusal.contains("has 500 MB"), "{refusal}");
    }

    #[test]
    fn pages_with_large_values_have_few_keys() {
        let next = [0, 100, 1 << 20, 100 << 20].map(|largest| next_page_keys(100, largest));
        assert_eq!(next, [200, 200, 8, 1]);
    }
}
