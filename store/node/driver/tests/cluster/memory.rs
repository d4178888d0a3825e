//! Nodes with unequal memory.

use super::redis::send_request;
use super::{configs, default_of};
use quorate_driver::{
    FullReplica, NodeConfig, OpenError, RequestOptions, Running, StartError, start,
};
use quorate_membership::MemberCommand;
use quorate_node::declaration::{DEFAULT_KEYSPACE, Declarations, REDIS_KEYSPACE};
use quorate_redis_data::{Command, MemoryMeter, ProcessMemory, ResourceLimit};
use quorate_resp::Reply;
use quorate_types::{Bytes, Rng};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A process that always has 100 kB.
#[derive(Debug)]
struct Meter {
    max: AtomicU64,
}

const USED: u64 = 100_000;
const AMPLE: u64 = 1 << 30;

impl MemoryMeter for Meter {
    fn measure(&self) -> Option<ProcessMemory> {
        Some(ProcessMemory { max: self.max.load(Ordering::Relaxed), used: USED })
    }

    // At this scale, the margins of a leader's own check would refuse every write.
    fn room_bytes(&self, _: bool) -> Option<u64> {
        Some(AMPLE)
    }
}

fn metered(dir: &Path, count: usize, declarations: &Declarations) -> Vec<(NodeConfig, Arc<Meter>)> {
    let with_meter = |config| {
        let meter = Arc::new(Meter { max: AMPLE.into() });
        let declarations = declarations.clone();
        (NodeConfig { declarations, memory_meter: Some(meter.clone()), ..config }, meter)
    };
    configs(dir, count).into_iter().map(with_meter).collect()
}

/// Sets a key to 1 kB of random letters. Tries again until the keyspace has a leader.
async fn set(node: &Running, key: usize) {
    let mut rng = Rng::new(key as u64);
    let value: String =
        (0..1_000).map(|_| char::from(b'a' + (rng.next_u64() % 26) as u8)).collect();
    let line = format!("SET {key} {value}");
    until("a write succeeds", async || send_request(node, &[&line]).await == Ok(vec![Reply::OK]))
        .await;
}

async fn until(what: &str, mut is_true: impl AsyncFnMut() -> bool) {
    let polling = async {
        while !is_true().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), polling).await.expect(what);
}

/// Rows are written a moment after their keys, and at first only to memory. Until they are in a
/// file, a start gets the keys from the log.
async fn persist_rows(node: &Running) {
    let keyspace = crate::served(node, REDIS_KEYSPACE);
    until("the tables have the keys", async || keyspace.tables_len_bytes() > 10_000).await;
    node.handle().defragment().await.expect("the rows are written to a file");
}

