//! TLS for connections with clients and peers, with certificates from files.
//!
//! **Problem.** Certificates expire while servers run. If each new certificate or revocation
//! required a restart, it would come too late. And if two files are read while they are being
//! replaced, they may not match. **Idea.** The contents of all files become one immutable
//! configuration. Each handshake uses the current one. At most once a second, a handshake checks
//! whether a file has changed, and builds a new configuration from all of them.
//!
//! **Invariants.** A configuration is consistent: its key matches its certificate. If the files are
//! invalid, the previous configuration stays in use, with a warning. Sessions are never resumed, so
//! every connection is checked against the current certificates and revocation lists.
//!
//! The crate also has the types that every port needs before a handshake, with or without TLS:
//! [`Listener`], [`ClientListener`] and [`Incomplete`].
//!
//! **Source.** RFC 8446, RFC 5246, RFC 5280 (by `rustls`); the options and their meaning are those
//! of etcd's `TLSInfo`.

#![forbid(unsafe_code)]

mod acceptor;
mod allowed;
mod authority;
mod client_listener;
mod connector;
mod dial;
mod error;
mod expiry;
mod incomplete;
mod listener;
mod options;
mod peer;
mod pem;
mod protocol;
mod reload;
mod self_signed;
mod trusted;
mod unix_socket;

pub use acceptor::{Accepted, Acceptor};
pub use allowed::Allowed;
pub use authority::Authority;
pub use client_listener::{
    ClientAddress, ClientListener, ClientSockets, ClientStream, NewConnection,
};
pub use connector::{Connector, DialerCertificate};
pub use dial::{SecureDial, certificate_host, dial, socket_path, socket_url};
pub use error::{HandshakeError, TlsError};
pub use expiry::warn_before_expiry;
pub use incomplete::Incomplete;
pub use listener::Listener;
pub use options::{Identity, TlsOptions};
pub use peer::PeerCertificate;
pub use protocol::{Protocol, Suite, Version};
pub use reload::reload_all;
pub use rustls::{ClientConnection, ConnectionCommon as Session};
pub use self_signed::{self_signed, write_private};
pub use tokio_rustls::{client::TlsStream as DialledStream, server::TlsStream as AcceptedStream};
pub use unix_socket::{UnixSocket, unix_path};

/// The protocols inside TLS on a client port, the preferred one first.
pub const HTTP: &[&str] = &["h2", "http/1.1"];
/// The protocol of a client that only supports gRPC.
pub const HTTP_2: &[&str] = &["h2"];

/// A value that identifies the TLS session: equal on both ends, and different for every session
/// (RFC 9266). A proof that includes this value shows that there is no man in the middle.
///
/// # Errors
/// [`HandshakeError`], if the handshake is not complete.
pub fn channel_binding<Side>(session: &Session<Side>) -> Result<[u8; 32], HandshakeError> {
    let exported = session.export_keying_material([0; 32], b"EXPORTER-Channel-Binding", Some(&[]));
    exported.map_err(|error| HandshakeError::Failed(std::io::Error::other(error)))
}

fn names(alpn: &[&str]) -> Vec<Vec<u8>> {
    alpn.iter().map(|name| name.as_bytes().to_vec()).collect()
}
