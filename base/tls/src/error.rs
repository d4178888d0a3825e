//! Errors in files and options, and in handshakes.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// Why the files and options are invalid. The previous configuration stays in use.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    #[error("cannot read {path}: {source}", path = path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot write {path}: {source}", path = path.display())]
    Write { path: PathBuf, source: io::Error },
    /// A file does not contain the expected object.
    #[error("{path} contains no {what} in PEM format", path = path.display())]
    Missing { path: PathBuf, what: &'static str },
    #[error("{path} is damaged: {source}", path = path.display())]
    Damaged { path: PathBuf, source: rustls::pki_types::pem::Error },
    #[error("certificate {cert} and key {key} cannot be used together: {source}", cert = cert.display(), key = key.display())]
    Pair { cert: PathBuf, key: PathBuf, source: rustls::Error },
    #[error("{path} contains a certificate authority that cannot be trusted: {source}", path = path.display())]
    Authority { path: PathBuf, source: rustls::Error },
    /// Clients that trust this file reject the certificates that were issued with the key.
    #[error("{path} and its key do not belong together, or were not created here: issue the certificates yourself", path = path.display())]
    ForeignAuthority { path: PathBuf },
    #[error("cannot verify certificates: {0}")]
    Verifier(#[source] rustls::client::VerifierBuilderError),
    #[error("the system has no trusted certificate authorities: specify a file with one")]
    NoAuthority,
    #[error("cannot create a certificate: {0}")]
    Make(#[source] rcgen::Error),
    /// The versions and cipher suites leave no valid combination.
    #[error("these TLS versions and cipher suites cannot be used: {0}")]
    Protocol(#[source] rustls::Error),
    #[error("unexpected TLS version {name:?} (must be one of: TLS1.2, TLS1.3)")]
    UnknownVersion { name: String },
    /// The minimum version is above the maximum.
    #[error("min version (TLS1.3) is greater than max version (TLS1.2)")]
    Versions,
    #[error("unexpected TLS cipher suite {name:?} (must be one of: {known})")]
    UnknownSuite {
        name: String,
        /// The supported cipher suites.
        known: String,
    },
    /// TLS 1.3 has its own suites, which are always enabled.
    #[error("cipher suites cannot be configured when only TLS1.3 is enabled")]
    NoSuiteToChoose,
    #[error("a certificate and its private key are required to accept TLS connections")]
    NoIdentity,
    #[error(
        "client certificates are required, but no certificate authority is trusted: specify a CA file"
    )]
    NothingToVerifyBy,
    #[error("allowed common names and allowed host names are mutually exclusive")]
    TwoKindsOfNames,
}

/// Why a handshake failed. The connection is closed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HandshakeError {
    /// The other side took too long.
    #[error("no TLS handshake within {0:?}")]
    Late(Duration),
    /// It was replaced by newer connections.
    #[error(
        "closed before the TLS handshake was complete: too many newer connections arrived in the \
         meantime"
    )]
    Evicted,
    /// The handshake failed: the other side does not use TLS, or a certificate was rejected.
    #[error("TLS: {0}")]
    Failed(#[from] io::Error),
    /// The certificate is valid, but its name is not allowed.
    #[error("client certificate authentication failed: the name in the certificate is not allowed")]
    NotAllowed,
    /// No certificate can have this name.
    #[error("{host:?} is neither a DNS name nor an IP address")]
    BadHost { host: String },
}
