//! Which files contain the rows of a set of tables, and when they are merged.
//!
//! **Problem:** files never change, so replaced and deleted rows stay on disk until a merge
//! rewrites their files. The disk must follow the live data. And a merge must work on a disk that
//! is nearly full, however large the table is.
//!
//! **Idea:** a table is a stack of *runs*, and a run is a sorted sequence of files. Each flush adds
//! a run. Runs of similar size are merged, so that reads visit few of them. Each file has a sample
//! of its keys, which shows how much of it is garbage. If 30 % of a table are garbage, all its runs
//! are merged. A merge proceeds by key in steps of one file. Each step releases the input files
//! that it has passed.
//!
//! **Invariant:** a merge step never changes what readers see. It removes a tombstone only together
//! with all older rows of its key, so a deleted row never returns.
//!
//! **Invariant:** a merge needs free space for one file per input run and one more.
//!
//! **Boundary:** this module does no I/O. The caller writes files, and stores the [`FileSet`] after
//! each change.
//!
//! Source: size-tiered compaction, with the steps of ScyllaDB's incremental compaction.

mod cursor;
mod memory;
mod run;
mod stack;

pub(crate) use memory::MemoryFiles;

use crate::{Bounds, Direction, Rows, TableError, TableId};
use quorate_types::Bytes;
use quorate_types::codec::{DecodeError, Reader, Write};
use stack::Stack;
use std::collections::BTreeMap;
use std::ops::Bound;

/// A key and its value. `None` is a tombstone: it hides the key in older runs.
pub type Record = (Bytes, Option<Bytes>);

/// Records in order. Items after an `Err` have no meaning.
pub type Records = Box<dyn Iterator<Item = Result<Record, TableError>>>;

/// An immutable file with at least one record, sorted by key. Clones share it.
pub trait SortedFile: Clone + 'static {
    /// Identifies the file in its [`FileSet`].
    fn number(&self) -> u64;

    /// The first and the last key.
    fn keys(&self) -> (&[u8], &[u8]);

    /// The space that it occupies.
    fn len_bytes(&self) -> u64;

    fn has_tombstones(&self) -> bool;

    /// The value or the tombstone of `key`; `None` if the file has neither.
    ///
    /// # Errors
    /// [`TableError`] if the file cannot be read.
    fn get(&self, key: &[u8]) -> Result<Option<Option<Bytes>>, TableError>;

    /// The records with these keys.
    fn range(&self, keys: Bounds<'_>, direction: Direction) -> Records;

    /// The records after `from` in ascending order, for a merge. They must not be cached: the file
    /// is removed soon.
    fn scan(&self, from: Bound<&[u8]>) -> Records;
}

/// Writes sorted records to a new, durable file.
pub type WriteFile<'a, F> = &'a mut dyn FnMut(&[Record]) -> Result<F, TableError>;

/// How much garbage may remain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MergeGoal {
    /// Less than 30 % of each table, or half a file.
    Bounded,
    /// None, because the disk is almost full. Merges in progress finish first.
    LowDisk,
    /// None of the garbage that exists now. Merges in progress start again with all runs.
    Defragment,
}

/// The files of some tables. A clone is a snapshot, and costs O(runs).
#[derive(Clone, Debug)]
pub struct FileSet<F> {
    tables: BTreeMap<TableId, Stack<F>>,
    /// The usual size of a file.
    file_len_bytes: u64,
    /// The number of merge steps so far. Merges take turns.
    steps: usize,
}

impl<F: SortedFile> FileSet<F> {
    /// No files. New ones get about `file_len_bytes` of records.
    #[must_use]
    pub fn new(file_len_bytes: u64) -> Self {
        FileSet { tables: BTreeMap::new(), file_len_bytes, steps: 0 }
    }

