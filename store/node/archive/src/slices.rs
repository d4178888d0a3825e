//! Divides Redis data by the hashes of its keys, and keeps the slices in temporary tables.
//!
//! **Problem:** Redis data can be read and changed only in memory, and a shard can be larger than
//! the memory of a command.
//!
//! **Idea:** the input is read once, and each of its records is appended to the queue of one
//! *slice*. Then one slice after the other is loaded from its queue (ADR 78).
//!
//! **Invariant:** the slices depend only on the backup and on [`MemoryLimits::slice_len_bytes`]. So
//! all members of a restored cluster load the same keys in the same order.

use crate::source::MemoryLimits;
use quorate_redis_data::{Dataset, HashSeed};
use quorate_table::{Batch, TableError, TableId, Tables};
use quorate_types::Bytes;
use quorate_types::codec::{DecodeError, Reader, Write};

/// No snapshot has this table.
const BLOCKS: TableId = TableId(u8::MAX);
/// The end of a queue moves from memory to the tables at this size.
const BLOCK_LEN_BYTES: usize = 32 << 10;
/// This limits the memory of those ends. Slices grow if the data needs more of them.
const SLICES_MAX: u64 = 1024;
/// With the seed of a dataset, all keys of a slice would crowd in a part of its hash tables.
const SEED: HashSeed = HashSeed(0x0051_1CE5);

/// Gets one slice after the other. No two of them have the same key.
pub type SliceSink<'a> = &'a mut dyn FnMut(Dataset) -> Result<(), TableError>;

/// How many slices there are, and which one has a key.
#[derive(Clone, Copy)]
pub(crate) struct Slicing {
    pub count: u16,
}

impl Slicing {
    /// For input of this size.
    pub fn new(len_bytes: u64, limits: MemoryLimits) -> Slicing {
        Slicing { count: len_bytes.div_ceil(limits.slice_len_bytes).clamp(1, SLICES_MAX) as u16 }
    }

    pub fn slice_of(self, key: &[u8]) -> u16 {
        (SEED.hash(key) % u64::from(self.count)) as u16
    }
}

/// A sequence of records. Its methods need the same [`Blocks`] each time.
#[derive(Clone, Default)]
pub(crate) struct Queue {
    blocks: Vec<u64>,
    /// The records after the last block.
    end: Vec<u8>,
    pub len_bytes: u64,
}

/// Stores the blocks of several queues.
pub(crate) struct Blocks {
    tables: Box<dyn Tables>,
    count: u64,
}

impl Blocks {
    pub fn new(tables: Box<dyn Tables>) -> Blocks {
        Blocks { tables, count: 0 }
    }
}

/// The error for temporary data that differs from what was written.
pub(crate) fn changed(error: DecodeError) -> TableError {
    TableError::Io { detail: format!("temporary data has changed: {error}").into() }
}

impl Queue {
    pub fn push(&mut self, blocks: &mut Blocks, record: &[u8]) -> Result<(), TableError> {
        self.len_bytes += record.len() as u64;
        self.end.put_bytes(record);
        if self.end.len() >= BLOCK_LEN_BYTES {
            self.flush(blocks)?;
            // A buffer that grows step by step would copy all records once more.
            self.end.reserve(BLOCK_LEN_BYTES + BLOCK_LEN_BYTES / 2);
        }
        Ok(())
    }

    /// Frees the memory of the last records.
    pub fn flush(&mut self, blocks: &mut Blocks) -> Result<(), TableError> {
        let block = std::mem::take(&mut self.end);
        if block.is_empty() {
            return Ok(());
        }
        let mut batch = Batch::new();
        let key = Bytes::copy_from_slice(&blocks.count.to_be_bytes());
        batch.put(BLOCKS, key, block.into());
        blocks.tables.commit(batch)?;

        self.blocks.push(blocks.count);
        blocks.count += 1;
        Ok(())
    }

    /// All records, in order. Do not continue after an error.
    pub fn records(self, blocks: &Blocks) -> impl Iterator<Item = Result<Bytes, TableError>> {
        let read = |number: u64| {
            let block = blocks.tables.get(BLOCKS, &number.to_be_bytes())?;
            block.ok_or_else(|| changed(DecodeError::Invalid { field: "block" }))
        };
        let mut unread = self.blocks.into_iter().map(read).chain([Ok(self.end.into())]);
        let mut block = Reader::new(Bytes::new());

        std::iter::from_fn(move || {
            while block.remaining() == 0 {
                match unread.next()? {
                    Ok(next) => block = Reader::new(next),
                    Err(error) => return Some(Err(error)),
                }
            }
            Some(block.bytes().map_err(changed))
        })
    }
}
