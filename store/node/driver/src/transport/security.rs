//! Protects the port for peers with certificates, a shared secret, or both.

use super::handshake::HandshakeError;
use super::socket;
use crate::peer_auth::{PeerSecret, Proof};
use quorate_tls::{
    AcceptedStream, Acceptor, Connector, DialerCertificate, Session, TlsError, TlsOptions, channel_binding,
};
use tokio::io::{AsyncRead, AsyncWrite};

/// A connection to a peer, with or without TLS.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Duplex for S {}

/// The protection of connections with peers. By default, there is none. Clones share everything.
#[derive(Clone, Default)]
pub struct PeerSecurity {
    tls: Option<PeerTls>,
    secret: Option<PeerSecret>,
}

/// TLS for both directions. Clones share it.
#[derive(Clone)]
pub struct PeerTls {
    /// For incoming connections.
    pub acceptor: Acceptor,
    /// For outgoing connections.
    pub connector: Connector,
    /// Whether peers must have certificates from a trusted authority.
    demands_certificates: bool,
    /// Whether certificates are accepted because of their names, for whatever host they are valid.
    allows_names: bool,
}

impl PeerSecurity {
    /// Reads the files for TLS.
    ///
    /// # Errors
    /// [`TlsError`].
    pub fn new(options: Option<&TlsOptions>, secret: Option<PeerSecret>) -> Result<Self, TlsError> {
        let tls = match options {
            None => None,
            Some(options) => Some(PeerTls {
                acceptor: Acceptor::new(options, &[])?,
                connector: Connector::new(options, &[])?,
                demands_certificates: options.demands_client_cert(),
                allows_names: !options.allowed.is_empty(),
            }),
        };
        Ok(PeerSecurity { tls, secret })
    }

    /// Whether connecting nodes must prove that they are members.
    pub fn demands_proof(&self) -> bool {
        self.secret.is_some() || self.tls.as_ref().is_some_and(|tls| tls.demands_certificates)
    }

    /// The TLS settings; `None` without TLS.
    pub fn tls(&self) -> Option<&PeerTls> {
        self.tls.as_ref()
    }

    /// Connects to a peer for a single request, and starts the proof.
    ///
    /// # Errors
    /// [`HandshakeError`].
    pub async fn connect(&self, address: &str) -> Result<(Box<dyn Duplex>, Option<Proof>), HandshakeError> {
        let stream = socket::open(address).await?;
        let Some(tls) = &self.tls else { return Ok((Box::new(stream), self.proof())) };
        let stream = tls.connector.connect(host_of(address), stream).await?;
        let proof = self.proof_inside(stream.get_ref().1)?;
        Ok((Box::new(stream), proof))
    }

    /// Starts the proof for a connection without TLS.
    pub fn proof(&self) -> Option<Proof> {
        self.secret.as_ref().map(|secret| secret.begin(b""))
    }

    /// Starts the proof for a connection with TLS.
    ///
    /// # Errors
    /// [`HandshakeError`] if the TLS handshake is not complete.
    pub fn proof_inside<Side>(&self, session: &Session<Side>) -> Result<Option<Proof>, HandshakeError> {
        let Some(secret) = &self.secret else { return Ok(None) };
        Ok(Some(secret.begin(&channel_binding(session)?)))
    }

    /// The certificate that must belong to a member, if the dialer has no other proof. The authority may also have
    /// issued certificates for clients.
    pub async fn certificate_to_verify<S>(&self, stream: &AcceptedStream<S>) -> Option<DialerCertificate> {
        let tls = self.tls.as_ref().filter(|tls| tls.demands_certificates && !tls.allows_names)?;
        match self.secret {
            Some(_) => None,
            None => Some(tls.connector.dialer(stream).await),
        }
    }
}

/// The host for which the certificate at `address` must be valid.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}
