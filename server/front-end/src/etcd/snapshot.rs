//! A backup of the keyspace as a stream: etcd's database file, or a Redis dump file for Redis data,
//! in chunks, followed by a checksum.
//!
//! **Problem.** A store of any size must be copied while it serves requests, and the client may be
//! slow or disconnect.
//! **Idea.** A separate thread writes one immutable view, as fast as the client reads it.
//! **Invariant.** All chunks are from one view. Only a few chunks are in memory.
//! Few backups run at once.

use crate::error;
use crate::flag::Flag;
use crate::grpc::{CallError, Incoming, Messages, Responses, Streamed, decode, encode};
use crate::options::COMPATIBILITY_LEVEL;
use crate::pipe::{PipeWriter, pipe};
use crate::redis::{DumpError, dump};
use crate::requests::call::Rpc;
use quorate_backup::{Export, ExportError};
use quorate_driver::BackupFailure;
use quorate_node::declaration::DEFAULT_KEYSPACE;
use quorate_proto::etcdserverpb as pb;
use quorate_types::Bytes;
use sha2::{Digest, Sha256};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

/// The size of a message's data.
const CHUNK_LEN_BYTES: usize = 32 << 10;
/// How long a client may take to read a chunk. Slower clients would block others.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);

/// Streams this member's current state, which may lag behind the leader's.
pub(super) async fn snapshot(
    call: Rpc,
    mut messages: Messages<Incoming>,
) -> Result<Streamed, CallError> {
    let _: pb::SnapshotRequest = decode(messages.only().await?)?;
    // A tenant leaves the other permit to the operator.
    let download = call
        .is_tenant
        .then(|| call.server.connection.holder.begin_download().ok_or_else(error::overloaded))
        .transpose()?;
    let permit =
        call.server.snapshots.clone().try_acquire_owned().map_err(|_| error::overloaded())?;
    call.audit_start();
    let (responses, streamed) = Streamed::channel(call.server.outbox(), call.revoked(None));
    tokio::spawn(async move {
        let stopping = call.server.stopping();
        let _download = download;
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
) -> Result<(), CallError> {
    tracing::info!("sending a snapshot");
    let (out, mut chunks) = pipe();
    let len_bytes = Arc::new(OnceLock::<u64>::new());
    let mut sum = Sha256::new();
    let sending = async {
        let mut sent_bytes = 0;
        while let Some(mut chunk) = chunks.recv().await {
            while !chunk.is_empty() {
                let blob = chunk.split_to(chunk.len().min(CHUNK_LEN_BYTES));
                sum.update(&blob);
                sent_bytes += blob.len() as u64;
                put(
                    responses,
                    &mut stopping,
                    blob,
                    len_bytes.get().map_or(0, |all| all - sent_bytes),
                )
                .await?;
            }
        }
        Ok(())
    };
    tokio::try_join!(write(call, responses, out, len_bytes.clone()), sending)?;
    put(responses, &mut stopping, Bytes::copy_from_slice(&sum.finalize()), 0).await
}

/// Writes the file from the newest view. Only with etcd keys is its length known before its first
/// byte.
async fn write(
    call: &Rpc,
    responses: &Responses,
    out: PipeWriter,
    len_bytes: Arc<OnceLock<u64>>,
) -> Result<(), CallError> {
    if let Some(redis_keyspace) = &call.redis_keyspace {
        let skipped = call.skipped_shards.iter().copied().map(usize::from).collect();
        let node = &call.server.handle;
        let memory = &call.server.options.memory;
        let dumped = dump(node, memory, redis_keyspace, skipped, None, call.flavor, out);
        return dumped.await.map_err(|error| match error {
            DumpError::Backup(BackupFailure::Request(failure)) => call.failed(failure),
            DumpError::Backup(error) => CallError::unavailable(error.to_string()),
            DumpError::Export(failure) => status(failure),
            DumpError::NoRoom(_) | DumpError::NoMemory => {
                CallError::resource_exhausted(error.to_string())
            }
            DumpError::Panicked => CallError::internal(error.to_string()),
        });
    }

    let keyspace = &call.served.keyspace;
    let view = keyspace.local_view();
    let now_ns = keyspace.log_time_ns();
    let name = Some(keyspace.name().to_owned()).filter(|name| name != DEFAULT_KEYSPACE);
    let scratch = call.server.handle.data_dir().map_or_else(std::env::temp_dir, Path::to_path_buf);

    let client = responses.clone();
    let stopping = call.server.stopping();
    let is_wanted = move || !client.is_closed() && !stopping.is_raised();
    let open = move |measured| {
        len_bytes.get_or_init(|| measured);
        out
    };

    let written = blocking(move || {
        Export {
            view: &view,
            keyspace: name.as_deref(),
            now_ns,
            scratch: &scratch,
            is_wanted: &is_wanted,
            has_key: &|_| true,
        }
        .write(open)
        .map(drop)
    });
    written.await?.map_err(status)
}

fn status(failure: ExportError) -> CallError {
    match failure {
        ExportError::Tables(source) => error::tables(&source),
        ExportError::Unwanted => error::stopped(),
        failure => {
            CallError::unavailable(format!("this member cannot create a snapshot: {failure}"))
        }
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, CallError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|_| CallError::internal("the snapshot failed on this member"))
}

async fn put(
    responses: &Responses,
    stopping: &mut Flag,
    blob: Bytes,
    left: u64,
) -> Result<(), CallError> {
    let version = COMPATIBILITY_LEVEL.to_owned();
    let response = pb::SnapshotResponse { header: None, remaining_bytes: left, blob, version };
    let frame = encode(&response)?;
    tokio::select! {
        sent = tokio::time::timeout(CHUNK_TIMEOUT, responses.send(Ok(frame))) => match sent {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(CallError::cancelled("context canceled")),
            Err(_) => Err(CallError::deadline_exceeded("the client reads the snapshot too slowly")),
        },
        () = stopping.raised() => Err(error::stopped()),
    }
}
