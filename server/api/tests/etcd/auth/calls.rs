//! The permissions for each call, and the errors for callers without them.

use super::*;
use crate::json_api::send;
use crate::outside::http_get;
use quorate_proto::etcdserverpb::request_op::Request as Op;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::v3electionpb::LeaderRequest;
use quorate_proto::v3electionpb::election_client::ElectionClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// CVE-2026-33413: some methods did not check the caller.
#[tokio::test]
async fn no_method_serves_nobody_but_logging_in_and_health() {
    let guarded = Guarded::start().await;
    let channel = guarded.front.channel().await;
    let mut auth = guarded.auth().await;
    let mut kv = pb::kv_client::KvClient::new(channel.clone());
    let mut leases = pb::lease_client::LeaseClient::new(channel.clone());
    let mut cluster = pb::cluster_client::ClusterClient::new(channel.clone());
    let mut care = pb::maintenance_client::MaintenanceClient::new(channel.clone());
    let mut watches = pb::watch_client::WatchClient::new(channel);
    macro_rules! nobody {
        ($($call:expr),* $(,)?) => {{ $( check($call.await.map(drop), Code::InvalidArgument, NOBODY); )* }};
    }
    macro_rules! denied {
        ($($client:ident.$method:ident($message:expr)),* $(,)?) => {{ $(
            nobody!($client.$method($message));
            let response = $client.$method(by(&guarded.ann, $message)).await.map(drop);
            check(response, Code::PermissionDenied, DENIED);
        )* }};
    }
    nobody!(
        kv.put(put("a", "1")),
        kv.range(get("a")),
        kv.range_stream(get("a")),
        kv.txn(pb::TxnRequest::default()),
        kv.delete_range(pb::DeleteRangeRequest { key: "a".into(), ..Default::default() }),
        leases.lease_grant(pb::LeaseGrantRequest { ttl: 60, id: 0 }),
        leases.lease_revoke(pb::LeaseRevokeRequest { id: 1 }),
        leases.lease_time_to_live(pb::LeaseTimeToLiveRequest { id: 1, keys: false }),
        leases.lease_leases(pb::LeaseLeasesRequest {}),
        leases.lease_keep_alive(tokio_stream::pending()),
        watches.watch(tokio_stream::pending()),
        cluster.member_list(pb::MemberListRequest::default()),
        care.alarm(pb::AlarmRequest::default()),
        care.status(pb::StatusRequest {}),
    );
    denied!(
        kv.compact(pb::CompactionRequest { revision: 1, physical: false }),
        care.defragment(pb::DefragmentRequest {}),
        care.hash(pb::HashRequest {}),
        care.hash_kv(pb::HashKvRequest::default()),
        care.snapshot(pb::SnapshotRequest {}),
        care.move_leader(pb::MoveLeaderRequest { target_id: 1 }),
        care.downgrade(pb::DowngradeRequest::default()),
        cluster.member_add(pb::MemberAddRequest::default()),
        cluster.member_remove(pb::MemberRemoveRequest::default()),
        auth.auth_enable(pb::AuthEnableRequest {}),
        auth.auth_disable(pb::AuthDisableRequest {}),
        auth.auth_status(pb::AuthStatusRequest {}),
        auth.user_add(user("eve", "pw")),
        auth.user_list(pb::AuthUserListRequest {}),
        auth.user_get(pb::AuthUserGetRequest { name: "root".into() }),
        auth.role_list(pb::AuthRoleListRequest {}),
        auth.role_get(pb::AuthRoleGetRequest { role: "root".into() }),
        auth.user_grant_role(user_role("ann", "root")),
    );
    let raise = pb::AlarmRequest { action: 1, alarm: 1, ..Default::default() };
    check(care.alarm(by(&guarded.ann, raise)).await, Code::PermissionDenied, DENIED);
    care.status(by(&guarded.ann, pb::StatusRequest {})).await.unwrap();
    for (page, code) in [
        ("/v1/status", 401),
        ("/v1/statuses", 401),
        ("/v1/health", 401),
        ("/v1/overview", 401),
        ("/v1/overview/stream", 401),
        ("/console/", 200),
        ("/debug/vars", 401),
        ("/health", 200),
    ] {
        assert_eq!(http_get(guarded.front.address, page).await.0, code, "{page}");
    }
    // ann:annpw, and ann:x
    for (password, code) in [("YW5uOmFubnB3", 200), ("YW5uOng=", 401)] {
        let header = format!("Authorization: Basic {password}\r\n");
        let page = send(guarded.front.address, "GET /v1/status", &header, "").await;
        assert_eq!(page.status, code, "{header}");
    }
    care.alarm(by(&guarded.ann, pb::AlarmRequest::default())).await.unwrap();
    cluster.member_list(by(&guarded.ann, pb::MemberListRequest::default())).await.unwrap();
    auth.user_get(by(&guarded.ann, pb::AuthUserGetRequest { name: "ann".into() })).await.unwrap();
    auth.role_get(by(&guarded.ann, pb::AuthRoleGetRequest { role: "ab".into() })).await.unwrap();
    care.snapshot(by(&guarded.root, pb::SnapshotRequest {})).await.unwrap();
    let status =
        auth.auth_status(by(&guarded.root, pb::AuthStatusRequest {})).await.unwrap().into_inner();
    assert!(status.enabled && status.auth_revision > 1);
    guarded.close().await;
}

