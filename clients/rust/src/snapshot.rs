//! Streams a backup from one server, and verifies it.
//!
//! **Problem.** A truncated or damaged backup must not look complete. **Idea.** The last message is
//! the SHA-256 of all previous ones. It is verified here, and kept, because etcd's tools expect it
//! at the end of the file. **Invariant.** If [`SnapshotStream::next`] returns the end of the
//! stream, the backup is complete.

use std::time::Duration;

use bytes::Bytes;
use sha2::{Digest, Sha256};
use tokio::time::timeout;
use tonic::{Request, Status, Streaming};

use crate::call::{Core, Rpc};
use crate::error::delivery;
use crate::pb::maintenance_client::MaintenanceClient;
use crate::{Error, pb};

/// How long the server may prepare a backup, or pause between two messages.
const PAUSE_MAX: Duration = Duration::from_secs(600);
const SUM_LEN_BYTES: usize = 32;
const CALL: Rpc = Rpc::read("snapshot");

#[derive(Debug)]
pub struct SnapshotStream {
    responses: Streaming<pb::SnapshotResponse>,
    sum: Sha256,
    /// The data of the newest message. The next message shows whether it is content or checksum.
    held: Bytes,
    received_len_bytes: u64,
    left_len_bytes: u64,
    is_over: bool,
}

/// How a keyspace with Redis data is saved.
#[derive(Clone, Default, Debug)]
pub struct SnapshotOptions {
    /// The numbers of the shards to leave out.
    pub skipped_shards: Vec<u32>,
    /// Whether the file gets the format of Valkey 9, instead of that of Redis.
    pub is_for_valkey: bool,
}

impl SnapshotStream {
    /// Tries the endpoints one after the other.
    pub(crate) async fn open(core: &Core, options: &SnapshotOptions) -> Result<Self, Error> {
        let SnapshotOptions { skipped_shards, is_for_valkey } = options;
        let mut left = core.endpoint_count();
        loop {
            let (endpoint, channel) = core.stream_channel().await?;
            let mut request = Request::new(pb::SnapshotRequest {});
            core.add_headers(request.metadata_mut());
            if *is_for_valkey {
                request.metadata_mut().insert("quorate-for-valkey", 1.into());
            }
            if !skipped_shards.is_empty() {
                let numbers: Vec<String> = skipped_shards.iter().map(u32::to_string).collect();
                request
                    .metadata_mut()
                    .insert("quorate-skip-shards", numbers.join(",").parse().expect("it is ASCII"));
            }
            let mut client = MaintenanceClient::new(channel);
            let status = match timeout(core.timeout(), client.snapshot(request)).await {
                Ok(Ok(response)) => return Ok(SnapshotStream::of(response.into_inner())),
                Ok(Err(status)) => status,
                Err(_) => Status::deadline_exceeded("no response in time"),
            };
            core.leave(endpoint);
            left = left.saturating_sub(1);
            if left == 0 {
                return Err(failed(status));
            }
        }
    }

    fn of(responses: Streaming<pb::SnapshotResponse>) -> Self {
        let sum = Sha256::new();
        let held = Bytes::new();
        SnapshotStream {
            responses,
            sum,
            held,
            received_len_bytes: 0,
            left_len_bytes: 0,
            is_over: false,
        }
    }

    /// The number of received bytes, and the number of remaining bytes according to the server.
    #[must_use]
    pub fn progress(&self) -> (u64, u64) {
        (self.received_len_bytes, self.left_len_bytes)
    }

    /// The next chunk of the file, including the checksum at its end. `None` after the last chunk,
    /// if the checksum is correct.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the stream ended early or the data is damaged. Discard the
    /// received data then.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        while !self.is_over {
            let message = timeout(PAUSE_MAX, self.responses.message()).await;
            let message =
                message.map_err(|_| failed(Status::deadline_exceeded("the stream has stalled")))?;
            let Some(message) = message.map_err(failed)? else {
                self.is_over = true;
                self.check()?;
                return Ok(Some(std::mem::take(&mut self.held)));
            };
            self.received_len_bytes += message.blob.len() as u64;
            self.left_len_bytes = message.remaining_bytes;
            let content = std::mem::replace(&mut self.held, message.blob);
            self.sum.update(&content);
            if !content.is_empty() {
                return Ok(Some(content));
            }
        }
        Ok(None)
    }

    fn check(&self) -> Result<(), Error> {
        let is_whole =
            self.held.len() == SUM_LEN_BYTES && self.sum.clone().finalize()[..] == self.held[..];
        let what = "the received data is damaged or incomplete: its checksum is wrong";
        if is_whole { Ok(()) } else { Err(failed(Status::data_loss(what))) }
    }
}

fn failed(status: Status) -> Error {
    let delivery = delivery(&status);
    CALL.failed(status, delivery)
}
