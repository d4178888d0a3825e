//! Both sides, on a connection in memory.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

mod pki;

use pki::{Authority, CertificateOptions, side};
use quorate_tls::{
    Acceptor, Allowed, Connector, HTTP, HTTP_2, HandshakeError, Identity, TlsOptions, Version,
    channel_binding, self_signed,
};
use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, KeyPair};
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const LIMIT: Duration = Duration::from_secs(5);

/// The results of both sides after a handshake with `host`. The server's result is the client's
/// identity.
async fn meet(
    server: &TlsOptions,
    client: &TlsOptions,
    host: &str,
) -> Result<Option<String>, String> {
    let (near, far) = tokio::io::duplex(1 << 14);
    let text = |error: HandshakeError| error.to_string();
    let acceptor = Acceptor::new(server, HTTP).map_err(|error| error.to_string())?;
    let connector = Connector::new(client, HTTP_2).map_err(|error| error.to_string())?;
    let accept = async {
        let mut accepted = acceptor.accept(far, LIMIT).await.map_err(text)?;
        accepted.stream.write_all(b"x").await.unwrap();
        assert_eq!(accepted.stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
        Ok(accepted.peer.map(|peer| peer.common_name.unwrap_or_default()))
    };
    let dial = async {
        let mut stream = connector.connect(host, near).await.map_err(text)?;
        stream.read_u8().await.map_err(|error| error.to_string())
    };
    let (accepted, dialled): (Result<_, String>, _) = tokio::join!(accept, dial);
    match (accepted, dialled) {
        (Ok(peer), Ok(b'x')) => Ok(peer),
        (Err(ours), Err(theirs)) => Err(format!("{ours}; {theirs}")),
        other => panic!("the two disagree: {other:?}"),
    }
}

struct Case {
    _dir: tempfile::TempDir,
    good: Authority,
    other: Authority,
}

impl Case {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let good = Authority::new(dir.path(), "good");
        let other = Authority::new(dir.path(), "other");
        Case { _dir: dir, good, other }
    }

    /// A server with a certificate, which requires a client certificate if `demands` is set.
    fn server(&self, demands: bool) -> TlsOptions {
        let mut options =
            side(Some(self.good.issue("server", &CertificateOptions::default())), &self.good);
        options.client_cert_auth = demands;
        if !demands {
            options.trusted_ca = None;
        }
        options
    }

    fn client(&self, common_name: &'static str, serial: u64) -> TlsOptions {
        let options = CertificateOptions { common_name, serial, ..CertificateOptions::default() };
        side(Some(self.good.issue(&format!("client-{serial}"), &options)), &self.good)
    }
}

fn refused(outcome: Result<Option<String>, String>, part: &str) {
    let message = outcome.unwrap_err();
    assert!(message.contains(part), "{message}");
}

#[tokio::test]
async fn a_server_is_known_by_authority_and_name() {
    let case = Case::new();
    let server = case.server(false);
    let client = side(None, &case.good);
    assert_eq!(meet(&server, &client, "localhost").await, Ok(None));
    assert_eq!(meet(&server, &client, "127.0.0.1").await, Ok(None));
    refused(meet(&server, &client, "elsewhere.example").await, "not valid for name");
    refused(meet(&server, &side(None, &case.other), "localhost").await, "UnknownIssuer");
    let blind = TlsOptions { skip_verify: true, ..TlsOptions::default() };
    assert_eq!(meet(&server, &blind, "elsewhere.example").await, Ok(None));
    let past = CertificateOptions { until_year: 2001, ..CertificateOptions::default() };
    let old = TlsOptions { identity: Some(case.good.issue("old", &past)), ..TlsOptions::default() };
    refused(meet(&old, &client, "localhost").await, "expired");
}

