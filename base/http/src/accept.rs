//! Accepts connections.

use quorate_tls::Listener;
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// A connection that sends nothing for this time gets probes, so that dead ones are closed.
const KEEPALIVE: Duration = Duration::from_secs(60);
/// A client that accepts no data for this time loses its connection.
#[cfg(target_os = "linux")]
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// How long open requests may take when the server stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Accepts connections until `stop` is true, and serves each one in its own task. `serve` must
/// limit their number. Returns when all are closed. If this is dropped, they are closed
/// immediately.
pub async fn accept<F>(
    listener: TcpListener,
    mut stop: watch::Receiver<bool>,
    serve: impl Fn(TcpStream, SocketAddr) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let mut listener = Listener::new(listener);
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            () = stopped(&mut stop) => break,
            (socket, address) = listener.next() => match configure(&socket) {
                Ok(()) => drop(connections.spawn(serve(socket, address))),
                Err(error) => tracing::debug!(%error, "a connection was lost immediately"),
            },
        }
        while connections.try_join_next().is_some() {}
    }
    drop(listener);
    let all_closed = async { while connections.join_next().await.is_some() {} };
    if timeout(DRAIN_TIMEOUT, all_closed).await.is_err() {
        tracing::info!(
            connections = connections.len(),
            "closing connections with unfinished requests"
        );
    }
}

fn configure(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let options = SockRef::from(socket);
    #[cfg(target_os = "linux")]
    options.set_tcp_user_timeout(Some(READ_TIMEOUT))?;
    options.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE))
}

/// Waits until the server stops.
pub async fn stopped(stop: &mut watch::Receiver<bool>) {
    // An error means that the server is gone, too.
    drop(stop.wait_for(|stop| *stop).await);
}