#[tokio::test]
async fn keys_are_read_and_written_by_permission() {
    let guarded = Guarded::start().await;
    let mut kv = guarded.kv().await;
    kv.put(by(&guarded.root, put("z", "1"))).await.unwrap();
    kv.put(by(&guarded.ann, put("a", "1"))).await.unwrap();
    check(kv.put(by(&guarded.ann, put("c", "1"))).await, Code::PermissionDenied, DENIED);
    let span = |end: &'static str| pb::RangeRequest { range_end: end.into(), ..get("a") };
    assert_eq!(kv.range(by(&guarded.ann, span("c"))).await.unwrap().into_inner().count, 1);
    for end in ["d", "\0"] {
        check(kv.range(by(&guarded.ann, span(end))).await, Code::PermissionDenied, DENIED);
        check(
            kv.range_stream(by(&guarded.ann, span(end))).await.map(drop),
            Code::PermissionDenied,
            DENIED,
        );
    }
    let op = |request| pb::RequestOp { request: Some(request) };
    let branch = |request| pb::TxnRequest { failure: vec![op(request)], ..Default::default() };
    for request in [Op::RequestRange(get("z")), Op::RequestPut(put("z", "2"))] {
        let nested = branch(Op::RequestTxn(branch(request)));
        check(kv.txn(by(&guarded.ann, nested)).await, Code::PermissionDenied, DENIED);
    }
    kv.txn(by(&guarded.ann, branch(Op::RequestRange(get("b"))))).await.unwrap();
    let bearer = with(get("a"), "authorization", &format!("Bearer {}", guarded.ann));
    kv.range(bearer).await.unwrap();
    guarded.close().await;
}

#[tokio::test]
async fn leases_show_and_lose_their_keys_by_permission() {
    let guarded = Guarded::start().await;
    let mut leases = pb::lease_client::LeaseClient::new(guarded.front.channel().await);
    let mut kv = guarded.kv().await;
    leases.lease_grant(by(&guarded.ann, pb::LeaseGrantRequest { ttl: 600, id: 7 })).await.unwrap();
    kv.put(by(&guarded.root, pb::PutRequest { lease: 7, ..put("z", "1") })).await.unwrap();
    let show = |keys| pb::LeaseTimeToLiveRequest { id: 7, keys };
    leases.lease_time_to_live(by(&guarded.ann, show(false))).await.unwrap();
    check(
        leases.lease_time_to_live(by(&guarded.ann, show(true))).await,
        Code::PermissionDenied,
        DENIED,
    );
    let revoke = || pb::LeaseRevokeRequest { id: 7 };
    check(leases.lease_revoke(by(&guarded.ann, revoke())).await, Code::PermissionDenied, DENIED);
    let one = tokio_stream::iter([pb::LeaseKeepAliveRequest { id: 7 }]);
    let mut renewed = leases.lease_keep_alive(by(&guarded.ann, one)).await.unwrap().into_inner();
    assert_eq!(renewed.message().await.unwrap().unwrap().ttl, 600);
    leases.lease_revoke(by(&guarded.root, revoke())).await.unwrap();
    guarded.close().await;
}

