//! Opens connections to services.

use quorate_tls::{Connector, DialledStream, TlsError, TlsOptions};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_util::either::Either;

/// With or without TLS.
pub type Stream = Either<TcpStream, DialledStream<TcpStream>>;

/// Connects to `host:port`, with TLS if there is a connector for it.
#[derive(Clone)]
pub struct Dial {
    tls: Option<Connector>,
    /// For the handshakes of TCP and TLS together.
    timeout: Duration,
}

impl Dial {
    /// Connects with TLS if there are options for it.
    ///
    /// # Errors
    /// If the certificates are invalid, or if this host trusts none.
    pub fn new(tls: Option<&TlsOptions>, http2: bool, timeout: Duration) -> Result<Dial, TlsError> {
        let protocols: &[&str] = if http2 { quorate_tls::HTTP_2 } else { &["http/1.1"] };
        let tls = tls.map(|options| Connector::new(options, protocols)).transpose()?;
        Ok(Dial { tls, timeout })
    }

    /// # Errors
    /// If there is no connection in time.
    pub async fn connect(&self, host: &str) -> io::Result<Stream> {
        let connect = async {
            let socket = reach(host, self.timeout).await?;
            socket.set_nodelay(true)?;
            let Some(tls) = &self.tls else { return Ok(Either::Left(socket)) };
            let name = host.rsplit_once(':').map_or(host, |(name, _port)| name);
            Ok(Either::Right(tls.connect(name, socket).await.map_err(io::Error::other)?))
        };
        tokio::time::timeout(self.timeout, connect)
            .await
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }
}

/// Tries the addresses of a host in turn. Each one gets its share of the time, so that one without a response does not
/// keep the others from being tried.
async fn reach(host: &str, limit: Duration) -> io::Result<TcpStream> {
    let addresses: Vec<SocketAddr> = tokio::net::lookup_host(host).await?.collect();
    let share = limit / u32::try_from(addresses.len().max(1)).unwrap_or(u32::MAX);
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the host has no address");
    for address in addresses {
        match tokio::time::timeout(share, TcpStream::connect(address)).await {
            Ok(Ok(socket)) => return Ok(socket),
            Ok(Err(error)) => failure = error,
            Err(_) => failure = io::ErrorKind::TimedOut.into(),
        }
    }
    Err(failure)
}
