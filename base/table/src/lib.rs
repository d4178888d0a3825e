//! Ordered byte tables, in which a state machine stores its rows.
//!
//! A state machine uses a few tables, each an ordered map from bytes to bytes, and changes them
//! with one atomic [`Batch`] at a time. It can run on memory (ephemeral keyspaces), on memory with
//! simulated power failures (simulator) and on disk (the `storage` crate), because it uses only
//! these traits.
//!
//! **Invariant:** a committed batch is visible whole or not at all, even after a crash; batches
//! become durable in the order of their commits. Durability itself may lag behind:
//! [`Persist::persist`] waits for it.

#![forbid(unsafe_code)]

mod areas;
mod batch;
pub mod bugs;
mod files;
mod lagging;
mod memory;
mod overlay;
mod shard_engine;
mod sharded;
mod snapshot;

pub use batch::{Batch, Change};
pub use files::{FileSet, MergeGoal, Record, Records, SortedFile, WriteFile};
pub use lagging::LaggingEngine;
#[cfg(debug_assertions)]
pub use memory::read_steps;
pub use memory::{MemoryEngine, MemoryTables, is_empty};
pub use overlay::{Overlay, changed};
pub use shard_engine::ShardEngine;
pub use sharded::ShardedTables;
pub use snapshot::{ChunkReader, SnapshotCursor, SnapshotError, SnapshotWriter};

use quorate_types::Bytes;
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

/// One of a state machine's tables. Numbers are part of the disk format, and are never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TableId(pub u8);

/// Which way a range is walked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    /// From the lowest key up.
    Forward,
    /// From the highest key down.
    Backward,
}

/// The ends of a range of keys.
pub type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// A key and its value.
pub type Row = (Bytes, Bytes);

/// Rows in order. After an `Err` the iterator's further items mean nothing.
pub type Rows<'a> = Box<dyn Iterator<Item = Result<Row, TableError>> + 'a>;

/// Reading, from the newest state or from a snapshot.
pub trait Read {
    /// The value under `key`.
    ///
    /// # Errors
    /// [`TableError`] if the rows cannot be read.
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, TableError>;

    /// The rows with these keys, walked in `direction`. An empty or inverted range gives none.
    fn range(&self, table: TableId, keys: Bounds<'_>, direction: Direction) -> Rows<'_>;
}

/// A state that no later commit changes.
pub trait Snapshot: Read + Send + Sync {
    /// The tables that may have rows, in ascending order.
    fn tables(&self) -> Vec<TableId>;
}

/// A machine's tables.
pub trait Tables: Read + Send {
    /// Makes all of `batch` visible at once.
    ///
    /// # Errors
    /// [`TableError`]; then nothing of the batch is visible, and the caller must stop using the
    /// tables.
    fn commit(&mut self, batch: Batch) -> Result<(), TableError>;

    /// The state as of the last commit, for as long as the caller keeps it. Costs O(1).
    fn snapshot(&self) -> Arc<dyn Snapshot>;

    /// A handle that waits, on whatever thread calls it, until all that was committed before is
    /// durable.
    fn persist_handle(&self) -> Arc<dyn Persist>;

    /// The storage size of the tables; never 0.
    fn len_bytes(&self) -> u64;

    /// How many bytes a cleanup may write now without filling the disk.
    fn spare_len_bytes(&self) -> u64 {
        u64::MAX
    }

    /// Measures the disk of the tables. `None` if they have none, or it does not report its space.
    fn disk_room(&self) -> Option<DiskRoom> {
        None
    }
}

/// The space on a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DiskRoom {
    pub free_bytes: u64,
    /// The part of the disk that writes which add data must not use.
    pub reserve_bytes: u64,
}

/// The disk below the tables, for other threads than the one that commits.
pub trait Persist: Send + Sync {
    /// Returns when all that was committed before the call survives a power failure.
    ///
    /// # Errors
    /// [`TableError`]; then what is durable is unknown, and the node must stop.
    fn persist(&self) -> Result<(), TableError>;

    /// Like [`Persist::persist`], and calls the function whenever a part of the work is done. That
    /// must neither wait nor use the tables.
    ///
    /// # Errors
    /// As for `persist`.
    fn persist_reporting(&self, _on_progress: &dyn Fn()) -> Result<(), TableError> {
        self.persist()
    }

    /// Like [`Persist::persist`], and also waits until the rows that were replaced or deleted
    /// before the call have left the files. Commits and reads continue meanwhile. Snapshots keep
    /// their files until they are dropped.
    ///
    /// # Errors
    /// [`TableError::Full`] if there is no disk space for a merge; the tables are unchanged. Others
    /// as for `persist`.
    fn defragment(&self) -> Result<(), TableError> {
        self.persist()
    }

    /// The size of the tables; 0 if they are in memory.
    fn len_bytes(&self) -> u64 {
        0
    }
}

/// Opens and replaces the tables of state machines.
pub trait Engine: Send + Sync {
    /// Opens the tables named `space`, which are empty if they do not exist yet.
    ///
    /// # Errors
    /// [`TableError`] if they exist and cannot be opened.
    fn open(&self, space: &str) -> Result<Box<dyn Tables>, TableError>;

    /// Creates an empty set of tables next to those of `space`, and discards an earlier unfinished
    /// one. A crash leaves the tables of `space` unchanged.
    ///
    /// # Errors
    /// [`TableError`]; nothing changed for `space`.
    fn stage(&self, space: &str) -> Result<Box<dyn Tables>, TableError>;

    /// Replaces the tables of `space` by the staged ones, durably and atomically, and returns them.
    /// Snapshots of the old ones stay readable until they are dropped.
    ///
    /// # Errors
    /// [`TableError`]; then after a restart `space` has either the old or the new tables, whole.
    fn promote(&self, space: &str, staged: Box<dyn Tables>) -> Result<Box<dyn Tables>, TableError>;

    /// Deletes the spaces for which `is_removed` returns true. Nothing may commit to them any more.
    ///
    /// # Errors
    /// [`TableError`]. Parts of these spaces remain, as after a crash. The call can be repeated.
    fn remove(&self, is_removed: &dyn Fn(&str) -> bool) -> Result<(), TableError>;

    /// Replaces the damaged tables of `space`, which are not open, by new ones. If the old ones can
    /// be opened at all, `salvage` fills the new ones. An engine with files keeps the old ones
    /// under another name.
    ///
    /// # Errors
    /// [`TableError`]; `space` has its old tables, the new ones, or empty ones.
    fn set_aside(&self, space: &str, salvage: Salvage<'_>) -> Result<(), TableError> {
        let _ = salvage;
        self.remove(&|other| other == space)
    }
}

/// Copies rows from damaged tables to empty ones.
pub type Salvage<'a> = &'a dyn Fn(Box<dyn Tables>, Box<dyn Tables>) -> Result<(), TableError>;

/// Why tables could not be read or written. All are fatal for the machine on them.
#[derive(Debug, Clone)]
pub enum TableError {
    /// The disk is full.
    Full,
    /// The rows on disk are damaged.
    Corrupt {
        /// A description of the damage, for the operator.
        detail: Arc<str>,
    },
    /// The disk or its file system failed.
    Io {
        /// The operation and its error, for the operator.
        detail: Arc<str>,
    },
}

impl fmt::Display for TableError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TableError::Full => write!(f, "the disk is full"),
            TableError::Corrupt { detail } => write!(f, "the tables are damaged: {detail}"),
            TableError::Io { detail } => write!(f, "cannot read or write the tables: {detail}"),
        }
    }
}

impl std::error::Error for TableError {}
