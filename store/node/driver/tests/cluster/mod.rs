//! Tests with three nodes on loopback, through the public interface.

#[path = "../../../../../base/tls/tests/pki/mod.rs"]
#[expect(clippy::unwrap_used, reason = "these functions are only used by tests")]
mod pki;

mod crash_loops;
mod links;
mod memory;
mod pubsub;
mod recovery;
mod redis;
mod scripts;
mod sharded;
mod tracking;

use pki::{Authority, CertificateOptions, side};
use quorate_driver::{
    Freshness, Keyspace, Member, NodeConfig, NodeFailure, RequestOptions, Running, node_id, start,
};
use quorate_kv::{Command, KeyRange, PutRequest, RangeRequest};
use quorate_node::declaration::{DEFAULT_KEYSPACE, Declarations};
use quorate_types::Bytes;
use std::path::Path;
use std::time::Duration;

const TOKEN: &str = "test";

fn configs(dir: &Path, count: usize) -> Vec<NodeConfig> {
    let port = || quorate_processes::free_port().expect("a free port");
    let names: Vec<String> = (1..=count).map(|n| format!("n{n}")).collect();
    let members: Vec<Member> = names
        .iter()
        .map(|name| Member {
            client_urls: vec![format!("http://{name}")],
            ..Member::new(node_id(TOKEN, name), name, &format!("127.0.0.1:{}", port()))
        })
        .collect();
    let config = |member: &Member| NodeConfig {
        name: member.name.clone(),
        cluster_token: TOKEN.to_owned(),
        members: members.clone(),
        data_dir: Some(dir.join(&member.name)),
        listen_peer: Some(member.peer_address().to_owned()),
        ..NodeConfig::default()
    };
    members.iter().map(config).collect()
}

fn default_of(node: &Running) -> Keyspace {
    node.handle().keyspace(DEFAULT_KEYSPACE).expect("always there")
}

async fn put(node: &Running, key: String, value: String) {
    let put =
        PutRequest { key: Bytes::from(key), value: Bytes::from(value), ..PutRequest::default() };
    let response = default_of(node)
        .execute(Command::Put(put), RequestOptions::default())
        .await
        .expect("an outcome");
    response.outcome.expect("not refused");
}

async fn count(node: &Running) -> i64 {
    let view = default_of(node)
        .view(Freshness::Linearizable, RequestOptions::default())
        .await
        .expect("a view");
    let range = KeyRange { key: Bytes::from_static(b"\0"), end: Bytes::from_static(b"\0") };
    view.range(&RangeRequest { range, count_only: true, ..RangeRequest::default() })
        .expect("read")
        .count
}

async fn leader_position(nodes: &[Option<Running>]) -> usize {
    let node = nodes.iter().flatten().next().expect("one runs");
    let mut status = default_of(node).first_shard().status();
    let alive = |id| nodes.iter().flatten().any(|node| node.handle().node_id() == id);
    let known = status.wait_for(|status| status.leader.is_some_and(alive));
    let leader = tokio::time::timeout(Duration::from_secs(10), known)
        .await
        .expect("in time")
        .expect("runs")
        .leader;
    nodes
        .iter()
        .position(|node| node.as_ref().is_some_and(|node| Some(node.handle().node_id()) == leader))
        .expect("the leader runs")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_leader_is_replaced_without_losing_acknowledged_writes() {
    let dir = tempfile::tempdir().expect("a directory");
    let configs = configs(dir.path(), 3);
    let mut nodes: Vec<Option<Running>> =
        configs.iter().map(|config| Some(start(config).expect("starts"))).collect();
    let mut written = 0;
    for round in 0..2 {
        for n in 0..50 {
            let node = nodes[n % 3].as_ref().expect("all run");
            put(node, format!("{round}/{n}"), "v".to_owned()).await;
            written += 1;
        }
        let leader = leader_position(&nodes).await;
        drop(nodes[leader].take());
        let survivor = nodes.iter().flatten().next().expect("two run");
        for n in 50..100 {
            put(survivor, format!("{round}/{n}"), "v".to_owned()).await;
            written += 1;
        }
        assert_eq!(count(survivor).await, written);
        let again = start(&configs[leader]).expect("starts again");
        assert_eq!(count(&again).await, written);
        nodes[leader] = Some(again);
    }
    drop(nodes);
    let nodes: Vec<Running> =
        configs.iter().map(|config| start(config).expect("starts again")).collect();
    for node in &nodes {
        assert_eq!(count(node).await, written);
    }
}

/// The messages of the failure detector must reach the executor that runs it, whatever keyspaces
/// exist.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_failure_detector_gets_messages_of_the_other_member() {
    let dir = tempfile::tempdir().expect("a directory");
    let declared = "[[keyspace]]\nname = \"carts\"\nlevel = \"linearizable\"\n";
    let declarations = Declarations::parse(declared).expect("valid");
    let configs = configs(dir.path(), 2).into_iter();
    let configs = configs.map(|config| NodeConfig { declarations: declarations.clone(), ..config });
    let nodes: Vec<Running> = configs.map(|config| start(&config).expect("starts")).collect();
    let other = nodes[1].handle().node_id();
    let heard = async {
        let mut last = None;
        loop {
            let health = nodes[0].handle().member_health();
            let phi = health.get(&other).map(|health| health.phi_thousandths);
            // The value grows until a message arrives.
            if phi < last {
                return;
            }
            last = phi;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), heard).await.expect("a message arrives");
}

/// The serial number of revoked certificates.
const REVOKED: u64 = 9;