#[tokio::test]
async fn a_client_is_known_by_authority_date_and_name() {
    let case = Case::new();
    let server = case.server(true);
    assert_eq!(
        meet(&server, &case.client("root", 2), "localhost").await,
        Ok(Some("root".to_owned()))
    );
    let demanding = TlsOptions { client_cert_auth: false, ..server.clone() };
    let root = case.client("root", 2);
    assert_eq!(
        meet(&demanding, &root, "localhost").await,
        Ok(None),
        "a certificate lets in, and makes nobody root"
    );
    refused(meet(&server, &side(None, &case.good), "localhost").await, "peer sent no certificates");
    let untrusted =
        side(Some(case.other.issue("client", &CertificateOptions::default())), &case.good);
    refused(meet(&server, &untrusted, "localhost").await, "UnknownIssuer");
    let past = CertificateOptions { until_year: 2001, ..CertificateOptions::default() };
    let old = side(Some(case.good.issue("old", &past)), &case.good);
    refused(meet(&server, &old, "localhost").await, "xpired");
    let named = |common_name: &str| {
        let allowed = Allowed { common_names: vec![common_name.to_owned()], ..Allowed::default() };
        TlsOptions { allowed, ..server.clone() }
    };
    assert!(meet(&named("root"), &case.client("root", 2), "localhost").await.is_ok());
}

#[tokio::test]
async fn a_clients_certificate_makes_nobody_a_peer() {
    let case = Case::new();
    let node = case.server(true);
    let acceptor = Acceptor::new(&node, &[]).unwrap();
    let connector = Connector::new(&node, &[]).unwrap();
    let check = async |options: CertificateOptions, host: &str, expect: bool| {
        let dialer = side(Some(case.good.issue("dialler", &options)), &case.good);
        let dialer = Connector::new(&dialer, &[]).unwrap();
        let (near, far) = tokio::io::duplex(1 << 14);
        let (accepted, dialled) =
            tokio::join!(acceptor.accept(far, LIMIT), dialer.connect("localhost", near));
        let accepted = accepted.unwrap().stream;
        let dialled = dialled.unwrap();
        assert_eq!(connector.dialer(&accepted).await.is_good_for(host), expect);
        let ends = (channel_binding(accepted.get_ref().1), channel_binding(dialled.get_ref().1));
        assert_eq!(ends.0.unwrap(), ends.1.unwrap(), "both ends are in the same session");
    };
    check(CertificateOptions::default(), "127.0.0.1", true).await;
    check(CertificateOptions::default(), "10.0.0.1", false).await;
    check(
        CertificateOptions { is_for_clients: true, ..CertificateOptions::default() },
        "127.0.0.1",
        false,
    )
    .await;
    check(CertificateOptions { hosts: &[], ..CertificateOptions::default() }, "127.0.0.1", false)
        .await;
}

#[tokio::test]
async fn a_name_that_is_not_allowed_is_rejected() {
    let case = Case::new();
    let mut server = case.server(true);
    server.allowed.common_names = vec!["root".to_owned()];
    let (near, far) = tokio::io::duplex(1 << 14);
    let acceptor = Acceptor::new(&server, HTTP).unwrap();
    let connector = Connector::new(&case.client("guest", 2), HTTP_2).unwrap();
    let dial = async {
        connector.connect("localhost", near).await?.read_u8().await.map_err(HandshakeError::from)
    };
    let (accepted, dialled) =
        tokio::join!(acceptor.accept(far, LIMIT), async { dial.await.is_err() });
    assert!(matches!(accepted, Err(HandshakeError::NotAllowed)));
    drop(accepted);
    assert!(dialled);
}

#[tokio::test]
async fn revoked_certificates_are_rejected() {
    let case = Case::new();
    let server = TlsOptions { crl: Some(case.good.revoke(&[7])), ..case.server(true) };
    assert!(meet(&server, &case.client("kept", 6), "localhost").await.is_ok());
    refused(meet(&server, &case.client("lost", 7), "localhost").await, "Revoked");
    let client = TlsOptions { crl: Some(case.good.revoke(&[1])), ..case.client("kept", 6) };
    refused(meet(&case.server(false), &client, "localhost").await, "Revoked");
}

#[tokio::test]
async fn versions_must_meet() {
    let case = Case::new();
    let check = async |server: (Option<Version>, Option<Version>),
                       client: Option<Version>,
                       expect: bool| {
        let mut options = case.server(false);
        (options.protocol.min, options.protocol.max) = server;
        let mut dials = side(None, &case.good);
        dials.protocol.max = client;
        assert_eq!(meet(&options, &dials, "localhost").await.is_ok(), expect);
    };
    let old = Some(Version::Tls12);
    let new = Some(Version::Tls13);
    check((None, None), None, true).await;
    check((None, None), old, true).await;
    check((new, None), old, false).await;
    check((None, old), None, true).await;
    check((new, new), None, true).await;
}

