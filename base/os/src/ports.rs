//! Finds free ports on loopback, for servers that start later.
//!
//! Between the search and the start, the system may give a port to any outgoing connection, if it belongs to the range
//! for such connections. A client that retries until the server is up can even connect to itself there. So
//! [`free_port`] returns only ports below that range.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};

/// How many ports to try.
const SEARCH_LEN: u16 = 200;
/// The lowest port of [`free_port`]. Well-known servers listen on many of the ports below.
const FIRST: u16 = 11_000;
/// The first port for outgoing connections, if the system does not report it. Linux begins here, other systems later.
const OUTGOING: u16 = 32_768;
/// The distance between the first ports of processes with consecutive ids.
const PROCESS_STEP: u32 = 97;

/// Listens on `first` or the next free port after it.
///
/// # Errors
/// The error of the last port, if none of the next 200 is free.
pub fn listen_from(first: u16) -> io::Result<TcpListener> {
    listen_on_any(first..=first.saturating_add(SEARCH_LEN))
}

/// Returns a free port. Each call of a process returns another one. No call returns the next three ports, which local
/// clusters use for their other nodes.
///
/// # Errors
/// If there is none.
pub fn free_port() -> io::Result<u16> {
    static CALLS: AtomicU32 = AtomicU32::new(0);
    let range = before_outgoing();
    let start = std::process::id().wrapping_mul(PROCESS_STEP);
    let next = || {
        let offset =
            start.wrapping_add(CALLS.fetch_add(4, Ordering::Relaxed)) % u32::from(range.end - range.start);
        range.start + u16::try_from(offset).expect("less than the length of the range")
    };
    Ok(listen_on_any((0..SEARCH_LEN).map(|_| next()))?.local_addr()?.port())
}

fn listen_on_any(ports: impl IntoIterator<Item = u16>) -> io::Result<TcpListener> {
    let mut last_error = io::Error::from(io::ErrorKind::AddrInUse);
    for port in ports {
        match TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, port))) {
            Ok(listener) => return Ok(listener),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

fn before_outgoing() -> Range<u16> {
    let configured = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").ok();
    let first = configured.and_then(|range| range.split_whitespace().next()?.parse().ok());
    // Some machines use almost all ports for outgoing connections. Then any port is as good as another.
    FIRST..first.filter(|first| *first >= FIRST + SEARCH_LEN).unwrap_or(OUTGOING)
}

#[cfg(test)]
mod tests {
    use super::{before_outgoing, free_port, listen_from};

    #[test]
    fn a_taken_port_is_skipped() {
        let taken = listen_from(free_port().expect("a free port")).expect("still free");
        let port = taken.local_addr().expect("bound").port();
        let next = listen_from(port).expect("one above is free");
        assert!(next.local_addr().expect("bound").port() > port);
    }

    #[test]
    fn free_ports_differ_and_are_not_for_outgoing_connections() {
        let first = free_port().expect("a free port");
        let second = free_port().expect("another one");
        assert_ne!(first, second);
        assert!(before_outgoing().contains(&first) && before_outgoing().contains(&second));
    }
}
