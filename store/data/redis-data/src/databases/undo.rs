//! Undoes effects that never became a log entry.
//!
//! A leader's state is ahead of the log. If it loses the leadership, its last effects may be in no
//! log, and the next leader's entries continue from the earlier state. So a leader records what its
//! effects replace. It calls `Dataset::savepoint` after the effects of each entry,
//! `Dataset::forget` when the entry is committed, and `Dataset::retract` when it will never be
//! committed.
//!
//! **Invariant:** after `Dataset::retract`, the state is as if the effects had never been applied,
//! including all orders, forms and versions. So a request that is undone and tried again does not
//! break its own watches. Later changes get versions that were never used.

use crate::databases::state::Position;

/// A point in the history of the state. It is invalid after the state was reset to an earlier
/// point.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Savepoint {
    pub(crate) state: Position,
    /// The number of published messages.
    pub(crate) messages: u64,
    /// The remaining capacity of the log entry at this point.
    pub(crate) entry_len_bytes: usize,
}
