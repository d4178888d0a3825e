//! Opens connections to services.

use http::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use quorate_tls::{ClientStream, Connector, DialledStream, TlsError, TlsOptions};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tower_service::Service;

/// A connection with or without TLS.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl Stream for ClientStream {}
impl Stream for DialledStream<ClientStream> {}

impl Connection for Box<dyn Stream> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

/// Connects to the host of a URL, with TLS if there is a connector for it.
#[derive(Clone)]
pub(crate) struct Dial {
    tls: Option<Connector>,
    /// A Unix socket that replaces all hosts.
    socket: Option<Arc<Path>>,
    /// For the handshakes of TCP and TLS together.
    timeout: Duration,
}

impl Dial {
    /// Connects with TLS if there are options for it.
    ///
    /// # Errors
    /// If the certificates are invalid, or if this host trusts none.
    pub(crate) fn new(
        tls: Option<&TlsOptions>,
        http2: bool,
        timeout: Duration,
    ) -> Result<Dial, TlsError> {
        let protocols: &[&str] = if http2 { quorate_tls::HTTP_2 } else { &["http/1.1"] };
        let tls = tls.map(|options| Connector::new(options, protocols)).transpose()?;
        Ok(Dial { tls, socket: None, timeout })
    }

    pub(crate) fn through(self, socket: Option<Arc<Path>>) -> Dial {
        Dial { socket, ..self }
    }

    async fn connect(&self, uri: &Uri) -> io::Result<Box<dyn Stream>> {
        let host = uri.host().unwrap_or_default();
        let socket = if let Some(path) = &self.socket {
            ClientStream::Unix(UnixStream::connect(path).await?)
        } else {
            let port = uri.port_u16().unwrap_or(if self.tls.is_some() { 443 } else { 80 });
            let socket = reach(&format!("{host}:{port}"), self.timeout).await?;
            socket.set_nodelay(true)?;
            ClientStream::Tcp(socket)
        };
        let Some(tls) = &self.tls else { return Ok(Box::new(socket)) };
        Ok(Box::new(tls.connect(host, socket).await.map_err(io::Error::other)?))
    }
}

impl Service<Uri> for Dial {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let dial = self.clone();
        Box::pin(async move {
            let stream = tokio::time::timeout(dial.timeout, dial.connect(&uri)).await;
            stream.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map(TokioIo::new)
        })
    }
}

/// Tries the addresses of a host in turn. Each one gets its share of the time, so that an
/// unresponsive one does not block the others.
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
