//! The entry that collects the effects of inline requests, until the next step proposes it.
//!
//! **Invariant:** between requests, all its effects are encoded, and its size and work include all
//! requests so far.

use super::execution::{Batch, EFFECTS_PER_ENTRY, REQUESTS_PER_ENTRY_LEN_BYTES, STEPS_PER_TURN};

pub(super) struct OpenEntry {
    batch: Batch,
    /// The size and the work of its requests.
    len_bytes: usize,
    steps: u64,
    /// Whether it stays open while another entry is in flight. On a long link, it would wait for a
    /// round trip.
    stays_open: bool,
}

impl OpenEntry {
    pub fn new(batch: Batch, stays_open: bool) -> OpenEntry {
        OpenEntry { batch, len_bytes: 0, steps: 0, stays_open }
    }

    pub fn is_full(&self) -> bool {
        self.batch.effect_count() >= EFFECTS_PER_ENTRY
            || self.len_bytes >= REQUESTS_PER_ENTRY_LEN_BYTES
            || self.steps >= STEPS_PER_TURN
    }

    pub fn has_effects(&self) -> bool {
        self.batch.effect_count() > 0
    }

    pub fn stays_open(&self) -> bool {
        self.stays_open
    }

    /// The batch in which the next request is executed. Call [`OpenEntry::end_request`] afterward.
    pub fn begin_request(&mut self) -> &mut Batch {
        debug_assert!(self.batch.effects.is_empty(), "the last request has ended");
        &mut self.batch
    }

    /// A request of this size has needed these steps.
    pub fn end_request(&mut self, len_bytes: usize, steps: u64) {
        self.batch.encoded.append(&mut self.batch.effects);
        self.len_bytes += len_bytes;
        self.steps += steps;
    }

    /// The batch, and the work of its requests.
    pub fn close(self) -> (Batch, u64) {
        (self.batch, self.steps)
    }
}