#[tokio::test]
async fn a_watcher_is_made_of_what_its_user_may_read_whole() {
    let guarded = Guarded::start().await;
    let cases = [
        ("a", "", true),
        ("a", "c", true),
        ("a", "\0", false),
        ("", "\0", false),
        ("a", "d", false),
        ("b", "", true),
    ];
    let create = |(key, end, _): (&'static str, &'static str, bool)| pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: key.into(),
            range_end: end.into(),
            ..Default::default()
        })),
    };
    let requests: Vec<_> = cases.map(create).into();
    let (held, stream) = tokio::sync::mpsc::unbounded_channel();
    requests.into_iter().for_each(|request| held.send(request).unwrap());
    let stream = tokio_stream::wrappers::UnboundedReceiverStream::new(stream);
    let mut client = pb::watch_client::WatchClient::new(guarded.front.channel().await);
    let mut responses = client.watch(by(&guarded.ann, stream)).await.unwrap().into_inner();
    for (key, end, may) in cases {
        let response = responses.message().await.unwrap().unwrap();
        assert!(response.created, "responses come in order");
        assert_eq!(!response.canceled, may, "{key:?} {end:?}");
        if !may {
            let expect = format!("rpc error: code = PermissionDenied desc = {DENIED}");
            assert_eq!((response.watch_id, response.cancel_reason), (-1, expect));
        }
    }
    guarded.close().await;
}

