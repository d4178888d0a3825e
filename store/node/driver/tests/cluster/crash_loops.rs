//! Nodes with an injected bug die at one log entry, name it, and get past it as
//! `docs/operating/crash-loops.md` describes.
//!
//! A node records nothing as it dies, so a panic here is the same as a kill for lack of memory.

use super::configs;
use quorate_driver::{
    EntryId, Keyspace, NodeConfig, OpenError, RedisOptions, RequestOptions, Running, StartError,
    start,
};
use quorate_kv::{By, Command as KvCommand, Envelope, KeyRange, PutRequest, RangeRequest};
use quorate_node::declaration::{Data, Declarations};
use quorate_redis_data::{Command, Request};
use quorate_types::{Bytes, RequestFailure};
use std::path::Path;
use std::time::{Duration, Instant};

const POISON: &str = "poison";
const TIMEOUT: Duration = Duration::from_secs(120);
const KEYS: &str = "level = \"linearizable\"";
const REDIS: &str = "level = \"linearizable\"\ndata = \"redis\"";

/// Three nodes with the keyspace `a`. The nodes in `buggy` die at entries with the key [`POISON`].
fn cluster(dir: &Path, declared: &str, buggy: &[usize]) -> Vec<NodeConfig> {
    let mut configs = configs(dir, 3);
    for (at, config) in configs.iter_mut().enumerate() {
        config.declarations =
            Declarations::parse(&format!("[[keyspace]]\nname = \"a\"\n{declared}")).expect("valid");
        config.crash_loop.injected_bug = buggy.contains(&at).then(|| POISON.into());
    }
    configs
}

fn start_all(configs: &[NodeConfig]) -> Vec<Running> {
    configs.iter().map(|config| start(config).expect("starts")).collect()
}

fn keyspace(node: &Running) -> Keyspace {
    crate::served(node, "a")
}

async fn write(keyspace: &Keyspace, key: &'static str) -> Result<(), RequestFailure> {
    if keyspace.data() == Data::Keys {
        let put = KvCommand::Put(PutRequest { key: key.into(), ..PutRequest::default() });
        let by = Some(By::User { name: "ann".to_owned(), auth_revision: 0 });
        return keyspace
            .execute(Envelope { by, ..put.into() }, RequestOptions::default())
            .await
            .map(drop);
    }
    let set = Command::parse(["SET", key, "1"].map(Bytes::from).to_vec(), 0).expect("a command");
    keyspace.execute_redis(Request::Commands(vec![set]), RedisOptions::default()).await.map(drop)
}

/// How many keys this node's own replicas have.
fn count(node: &Running) -> usize {
    let keyspace = keyspace(node);
    if keyspace.data() == Data::Redis {
        return keyspace.database_sizes().iter().map(|size| size.keys).sum();
    }
    let request = RangeRequest { range: KeyRange::prefix(b""), ..RangeRequest::default() };
    keyspace.local_view().range(&request).expect("readable").kvs.len()
}

