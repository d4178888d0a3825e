//! Writes Redis data to a Redis dump file.
//!
//! The data is in memory, and its owner cannot stop while a file is written. But a view of its tables is immutable: a
//! second copy is loaded from it, chunk by chunk, and written to the file. So this temporarily needs memory for one
//! chunk.

use crate::export::{ExportError, Exported};
use quorate_crdt::MergedData;
use quorate_redis_data::rdb::Writer;
use quorate_redis_data::{Dataset, TransactionId, UnixMs};
use quorate_table::{MemoryTables, Snapshot, SnapshotWriter, TableError};
use quorate_types::Bytes;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufWriter, Seek};
use std::path::Path;
use std::sync::Arc;

const BUFFER_LEN_BYTES: usize = 1 << 20;
/// How many keys are written before checking whether the caller still wants the file.
const KEYS_PER_CHECK: usize = 1024;

/// Writes the Redis data of a keyspace with one leader to a file in the directory `scratch`, without keys that have
/// expired at `now`. The wall clock is ahead of the time that keys expire by; `ahead_ms` corrects that. It stops early
/// if `is_wanted` returns false.
///
/// # Errors
/// [`ExportError`].
pub fn export_redis(
    rows: &dyn Snapshot,
    ahead_ms: i64,
    now: UnixMs,
    scratch: &Path,
    is_wanted: &dyn Fn() -> bool,
) -> Result<Exported, ExportError> {
    let mut writer = begin_file(scratch)?;
    let chunks = Dataset::chunks(rows)?;
    for number in 0..chunks {
        let chunk = Dataset::load_chunk(rows, number, chunks)?;
        write_functions(&mut writer, &chunk)?;
        write_dataset(&mut writer, &chunk, now, ahead_ms, is_wanted)?;
    }
    end_file(writer)
}

/// Writes the shards of a linearizable keyspace to a dump file. Only one shard is in memory.
pub struct ShardsExport {
    writer: Writer<BufWriter<File>>,
    /// The transactions that the shards so far have committed. `None` before the first shard.
    decided: Option<BTreeSet<TransactionId>>,
    /// The chunks of the current shard so far.
    rows: Option<SnapshotWriter>,
    now: UnixMs,
}

impl ShardsExport {
    /// Begins a file in the directory `scratch`, without keys that have expired at `now`.
    ///
    /// # Errors
    /// [`ExportError`]; the same for all other methods.
    pub fn new(now: UnixMs, scratch: &Path) -> Result<ShardsExport, ExportError> {
        Ok(ShardsExport { writer: begin_file(scratch)?, decided: None, rows: None, now })
    }

    /// Adds a chunk of the rows of a shard. The first one replaces all earlier ones. Returns the rows after the last
    /// one.
    ///
    /// # Errors
    /// As above.
    pub fn add_rows(
        &mut self,
        chunk: &Bytes,
        is_first: bool,
    ) -> Result<Option<Arc<dyn Snapshot>>, ExportError> {
        let corrupt = |error| TableError::Corrupt { detail: format!("the rows of a shard: {error}").into() };
        let earlier = self.rows.take().filter(|_| !is_first);
        let mut rows = earlier.unwrap_or_else(|| SnapshotWriter::new(Box::new(MemoryTables::new())));
        if rows.store(chunk).map_err(corrupt)? {
            return Ok(Some(rows.finish().map_err(corrupt)?.snapshot()));
        }
        self.rows = Some(rows);
        Ok(None)
    }

