//! `SYNC`: sends a dump file, for `redis-cli --rdb`.
//!
//! A replica of Redis uses the same command, and then expects every later change. There is no such
//! stream, and the replica would load the file again and again. So it is refused; it can be
//! recognized by the port that it names.

use super::Connection;
use crate::store::{DumpFile, Store};
use quorate_redis_data::rdb;
use quorate_resp::Reply;
use quorate_types::Bytes;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// A client that needs the length first gets at most this much, because the file waits in memory.
const MEASURED_LEN_MAX_BYTES: usize = 64 << 20;
const TOO_LARGE: &str = "ERR the dump file is too large for this client: use redis-cli 6 or newer, or `quorate snapshot save`";
const NO_MEMORY: &str = "ERR this node has no memory to collect the dump file for this client: use redis-cli 6 or newer, or `quorate snapshot save`";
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

        if self.state.dumps_only_functions {
            let Some(libraries) = self.libraries(self.state.database).await else {
                return Some(Reply::error("ERR the functions cannot be read: see FUNCTION LIST"));
            };
            let file = functions_file(libraries.keys()).expect("it is written to memory");
            return self.send_measured(vec![file.into()]).await;
        }

        let download = self.state.connected().holder.begin_download();
        if download.is_none() && self.state.is_tenant {
            return Some(Reply::error(
                "TRYAGAIN this user is already reading another dump file: try again later",
            ));
        }
        let config = &self.state.port.config;
        let memory = config.memory.clone();
        let mut dump =
            match self.store.dump(self.state.database, config.redirects, memory.clone()).await {
                Ok(dump) => dump,
                Err(refusal) => return Some(refusal),
            };

        // Most errors come before the first chunk, and can still be a reply.
        let mut chunks = Vec::new();
        let mut reserved = Vec::new();
        let mut len_bytes = 0;
        while let Some(chunk) = dump.chunks.recv().await {
            if self.state.reads_marked_dumps {
                let sent = self.send_marked(&chunk, dump).await;
                return self.end_dump(sent);
            }

            len_bytes += chunk.len();
            if len_bytes > MEASURED_LEN_MAX_BYTES {
                return Some(Reply::error(TOO_LARGE));
            }
            let Some(more) = memory.try_reserve(chunk.len()) else {
                return Some(Reply::error(NO_MEMORY));
            };
            reserved.push(more);
            chunks.push(chunk);
        }

        if let Err(refusal) = outcome(dump).await {
            return Some(refusal);
        }
        // The output counts for the connection, which can be closed if its client does not read.
        drop(reserved);
        self.send_measured(chunks).await
    }

    async fn send_measured(&mut self, chunks: Vec<Bytes>) -> Option<Reply> {
        let len_bytes: usize = chunks.iter().map(Bytes::len).sum();
        self.wire.output.extend(format!("${len_bytes}\r\n").into_bytes());
        self.wire.output.reserve_exact(len_bytes);
        for chunk in chunks {
            self.wire.output.extend_from_slice(&chunk);
        }
        let sent = self.flush_dump().await;
        self.end_dump(sent)
    }

    fn end_dump(&mut self, sent: io::Result<()>) -> Option<Reply> {
        self.state.is_closing = true;
        if let Err(error) = sent {
            tracing::warn!(client = %self.client.address, %error, "a dump file was not sent completely");
        }
        None
    }

    /// Sends a file between two equal marks of 40 random characters. An incomplete one lacks the
    /// second mark.
    async fn send_marked(&mut self, first: &[u8], mut dump: DumpFile) -> io::Result<()> {
        let random = RandomState::new();
        let mark = format!("{:020}{:020}", random.hash_one(0), random.hash_one(1));
        self.wire.output.extend(format!("$EOF:{mark}\r\n").into_bytes());
        self.send_chunk(first).await?;
        while let Some(chunk) = dump.chunks.recv().await {
            self.send_chunk(&chunk).await?;
        }
        outcome(dump).await.map_err(|refusal| match refusal {
            Reply::Error(text) => io::Error::other(String::from_utf8_lossy(&text).into_owned()),
            _ => io::Error::other("the dump file is incomplete"),
        })?;
        self.send_chunk(mark.as_bytes()).await
    }

    async fn send_chunk(&mut self, chunk: &[u8]) -> io::Result<()> {
        self.wire.output.extend_from_slice(chunk);
        self.flush_dump().await
    }

    async fn flush_dump(&mut self) -> io::Result<()> {
        let sent = tokio::time::timeout(CHUNK_TIMEOUT, self.wire.flush()).await;
        sent.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
    }
}

async fn outcome(dump: DumpFile) -> Result<(), Reply> {
    dump.writing
        .await
        .unwrap_or_else(|_| Err(Reply::error("ERR the snapshot failed on this member")))
}

fn functions_file<'a>(mut codes: impl Iterator<Item = &'a Bytes>) -> io::Result<Vec<u8>> {
    let mut writer =
        rdb::Writer::new(Vec::new(), rdb::Flavor::Redis, "quorate", env!("CARGO_PKG_VERSION"))?;
    codes.try_for_each(|code| writer.function(code))?;
    Ok(writer.finish()?.0)
}
