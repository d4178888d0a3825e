//! Writes a dump file of a keyspace with Redis data, for backups and for `SYNC`.

use quorate_backup::{ExportError, Exported, MergedExport, ShardsExport, export_redis};
use quorate_driver::{BarrierError, Keyspace, RequestFailure};
use quorate_node::declaration::DATABASES_MAX;
use quorate_node::wall_clock_ahead_ms;
use quorate_redis_data::UnixMs;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

/// How often a shard of a keyspace without a leader is read again, if the node that sends it fails.
const ATTEMPTS_MAX: u32 = 5;

/// Why there is no dump file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DumpError {
    #[error("{0}")]
    Data(RequestFailure),
    #[error("{0}")]
    Barrier(#[from] BarrierError),
    #[error("this member cannot create a snapshot: {0}")]
    Export(#[from] ExportError),
    #[error("the system has no random numbers")]
    Random,
    #[error("the snapshot failed on this member")]
    Panicked,
}

/// Writes everything that was acknowledged before this call to an unnamed file in `scratch`. With leaders, it
/// shows one moment. Stops early if `is_wanted` returns false.
pub(crate) async fn dump(
    keyspace: &Keyspace,
    scratch: PathBuf,
    is_wanted: impl Fn() -> bool + Clone + Send + 'static,
) -> Result<Exported, DumpError> {
    if !keyspace.level().has_leader() {
        return merged(keyspace, scratch, is_wanted).await;
    }
    if keyspace.is_sharded() {
        return sharded(keyspace, scratch, is_wanted).await;
    }
    let rows = keyspace.redis_snapshot().await.map_err(DumpError::Data)?;
    blocking(move || export_redis(&*rows, wall_clock_ahead_ms(&*rows)?, unix_now(), &scratch, &is_wanted))
        .await
}

/// Writes the file of a keyspace with several leaders.
async fn sharded(
    keyspace: &Keyspace,
    scratch: PathBuf,
    is_wanted: impl Fn() -> bool + Clone + Send + 'static,
) -> Result<Exported, DumpError> {
    let shards = keyspace.barrier().await?;
    let mut export = blocking(move || ShardsExport::new(unix_now(), &scratch)).await?;
    for shard in shards.into_iter().rev() {
        let (rows, is_wanted) = (shard.rows().await?, is_wanted.clone());
        let add = move || export.add_shard(&*rows, wall_clock_ahead_ms(&*rows)?, &is_wanted).map(|()| export);
        export = blocking(add).await?;
    }
    blocking(move || export.finish()).await
}

/// Writes the file of a keyspace without a leader. Other nodes send the shards that this one does not keep.
async fn merged(
    keyspace: &Keyspace,
    scratch: PathBuf,
    is_wanted: impl Fn() -> bool + Clone + Send + 'static,
) -> Result<Exported, DumpError> {
    let mut export = blocking(move || MergedExport::new(DATABASES_MAX, unix_now(), &scratch)).await?;
    for shard in keyspace.shards() {
        let mut attempts = 1..=ATTEMPTS_MAX;
        export = loop {
            let (back, outcome) = add_shard(&shard, export).await?;
            export = back;
            match outcome {
                Ok(()) => break export,
                Err(failure) if attempts.next().is_none() => return Err(DumpError::Data(failure)),
                // The node that sent it may be gone. Another node can have a different state.
                Err(_) => export.drop_rows(),
            }
        };
        let is_wanted = is_wanted.clone();
        export = blocking(move || export.end_shard(&is_wanted).map(|()| export)).await?;
    }
    blocking(move || export.finish()).await
}

/// Adds the rows of a shard, unless no node sends all of them.
async fn add_shard(
    shard: &Keyspace,
    mut export: MergedExport,
) -> Result<(MergedExport, Result<(), RequestFailure>), DumpError> {
    let backup = getrandom::u64().map_err(|_| DumpError::Random)?;
    for chunk in 0.. {
        let (rows, is_last) = match shard.read_rows(backup, chunk).await {
            Ok(read) => read,
            Err(failure) => return Ok((export, Err(failure))),
        };
        export = blocking(move || export.add_rows(&rows).map(|()| export)).await?;
        if is_last {
            break;
        }
    }
    Ok((export, Ok(())))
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