#[tokio::test]
async fn a_suite_of_a_list_is_chosen_and_no_other() {
    let case = Case::new();
    let with = |name: &str| {
        let mut options = case.server(false);
        options.protocol.suites = vec![name.parse().unwrap()];
        options.protocol.max = Some(Version::Tls12);
        options
    };
    let client = side(None, &case.good);
    // The certificate's key is for ECDSA.
    assert!(
        meet(&with("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"), &client, "localhost").await.is_ok()
    );
    assert!(
        meet(&with("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"), &client, "localhost").await.is_err()
    );
}

#[tokio::test]
async fn a_self_signed_certificate_may_be_trusted_by_its_file() {
    let dir = tempfile::tempdir().unwrap();
    let made = self_signed(dir.path(), &["localhost".to_owned()]).unwrap();
    let client = TlsOptions { trusted_ca: Some(made.cert.clone()), ..TlsOptions::default() };
    let server = TlsOptions { identity: Some(made), ..TlsOptions::default() };
    assert_eq!(meet(&server, &client, "localhost").await, Ok(None));
}

#[tokio::test]
async fn plain_text_and_silence_are_refused() {
    let case = Case::new();
    let acceptor = Acceptor::new(&case.server(false), HTTP).unwrap();
    let (mut near, far) = tokio::io::duplex(1 << 14);
    near.write_all(b"GET /health HTTP/1.1\r\n\r\n").await.unwrap();
    assert!(matches!(acceptor.accept(far, LIMIT).await, Err(HandshakeError::Failed(_))));
    let (_near, far) = tokio::io::duplex(1 << 14);
    let late = acceptor.accept(far, Duration::from_millis(1)).await;
    assert!(matches!(late, Err(HandshakeError::Late(_))));
}

#[test]
fn files_and_options_that_make_no_sense_are_named() {
    let case = Case::new();
    let good = case.server(true);
    let check = |options: TlsOptions, part: &str| {
        let message = Acceptor::new(&options, HTTP).unwrap_err().to_string();
        assert!(message.contains(part), "{message}");
    };
    check(
        TlsOptions { identity: None, ..good.clone() },
        "a certificate and its private key are required",
    );
    check(
        TlsOptions { trusted_ca: None, client_cert_auth: true, ..good.clone() },
        "specify a CA file",
    );
    let mut mixed = good.clone();
    mixed.identity.as_mut().unwrap().key =
        case.good.issue("another", &CertificateOptions::default()).key;
    check(mixed, "cannot be used together");
    let mut swapped = good.clone();
    let identity = swapped.identity.as_mut().unwrap();
    std::mem::swap(&mut identity.cert, &mut identity.key);
    check(swapped, "contains no private key");
    check(
        TlsOptions { trusted_ca: Some("/nowhere/ca.pem".into()), ..good.clone() },
        "cannot read /nowhere/ca.pem",
    );
    let both = Allowed { common_names: vec!["a".to_owned()], hostnames: vec!["b".to_owned()] };
    check(TlsOptions { allowed: both, ..good }, "mutually exclusive");
}

/// Writes a certificate as `openssl req -x509` makes it.
fn marked_as_authority(dir: &Path, name: &str) -> Identity {
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap();
    let identity = Identity {
        cert: dir.join(format!("{name}.pem")),
        key: dir.join(format!("{name}-key.pem")),
    };
    std::fs::write(&identity.cert, certificate.pem()).unwrap();
    std::fs::write(&identity.key, key.serialize_pem()).unwrap();
    identity
}

#[tokio::test]
async fn a_certificate_that_is_trusted_itself_may_be_an_authoritys() {
    let dir = tempfile::tempdir().unwrap();
    let own = marked_as_authority(dir.path(), "own");
    let other = marked_as_authority(dir.path(), "other");
    let trusting = |identity: &Identity, trusted: &Identity| TlsOptions {
        identity: Some(identity.clone()),
        trusted_ca: Some(trusted.cert.clone()),
        client_cert_auth: true,
        ..TlsOptions::default()
    };
    let both = trusting(&own, &own);
    assert_eq!(meet(&both, &both, "localhost").await, Ok(Some("own".to_owned())));
    refused(meet(&both, &both, "elsewhere.example").await, "not valid for name");
    refused(meet(&both, &trusting(&other, &own), "localhost").await, "CaUsedAsEndEntity");
    refused(meet(&both, &trusting(&own, &other), "localhost").await, "CaUsedAsEndEntity");
}
