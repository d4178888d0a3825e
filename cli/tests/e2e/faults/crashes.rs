//! Kills processes while clients work: no acknowledged write is lost, and the cluster stays
//! available.

use crate::harness::cluster::{Cluster, NODES, launcher, others};
use crate::harness::load::Load;
use crate::harness::process::TIMEOUT;
use quorate_client::WatchOptions;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// How long the load runs before something happens to it.
const BEFORE: Duration = Duration::from_millis(300);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn leaders_are_killed_and_nothing_acknowledged_is_lost() {
    const KILLS: usize = 3;
    let mut cluster = Cluster::start(&launcher());
    let load = Load::start(&cluster, &[0, 1, 2]);
    for _ in 0..KILLS {
        sleep(BEFORE).await;
        let leader = cluster.leader().await;
        load.history().fault("kill", leader);
        cluster[leader].kill();
        load.more_writes().await;
        load.history().fault("restart", leader);
        cluster.start_all();
        load.more_reads(leader).await;
    }
    let history = load.stop().await;
    history.check(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_are_killed_at_once_and_nothing_acknowledged_is_lost() {
    const KILLS: usize = 2;
    let mut cluster = Cluster::start(&launcher());
    let load = Load::start(&cluster, &[0, 1, 2]);
    for _ in 0..KILLS {
        sleep(BEFORE).await;
        load.more_writes().await;
        cluster.kill_all();
        cluster.start_all();
        load.more_writes().await;
    }
    let history = load.stop().await;
    history.check(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn writes_go_on_soon_after_the_leader_is_killed() {
    const ROUNDS: usize = 7;
    /// Generous, because the machine may be busy. The usual value is printed, and is in the
    /// documentation.
    const MAX_GAP: Duration = Duration::from_secs(5);
    let mut cluster = Cluster::start(&launcher());
    let mut gaps = Vec::new();
    for _ in 0..ROUNDS {
        let leader = cluster.leader().await;
        gaps.push(gap_around_kill(&mut cluster, leader).await);
        cluster.start_all();
        cluster.settled().await;
    }
    println!(
        "the longest time between two acknowledged writes when the leader was killed: {gaps:?}"
    );
    gaps.sort();
    println!("median: {:?}", gaps[ROUNDS / 2]);
    assert!(gaps[ROUNDS - 1] < MAX_GAP);
}

/// One client writes to the survivors, one write after another, while the leader is killed.
async fn gap_around_kill(cluster: &mut Cluster, leader: usize) -> Duration {
    const AFTER: Duration = Duration::from_millis(1000);
    let client = cluster.client(&others(leader), Duration::from_secs(5));
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = Arc::clone(&stop);
    let writer = tokio::spawn(async move {
        let mut done_at = vec![Instant::now()];
        while !stopped.load(Ordering::SeqCst) {
            if client.put("outage", "x").await.is_ok() {
                done_at.push(Instant::now());
            }
        }
        // A pause counts even if no write ends it.
        done_at.push(Instant::now());
        done_at
    });
    sleep(BEFORE).await;
    let killed_at = Instant::now();
    cluster[leader].kill();
    sleep(AFTER).await;
    // A busy machine may need longer until one of the survivors leads.
    let _ = cluster.leader().await;
    sleep(BEFORE).await;
    stop.store(true, Ordering::SeqCst);
    let done_at = writer.await.unwrap();
    assert!(done_at.len() > NODES, "the writer was at work");
    // A committed write may be acknowledged a moment after the kill, so the longest pause after the
    // kill counts.
    let around = done_at.windows(2).filter(|pair| pair[1] >= killed_at);
    around.map(|pair| pair[1] - pair[0]).max().expect("writes go on after the kill")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_outlasts_its_token_and_its_node() {
    const TOKEN_TTL_S: u64 = 2;
    let ttl = format!("{TOKEN_TTL_S}s");
    let mut cluster = Cluster::start(&launcher().nodes(1).flags(&["--auth-token-ttl", &ttl]));
    cluster.run("kv put color red");
    let options = WatchOptions { start_revision: 1, ..WatchOptions::default() };
    let mut watcher = cluster.client(&[0], Duration::from_secs(1)).watch("color", options);
    assert_eq!(watcher.next().await.unwrap().events.len(), 1);

    // The token expires, so the watch must log in again after the restart.
    sleep(Duration::from_secs(TOKEN_TTL_S + 1)).await;
    cluster[0].kill();
    let watching = tokio::spawn(async move { watcher.next().await });
    cluster[0].start();
    cluster.run("kv put color green");

    let update = timeout(TIMEOUT, watching).await.unwrap().unwrap().unwrap();
    assert_eq!(update.events[0].kv.as_ref().unwrap().value, "green");
}
