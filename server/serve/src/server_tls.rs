//! TLS options of a node for its clients and peers. They have the same names as in etcd.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_driver::{PeerSecret, PeerTransition};
use quorate_tls::{Allowed, Identity, Protocol, TlsOptions, self_signed};
use serde::{Deserialize, Serialize};

use quorate_command::failure::Failure;

/// Where generated certificates are stored, in the node's data directory.
const CLIENT_FIXTURES: &str = "fixtures/client";
const PEER_FIXTURES: &str = "fixtures/peer";

/// On the command line or in the file.
#[derive(Args, Serialize, Deserialize, Clone, Debug, Default)]
#[serde(rename_all = "kebab-case")]
#[command(next_help_heading = "TLS")]
pub(crate) struct ServerTlsArgs {
    /// Certificate for TLS with clients, including its chain
    #[arg(long, value_name = "FILE")]
    cert_file: Option<PathBuf>,
    /// Private key of the certificate
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Require client certificates that one of these authorities has issued
    #[arg(long, value_name = "FILE")]
    trusted_ca_file: Option<PathBuf>,
    /// Log clients in as the common name of their certificate; needs --trusted-ca-file
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    client_cert_auth: Option<bool>,
    /// Revocation list for client certificates
    #[arg(long, value_name = "FILE")]
    client_crl_file: Option<PathBuf>,
    /// Accept only client certificates that are valid for one of these hosts
    #[arg(long, value_name = "HOST,…", value_delimiter = ',')]
    client_cert_allowed_hostname: Option<Vec<String>>,
    /// Use TLS with clients, with a generated self-signed certificate
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    auto_tls: Option<bool>,
    /// Certificate for TLS with peers, including its chain
    #[arg(long, value_name = "FILE")]
    peer_cert_file: Option<PathBuf>,
    /// Private key of the certificate
    #[arg(long, value_name = "FILE")]
    peer_key_file: Option<PathBuf>,
    /// Certificate for outgoing connections to peers [default: --peer-cert-file]
    #[arg(long, value_name = "FILE", requires = "peer_client_key_file")]
    peer_client_cert_file: Option<PathBuf>,
    /// Private key of that certificate
    #[arg(long, value_name = "FILE", requires = "peer_client_cert_file")]
    peer_client_key_file: Option<PathBuf>,
    /// Accept only peers with certificates that one of these authorities has issued
    #[arg(long, value_name = "FILE")]
    peer_trusted_ca_file: Option<PathBuf>,
    /// Revocation list for peer certificates
    #[arg(long, value_name = "FILE")]
    peer_crl_file: Option<PathBuf>,
    /// Accept only peer certificates with one of these common names
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    peer_cert_allowed_cn: Option<Vec<String>>,
    /// Accept only peer certificates that are valid for one of these hosts
    #[arg(long, value_name = "HOST,…", value_delimiter = ',')]
    peer_cert_allowed_hostname: Option<Vec<String>>,
    /// Use TLS with peers, with generated self-signed certificates; combine it with
    /// --peer-secret-file, so that only members can connect
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    peer_auto_tls: Option<bool>,
    /// A file with a secret that all members share, as proof of membership; create it with
    /// `openssl rand -hex 32`
    #[arg(long, value_name = "FILE", env = "QUORATE_PEER_SECRET_FILE")]
    peer_secret_file: Option<PathBuf>,
    /// Also work with members that do not have this protection yet, to turn it on node by node
    #[arg(long, value_name = "WHAT,…", value_enum, value_delimiter = ',')]
    peer_transition: Option<Vec<Protection>>,
    /// Listen for peers beyond loopback without certificates or a secret: anyone who can reach this
    /// port has full access
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    trust_peer_network: Option<bool>,
    /// Oldest TLS version to accept: TLS1.2 or TLS1.3 [default: TLS1.2]
    #[arg(long, value_name = "VERSION")]
    tls_min_version: Option<String>,
    /// Newest TLS version to accept: TLS1.2 or TLS1.3 [default: TLS1.3]
    #[arg(long, value_name = "VERSION")]
    tls_max_version: Option<String>,
    /// Cipher suites for TLS 1.2 [default: all secure ones]
    #[arg(long, value_name = "SUITE,…", value_delimiter = ',')]
    cipher_suites: Option<Vec<String>>,
}

#[derive(clap::ValueEnum, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "kebab-case")]
enum Protection {
    Tls,
    Secret,
}

/// The options for one port.
struct Port<'a> {
    /// The prefix of its options.
    prefix: &'a str,
    cert: Option<&'a Path>,
    key: Option<&'a Path>,
    trusted_ca: Option<&'a Path>,
    client_cert_auth: bool,
    crl: Option<&'a Path>,
    allowed: Allowed,
    /// Where to store a generated certificate, if that is enabled.
    fixtures: Option<PathBuf>,
}

