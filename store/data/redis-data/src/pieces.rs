//! Passes data on in *pieces*: small datasets that have each key in exactly one of them.
//!
//! A backup must read a shard whose copy does not fit into memory. So it [sorts](Sort) the rows by
//! key, and loads a few keys at a time. A value is never divided.

use crate::dataset::Dataset;
use quorate_table::TableError;
use std::io;

/// About how much memory a loaded row needs besides its bytes.
const ROW_OVERHEAD_BYTES: u64 = 64;
/// A value of up to this size is always loaded, so that a full node can still be saved.
const VALUE_UNCHECKED_BYTES: u64 = 4 << 20;
/// A larger value needs another check of the memory whenever it has grown by this much.
const CHECK_INTERVAL_BYTES: u64 = 1 << 20;
/// An error shows this much of a key.
const SHOWN_KEY_MAX_BYTES: usize = 200;

/// A key and a value for a [`Sort`].
pub type SortPair = (Vec<u8>, Vec<u8>);
/// Pairs in the order of their keys. Do not continue after an error.
pub type SortedPairs = Box<dyn Iterator<Item = io::Result<SortPair>>>;

/// Sorts pairs with distinct keys. It may keep them on a disk.
pub trait Sort: Send {
    /// Adds a pair.
    ///
    /// # Errors
    /// If it cannot be stored.
    fn push(&mut self, key: Vec<u8>, value: Vec<u8>) -> io::Result<()>;

    /// Returns all pairs.
    ///
    /// # Errors
    /// If they cannot be stored or read.
    fn finish(self: Box<Self>) -> io::Result<SortedPairs>;
}

/// Sorts in memory.
impl Sort for Vec<SortPair> {
    fn push(&mut self, key: Vec<u8>, value: Vec<u8>) -> io::Result<()> {
        Vec::push(self, (key, value));
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> io::Result<SortedPairs> {
        self.sort_unstable();
        Ok(Box::new(self.into_iter().map(Ok)))
    }
}

/// Why data was not passed on completely.
#[derive(Debug, thiserror::Error)]
pub enum PieceError {
    #[error(transparent)]
    Tables(#[from] TableError),
    /// The sort or the receiver of the pieces has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// One value does not fit into memory a second time.
    #[error(
        "a copy of the key \"{key}\" needs more than {} MiB, and this node does not have that much memory left: \
         use a node with more free memory, or make the value smaller",
        len_bytes >> 20
    )]
    TooLarge { key: String, len_bytes: u64 },
}

/// Decides where a piece ends, and passes it to its receiver.
pub struct Pieces<'a> {
    piece_len_bytes: u64,
    has_memory: &'a dyn Fn() -> bool,
    receive: &'a mut dyn FnMut(Dataset) -> io::Result<()>,
    /// The memory of the current piece, and of its last value.
    len_bytes: u64,
    value_len_bytes: u64,
    /// The size of that value at which the memory is checked next.
    check_at_bytes: u64,
}

impl<'a> Pieces<'a> {
    /// A piece ends with the value with which it reaches about `piece_len_bytes` of memory. While a
    /// large value is loaded, `has_memory` says whether it may grow by another MiB.
    pub fn new(
        piece_len_bytes: u64,
        has_memory: &'a dyn Fn() -> bool,
        receive: &'a mut dyn FnMut(Dataset) -> io::Result<()>,
    ) -> Pieces<'a> {
        Pieces {
            piece_len_bytes,
            has_memory,
            receive,
            len_bytes: 0,
            value_len_bytes: 0,
            check_at_bytes: VALUE_UNCHECKED_BYTES,
        }
    }

    /// Starts the next value. Returns whether the current piece must be [ended](Pieces::end) first.
    #[must_use]
    pub fn begin_value(&mut self) -> bool {
        self.value_len_bytes = 0;
        self.check_at_bytes = VALUE_UNCHECKED_BYTES;
        self.len_bytes >= self.piece_len_bytes
    }

    /// Counts a row of the current value before it is loaded.
    ///
    /// # Errors
    /// [`PieceError::TooLarge`] if there is no memory for it.
    pub fn count_row(&mut self, key: &[u8], row_len_bytes: usize) -> Result<(), PieceError> {
        let len_bytes = row_len_bytes as u64 + ROW_OVERHEAD_BYTES;
        self.len_bytes += len_bytes;
        self.value_len_bytes += len_bytes;
        if self.value_len_bytes < self.check_at_bytes {
            return Ok(());
        }

        self.check_at_bytes = self.value_len_bytes + CHECK_INTERVAL_BYTES;
        if (self.has_memory)() {
            return Ok(());
        }
        let key = key[..key.len().min(SHOWN_KEY_MAX_BYTES)].escape_ascii().to_string();
        Err(PieceError::TooLarge { key, len_bytes: self.value_len_bytes })
    }

    /// Passes on the current piece.
    ///
    /// # Errors
    /// Those of the receiver.
    pub fn end(&mut self, piece: Dataset) -> io::Result<()> {
        self.len_bytes = 0;
        (self.receive)(piece)
    }
}
