//! Turns the chunks of a shard with Redis data into small datasets.
//!
//! **Problem:** a node has no memory for a copy of a shard, and may not even have a replica of it.
//! **Idea:** the rows are read once, sorted by key on the disk, and then loaded a few keys at a
//! time. **Invariant:** the memory does not grow with the shard, apart from its largest value.
//!
//! Source: ADR 77.

use crate::hash_seed::random_hash_seed;
use crate::sort::{Scratch, Sorter};
use quorate_crdt::SortedRegisters;
use quorate_redis_data::{Dataset, PieceError, Pieces, Sort, SortedRows, TABLES, TransactionId};
use quorate_table::{Batch, ChunkReader, MemoryTables, Read, TableError, Tables};
use quorate_types::{BUCKETS, Bytes};
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

/// The memory that a [`SortedShard`] needs besides the largest value: two sorts, a chunk, and a
/// piece.
pub const SHARD_SORT_MEMORY_BYTES: u64 = 16 << 20;
const PIECE_LEN_BYTES: u64 = 1 << 20;

/// The rows of one shard so far. All methods fail with a [`PieceError`].
pub struct SortedShard {
    rows: Rows,
    /// The few rows that are no Redis data, such as the log position.
    others: MemoryTables,
}

enum Rows {
    WithLeader(ChunkReader, Box<SortedRows>),
    /// `None` if no keys are wanted.
    Merged(Option<SortedRegisters>),
}

impl SortedShard {
    /// Without `has_keys`, it only collects the decisions of the shard about transactions.
    #[must_use]
    pub fn new(has_leader: bool, has_keys: bool, scratch: &Scratch) -> SortedShard {
        let new_sort = || Box::new(Sorter::within(scratch.clone())) as Box<dyn Sort>;
        let rows = if has_leader {
            Rows::WithLeader(ChunkReader::default(), Box::new(SortedRows::new(&new_sort, has_keys)))
        } else {
            Rows::Merged(has_keys.then(|| SortedRegisters::new(new_sort(), random_hash_seed())))
        };
        SortedShard { rows, others: MemoryTables::new() }
    }

    /// Adds the next chunk.
    pub fn add(&mut self, chunk: &Bytes) -> Result<(), PieceError> {
        let (chunks, rows) = match &mut self.rows {
            Rows::WithLeader(chunks, rows) => (chunks, rows),
            Rows::Merged(rows) => return rows.as_mut().map_or(Ok(()), |rows| rows.add(chunk)),
        };

        let mut others = Batch::new();
        for change in chunks.read(chunk).map_err(corrupt)? {
            let value = change.value.expect("a chunk deletes no rows");
            if TABLES.contains(&change.table) {
                rows.add(change.table, &change.key, value)?;
            } else {
                // Copies, so that they do not keep the chunk in memory.
                let [key, value] = [change.key, value].map(|bytes| Bytes::copy_from_slice(&bytes));
                others.put(change.table, key, value);
            }
        }
        Ok(self.others.commit(others)?)
    }

    /// The rows that are no Redis data. Only a shard with a leader has any.
    #[must_use]
    pub fn other_rows(&self) -> &dyn Read {
        &self.others
    }

    /// As [`Dataset::buckets`].
    #[must_use]
    pub fn buckets(&self) -> Range<u16> {
        match &self.rows {
            Rows::WithLeader(_, rows) => rows.buckets(),
            Rows::Merged(_) => 0..BUCKETS,
        }
    }

    /// Passes all keys to `receive`, after the last chunk. `decided` is as in
    /// [`Dataset::finish_all`], and `has_memory` as in [`Pieces::new`].
    pub fn finish(
        self,
        decided: &mut BTreeSet<TransactionId>,
        has_memory: &dyn Fn() -> bool,
        receive: &mut dyn FnMut(Dataset) -> io::Result<()>,
    ) -> Result<(), PieceError> {
        let mut pieces = Pieces::new(PIECE_LEN_BYTES, has_memory, receive);
        match self.rows {
            Rows::WithLeader(chunks, rows) if chunks.is_complete() => {
                rows.finish(decided, &mut pieces)
            }
            Rows::WithLeader(..) => Err(corrupt("the last chunk is missing").into()),
            Rows::Merged(rows) => rows.map_or(Ok(()), |rows| rows.finish(&mut pieces)),
        }
    }
}

fn corrupt(error: impl std::fmt::Display) -> TableError {
    TableError::Corrupt { detail: format!("the rows of a shard: {error}").into() }
}
