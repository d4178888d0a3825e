//! Carries the bytes of one connection through the links of both directions.

use crate::link::{Item, Link};
use crate::toxic::{Stream, Toxic};
use quorate_types::{Bytes, Rng, Time};
use socket2::SockRef;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const PART_LEN_BYTES: usize = 32 << 10;

/// The toxics of a proxy, in the order in which they act.
pub(crate) type Toxics = watch::Receiver<Arc<Vec<Toxic>>>;

/// How a direction ended.
enum Ended {
    /// The sender closed it, and the receiver knows.
    Finished,
    Closed,
    Reset,
}

/// Connects a client with the upstream until both have finished, or a toxic closes the connection.
/// `rngs` decide what happens in each direction.
///
/// # Errors
/// If there is no connection to the upstream.
pub(crate) async fn forward(
    mut client: TcpStream,
    upstream: &str,
    toxics: Toxics,
    rngs: [Rng; 2],
) -> io::Result<()> {
    let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(upstream)).await;
    let mut server = connected.map_err(|_| io::ErrorKind::TimedOut)??;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let is_reset = {
        let (from_client, to_client) = client.split();
        let (from_server, to_server) = server.split();
        let [up, down] = rngs;
        let mut up =
            Box::pin(flow(from_client, to_server, Link::new(up), Stream::Upstream, toxics.clone()));
        let mut down =
            Box::pin(flow(from_server, to_client, Link::new(down), Stream::Downstream, toxics));
        let (ended, other) = tokio::select! {
            ended = &mut up => (ended, down),
            ended = &mut down => (ended, up),
        };
        let ended = if matches!(ended, Ended::Finished) { other.await } else { ended };
        matches!(ended, Ended::Reset)
    };
    if is_reset {
        for socket in [&client, &server] {
            SockRef::from(socket).set_linger(Some(Duration::ZERO))?;
        }
    }
    Ok(())
}

async fn flow(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    mut link: Link,
    stream: Stream,
    mut toxics: Toxics,
) -> Ended {
    let start = Instant::now();
    let now = || Time::default() + start.elapsed();
    let mut buffer = vec![0; PART_LEN_BYTES];
    let mut has_ended = false;
    let mut is_changed = true;

    loop {
        if is_changed {
            let current = toxics.borrow_and_update().clone();
            let acts = |toxic: &&Toxic| toxic.stream == stream && toxic.is_active;
            link.set_toxics(now(), current.iter().filter(acts).cloned());
        }

        while let Some(item) = link.pop(now()) {
            let written = match item {
                Item::Data(data) => to.write_all(&data).await,
                Item::End => {
                    drop(to.shutdown().await);
                    return Ended::Finished;
                }
                Item::Close => return Ended::Closed,
                Item::Reset => return Ended::Reset,
            };
            if written.is_err() {
                return Ended::Closed;
            }
        }

        let next = link.next_deadline().map(|at| start + Duration::from_nanos(at.0));
        is_changed = tokio::select! {
            read = from.read(&mut buffer), if !has_ended && link.has_capacity() => {
                match read {
                    Ok(0) => {
                        has_ended = true;
                        link.push(now(), Item::End);
                    }
                    Ok(len) => link.push(now(), Item::Data(Bytes::copy_from_slice(&buffer[..len]))),
                    Err(_) => return Ended::Closed,
                }
                false
            }
            () = sleep_until(next.unwrap_or(start)), if next.is_some() => false,
            changed = toxics.changed() => match changed {
                Ok(()) => true,
                // The proxy is gone.
                Err(_) => return Ended::Closed,
            },
        };
    }
}