    /// Writes a shard, with the arguments of [`export_redis`]. All shards must be from one moment, and the last one
    /// must come first: it has the decisions of transactions that the others have not finished.
    ///
    /// # Errors
    /// As above.
    pub fn add_shard(
        &mut self,
        rows: &dyn Snapshot,
        ahead_ms: i64,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<(), ExportError> {
        self.add_dataset(Dataset::load_chunk(rows, 0, 1)?, ahead_ms, is_wanted)
    }

    /// The same for a replica that may be behind. It may have missed a split, so it omits the buckets from `next` on:
    /// the file has them from a higher shard.
    ///
    /// # Errors
    /// As above.
    pub fn add_replica(
        &mut self,
        rows: &dyn Snapshot,
        next: Option<u8>,
        ahead_ms: i64,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<(), ExportError> {
        let mut shard = self.begin_shard(Dataset::load_chunk(rows, 0, 1)?)?;
        if let Some(next) = next.filter(|next| u16::from(*next) < shard.buckets().end) {
            drop(shard.split_off(next));
        }
        write_dataset(&mut self.writer, &shard, self.now, ahead_ms, is_wanted)
    }

    /// The same for a shard in memory.
    ///
    /// # Errors
    /// As above.
    pub fn add_dataset(
        &mut self,
        shard: Dataset,
        ahead_ms: i64,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<(), ExportError> {
        let shard = self.begin_shard(shard)?;
        write_dataset(&mut self.writer, &shard, self.now, ahead_ms, is_wanted)
    }

    /// Returns the shard without open transactions.
    fn begin_shard(&mut self, mut shard: Dataset) -> io::Result<Dataset> {
        // All shards have the same functions.
        if self.decided.is_none() {
            write_functions(&mut self.writer, &shard)?;
        }
        shard.finish_all(self.decided.get_or_insert_default());
        Ok(shard)
    }

    /// Ends the file.
    ///
    /// # Errors
    /// As above.
    pub fn finish(self) -> Result<Exported, ExportError> {
        end_file(self.writer)
    }
}

fn write_functions(writer: &mut Writer<BufWriter<File>>, dataset: &Dataset) -> io::Result<()> {
    dataset.library_codes().into_iter().try_for_each(|code| writer.function(&code))
}

/// Writes the data of a causal or eventual keyspace to a dump file, one shard after the other. Only one shard is in
/// memory.
pub struct MergedExport {
    writer: Writer<BufWriter<File>>,
    shard: MergedData,
    now: UnixMs,
}

impl MergedExport {
    /// Begins a file in the directory `scratch`, without keys that have expired at `now`.
    ///
    /// # Errors
    /// [`ExportError`]; the same for all other methods.
    ///
    /// # Panics
    /// If `databases` is 0.
    pub fn new(databases: u16, now: UnixMs, scratch: &Path) -> Result<MergedExport, ExportError> {
        Ok(MergedExport { writer: begin_file(scratch)?, shard: MergedData::new(databases, "causal"), now })
    }

    /// Adds a chunk of the rows of a shard. The first one replaces all earlier ones. The last one writes the shard.
    ///
    /// # Errors
    /// As above.
    pub fn add_rows(
        &mut self,
        rows: &Bytes,
        is_first: bool,
        is_last: bool,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<(), ExportError> {
        if is_first {
            self.shard = MergedData::new(self.shard.dataset().databases(), "causal");
        }
        self.shard.restore_rows(rows)?;
        if is_last {
            write_dataset(&mut self.writer, self.shard.dataset(), self.now, 0, is_wanted)
        } else {
            Ok(())
        }
    }

    /// Ends the file.
    ///
    /// # Errors
    /// As above.
    pub fn finish(self) -> Result<Exported, ExportError> {
        end_file(self.writer)
    }
}

fn begin_file(scratch: &Path) -> io::Result<Writer<BufWriter<File>>> {
    let out = BufWriter::with_capacity(BUFFER_LEN_BYTES, tempfile::tempfile_in(scratch)?);
    Writer::new(out, "quorate-ver", env!("CARGO_PKG_VERSION"))
}

fn end_file(writer: Writer<BufWriter<File>>) -> Result<Exported, ExportError> {
    let (out, len_bytes) = writer.finish()?;
    let mut file: File = out.into_inner().map_err(io::IntoInnerError::into_error)?;
    file.rewind()?;
    Ok(Exported { file, len_bytes })
}

fn write_dataset(
    writer: &mut Writer<BufWriter<File>>,
    dataset: &Dataset,
    now: UnixMs,
    ahead_ms: i64,
    is_wanted: &dyn Fn() -> bool,
) -> Result<(), ExportError> {
    let now = UnixMs(now.0 - ahead_ms);
    for database in 0..dataset.databases() {
        let there = || dataset.entries(database, now);
        let keys = there().count();
        if keys > 0 {
            let expiring = there().filter(|entry| entry.expires_at_ms.is_some()).count();
            writer.database(database.into(), keys as u64, expiring as u64)?;
        }
        for (at, entry) in there().enumerate() {
            if at % KEYS_PER_CHECK == 0 && !is_wanted() {
                return Err(ExportError::Unwanted);
            }
            entry.write(writer, ahead_ms)?;
        }
    }
    Ok(())
}
