//! Findings on real nodes.

use super::cluster::Cluster;
use super::outside::http_get;
use super::{Fixture, put, serve_with};
use quorate_api::{InitialRoot, ServerOptions};
use quorate_driver::Quorate;
use quorate_health::{Health, Kind, NodeState, NodeStatus};
use quorate_node::declaration::Declarations;
use quorate_redis_data::pubsub::Pause;
use quorate_redis_server::Memory;
use serde::de::DeserializeOwned;
use std::net::SocketAddr;
use std::time::Duration;

async fn until<T: DeserializeOwned>(
    address: SocketAddr,
    path: &str,
    is_due: impl Fn(&T) -> bool,
) -> T {
    loop {
        let page = serde_json::from_str(&http_get(address, path).await.1).unwrap();
        if is_due(&page) {
            return page;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn one_node_knows_the_status_of_all_and_who_has_shut_down() {
    let mut cluster = Cluster::start().await;
    cluster.leader().await;
    let address = cluster.nodes[0].1.address;
    let all: Vec<NodeStatus> =
        until(address, "/v1/statuses", |all: &Vec<NodeStatus>| all.len() == 3).await;
    assert_eq!(all[0].name, "a");
    let tolerates = |nodes| {
        move |health: &Health| {
            health.keyspaces.get(1).is_some_and(|second| second.tolerance.nodes == Some(nodes))
        }
    };
    until(address, "/v1/health", tolerates(1)).await;
    let (node, front) = cluster.nodes.pop().unwrap();
    front.close().await;
    node.shut_down().await;
    let health =
        until(address, "/v1/health", |health: &Health| health.nodes[2].state != NodeState::Up)
            .await;
    assert_eq!(health.nodes[2].state, NodeState::Restarting);
    until(address, "/v1/health", tolerates(0)).await;
    cluster.close().await;
}

#[tokio::test]
async fn a_node_at_its_memory_limit_says_so_in_its_metrics() {
    let node = Quorate::open_with(None, Declarations::default().with_redis().unwrap()).unwrap();
    let options = ServerOptions { memory: Memory::new(1), ..ServerOptions::default() };
    let front = serve_with(node.handle().clone(), options).await;
    let has_begun = |health: &Health| {
        let mut full = health.findings.iter().filter(|finding| finding.kind == Kind::MemoryFull);
        full.any(|finding| finding.severity.name() == "critical" && finding.since_unix_s.is_some())
    };
    until(front.address, "/v1/health", has_begun).await;
    let (_, metrics) = http_get(front.address, "/metrics").await;
    let sample = r#"quorate_finding{kind="memory-full",severity="critical",node="embedded"} 1"#;
    assert!(metrics.contains(sample), "{metrics}");
    front.close().await;
    node.close().await;
}

#[tokio::test]
async fn keys_are_sampled() {
    let fixture = Fixture::start().await;
    let mut kv = fixture.kv().await;
    // The first request is always a sample.
    kv.put(put("often", "1")).await.unwrap();
    let busiest = |status: &NodeStatus| status.keyspaces[0].busiest_key.clone();
    let status =
        until(fixture.front.address, "/v1/status", |status| busiest(status).is_some()).await;
    assert_eq!(busiest(&status).unwrap().key.as_deref(), Some("often"));
    fixture.close().await;
}

#[tokio::test]
async fn a_pause_of_redis_clients_is_a_finding() {
    let node = Quorate::open_with(None, Declarations::default().with_redis().unwrap()).unwrap();
    let front = serve_with(node.handle().clone(), ServerOptions::default()).await;
    let is_paused =
        |health: &Health| health.findings.iter().any(|finding| finding.kind == Kind::ClientsPaused);
    node.handle().pubsub().set_pause(Pause { left_ms: 3_600_000, only_writes: true }).await;
    let health = until(front.address, "/v1/health", is_paused).await;
    assert!(
        health.summary.contains("CLIENT PAUSE holds back Redis writes on embedded"),
        "{health:?}"
    );
    node.handle().pubsub().set_pause(Pause::default()).await;
    until(front.address, "/v1/health", |health| !is_paused(health)).await;
    front.close().await;
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_node_that_waits_for_access_control_shows_only_its_status_and_only_to_root() {
    let mut cluster = Cluster::start().await;
    cluster.leader().await;
    cluster.lose_majority().await;
    let handle = cluster.handles().remove(0);
    let default = handle.keyspace("default").unwrap();
    let root = InitialRoot::new("first", 4).unwrap();
    default.first_shard().status().wait_for(|status| status.leader.is_none()).await.unwrap();
    let front = serve_with(
        handle,
        ServerOptions { barrier: Some(root.barrier()), ..ServerOptions::default() },
    )
    .await;
    let enabling = tokio::spawn(root.enable_access_control(default));
    // `root:first` and `root:other`.
    let [first, other] = ["cm9vdDpmaXJzdA==", "cm9vdDpvdGhlcg=="]
        .map(|credentials| format!("authorization: Basic {credentials}\r\n"));
    let get = async |line, header| crate::json_api::send(front.address, line, header, "").await;
    let status = async || {
        serde_json::from_str::<NodeStatus>(&get("GET /v1/status", &first).await.body).unwrap()
    };
    let observed = async {
        let observed_ms = status().await.uptime_ms + 1500;
        while status().await.uptime_ms < observed_ms {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        status().await
    };
    tokio::select! {
        status = observed => assert_eq!(status.keyspaces[0].refusals, [], "no client has sent a request"),
        _ = get("GET /v1/status", "") => panic!("an anonymous client got a response"),
        _ = get("GET /v1/status", &other) => panic!("a wrong password got a response"),
        _ = get("GET /v1/locks", &first) => panic!("another page got a response"),
    }
    enabling.abort();
    front.close().await;
    cluster.close().await;
}

#[tokio::test]
async fn each_response_is_counted_by_keyspace_command_and_outcome() {
    let fixture = Fixture::start().await;
    let mut kv = fixture.kv().await;
    kv.put(put("a", "1")).await.unwrap();
    kv.put(put("", "1")).await.unwrap_err();
    http_get(fixture.front.address, "/readyz").await;
    let (_, metrics) = http_get(fixture.front.address, "/metrics").await;
    let counted: Vec<_> =
        metrics.lines().filter_map(|line| line.strip_prefix("quorate_responses_total")).collect();
    let expect = ["ok", "client_error"]
        .map(|outcome| format!(r#"{{keyspace="default",command="Put",outcome="{outcome}"}} 1"#));
    assert_eq!(counted, expect);
    fixture.close().await;
}