    /// The tables that were ever flushed, in ascending order.
    pub fn tables(&self) -> impl Iterator<Item = TableId> + '_ {
        self.tables.keys().copied()
    }

    pub fn files(&self) -> impl Iterator<Item = &F> {
        self.tables.values().flat_map(Stack::files)
    }

    /// The size of all files.
    #[must_use]
    pub fn len_bytes(&self) -> u64 {
        self.files().map(F::len_bytes).sum()
    }

    /// The goal of merges on a disk with this much free space.
    #[must_use]
    pub fn merge_goal(&self, free_len_bytes: u64, reserve_len_bytes: u64) -> MergeGoal {
        // Garbage must not use the space that writes need before they reach the reserve.
        match free_len_bytes.checked_sub(reserve_len_bytes) {
            Some(headroom) if self.garbage_len_bytes() <= headroom => MergeGoal::Bounded,
            _ => MergeGoal::LowDisk,
        }
    }

    /// An estimate of the space that merging all runs would free.
    #[must_use]
    pub fn garbage_len_bytes(&self) -> u64 {
        self.tables.values().map(|stack| stack.sizes().0).sum()
    }

    /// The number of runs in all tables.
    #[must_use]
    pub fn run_count(&self) -> usize {
        self.tables.values().map(Stack::run_count).sum()
    }

    /// The value of `key`.
    ///
    /// # Errors
    /// [`TableError`] if a file cannot be read.
    pub fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        self.tables.get(&table).map_or(Ok(None), |stack| stack.get(key))
    }

    /// The rows with these keys. The iterator keeps its files.
    pub fn range(&self, table: TableId, keys: Bounds<'_>, direction: Direction) -> Rows<'static> {
        match self.tables.get(&table) {
            Some(stack) => stack.range(keys, direction),
            None => Box::new(std::iter::empty()),
        }
    }

    /// Adds `records` as the newest run of `table`. They are sorted, and no key occurs twice.
    ///
    /// # Errors
    /// The error of `write`; the rows are unchanged.
    pub fn flush(
        &mut self,
        table: TableId,
        records: &[Record],
        write: WriteFile<'_, F>,
    ) -> Result<(), TableError> {
        self.tables.entry(table).or_default().flush(records, self.file_len_bytes, write)
    }

    /// Starts the merges that `goal` requires. Returns whether any merge is in progress.
    pub fn plan(&mut self, goal: MergeGoal) -> bool {
        self.tables.values_mut().for_each(|stack| stack.plan(goal, self.file_len_bytes));
        self.tables.values().any(|stack| stack.merges().next().is_some())
    }

    /// Whether a merge that removes tombstones is in progress.
    #[must_use]
    pub fn is_reclaiming(&self) -> bool {
        self.tables.values().any(|stack| stack.merges().next() == Some(0))
    }

    /// Whether flushes outrun merges: a table has too many runs, or is mostly garbage.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.tables.values().any(|stack| stack.is_behind(self.file_len_bytes))
    }

    /// Executes one step of one merge, which writes at most one file. Returns false if no merge is
    /// in progress, or if `free_len_bytes` is less than one file: the log needs the rest of the
    /// disk.
    ///
    /// # Errors
    /// [`TableError`] if a file cannot be read or written; nothing has changed.
    pub fn merge(
        &mut self,
        free_len_bytes: u64,
        write: WriteFile<'_, F>,
    ) -> Result<bool, TableError> {
        let of_table = |(table, stack): (&TableId, &Stack<F>)| {
            stack.merges().map(|tier| (*table, tier)).collect::<Vec<_>>()
        };
        let merges: Vec<_> = self.tables.iter().flat_map(of_table).collect();
        if merges.is_empty() || free_len_bytes < self.file_len_bytes {
            return Ok(false);
        }
        let (table, tier) = merges[self.steps % merges.len()];
        let stack = self.tables.get_mut(&table).expect("the merge belongs to this table");
        stack.merge(
            tier,
            self.file_len_bytes,
            self.file_len_bytes.min(free_len_bytes / 4),
            write,
        )?;
        self.steps += 1;
        Ok(true)
    }

    /// Appends the list of files.
    ///
    /// ```text
    /// list  =  count | (table u8 | count | tier*)*
    /// tier  =  count | run*                          oldest first; with several runs, the last is a merge's output
    /// run   =  first valid key | count | file*
    /// file  =  number | garbage samples (a bit each) | count | sampled key*
    /// ```
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_varint(self.tables.len() as u64);
        for (table, stack) in &self.tables {
            out.put_u8(table.0);
            stack.encode(out);
        }
    }

    /// Reads what [`FileSet::encode`] wrote. `file` finds a file by its number.
    ///
    /// # Errors
    /// [`DecodeError`], also if `file` returns `None`.
    pub fn decode(
        input: &mut Reader,
        file_len_bytes: u64,
        file: &mut dyn FnMut(u64) -> Option<F>,
    ) -> Result<Self, DecodeError> {
        let tables = input.list(|input| Ok((TableId(input.u8()?), Stack::decode(input, file)?)))?;
        Ok(FileSet { tables: tables.into_iter().collect(), file_len_bytes, steps: 0 })
    }
}
