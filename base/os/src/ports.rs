//! Reserves ports on loopback, for servers that start later or restart.
//!
//! **Problem.** A port that is found free and then released can go to another process, or to an
//! outgoing connection, before its server listens. The same can happen while a killed server is
//! down.
//!
//! **Idea.** A socket stays bound to the port, but never listens. Linux then assigns the port to
//! nobody, and refuses connections to it. A server with `SO_REUSEADDR` can still listen there. So
//! can a second reservation, and an abstract Unix socket with the port in its name keeps that out.
//! Other systems allow neither, so they only find a free port.

use socket2::{Domain, SockAddr, Socket, Type};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

/// How many ports to try.
const SEARCH_LEN: u16 = 200;

/// A TCP port on `127.0.0.1`. It is reserved until this is dropped, or the process ends.
#[derive(Debug)]
pub struct ReservedPort {
    address: SocketAddr,
    _sockets: Vec<Socket>,
}

impl ReservedPort {
    /// Reserves a port that the system chooses.
    ///
    /// # Errors
    /// If none is free.
    pub fn any() -> io::Result<ReservedPort> {
        ReservedPort::new(0)
    }

    /// Reserves `first`, or the next free port after it.
    ///
    /// # Errors
    /// The error of the last port, if none of the next 200 is free.
    pub fn at_or_after(first: u16) -> io::Result<ReservedPort> {
        let last = first.saturating_add(SEARCH_LEN);
        let found = (first..last).find_map(|port| ReservedPort::new(port).ok());
        found.map_or_else(|| ReservedPort::new(last), Ok)
    }

    fn new(port: u16) -> io::Result<ReservedPort> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into())?;
        let address = socket.local_addr()?.as_socket().expect("it is bound to an IP address");
        if !cfg!(target_os = "linux") {
            return Ok(ReservedPort { address, _sockets: Vec::new() });
        }

        let lock = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        lock.bind(&SockAddr::unix(format!("\0quorate-port-{}", address.port()))?)?;
        Ok(ReservedPort { address, _sockets: vec![socket, lock] })
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Listens on the port. It stays reserved when the listener is closed.
    ///
    /// # Errors
    /// If a server already listens there.
    pub fn listen(&self) -> io::Result<TcpListener> {
        TcpListener::bind(self.address)
    }
}

#[cfg(test)]
mod tests {
    use super::ReservedPort;
    use std::net::TcpListener;

    #[test]
    fn a_port_with_a_server_is_skipped() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = server.local_addr().unwrap().port();
        assert!(ReservedPort::at_or_after(port).unwrap().address().port() > port);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_port_stays_reserved_while_its_server_is_down() {
        use socket2::{Domain, Socket, Type};
        use std::net::TcpStream;

        let reserved = ReservedPort::any().unwrap();
        let address = reserved.address();

        assert!(
            TcpStream::connect(address).is_err(),
            "clients must not wait for a server that is down"
        );
        assert_ne!(ReservedPort::at_or_after(address.port()).unwrap().address(), address);
        let other = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        assert!(other.bind(&address.into()).is_err());

        let _server = reserved.listen().unwrap();
        TcpStream::connect(address).unwrap();
    }
}
