//! A Redis client that survives the loss of its member.

use quorate_resp::{Reply, ReplyLimits, ReplyParser, put_request};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A Redis client's connection to one member.
pub struct Connection {
    stream: TcpStream,
    parser: ReplyParser,
    /// After this, the outcome of a request is unknown.
    timeout: Duration,
}

impl Connection {
    /// Connects. `limit` is the timeout for this, and for each request.
    ///
    /// # Errors
    /// Why there is no connection.
    pub async fn open(address: &str, limit: Duration) -> Result<Connection, String> {
        let opened = timeout(limit, TcpStream::connect(address)).await;
        let stream = opened.map_err(|_| "no connection in time")?.map_err(|error| error.to_string())?;
        Ok(Connection { stream, parser: ReplyParser::new(ReplyLimits::default()), timeout: limit })
    }

    /// Sends one command.
    ///
    /// # Errors
    /// Like [`Connection::pipeline`], and also if the reply is an error.
    pub async fn send_request(&mut self, command: &str) -> Result<Reply, String> {
        match self.pipeline(command).await? {
            Reply::Error(text) => Err(String::from_utf8_lossy(&text).into_owned()),
            reply => Ok(reply),
        }
    }

    /// Sends commands, one in each line, and returns the reply to the last one.
    ///
    /// # Errors
    /// The outcome is unknown, and the connection must not be used again.
    pub async fn pipeline(&mut self, commands: &str) -> Result<Reply, String> {
        let mut request = Vec::new();
        commands.lines().for_each(|line| put_request(&mut request, &line.split(' ').collect::<Vec<_>>()));
        let limit = self.timeout;
        let response = async {
            self.stream.write_all(&request).await.map_err(|error| error.to_string())?;
            for _ in commands.lines().skip(1) {
                self.receive().await?;
            }
            self.receive().await
        };
        timeout(limit, response).await.map_err(|_| "no response in time")?
    }

    async fn receive(&mut self) -> Result<Reply, String> {
        let mut chunk = [0; 4 << 10];
        loop {
            if let Some(reply) = self.parser.next_reply().map_err(|error| format!("{error:?}"))? {
                return Ok(reply);
            }
            match self.stream.read(&mut chunk).await.map_err(|error| error.to_string())? {
                0 => return Err("the connection was closed".to_owned()),
                len => self.parser.feed(&chunk[..len]),
            }
        }
    }
}

/// The number in a string.
pub fn number(reply: &Reply) -> Option<i64> {
    match reply {
        Reply::Bulk(text) => std::str::from_utf8(text).ok()?.parse().ok(),
        _ => None,
    }
}
