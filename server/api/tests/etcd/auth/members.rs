//! Several members: a change through one of them applies to all.

use super::super::cluster::Cluster;
use super::*;
use quorate_driver::ResponseOutcome;

fn revoke(key: &str, end: &str) -> pb::AuthRoleRevokePermissionRequest {
    let key = key.as_bytes().to_vec().into();
    let range_end = end.as_bytes().to_vec().into();
    pb::AuthRoleRevokePermissionRequest { role: "ab".into(), key, range_end }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_revoked_by_one_member_is_refused_by_all_at_once() {
    let cluster = Cluster::start().await;
    cluster.leader().await;
    let handle: Handle = cluster.handles().remove(0);
    let front = serve_with(handle, options(TTL)).await;
    let mut client = auth(&front).await;
    guard(&mut client).await;
    let root = log_in(&mut client, "root").await;
    let ann = log_in(&mut client, "ann").await;
    let mut members = Vec::new();
    for channel in cluster.channels().await {
        members.push(pb::kv_client::KvClient::new(channel));
    }
    for round in 0..5 {
        if round > 0 {
            // A follower may not have the change yet when the write arrives.
            client
                .role_grant_permission(by(&root, grant("ab", Type::Readwrite, "a", "c")))
                .await
                .unwrap();
        }
        for kv in &mut members {
            kv.range(by(&ann, get("a"))).await.unwrap();
            kv.put(by(&ann, put("a", "1"))).await.unwrap();
        }
        client.role_revoke_permission(by(&root, revoke("a", "c"))).await.unwrap();
        for kv in &mut members {
            check(kv.range(by(&ann, get("a"))).await, Code::PermissionDenied, DENIED);
            check(kv.put(by(&ann, put("a", "1"))).await, Code::PermissionDenied, DENIED);
        }
    }
    front.close().await;
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_login_without_a_majority_shows_only_the_state_of_the_cluster() {
    let mut cluster = Cluster::start().await;
    cluster.leader().await;
    let front = serve_with(cluster.handles().remove(0), options(TTL)).await;
    let mut client = auth(&front).await;
    guard(&mut client).await;
    let ann = log_in(&mut client, "ann").await;
    cluster.lose_majority().await;
    let root = log_in(&mut client, "root").await;
    let mut kv = pb::kv_client::KvClient::new(front.channel().await);
    let local = |key| by(&ann, pb::RangeRequest { serializable: true, ..get(key) });
    kv.range(local("a")).await.unwrap();
    check(kv.range(local("z")).await, Code::PermissionDenied, DENIED);
    let keyspace = cluster.handles().remove(0).default_keyspace();
    let failures = || -> u64 {
        let counts = keyspace.responses().counts();
        [ResponseOutcome::Timeout, ResponseOutcome::ServerError]
            .into_iter()
            .filter_map(|outcome| counts.get(&("Range", outcome)))
            .sum()
    };
    // The second one is `root:rootpw`.
    for credentials in [&root, "Basic cm9vdDpyb290cHc="] {
        let before = failures();
        let refused = kv
            .range(by(credentials, pb::RangeRequest { serializable: true, ..get("a") }))
            .await
            .unwrap_err();
        assert_eq!(refused.code(), Code::Unavailable, "{refused}");
        assert_eq!(failures(), before + 1, "a login does not hide the outage");
    }
    let mut maintenance = pb::maintenance_client::MaintenanceClient::new(front.channel().await);
    maintenance.status(by(&root, pb::StatusRequest {})).await.unwrap();
    let header = format!("authorization: {root}\r\n");
    for (path, status) in [
        ("/v1/status", 200),
        ("/v1/health", 200),
        ("/v1/overview", 200),
        ("/v1/keyspaces/any/keys/a", 401),
        ("/v1/locks", 401),
        ("/v1/slow-requests", 401),
    ] {
        let response =
            crate::json_api::send(front.address, &format!("GET {path}"), &header, "").await;
        assert_eq!(response.status, status, "{path}: {}", response.body);
    }
    // Another node may know a newer password, so the client should try it.
    let wrong = pb::AuthenticateRequest { name: "ann".into(), password: "x".into() };
    let refused = client.authenticate(wrong).await.unwrap_err();
    assert!(
        refused.code() == Code::Unavailable && refused.message().contains("authentication failed"),
        "{refused}"
    );
    front.close().await;
    cluster.close().await;
}
