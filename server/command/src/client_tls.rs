//! TLS options of the commands that connect to a cluster. They have the same names as in etcdctl.

use std::path::PathBuf;

use clap::Args;
use quorate_tls::{Identity, TlsOptions};

/// Trusted authorities and the client certificate. With any of these options, endpoints without a
/// scheme mean `https://`.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "TLS")]
pub struct ClientTlsArgs {
    /// CA bundle to verify servers with [default: the system's]
    #[arg(long, global = true, env = "QUORATE_CACERT", value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// Client certificate, for servers that require one
    #[arg(
        id = "client_cert",
        long = "cert",
        global = true,
        env = "QUORATE_CERT",
        value_name = "FILE",
        requires = "client_key"
    )]
    cert: Option<PathBuf>,
    /// Private key of the client certificate
    #[arg(
        id = "client_key",
        long = "key",
        global = true,
        env = "QUORATE_KEY",
        value_name = "FILE",
        requires = "client_cert"
    )]
    key: Option<PathBuf>,
    /// Do not verify server certificates: the connection is encrypted, but the server may be an
    /// impostor
    #[arg(long, global = true)]
    insecure_skip_tls_verify: bool,
}

impl ClientTlsArgs {
    /// The TLS options, or nothing if none was set.
    pub fn options(&self) -> Option<TlsOptions> {
        let identity =
            self.cert.clone().zip(self.key.clone()).map(|(cert, key)| Identity { cert, key });
        let options = TlsOptions {
            identity,
            trusted_ca: self.cacert.clone(),
            skip_verify: self.insecure_skip_tls_verify,
            ..TlsOptions::default()
        };
        Some(options).filter(|options| *options != TlsOptions::default())
    }
}
