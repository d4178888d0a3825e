//! Ports on loopback that stay free until a test uses them.
//!
//! **Problem.** Nobody listens on the port of a node before its start, or after it was killed.
//! Another process that looks for a free port could take it then. **Idea.** A test process reserves
//! a block of TCP ports by binding the UDP port with the first number of the block. The system
//! releases it however the process ends.

use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// The blocks lie between 6697 and 10080, which browsers refuse. That is below the ports for
/// outgoing connections.
const FIRST_PORT: u16 = 6_700;
const BLOCKS: u16 = 105;
const BLOCK_LEN: u16 = 32;
/// A process releases its oldest block beyond this number, so that a long run leaves ports for
/// others.
const RESERVED_BLOCKS_MAX: usize = 16;
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The addresses of a node, each as `HOST:PORT`.
#[derive(Clone, Debug)]
pub struct Addresses {
    /// For etcd clients and HTTP.
    pub client: String,
    pub redis: String,
    /// Where the other nodes reach it.
    pub peer: String,
}

impl Addresses {
    /// Free addresses on loopback.
    #[must_use]
    pub fn free() -> Addresses {
        Addresses { client: free_address(), redis: free_address(), peer: free_address() }
    }

    /// The address for Redis clients, parsed.
    pub fn redis_socket(&self) -> SocketAddr {
        self.redis.parse().expect("it is an IP address and a port")
    }
}

/// The blocks of one process.
struct Reservations {
    sockets: VecDeque<UdpSocket>,
    /// How many blocks this process has tried to reserve.
    attempts: u32,
    /// The rest of the newest block.
    unused: Range<u16>,
}

impl Reservations {
    const fn new() -> Reservations {
        Reservations { sockets: VecDeque::new(), attempts: 0, unused: 0..0 }
    }

    fn take(&mut self, count: u16) -> io::Result<u16> {
        for _ in 0..=BLOCKS {
            while self.unused.len() >= usize::from(count) {
                let first = self.unused.start;
                self.unused.start += count;
                if (first..first + count).all(is_free) {
                    return Ok(first);
                }
            }
            self.try_next_block();
        }
        Err(io::ErrorKind::AddrInUse.into())
    }

    fn try_next_block(&mut self) {
        self.attempts += 1;
        // Processes begin at different blocks, because the servers of the previous one may still be
        // exiting.
        let block = (std::process::id() + self.attempts) % u32::from(BLOCKS);
        let first = FIRST_PORT + block as u16 * BLOCK_LEN;
        let Ok(socket) = UdpSocket::bind((Ipv4Addr::LOCALHOST, first)) else { return };
        if self.sockets.len() == RESERVED_BLOCKS_MAX {
            self.sockets.pop_front();
        }
        self.sockets.push_back(socket);
        self.unused = first..first + BLOCK_LEN;
    }
}

/// Connects instead of listening. A child that another thread is starting would keep a listener
/// open for a moment.
fn is_free(port: u16) -> bool {
    let connected = TcpStream::connect_timeout(&(Ipv4Addr::LOCALHOST, port).into(), PROBE_TIMEOUT);
    connected.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}

/// Reserves `count` consecutive ports, as `quorate up` needs them, and returns the first one.
///
/// # Errors
/// If there are none.
pub fn free_ports(count: u16) -> io::Result<u16> {
    static RESERVATIONS: Mutex<Reservations> = Mutex::new(Reservations::new());
    RESERVATIONS.lock().unwrap_or_else(PoisonError::into_inner).take(count)
}

/// Reserves a free port.
///
/// # Errors
/// If there is none.
pub fn free_port() -> io::Result<u16> {
    free_ports(1)
}

/// Reserves a free address on loopback.
///
/// # Panics
/// If there is none.
#[must_use]
pub fn free_address() -> String {
    format!("127.0.0.1:{}", free_port().expect("a free port"))
}

#[cfg(test)]
mod tests {
    use super::{BLOCK_LEN, BLOCKS, RESERVED_BLOCKS_MAX, Reservations};
    use std::net::TcpListener;

    #[test]
    fn a_long_run_never_gets_the_port_of_another_process() {
        let mut other = Reservations::new();
        let reserved = other.take(1).unwrap();
        let mut long_run = Reservations::new();
        assert!((0..=BLOCKS * BLOCK_LEN).all(|_| long_run.take(1).unwrap() != reserved));
        assert_eq!(long_run.sockets.len(), RESERVED_BLOCKS_MAX);
    }

    #[test]
    fn a_port_with_a_server_is_skipped() {
        let mut reservations = Reservations::new();
        let port = reservations.take(1).unwrap();
        let _server = TcpListener::bind(("127.0.0.1", port)).unwrap();
        reservations.unused.start = port;
        assert_ne!(reservations.take(1).unwrap(), port);
    }
}
