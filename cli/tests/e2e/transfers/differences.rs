//! What clients notice while an undo writes Redis keys into their keyspace.

use crate::harness::cluster::{Cluster, steady};
use crate::harness::redis::Redis;
use crate::transfers::loads::{backed_up, changes, quorate};
use quorate_resp::Reply;
use serde_json::{Value, json};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};

/// A cluster with the keyspace `carts`.
fn start(nodes: usize, declaration: &str) -> Cluster {
    let cluster = Cluster::start(&steady().nodes(nodes));
    let create = format!("keyspace create carts --data redis {declaration}");
    quorate(&cluster.endpoints(), &create).unwrap();
    cluster
}

fn open(cluster: &Cluster, node: usize) -> Redis {
    Redis::open(cluster, node, "KEYSPACE carts")
}

/// Returns the report, and whether the preview has said that readers see parts.
fn undo(cluster: &Cluster, options: &str) -> (Value, bool) {
    let run = |line: &str| quorate(&cluster.endpoints(), line).unwrap();
    let report = run(&format!("backup restore carts --in-place --yes {options}"));
    (report, run("job list")["jobs"][0]["preview"]["shows_parts"] == true)
}

fn keyspace_id(cluster: &Cluster) -> Value {
    let list = quorate(&cluster.endpoints(), "keyspace list").unwrap();
    let mut all = list["keyspaces"].as_array().unwrap().iter();
    all.find(|keyspace| keyspace["name"] == "carts").unwrap()["id"].clone()
}

/// Gives the keys `cart:0` to `cart:999` values of 2 kB, which need several writes in each shard.
fn fill(redis: &mut Redis, letter: &str) {
    let pairs = (0..1_000).map(|number| format!(" cart:{number} {}", letter.repeat(2_000)));
    redis.check(&format!("MSET{}", pairs.collect::<String>()), "OK");
}

#[test]
#[ignore = "slow"]
fn a_difference_appears_at_once_in_all_shards_and_clients_keep_what_they_have() {
    let cluster = start(3, "--level linearizable --shards 3");
    let dir = tempfile::tempdir().unwrap();
    let mut redis = open(&cluster, 0);
    fill(&mut redis, "o");
    redis.check("RPUSH cart:queue job", "1");
    let at = backed_up(&cluster, dir.path());

    fill(&mut redis, "n");
    redis.check("RENAME cart:queue cart:done", "OK");
    let Reply::Bulk(script) = redis.reply("SCRIPT LOAD return(7)") else { panic!("no digest") };
    let id = keyspace_id(&cluster);

    let is_done = AtomicBool::new(false);
    let until_done = |mut redis: Redis, check: fn(&mut Redis)| {
        while !is_done.load(Ordering::Relaxed) {
            check(&mut redis);
        }
    };
    let reads_one_state = |redis: &mut Redis| {
        let keys = (0..1_000).step_by(37).map(|number| format!(" cart:{number}"));
        let Reply::Array(mut values) = redis.reply(&format!("MGET{}", keys.collect::<String>()))
        else {
            panic!("no values")
        };
        values.dedup();
        assert_eq!(values.len(), 1, "a reader has seen a part of the undo");
    };

    let [reader, writer, mut worker] = [1, 2, 1].map(|node| open(&cluster, node));
    let (report, shows_parts) = std::thread::scope(|scope| {
        scope.spawn(|| until_done(reader, reads_one_state));
        scope.spawn(|| until_done(writer, |redis| redis.check("SET other 1", "OK")));
        scope.spawn(|| worker.check("BLPOP cart:queue 120", "job"));

        let options = format!("--at {at} --prefix cart:");
        let undone = catch_unwind(AssertUnwindSafe(|| undo(&cluster, &options)));
        is_done.store(true, Ordering::Relaxed);
        undone.unwrap()
    });

    assert_eq!((changes(&report), shows_parts), (json!([1, 1_000, 1]), false));
    assert_eq!(keyspace_id(&cluster), id, "the shards stay");
    redis.check("GET cart:999", "ooo");
    redis.check(&format!("EVALSHA {} 0", script.escape_ascii()), "7");
}

