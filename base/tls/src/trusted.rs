//! Accepts certificates that are trusted themselves.
//!
//! `openssl req -x509` marks its certificates as authorities (`CA:TRUE`). Often, the same file is
//! used as server certificate and as trusted authority. Go accepts that, and so does etcd, but
//! rustls rejects an authority's certificate as server certificate. Here, it is accepted if it is
//! identical to a trusted one. Dates, host name and private key are checked as usual.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use std::sync::Arc;

/// A verifier that also accepts the trusted certificates themselves.
#[derive(Debug)]
pub(crate) struct OrTrusted<V: ?Sized> {
    trusted: Vec<CertificateDer<'static>>,
    verifier: Arc<V>,
}

impl<V: ?Sized> OrTrusted<V> {
    pub(crate) fn new(trusted: Vec<CertificateDer<'static>>, verifier: Arc<V>) -> Self {
        OrTrusted { trusted, verifier }
    }

    /// Whether `error` only says that `certificate` is an authority's, and it is trusted itself.
    fn accepts(&self, certificate: &CertificateDer<'_>, error: &Error) -> bool {
        // The dates were checked before this error.
        let Error::InvalidCertificate(CertificateError::Other(reason)) = error else {
            return false;
        };
        let is_authority = reason.0.downcast_ref() == Some(&webpki::Error::CaUsedAsEndEntity);
        is_authority && self.trusted.iter().any(|trusted| trusted == certificate)
    }
}

impl ServerCertVerifier for OrTrusted<dyn ServerCertVerifier> {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.verifier.verify_server_cert(certificate, chain, name, ocsp_response, now) {
            Err(error) if self.accepts(certificate, &error) => {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.supported_verify_schemes()
    }
}

impl ClientCertVerifier for OrTrusted<dyn ClientCertVerifier> {
    fn offer_client_auth(&self) -> bool {
        self.verifier.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.verifier.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.verifier.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match self.verifier.verify_client_cert(certificate, chain, now) {
            Err(error) if self.accepts(certificate, &error) => Ok(ClientCertVerified::assertion()),
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.supported_verify_schemes()
    }
}
