//! Opens TLS connections.

use crate::reload::Reloading;
use crate::trusted::OrTrusted;
use crate::{AcceptedStream, Allowed, HandshakeError, TlsError, TlsOptions, names, pem};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// Clones share everything.
#[derive(Clone)]
pub struct Connector {
    config: Arc<Reloading<Dialing>>,
    allowed: Arc<Allowed>,
}

/// The configuration from the files.
struct Dialing {
    client: Arc<ClientConfig>,
    verifier: Arc<dyn ServerCertVerifier>,
}

/// The certificate of an incoming connection, checked like a server's certificate.
pub struct DialerCertificate {
    chain: Vec<CertificateDer<'static>>,
    verifier: Arc<dyn ServerCertVerifier>,
}

impl DialerCertificate {
    /// The certificate in a file, to check it with the authorities in `options`.
    pub(crate) fn read(path: &Path, options: &TlsOptions) -> Result<Self, TlsError> {
        let verifier = verifier(options, options.protocol.provider())?;
        Ok(DialerCertificate { chain: pem::certificates(path)?, verifier })
    }

    /// Whether it is valid for the server `host`, a DNS name or an address. Client certificates are
    /// not valid for servers.
    #[must_use]
    pub fn is_good_for(&self, host: &str) -> bool {
        let Some((certificate, intermediates)) = self.chain.split_first() else { return false };
        let Ok(name) = server_name(host) else { return false };
        self.verifier
            .verify_server_cert(certificate, intermediates, &name, &[], UnixTime::now())
            .is_ok()
    }
}

impl Connector {
    /// Reads the files. `alpn` lists the protocols to offer, the preferred one first.
    ///
    /// # Errors
    /// [`TlsError`].
    pub fn new(options: &TlsOptions, alpn: &'static [&'static str]) -> Result<Self, TlsError> {
        options.check()?;
        let files = options.files();
        let allowed = Arc::new(options.allowed.clone());
        let options = options.clone();
        let config = Reloading::new(files, move || config(&options, alpn))?;
        Ok(Connector { config: Arc::new(config), allowed })
    }

    /// The configuration for libraries that do the handshake themselves. It does not check the list
    /// of allowed names.
    pub async fn client_config(&self) -> Arc<ClientConfig> {
        self.config.current().await.client.clone()
    }

    /// Does the handshake with `host`, a DNS name or an address. The server's certificate must be
    /// valid for it. There is no timeout.
    ///
    /// # Errors
    /// [`HandshakeError`]; the connection is closed.
    pub async fn connect<S>(&self, host: &str, stream: S) -> Result<TlsStream<S>, HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let client = self.config.current().await.client.clone();
        let stream = TlsConnector::from(client).connect(server_name(host)?, stream).await?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        if !self.allowed.allows(certificate) {
            return Err(HandshakeError::NotAllowed);
        }
        Ok(stream)
    }

    /// The certificate of an incoming connection, to check it like a server's.
    pub async fn dialer<S>(&self, stream: &AcceptedStream<S>) -> DialerCertificate {
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let chain = chain.iter().map(|certificate| certificate.clone().into_owned()).collect();
        DialerCertificate { chain, verifier: self.config.current().await.verifier.clone() }
    }
}

fn server_name(host: &str) -> Result<ServerName<'static>, HandshakeError> {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    ServerName::try_from(host.to_owned())
        .map_err(|_| HandshakeError::BadHost { host: host.to_owned() })
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").field("allowed", &self.allowed).finish_non_exhaustive()
    }
}

fn config(options: &TlsOptions, alpn: &[&str]) -> Result<Dialing, TlsError> {
    let provider = options.protocol.provider();
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&options.protocol.versions())
        .map_err(TlsError::Protocol)?;
    let verifier = verifier(options, provider)?;
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier.clone());
    let mut config = match options.dialing_identity.as_ref().or(options.identity.as_ref()) {
        None => builder.with_no_client_auth(),
        Some(identity) => {
            let (chain, key) = pem::identity(identity)?;
            builder.with_client_auth_cert(chain, key).map_err(|source| {
                let identity = identity.clone();
                TlsError::Pair { cert: identity.cert, key: identity.key, source }
            })?
        }
    };
    config.alpn_protocols = names(alpn);
    config.resumption = Resumption::disabled();
    Ok(Dialing { client: Arc::new(config), verifier })
}

fn verifier(
    options: &TlsOptions,
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
    if options.skip_verify {
        return Ok(Arc::new(AnyCertificate {
            algorithms: provider.signature_verification_algorithms,
        }));
    }
    let (authorities, trusted) = if let Some(path) = &options.trusted_ca {
        (pem::authorities(path)?, pem::certificates(path)?)
    } else {
        let further = pem::certificates_in(options.further_authorities.as_deref())?;
        (pem::system_authorities(&further)?, further)
    };
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(authorities), provider)
        .with_crls(pem::revocations(options.crl.as_deref())?)
        .allow_unknown_revocation_status()
        .build()
        .map_err(TlsError::Verifier)?;
    Ok(Arc::new(OrTrusted::<dyn ServerCertVerifier>::new(trusted, verifier)))
}

/// Accepts every certificate if its holder has the private key.
#[derive(Debug)]
struct AnyCertificate {
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
