//! Each option of the launcher takes effect. These tests are also the shortest examples.

use crate::harness::cluster::{Cluster, launcher, redis_as_root};
use crate::harness::process::{run, wait_until};
use quorate_processes::{ClockOffsets, Node, SmallDisk};
use quorate_redis_oracle::Connection;
use quorate_resp::{Protocol, Reply};
use std::time::SystemTime;

/// The exit code of a command that no node has served.
const UNAVAILABLE: i32 = 3;

/// The exit code of a linearizable read without TLS.
fn plain_read(node: &Node) -> Option<i32> {
    run(&["kv", "get", "color", "--endpoints", &node.addresses.client, "--timeout", "2s"])
        .status
        .code()
}

#[test]
fn a_cluster_with_tls_serves_no_plain_client() {
    let cluster = Cluster::start(&launcher().tls());
    cluster.run("kv put color red");
    assert_eq!(plain_read(&cluster[0]), Some(UNAVAILABLE));
}

#[test]
fn a_cluster_requires_a_login() {
    let cluster = Cluster::start(&launcher().nodes(1));
    cluster.run("kv put color red");
    let mut redis = Connection::open(cluster[0].addresses.redis_socket(), Protocol::Resp2);
    let reply = redis.send_request(&["DBSIZE".into()]);
    assert!(matches!(&reply, Reply::Error(text) if text.starts_with(b"NOAUTH")), "{reply:?}");

    cluster.run("user disable --yes");
    assert_eq!(redis.send_request(&["PING".into()]), Reply::Status("PONG".into()));
}

#[test]
fn a_paused_node_is_silent_until_it_resumes() {
    let cluster = Cluster::start(&launcher().nodes(1));
    cluster.run("kv put color red");
    cluster[0].pause();
    assert_eq!(plain_read(&cluster[0]), Some(UNAVAILABLE));
    cluster[0].resume();
    assert!(cluster.run("kv get color").contains("red"));
}

#[test]
fn an_isolated_node_serves_no_stale_read() {
    let cluster = Cluster::start(&launcher().cuttable_links());
    cluster[0].run("kv put color red");

    cluster.isolate(0);
    cluster[1].run("kv put color green");
    assert_eq!(plain_read(&cluster[0]), Some(UNAVAILABLE));

    cluster.heal();
    assert!(cluster[0].run("kv get color").contains("green"));
}

#[test]
fn a_node_with_a_wrong_clock_reports_the_wrong_time() {
    const DAY_S: i64 = 86_400;
    if !cfg!(target_os = "linux") {
        return quorate_processes::skip("clocks can be moved only on Linux");
    }
    let cluster = Cluster::start(&launcher().nodes(1).movable_clocks());
    let now_s = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() as i64;
    cluster[0].set_clocks(ClockOffsets { wall_ns: DAY_S * 1_000_000_000, monotonic_ns: 0 });
    let mut redis = redis_as_root(cluster[0].addresses.redis_socket());
    let Reply::Array(time) = redis.send_request(&["TIME".into()]) else {
        panic!("a time is an array")
    };
    let Reply::Bulk(seconds) = &time[0] else { panic!("{time:?}") };
    assert!(str::from_utf8(seconds).unwrap().parse::<i64>().unwrap() >= now_s + DAY_S, "{time:?}");
}

#[test]
fn a_node_notices_that_its_small_disk_fills_up() {
    if !SmallDisk::is_possible_or_skip() {
        return;
    }
    let reserve = ["--disk-reserve-bytes", "67108864", "--segment-bytes", "1048576"];
    let cluster = Cluster::start(&launcher().nodes(1).small_disks(128 << 20).flags(&reserve));
    cluster.run("kv put color red");
    cluster[0].disk().occupy(80 << 20);
    wait_until("writes are refused", || {
        let put = run(&["kv", "put", "color", "green", "--endpoints", cluster.endpoint(0)]);
        String::from_utf8_lossy(&put.stderr).contains("database space exceeded")
    });
}

#[test]
fn a_cluster_leaves_no_files() {
    let cluster = Cluster::start(&launcher().nodes(1));
    let files = [cluster[0].data.clone(), cluster[0].log_file()];
    assert!(files.iter().all(|file| file.exists()));
    drop(cluster);
    assert!(!files.iter().any(|file| file.exists()));
}
