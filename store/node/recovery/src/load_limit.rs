//! Ends a start before its data has used up the memory.
//!
//! **Problem:** the system kills such a process, without a word in its log, and a supervisor starts
//! it again. The size of the tables does not say how much memory their data needs.
//!
//! **Idea:** the rows of Redis data pass a meter while they are loaded. At the limit, the reads
//! of all shards fail, and everything that was loaded is dropped. The same meter counts the
//! progress.
//!
//! **Invariant:** this failure never counts as damage, so the files stay as they are.
//!
//! Source: ADR 74.

use crate::error::OpenError;
use crate::load_progress::KeyspaceProgress;
use quorate_redis_data::{MemoryMeter, usable_memory_bytes};
use quorate_table::{
    Batch, Bounds, Direction, DiskRoom, Persist, Read, Rows, Snapshot, TableError, TableId, Tables,
};
use quorate_types::Bytes;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// The process is measured each time that rows of this size were read.
const MEASURED_BYTES: usize = 256 << 10;
/// What a row needs in memory besides its key and value.
const ROW_BYTES: usize = 64;

/// The memory that a start may fill.
#[derive(Clone, Debug)]
pub struct LoadLimit {
    /// Measures the process. If it has no limit, or a higher one, the operator knows better.
    pub meter: Arc<dyn MemoryMeter>,
    /// The memory of the machine or container, in bytes.
    pub available_bytes: u64,
}

/// The loading of one start. `None` after the start.
pub(crate) struct Loading(Option<Arc<Reads>>);

/// What all threads of a start share.
struct Reads {
    limit: Option<LoadLimit>,
    /// The size of all rows so far. It wraps around.
    read_bytes: AtomicUsize,
    is_exceeded: AtomicBool,
    has_ended: AtomicBool,
}

impl Loading {
    pub fn begin(limit: Option<LoadLimit>) -> Loading {
        Loading(Some(Arc::new(Reads {
            limit,
            read_bytes: AtomicUsize::new(0),
            is_exceeded: AtomicBool::new(false),
            has_ended: AtomicBool::new(false),
        })))
    }

    pub fn has_ended(&self) -> bool {
        self.0.is_none()
    }

    /// The same tables. Until [`Loading::end`], their reads count for `progress`, and fail at the
    /// limit.
    pub fn watch(
        &self,
        tables: Box<dyn Tables>,
        progress: &Arc<KeyspaceProgress>,
    ) -> Box<dyn Tables> {
        let Some(reads) = self.0.clone() else { return tables };
        Box::new(Watched { inner: tables, reads, progress: progress.clone() })
    }

    /// Fails if a read has failed because of the limit.
    pub fn check(&self, keyspace: &str) -> Result<(), OpenError> {
        let exceeded = self.0.as_ref().filter(|reads| reads.is_exceeded.load(Ordering::Relaxed));
        match exceeded.and_then(|reads| reads.limit.as_ref()) {
            Some(&LoadLimit { available_bytes, .. }) => {
                Err(OpenError::NoMemory { keyspace: keyspace.to_owned(), available_bytes })
            }
            None => Ok(()),
        }
    }

    pub fn end(&mut self) {
        if let Some(reads) = self.0.take() {
            reads.has_ended.store(true, Ordering::Relaxed);
        }
    }
}

impl Reads {
    /// Counts a row that was read.
    fn count(&self, len_bytes: usize) -> Result<(), TableError> {
        let Some(limit) = &self.limit else { return Ok(()) };
        let len_bytes = len_bytes + ROW_BYTES;
        let before = self.read_bytes.fetch_add(len_bytes, Ordering::Relaxed);

        if before == 0 || before % MEASURED_BYTES + len_bytes >= MEASURED_BYTES {
            let usable_bytes = usable_memory_bytes(limit.available_bytes);
            let process = limit.meter.measure();
            if process.is_some_and(|process| process.used > usable_bytes.max(process.max)) {
                self.is_exceeded.store(true, Ordering::Relaxed);
            }
        }

        // A shard that fails frees its memory. The others must not continue with that.
        if self.is_exceeded.load(Ordering::Relaxed) {
            return Err(TableError::Io { detail: "the memory is used up".into() });
        }
        Ok(())
    }
}

/// Tables, or one of their snapshots.
struct Watched<T> {
    inner: T,
    reads: Arc<Reads>,
    progress: Arc<KeyspaceProgress>,
}

impl<T> Watched<T> {
    fn is_loading(&self) -> bool {
        !self.reads.has_ended.load(Ordering::Relaxed)
    }

    fn count(&self, len_bytes: usize) -> Result<(), TableError> {
        self.progress.on_read(len_bytes);
        self.reads.count(len_bytes)
    }
}

impl<T: Deref<Target: Read>> Read for Watched<T> {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        let value = self.inner.get(table, key)?;
        if let Some(value) = value.as_ref().filter(|_| self.is_loading()) {
            self.count(value.len())?;
        }
        Ok(value)
    }

    fn range(&self, table: TableId, keys: Bounds<'_>, direction: Direction) -> Rows<'_> {
        let rows = self.inner.range(table, keys, direction);
        if !self.is_loading() {
            return rows;
        }
        Box::new(rows.map(|row| {
            let (key, value) = row?;
            self.count(key.len() + value.len())?;
            Ok((key, value))
        }))
    }
}

impl Snapshot for Watched<Arc<dyn Snapshot>> {
    fn tables(&self) -> Vec<TableId> {
        self.inner.tables()
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default would hide what the tables report")]
impl Tables for Watched<Box<dyn Tables>> {
    fn commit(&mut self, batch: Batch) -> Result<(), TableError> {
        self.inner.commit(batch)
    }

    fn snapshot(&self) -> Arc<dyn Snapshot> {
        let inner = self.inner.snapshot();
        if !self.is_loading() {
            return inner;
        }
        Arc::new(Watched { inner, reads: self.reads.clone(), progress: self.progress.clone() })
    }

    fn persist_handle(&self) -> Arc<dyn Persist> {
        self.inner.persist_handle()
    }

    fn len_bytes(&self) -> u64 {
        self.inner.len_bytes()
    }

    fn spare_len_bytes(&self) -> u64 {
        self.inner.spare_len_bytes()
    }

    fn disk_room(&self) -> Option<DiskRoom> {
        self.inner.disk_room()
    }
}
