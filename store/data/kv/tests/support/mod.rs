//! Shared by the integration tests: a simple model of the state machine, and strategies for random
//! commands.

#![expect(clippy::unwrap_used, reason = "these functions are only used by tests")]

pub mod model;
pub mod strategy;

use quorate_kv::{Applied, Envelope, Kv, Outcome, Refusal};
use quorate_table::MemoryTables;
use quorate_types::Bytes;

/// A machine with its own tables in memory.
pub fn empty() -> Kv {
    Kv::open(Box::new(MemoryTables::new())).unwrap()
}

/// Applies the next entry at a given log time.
pub fn apply_at(kv: &mut Kv, log_time_ns: u64, envelope: impl Into<Envelope>) -> Applied {
    let (index, term) = kv.applied();
    kv.apply(index.next(), term, Some(&Envelope { log_time_ns, ..envelope.into() })).unwrap()
}

pub fn apply(kv: &mut Kv, envelope: impl Into<Envelope>) -> Result<Outcome, Refusal> {
    apply_at(kv, 0, envelope).outcome
}

pub fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}
