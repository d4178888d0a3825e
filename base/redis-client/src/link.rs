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
    /// The buffer for reads.
    chunk: Vec<u8>,
    /// The number of requests in `out`.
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
        Ok(RedisLink {
            stream,
            parser: ReplyParser::new(ReplyLimits::default()),
            out: Vec::new(),
            chunk: vec![0; READ_LEN_BYTES],
            open: 0,
        })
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
        let count = self.open;
        self.flush().await?;

        let mut replies = Vec::with_capacity(count);
        while replies.len() < count {
            replies.push(self.receive().await?);
        }
        Ok(replies)
    }

    /// Sends the batch, without a timeout. The caller must [receive](RedisLink::receive) its
    /// responses.
    ///
    /// # Errors
    /// As [`RedisLink::exchange`].
    pub async fn flush(&mut self) -> io::Result<()> {
        self.stream.write_all(&self.out).await?;
        self.out.clear();
        self.open = 0;
        self.stream.flush().await
    }

    /// Waits for the next response or published message, without a timeout.
    ///
    /// # Errors
    /// As [`RedisLink::exchange`].
    pub async fn receive(&mut self) -> io::Result<Reply> {
        loop {
            if let Some(reply) = self.parser.next_reply().map_err(io::Error::other)? {
                return Ok(reply);
            }
            match self.stream.read(&mut self.chunk).await? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                len => self.parser.feed(&self.chunk[..len]),
            }
        }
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

pub(crate) async fn connect(
    address: &str,
    tls: Option<&TlsOptions>,
) -> io::Result<Box<dyn Stream>> {
    let stream = dial(address).await?;
    // The Unix socket of a Redis server has no TLS.
    let Some(tls) = tls.filter(|_| unix_path(address).is_none()) else {
        return Ok(Box::new(stream));
    };
    let connector = Connector::new(tls, &[]).map_err(io::Error::other)?;
    Ok(Box::new(
        connector.connect(certificate_host(address), stream).await.map_err(io::Error::other)?,
    ))
}
