//! The accept loop of all ports.
//!
//! **Problem.** Accepting fails while the process or the system has no free file descriptor, and
//! clients can cause that. A loop that gives up stops the node. A loop that tries again at once
//! uses a whole core and floods the log.
//! **Idea.** Try again after a pause, for ever. New connections wait in the kernel's backlog
//! meanwhile.
//!
//! **Invariant.** A port logs one warning when accepting starts to fail, and one line when it has
//! stopped failing.

use socket2::SockRef;
use std::io::{self, ErrorKind};
use std::net::{Shutdown, SocketAddr};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep_until, timeout_at};

/// The pause after a failure.
const PAUSE: Duration = Duration::from_millis(50);
/// Failures with less time between them are logged as one. Descriptors often become free one at a
/// time.
const RECOVERY_TIME: Duration = Duration::from_secs(10);

/// A port that accepts connections. It refuses them as soon as it is dropped.
#[derive(Debug)]
pub struct Listener {
    socket: TcpListener,
    /// The time of the last failure, until the port has recovered.
    failed_at: Option<Instant>,
}

/// An event that a port logs.
#[derive(Debug)]
enum Report {
    Failing(io::Error),
    Recovered,
}

impl Listener {
    /// Takes over a listening socket.
    #[must_use]
    pub fn new(socket: TcpListener) -> Listener {
        Listener { socket, failed_at: None }
    }

    /// Waits for the next connection, and returns it with the client's address. If the future is
    /// dropped, no connection is lost.
    pub async fn next(&mut self) -> (TcpStream, SocketAddr) {
        let socket = &self.socket;
        let address = || socket.local_addr().ok().map(|address| address.to_string());
        accept(&mut self.failed_at, address, || socket.accept()).await
    }

    pub(crate) fn address(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }
}

/// Like [`retry`], and logs the failures of the port at `address`.
pub(crate) async fn accept<T, F: Future<Output = io::Result<T>>>(
    failed_at: &mut Option<Instant>,
    address: impl Fn() -> Option<String>,
    accept: impl FnMut() -> F,
) -> T {
    let log = move |report| {
        let address = address().map(tracing::field::display);
        match report {
            Report::Failing(error) => tracing::warn!(
                address,
                %error,
                "cannot accept connections; new clients wait until that works again. If too many files are open, \
                 raise the limit (ulimit -n, or LimitNOFILE= in a unit file)"
            ),
            Report::Recovered => tracing::info!(address, "accepting connections again"),
        }
    };
    retry(failed_at, accept, log).await
}

impl Drop for Listener {
    /// Closing is not enough: a process that another thread is starting holds a copy of the socket
    /// for a moment.
    fn drop(&mut self) {
        // Some systems cannot shut a listener down. There, the port closes with the last copy.
        drop(SockRef::from(&self.socket).shutdown(Shutdown::Both));
    }
}

/// Calls `accept` until it succeeds.
async fn retry<T, F: Future<Output = io::Result<T>>>(
    failed_at: &mut Option<Instant>,
    mut accept: impl FnMut() -> F,
    mut log: impl FnMut(Report),
) -> T {
    loop {
        let accepted = match *failed_at {
            None => Ok(accept().await),
            Some(at) => {
                sleep_until(at + PAUSE).await;
                timeout_at(at + RECOVERY_TIME, accept()).await
            }
        };
        let is_failure = matches!(&accepted, Ok(Err(error)) if !is_about_client(error));
        if !is_failure && failed_at.take_if(|at| at.elapsed() >= RECOVERY_TIME).is_some() {
            log(Report::Recovered);
        }
        match accepted {
            Ok(Ok(connection)) => return connection,
            Ok(Err(error)) if is_failure && failed_at.replace(Instant::now()).is_none() => {
                log(Report::Failing(error));
            }
            _ => {}
        }
    }
}

/// Whether only one connection has failed, because its client has left.
fn is_about_client(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::future::{pending, ready};
    use tokio::time::timeout;

    const EMFILE: i32 = 24;
    const HOUR: Duration = Duration::from_secs(3600);

    #[tokio::test(start_paused = true)]
    async fn an_hour_without_descriptors_is_logged_once_and_does_not_spin() {
        let mut failed_at = None;
        let mut reports = Vec::new();
        let attempts = Cell::new(0_u128);
        // Now and then, a descriptor is free.
        let accept = || {
            attempts.set(attempts.get() + 1);
            ready(if attempts.get().is_multiple_of(100) {
                Ok(())
            } else {
                Err(io::Error::from_raw_os_error(EMFILE))
            })
        };
        let start = Instant::now();
        while start.elapsed() < HOUR {
            retry(&mut failed_at, accept, |report| reports.push(report)).await;
        }
        assert!(attempts.get() <= 2 * HOUR.as_millis() / PAUSE.as_millis(), "{attempts:?}");
        assert!(matches!(reports[..], [Report::Failing(_)]), "{reports:?}");

        let idle = retry(&mut failed_at, pending::<io::Result<()>>, |report| reports.push(report));
        assert!(timeout(HOUR, idle).await.is_err());
        assert!(matches!(reports[..], [Report::Failing(_), Report::Recovered]), "{reports:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_has_left_delays_nobody() {
        let mut results = vec![Ok(()), Err(ErrorKind::ConnectionAborted.into())];
        let start = Instant::now();
        retry(&mut None, || ready(results.pop().unwrap()), |report| panic!("{report:?}")).await;
        assert_eq!(start.elapsed(), Duration::ZERO);
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_port_closes_although_another_process_has_a_copy_of_its_socket() {
        let port = Listener::new(TcpListener::bind("127.0.0.1:0").await.unwrap());
        let copy = SockRef::from(&port.socket).try_clone().unwrap();
        assert!(copy.is_listener().unwrap());
        drop(port);
        assert!(!copy.is_listener().unwrap());
    }
}
