//! Restores of more data than a command or one node should hold.

use crate::harness::cluster::{Cluster, steady};
use crate::harness::process::{quorate, run, survey, wait_until};
use crate::harness::redis::Redis;
use quorate_resp::Reply;
use quorate_types::Rng;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

const VALUE_LEN_BYTES: u64 = 128 << 10;
/// The keys of one MiB.
const KEYS_PER_MIB: u64 = (1 << 20) / VALUE_LEN_BYTES;

/// The tables cannot compress it.
fn value(key: u64) -> Vec<u8> {
    let mut rng = Rng::new(key);
    let mut value = Vec::new();
    for _ in 0..VALUE_LEN_BYTES / 8 {
        value.extend_from_slice(&rng.next_u64().to_le_bytes());
    }
    value
}

fn write(cluster: &Cluster, keyspace: &str, keys: Range<u64>) {
    let mut redis = Redis::open(cluster, 0, &format!("KEYSPACE {keyspace}"));
    for key in keys {
        let request = ["SET".into(), key.to_string().into(), value(key).into()];
        wait_until("the key is written", || !redis.0.send_request(&request).is_error());
    }
}

fn check_values(cluster: &Cluster, at: usize, keyspace: &str, keys: Range<u64>) {
    let mut redis = Redis::open(cluster, at, &format!("KEYSPACE {keyspace}"));
    for key in keys {
        let mut reply = Reply::Null;
        wait_until("the key is read", || {
            reply = redis.reply(&format!("GET {key}"));
            !reply.is_error()
        });
        assert!(reply == Reply::Bulk(value(key).into()), "key {key} of {keyspace} differs");
    }
}

/// A cluster with restored data directories, which has not started yet.
fn restored(backup: &str, nodes: usize) -> Cluster {
    let new = Cluster::prepare(&steady().nodes(nodes));
    let member = |at: usize| format!("n{}={}", at + 1, new[at].addresses.peer);
    let members = (0..nodes).map(member).collect::<Vec<_>>().join(",");
    for at in 0..nodes {
        let node = format!("--name n{} --data-dir {}", at + 1, new[at].data.display());
        let line = format!(
            "backup restore-cluster {backup} --cluster-token e2e --cluster {members} {node}"
        );
        let output = run(&Vec::from_iter(line.split(' ')));
        assert!(output.status.success(), "{output:?}");
    }
    new
}

fn len_bytes(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.map(|entry| len_bytes(&entry.unwrap().path())).sum(),
        Err(_) => fs::metadata(path).unwrap().len(),
    }
}

#[test]
fn a_restored_node_gets_only_its_own_shards() {
    const KEYS: u64 = 4 * KEYS_PER_MIB;
    const KEYSPACES: [(&str, &str); 2] = [("bank", "linearizable"), ("carts", "eventual")];
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup").display().to_string();

    let old = Cluster::start(&steady().nodes(1));
    for (name, level) in KEYSPACES {
        old.run(&format!(
            "keyspace create {name} --data redis --level {level} --shards 4 --replicas 3"
        ));
        write(&old, name, 0..KEYS);
    }
    old.run(&format!("backup enable {backup}"));
    drop(old);

    // A starting node loads what its tables have.
    let mut new = restored(&backup, 5);
    let stored_bytes: u64 = (0..5).map(|at| len_bytes(&new[at].data.join("tables"))).sum();
    assert_eq!(stored_bytes / (2 * KEYS * VALUE_LEN_BYTES), 3, "copies on all disks together");

    new.start_all();
    for (name, _) in KEYSPACES {
        wait_until("each key has three copies", || {
            let nodes = survey(&new.endpoints()).endpoints;
            let keyspaces =
                nodes.iter().flat_map(|node| &node.status).flat_map(|node| &node.keyspaces);
            let copies = keyspaces.filter(|keyspace| keyspace.name == name);
            copies.map(|keyspace| keyspace.keys).sum::<u64>() == 3 * KEYS
        });
        (0..5).for_each(|at| check_values(&new, at, name, 0..KEYS));
    }

    new[4].kill();
    write(&new, "bank", KEYS..KEYS + 16);
    check_values(&new, 1, "bank", 0..KEYS + 16);
}

/// Runs a command to its end, and returns its peak memory in MiB.
fn peak_mib(line: &str) -> u64 {
    let mut command = quorate();
    command.args(line.split(' ')).stdin(Stdio::null()).stdout(Stdio::null());
    let mut child = command.spawn().unwrap();
    let process = quorate_os::Process::with_id(child.id());

    let mut peak_bytes = 0;
    while child.try_wait().unwrap().is_none() {
        if let Ok(memory) = process.memory() {
            peak_bytes =
                memory.resident_peak_bytes.unwrap_or(memory.resident_bytes).max(peak_bytes);
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    assert!(child.wait().unwrap().success(), "{line}");
    peak_bytes >> 20
}

#[test]
#[ignore = "slow"]
fn the_memory_of_a_restore_does_not_grow_with_the_data() {
    const SMALL_MIB: u64 = 16;
    const LARGE_MIB: u64 = 80;
    let dir = tempfile::tempdir().unwrap();
    let base = dir.path().display();
    let backup = format!("{base}/backup");
    let levels = ["linearizable", "causal"];

    let old = Cluster::start(&steady().nodes(1));
    for level in levels {
        for mib in [SMALL_MIB, LARGE_MIB] {
            old.run(&format!("keyspace create {level}-{mib} --data redis --level {level}"));
            write(&old, &format!("{level}-{mib}"), 0..mib * KEYS_PER_MIB);
        }
    }
    old.run(&format!("backup enable {backup}"));

    let endpoints = old.endpoints();
    for level in levels {
        let [small, large] = [SMALL_MIB, LARGE_MIB].map(|mib| {
            let name = format!("{level}-{mib}");
            let lines = [
                format!("backup verify {name} --endpoints {endpoints}"),
                format!("backup restore {name} --to-file {base}/{name} --endpoints {endpoints}"),
            ];
            lines.map(|line| peak_mib(&line))
        });
        // One copy of the data would add twice as much.
        let has_grown = |(small, large): (u64, u64)| large > small + (LARGE_MIB - SMALL_MIB) / 2;
        println!("{level}: {small:?} and {large:?} MiB");
        assert!(!small.into_iter().zip(large).any(has_grown));
    }
    drop(old);

    // Each of these shards is written in many parts.
    let mut new = restored(&backup, 1);
    new.start_all();
    for level in levels {
        check_values(&new, 0, &format!("{level}-{LARGE_MIB}"), 0..LARGE_MIB * KEYS_PER_MIB);
    }
}
