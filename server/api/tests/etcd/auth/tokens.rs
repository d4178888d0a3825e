//! Authentication with tokens and certificates.

use super::super::pki::{Authority, CertificateOptions, side};
use super::*;
use quorate_tls::{Acceptor, HTTP, TlsOptions};

#[tokio::test]
async fn a_token_that_is_not_one_lets_nobody_in() {
    let guarded = Guarded::start().await;
    let mut kv = guarded.kv().await;
    let truncated = &guarded.ann[..guarded.ann.len() - 1];
    for token in ["", "x", "aaaaaaaaaaaaaaaa.12", truncated] {
        let response = kv.range(by(token, get("a"))).await;
        check(response, Code::Unauthenticated, INVALID);
    }
    guarded.close().await;
}

#[tokio::test]
async fn a_token_runs_out_and_dies_with_its_password() {
    let guarded = Guarded::start().await;
    let mut kv = guarded.kv().await;
    let mut auth = guarded.auth().await;
    auth.role_add(by(&guarded.root, pb::AuthRoleAddRequest { name: "new".into() })).await.unwrap();
    kv.range(by(&guarded.ann, get("a"))).await.unwrap();
    let change = pb::AuthUserChangePasswordRequest {
        name: "ann".into(),
        password: "other".into(),
        ..Default::default()
    };
    auth.user_change_password(by(&guarded.root, change)).await.unwrap();
    check(kv.range(by(&guarded.ann, get("a"))).await, Code::Unauthenticated, INVALID);
    let log_in = pb::AuthenticateRequest { name: "ann".into(), password: "other".into() };
    let token = auth.authenticate(log_in).await.unwrap().into_inner().token;
    kv.range(by(&token, get("a"))).await.unwrap();
    let delete = pb::AuthUserDeleteRequest { name: "ann".into() };
    auth.user_delete(by(&guarded.root, delete)).await.unwrap();
    check(kv.range(by(&token, get("a"))).await, Code::Unauthenticated, INVALID);
    guarded.close().await;

    let guarded = Guarded::with("", Duration::ZERO).await;
    check(
        guarded.kv().await.range(by(&guarded.ann, get("a"))).await,
        Code::Unauthenticated,
        INVALID,
    );
    guarded.close().await;
}

#[tokio::test]
async fn a_token_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let node = Quorate::open(dir.path()).unwrap();
    let front = serve_with(node.handle().clone(), options(TTL)).await;
    let mut client = auth(&front).await;
    guard(&mut client).await;
    let token = log_in(&mut client, "ann").await;
    front.close().await;
    node.close().await;
    let node = Quorate::open(dir.path()).unwrap();
    let front = serve_with(node.handle().clone(), options(TTL)).await;
    let mut kv = pb::kv_client::KvClient::new(front.channel().await);
    kv.put(by(&token, put("a", "1"))).await.unwrap();
    check(kv.put(by(&token, put("z", "1"))).await, Code::PermissionDenied, DENIED);
    check(kv.put(put("a", "1")).await, Code::InvalidArgument, NOBODY);
    front.close().await;
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_logs_in_again_when_its_token_has_run_out() {
    let guarded = Guarded::with("", Duration::from_millis(300)).await;
    let mut config = Config::new([guarded.front.address.to_string()]);
    config.timeout = Duration::from_secs(60);
    config.user = Some(User { name: "ann".into(), password: "annpw".into() });
    let client = Client::connect(config).unwrap();
    client.put("a", "1").await.unwrap();
    tokio::time::sleep(Duration::from_millis(400)).await;
    client.put("a", "2").await.unwrap();
    let denied = client.put("z", "1").await.unwrap_err();
    assert!(denied.to_string().contains("permission denied"), "{denied}");
    guarded.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_names_a_user_where_one_is_demanded() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(dir.path(), "authority");
    let identity = Some(authority.issue("server", &CertificateOptions::default()));
    let mut tls = TlsOptions { identity, ..TlsOptions::default() };
    tls.client_cert_auth = true;
    tls.trusted_ca = Some(authority.file.clone());
    let node = Quorate::open_with(None, Declarations::default()).unwrap();
    let plain = serve_with(node.handle().clone(), options(TTL)).await;
    guard(&mut auth(&plain).await).await;
    let tls = Some(Acceptor::new(&tls, HTTP).unwrap());
    let front = serve_with(node.handle().clone(), ServerOptions { tls, ..options(TTL) }).await;
    let client = |common_name: &'static str, user: Option<User>| {
        let cert_options = CertificateOptions { common_name, ..CertificateOptions::default() };
        let mut config = Config::new([format!("https://localhost:{}", front.address.port())]);
        config.tls = Some(side(Some(authority.issue(common_name, &cert_options)), &authority));
        config.timeout = Duration::from_secs(60);
        config.user = user;
        Client::connect(config).unwrap()
    };
    let someone = client("someone", None);
    someone.get("a").await.unwrap();
    assert!(someone.put("a", "1").await.unwrap_err().to_string().contains("permission denied"));
    assert!(
        client("unknown", None)
            .get("a")
            .await
            .unwrap_err()
            .to_string()
            .contains("permission denied")
    );
    let ann = User { name: "ann".into(), password: "annpw".into() };
    client("unknown", Some(ann)).put("a", "1").await.unwrap();
    let log_in = pb::AuthenticateRequest { name: "someone".into(), password: String::new() };
    let refused = auth(&plain).await.authenticate(log_in).await;
    let text = "etcdserver: authentication failed, invalid user ID or password";
    check(refused, Code::InvalidArgument, text);
    front.close().await;
    plain.close().await;
    node.close().await;
}

