//! Writes a dump file of a keyspace with Redis data, for backups and for `SYNC`.

use crate::pipe::PipeWriter;
use quorate_backup::{DumpWriter, ExportError, ShardRows};
use quorate_driver::{BackupFailure, BackupStep, Keyspace};
use quorate_node::{shown_ahead_ms, wall_clock_ahead_ms};
use quorate_redis_data::rdb::Flavor;
use quorate_redis_data::{Dataset, TransactionId, UnixMs};
use quorate_table::Snapshot;
use quorate_types::{Bytes, ShardSet};
use std::collections::BTreeSet;
use std::time::{SystemTime, UNIX_EPOCH};

/// Why there is no dump file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DumpError {
    #[error("{0}")]
    Backup(#[from] BackupFailure),
    #[error("this member cannot create a snapshot: {0}")]
    Export(#[from] ExportError),
    #[error("the snapshot failed on this member")]
    Panicked,
}

/// Writes everything that was acknowledged before this call. With leaders, it shows one moment. Of
/// the `skipped_shards`, it has only this node's replicas. With `only_shards`, it leaves out the
/// keys of all others.
pub(crate) async fn dump(
    keyspace: &Keyspace,
    skipped_shards: BTreeSet<usize>,
    only_shards: Option<Vec<usize>>,
    flavor: Flavor,
    out: PipeWriter,
) -> Result<(), DumpError> {
    let replica = |shard: &usize| Some((*shard, keyspace.replica_rows(*shard)?));
    let mut replicas: Vec<_> = skipped_shards.iter().filter_map(replica).collect();
    let mut backup = keyspace.backup_without(skipped_shards);
    let mut step = backup.next().await?;
    let now = unix_now();
    let mut writer = blocking(move || DumpWriter::with_flavor(out, now, flavor)).await?;

    if let BackupStep::Local { upto } = step {
        let rows = keyspace.local_rows(upto).await.map_err(BackupFailure::Request)?;
        return blocking(move || {
            writer.add_tables(&*rows, shown_ahead_ms(wall_clock_ahead_ms(&*rows)?))?;
            writer.finish().map(drop)
        })
        .await;
    }

    let has_leader = keyspace.level().has_leader();
    let mut file = Box::new(Shards {
        writer,
        now,
        has_leader,
        only_shards,
        first_shards: ShardSet::even(keyspace.declaration().first_shard_count()),
        rows: ShardRows::default(),
        decided: BTreeSet::new(),
    });

    // The file gets the shards from the highest to the lowest.
    let mut next = None;
    loop {
        let shard = if let BackupStep::Rows { shard, .. } = step { Some(shard) } else { None };
        while let Some((number, rows)) = replicas.pop_if(|(number, _)| Some(*number) > shard) {
            file = blocking(move || file.add_shard(number, &*rows, next).map(|()| file)).await?;
            next = u8::try_from(number).ok();
        }

        let BackupStep::Rows { shard, rows, is_first, is_last } = step else {
            return blocking(move || file.writer.finish().map(drop)).await;
        };
        file =
            blocking(move || file.add_rows(shard, &rows, is_first, is_last).map(|()| file)).await?;
        next = u8::try_from(shard).ok();
        step = backup.next().await?;
    }
}

/// A file that gets the rows of one shard after the other. Only one shard is in memory.
struct Shards {
    writer: DumpWriter<PipeWriter>,
    /// The file lacks the keys that have expired at this time.
    now: UnixMs,
    has_leader: bool,
    only_shards: Option<Vec<usize>>,
    /// The shards before any split.
    first_shards: ShardSet,
    rows: ShardRows,
    /// The transactions that the shards so far have committed. Lower shards may not have finished
    /// them.
    decided: BTreeSet<TransactionId>,
}

impl Shards {
    fn add_rows(
        &mut self,
        number: usize,
        chunk: &Bytes,
        is_first: bool,
        is_last: bool,
    ) -> Result<(), ExportError> {
        if self.has_leader {
            return self
                .rows
                .add(chunk, is_first)?
                .map_or(Ok(()), |rows| self.add_shard(number, &*rows, None));
        }
        let shard = self.rows.merge(chunk, is_first, self.now)?;
        if is_last { self.writer.add(shard, 0) } else { Ok(()) }
    }

    /// A replica that is behind may have missed a split. So the buckets from `next` on are left
    /// out: the file has them from a higher shard.
    fn add_shard(
        &mut self,
        number: usize,
        rows: &dyn Snapshot,
        next: Option<u8>,
    ) -> Result<(), ExportError> {
        let mut shard = Dataset::load_chunk(rows, 0, 1)?;
        shard.finish_all(&mut self.decided);
        if let Some(next) = next.filter(|next| u16::from(*next) < shard.buckets().end) {
            drop(shard.split_off(next));
        }
        let is_wanted = self.only_shards.as_ref().is_none_or(|only| only.contains(&number));
        // If its leader changes between the dumps of two nodes, a shard can be in neither of them.
        if self.only_shards.is_some() {
            // The rows know only the boundaries that splits have added.
            let declared = self.first_shards.buckets(number);
            let end = declared.end.min(shard.buckets().end);
            self.writer.note_part(if is_wanted { declared.start..end } else { 0..0 })?;
        }
        if is_wanted {
            self.writer.add(&shard, shown_ahead_ms(wall_clock_ahead_ms(rows)?))
        } else {
            Ok(())
        }
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ExportError> + Send + 'static,
) -> Result<T, DumpError> {
    let done = tokio::task::spawn_blocking(work).await;
    Ok(done.map_err(|_| DumpError::Panicked)??)
}

fn unix_now() -> UnixMs {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    UnixMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}
