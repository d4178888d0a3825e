//! Keyspaces are created, altered and deleted while a cluster runs, also while one node is down.

use crate::harness::cluster::{Cluster, NODES, launcher, others, redis_as_root};
use crate::harness::process::{quorate, wait_until};
use crate::harness::redis::Redis;
use quorate_resp::Reply;
use serde_json::Value;
use std::io::Write;
use std::process::Stdio;

/// Runs `quorate keyspace …` with this input, and checks how it ends. Returns what it has printed.
fn answered(cluster: &Cluster, line: &str, input: &str, code: i32, expect: &str) -> String {
    let mut command = quorate();
    let arguments = format!("keyspace {line} --endpoints {}", cluster.endpoints());
    if input.is_empty() {
        command.args(arguments.split(' '));
    } else {
        // Only a terminal can answer.
        command = std::process::Command::new("script");
        command.args([
            "-qec",
            &format!("'{}' {arguments}", env!("CARGO_BIN_EXE_quorate")),
            "/dev/null",
        ]);
        command.env("QUORATE_USER", "root:pw");
    }
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let [out, err] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    let is_expected = out.contains(expect) || err.contains(expect);
    assert!(
        output.status.code() == Some(code) && is_expected,
        "{line}: {}\n{out}{err}",
        output.status
    );
    out
}

fn check(cluster: &Cluster, line: &str, code: i32, expect: &str) -> String {
    answered(cluster, line, "", code, expect)
}

fn show(cluster: &Cluster, name: &str) -> Value {
    serde_json::from_str(&check(cluster, &format!("show {name} --json"), 0, name)).unwrap()
}

/// Sends a command to one database of a node. Returns the reply, or the error of `SELECT`.
fn redis(cluster: &Cluster, at: usize, database: u16, line: &str) -> String {
    let mut connection = redis_as_root(cluster[at].addresses.redis_socket());
    let mut send = |line: &str| {
        let arguments: Vec<bytes::Bytes> =
            line.split(' ').map(|word| word.to_owned().into()).collect();
        connection.send_request(&arguments)
    };
    match send(&format!("SELECT {database}")) {
        selected if selected == Reply::OK => format!("{:?}", send(line)),
        refused => format!("{refused:?}"),
    }
}

/// Repeats a command while the node is busy or elects a leader.
pub fn expect(cluster: &Cluster, at: usize, database: u16, line: &str, expect: &str) {
    wait_until(&format!("{line} gives {expect} on node {at}"), || {
        redis(cluster, at, database, line).contains(expect)
    });
}

#[tokio::test]
#[ignore = "slow"]
async fn keyspaces_change_while_the_cluster_runs() {
    let mut cluster = Cluster::start(&launcher());
    check(
        &cluster,
        "create catalog --level sequential --data redis --select 1",
        0,
        "created keyspace catalog",
    );
    wait_until("all have confirmed", || {
        show(&cluster, "catalog")["behind"] == Value::Array(vec![])
    });
    while_a_node_is_down(&mut cluster).await;
    refusals_change_nothing(&cluster);
    apply(&cluster);
    delete_and_undelete(&cluster);
}

async fn while_a_node_is_down(cluster: &mut Cluster) {
    let leader = cluster.leader().await;
    let down = others(leader)[0];
    let name = format!("n{}", down + 1);
    cluster[down].kill();
    check(
        cluster,
        "create team --level linearizable --data redis --select 5",
        0,
        &format!("again: {name}"),
    );
    check(cluster, "create team --level linearizable --data redis --select 5", 0, "already exists");
    expect(cluster, leader, 5, "SET first one", "OK");
    let stronger = "alter catalog --level linearizable";
    for _ in 0..2 {
        check(cluster, &format!("{stronger} --wait 0s"), 4, &format!("waiting for {name} "));
    }
    check(cluster, "list", 0, &format!("serving, waits for {name}"));

    cluster.start_all();
    // The node may not know the new keyspace yet, but must not acknowledge a write to the old
    // database 5.
    expect(cluster, down, 5, "SET second two", "OK");
    assert!(redis(cluster, leader, 5, "GET second").contains("two"));
    assert!(redis(cluster, down, 5, "GET first").contains("one"));
    check(cluster, stronger, 0, "already has these settings");
    assert_eq!(show(cluster, "catalog")["awaited"], Value::Array(vec![]));
}

