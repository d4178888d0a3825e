//! Protects the port for peers with certificates, a shared secret, or both.

use super::handshake::HandshakeError;
use super::socket;
use crate::peer_auth::{PeerSecret, PeerTransition, Proof};
use quorate_tls::{
    AcceptedStream, Acceptor, Connector, DialerCertificate, DialledStream, Session, TlsError,
    TlsOptions, certificate_host, channel_binding,
};
use std::io;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// The first byte of a TLS connection.
const TLS_HANDSHAKE: u8 = 22;

/// A connection to a peer, with or without TLS.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Duplex for S {}

/// The protection of connections with peers. By default, there is none. Clones share everything.
#[derive(Clone, Default)]
pub struct PeerSecurity {
    tls: Option<PeerTls>,
    secret: Option<PeerSecret>,
    transition: PeerTransition,
}

/// An outgoing connection before the handshake of the peer protocol.
pub enum Dialed {
    Plain(TcpStream),
    Secure(Box<DialledStream<TcpStream>>),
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
    pub fn new(
        options: Option<&TlsOptions>,
        secret: Option<PeerSecret>,
        transition: PeerTransition,
    ) -> Result<Self, TlsError> {
        let tls = match options {
            None => None,
            Some(options) => Some(PeerTls {
                acceptor: Acceptor::new(options, &[])?,
                connector: Connector::new(options, &[])?,
                demands_certificates: options.demands_client_cert(),
                allows_names: !options.allowed.is_empty(),
            }),
        };
        Ok(PeerSecurity { tls, secret, transition })
    }

    /// Whether connecting nodes must prove that they are members.
    pub fn demands_proof(&self) -> bool {
        self.demands_secret()
            || !self.transition.tls && self.tls.as_ref().is_some_and(|tls| tls.demands_certificates)
    }

    fn demands_secret(&self) -> bool {
        self.secret.is_some() && !self.transition.secret
    }

    /// The TLS settings for an incoming connection; `None` if it has no TLS.
    ///
    /// # Errors
    /// If the dialer sends nothing.
    pub async fn tls_for(&self, stream: &TcpStream) -> io::Result<Option<&PeerTls>> {
        let mut first = [TLS_HANDSHAKE];
        if self.transition.tls {
            socket::in_time(stream.peek(&mut first)).await?;
        }
        Ok(self.tls.as_ref().filter(|_| first == [TLS_HANDSHAKE]))
    }

    /// Adds TLS to a new connection with `address`, and starts the proof.
    ///
    /// # Errors
    /// [`HandshakeError`].
    pub async fn secure(
        &self,
        address: &str,
        stream: TcpStream,
    ) -> Result<(Dialed, Option<Proof>), HandshakeError> {
        let Some(tls) = &self.tls else { return Ok((Dialed::Plain(stream), self.proof())) };
        match tls.connector.connect(certificate_host(address), stream).await {
            Ok(stream) => {
                let proof = self.proof_inside(stream.get_ref().1)?;
                Ok((Dialed::Secure(Box::new(stream)), proof))
            }
            Err(_) if self.transition.tls => {
                Ok((Dialed::Plain(socket::open(address).await?), self.proof()))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Connects to a peer for a single request, and starts the proof.
    ///
    /// # Errors
    /// [`HandshakeError`].
    pub async fn connect(
        &self,
        address: &str,
    ) -> Result<(Box<dyn Duplex>, Option<Proof>), HandshakeError> {
        Ok(match self.secure(address, socket::open(address).await?).await? {
            (Dialed::Plain(stream), proof) => (Box::new(stream), proof),
            (Dialed::Secure(stream), proof) => (stream, proof),
        })
    }

    /// Starts the proof for a connection without TLS.
    pub fn proof(&self) -> Option<Proof> {
        self.secret.as_ref().map(|secret| secret.begin(b"").optional_if(self.transition.secret))
    }

    /// Starts the proof for a connection with TLS.
    ///
    /// # Errors
    /// [`HandshakeError`] if the TLS handshake is not complete.
    pub fn proof_inside<Side>(
        &self,
        session: &Session<Side>,
    ) -> Result<Option<Proof>, HandshakeError> {
        let Some(secret) = &self.secret else { return Ok(None) };
        Ok(Some(secret.begin(&channel_binding(session)?).optional_if(self.transition.secret)))
    }

    /// The certificate that must belong to a member, if the dialer has no other proof. The
    /// authority may also have issued certificates for clients.
    pub async fn certificate_to_verify<S>(
        &self,
        stream: &AcceptedStream<S>,
    ) -> Option<DialerCertificate> {
        let tls = self.tls.as_ref().filter(|tls| tls.demands_certificates && !tls.allows_names)?;
        if self.demands_secret() { None } else { Some(tls.connector.dialer(stream).await) }
    }
}
