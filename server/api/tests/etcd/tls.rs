//! The port with TLS: accepted and rejected clients, and certificates that change while it serves.

use super::pki::{Authority, CertificateOptions, side};
use super::serve_with;
use quorate_api::ServerOptions;
use quorate_client::{Client, Config, Error, TlsOptions};
use quorate_driver::Quorate;
use quorate_node::declaration::Declarations;
use quorate_tls::{Acceptor, HTTP};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Files are checked once a second; a change takes effect within this time.
const SEEN_WITHIN: Duration = Duration::from_secs(10);

/// The timeout of a call that should succeed.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of a call that should fail, or will be retried.
const SHORT_TIMEOUT: Duration = Duration::from_millis(500);

struct Secured {
    dir: TempDir,
    authority: Authority,
    node: Quorate,
    front: super::Front,
}

impl Secured {
    /// A node whose port shows a certificate of a new authority, set up as `change` says.
    async fn start(change: impl FnOnce(&mut TlsOptions, &Authority)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::new(dir.path(), "authority");
        let mut options = TlsOptions {
            identity: Some(authority.issue("server", &CertificateOptions::default())),
            ..TlsOptions::default()
        };
        change(&mut options, &authority);
        let node = Quorate::open_with(None, Declarations::default()).unwrap();
        let tls = Some(Acceptor::new(&options, HTTP).unwrap());
        let front =
            serve_with(node.handle().clone(), ServerOptions { tls, ..ServerOptions::default() })
                .await;
        Secured { dir, authority, node, front }
    }

    fn client(&self, tls: TlsOptions) -> Client {
        self.client_within(TIMEOUT, tls)
    }

    fn client_within(&self, timeout: Duration, tls: TlsOptions) -> Client {
        let mut config = Config::new([format!("https://localhost:{}", self.front.address.port())]);
        config.tls = Some(tls);
        config.timeout = timeout;
        Client::connect(config).unwrap()
    }

    /// A client that shows a certificate.
    fn with_certificate(&self, options: &CertificateOptions) -> TlsOptions {
        let identity = self.authority.issue(&format!("client-{}", options.serial), options);
        side(Some(identity), &self.authority)
    }

    /// The error of a client that should be rejected. In TLS 1.3, it may send before it learns of
    /// that, so the texts differ.
    async fn refused(&self, tls: TlsOptions) -> String {
        let outcome = self.client_within(SHORT_TIMEOUT, tls).get("a").await;
        outcome.expect_err("this client must not get in").to_string()
    }

    /// Retries with a new connection each time, until the outcome is as expected.
    async fn until(&self, tls: &TlsOptions, is_as_expected: impl Fn(&Result<(), Error>) -> bool) {
        let deadline = Instant::now() + SEEN_WITHIN;
        loop {
            let outcome = self.client_within(SHORT_TIMEOUT, tls.clone()).get("a").await.map(drop);
            if is_as_expected(&outcome) {
                return;
            }
            assert!(Instant::now() < deadline, "{outcome:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn close(self) {
        self.front.close().await;
        self.node.close().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_get_in_by_the_right_authority() {
    let secured = Secured::start(|_, _| {}).await;
    let client = secured.client(side(None, &secured.authority));
    client.put("a", "1").await.unwrap();
    assert_eq!(client.get("a").await.unwrap().unwrap().value, "1");
    let other = Authority::new(secured.dir.path(), "other");
    let message = secured.refused(side(None, &other)).await;
    assert!(message.contains("UnknownIssuer"), "{message}");
    let blind = TlsOptions { skip_verify: true, ..TlsOptions::default() };
    assert!(secured.client(blind).get("a").await.unwrap().is_some());
    secured.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_certificates_are_demanded_and_judged() {
    let secured = Secured::start(|options, authority| {
        options.client_cert_auth = true;
        options.trusted_ca = Some(authority.file.clone());
        options.crl = Some(authority.revoke(&[66]));
        options.allowed.hostnames = vec!["localhost".to_owned()];
    })
    .await;
    let with_serial = |serial: u64| CertificateOptions { serial, ..CertificateOptions::default() };
    let good = secured.client(secured.with_certificate(&with_serial(2)));
    good.put("a", "1").await.unwrap();
    secured.refused(side(None, &secured.authority)).await;
    secured.refused(secured.with_certificate(&with_serial(66))).await;
    secured
        .refused(
            secured.with_certificate(&CertificateOptions { until_year: 2001, ..with_serial(3) }),
        )
        .await;
    secured
        .refused(secured.with_certificate(&CertificateOptions {
            hosts: &["elsewhere.example"],
            ..with_serial(4)
        }))
        .await;
    let other = Authority::new(secured.dir.path(), "other");
    secured.refused(side(Some(other.issue("client", &with_serial(5))), &secured.authority)).await;
    assert!(good.get("a").await.unwrap().is_some());
    secured.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn new_files_count_without_a_restart() {
    let secured = Secured::start(|options, authority| {
        options.trusted_ca = Some(authority.file.clone());
        options.crl = Some(authority.revoke(&[66]));
    })
    .await;
    let kept = secured.client(
        secured
            .with_certificate(&CertificateOptions { serial: 2, ..CertificateOptions::default() }),
    );
    kept.put("a", "1").await.unwrap();
    let client = secured
        .with_certificate(&CertificateOptions { serial: 3, ..CertificateOptions::default() });
    secured.until(&client, Result::is_ok).await;
    secured.authority.revoke(&[3, 66]);
    secured.until(&client, Result::is_err).await;
    secured.authority.revoke(&[66]);
    secured.until(&client, Result::is_ok).await;
    secured.authority.issue(
        "server",
        &CertificateOptions { hosts: &["elsewhere.example"], ..CertificateOptions::default() },
    );
    secured.until(&client, Result::is_err).await;
    // A half-written pair: the last complete one stays in use.
    let server = secured.authority.issue("server", &CertificateOptions::default());
    secured.until(&client, Result::is_ok).await;
    std::fs::write(&server.key, "-----BEGIN").unwrap();
    tokio::time::sleep(Duration::from_millis(1200)).await;
    secured.client(client).get("a").await.unwrap();
    assert!(kept.get("a").await.unwrap().is_some(), "connections that stand go on");
    secured.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plain_text_is_closed_and_disturbs_nobody() {
    let secured = Secured::start(|_, _| {}).await;
    let mut plain = TcpStream::connect(secured.front.address).await.unwrap();
    plain.write_all(b"GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();
    let mut response = Vec::new();
    // An alert, or the end of the connection: nothing that looks like a response.
    let _ = plain.read_to_end(&mut response).await;
    assert!(!response.starts_with(b"HTTP"));
    let _silent = TcpStream::connect(secured.front.address).await.unwrap();
    secured.client(side(None, &secured.authority)).put("a", "1").await.unwrap();
    secured.close().await;
}
