//! Writes a dump file of a keyspace with Redis data, for backups and for `SYNC`.
//!
//! All kinds of keyspaces take the same path. The router reads one shard after the other in chunks,
//! and a [`SortedShard`] turns them into small pieces for the file.

use crate::pipe::PipeWriter;
use quorate_backup::{DumpWriter, ExportError, SHARD_SORT_MEMORY_BYTES, Scratch, SortedShard};
use quorate_driver::{BackupFailure, BackupStep, Handle, Keyspace};
use quorate_node::{shown_ahead_ms, wall_clock_ahead_ms};
use quorate_redis_data::rdb::Flavor;
use quorate_redis_data::{Dataset, PieceError, TransactionId, UnixMs};
use quorate_redis_server::Memory;
use quorate_table::{Snapshot, SnapshotCursor};
use quorate_types::{Bytes, ShardSet};
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

/// How much of a replica of this node is read at a time.
const CHUNK_LEN_BYTES: usize = 1 << 20;
/// The memory of a dump: for sorting, for a chunk, and for the pipe to its client.
const MEMORY_BYTES: usize = SHARD_SORT_MEMORY_BYTES as usize + 3 * CHUNK_LEN_BYTES;

/// Why there is no dump file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DumpError {
    #[error("{0}")]
    Backup(#[from] BackupFailure),
    #[error("this member cannot create a snapshot: {0}")]
    Export(#[from] ExportError),
    /// Another node may have enough memory and disk space.
    #[error("this member cannot create a snapshot: {0}")]
    NoRoom(PieceError),
    #[error(
        "this member has no memory for a snapshot at the moment: try again, or use another one"
    )]
    NoMemory,
    #[error("the snapshot failed on this member")]
    Panicked,
}

impl From<PieceError> for DumpError {
    fn from(error: PieceError) -> DumpError {
        match error {
            PieceError::Tables(error) => DumpError::Export(error.into()),
            PieceError::Io(error) if error.kind() != io::ErrorKind::StorageFull => {
                DumpError::Export(error.into())
            }
            PieceError::Io(_) | PieceError::TooLarge { .. } => DumpError::NoRoom(error),
        }
    }
}

/// Writes everything that was acknowledged before this call. With leaders, it shows one moment. Of
/// the `skipped_shards`, it has only this node's replicas. With `only_shards`, it leaves out the
/// keys of all others.
pub(crate) async fn dump(
    node: &Handle,
    memory: &Memory,
    keyspace: &Keyspace,
    skipped_shards: BTreeSet<usize>,
    only_shards: Option<Vec<usize>>,
    flavor: Flavor,
    out: PipeWriter,
) -> Result<(), DumpError> {
    // This comes first, so that no shard waits for it.
    let _reserved = memory.reserve_later(MEMORY_BYTES).await.ok_or(DumpError::NoMemory)?;

    let replica = |shard: &usize| Some((*shard, keyspace.replica_rows(*shard)?));
    let mut replicas: Vec<_> = skipped_shards.iter().filter_map(replica).collect();
    let mut backup = keyspace.backup_without(skipped_shards);
    let mut step = backup.next().await?;

    let mut file = Box::new(Shards {
        node: node.clone(),
        memory: memory.clone(),
        writer: blocking(move || DumpWriter::with_flavor(out, unix_now(), flavor)).await?,
        has_leader: keyspace.level().has_leader(),
        only_shards,
        first_shards: ShardSet::even(keyspace.declaration().first_shard_count()),
        rows: None,
        decided: BTreeSet::new(),
    });

    // The file gets the shards from the highest to the lowest.
    let mut next = None;
    loop {
        let shard = if let BackupStep::Rows { shard, .. } = step { Some(shard) } else { None };
        while let Some((number, rows)) = replicas.pop_if(|(number, _)| Some(*number) > shard) {
            file = blocking(move || file.add_replica(number, rows, next).map(|()| file)).await?;
            next = u8::try_from(number).ok();
        }

        let BackupStep::Rows { shard, rows, is_first, is_last } = step else {
            return blocking(move || file.writer.finish().map(drop)).await;
        };
        file = blocking(move || file.add_chunk(shard, &rows, is_first).map(|()| file)).await?;
        if is_last {
            file = blocking(move || file.write_shard(shard, None).map(|()| file)).await?;
        }
        next = u8::try_from(shard).ok();
        step = backup.next().await?;
    }
}

