//! Writes a dump file of a keyspace with Redis data, for backups and for `SYNC`.

use quorate_backup::{ExportError, Exported, MergedExport, ShardsExport, export_redis};
use quorate_driver::{BackupFailure, BackupStep, Keyspace};
use quorate_node::declaration::DATABASES_MAX;
use quorate_node::wall_clock_ahead_ms;
use quorate_redis_data::UnixMs;
use quorate_table::Snapshot;
use quorate_types::Bytes;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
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

/// Writes everything that was acknowledged before this call to an unnamed file in `scratch`. With leaders, it
/// shows one moment. Of the `skipped_shards`, it has only this node's replicas. Stops early if `is_wanted` returns
/// false.
pub(crate) async fn dump(
    keyspace: &Keyspace,
    skipped_shards: BTreeSet<usize>,
    scratch: PathBuf,
    is_wanted: impl Fn() -> bool + Clone + Send + 'static,
) -> Result<Exported, DumpError> {
    let replica = |shard: &usize| Some((*shard, keyspace.replica_rows(*shard)?));
    let mut replicas: Vec<_> = skipped_shards.iter().filter_map(replica).collect();
    let mut backup = keyspace.backup_without(skipped_shards);
    let mut step = backup.next().await?;
    if let BackupStep::Local { upto } = step {
        let rows = keyspace.local_rows(upto).await.map_err(BackupFailure::Request)?;
        return blocking(move || {
            export_redis(&*rows, wall_clock_ahead_ms(&*rows)?, unix_now(), &scratch, &is_wanted)
        })
        .await;
    }
    let has_leader = keyspace.level().has_leader();
    let mut export = blocking(move || Export::new(has_leader, &scratch)).await?;
    // The file gets the shards from the highest to the lowest.
    let mut next = None;
    loop {
        let shard = if let BackupStep::Rows { shard, .. } = step { Some(shard) } else { None };
        while let Some((number, rows)) = replicas.pop_if(|(number, _)| Some(*number) > shard) {
            let is_wanted = is_wanted.clone();
            export = blocking(move || export.add_replica(&*rows, next, &is_wanted).map(|()| export)).await?;
            next = u8::try_from(number).ok();
        }
        let BackupStep::Rows { shard, rows, is_first, is_last } = step else {
            return blocking(move || export.finish()).await;
        };
        let is_wanted = is_wanted.clone();
        export = blocking(move || export.add(&rows, is_first, is_last, &is_wanted).map(|()| export)).await?;
        (next, step) = (u8::try_from(shard).ok(), backup.next().await?);
    }
}

/// A file that gets the rows of one shard after the other.
enum Export {
    WithLeaders(Box<ShardsExport>),
    WithoutLeaders(Box<MergedExport>),
}

impl Export {
    fn new(has_leader: bool, scratch: &Path) -> Result<Export, ExportError> {
        Ok(if has_leader {
            Export::WithLeaders(Box::new(ShardsExport::new(unix_now(), scratch)?))
        } else {
            Export::WithoutLeaders(Box::new(MergedExport::new(DATABASES_MAX, unix_now(), scratch)?))
        })
    }

    fn add(
        &mut self,
        chunk: &Bytes,
        is_first: bool,
        is_last: bool,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<(), ExportError> {
        match self {
            Export::WithLeaders(export) => {
                let Some(rows) = export.add_rows(chunk, is_first)? else { return Ok(()) };
                export.add_shard(&*rows, wall_clock_ahead_ms(&*rows)?, is_wanted)
            }
            Export::WithoutLeaders(export) => export.add_rows(chunk, is_first, is_last, is_wanted),
        }
    }

    fn add_replica(
        &mut self,
        rows: &dyn Snapshot,
        next: Option<u8>,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<(), ExportError> {
        match self {
            Export::WithLeaders(export) => {
                export.add_replica(rows, next, wall_clock_ahead_ms(rows)?, is_wanted)
            }
            Export::WithoutLeaders(_) => unreachable!("only shards with a leader have such replicas"),
        }
    }

    fn finish(self) -> Result<Exported, ExportError> {
        match self {
            Export::WithLeaders(export) => export.finish(),
            Export::WithoutLeaders(export) => export.finish(),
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
