//! TLS handshakes, and the identity in the client's certificate.
//!
//! A handshake needs an expensive signature and waits for an unknown client. So it runs in the
//! connection's task, not where connections are accepted. Beyond `HANDSHAKES_MAX`, a new handshake
//! replaces the oldest one. A handshake that takes longer than `HANDSHAKE_TIMEOUT` is closed, and
//! so are connections with plain text.

use quorate_tls::{Accepted, AcceptedStream, Acceptor, ClientStream, HandshakeError, Incomplete};
use std::time::Duration;

/// Maximum number of concurrent handshakes.
const HANDSHAKES_MAX: usize = 1024;
/// From the connection to its first request.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The common name in the client's verified certificate. Each request of the connection has it.
/// `None` if certificates are not required.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerIdentity(pub Option<String>);

/// All handshakes of a port.
pub struct Handshakes {
    acceptor: Acceptor,
    pending: Incomplete,
}

impl Handshakes {
    pub fn new(acceptor: Acceptor) -> Self {
        Handshakes { acceptor, pending: Incomplete::new(HANDSHAKES_MAX) }
    }

    /// Returns the decrypted connection and the client's identity.
    ///
    /// # Errors
    /// [`HandshakeError`]; the connection is closed.
    pub async fn accept(
        &self,
        socket: ClientStream,
    ) -> Result<(AcceptedStream<ClientStream>, PeerIdentity), HandshakeError> {
        let accept = self.acceptor.accept(socket, HANDSHAKE_TIMEOUT);
        let Accepted { stream, peer } =
            self.pending.run(accept).await.ok_or(HandshakeError::Evicted)??;
        let common_name = peer.and_then(|peer| peer.common_name).filter(|name| !name.is_empty());
        Ok((stream, PeerIdentity(common_name)))
    }
}
