//! The budget of one request for memory and work.
//!
//! **Problem:** a short transaction can read the same data thousands of times. If it is in the log,
//! every replica does that, and again after each restart.
//!
//! **Idea:** a request is charged for each row that it reads, and for each pair before it keeps the
//! pair. Its most expensive operation may cost as much as the caller has reserved, so data that
//! exists can be read or deleted once. All other operations together have a fixed limit.
//!
//! **Invariant:** the cost follows from the request and the replicated data. So only pairs count.
//! The index of the history has a fixed price, because its rows depend on the progress of each
//! replica's compaction.

use crate::requests::request::{KeyValue, Refusal};
use crate::tables::row;
use crate::tables::state::{ReadError, StoreState};
use quorate_table::{Bounds, Direction, Read, Rows, TableError, TableId};
use quorate_types::Bytes;
use std::cell::Cell;

/// The memory for all operations of a request except the largest one.
pub const REPEATED_LEN_MAX_BYTES: u64 = 64 << 20;
/// The steps for all operations of a request except the longest one.
pub const REPEATED_STEPS_MAX: u64 = 1 << 22;
/// The memory for one log entry. Like the limits above, all replicas must agree on it.
pub const ENTRY_LEN_MAX_BYTES: u64 = 512 << 20;
/// The memory of a pair in a response, without its key and value.
pub const PAIR_LEN_BYTES: u64 = 128;
/// The memory of the rows and the event of a change, without keys and values.
const CHANGE_LEN_BYTES: u64 = 1024;
/// Reading a row costs one step, plus one per this many bytes.
const STEP_LEN_BYTES: usize = 256;
/// The steps for finding the first row of a range.
const SEEK_STEPS: u64 = 256;
/// The steps for finding an old pair in the history.
const OLD_PAIR_STEPS: u64 = 16;
/// The steps for the index of the history, if a range with several keys is read at a given
/// revision.
pub(crate) const HISTORY_STEPS: u64 = REPEATED_STEPS_MAX / 32;

/// The memory and work that a request needs, or may need.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Cost {
    /// The memory for the pairs in the response.
    pub response_len_bytes: u64,
    /// The memory for changes. Each moves the old value into the history.
    pub written_len_bytes: u64,
    /// About the number of rows that are read.
    pub steps: u64,
}

impl Cost {
    /// Leaves only the fixed limits.
    pub const ANY: Cost =
        Cost { response_len_bytes: u64::MAX, written_len_bytes: u64::MAX, steps: u64::MAX };

    fn len_bytes(self) -> u64 {
        self.response_len_bytes + self.written_len_bytes
    }
}

/// The memory of `pair` in a response.
pub(crate) fn pair_len_bytes(pair: &KeyValue) -> u64 {
    PAIR_LEN_BYTES + (pair.key.len() + pair.value.len()) as u64
}

/// The memory for a change that replaces or deletes `pair`. Several rows contain the key.
#[must_use]
pub fn change_len_bytes(pair: &KeyValue) -> u64 {
    CHANGE_LEN_BYTES + (4 * pair.key.len() + pair.value.len()) as u64
}

fn row_steps(len_bytes: usize) -> u64 {
    1 + (len_bytes / STEP_LEN_BYTES) as u64
}

/// Counts one resource for the operations of a request.
#[derive(Default)]
struct Repeated {
    /// The total when the current operation began.
    before: Cell<u64>,
    /// The most that an earlier operation used.
    largest: Cell<u64>,
}

impl Repeated {
    /// The part of `total` that the largest operation did not use.
    fn of(&self, total: u64) -> u64 {
        total - self.largest.get().max(total - self.before.get())
    }

    fn begin(&self, total: u64) {
        self.largest.set(total - self.of(total));
        self.before.set(total);
    }
}

/// Charges one request. A charge above the budget fails like a read of the tables, which ends every
/// scan. [`Meter::read`] turns that into the refusal.
pub(crate) struct Meter {
    budget: Cost,
    len_max_bytes: u64,
    used: Cell<Cost>,
    memory: Repeated,
    work: Repeated,
    refusal: Cell<Option<Refusal>>,
}

impl Meter {
    /// For a read that is not in the log.
    pub(crate) fn new(budget: Cost) -> Meter {
        Meter {
            budget,
            len_max_bytes: u64::MAX,
            used: Cell::default(),
            memory: Repeated::default(),
            work: Repeated::default(),
            refusal: Cell::default(),
        }
    }

    /// For a log entry.
    pub(crate) fn of_entry(budget: Cost) -> Meter {
        Meter { len_max_bytes: ENTRY_LEN_MAX_BYTES, ..Meter::new(budget) }
    }

    pub(crate) fn used(&self) -> Cost {
        self.used.get()
    }

    /// Calls `read` with a state whose rows are charged.
    pub(crate) fn read<T>(
        &self,
        state: &StoreState<'_>,
        read: impl FnOnce(&StoreState<'_>) -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        let rows = Metered { rows: state.rows, meter: self };
        let charge = |len_bytes| self.step(OLD_PAIR_STEPS + row_steps(len_bytes));
        let result = read(&StoreState { rows: &rows, charge: Some(&charge), ..*state });
        self.refusal.get().map_or(result, |refusal| Err(refusal.into()))
    }

    /// Starts the next operation or condition.
    pub(crate) fn begin(&self) {
        self.memory.begin(self.used().len_bytes());
        self.work.begin(self.used().steps);
    }

    pub(crate) fn respond(&self, len_bytes: u64) -> Result<(), TableError> {
        self.charge(|used| used.response_len_bytes += len_bytes)
    }

    pub(crate) fn write(&self, len_bytes: u64) -> Result<(), TableError> {
        self.charge(|used| used.written_len_bytes += len_bytes)
    }

    pub(crate) fn step(&self, steps: u64) -> Result<(), TableError> {
        self.charge(|used| used.steps += steps)
    }

    fn charge(&self, add: impl FnOnce(&mut Cost)) -> Result<(), TableError> {
        let mut used = self.used();
        add(&mut used);
        self.used.set(used);
        let refusal = if used.len_bytes() > self.len_max_bytes
            || self.memory.of(used.len_bytes()) > REPEATED_LEN_MAX_BYTES
            || self.work.of(used.steps) > REPEATED_STEPS_MAX
        {
            Refusal::OverBudget
        } else if used.response_len_bytes > self.budget.response_len_bytes
            || used.written_len_bytes > self.budget.written_len_bytes
            || used.steps > self.budget.steps
        {
            Refusal::NeedsLargerBudget
        } else {
            return Ok(());
        };
        self.refusal.set(Some(refusal));
        Err(TableError::Full)
    }
}

/// Rows whose reads are charged.
struct Metered<'a> {
    rows: &'a dyn Read,
    meter: &'a Meter,
}

impl Read for Metered<'_> {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        let row = self.rows.get(table, key)?;
        if table == row::CURRENT {
            self.meter.step(row_steps(row.as_ref().map_or(0, Bytes::len)))?;
        }
        Ok(row)
    }

    fn range(&self, table: TableId, keys: Bounds<'_>, direction: Direction) -> Rows<'_> {
        if table != row::CURRENT {
            return self.rows.range(table, keys, direction);
        }
        if let Err(refused) = self.meter.step(SEEK_STEPS) {
            return Box::new(std::iter::once(Err(refused)));
        }
        Box::new(self.rows.range(table, keys, direction).map(|item| {
            let (key, row) = item?;
            self.meter.step(row_steps(key.len() + row.len()))?;
            Ok((key, row))
        }))
    }
}
