//! Opens TCP connections to peers, so that they come back soon after a link was repaired.
//!
//! **Problem.** TCP doubles its pause after each lost packet. After an outage of a minute, a
//! connection stays silent for up to another minute, although the link works. **Idea.** The system
//! closes a connection that has repeated its data in vain for a few seconds, and attempts to open a
//! new one start at a fixed interval. A slow link still acknowledges data, so its connections stay
//! open.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

/// Time limit for each handshake, on both sides. With TLS and a secret, they need three round
/// trips.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between attempts to connect. Earlier ones continue, because the round trip may be
/// longer.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(500);
/// After this many attempts without a response, the address is given up.
const ATTEMPTS_MAX: usize = 4;
/// A connection is closed if the peer acknowledges nothing for this long. The pauses of TCP are at
/// most half as long.
#[cfg(target_os = "linux")]
const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(3);

/// Connects to `host:port`.
pub(super) async fn open(address: &str) -> io::Result<TcpStream> {
    let addresses: Vec<SocketAddr> = in_time(lookup_host(address)).await?.collect();
    let mut attempts = FuturesUnordered::new();
    for _ in 0..ATTEMPTS_MAX {
        attempts.push(TcpStream::connect(&addresses[..]));
        if let Ok(Some(stream)) = timeout(ATTEMPT_INTERVAL, attempts.next()).await {
            let stream = stream?;
            stream.set_nodelay(true)?;
            #[cfg(target_os = "linux")]
            socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(UNACKNOWLEDGED_TIMEOUT))?;
            return Ok(stream);
        }
    }
    Err(io::ErrorKind::TimedOut.into())
}

/// Limits a step of connecting to [`HANDSHAKE_TIMEOUT`].
pub(super) async fn in_time<T, E: From<io::Error>>(
    step: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let late = |_| Err(io::Error::from(io::ErrorKind::TimedOut).into());
    timeout(HANDSHAKE_TIMEOUT, step).await.unwrap_or_else(late)
}