async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let begun_at = Instant::now();
    while !condition().await {
        assert!(begun_at.elapsed() < TIMEOUT, "{what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Writes the key through each node, and waits until each node has `keys` keys.
async fn works(nodes: &[Running], key: &'static str, keys: usize) {
    for node in nodes {
        until("a write", async || write(&keyspace(node), key).await.is_ok()).await;
    }
    until("equal replicas", async || nodes.iter().all(|node| count(node) == keys)).await;
}

/// Sends the poison through the first node, and restarts nodes that die until one names the entry.
/// Returns the report.
async fn crash(configs: &[NodeConfig], nodes: &mut Vec<Running>) -> (String, EntryId) {
    let first = keyspace(&nodes[0]);
    let mut report = None;
    let sending = tokio::spawn(async move {
        // Only one entry may contain it.
        while write(&first, POISON).await.is_err_and(|failure| !failure.may_be_done()) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    until("a report", async || {
        // A node names the entry when it opens the keyspace. That is after its start if it must
        // first replay the catalog.
        report = nodes.iter().find_map(|node| node.crash_reports().pop());
        let failed = nodes.iter().position(|node| node.handle().failure().borrow().is_some());
        if let Some(at) = failed.filter(|_| report.is_none()) {
            sending.abort();
            drop(nodes.remove(at));
            nodes.insert(at, start(&configs[at]).expect("starts"));
        }
        report.is_some()
    })
    .await;
    let report = report.expect("it was awaited");
    let id =
        report.split("--skip-entry ").nth(1).and_then(|rest| rest.split(',').next()?.parse().ok());
    assert!(report.contains("keyspace a") && report.contains("keys ['poison']"), "{report}");
    (report, id.expect("the report names the entry"))
}

fn with_skip(configs: &[NodeConfig], id: EntryId) -> Vec<NodeConfig> {
    let mut configs = configs.to_vec();
    configs.iter_mut().for_each(|config| config.crash_loop.skipped.push(id));
    configs
}

async fn all_skip(declared: &str, sender: &str) {
    let dir = tempfile::tempdir().expect("a directory");
    let configs = cluster(dir.path(), declared, &[0, 1, 2]);
    let mut nodes = start_all(&configs);
    works(&nodes, "before", 1).await;
    let (report, id) = crash(&configs, &mut nodes).await;
    assert!(report.contains(sender), "{report}");
    drop(nodes);
    works(&start_all(&with_skip(&configs, id)), "after", 2).await;
    // The nodes remember the entry, with and without the option.
    works(&start_all(&configs), "later", 3).await;
    let nodes = start_all(&with_skip(&configs, id));
    works(&nodes, "last", 4).await;
    assert!(nodes.iter().all(|node| node.crash_reports().is_empty()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_skip_an_etcd_request() {
    all_skip(KEYS, "sent by user 'ann' through node n1;").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_skip_redis_writes_in_one_shard() {
    all_skip(&format!("{REDIS}\nshards = 2"), "the leader;").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_node_fetches_a_snapshot_with_an_entry_that_only_others_can_apply() {
    for declared in [KEYS, REDIS] {
        let dir = tempfile::tempdir().expect("a directory");
        let mut configs = cluster(dir.path(), declared, &[2]);
        let mut nodes = start_all(&configs);
        works(&nodes, "before", 1).await;
        let (_, id) = crash(&configs, &mut nodes).await;
        drop(nodes.pop());
        works(&nodes, "meanwhile", 3).await;
        configs[2].crash_loop.fetched.push(id);
        nodes.push(start(&configs[2]).expect("starts"));
        until("a snapshot with the entry", async || {
            if nodes[2].handle().failure().borrow().is_some() {
                // The first snapshot was older than the entry.
                drop(nodes.pop());
                nodes.push(start(&configs[2]).expect("starts"));
            }
            count(&nodes[2]) == 3
        })
        .await;
        works(&nodes, "after", 4).await;
        drop(nodes);
        let refused = start(&with_skip(&configs, id)[2]).err();
        assert!(
            matches!(refused, Some(StartError::Open(OpenError::EntryApplied { .. }))),
            "{refused:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn replicas_without_a_leader_skip_an_update() {
    skip_update("level = \"causal\"\ndata = \"redis\"").await;
    skip_update("level = \"eventual\"\ndata = \"redis\"\nreplicas = 3\nshards = 2").await;
}

async fn skip_update(declared: &str) {
    let dir = tempfile::tempdir().expect("a directory");
    let configs = cluster(dir.path(), declared, &[1, 2]);
    let mut nodes = start_all(&configs);
    works(&nodes, "before", 1).await;
    let (report, id) = crash(&configs, &mut nodes).await;
    assert!(report.contains("sent through node n1;"), "{report}");
    drop(nodes);
    let configs = with_skip(&configs, id);
    let mut nodes = start_all(&configs[1..]);
    works(&nodes, "after", 2).await;
    // The writer takes part only if its tables do not contain the update yet.
    match start(&configs[0]) {
        Ok(node) => nodes.push(node),
        Err(error) => {
            assert!(matches!(error, StartError::Open(OpenError::EntryApplied { .. })), "{error}");
        }
    }
    works(&nodes, "later", 3).await;
}