/// A file that gets the rows of one shard after the other.
struct Shards {
    node: Handle,
    memory: Memory,
    writer: DumpWriter<PipeWriter>,
    has_leader: bool,
    only_shards: Option<Vec<usize>>,
    /// The shards before any split.
    first_shards: ShardSet,
    /// The chunks of the current shard.
    rows: Option<SortedShard>,
    /// The transactions that the shards so far have committed. Lower shards may not have finished
    /// them.
    decided: BTreeSet<TransactionId>,
}

impl Shards {
    fn is_wanted(&self, number: usize) -> bool {
        self.only_shards.as_ref().is_none_or(|only| only.contains(&number))
    }

    /// A first chunk replaces all earlier ones.
    fn add_chunk(&mut self, number: usize, chunk: &Bytes, is_first: bool) -> Result<(), DumpError> {
        if is_first {
            let node = self.node.clone();
            let scratch = Scratch {
                dir: node.data_dir().map_or_else(std::env::temp_dir, Path::to_path_buf),
                has_space: Arc::new(move || node.has_spare_disk_space()),
            };
            self.rows = Some(SortedShard::new(self.has_leader, self.is_wanted(number), &scratch));
        }
        Ok(self.rows.as_mut().expect("a shard starts with its first chunk").add(chunk)?)
    }

    /// Writes a replica of this node. `next` is as in [`Shards::write_shard`].
    fn add_replica(
        &mut self,
        number: usize,
        rows: Arc<dyn Snapshot>,
        next: Option<u8>,
    ) -> Result<(), DumpError> {
        let mut cursor = Some(SnapshotCursor::default());
        while let Some(at) = cursor {
            let (chunk, after) = rows.chunk(&at, CHUNK_LEN_BYTES).map_err(ExportError::Tables)?;
            self.add_chunk(number, &chunk, at.sequence() == 0)?;
            cursor = after;
        }

        // The tables can drop these rows, however slowly the client reads.
        drop(rows);
        self.write_shard(number, next)
    }

    /// Writes the current shard after its last chunk. A replica that is behind may have missed a
    /// split. So the buckets from `next` on are left out: the file has them from a higher shard.
    fn write_shard(&mut self, number: usize, next: Option<u8>) -> Result<(), DumpError> {
        let rows = self.rows.take().expect("a shard has a chunk");
        let next = next.filter(|next| u16::from(*next) < rows.buckets().end);

        // If its leader changes between the dumps of two nodes, a shard can be in neither of them.
        if self.only_shards.is_some() {
            // The rows know only the boundaries that splits have added.
            let declared = self.first_shards.buckets(number);
            let end = declared.end.min(next.map_or(rows.buckets().end, u16::from));
            let buckets = if self.is_wanted(number) { declared.start..end } else { 0..0 };
            self.writer.note_part(buckets)?;
        }

        let ahead_ms = wall_clock_ahead_ms(rows.other_rows()).map_err(ExportError::Tables)?;
        let mut write = |mut piece: Dataset| {
            drop(next.map(|next| piece.split_off(next)));
            self.writer.add(&piece, shown_ahead_ms(ahead_ms))
        };
        let has_spare_memory = || self.memory.has_headroom();
        Ok(rows.finish(&mut self.decided, &has_spare_memory, &mut write)?)
    }
}

async fn blocking<T: Send + 'static, E: Into<DumpError> + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, DumpError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|_| DumpError::Panicked)?.map_err(Into::into)
}

fn unix_now() -> UnixMs {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    UnixMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}
