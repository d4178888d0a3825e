//! The newest rows of a table, in memory.
//!
//! **Problem.** A map that is always sorted compares each new key with about twenty others, but
//! most tables are written and hardly ever read. **Idea.** A commit appends its rows. The first
//! lookup of a key adds all rows to an index, and the first scan of a range sorts them. Later ones
//! only add what is new. **Invariant.** Rows are never changed or removed, so a state consists of
//! the rows up to its last commit.

use quorate_table::{Bounds, Change, Direction, Record};
use quorate_types::Bytes;
use std::collections::HashMap;
use std::ops::{Bound, Range};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// The approximate memory of a row besides its key and value.
const OVERHEAD_LEN_BYTES: usize = 128;
/// Rows are kept in chunks of this length, which never move.
const CHUNK_ROWS: usize = 1 << 10;

/// `None` for a deleted row.
pub(super) type Value = Option<Bytes>;

/// Shared by the writer of the tables and all readers.
#[derive(Default)]
pub(super) struct RecentRows(RwLock<Rows>);

struct Row {
    key: Bytes,
    value: Value,
    /// The number of its commit.
    number: u64,
    /// Where the previous row with this key is, once this one is in the index.
    previous: Option<u32>,
}

#[derive(Default)]
struct Rows {
    /// In the order of their commits.
    chunks: Vec<Vec<Row>>,
    len: u32,
    len_bytes: u64,
    /// Where the last row of each key is, among the first `indexed` rows.
    index: HashMap<Bytes, u32>,
    indexed: u32,
    /// Where the first `sorted` rows are, see [`Rows::order`]. Each run has at most half the length
    /// of the one before.
    runs: Vec<Arc<Vec<u32>>>,
    sorted: u32,
}

impl Rows {
    fn row(&self, at: u32) -> &Row {
        &self.chunks[at as usize / CHUNK_ROWS][at as usize % CHUNK_ROWS]
    }

    fn push(&mut self, row: Row) {
        let value_len = row.value.as_ref().map_or(0, Bytes::len);
        self.len_bytes += (OVERHEAD_LEN_BYTES + row.key.len() + value_len) as u64;
        if (self.len as usize).is_multiple_of(CHUNK_ROWS) {
            self.chunks.push(Vec::new());
        }
        self.chunks.last_mut().expect("just added").push(row);
        self.len += 1;
    }

    fn add_to_index(&mut self) {
        for at in self.indexed..self.len {
            let row = &mut self.chunks[at as usize / CHUNK_ROWS][at as usize % CHUNK_ROWS];
            row.previous = self.index.insert(row.key.clone(), at);
        }
        self.indexed = self.len;
    }

    /// The rows from `first` on, by key. Of equal keys, the last row comes first.
    fn order(&self, first: u32) -> Vec<u32> {
        let keys = || (first..self.len).map(|at| &self.row(at).key[..]);
        // Keys often begin alike. The next bytes of each, as a number, decide most comparisons.
        let Some(one) = keys().next() else { return Vec::new() };
        let common = keys().fold(one.len(), |common, key| {
            if key.get(..common) == Some(&one[..common]) {
                common
            } else {
                one.iter().zip(key).take_while(|(left, right)| left == right).count()
            }
        });
        let mut order: Vec<(u64, u32)> =
            keys().map(|key| leading(&key[common..])).zip(first..).collect();
        order.sort_unstable_by(|left, right| {
            left.0.cmp(&right.0).then_with(|| self.compare(left.1, right.1))
        });
        order.into_iter().map(|(_, at)| at).collect()
    }

    fn compare(&self, left: u32, right: u32) -> std::cmp::Ordering {
        self.row(left).key.cmp(&self.row(right).key).then(right.cmp(&left))
    }

    /// How many of these rows, from the first one on, have the same key.
    fn count_versions<'a>(&self, mut rows: impl Iterator<Item = &'a u32>) -> usize {
        let Some(first) = rows.next() else { return 0 };
        1 + rows.take_while(|at| self.row(**at).key == self.row(*first).key).count()
    }

    fn sort(&mut self) {
        let mut run = self.order(self.sorted);
        while let Some(before) = self.runs.pop_if(|before| before.len() < 2 * run.len()) {
            run = [&before[..], &run].concat();
            // The sort detects that both parts are already sorted.
            run.sort_by(|left, right| self.compare(*left, *right));
        }
        self.runs.push(Arc::new(run));
        self.sorted = self.len;
    }
}

/// The first eight bytes as a number; missing ones count as 0.
fn leading(bytes: &[u8]) -> u64 {
    let mut first = [0; 8];
    let len = bytes.len().min(8);
    first[..len].copy_from_slice(&bytes[..len]);
    u64::from_be_bytes(first)
}

