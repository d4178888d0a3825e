//! Connections of clients to `HOST:PORT`, `unix://PATH` and `unixs://PATH`.

use std::io;
use std::path::Path;
use std::pin::Pin;
use std::task::{Context, Poll};

use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpStream, UnixStream};
use tower_service::Service;

use crate::{ClientStream, Connector, DialledStream, unix_path};

/// The path of a Unix socket, with or without TLS.
#[must_use]
pub fn socket_path(address: &str) -> Option<&Path> {
    address.strip_prefix("unixs://").map(Path::new).or(unix_path(address))
}

/// The URL that requests to a Unix socket name. Its scheme says whether the socket has TLS.
#[must_use]
pub fn socket_url(address: &str) -> Option<&'static str> {
    socket_path(address)?;
    Some(if unix_path(address).is_some() { "http://localhost:80" } else { "https://localhost:443" })
}

/// The host for which the certificate at `address` must be valid.
#[must_use]
pub fn certificate_host(address: &str) -> &str {
    match socket_path(address) {
        Some(_) => "localhost",
        None => address.rsplit_once(':').map_or(address, |(host, _)| host),
    }
}

/// Opens a connection. The caller adds TLS and a timeout.
///
/// # Errors
/// If nothing listens there.
pub async fn dial(address: &str) -> io::Result<ClientStream> {
    if let Some(path) = socket_path(address) {
        return UnixStream::connect(path).await.map(ClientStream::Unix);
    }
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(ClientStream::Tcp(stream))
}

/// Connects a gRPC channel to `https://host:port`. The channel sets the timeout.
#[derive(Clone, Debug)]
pub struct SecureDial {
    pub connector: Connector,
    /// The address of a Unix socket, which replaces that of the channel.
    pub socket: Option<String>,
}

impl Service<Uri> for SecureDial {
    type Response = TokioIo<DialledStream<ClientStream>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let SecureDial { connector, socket } = self.clone();
        Box::pin(async move {
            let (host, port) = uri.host().zip(uri.port_u16()).ok_or(io::ErrorKind::InvalidInput)?;
            let stream = dial(&socket.unwrap_or_else(|| format!("{host}:{port}"))).await?;
            Ok(TokioIo::new(connector.connect(host, stream).await.map_err(io::Error::other)?))
        })
    }
}
