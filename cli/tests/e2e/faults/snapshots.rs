//! A follower that was down for so long that the entries it missed are no longer in memory.

use crate::harness::cluster::{Cluster, NODES, others, steady};
use quorate_client::pb::RangeRequest;
use quorate_client::{Client, Keys};
use std::time::Duration;
use tokio::task::JoinSet;

const VALUE_LEN_BYTES: usize = 100_000;
/// In all 20 MB: much more than memory keeps for followers, with [`SMALL_SEGMENTS`].
const VALUES: usize = 200;
const SMALL_SEGMENTS: [&str; 2] = ["--segment-bytes", "2097152"];
/// Number of concurrent writes.
const WRITERS: usize = 8;
const PAGE_LEN: i64 = 100;
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// What a leader logs when it has sent a whole snapshot.
const SNAPSHOT_SENT: &str = "sent the last chunk of a snapshot";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_follower_that_is_far_behind_gets_the_log_from_disk() {
    assert!(!catches_up_by_snapshot(&SMALL_SEGMENTS).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_follower_that_is_beyond_the_limit_of_the_log_gets_a_snapshot() {
    assert!(
        catches_up_by_snapshot(&[&SMALL_SEGMENTS[..], &["--log-retention-bytes", "0"]].concat())
            .await
    );
}

/// Lets a follower miss writes and catch up. Returns whether it got a snapshot.
async fn catches_up_by_snapshot(arguments: &[&str]) -> bool {
    let mut cluster = Cluster::start(&steady().flags(arguments));
    let leader = cluster.leader().await;
    let away = others(leader)[0];
    let client = cluster.client(&others(away), CALL_TIMEOUT);
    client.put("data/before", value("data/before")).await.unwrap();
    cluster[away].kill();
    write_all(&client).await;
    cluster.start_all();
    let accounts = cluster.settled().await;
    assert!(accounts.iter().all(|account| account.keys == VALUES as u64 + 1), "{accounts:#?}");
    let revisions: Vec<i64> =
        accounts.iter().map(|account| account.history.as_ref().unwrap().revision).collect();
    assert_eq!(revisions, [revisions[0]; NODES]);
    let logs: String = (0..NODES).map(|at| cluster[at].log()).collect();
    check_all(&cluster, away).await;

    // It has the data on its own disk, and takes part again.
    cluster[away].kill();
    cluster.start_all();
    cluster.client(&[away], CALL_TIMEOUT).put("data/after", value("data/after")).await.unwrap();
    cluster.settled().await;
    check_all(&cluster, away).await;
    logs.contains(SNAPSHOT_SENT)
}

async fn write_all(client: &Client) {
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let client = client.clone();
        writers.spawn(async move {
            for number in (writer..VALUES).step_by(WRITERS) {
                let key = format!("data/{number:06}");
                client.put(key.clone(), value(&key)).await.unwrap();
            }
        });
    }
    while let Some(writer) = writers.join_next().await {
        writer.unwrap();
    }
}

/// Reads everything from the node's own tables.
async fn check_all(cluster: &Cluster, at: usize) {
    let client = cluster.client(&[at], CALL_TIMEOUT);
    let Keys { key: mut first, range_end } = Keys::prefix("data/");
    loop {
        let request = RangeRequest {
            key: first,
            range_end: range_end.clone(),
            limit: PAGE_LEN,
            serializable: true,
            ..Default::default()
        };
        let page = client.range(request).await.unwrap();
        for kv in &page.kvs {
            assert!(
                kv.value == value(std::str::from_utf8(&kv.key).unwrap()),
                "{:?} is damaged",
                kv.key
            );
        }
        let Some(last) = page.kvs.last().filter(|_| page.more) else { return };
        first = [&last.key[..], &[0]].concat().into();
    }
}

/// The value that belongs to a key.
fn value(key: &str) -> String {
    let mut value = key.repeat(VALUE_LEN_BYTES / key.len() + 1);
    value.truncate(VALUE_LEN_BYTES);
    value
}
