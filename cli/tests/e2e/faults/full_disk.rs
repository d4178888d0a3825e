//! A disk that is almost full, and one that is full under the log or under the tables.

use crate::harness::cluster::{Cluster, launcher, redis_as_root};
use crate::harness::history::{History, RECORDED};
use crate::harness::process::{TIMEOUT, wait_until, without_login};
use crate::harness::web::Web;
use quorate_client::pb::RangeRequest;
use quorate_client::{Client, Keys};
use quorate_processes::SmallDisk;
use quorate_redis_oracle::Connection;
use quorate_resp::Protocol;
use std::fs;
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::time::{Duration, Instant};

/// The size of the disk. A removable file takes some of it.
const DISK_LEN_MIB: usize = 160;
const BALLAST_LEN_MIB: usize = 128;
const VALUE_LEN_BYTES: usize = 200_000;
/// Together larger than one delete may be while the disk is low.
const LARGE_KEYS: usize = 25;
/// More writes than fit on the disk, even where each is stored several times.
const MAX_WRITES: usize = 2 * (DISK_LEN_MIB << 20) / VALUE_LEN_BYTES;
/// Short, because the last writes may get no response.
const FILL_TIMEOUT: Duration = Duration::from_secs(3);

/// Starts a node with only one subdirectory of its data on a small disk. It takes writes until that
/// is full. Returns `None` if the test is skipped.
fn start_with_small(subdir: &str) -> Option<Cluster> {
    if !SmallDisk::is_possible_or_skip() {
        return None;
    }
    // A node whose log has failed cannot confirm a password.
    let mut cluster = Cluster::prepare(
        &launcher().without_logins().nodes(1).small_disks((DISK_LEN_MIB as u64) << 20),
    );
    let node = &mut cluster[0];
    node.disk().occupy((BALLAST_LEN_MIB as u64) << 20);
    node.data = node.disk().path().with_file_name("large-disk");
    // The first run creates the subdirectory.
    node.flag("--disk-reserve-bytes", "0").start();
    move_to_small_disk(&mut cluster, 0, subdir);
    Some(cluster)
}