fn refusals_change_nothing(cluster: &Cluster) {
    expect(cluster, 0, 7, "SET key value", "OK");
    let before = check(cluster, "list --toml", 0, "name = \"team\"");
    for (line, reason) in [
        ("create carts --level causal", "needs `data = \"redis\"`"),
        ("create carts --level causal --data redis --select 5", "the same `select` number"),
        ("create carts --level causal --data redis --select 7", "would hide the keys"),
        ("create team --level sequential", "exists with other settings"),
        ("alter team --level causal", "not confirmed"),
        ("alter team --unset colour", "unknown field `colour`"),
        ("alter missing --level sequential", "there is no keyspace"),
        ("delete default --yes", "cannot be deleted"),
        ("delete team", "not confirmed"),
        ("undelete missing", "no deleted keyspace"),
    ] {
        check(cluster, line, 1, reason);
    }
    assert_eq!(check(cluster, "list --toml", 0, ""), before);
}

fn apply(cluster: &Cluster) {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("node.toml");
    let before = check(cluster, "list --toml", 0, "");
    let with_file = |text: &str| {
        std::fs::write(&file, text).unwrap();
        format!("apply {}", file.display())
    };
    check(cluster, &with_file(&before), 0, "nothing to change");
    let declare = |name: &str, level: &str, select: u16| {
        format!(
            "[[keyspace]]\nname = {name:?}\nlevel = {level:?}\ndata = \"redis\"\nselect = {select}\n"
        )
    };
    let valid = format!(
        "name = \"n1\"\n{}{}",
        declare("next", "causal", 2),
        declare("team", "sequential", 5)
    );
    let conflicting = valid.clone() + &declare("other", "causal", 1);
    check(cluster, &(with_file(&conflicting) + " --yes"), 1, "the same `select` number");
    let line = with_file(&valid);
    check(cluster, &format!("{line} --dry-run"), 0, "level: linearizable -> sequential (weaker)");
    answered(cluster, &line, "n\n", 1, "guarantees get weaker in team");
    assert_eq!(check(cluster, "list --toml", 0, ""), before);
    answered(cluster, &line, "y\n", 0, "applied 2 changes");
    check(
        cluster,
        &line,
        0,
        "nothing to change\nnot in the file, and left as they are: catalog, default, redis",
    );
}

fn delete_and_undelete(cluster: &Cluster) {
    let id = show(cluster, "team")["id"].to_string();
    let has_tables = |at: usize| cluster[at].data.join("tables").join(&id).exists();
    answered(cluster, "delete team", "team\n", 0, "deleted in 24 h");
    answered(
        cluster,
        "delete team --keep 0s",
        "no\n",
        1,
        "The deleted keyspace team with 2 keys (",
    );
    check(cluster, "delete team --keep 0s --yes", 1, &format!("add --id {id}"));
    check(cluster, "delete team --keep 20d --yes", 1, "undelete it first");
    check(cluster, "delete team --yes", 0, "already deleted");
    check(cluster, "list", 0, "deleted, purged in 24 h");
    (0..NODES).for_each(|at| expect(cluster, at, 5, "GET first", "Error"));
    assert!((0..NODES).all(has_tables));
    check(cluster, "undelete team", 0, "serves clients again");
    (0..NODES).for_each(|at| expect(cluster, at, 5, "GET first", "one"));
    check(cluster, "delete team --keep 0s --yes", 0, "the nodes delete its data");
    wait_until("the tables are deleted", || !(0..NODES).any(has_tables));
    check(cluster, "undelete team", 1, "no deleted keyspace");
}