fn full_replica(node: &Running) -> Option<FullReplica> {
    let arguments = ["SET", "k", "v"].map(|text| Bytes::from_static(text.as_bytes()));
    let command = Command::parse(arguments.to_vec(), 0).expect("a command");
    crate::served(node, REDIS_KEYSPACE).full_replica_for(&command)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_small_node_pauses_and_two_stop_the_growth() {
    let dir = tempfile::tempdir().expect("a directory");
    let all = metered(dir.path(), 3, &Declarations::default().with_redis().expect("there is room"));
    let nodes: Vec<Running> =
        all.iter().map(|(config, _)| start(config).expect("starts")).collect();
    let limit = |node: usize, max| all[node].1.max.store(max, Ordering::Relaxed);
    let large = &nodes[2];

    limit(0, USED / 2);
    let mut keys = 0;
    until("the small node pauses", async || {
        keys += 1;
        set(large, keys).await;
        nodes[0].handle().is_paused()
    })
    .await;
    set(large, 0).await;
    until("the shard may grow", async || full_replica(large).is_none()).await;

    limit(1, USED / 2);
    let lacks_memory = |full: FullReplica| full.lacks == ResourceLimit::Memory;
    until("the shard may not grow", async || full_replica(large).is_some_and(lacks_memory)).await;
    assert_eq!(
        crate::served(large, DEFAULT_KEYSPACE).full_replica(),
        None,
        "etcd keys are on disk"
    );

    limit(0, AMPLE);
    limit(1, AMPLE);
    set(&nodes[0], 0).await;
    until("the shard may grow again", async || full_replica(large).is_none()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_data_does_not_fit_keeps_its_files() {
    for level in ["linearizable", "causal"] {
        let dir = tempfile::tempdir().expect("a directory");
        let text = format!("[[keyspace]]\nname = 'redis'\nlevel = '{level}'\ndata = 'redis'");
        let declarations = Declarations::parse(&text).expect("a declaration");
        let (config, meter) = metered(dir.path(), 1, &declarations).remove(0);
        let node = start(&config).expect("starts");
        for key in 0..50 {
            set(&node, key).await;
        }
        persist_rows(&node).await;
        drop(node);

        meter.max.store(USED / 2, Ordering::Relaxed);
        let small = NodeConfig { available_memory_bytes: Some(USED), ..config.clone() };
        let refusal = start(&small).err();
        assert!(
            matches!(refusal, Some(StartError::Open(OpenError::NoMemory { .. }))),
            "{level}: {refusal:?}"
        );

        let progress = config.load_progress.clone();
        assert_eq!((progress.counts().loaded_shards, progress.counts().shards), (0, 1), "{level}");

        let node = start(&NodeConfig { available_memory_bytes: Some(2 * USED), ..config });
        let node = node.expect("starts");
        let counts = progress.counts();
        assert_eq!((counts.loaded_shards, counts.loaded_bytes), (1, counts.total_bytes));
        assert!(counts.total_bytes > 10_000, "{level}: {counts:?}");
        let has_key =
            async || send_request(&node, &["EXISTS 1"]).await == Ok(vec![Reply::Integer(1)]);
        until("the key is back", has_key).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_moves_to_a_node_only_when_it_fits() {
    let dir = tempfile::tempdir().expect("a directory");
    let text = "[[keyspace]]\nname = 'redis'\nlevel = 'linearizable'\ndata = 'redis'\nreplicas = 3";
    let all = metered(dir.path(), 4, &Declarations::parse(text).expect("a declaration"));
    let nodes: Vec<Running> =
        all.iter().map(|(config, _)| start(config).expect("starts")).collect();
    let grow = async || send_request(&nodes[0], &["SETRANGE large 2000000 x"]).await.is_ok();
    until("the shard has data", grow).await;

    let list = |node: &Running| default_of(node).local_view().members().clone();
    let is_known = |node| list(node).usage.values().any(|usage| usage.len_bytes > 2_000_000);
    until("all nodes know its size", async || nodes.iter().all(is_known)).await;
    let shard = crate::served(&nodes[0], REDIS_KEYSPACE).id();
    let holders = list(&nodes[0]).placement(shard).expect("it is placed").nodes.clone();
    let position = nodes.iter().position(|node| !holders.contains(&node.handle().node_id()));
    let position = position.expect("one node has no replica");
    let small = &nodes[position];
    let me = small.handle().node_id();
    let limit = |max| all[position].1.max.store(max, Ordering::Relaxed);
    let keyspace = crate::served(small, REDIS_KEYSPACE);
    let status = || keyspace.first_shard().status().borrow().clone();

    limit(1_000_000);
    until("the node knows that the shard would not fit", async || status().refuses_copy).await;

    // It must take the place of a member that is removed.
    let id = *holders.first().expect("there are three");
    let is_learner = async || {
        let remove = quorate_kv::Command::Members(MemberCommand::Remove { id });
        drop(default_of(small).execute(remove, RequestOptions::default()).await);
        status().members.learners().contains(&me)
    };
    until("the leader begins the move", is_learner).await;
    for key in 0..20 {
        set(small, key).await;
    }
    assert!(status().refuses_copy && !status().members.is_voter(me));
    assert!(keyspace.redis_usage().all(|usage| usage.len_bytes < 10_000), "it has got no data");

    limit(AMPLE);
    until("the shard has moved", async || status().members.is_voter(me)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_others_do_not_expect_a_node_back_whose_data_does_not_fit() {
    let dir = tempfile::tempdir().expect("a directory");
    let all = metered(dir.path(), 2, &Declarations::default().with_redis().expect("there is room"));
    let [other, node] = [0, 1].map(|at| start(&all[at].0).expect("starts"));
    for key in 0..50 {
        set(&node, key).await;
    }
    persist_rows(&node).await;
    node.shut_down().await;
    let is_expected = || !other.handle().member_shutdowns().is_empty();
    until("the shutdown is known", async || is_expected()).await;

    let (config, meter) = &all[1];
    meter.max.store(USED / 2, Ordering::Relaxed);
    assert!(start(&NodeConfig { available_memory_bytes: Some(USED), ..config.clone() }).is_err());
    until("the failed start is known", async || !is_expected()).await;
}