#[tokio::test]
async fn a_token_and_its_stream_last_as_long_as_their_own_password() {
    let guarded = Guarded::start().await;
    let mut kv = guarded.kv().await;
    let mut auth = guarded.auth().await;
    let old_idle_ms = || {
        let node = guarded.node.handle();
        let users = node.default_keyspace().local_view();
        quorate_front_end::rotations(users.auth(), &node.meters().passwords)[0].old_idle_ms
    };

    let mut watch = pb::watch_client::WatchClient::new(guarded.front.channel().await);
    let requests = futures_util::stream::pending::<pb::WatchRequest>();
    let mut stream = watch.watch(by(&guarded.ann, requests)).await.unwrap().into_inner();
    let add = pb::AuthUserChangePasswordRequest {
        name: "ann".into(),
        password: "next".into(),
        ..Default::default()
    };
    auth.user_add_password(by(&guarded.root, add)).await.unwrap();
    let log_in = pb::AuthenticateRequest { name: "ann".into(), password: "next".into() };
    let next = auth.authenticate(log_in).await.unwrap().into_inner().token;
    for token in [&guarded.ann, &next] {
        kv.put(by(token, put("a", "1"))).await.unwrap();
    }
    assert_eq!(old_idle_ms(), Some(0), "the stream is open");

    let remove = pb::AuthUserRemoveOldPasswordRequest { name: "ann".into() };
    auth.user_remove_old_password(by(&guarded.root, remove)).await.unwrap();
    check(kv.put(by(&guarded.ann, put("a", "2"))).await, Code::Unauthenticated, INVALID);
    assert!(stream.message().await.is_err());
    kv.put(by(&next, put("a", "2"))).await.unwrap();
    guarded.close().await;
}

#[tokio::test]
async fn a_change_of_users_fails_no_write_that_it_does_not_concern() {
    let guarded = Guarded::start().await;
    let kv = guarded.kv().await;
    let mut auth = guarded.auth().await;
    for number in 0..20 {
        let change =
            auth.role_add(by(&guarded.root, pb::AuthRoleAddRequest { name: number.to_string() }));
        // A put with `prev_kv` is proposed with a budget.
        let writes = [false, true].map(|prev_kv| {
            let mut kv = kv.clone();
            let request = by(&guarded.ann, pb::PutRequest { prev_kv, ..put("a", "1") });
            async move { kv.put(request).await }
        });
        let writes = futures_util::future::try_join_all(writes);
        tokio::try_join!(change, writes).unwrap();
    }
    guarded.close().await;
}
