//! Joins a Redis server as its replica, to get all data and then every change.
//!
//! A replica first gets a dump file, and then the commands that change data, as bytes. Both sides
//! count these bytes, so after a lost connection the replica continues at its *offset*, if the
//! server still has everything since then.

use crate::link::{Stream, connect};
use bytes::{Buf, Bytes, BytesMut};
use quorate_resp::put_request;
use quorate_tls::TlsOptions;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout_at};

/// A server sends something every ten seconds.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const LINE_LEN_MAX_BYTES: usize = 4 << 10;
const READ_LEN_BYTES: usize = 256 << 10;

/// A position in the changes of a server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicationOffset {
    /// Identifies the history of changes.
    pub history: String,
    /// The number of bytes since its start.
    pub offset: u64,
}

/// What the server sends next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SyncKind {
    /// A dump file ([`RedisReplica::dump`]), and then the changes from this position on.
    FromDump(ReplicationOffset),
    /// The changes from the requested position on. Their history can have another name since a
    /// failover.
    Continued { history: Option<String> },
}

/// Why joining a server failed.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("it responded: {0}")]
    Refused(String),
}

pub struct RedisReplica {
    stream: Box<dyn Stream>,
    input: BytesMut,
    /// When the server last sent something.
    received_at: Instant,
}

impl RedisReplica {
    /// Connects to a server and joins it. `user` is a name, which can be empty, and a password.
    /// With `from`, the server continues there if it can.
    ///
    /// # Errors
    /// [`JoinError`]. The server's data is never changed.
    pub async fn join(
        address: &str,
        tls: Option<&TlsOptions>,
        user: Option<(&str, &str)>,
        from: Option<&ReplicationOffset>,
    ) -> Result<(RedisReplica, SyncKind), JoinError> {
        let stream = within(Duration::from_secs(5), connect(address, tls)).await?;
        let mut replica =
            RedisReplica { stream, input: BytesMut::new(), received_at: Instant::now() };

        match user {
            Some(("", password)) => {
                replica.send_request(&[b"AUTH", password.as_bytes()]).await?;
            }
            Some((name, password)) => {
                replica.send_request(&[b"AUTH", name.as_bytes(), password.as_bytes()]).await?;
            }
            None => {}
        }

        // Without `eof`, the server says how long the dump file is.
        replica.send_request(&[b"REPLCONF", b"capa", b"psync2"]).await?;

        let (history, next) = match from {
            Some(from) => (from.history.clone(), (from.offset + 1).to_string()),
            // These values request a full synchronization.
            None => ("?".to_owned(), "-1".to_owned()),
        };
        let response =
            replica.send_request(&[b"PSYNC", history.as_bytes(), next.as_bytes()]).await?;

        let refused = || JoinError::Refused(response.clone());
        let args: Vec<&str> = response.split(' ').collect();
        let joined = match (&args[..], from) {
            (["CONTINUE", history @ ..], Some(_)) => {
                SyncKind::Continued { history: history.first().map(|name| (*name).to_owned()) }
            }
            (["FULLRESYNC", history, offset], _) => {
                // Redis counts with a signed number.
                let offset: i64 = offset.parse().map_err(|_| refused())?;
                let offset = offset.try_into().map_err(|_| refused())?;
                SyncKind::FromDump(ReplicationOffset { history: (*history).to_owned(), offset })
            }
            _ => return Err(refused()),
        };
        Ok((replica, joined))
    }

    /// Sends a request whose response is one line, and returns it.
    async fn send_request(&mut self, request: &[&[u8]]) -> Result<String, JoinError> {
        self.send(request).await?;
        let line = self.line().await?;
        match line.split_at_checked(1) {
            Some(("+", text)) => Ok(text.to_owned()),
            Some(("-", text)) => Err(JoinError::Refused(text.to_owned())),
            _ => Err(JoinError::Refused(line)),
        }
    }

    /// The next line that is not empty. A server sends empty ones while it prepares the dump file.
    async fn line(&mut self) -> io::Result<String> {
        loop {
            if let Some(end) = self.input.iter().position(|byte| *byte == b'\n') {
                let line = self.input.split_to(end + 1);
                let line = String::from_utf8_lossy(&line).trim().to_owned();
                if !line.is_empty() {
                    return Ok(line);
                }
            } else if self.input.len() > LINE_LEN_MAX_BYTES {
                return Err(io::Error::other("the server does not speak Redis' protocol"));
            } else {
                self.fill().await?;
            }
        }
    }

    async fn fill(&mut self) -> io::Result<()> {
        self.input.reserve(READ_LEN_BYTES);
        // The caller may cancel this and begin again, so the time is not counted from here.
        let read =
            timeout_at(self.received_at + SILENCE_MAX, self.stream.read_buf(&mut self.input)).await;
        match read.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => {
                self.received_at = Instant::now();
                Ok(())
            }
        }
    }

    async fn send(&mut self, request: &[&[u8]]) -> io::Result<()> {
        let mut out = Vec::new();
        put_request(&mut out, request);
        let sent = async {
            self.stream.write_all(&out).await?;
            self.stream.flush().await
        };
        within(SILENCE_MAX, sent).await
    }

    /// Reads the dump file in chunks.
    ///
    /// # Errors
    /// If the network or `each` fails. The file is incomplete then.
    pub async fn dump(&mut self, mut each: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        let line = self.line().await?;
        let len_bytes: Option<u64> = line.strip_prefix('$').and_then(|len| len.parse().ok());
        let mut left =
            len_bytes.ok_or_else(|| io::Error::other(format!("it sent no dump file: {line}")))?;
        while left > 0 {
            if self.input.is_empty() {
                self.fill().await?;
            }
            let len = self.input.len().min(usize::try_from(left).unwrap_or(usize::MAX));
            each(&self.input[..len])?;
            self.input.advance(len);
            left -= len as u64;
        }
        Ok(())
    }

    /// The next bytes of the changes. This is cancel-safe.
    ///
    /// # Errors
    /// If the connection fails.
    pub async fn changes(&mut self) -> io::Result<Bytes> {
        if self.input.is_empty() {
            self.fill().await?;
        }
        Ok(self.input.split().freeze())
    }

    /// Acknowledges that this replica has everything up to `offset`. The server disconnects
    /// replicas that are silent for a minute.
    ///
    /// # Errors
    /// If the connection fails.
    pub async fn acknowledge(&mut self, offset: u64) -> io::Result<()> {
        self.send(&[b"REPLCONF", b"ACK", offset.to_string().as_bytes()]).await
    }
}

async fn within<T>(timeout: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(timeout, work)
        .await
        .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}
