//! Maintenance operations, as etcd's own command-line client sees them.

use crate::etcdctl::Etcdctl;
use crate::harness::cluster::{Cluster, NODES, steady};
use crate::harness::process::wait_until;

#[test]
#[ignore = "slow"]
fn a_full_store_says_so_and_mends_itself() {
    if !Etcdctl::is_installed() {
        quorate_processes::skip("etcdctl is not installed");
        return;
    }
    let arguments = [
        "--quota-backend-bytes=100000",
        "--auto-compaction-mode=periodic",
        "--auto-compaction-retention=1s",
    ];
    let cluster = Cluster::start(&steady().flags(&arguments));
    let etcdctl = Etcdctl::as_root(cluster.endpoints());
    let value = "v".repeat(20_000);
    for key in ["a", "b", "c", "d"] {
        etcdctl.check(&["put", key, &value], "OK\n");
    }
    etcdctl.check(&["put", "e", &value[..15_500]], "OK\n");
    hashes_are_equal(&etcdctl);
    let refused = etcdctl.run_and_fail(&["put", "f", &value]);
    assert!(refused.contains("etcdserver: mvcc: database space exceeded"), "{refused}");
    let alarms = etcdctl.run(&["alarm", "list"]);
    assert_eq!(alarms.matches("alarm:NOSPACE").count(), 1, "{alarms}");
    wait_until("every member shows the alarm", || {
        let status = etcdctl.run(&["endpoint", "status"]);
        status.matches("alarm:NOSPACE").count() == NODES
    });
    etcdctl.check(&["del", "a"], "1\n");
    wait_until("the alarm ends", || etcdctl.run(&["alarm", "list"]).is_empty());
    wait_until("the client's member takes writes", || etcdctl.succeeds(&["put", "small", "1"]));
    wait_until("history is given up", || {
        !etcdctl.succeeds(&["get", "a", "--rev", "2"])
            && etcdctl.run_and_fail(&["get", "a", "--rev", "2"]).contains("has been compacted")
    });
    hashes_are_equal(&etcdctl);
}

/// Without writes, all members eventually report the same hash.
fn hashes_are_equal(etcdctl: &Etcdctl) {
    wait_until("the members' hashes are equal", || {
        let said = etcdctl.run(&["endpoint", "hashkv"]);
        let hashes: Vec<&str> = said.lines().filter_map(|line| line.split(", ").nth(1)).collect();
        hashes.len() == NODES && hashes.iter().all(|hash| *hash == hashes[0] && *hash != "0")
    });
}
