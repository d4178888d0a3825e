//! `SYNC`: sends a dump file, for `redis-cli --rdb`.
//!
//! A replica of Redis uses the same command, and then expects every later change. There is no such stream, and the
//! replica would load the file again and again. So it is refused; it can be recognized by the port that it names.

use super::Connection;
use crate::store::{DumpFile, Store};
use quorate_resp::Reply;
use std::io::{self, Read};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

const CHUNK_LEN_BYTES: u64 = 256 << 10;
/// How long the client may take to read a chunk.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);
const NO_REPLICAS: &str = "ERR only dump files are sent, not later changes, so a Redis cannot be a replica of this cluster: use `redis-cli --rdb` or `quorate snapshot save`";
const IN_TRANSACTION: &str = "ERR Command not allowed inside a transaction";

impl<S: Store, T: AsyncRead + AsyncWrite + Unpin + Send> Connection<S, T> {
    /// `SYNC`. The connection ends after the file.
    pub(super) async fn send_dump(&mut self) -> Option<Reply> {
        if self.is_in_exec {
            return Some(Reply::error(IN_TRANSACTION));
        }
        if self.state.is_replica {
            return Some(Reply::error(NO_REPLICAS));
        }
        let dump = match self.store.dump(self.state.database).await {
            Ok(dump) => dump,
            Err(refusal) => return Some(refusal),
        };
        self.state.is_closing = true;
        self.wire.output.extend(format!("${}\r\n", dump.len_bytes).into_bytes());
        if let Err(error) = self.send_file(dump).await {
            tracing::warn!(client = %self.client.address, %error, "a dump file was not sent completely");
        }
        None
    }

    async fn send_file(
        &mut self,
        DumpFile { mut file, len_bytes, permit: _permit }: DumpFile,
    ) -> io::Result<()> {
        let mut left = len_bytes;
        while left > 0 {
            let len = left.min(CHUNK_LEN_BYTES);
            let read = tokio::task::spawn_blocking(move || {
                let mut chunk = vec![0; len as usize];
                file.read_exact(&mut chunk).map(|()| (file, chunk))
            });
            let (rest, chunk) = read.await.map_err(io::Error::other)??;
            file = rest;
            left -= len;
            self.wire.output.extend(chunk);
            let sent = tokio::time::timeout(CHUNK_TIMEOUT, self.wire.flush()).await;
            sent.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        }
        Ok(())
    }
}