impl ServerTlsArgs {
    /// TLS options for clients; `None` means plain text. Generates a certificate for the hosts in
    /// `addresses`, if that is enabled.
    ///
    /// # Errors
    /// A [`Failure`] that names the option.
    pub(crate) fn for_clients(
        &self,
        data: &Path,
        addresses: &[&str],
    ) -> Result<Option<TlsOptions>, Failure> {
        let allowed = Allowed {
            common_names: Vec::new(),
            hostnames: self.client_cert_allowed_hostname.clone().unwrap_or_default(),
        };
        let port = Port {
            prefix: "--",
            cert: self.cert_file.as_deref(),
            key: self.key_file.as_deref(),
            trusted_ca: self.trusted_ca_file.as_deref(),
            client_cert_auth: self.client_cert_auth.unwrap_or_default(),
            crl: self.client_crl_file.as_deref(),
            allowed,
            fixtures: self.auto_tls.unwrap_or_default().then(|| data.join(CLIENT_FIXTURES)),
        };
        port.options(self.protocol()?, addresses)
    }

    /// TLS options for peers; `None` means plain text.
    ///
    /// # Errors
    /// A [`Failure`] that names the option.
    pub(crate) fn for_peers(
        &self,
        data: &Path,
        addresses: &[&str],
    ) -> Result<Option<TlsOptions>, Failure> {
        let allowed = Allowed {
            common_names: self.peer_cert_allowed_cn.clone().unwrap_or_default(),
            hostnames: self.peer_cert_allowed_hostname.clone().unwrap_or_default(),
        };
        let port = Port {
            prefix: "--peer-",
            cert: self.peer_cert_file.as_deref(),
            key: self.peer_key_file.as_deref(),
            trusted_ca: self.peer_trusted_ca_file.as_deref(),
            client_cert_auth: self.peer_trusted_ca_file.is_some(),
            crl: self.peer_crl_file.as_deref(),
            allowed,
            fixtures: self.peer_auto_tls.unwrap_or_default().then(|| data.join(PEER_FIXTURES)),
        };
        let dialing = self.peer_client_cert_file.clone().zip(self.peer_client_key_file.clone());
        let dialing_identity = dialing.map(|(cert, key)| Identity { cert, key });
        let options = port.options(self.protocol()?, addresses)?;
        Ok(options.map(|options| TlsOptions { dialing_identity, ..options }))
    }

    /// Whether clients need TLS.
    pub(crate) fn is_on_for_clients(&self) -> bool {
        self.cert_file.is_some() || self.auto_tls == Some(true)
    }

    /// The files that only the node may read.
    pub(crate) fn secrets(&self) -> impl Iterator<Item = &Path> {
        let files = [
            &self.key_file,
            &self.peer_key_file,
            &self.peer_client_key_file,
            &self.peer_secret_file,
        ];
        files.into_iter().flatten().map(PathBuf::as_path)
    }

    /// The secret that the members share, if there is one.
    ///
    /// # Errors
    /// A [`Failure`] that names the option.
    pub(crate) fn peer_secret(&self) -> Result<Option<PeerSecret>, Failure> {
        let secret = self.peer_secret_file.as_deref().map(PeerSecret::read).transpose();
        secret.map_err(|error| Failure::new(format!("--peer-secret-file: {error}")))
    }

    pub(crate) fn peer_transition(&self) -> PeerTransition {
        let named = self.peer_transition.as_deref().unwrap_or_default();
        PeerTransition {
            tls: named.contains(&Protection::Tls),
            secret: named.contains(&Protection::Secret),
        }
    }

    /// Whether peers can connect without any proof of membership.
    pub(crate) fn trusts_peer_network(&self) -> bool {
        self.trust_peer_network.unwrap_or_default()
    }

    fn protocol(&self) -> Result<Protocol, Failure> {
        let version = |name: &Option<String>| {
            let name = name.as_deref().filter(|name| !name.is_empty());
            name.map(str::parse).transpose().map_err(|error| tls_failure(&error))
        };
        let suites = self.cipher_suites.iter().flatten().filter(|name| !name.is_empty());
        Ok(Protocol {
            min: version(&self.tls_min_version)?,
            max: version(&self.tls_max_version)?,
            suites: suites
                .map(|name| name.parse())
                .collect::<Result<_, _>>()
                .map_err(|error| tls_failure(&error))?,
        })
    }
}

