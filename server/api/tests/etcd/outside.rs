//! Status, members, health and metrics as operators see them, and a node without a quorum.

use super::json_api::send;
use super::{Fixture, check, get, put, serve_node, with};
use quorate_driver::{Member, NodeConfig, Running, node_id, start};
use quorate_node::declaration::{DEFAULT_KEYSPACE, Declarations};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::health::{HealthCheckRequest, health_client::HealthClient};
use std::net::SocketAddr;
use tonic::Code;

/// Status code and body.
pub async fn http_get(address: SocketAddr, path: &str) -> (u16, String) {
    let response = send(address, &format!("GET {path}"), "", "").await;
    (response.status, response.body)
}

#[tokio::test]
async fn status_members_and_what_is_missing() {
    let fixture = Fixture::start().await;
    fixture.kv().await.put(put("a", "1")).await.unwrap();
    let mut maintenance = pb::maintenance_client::MaintenanceClient::new(fixture.channel().await);
    let status = maintenance.status(pb::StatusRequest {}).await.unwrap().into_inner();
    assert!(status.db_size > 0 && status.db_size_in_use > 0 && status.errors.is_empty());
    assert_eq!(status.leader, fixture.node.handle().node_id().0);
    assert!(status.raft_applied_index > 0 && status.raft_index >= status.raft_applied_index);
    let alarms = maintenance.alarm(pb::AlarmRequest::default()).await.unwrap().into_inner();
    assert!(alarms.alarms.is_empty() && alarms.header.is_some());
    assert!(
        maintenance
            .defragment(pb::DefragmentRequest {})
            .await
            .unwrap()
            .into_inner()
            .header
            .is_none()
    );
    let to_itself = pb::MoveLeaderRequest { target_id: status.leader };
    maintenance.move_leader(to_itself).await.unwrap();
    let nowhere = maintenance.move_leader(pb::MoveLeaderRequest { target_id: 1 }).await;
    check(nowhere, Code::FailedPrecondition, "etcdserver: bad leader transferee");
    let mut cluster = pb::cluster_client::ClusterClient::new(fixture.channel().await);
    let members = cluster
        .member_list(pb::MemberListRequest { linearizable: true })
        .await
        .unwrap()
        .into_inner();
    assert_eq!((members.members.len(), members.header.unwrap().revision), (1, 0));
    assert_eq!(members.members[0].id, status.leader);
    let mut auth = pb::auth_client::AuthClient::new(fixture.channel().await);
    assert!(!auth.auth_status(pb::AuthStatusRequest {}).await.unwrap().into_inner().enabled);
    let refused = auth.authenticate(pb::AuthenticateRequest::default()).await;
    check(refused, Code::FailedPrecondition, "etcdserver: authentication is not enabled");
    assert!(
        auth.user_list(pb::AuthUserListRequest {}).await.unwrap().into_inner().users.is_empty()
    );
    let mut health = HealthClient::new(fixture.channel().await);
    assert_eq!(health.check(HealthCheckRequest::default()).await.unwrap().into_inner().status, 1);
    let other = HealthCheckRequest { service: "other".into() };
    assert_eq!(health.check(other).await.unwrap_err().code(), Code::NotFound);
    fixture.close().await;
}