/// Gives every node a certificate for its peer address.
fn with_tls(configs: &mut [NodeConfig], authority: &Authority, serial: u64) {
    for config in configs {
        let wish = CertificateOptions { serial, ..CertificateOptions::default() };
        let mut options = side(Some(authority.issue(&config.name, &wish)), authority);
        options.client_cert_auth = true;
        options.crl = Some(authority.revoke(&[REVOKED]));
        config.peer_tls = Some(options);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_communicate_over_mutual_tls() {
    const LARGE_LEN_BYTES: usize = 1 << 20;
    const LARGE_COUNT: usize = 16;
    let dir = tempfile::tempdir().expect("a directory");
    let mut configs = configs(dir.path(), 3);
    with_tls(&mut configs, &Authority::new(dir.path(), "authority"), 1);
    let mut nodes: Vec<Option<Running>> =
        configs.iter().map(|config| Some(start(config).expect("starts"))).collect();
    let leader = leader_position(&nodes).await;
    let other = nodes[(leader + 1) % 3].as_ref().expect("all run");
    for n in 0..50 {
        put(other, format!("small/{n}"), "v".to_owned()).await;
    }
    // More data than a session or a socket can buffer, so that the tasks of the workers must write
    // a part.
    for n in 0..LARGE_COUNT {
        put(other, format!("large/{n}"), "v".repeat(LARGE_LEN_BYTES)).await;
    }
    for node in nodes.iter().flatten() {
        assert_eq!(count(node).await, 50 + LARGE_COUNT as i64);
    }
    drop(nodes[leader].take());
    let survivor = nodes.iter().flatten().next().expect("two run");
    put(survivor, "after".to_owned(), "v".to_owned()).await;
    let again = start(&configs[leader]).expect("starts again");
    assert_eq!(count(&again).await, 51 + LARGE_COUNT as i64);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_valid_certificate_is_rejected() {
    for (name, serial) in [("other", 1), ("authority", REVOKED)] {
        let dir = tempfile::tempdir().expect("a directory");
        let mut configs = configs(dir.path(), 3);
        let authority = Authority::new(dir.path(), "authority");
        with_tls(&mut configs, &authority, 1);
        let mut nodes: Vec<Option<Running>> =
            configs.iter().map(|config| Some(start(config).expect("starts"))).collect();
        leader_position(&nodes).await;
        drop(nodes.pop());
        let other = Authority::new(dir.path(), "other");
        with_tls(&mut configs[2..], if name == "other" { &other } else { &authority }, serial);
        let outsider = start(&configs[2]).expect("starts");
        let before = default_of(&outsider).first_shard().status().borrow().commit;
        leader_position(&nodes).await;
        for n in 0..20 {
            put(nodes[0].as_ref().expect("runs"), format!("{n}"), "v".to_owned()).await;
        }
        let status = default_of(&outsider).first_shard().status();
        let status = status.borrow();
        assert!(status.leader.is_none() && status.commit == before, "{name}: {status:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_are_within_the_declared_staleness_or_fail() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut configs = configs(dir.path(), 3);
    let text = "[[keyspace]]\nname = \"a\"\nlevel = \"sequential\"\nmax_staleness = '20ms'";
    for config in &mut configs {
        config.declarations = Declarations::parse(text).expect("a declaration");
    }
    let mut nodes: Vec<Running> =
        configs.iter().map(|config| start(config).expect("starts")).collect();
    let young_enough = async |node: &Running, max_wait| {
        let options = RequestOptions { timeout: Some(max_wait), ..RequestOptions::default() };
        let keyspace = crate::served(node, "a");
        let max = keyspace.max_staleness().expect("it was declared");
        keyspace.view(Freshness::Within(max), options).await
    };
    young_enough(&nodes[2], Duration::from_secs(5)).await.expect("there is a leader");
    nodes.drain(..2);
    tokio::time::sleep(Duration::from_millis(30)).await;
    let alone = young_enough(&nodes[0], Duration::from_millis(100)).await;
    assert!(alone.is_err(), "the staleness of its view is unknown");
}

/// Waits until a node has stopped because the other ones have recorded a different data directory
/// of it.
async fn is_refused(node: &Running) {
    let mut failure = node.handle().failure();
    let refused = failure.wait_for(|failure| matches!(failure, Some(NodeFailure::Restart { .. })));
    tokio::time::timeout(Duration::from_secs(60), refused)
        .await
        .expect("in time")
        .expect("it runs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_lost_its_disk_does_not_vote() {
    let dir = tempfile::tempdir().expect("a directory");
    let configs = configs(dir.path(), 3);
    let lose = |at: usize| {
        std::fs::remove_dir_all(dir.path().join(&configs[at].name)).expect("it was there");
    };
    let mut nodes: Vec<Running> =
        configs.iter().map(|config| start(config).expect("starts")).collect();
    put(&nodes[2], "before".to_owned(), "v".to_owned()).await;
    drop(nodes.pop());
    put(&nodes[0], "after".to_owned(), "v".to_owned()).await;
    drop(nodes);

    // The third member lacks a write, and the second one has lost it.
    lose(1);
    let third = start(&configs[2]).expect("starts");
    let second = start(&configs[1]).expect("starts");
    is_refused(&second).await;
    drop((second, third));

    // Two members that have lost everything wait for the one that has the data.
    lose(1);
    lose(2);
    let empty = [1, 2].map(|at| start(&configs[at]).expect("starts"));
    let first = start(&configs[0]).expect("starts");
    for node in &empty {
        is_refused(node).await;
        assert_eq!(default_of(node).first_shard().status().borrow().commit.0, 0);
    }
    assert_eq!(default_of(&first).local_view().revision().0, 3, "the writes are still there");
}
