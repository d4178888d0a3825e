//! An outgoing connection with or without TLS. Writes never block.
//!
//! With TLS, accepted data may still be an encrypted record in the session if the socket is full.
//! [`Link::try_flush`] sends it, and reports whether there is more.

use quorate_tls::{ClientConnection, DialledStream};
use quorate_types::Lock;
use std::io::{self, Read, Write};
use std::sync::Mutex;
use tokio::net::TcpStream;

pub(super) enum Link {
    Plain(TcpStream),
    Tls { socket: TcpStream, session: Box<Mutex<ClientConnection>> },
}

impl From<DialledStream<TcpStream>> for Link {
    fn from(stream: DialledStream<TcpStream>) -> Self {
        let (socket, session) = stream.into_inner();
        Link::Tls { socket, session: Box::new(Mutex::new(session)) }
    }
}

impl Link {
    fn socket(&self) -> &TcpStream {
        match self {
            Link::Plain(socket) | Link::Tls { socket, .. } => socket,
        }
    }

    /// The most data that one packet carries, if the system reports it.
    pub(super) fn segment_len_bytes(&self) -> Option<usize> {
        socket2::SockRef::from(self.socket()).tcp_mss().ok()?.try_into().ok()
    }

    /// Accepts a part of `bytes` now. Fails with [`io::ErrorKind::WouldBlock`] if it cannot accept
    /// any.
    pub(super) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Link::Plain(socket) => socket.try_write(bytes),
            Link::Tls { socket, session } => {
                let mut session = session.hold();
                send(&mut session, socket)?;
                let taken = session.writer().write(bytes)?;
                match send(&mut session, socket) {
                    Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
                    _ => Ok(taken),
                }
            }
        }
    }

    /// Sends accepted data that is still in the session. Fails with [`io::ErrorKind::WouldBlock`]
    /// while there is more.
    pub(super) fn try_flush(&self) -> io::Result<()> {
        match self {
            Link::Plain(_) => Ok(()),
            Link::Tls { socket, session } => send(&mut session.hold(), socket),
        }
    }

    /// Returns when the connection may accept more data.
    pub(super) async fn writable(&self) -> io::Result<()> {
        self.socket().writable().await
    }

    /// Returns when the peer has closed the connection or sent data, which it never should.
    pub(super) async fn closed(&self) -> io::Error {
        loop {
            if let Err(error) = self.socket().readable().await {
                return error;
            }
            match self.try_receive() {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return error,
                _ => {}
            }
        }
    }

    fn try_receive(&self) -> io::Result<()> {
        let (received_len_bytes, data_len_bytes, is_closed) = match self {
            Link::Plain(socket) => {
                let len_bytes = socket.try_read(&mut [0])?;
                (len_bytes, len_bytes, false)
            }
            Link::Tls { socket, session } => {
                let mut session = session.hold();
                let received_len_bytes = session.read_tls(&mut NonBlocking(socket))?;
                let state = session.process_new_packets().map_err(io::Error::other)?;
                (received_len_bytes, state.plaintext_bytes_to_read(), state.peer_has_closed())
            }
        };
        match (received_len_bytes, data_len_bytes) {
            _ if is_closed => Err(io::ErrorKind::UnexpectedEof.into()),
            (0, _) => Err(io::ErrorKind::UnexpectedEof.into()),
            // With TLS: a message between the two sessions, without data.
            (_, 0) => Ok(()),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }
}

/// Sends all records of the session.
fn send(session: &mut ClientConnection, socket: &TcpStream) -> io::Result<()> {
    while session.wants_write() {
        if session.write_tls(&mut NonBlocking(socket))? == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
    }
    Ok(())
}

/// Lets a TLS session use the socket without blocking.
struct NonBlocking<'a>(&'a TcpStream);

impl Read for NonBlocking<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(bytes)
    }
}

impl Write for NonBlocking<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
