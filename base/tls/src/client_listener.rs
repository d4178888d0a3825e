//! Accepts clients over TCP and over Unix sockets, so that a front end serves both with the same
//! code.

use crate::listener::{Listener, accept};
use crate::unix_socket::{SocketFile, UnixSocket};
use socket2::{SockRef, Socket};
use std::fmt;
use std::future::pending;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::time::Instant;

/// The listening sockets of a front end, before a runtime has them.
#[derive(Debug, Default)]
pub struct ClientSockets {
    pub tcp: Option<std::net::TcpListener>,
    pub unix: Option<UnixSocket>,
}

impl From<std::net::TcpListener> for ClientSockets {
    fn from(tcp: std::net::TcpListener) -> Self {
        ClientSockets { tcp: Some(tcp), unix: None }
    }
}

/// A [`Listener`], a Unix socket, or both.
#[derive(Debug)]
pub struct ClientListener {
    tcp: Option<Listener>,
    unix: Option<(UnixListener, SocketFile)>,
    /// The time of the Unix socket's last failure, until it has recovered.
    failed_at: Option<Instant>,
}

impl From<TcpListener> for ClientListener {
    fn from(tcp: TcpListener) -> Self {
        ClientListener { tcp: Some(Listener::new(tcp)), unix: None, failed_at: None }
    }
}

impl ClientListener {
    /// Registers the sockets with the current runtime.
    ///
    /// # Errors
    /// If the system refuses that.
    pub fn new(sockets: ClientSockets) -> io::Result<Self> {
        let tcp = sockets
            .tcp
            .map(|tcp| tcp.set_nonblocking(true).and_then(|()| TcpListener::from_std(tcp)));
        let unix = sockets.unix.map(|unix| {
            UnixListener::from_std(unix.listener).map(|listener| (listener, unix.file))
        });
        Ok(ClientListener {
            tcp: tcp.transpose()?.map(Listener::new),
            unix: unix.transpose()?,
            failed_at: None,
        })
    }

    /// The address for TCP; `0.0.0.0:0` if there is none.
    ///
    /// # Errors
    /// If the system does not know it.
    pub fn tcp_address(&self) -> io::Result<SocketAddr> {
        self.tcp.as_ref().map_or(Ok((Ipv4Addr::UNSPECIFIED, 0).into()), Listener::address)
    }

    /// Waits for the next connection. If the future is dropped, no connection is lost.
    pub async fn next(&mut self) -> NewConnection {
        loop {
            let tcp = async {
                let Some(listener) = &mut self.tcp else { return pending().await };
                let (stream, address) = listener.next().await;
                (stream.into_std().map(OwnedFd::from), ClientAddress::Tcp(address))
            };
            let unix = async {
                let Some((listener, file)) = &self.unix else { return pending().await };
                let address = || Some(file.path.display().to_string());
                let (stream, _) = accept(&mut self.failed_at, address, || listener.accept()).await;
                (stream.into_std().map(OwnedFd::from), ClientAddress::Unix(file.path.clone()))
            };
            let (socket, address) = tokio::select! {
                accepted = tcp => accepted,
                accepted = unix => accepted,
            };
            if let Ok(socket) = socket {
                return NewConnection { socket: socket.into(), address };
            }
        }
    }
}

/// One end of a connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ClientAddress {
    Tcp(SocketAddr),
    /// The path of the listening socket, for both ends: clients have none of their own.
    Unix(Arc<Path>),
}

impl ClientAddress {
    /// The address for limits. All clients of Unix sockets share `0.0.0.0`, which no TCP client
    /// has.
    #[must_use]
    pub fn ip(&self) -> IpAddr {
        match self {
            ClientAddress::Tcp(address) => address.ip(),
            ClientAddress::Unix(_) => Ipv4Addr::UNSPECIFIED.into(),
        }
    }
}

impl fmt::Display for ClientAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClientAddress::Tcp(address) => address.fmt(f),
            // As in Redis.
            ClientAddress::Unix(path) => write!(f, "{}:0", path.display()),
        }
    }
}

/// A connection that no runtime has yet, so that any thread can serve it.
#[derive(Debug)]
pub struct NewConnection {
    pub socket: Socket,
    /// The client's end.
    pub address: ClientAddress,
}

impl NewConnection {
    #[must_use]
    pub fn is_tcp(&self) -> bool {
        matches!(self.address, ClientAddress::Tcp(_))
    }

    /// The server's end.
    ///
    /// # Errors
    /// If the connection is lost.
    pub fn local_address(&self) -> io::Result<ClientAddress> {
        Ok(self
            .socket
            .local_addr()?
            .as_socket()
            .map_or_else(|| self.address.clone(), ClientAddress::Tcp))
    }

    /// Registers the connection with the current runtime.
    ///
    /// # Errors
    /// If the connection is lost.
    pub fn into_stream(self) -> io::Result<ClientStream> {
        if !self.is_tcp() {
            return UnixStream::from_std(OwnedFd::from(self.socket).into()).map(ClientStream::Unix);
        }
        let stream = TcpStream::from_std(self.socket.into())?;
        stream.set_nodelay(true)?;
        Ok(ClientStream::Tcp(stream))
    }
}

/// The connection with a client.
#[derive(Debug)]
pub enum ClientStream {
    Tcp(TcpStream),
    Unix(UnixStream),
}

/// Evaluates the expression with either kind of stream.
macro_rules! either {
    ($own:expr, $stream:ident => $expression:expr) => {
        match $own {
            ClientStream::Tcp($stream) => $expression,
            ClientStream::Unix($stream) => $expression,
        }
    };
}

impl ClientStream {
    /// Acknowledges the received data now. A server sends nothing after a handshake of TLS 1.3, so
    /// a client with Nagle's algorithm would hold its first request back for 40 ms.
    pub fn acknowledge(&self) {
        #[cfg(target_os = "linux")]
        if let ClientStream::Tcp(stream) = self {
            let _ = stream.set_quickack(true);
        }
    }

    /// Waits until the client sends something, without reading it. Returns false if the connection
    /// ends before.
    pub async fn has_input(&self) -> bool {
        let peeked = either!(self, stream => {
            stream.async_io(Interest::READABLE, || SockRef::from(stream).peek(&mut [MaybeUninit::uninit()])).await
        });
        matches!(peeked, Ok(1..))
    }
}

impl AsyncRead for ClientStream {
    #[inline]
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        either!(self.get_mut(), stream => Pin::new(stream).poll_read(context, buffer))
    }
}

impl AsyncWrite for ClientStream {
    #[inline]
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        either!(self.get_mut(), stream => Pin::new(stream).poll_write(context, bytes))
    }

    #[inline]
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        either!(self.get_mut(), stream => Pin::new(stream).poll_write_vectored(context, parts))
    }

    #[inline]
    fn is_write_vectored(&self) -> bool {
        either!(self, stream => stream.is_write_vectored())
    }

    #[inline]
    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self.get_mut(), stream => Pin::new(stream).poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self.get_mut(), stream => Pin::new(stream).poll_shutdown(context))
    }
}