impl RecentRows {
    fn read(&self) -> RwLockReadGuard<'_, Rows> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Rows> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds the change of a row by the commit with this number.
    pub(super) fn push(&self, change: Change, number: u64) {
        self.write().push(Row { key: change.key, value: change.value, number, previous: None });
    }

    /// The approximate memory of all rows; 0 if there are none.
    pub(super) fn len_bytes(&self) -> u64 {
        self.read().len_bytes
    }

    pub(super) fn count(&self) -> u64 {
        self.read().len.into()
    }

    /// The value of the key in the state after `commit`. `None` if these rows do not contain it.
    pub(super) fn get(&self, key: &[u8], commit: u64) -> Option<Value> {
        let mut rows = self.read();
        if rows.indexed < rows.len {
            drop(rows);
            self.write().add_to_index();
            rows = self.read();
        }
        let mut at = rows.index.get(key).copied();
        while let Some(row) = at.map(|at| rows.row(at)) {
            if row.number <= commit {
                return Some(row.value.clone());
            }
            at = row.previous;
        }
        None
    }

    /// The rows between the bounds in the state after `commit`, deleted rows included. Of equal
    /// keys in several parts, the row in the last part counts.
    pub(super) fn range(
        self: &Arc<Self>,
        (from, to): Bounds<'_>,
        direction: Direction,
        commit: u64,
    ) -> Vec<RecentRange> {
        let mut rows = self.read();
        if rows.sorted < rows.len {
            drop(rows);
            self.write().sort();
            rows = self.read();
        }
        let is_before = |key: &[u8]| match from {
            Bound::Included(from) => key < from,
            Bound::Excluded(from) => key <= from,
            Bound::Unbounded => false,
        };
        let is_after = |key: &[u8]| match to {
            Bound::Included(to) => key > to,
            Bound::Excluded(to) => key >= to,
            Bound::Unbounded => false,
        };
        let part = |run: &Arc<Vec<u32>>| {
            let first = run.partition_point(|at| is_before(&rows.row(*at).key));
            let len = run[first..].partition_point(|at| !is_after(&rows.row(*at).key));
            let rest = first..first + len;
            (len > 0).then(|| RecentRange {
                rows: self.clone(),
                run: run.clone(),
                rest,
                direction,
                commit,
            })
        };
        rows.runs.iter().filter_map(part).collect()
    }

    /// Prepares rows to which nothing is added anymore.
    pub(super) fn close(&self) {
        let mut rows = self.write();
        if rows.indexed > 0 {
            // Else, the next lookup would have to wait until `last_rows` has sorted them.
            rows.add_to_index();
        }
    }

    /// The last row of each key, sorted by key, after [`RecentRows::close`]. A key that was written
    /// and deleted here is left out, unless it `is_stored` elsewhere.
    pub(super) fn last_rows(&self, is_stored: impl Fn(&[u8]) -> bool) -> Vec<Record> {
        let rows = self.read();
        let order = rows.order(0);
        let by_key = order.chunk_by(|one, other| rows.row(*one).key == rows.row(*other).key);
        let last: Vec<(u32, bool)> =
            by_key.map(|versions| (versions[0], versions.len() > 1)).collect();
        drop(rows);
        let record = |(at, was_written): (u32, bool)| {
            let rows = self.read();
            let key = rows.row(at).key.clone();
            let value = rows.row(at).value.clone();
            drop(rows);
            (value.is_some() || !was_written || is_stored(&key)).then_some((key, value))
        };
        last.into_iter().filter_map(record).collect()
    }
}

/// A part of the rows of a state, by key.
pub(super) struct RecentRange {
    rows: Arc<RecentRows>,
    run: Arc<Vec<u32>>,
    /// The remaining positions in `run`.
    rest: Range<usize>,
    direction: Direction,
    commit: u64,
}

impl Iterator for RecentRange {
    type Item = (Bytes, Value);

    fn next(&mut self) -> Option<Self::Item> {
        let rows = self.rows.read();
        loop {
            let rest = &self.run[self.rest.clone()];
            let versions = match self.direction {
                Direction::Forward => {
                    let len = rows.count_versions(rest.iter());
                    self.rest.start += len;
                    &rest[..len]
                }
                Direction::Backward => {
                    let len = rows.count_versions(rest.iter().rev());
                    self.rest.end -= len;
                    &rest[rest.len() - len..]
                }
            };
            if versions.is_empty() {
                return None;
            }
            if let Some(row) =
                versions.iter().map(|at| rows.row(*at)).find(|row| row.number <= self.commit)
            {
                return Some((row.key.clone(), row.value.clone()));
            }
        }
    }
}