/// Restarts a node with one subdirectory of its data on its small disk.
fn move_to_small_disk(cluster: &mut Cluster, at: usize, subdir: &str) {
    let node = &mut cluster[at];
    assert!(node.terminate().success());
    let original = node.data.join(subdir);
    let moved = node.disk().path().join(subdir);
    assert!(Command::new("cp").arg("-a").arg(&original).arg(&moved).status().unwrap().success());
    fs::remove_dir_all(&original).unwrap();
    std::os::unix::fs::symlink(&moved, &original).unwrap();
    node.start();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_adds_no_data_is_done_on_a_disk_that_is_almost_full() {
    let Some(mut cluster) = start_with_small("log") else { return };
    let writer = cluster.client(&[0], TIMEOUT);
    writer.put("key", "value").await.unwrap();
    for number in 0..LARGE_KEYS {
        writer.put(format!("large/{number}"), "x".repeat(VALUE_LEN_BYTES)).await.unwrap();
    }
    drop(writer);
    assert!(cluster[0].terminate().success());

    cluster[0].flags = vec![format!("--disk-reserve-bytes={}", DISK_LEN_MIB << 19)];
    cluster[0].start();
    let client = cluster.client(&[0], TIMEOUT);
    let refused = client.put("other", "value").await.unwrap_err().to_string();
    assert!(refused.contains("database space exceeded"), "{refused}");
    assert_eq!(client.delete("key").await.unwrap().deleted, 1);
    let refused = client.delete(Keys::prefix("large/")).await.unwrap_err().to_string();
    assert!(refused.contains("delete at most"), "{refused}");
    assert_eq!(client.delete("large/0").await.unwrap().deleted, 1);
    let mut redis = redis_as_root(cluster[0].addresses.redis_socket());
    let mut send_request = |line: &str| {
        redis.send_request(&line.split(' ').map(|word| word.to_owned().into()).collect::<Vec<_>>())
    };
    assert!(send_request("SET key value").is_error() && !send_request("DEL key").is_error());

    cluster[0].disk().make_space();
    let end = Instant::now() + TIMEOUT;
    while client.put("other", "value").await.is_err() {
        assert!(Instant::now() < end, "there is free space again");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(!send_request("SET key value").is_error());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_minority_pauses_and_resumes_when_it_is_needed() {
    let mut cluster = Cluster::start(&launcher().without_logins().nodes(3));
    assert!(cluster[2].terminate().success());
    cluster[2].flag("--disk-reserve-bytes", (1_u64 << 60).to_string()).start();
    let send = |cluster: &Cluster, at: usize, line: &str| {
        let mut redis = Connection::open(cluster[at].addresses.redis_socket(), Protocol::Resp2);
        let words: Vec<_> = line.split(' ').map(|word| word.to_owned().into()).collect();
        format!("{:?}", redis.send_request(&words))
    };

    // It serves until it has to store more than its allowance.
    wait_until("the full node serves", || send(&cluster, 2, "DEL key").contains("Integer"));
    for _ in 0..2 {
        let value = "x".repeat(700_000);
        wait_until("a shard grows", || {
            send(&cluster, 0, &format!("SET large {value}")).contains("OK")
        });
    }
    wait_until("the full node pauses", || send(&cluster, 2, "DEL key").contains("another node"));

    cluster.client(&[0], TIMEOUT).put("key", "value").await.unwrap();
    wait_until("a shard grows", || send(&cluster, 1, "SET key value").contains("OK"));

    // Its shards continue without the full node, too.
    let create = ["keyspace", "create", "new", "--data", "redis", "--replicas", "3", "--endpoints"];
    let created = without_login().args(create).arg(cluster.endpoint(0)).output().unwrap();
    assert!(created.status.success(), "{created:?}");

    cluster[1].kill();
    wait_until("growth is refused", || send(&cluster, 0, "SET key other").contains("on n3"));
    let refused = send(&cluster, 0, "EVAL return(redis.call('SET','key','other')) 0");
    assert!(refused.contains("on n3"), "{refused}");
    let refused = cluster.client(&[0], TIMEOUT).put("key", "other").await.unwrap_err().to_string();
    assert!(refused.contains("space exceeded: free disk space on n3"), "{refused}");
    assert_eq!(cluster.client(&[0], TIMEOUT).delete("key").await.unwrap().deleted, 1);
}

#[test]
fn the_start_of_a_service_ends_when_its_node_pauses() {
    if !SmallDisk::is_possible_or_skip() {
        return;
    }
    let sizes = ["--disk-reserve-bytes", "33554432", "--segment-bytes", "1048576"];
    let mut cluster =
        Cluster::start(&launcher().without_logins().nodes(3).small_disks(64 << 20).flags(&sizes));
    let node = &mut cluster[2];
    assert!(node.terminate().success());
    // With so little space, it pauses at once.
    node.disk().occupy(50 << 20);

    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    node.wrap(Command::new("env").arg(format!("NOTIFY_SOCKET={}", path.display())));
    node.spawn();

    let mut received = [0; 64];
    while !received.starts_with(b"READY=1") {
        socket.recv(&mut received).expect("the start ends");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_cannot_start_on_a_full_disk_waits_for_space() {
    if !SmallDisk::is_possible_or_skip() {
        return;
    }
    let sizes = ["--disk-reserve-bytes", "8388608", "--segment-bytes", "16777216"];
    let mut cluster =
        Cluster::prepare(&launcher().without_logins().nodes(1).small_disks(64 << 20).flags(&sizes));
    start_without_space(&mut cluster, 1);
    cluster.client(&[0], TIMEOUT).put("key", "value").await.unwrap();

    // It must create the tables of a keyspace. The disk is too small for a ballast.
    cluster[0].kill();
    fs::remove_dir_all(cluster[0].data.join("tables/256")).unwrap();
    start_without_space(&mut cluster, 2);
    assert_eq!(cluster.client(&[0], TIMEOUT).delete("key").await.unwrap().deleted, 1);
}

/// Starts the only node on a full disk, for the `nth` time. Frees the disk once the node says that
/// it waits.
fn start_without_space(cluster: &mut Cluster, nth: usize) {
    cluster[0].disk().fill();
    cluster[0].spawn();
    wait_until("it waits", || cluster[0].log().matches("starts by itself").count() == nth);

    let status =
        without_login().args(["status", "--endpoints", cluster.endpoint(0)]).output().unwrap();
    assert!(format!("{status:?}").contains("its disk is full"), "{status:?}");
    cluster[0].disk().make_space();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_full_disk_under_the_log_stops_writes_and_loses_nothing() {
    let Some(mut cluster) = start_with_small("log") else { return };
    let history = History::new();
    let error = write_until_it_fails(&cluster.client(&[0], FILL_TIMEOUT), &history).await;
    assert!(error.contains("is full, or its disk failed"), "{error}");
    // Reads that need no quorum still work, and the problem is reported to the operator.
    let request = RangeRequest {
        key: format!("{RECORDED}000000").into(),
        serializable: true,
        ..Default::default()
    };
    assert_eq!(cluster.client(&[0], TIMEOUT).range(request).await.unwrap().count, 1);
    let status =
        without_login().args(["status", "--endpoints", cluster.endpoint(0)]).output().unwrap();
    assert_eq!(status.status.code(), Some(1), "{status:?}");
    let failure = String::from_utf8(status.stdout).unwrap();
    assert!(failure.contains("has stopped serving requests"), "{failure}");
    assert!(failure.contains("no space is left on the disk"), "{failure}");
    cluster[0].kill();
    check_after_freeing_space(&mut cluster, &history).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_full_disk_under_the_tables_ends_the_node_and_loses_nothing() {
    let Some(mut cluster) = start_with_small("tables") else { return };
    let history = History::new();
    write_until_it_fails(&cluster.client(&[0], FILL_TIMEOUT), &history).await;
    assert_eq!(cluster[0].wait().code(), Some(1));
    let said = cluster[0].log();
    let last = said.lines().last().unwrap();
    assert_eq!(last, "quorate: n1: keyspace default had to stop on this node: the disk is full");
    check_after_freeing_space(&mut cluster, &history).await;
}

#[test]
#[ignore = "slow"]
fn a_node_whose_log_has_failed_trusts_no_password() {
    if !SmallDisk::is_possible_or_skip() {
        return;
    }
    let sizes = ["--disk-reserve-bytes", "0", "--segment-bytes", "1048576"];
    let mut cluster = Cluster::prepare(&launcher().nodes(3).small_disks(64 << 20).flags(&sizes));
    for (at, node) in cluster.iter_mut().enumerate() {
        node.data = node.disk().path().with_file_name(format!("large-disk-{at}"));
    }
    cluster.start_all();
    move_to_small_disk(&mut cluster, 2, "log");
    let writer = Web::as_root(cluster.endpoint(0));
    let failing = Web::as_root(cluster.endpoint(2));
    wait_until("it shows its audit log", || failing.send("GET /v1/audit", "").status == 200);

    let put = format!(r#"{{"key": "a2V5", "value": "{}"}}"#, "AAAA".repeat(VALUE_LEN_BYTES));
    wait_until("its log has failed", || {
        cluster[2].disk().fill();
        writer.send("POST /v3/kv/put", &put);
        cluster[2].log().contains("the log of this node has stopped")
    });
    wait_until("the others continue", || writer.send("POST /v3/kv/put", &put).status == 200);

    let refused = failing.send("GET /v1/audit", "");
    assert!(refused.status == 503 && refused.body.contains("use another node"), "{refused:?}");
    let read = failing.send("POST /v3/kv/range", r#"{"key": "a2V5", "serializable": true}"#);
    assert_eq!(read.status, 503);
    assert_eq!(failing.send("GET /v1/status", "").status, 200);
}

/// Checks that all acknowledged writes are there, and that the node accepts writes again.
async fn check_after_freeing_space(cluster: &mut Cluster, history: &History) {
    cluster[0].disk().make_space();
    cluster[0].start();
    history.read_all(&cluster.client(&[0], TIMEOUT), "final reads").await;
    history.judge();
    cluster.client(&[0], TIMEOUT).put("after", "x").await.unwrap();
}

/// Writes until two writes in a row fail, and returns the second error: the first write was in
/// flight when the disk filled up.
async fn write_until_it_fails(client: &Client, history: &History) -> String {
    let mut caller = history.caller("writer", client.clone());
    let mut has_failed = false;
    for number in 0..MAX_WRITES {
        let key = format!("{RECORDED}{number:06}");
        let mut value = format!("{number:06}").repeat(VALUE_LEN_BYTES / 6 + 1);
        value.truncate(VALUE_LEN_BYTES);
        match caller.put(&key, &value).await {
            Err(error) if has_failed => return error.to_string(),
            response => has_failed = response.is_err(),
        }
    }
    panic!("{MAX_WRITES} values of {VALUE_LEN_BYTES} bytes fit on {DISK_LEN_MIB} MiB");
}