#[test]
#[ignore = "slow"]
fn a_large_undo_comes_in_parts_or_by_a_switch_and_scripts_stay() {
    let cluster = start(1, "--level linearizable");
    let dir = tempfile::tempdir().unwrap();
    let mut redis = open(&cluster, 0);
    redis.check("SETRANGE cart:text 17000000 x", "17000001");
    redis.check(
        &format!("RPUSH cart:list{}", format!(" {}", "x".repeat(1_000)).repeat(3_000)),
        "3000",
    );
    let at = backed_up(&cluster, dir.path());
    let Reply::Bulk(script) = redis.reply("SCRIPT LOAD return(7)") else { panic!("no digest") };

    for (selection, is_switch) in [(" --prefix cart:", false), ("", true)] {
        let id = keyspace_id(&cluster);
        redis.check("FLUSHALL", "OK");
        let (report, shows_parts) = undo(&cluster, &format!("--at {at}{selection}"));

        assert_eq!(changes(&report), json!([2, 0, 0]));
        assert_eq!([keyspace_id(&cluster) != id, shows_parts], [is_switch, !is_switch]);
        redis.check("STRLEN cart:text", "17000001");
        redis.check("LLEN cart:list", "3000");
        redis.check(&format!("EVALSHA {} 0", script.escape_ascii()), "7");
    }

    // The old shards have no moment after the switch.
    let run = |line: &str| quorate(&cluster.endpoints(), line).unwrap();
    let old = run("backup status")["keyspaces"][0]["windows"][0]["until_unix_ms"].as_i64();
    let switched = run("job list")["jobs"][0]["unchanged_ms"].as_i64();
    assert!(old.is_some() && old <= switched, "{old:?}, {switched:?}");
}

#[test]
#[ignore = "slow"]
fn some_keys_of_a_causal_keyspace_go_back_while_a_node_is_down() {
    let mut cluster = start(3, "--level causal --writes 2");
    let dir = tempfile::tempdir().unwrap();
    let mut redis = open(&cluster, 0);
    redis.check("SADD cart:1 lamp desk", "2");
    open(&cluster, 1).until("SCARD cart:1", "2");
    open(&cluster, 2).until("SCARD cart:1", "2");
    backed_up(&cluster, dir.path());

    cluster[2].kill();
    for line in ["SREM cart:1 lamp", "SADD cart:2 chair", "SADD other 1"] {
        redis.check(line, "1");
    }
    let (report, _) = undo(&cluster, "--at now --prefix cart:");
    assert_eq!(changes(&report), json!([0, 1, 1]));
    redis.until("SCARD cart:1", "2");
    redis.until("EXISTS cart:2 other", "1");
}

#[test]
#[ignore = "slow"]
fn a_value_that_a_converted_keyspace_cannot_hold_is_refused_before_any_change() {
    let cluster = start(1, "--level linearizable");
    let dir = tempfile::tempdir().unwrap();
    let mut redis = open(&cluster, 0);
    redis.check("SET cart:1 lamp", "OK");
    redis.check("RPUSH queue job", "1");
    let at = backed_up(&cluster, dir.path());

    redis.check("DEL queue cart:1", "2");
    quorate(&cluster.endpoints(), "keyspace alter carts --level causal --yes").unwrap();
    let mut redis = open(&cluster, 0);
    redis.until("SET cart:2 desk", "OK");

    let line = format!("backup restore carts --in-place --yes --at {at}");
    let refusal = quorate(&cluster.endpoints(), &line).unwrap_err();
    assert!(refusal.contains("queue") && refusal.contains("a list needs a leader"), "{refusal}");
    redis.check("GET cart:2", "desk");

    let (report, _) = undo(&cluster, &format!("--at {at} --exclude queue"));
    assert_eq!(changes(&report), json!([1, 0, 1]));
}
