//! Accepts TLS connections.

use crate::expiry::end_of;
use crate::reload::Reloading;
use crate::trusted::OrTrusted;
use crate::{Allowed, HandshakeError, PeerCertificate, TlsError, TlsOptions, names, pem};
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// Clones share everything.
#[derive(Clone)]
pub struct Acceptor {
    config: Arc<Reloading<Config>>,
    allowed: Arc<Allowed>,
    names_clients: bool,
}

/// The configuration from the files.
struct Config {
    server: Arc<ServerConfig>,
    expires_at: Option<Duration>,
    certificate: Option<CertificateDer<'static>>,
}

/// A connection after its handshake.
#[derive(Debug)]
pub struct Accepted<S> {
    pub stream: TlsStream<S>,
    /// The verified client certificate, if [`TlsOptions::client_cert_auth`] is set.
    pub peer: Option<PeerCertificate>,
}

impl Acceptor {
    /// Reads the files. `alpn` lists the supported protocols, the preferred one first. An empty
    /// list accepts any.
    ///
    /// # Errors
    /// [`TlsError`].
    pub fn new(options: &TlsOptions, alpn: &'static [&'static str]) -> Result<Self, TlsError> {
        options.check()?;
        let files = options.files();
        let allowed = Arc::new(options.allowed.clone());
        let names_clients = options.client_cert_auth;
        let options = options.clone();
        let config = Reloading::new(files, move || config(&options, alpn))?;
        Ok(Acceptor { config: Arc::new(config), allowed, names_clients })
    }

    /// When the chain in use expires, as the time since 1970. Its file may already have another
    /// one, but with the wrong key. Reads the files if they have changed.
    #[must_use]
    pub fn expires_at(&self) -> Option<Duration> {
        self.config.current_blocking().expires_at
    }

    /// Why the current files cannot be used. The previous ones stay in use until the next start.
    #[must_use]
    pub fn file_error(&self) -> Option<String> {
        self.config.complaint()
    }

    /// Whether the certificate in use is valid for one of these hosts.
    #[must_use]
    pub fn is_valid_for_any(&self, hosts: &[String]) -> bool {
        let allowed = Allowed { hostnames: hosts.to_vec(), ..Allowed::default() };
        allowed.allows(self.config.current_blocking().certificate.as_ref())
    }

    /// Does the handshake within `limit`.
    ///
    /// # Errors
    /// [`HandshakeError`]; the connection is closed.
    pub async fn accept<S>(&self, stream: S, limit: Duration) -> Result<Accepted<S>, HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let handshake =
            TlsAcceptor::from(self.config.current().await.server.clone()).accept(stream);
        let stream = tokio::time::timeout(limit, handshake)
            .await
            .map_err(|_| HandshakeError::Late(limit))??;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        if !self.allowed.allows(certificate) {
            return Err(HandshakeError::NotAllowed);
        }
        let peer = certificate.filter(|_| self.names_clients).map(PeerCertificate::read);
        Ok(Accepted { stream, peer })
    }
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acceptor").field("allowed", &self.allowed).finish_non_exhaustive()
    }
}

fn config(options: &TlsOptions, alpn: &[&str]) -> Result<Config, TlsError> {
    let identity = options.identity.as_ref().ok_or(TlsError::NoIdentity)?;
    let provider = options.protocol.provider();
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&options.protocol.versions())
        .map_err(TlsError::Protocol)?;
    let builder = if options.demands_client_cert() {
        let path = options.trusted_ca.as_deref().ok_or(TlsError::NothingToVerifyBy)?;
        let authorities = Arc::new(pem::authorities(path)?);
        let verifier = WebPkiClientVerifier::builder_with_provider(authorities, provider)
            .with_crls(pem::revocations(options.crl.as_deref())?)
            .allow_unknown_revocation_status()
            .build()
            .map_err(TlsError::Verifier)?;
        builder
            .with_client_cert_verifier(Arc::new(OrTrusted::new(pem::certificates(path)?, verifier)))
    } else {
        builder.with_no_client_auth()
    };
    let (chain, key) = pem::identity(identity)?;
    // A file of authorities often keeps old ones. It is useless when the last one has expired.
    let authorities = options.trusted_ca.as_deref().and_then(|path| pem::certificates(path).ok());
    let trusted_until = authorities.iter().flatten().filter_map(end_of).max();
    let expires_at = chain.iter().filter_map(end_of).chain(trusted_until).min();
    let certificate = chain.first().cloned();
    let mut config = builder.with_single_cert(chain, key).map_err(|source| {
        let identity = identity.clone();
        TlsError::Pair { cert: identity.cert, key: identity.key, source }
    })?;
    config.alpn_protocols = names(alpn);
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Config { server: Arc::new(config), expires_at, certificate })
}