#[tokio::test]
async fn an_invalid_token_cancels_the_watch_and_not_its_stream() {
    let guarded = Guarded::start().await;
    let create = pb::WatchCreateRequest { key: "a".into(), ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let (held, stream) = tokio::sync::mpsc::unbounded_channel();
    let stream = tokio_stream::wrappers::UnboundedReceiverStream::new(stream);
    let mut client = pb::watch_client::WatchClient::new(guarded.front.channel().await);
    let mut responses = client.watch(by("no-token.1", stream)).await.unwrap().into_inner();
    for _ in 0..2 {
        held.send(create.clone()).unwrap();
        let response = responses.message().await.unwrap().unwrap();
        assert!(response.created && response.canceled);
        let expect = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token";
        assert_eq!((response.watch_id, response.cancel_reason.as_str()), (-1, expect));
    }
    guarded.close().await;
}

#[tokio::test]
async fn rule_changes_have_etcds_error_texts() {
    let node = Quorate::open_with(None, Declarations::default()).unwrap();
    let front = serve_with(node.handle().clone(), options(TTL)).await;
    let mut client = auth(&front).await;
    let refused = |response: Result<(), Status>, code, text: &str| {
        check(response, code, &format!("etcdserver: {text}"));
    };
    let log_in = || pb::AuthenticateRequest { name: "root".into(), password: "rootpw".into() };
    let before = Code::FailedPrecondition;
    refused(client.authenticate(log_in()).await.map(drop), before, "authentication is not enabled");
    let enable = || pb::AuthEnableRequest {};
    refused(client.auth_enable(enable()).await.map(drop), before, "root user does not exist");
    client.user_add(user("root", "rootpw")).await.unwrap();
    refused(
        client.auth_enable(enable()).await.map(drop),
        before,
        "root user does not have root role",
    );
    refused(client.user_add(user("root", "x")).await.map(drop), before, "user name already exists");
    refused(
        client.user_add(user("", "x")).await.map(drop),
        Code::InvalidArgument,
        "user name is empty",
    );
    let role = |name: &str| pb::AuthRoleAddRequest { name: name.into() };
    refused(client.role_add(role("")).await.map(drop), Code::InvalidArgument, "role name is empty");
    client.role_add(role("r")).await.unwrap();
    refused(client.role_add(role("r")).await.map(drop), before, "role name already exists");
    let nothing = pb::AuthRoleGrantPermissionRequest { name: "r".into(), perm: None };
    refused(
        client.role_grant_permission(nothing).await.map(drop),
        Code::InvalidArgument,
        "permission not given",
    );
    let revoke = pb::AuthRoleRevokePermissionRequest {
        role: "r".into(),
        key: "a".into(),
        ..Default::default()
    };
    refused(
        client.role_revoke_permission(revoke).await.map(drop),
        before,
        "permission is not granted to the role",
    );
    let get_user = |name: &str| pb::AuthUserGetRequest { name: name.into() };
    refused(client.user_get(get_user("x")).await.map(drop), before, "user name not found");
    let get_role = |role: &str| pb::AuthRoleGetRequest { role: role.into() };
    refused(client.role_get(get_role("x")).await.map(drop), before, "role name not found");
    client.user_grant_role(user_role("root", "root")).await.unwrap();
    client.auth_enable(enable()).await.unwrap();
    let wrong = pb::AuthenticateRequest { password: "x".into(), ..log_in() };
    let text = "authentication failed, invalid user ID or password";
    refused(client.authenticate(wrong).await.map(drop), Code::InvalidArgument, text);
    let token = client.authenticate(log_in()).await.unwrap().into_inner().token;
    let revoke = pb::AuthUserRevokeRoleRequest { name: "root".into(), role: "root".into() };
    let response = client.user_revoke_role(by(&token, revoke)).await.map(drop);
    refused(response, Code::InvalidArgument, "invalid auth management");
    client.auth_disable(by(&token, pb::AuthDisableRequest {})).await.unwrap();
    pb::kv_client::KvClient::new(front.channel().await).put(put("a", "1")).await.unwrap();
    front.close().await;
    node.close().await;
}

#[tokio::test]
async fn other_keyspaces_are_roots() {
    let guarded =
        Guarded::with("[[keyspace]]\nname = \"orders\"\nlevel = \"linearizable\"\n", TTL).await;
    let mut kv = guarded.kv().await;
    let there =
        |token: &str| with(by(token, put("a", "1")).into_inner(), "quorate-keyspace", "orders");
    check(kv.put(there("")).await, Code::InvalidArgument, NOBODY);
    let with_token = |token: &str| {
        let mut request = there("");
        request.metadata_mut().insert("token", token.parse().unwrap());
        request
    };
    check(kv.put(with_token(&guarded.ann)).await, Code::PermissionDenied, DENIED);
    kv.put(with_token(&guarded.root)).await.unwrap();
    guarded.close().await;
}

/// Clients log in with the metadata of their other calls.
#[tokio::test]
async fn a_client_of_any_keyspace_logs_in_and_saves_a_backup() {
    let redis = "[[keyspace]]\nname = \"games\"\nlevel = \"linearizable\"\ndata = \"redis\"\n";
    let guarded = Guarded::with(redis, TTL).await;
    let login = pb::AuthenticateRequest { name: "root".into(), password: "rootpw".into() };
    let response =
        guarded.auth().await.authenticate(with(login, "quorate-keyspace", "games")).await;
    let token = response.unwrap().into_inner().token;
    let mut care = pb::maintenance_client::MaintenanceClient::new(guarded.front.channel().await);
    let mut request = with(pb::SnapshotRequest {}, "quorate-keyspace", "games");
    request.metadata_mut().insert("token", token.parse().unwrap());
    let mut backup = care.snapshot(request).await.unwrap().into_inner();
    let first = backup.message().await.unwrap().unwrap();
    assert!(first.blob.starts_with(b"REDIS"));
    guarded.close().await;
}

#[tokio::test]
async fn an_elections_news_are_for_those_who_may_read_its_keys() {
    let guarded = Guarded::start().await;
    let mut elections = ElectionClient::new(guarded.front.channel().await);
    let of = |name: &str| LeaderRequest { name: name.to_owned().into() };
    let response = elections.leader(by(&guarded.ann, of("secret"))).await.map(drop);
    check(response, Code::PermissionDenied, DENIED);
    let mut news = elections.observe(by(&guarded.ann, of("secret"))).await.unwrap().into_inner();
    check(news.message().await.map(drop), Code::PermissionDenied, DENIED);
    let response = elections.leader(by(&guarded.ann, of("a"))).await.map(drop);
    check(response, Code::Unknown, "election: no leader");
    guarded.close().await;
}

#[tokio::test]
async fn unauthenticated_clients_send_only_short_messages() {
    let guarded = Guarded::start().await;
    let long = pb::AuthenticateRequest { name: "ann".into(), password: "a".repeat(100_000) };
    let refused = guarded.auth().await.authenticate(long).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted);
    guarded.close().await;
}

/// Otherwise, unauthenticated clients could fill the memory with requests that they never finish.
#[tokio::test]
async fn an_unauthenticated_client_is_refused_before_the_body_arrives() {
    let redis = "[[keyspace]]\nname = \"redis\"\nlevel = \"linearizable\"\ndata = \"redis\"\n";
    let guarded = Guarded::with(redis, TTL).await;
    for line in [
        "POST /v3/kv/put",
        "POST /v3/kv/txn",
        "PUT /v1/keyspaces/redis/keys/a",
        "POST /v1/keyspaces/redis/commands",
        "POST /v1/leaderboards/game/scores",
        "PUT /v1/limits/api",
        "POST /v1/idempotency/orders",
    ] {
        let mut socket = TcpStream::connect(guarded.front.address).await.unwrap();
        let head =
            format!("{line} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000\r\n\r\n{{");
        socket.write_all(head.as_bytes()).await.unwrap();
        let mut status = [0; 12];
        socket.read_exact(&mut status).await.unwrap();
        assert!(
            [b"HTTP/1.1 401", b"HTTP/1.1 400"].contains(&&status),
            "{line}: {}",
            status.escape_ascii()
        );
        // A client that sends its whole request first sees the error, too.
        let refused =
            send(guarded.front.address, line, "Authorization: x\r\n", &"a".repeat(8 << 20)).await;
        assert_eq!(refused.status, 401, "{line}");
    }
    guarded.close().await;
}

