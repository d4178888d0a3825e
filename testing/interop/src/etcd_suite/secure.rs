//! Runs the suite with TLS: the unmodified tests, with another file that configures the client.
//!
//! The tests get a client from their module `testing`, which supports only plain text. So a
//! separate package contains the unmodified test files, depends on the crate with its feature
//! `tls`, and has its own `testing` module, which uses a certificate.

use super::{FOURTH, PACKAGE, VERSION};
use crate::cluster::empty_dir;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose,
};
use std::fs;
use std::path::{Path, PathBuf};

/// Written beside the tests; `DIR` is replaced with the directory of the certificates.
const TESTING: &str = r#"//! Where the server is, and who we are.
use etcd_client::{Certificate, Client, ConnectOptions, Error, Identity, TlsOptions};

pub const DEFAULT_TEST_ENDPOINT: &str = "localhost:2379";
pub type Result<T> = std::result::Result<T, Error>;

fn options(options: ConnectOptions) -> ConnectOptions {
    let file = |name: &str| std::fs::read_to_string(format!("DIR/{name}")).unwrap();
    let tls = TlsOptions::new()
        .domain_name("localhost")
        .ca_certificate(Certificate::from_pem(file("ca.pem")))
        .identity(Identity::from_pem(file("client.pem"), file("client-key.pem")));
    options.with_require_leader(true).with_tls(tls)
}

pub async fn get_client() -> Result<Client> {
    Client::connect([DEFAULT_TEST_ENDPOINT], Some(options(ConnectOptions::default()))).await
}

#[allow(dead_code)]
pub async fn get_auth_client(requested: Option<ConnectOptions>) -> Result<Client> {
    let requested = options(requested.unwrap_or_default()).with_user("root", "rootpwd");
    Client::connect([DEFAULT_TEST_ENDPOINT], Some(requested)).await
}
"#;
/// The test files that the package copies.
const TESTS: [&str; 2] = ["client.rs", "namespace.rs"];

/// Certificates of one authority, for servers, peers and clients.
pub struct Certificates {
    dir: PathBuf,
}

impl Certificates {
    /// Creates new certificates in `dir`.
    ///
    /// # Errors
    /// What could not be made or written.
    pub fn make(dir: &Path) -> Result<Certificates, String> {
        empty_dir(dir)?;
        let failed = |source: rcgen::Error| format!("cannot create a certificate: {source}");
        let mut params = params("authority", &[]).map_err(failed)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let key = KeyPair::generate().map_err(failed)?;
        let authority = CertifiedIssuer::self_signed(params, key).map_err(failed)?;
        write(dir, "ca.pem", &authority.pem())?;
        for (name, hosts) in [("server", &["localhost", "127.0.0.1", FOURTH][..]), ("client", &[])]
        {
            let key = KeyPair::generate().map_err(failed)?;
            let certificate = self::params(name, hosts)
                .and_then(|params| params.signed_by(&key, &authority))
                .map_err(failed)?;
            write(dir, &format!("{name}.pem"), &certificate.pem())?;
            write(dir, &format!("{name}-key.pem"), &key.serialize_pem())?;
        }
        Ok(Certificates { dir: dir.to_owned() })
    }

    /// The arguments for a node: use its certificate, and require one from clients and peers.
    pub fn of_a_node(&self) -> Vec<String> {
        let file = |name: &str| self.dir.join(name).display().to_string();
        let files = [
            ("cert-file", "server.pem"),
            ("key-file", "server-key.pem"),
            ("trusted-ca-file", "ca.pem"),
        ];
        let mut arguments = Vec::new();
        for side in ["--", "--peer-"] {
            for (option, name) in files {
                arguments.extend([format!("{side}{option}"), file(name)]);
            }
            // Peers always need certificates if there is an authority.
            arguments.extend((side == "--").then(|| "--client-cert-auth".to_owned()));
        }
        arguments
    }

    /// The arguments for `etcdctl`.
    pub fn of_etcdctl(&self) -> Vec<String> {
        let files = [("--cacert", "ca.pem"), ("--cert", "client.pem"), ("--key", "client-key.pem")];
        let pair = |(option, name): (&str, &str)| {
            [option.to_owned(), self.dir.join(name).display().to_string()]
        };
        files.into_iter().flat_map(pair).collect()
    }
}

fn params(name: &str, hosts: &[&str]) -> Result<CertificateParams, rcgen::Error> {
    let mut params =
        CertificateParams::new(hosts.iter().map(ToString::to_string).collect::<Vec<_>>())?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(params)
}

/// Creates the package at `dir`, with the tests of `suite`.
///
/// # Errors
/// What could not be copied or written.
pub fn package(dir: &Path, suite: &Path, certificates: &Certificates) -> Result<(), String> {
    empty_dir(dir)?;
    let tests = dir.join("tests");
    fs::create_dir(&tests)
        .map_err(|source| format!("cannot make {}: {source}", tests.display()))?;
    let manifest = format!(
        "[workspace]\n[package]\nname = \"secure\"\nedition = \"2021\"\n[lib]\npath = \"lib.rs\"\n[dev-dependencies]\n\
         {PACKAGE} = {{ version = \"={VERSION}\", features = [\"tls\"] }}\n\
         serial_test = \"3\"\ntokio = {{ version = \"1\", features = [\"full\"] }}\n"
    );
    write(dir, "Cargo.toml", &manifest)?;
    write(dir, "lib.rs", "")?;
    for name in TESTS {
        let from = suite.join("tests").join(name);
        fs::copy(&from, tests.join(name))
            .map_err(|source| format!("cannot copy {}: {source}", from.display()))?;
    }
    write(&tests, "testing.rs", &TESTING.replace("DIR", &certificates.dir.display().to_string()))
}

fn write(dir: &Path, name: &str, text: &str) -> Result<(), String> {
    let file = dir.join(name);
    fs::write(&file, text).map_err(|source| format!("cannot write {}: {source}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::{Certificates, TESTING};
    use std::path::PathBuf;

    #[test]
    fn a_node_asks_clients_and_peers_for_certificates() {
        let arguments = Certificates { dir: PathBuf::from("d") }.of_a_node().join(" ");
        let clients = "--cert-file d/server.pem --key-file d/server-key.pem --trusted-ca-file d/ca.pem --client-cert-auth";
        assert!(arguments.starts_with(clients), "{arguments}");
        assert!(arguments.ends_with("--peer-trusted-ca-file d/ca.pem"), "{arguments}");
    }

    #[test]
    fn the_directory_stands_in_one_place() {
        assert_eq!(TESTING.matches("DIR").count(), 1);
    }
}