#[tokio::test]
async fn http_beside_grpc() {
    let fixture = Fixture::start().await;
    fixture.kv().await.put(put("a", "1")).await.unwrap();
    let check = async |path: &str, status, body: &str| {
        assert_eq!(
            http_get(fixture.front.address, path).await,
            (status, body.to_owned()),
            "{path}"
        );
    };
    check("/health", 200, r#"{"health":"true","reason":""}"#).await;
    check("/health?serializable=true", 200, r#"{"health":"true","reason":""}"#).await;
    check("/livez", 200, "ok\n").await;
    check("/livez/serializable_read", 200, "ok\n").await;
    check("/livez/linearizable_read", 404, "404 page not found\n").await;
    let lines = "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read excluded: ok\n[+]non_learner ok\n[+]caught_up ok\nok\n";
    check("/readyz?verbose&exclude=linearizable_read", 200, lines).await;
    check("/nothing", 404, "404 page not found\n").await;
    let (status, version) = http_get(fixture.front.address, "/version").await;
    assert!(status == 200 && version.contains(r#""etcdserver":"3.6.14""#), "{version}");
    let (status, metrics) = http_get(fixture.front.address, "/metrics").await;
    assert_eq!(status, 200);
    for line in [
        "etcd_server_has_leader 1",
        "etcd_debugging_mvcc_keys_total 1",
        r#"grpc_server_handled_total{grpc_code="OK",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 1"#,
        r#"quorate_keyspace_keys{keyspace="default"} 1"#,
    ] {
        assert!(metrics.lines().any(|found| found == line), "{line} is missing in\n{metrics}");
    }
    assert!(metrics.contains("process_resident_memory_bytes "));
    for name in
        ["etcd_disk_wal_fsync_duration_seconds", "etcd_disk_backend_commit_duration_seconds"]
    {
        let count = metrics.lines().find_map(|line| line.strip_prefix(&format!("{name}_count ")));
        assert!(count.is_some_and(|count| count != "0"), "{name} in\n{metrics}");
    }
    fixture.close().await;
}

fn member_on_a_free_port(name: &str) -> Member {
    let port = quorate_processes::free_port().unwrap();
    Member::new(node_id("t", name), name, &format!("127.0.0.1:{port}"))
}

/// One of three members, the others of which were never started.
fn alone() -> NodeConfig {
    let member = |name: &str| Member::new(node_id("t", name), name, "127.0.0.1:1");
    NodeConfig {
        name: "a".to_owned(),
        cluster_token: "t".to_owned(),
        members: ["a", "b", "c"].map(member).into(),
        listen_peer: Some("127.0.0.1:0".to_owned()),
        ..NodeConfig::default()
    }
}

#[tokio::test]
async fn without_a_quorum() {
    let node = start(&alone()).unwrap();
    let front = serve_node(node.handle().clone()).await;
    let mut kv = pb::kv_client::KvClient::new(front.channel().await);
    let serializable = pb::RangeRequest { serializable: true, ..get("a") };
    assert_eq!(kv.range(serializable).await.unwrap().into_inner().header.unwrap().revision, 1);
    let mut hurried = tonic::Request::new(put("a", "1"));
    hurried.set_timeout(std::time::Duration::from_millis(50));
    let code = kv.put(hurried).await.unwrap_err().code();
    assert!([Code::DeadlineExceeded, Code::Cancelled].contains(&code), "{code:?}");
    let unhealthy = r#"{"health":"false","reason":"RAFT NO LEADER"}"#;
    assert_eq!(http_get(front.address, "/health").await, (503, unhealthy.to_owned()));
    assert_eq!(http_get(front.address, "/livez").await.0, 200);
    let mut maintenance = pb::maintenance_client::MaintenanceClient::new(front.channel().await);
    let status = maintenance.status(pb::StatusRequest {}).await.unwrap().into_inner();
    assert_eq!((status.leader, status.errors), (0, vec!["etcdserver: no leader".to_owned()]));
    front.close().await;
    node.shut_down().await;
}

fn start_one_of(members: &[Member], name: &str, declared: &str) -> Running {
    let address =
        members.iter().find(|member| member.name == name).map(|me| me.peer_address().to_owned());
    let config = NodeConfig {
        name: name.to_owned(),
        cluster_token: "t".to_owned(),
        members: members.to_vec(),
        listen_peer: address,
        declarations: Declarations::parse(declared).unwrap(),
        ..NodeConfig::default()
    };
    start(&config).unwrap()
}

/// With "no leader", etcd's client would end the watch for good.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_needs_a_leader_waits_for_the_first_one() {
    let members: Vec<Member> = ["a", "b"].map(member_on_a_free_port).into();
    let first = start_one_of(&members, "a", "");
    let front = serve_node(first.handle().clone()).await;
    let mut watches = pb::watch_client::WatchClient::new(front.channel().await);
    let nothing = tokio_stream::pending::<pb::WatchRequest>();
    let watch =
        tokio::spawn(
            async move { watches.watch(with(nothing, "hasleader", "true")).await.map(drop) },
        );
    let has_begun =
        r#"grpc_server_started_total{grpc_method="Watch",grpc_service="etcdserverpb.Watch""#;
    while !http_get(front.address, "/metrics").await.1.contains(has_begun) {
        tokio::task::yield_now().await;
    }
    let second = start_one_of(&members, "b", "");
    watch.await.unwrap().unwrap();
    front.close().await;
    first.shut_down().await;
    second.shut_down().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_keyspace_that_others_do_not_know_yet_leaves_a_node_ready() {
    let members: Vec<Member> = ["a", "b"].map(member_on_a_free_port).into();
    let node = |name, declared| start_one_of(&members, name, declared);
    // The first node of a rolling update, and one that waits for its turn.
    let nodes =
        [node("a", "[[keyspace]]\nname = \"new\"\nlevel = \"linearizable\"\n"), node("b", "")];
    for node in &nodes {
        let mut status = node.handle().keyspace(DEFAULT_KEYSPACE).unwrap().first_shard().status();
        status.wait_for(|status| status.leader.is_some()).await.unwrap();
    }
    let front = serve_node(nodes[0].handle().clone()).await;
    let other = serve_node(nodes[1].handle().clone()).await;
    // It needs a status of the other node from after its own start.
    let ready = async {
        while http_get(front.address, "/readyz").await.0 != 200 {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), ready)
        .await
        .expect("the node gets ready");
    assert_eq!(http_get(front.address, "/health").await.0, 200);
    other.close().await;
    front.close().await;
    for node in nodes {
        node.shut_down().await;
    }
}