#[tokio::test]
async fn only_root_sees_the_names_of_busy_keys() {
    let guarded = Guarded::start().await;
    let kv = guarded.kv().await;
    let page = async |token: &str, path: &str| {
        let header = format!("Authorization: {token}\r\n");
        let page = send(guarded.front.address, &format!("GET {path}"), &header, "").await;
        assert_eq!(page.status, 200, "{}", page.body);
        page.body
    };
    let mut load = tokio::task::JoinSet::new();
    for _ in 0..64 {
        let mut kv = kv.clone();
        let root = guarded.root.clone();
        let read = pb::RangeRequest { serializable: true, ..get("secret") };
        load.spawn(async move { while kv.range(by(&root, read.clone())).await.is_ok() {} });
    }
    let busiest = r#""busiest_key":{"#;
    for (path, sign) in
        [("/v1/status", busiest), ("/v1/statuses", busiest), ("/v1/health", "hot-key")]
    {
        loop {
            let of_root = page(&guarded.root, path).await;
            let of_ann = page(&guarded.ann, path).await;
            assert!(!of_ann.contains("secret"), "{of_ann}");
            if of_root.contains("secret") && of_ann.contains(sign) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    load.shutdown().await;
    drop(kv);
    guarded.close().await;
}

#[tokio::test]
async fn a_watch_ends_with_its_user_but_not_with_other_changes() {
    let guarded = Guarded::start().await;
    let create = pb::WatchCreateRequest { key: "a".into(), ..Default::default() };
    let requests = tokio_stream::iter([pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    }]);
    let mut client = pb::watch_client::WatchClient::new(guarded.front.channel().await);
    let mut responses = client.watch(by(&guarded.ann, requests)).await.unwrap().into_inner();
    assert!(responses.message().await.unwrap().unwrap().created);
    let mut auth = guarded.auth().await;
    let mut kv = guarded.kv().await;
    auth.role_add(by(&guarded.root, pb::AuthRoleAddRequest { name: "other".into() }))
        .await
        .unwrap();
    kv.put(by(&guarded.root, put("a", "1"))).await.unwrap();
    assert_eq!(responses.message().await.unwrap().unwrap().events.len(), 1);
    auth.user_delete(by(&guarded.root, pb::AuthUserDeleteRequest { name: "ann".into() }))
        .await
        .unwrap();
    kv.put(by(&guarded.root, put("a", "2"))).await.unwrap();
    assert_eq!(responses.message().await.unwrap_err().code(), Code::Unavailable);
    guarded.close().await;
}

#[tokio::test]
async fn idle_streams_end_when_their_permission_is_revoked() {
    let guarded = Guarded::start().await;
    let create = pb::WatchCreateRequest { key: "a".into(), ..Default::default() };
    let requests = tokio_stream::iter([pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    }]);
    let mut watches = pb::watch_client::WatchClient::new(guarded.front.channel().await);
    let mut events = watches.watch(by(&guarded.ann, requests)).await.unwrap().into_inner();
    assert!(events.message().await.unwrap().unwrap().created);
    guarded.kv().await.put(by(&guarded.ann, put("b/1", "leader"))).await.unwrap();
    let mut elections = ElectionClient::new(guarded.front.channel().await);
    let mut leaders = elections
        .observe(by(&guarded.ann, LeaderRequest { name: "b".into() }))
        .await
        .unwrap()
        .into_inner();
    assert!(leaders.message().await.unwrap().is_some());
    let revoke = pb::AuthUserRevokeRoleRequest { name: "ann".into(), role: "ab".into() };
    guarded.auth().await.user_revoke_role(by(&guarded.root, revoke)).await.unwrap();
    let ends =
        async { [events.message().await.unwrap_err(), leaders.message().await.unwrap_err()] };
    for status in tokio::time::timeout(TTL, ends).await.unwrap() {
        assert!(status.message().contains("permission"), "{status}");
    }
    guarded.close().await;
}