#[test]
fn a_keyspace_with_data_gets_replicas_and_splits() {
    let cluster = &Cluster::start(&launcher());
    let pairs: Vec<String> = (0..100).map(|key| format!("key{key} {key}")).collect();
    expect(cluster, 0, 0, &format!("MSET {}", pairs.join(" ")), "OK");
    for board in ["plain", "half{", "{tagged}", "spread SHARDS 4"] {
        expect(cluster, 0, 2, &format!("LB.CREATE {board}"), "OK");
    }
    check(cluster, "split default", 1, "only linearizable keyspaces with Redis data");
    check(cluster, "split redis", 1, "--replicas 3");
    check(cluster, "alter redis --replicas 3 --yes", 1, "leaderboard \"half{\" in database 2");
    expect(cluster, 0, 2, "RENAME half{ whole", "OK");
    expect(cluster, 0, 2, "LB.ADD plain 5 ann", "5");
    check(cluster, "alter redis --replicas 3 --yes --split-bytes 1kb", 1, "at least");
    check(cluster, "alter redis --replicas 3 --yes", 0, "16 MiB");
    check(cluster, "split redis", 0, "split shard 0 into 0 and 128");
    check(cluster, "split redis --shard 1", 1, "has no shard 1");
    check(cluster, "split redis --shard 128", 0, "has 3 shards");
    expect(cluster, 0, 2, "RENAME plain other", "OK");
    expect(cluster, 0, 2, "LB.TOP other 1", "ann");
    for _ in 0..2 {
        check(cluster, "split redis --shards 5", 0, "has 5 shards");
    }
    check(cluster, "show redis", 0, "0, 32, 64, 128, 192");
    let keys: Vec<String> = (0..100).map(|key| format!("key{key}")).collect();
    for at in 0..NODES {
        expect(cluster, at, 0, &format!("EXISTS {}", keys.join(" ")), "Integer(100)");
        expect(cluster, at, 0, "DBSIZE", "Integer(100)");
    }
    for board in ["{tagged}", "spread"] {
        expect(cluster, 1, 2, &format!("LB.INFO {board}"), "players");
    }

    // One key has more than half of the limit, which a split would divide.
    let limits = "--replicas 3 --maxmemory 4mb --split-bytes 1mb";
    check(
        cluster,
        &format!("create cache --level linearizable --data redis --select 5 {limits}"),
        0,
        "created",
    );
    expect(cluster, 0, 5, "SETRANGE large 2500000 x", "Integer");
    let is_reported = || {
        let status = quorate()
            .args(["status", "--check", "--json", "--endpoints", &cluster.endpoints()])
            .output()
            .unwrap();
        String::from_utf8_lossy(&status.stdout).contains("shard-too-large")
    };
    wait_until("the shard is too large", is_reported);
    check(cluster, "split cache", 1, "of keyspace \"cache\" to at least");
    check(cluster, "alter cache --maxmemory 16mb --yes", 0, "altered");
    check(cluster, "split cache", 0, "has 2 shards");
    expect(cluster, 0, 5, "SET large x", "OK");
}

#[test]
fn a_split_asks_before_it_separates_the_keys_of_a_script() {
    let cluster = &Cluster::start(&launcher());
    let script = "EVAL return(redis.call('incr',ARGV[1])) 1 jobs:mail:id jobs:mail:wait";
    let wait_for = |text: &str, arguments: &[&str]| {
        wait_until(text, || {
            let mut command = quorate();
            let output = command.args(arguments).args(["--endpoints", &cluster.endpoints()]);
            String::from_utf8_lossy(&output.output().unwrap().stdout).contains(text)
        });
    };
    check(cluster, "alter redis --replicas 3 --yes", 0, "altered");

    expect(cluster, 0, 0, "EVAL return(redis.call('scan',0)) 0", "Array");
    expect(cluster, 0, 0, script, "Integer(1)");
    wait_for("jobs:{mail}:*", &["keyspace", "alter", "redis", "--shards", "2", "--dry-run"]);
    check(cluster, "split redis", 1, "jobs:mail:* (with a hash tag: jobs:{mail}:*)");
    check(cluster, "split redis", 1, "a script used SCAN. With several shards, it fails.");
    check(cluster, "split redis --yes", 0, "has 2 shards");

    expect(cluster, 0, 0, "EVAL return(redis.call('scan',0)) 0", "concerns all shards");
    expect(cluster, 0, 0, script, "Integer(2)");
    wait_for("fail, because they need all keys", &["status", "--check", "--json"]);
}

#[test]
fn the_limit_of_whole_values_is_the_same_before_and_after_a_split() {
    let cluster = Cluster::start(&crate::harness::cluster::steady().nodes(1));
    cluster.run("keyspace alter redis --replicas 3 --yes");
    let mut redis = Redis::log_in(&cluster, 0, "root");
    // The keys a and b are in different halves.
    for _ in 0..2 {
        for (len_bytes, expect) in [(15 << 20, "OK"), (17 << 20, "too large")] {
            redis.check("DEL a b", "Integer");
            redis.check(&format!("SETRANGE a {len_bytes} x"), "Integer");
            redis.check("RENAME a b", expect);
        }
        cluster.run("keyspace split redis");
    }
}

#[test]
fn a_leaderboard_moves_to_a_keyspace_without_a_leader_if_its_rules_merge() {
    let cluster = Cluster::start(&crate::harness::cluster::steady().nodes(1));
    let mut redis = Redis::log_in(&cluster, 0, "root");
    redis.until("LB.CREATE sums MERGE sum", "OK");
    redis.check("LB.ADD sums 40 ann", "40");
    redis.check("LB.CREATE timed TIES time", "OK");
    assert!(
        cluster
            .run("keyspace alter redis --level causal --dry-run")
            .contains("cannot hold 1 key:\n  - timed")
    );
    cluster.run("keyspace alter redis --level causal --leave-keys --yes");
    redis.check("LB.ADD sums 2 ann", "42");
}
