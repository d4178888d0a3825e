//! A connection to a Redis server. It sends requests together and receives the responses in order.

use quorate_resp::{Reply, ReplyLimits, ReplyParser, put_request};
use quorate_tls::{Connector, TlsOptions, certificate_host, dial, unix_path};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for all responses of a batch.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
const READ_LEN_BYTES: usize = 64 << 10;

pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

pub struct RedisLink {
    stream: Box<dyn Stream>,
    parser: ReplyParser,
    out: Vec<u8>,
    /// Requests without a response.
    open: usize,
}

impl RedisLink {
    /// Connects to `address`, with TLS if there are options for it.
    ///
    /// # Errors
    /// If the connection or the handshake fails.
    pub async fn open(address: &str, tls: Option<&TlsOptions>) -> io::Result<RedisLink> {
        let stream = tokio::time::timeout(CONNECT_TIMEOUT, connect(address, tls)).await;
        let stream = stream.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        Ok(RedisLink { stream, parser: ReplyParser::new(ReplyLimits::default()), out: Vec::new(), open: 0 })
    }

    /// Adds a request to the next batch.
    pub fn put(&mut self, request: &[&[u8]]) {
        put_request(&mut self.out, request);
        self.open += 1;
    }

    /// The size of the next batch.
    pub fn len_bytes(&self) -> usize {
        self.out.len()
    }

    /// Sends the batch and waits for all responses.
    ///
    /// # Errors
    /// If the network fails or a response is invalid. Any of the requests may have been executed.
    pub async fn exchange(&mut self) -> io::Result<Vec<Reply>> {
        let exchanged = tokio::time::timeout(RESPONSE_TIMEOUT, self.send_and_receive()).await;
        exchanged.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
    }

    async fn send_and_receive(&mut self) -> io::Result<Vec<Reply>> {
        self.stream.write_all(&self.out).await?;
        self.stream.flush().await?;
        self.out.clear();
        let mut replies = Vec::with_capacity(self.open);
        let mut chunk = vec![0; READ_LEN_BYTES];
        while replies.len() < self.open {
            match self.parser.next_reply().map_err(io::Error::other)? {
                Some(reply) => replies.push(reply),
                None => match self.stream.read(&mut chunk).await? {
                    0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                    len => self.parser.feed(&chunk[..len]),
                },
            }
        }
        self.open = 0;
        Ok(replies)
    }

    /// Sends a single request.
    ///
    /// # Errors
    /// As [`RedisLink::exchange`].
    pub async fn send_request(&mut self, request: &[&[u8]]) -> io::Result<Reply> {
        self.put(request);
        Ok(self.exchange().await?.swap_remove(0))
    }
}

pub(crate) async fn connect(address: &str, tls: Option<&TlsOptions>) -> io::Result<Box<dyn Stream>> {
    let stream = dial(address).await?;
    // The Unix socket of a Redis server has no TLS.
    let Some(tls) = tls.filter(|_| unix_path(address).is_none()) else { return Ok(Box::new(stream)) };
    let connector = Connector::new(tls, &[]).map_err(io::Error::other)?;
    Ok(Box::new(connector.connect(certificate_host(address), stream).await.map_err(io::Error::other)?))
}
