//! A backup of the keyspace as a stream: etcd's database file, or a Redis dump file for Redis data, in chunks, followed
//! by a checksum.
//!
//! **Problem.** A store of any size must be copied while it serves requests, and the client may be slow or disconnect.
//! **Idea.** A separate thread writes one immutable view to an unnamed file. Then the file is sent in chunks, as fast
//! as the client reads them. **Invariant.** All chunks are from one view. Only a few chunks are in memory. The number
//! of concurrent backups is limited.

use crate::call::Rpc;
use crate::error;
use crate::flag::Flag;
use crate::grpc::{Incoming, Messages, Responses, Status, Streamed, decode, encode};
use crate::options::COMPATIBILITY_LEVEL;
use crate::redis::{DumpError, dump};
use quorate_backup::{ExportError, Exported, export};
use quorate_driver::BackupFailure;
use quorate_node::declaration::DEFAULT_KEYSPACE;
use quorate_proto::etcdserverpb as pb;
use quorate_types::Bytes;
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

/// The size of a message's data.
const CHUNK_LEN_BYTES: usize = 32 << 10;
/// How much is read from the file at once.
const READ_LEN_BYTES: usize = 32 * CHUNK_LEN_BYTES;
/// How long a client may take to read a chunk. Slower clients would block others.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);

/// Streams this member's current state, which may lag behind the leader's.
pub(super) async fn snapshot(call: Rpc, mut messages: Messages<Incoming>) -> Result<Streamed, Status> {
    let _: pb::SnapshotRequest = decode(messages.only().await?)?;
    let permit = call.server.snapshots.clone().try_acquire_owned().map_err(|_| error::overloaded())?;
    call.audit_start();
    let (responses, streamed) = Streamed::channel(call.server.outbox());
    tokio::spawn(async move {
        let stopping = call.server.stopping();
        if let Err(status) = send(&call, &responses, stopping, permit).await {
            // The client may have disconnected.
            let _ = responses.send(Err(status)).await;
        }
    });
    Ok(streamed)
}

async fn send(
    call: &Rpc,
    responses: &Responses,
    mut stopping: Flag,
    _permit: OwnedSemaphorePermit,
) -> Result<(), Status> {
    let Exported { file, len_bytes } = made(call, responses).await?;
    tracing::info!(len_bytes, "sending a snapshot");
    let mut file = Some(file);
    let mut sum = Sha256::new();
    let mut left = len_bytes;
    while left > 0 {
        let len_bytes = usize::try_from(left).map_or(READ_LEN_BYTES, |left| left.min(READ_LEN_BYTES));
        let read = file.take().expect("it comes back after each read");
        let (back, bytes) = blocking(move || read_next(read, len_bytes)).await??;
        file = Some(back);
        for at in (0..bytes.len()).step_by(CHUNK_LEN_BYTES) {
            let blob = bytes.slice(at..bytes.len().min(at + CHUNK_LEN_BYTES));
            sum.update(&blob);
            left -= blob.len() as u64;
            put(responses, &mut stopping, blob, left).await?;
        }
    }
    put(responses, &mut stopping, Bytes::copy_from_slice(&sum.finalize()), 0).await
}

/// Writes the file from the newest view.
async fn made(call: &Rpc, responses: &Responses) -> Result<Exported, Status> {
    let scratch = call.server.handle.data_dir().map_or_else(std::env::temp_dir, Path::to_path_buf);
    let client = responses.clone();
    let stopping = call.server.stopping();
    let is_wanted = move || !client.is_closed() && !stopping.is_raised();
    if let Some(redis_keyspace) = &call.redis_keyspace {
        let skipped = call.skipped_shards.iter().copied().map(usize::from).collect();
        return dump(redis_keyspace, skipped, scratch, is_wanted).await.map_err(|error| match error {
            DumpError::Backup(BackupFailure::Request(failure)) => call.failed(failure),
            DumpError::Backup(error) => Status::unavailable(error.to_string()),
            DumpError::Export(failure) => status(failure),
            DumpError::Panicked => Status::internal(error.to_string()),
        });
    }
    let keyspace = &call.served.keyspace;
    let view = keyspace.local_view();
    let now_ns = keyspace.log_time_ns();
    let name = Some(keyspace.name().to_owned()).filter(|name| name != DEFAULT_KEYSPACE);
    let made = blocking(move || export(&view, name.as_deref(), now_ns, &scratch, &is_wanted)).await?;
    made.map_err(status)
}

fn status(failure: ExportError) -> Status {
    match failure {
        ExportError::Tables(source) => error::tables(&source),
        ExportError::Unwanted => error::stopped(),
        failure => Status::unavailable(format!("this member cannot create a snapshot: {failure}")),
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|_| Status::internal("the snapshot failed on this member"))
}

fn read_next(mut file: File, len_bytes: usize) -> Result<(File, Bytes), Status> {
    let mut bytes = vec![0; len_bytes];
    let read = file.read_exact(&mut bytes);
    read.map_err(|failure| {
        Status::unavailable(format!("this member cannot read its temporary file: {failure}"))
    })?;
    Ok((file, Bytes::from(bytes)))
}

async fn put(responses: &Responses, stopping: &mut Flag, blob: Bytes, left: u64) -> Result<(), Status> {
    let version = COMPATIBILITY_LEVEL.to_owned();
    let response = pb::SnapshotResponse { header: None, remaining_bytes: left, blob, version };
    let frame = encode(&response)?;
    tokio::select! {
        sent = tokio::time::timeout(CHUNK_TIMEOUT, responses.send(Ok(frame))) => match sent {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(Status::cancelled("context canceled")),
            Err(_) => Err(Status::deadline_exceeded("the client reads the snapshot too slowly")),
        },
        () = stopping.raised() => Err(error::stopped()),
    }
}
