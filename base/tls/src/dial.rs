//! TLS connections for gRPC channels, which use URLs.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tower_service::Service;

use crate::{Connector, DialledStream};

/// Connects to `https://host:port`. The channel sets the timeout.
#[derive(Clone)]
pub struct SecureDial(pub Connector);

impl Service<Uri> for SecureDial {
    type Response = TokioIo<DialledStream<TcpStream>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.0.clone();
        Box::pin(async move {
            let (Some(host), Some(port)) = (uri.host(), uri.port_u16()) else {
                return Err(io::ErrorKind::InvalidInput.into());
            };
            let address = host.trim_start_matches('[').trim_end_matches(']');
            let socket = TcpStream::connect((address, port)).await?;
            socket.set_nodelay(true)?;
            Ok(TokioIo::new(connector.connect(host, socket).await.map_err(io::Error::other)?))
        })
    }
}
