//! Ports with a single purpose.

use super::outside::http_get;
use super::{Fixture, check, get, put, serve_with};
use quorate_api::{Connections, Port, ServerOptions};
use quorate_proto::etcdserverpb::kv_client::KvClient;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tonic::Code;

#[tokio::test]
async fn each_port_serves_only_its_purpose() {
    let fixture = Fixture::start().await;
    fixture.kv().await.put(put("a", "1")).await.unwrap();
    let front = |port: Port| {
        let handle = fixture.node.handle().clone();
        async move { serve_with(handle, ServerOptions { port, ..ServerOptions::default() }).await }
    };

    let grpc = front(Port::Grpc).await;
    let found = KvClient::new(grpc.channel().await).range(get("a")).await.unwrap().into_inner();
    assert_eq!(found.count, 1);
    assert_eq!(http_get(grpc.address, "/health").await.0, 404);

    let http = front(Port::Http).await;
    assert_eq!(http_get(http.address, "/health").await.0, 200);
    assert_eq!(http_get(http.address, "/version").await.0, 200);
    let refused = KvClient::new(http.channel().await).range(get("a")).await;
    check(refused, Code::Unimplemented, "this port serves only HTTP; gRPC is on another port");

    let metrics = front(Port::Metrics).await;
    assert!(http_get(metrics.address, "/metrics").await.1.contains("etcd_server_has_leader 1"));
    assert_eq!(http_get(metrics.address, "/readyz/data_corruption").await.0, 200);
    for closed in ["/version", "/v3/kv/range", "/v1/status", "/debug/vars"] {
        assert_eq!(http_get(metrics.address, closed).await.0, 404, "{closed}");
    }
    let refused = KvClient::new(metrics.channel().await).range(get("a")).await;
    check(refused, Code::Unimplemented, "this port serves only HTTP; gRPC is on another port");

    for port in [grpc, http, metrics] {
        port.close().await;
    }
    fixture.close().await;
}

#[tokio::test]
async fn variables_are_shown_as_json() {
    let fixture = Fixture::start().await;
    let (code, text) = http_get(fixture.front.address, "/debug/vars").await;
    let vars: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!(code, 200);
    assert_eq!(vars["raft.status"]["raftState"], "StateLeader");
    assert_eq!(vars["raft.status"]["lead"], fixture.node.handle().node_id().to_string());
    assert!(vars["file_descriptor_limit"].as_u64().is_some_and(|limit| limit > 0), "{text}");
    assert!(vars["cmdline"].is_array());
    fixture.close().await;
}

#[tokio::test]
async fn silent_connections_evict_one_another() {
    let fixture = Fixture::start().await;
    let options = ServerOptions { connections: Connections::new(8), ..ServerOptions::default() };
    let front = serve_with(fixture.node.handle().clone(), options.clone()).await;
    let second = serve_with(fixture.node.handle().clone(), options).await;
    let mut silent = Vec::new();
    for address in [front.address, second.address].into_iter().cycle().take(12) {
        silent.push(TcpStream::connect(address).await.unwrap());
        if silent.len() > 4 {
            // Several threads serve them, so it is not always the oldest one of this client.
            let reads =
                silent.iter_mut().map(|socket| Box::pin(async { socket.read(&mut [0]).await }));
            let (read, closed, _) = futures_util::future::select_all(reads).await;
            assert!(matches!(read, Ok(0) | Err(_)), "one of them is closed");
            silent.remove(closed);
        }
    }
    assert_eq!(http_get(front.address, "/health").await.0, 200);
    drop(silent);
    second.close().await;
    front.close().await;
    fixture.close().await;
}

#[tokio::test]
async fn a_connection_too_many_is_closed_at_once() {
    let fixture = Fixture::start().await;
    let connections = Connections::new(2);
    let options = || ServerOptions { connections: connections.clone(), ..ServerOptions::default() };
    let fronts = [
        serve_with(fixture.node.handle().clone(), options()).await,
        serve_with(fixture.node.handle().clone(), options()).await,
    ];
    // One on each port: they share the bound.
    let mut kv = KvClient::new(fronts[0].channel().await);
    kv.put(put("a", "1")).await.unwrap();
    let idle = TcpStream::connect(fronts[1].address).await.unwrap();
    // Accepted in order, so the idle one has its place.
    let mut refused = TcpStream::connect(fronts[1].address).await.unwrap();
    assert!(matches!(refused.read(&mut [0]).await, Ok(0) | Err(_)), "it is closed");
    kv.range(get("a")).await.unwrap();
    let metrics = http_get(fixture.front.address, "/metrics").await.1;
    assert!(
        metrics.contains("quorate_client_connections_max 16384"),
        "another process has its own bound"
    );
    // Monitoring sees the clients' connections, and needs none of them.
    let monitoring = serve_with(
        fixture.node.handle().clone(),
        ServerOptions { port: Port::Metrics, ..options() },
    )
    .await;
    let metrics = http_get(monitoring.address, "/metrics").await.1;
    for line in ["connections 2\n", "connections_max 2\n", "connections_refused_total 1\n"] {
        assert!(metrics.contains(&format!("quorate_client_{line}")), "{line}: {metrics}");
    }
    monitoring.close().await;
    drop((idle, kv));
    for front in fronts {
        front.close().await;
    }
    fixture.close().await;
}
