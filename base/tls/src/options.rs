//! TLS options of one side.

use crate::{Allowed, Protocol, TlsError};
use std::path::PathBuf;

/// A certificate chain, leaf first, and the leaf's private key, both in PEM form.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    pub cert: PathBuf,
    /// The key: PKCS #8, PKCS #1 or SEC 1.
    pub key: PathBuf,
}

/// The default connects to servers that the system's authorities trust.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TlsOptions {
    /// Our certificate. Required to accept connections.
    pub identity: Option<Identity>,
    /// Our certificate for outgoing connections, if it is a different one.
    pub dialing_identity: Option<Identity>,
    /// Trusted certificate authorities in PEM format. With them, a server requires client
    /// certificates.
    pub trusted_ca: Option<PathBuf>,
    /// Certificate authorities as PEM text. Without `trusted_ca`, a client trusts them besides
    /// those of the system.
    pub further_authorities: Option<String>,
    /// Certificate revocation lists, in PEM or DER format. An authority without a list has revoked
    /// nothing.
    pub crl: Option<PathBuf>,
    /// Whether a client's certificate identifies its user. This requires certificates, and
    /// `trusted_ca`.
    pub client_cert_auth: bool,
    /// The allowed names in the other side's certificate.
    pub allowed: Allowed,
    /// Whether a client accepts any server certificate. The connection is then encrypted, but the
    /// server may be an impostor.
    pub skip_verify: bool,
    pub protocol: Protocol,
}

impl TlsOptions {
    /// Whether a server requires client certificates.
    #[must_use]
    pub fn demands_client_cert(&self) -> bool {
        self.client_cert_auth || self.trusted_ca.is_some()
    }

    /// All configured files in a fixed order.
    pub(crate) fn files(&self) -> Vec<PathBuf> {
        let identities = self.identity.iter().chain(&self.dialing_identity);
        let identity = identities.flat_map(|identity| [&identity.cert, &identity.key]);
        identity.chain(&self.trusted_ca).chain(&self.crl).cloned().collect()
    }

    /// Checks the options without the files.
    pub(crate) fn check(&self) -> Result<(), TlsError> {
        if !self.allowed.common_names.is_empty() && !self.allowed.hostnames.is_empty() {
            return Err(TlsError::TwoKindsOfNames);
        }
        self.protocol.check()
    }
}