impl Port<'_> {
    fn options(
        self,
        protocol: Protocol,
        addresses: &[&str],
    ) -> Result<Option<TlsOptions>, Failure> {
        let Port { prefix, trusted_ca, client_cert_auth, crl, allowed, .. } = &self;
        let (identity, is_generated) = match (self.cert, self.key, &self.fixtures) {
            (Some(cert), Some(key), fixtures) => {
                if fixtures.is_some() {
                    tracing::warn!("{prefix}auto-tls is ignored, because {prefix}cert-file is set");
                }
                (Identity { cert: cert.to_owned(), key: key.to_owned() }, false)
            }
            (None, None, Some(fixtures)) => {
                let hosts: Vec<String> =
                    addresses.iter().filter_map(|address| host(address)).collect();
                (self_signed(fixtures, &hosts).map_err(|error| tls_failure(&error))?, true)
            }
            (None, None, None) => {
                // Without TLS, a setting that restricts who may connect would have no effect.
                let restricts_callers = trusted_ca.is_some()
                    || *client_cert_auth
                    || crl.is_some()
                    || *allowed != Allowed::default();
                if restricts_callers {
                    return Err(Failure::Usage(format!(
                        "{prefix}cert-file and {prefix}key-file are missing: without them, TLS is off"
                    )));
                }
                return Ok(None);
            }
            _ => {
                return Err(Failure::Usage(format!(
                    "{prefix}key-file and {prefix}cert-file must both be present"
                )));
            }
        };

        Ok(Some(TlsOptions {
            identity: Some(identity),
            dialing_identity: None,
            trusted_ca: trusted_ca.map(Path::to_owned),
            further_authorities: None,
            crl: crl.map(Path::to_owned),
            client_cert_auth: *client_cert_auth,
            allowed: allowed.clone(),
            // No authority has signed generated certificates.
            skip_verify: is_generated,
            protocol,
        }))
    }
}

fn tls_failure(error: &quorate_tls::TlsError) -> Failure {
    Failure::new(format!("TLS: {error}"))
}

/// The host in `host:port` or in a URL.
fn host(address: &str) -> Option<String> {
    let address = address.split_once("://").map_or(address, |(_, rest)| rest).trim_end_matches('/');
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    Some(host.trim_start_matches('[').trim_end_matches(']'))
        .filter(|host| !host.is_empty())
        .map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::{ServerTlsArgs, host};

    fn check(text: &str, expect: Result<Option<bool>, &str>) {
        let args: ServerTlsArgs = toml::from_str(text).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let found = args.for_clients(dir.path(), &["localhost:1"]);
        let found = found.map(|options| options.map(|options| options.demands_client_cert()));
        match (found, expect) {
            (Ok(found), Ok(expect)) => assert_eq!(found, expect, "{text}"),
            (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{error}"),
            (found, expect) => panic!("{text}: {found:?} instead of {expect:?}"),
        }
    }

    #[test]
    fn options_go_together_or_are_refused() {
        check("", Ok(None));
        check("cert-file = 'a'\nkey-file = 'b'", Ok(Some(false)));
        check("cert-file = 'a'\nkey-file = 'b'\ntrusted-ca-file = 'c'", Ok(Some(true)));
        check("cert-file = 'a'", Err("must both be present"));
        check("trusted-ca-file = 'c'", Err("--cert-file and --key-file are missing"));
        check("client-cert-auth = true", Err("--cert-file and --key-file are missing"));
        check("client-cert-auth = false", Ok(None));
        check("auto-tls = true", Ok(Some(false)));
        check("peer-cert-file = 'a'\npeer-key-file = 'b'", Ok(None));
        check("tls-min-version = 'TLS1.1'", Err("unexpected TLS version"));
        check("cipher-suites = ['NONE']", Err("unexpected TLS cipher suite"));
    }

    #[test]
    fn peers_have_options_of_their_own() {
        let text = "peer-auto-tls = true\npeer-cert-allowed-cn = ['a']";
        let args: ServerTlsArgs = toml::from_str(text).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let options = args.for_peers(dir.path(), &["[::1]:2380"]).unwrap().unwrap();
        assert!(options.skip_verify && options.allowed.common_names == ["a"]);
        assert!(dir.path().join("fixtures/peer/key.pem").exists());
        let without_key = ServerTlsArgs { peer_cert_file: Some("x".into()), ..args };
        assert!(without_key.for_peers(dir.path(), &[]).is_err());
    }

    #[test]
    fn hosts_are_found_in_addresses_and_urls() {
        let check =
            |address: &str, expect: Option<&str>| assert_eq!(host(address).as_deref(), expect);
        check("10.0.0.1:2379", Some("10.0.0.1"));
        check("https://db.example:1/", Some("db.example"));
        check("[::1]:1", Some("::1"));
        check(":1", None);
        check("", None);
    }
}
