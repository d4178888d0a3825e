//! `quorate redis`, and the writes of `quorate kv` to Redis data.

use crate::harness::cluster::{Cluster, launcher, secured};
use crate::harness::process::{quorate, start};
use std::io::Write;
use std::process::Stdio;

/// The exit code and the output of a command that reads `input`.
fn piped(cluster: &Cluster, line: &str, input: &[u8]) -> (i32, Vec<u8>) {
    let mut command = quorate();
    command.args(line.split(' ')).args(["--endpoints", &cluster.endpoints()]);
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(input).unwrap();

    let output = child.wait_with_output().unwrap();
    println!("{line}: {}", String::from_utf8_lossy(&output.stderr));
    (output.status.code().unwrap(), output.stdout)
}

#[test]
fn both_commands_use_the_same_data_with_tls_and_a_login() {
    let cluster = Cluster::start(&secured());
    for (line, expect) in [
        ("kv put visits 1 --keyspace redis --select 2", "OK\n"),
        ("redis incrby visits -3 --select 2", "-2\n"),
        ("kv put visits 5 --keyspace redis --select 2 --prev", "OK\nbefore: -2\n"),
        ("redis zadd scores -inf ann", "1\n"),
        ("redis zrange scores 0 -1 withscores --json", "[\"ann\",\"-inf\"]\n"),
        ("kv delete scores --keyspace redis", "1 deleted\n"),
        ("redis exists scores visits", "0\n"),
    ] {
        assert_eq!(cluster.run(line), expect, "{line}");
    }
}

#[test]
fn scripts_get_exact_bytes_and_exit_codes() {
    let mut cluster = Cluster::start(&launcher().nodes(1));
    assert_eq!(piped(&cluster, "kv put bytes --keyspace redis", &vec![0; 400_000]).0, 0);
    assert_eq!(piped(&cluster, "kv put bytes --keyspace redis", b"\xff\0").0, 0);
    for line in ["redis get bytes", "kv get bytes --keyspace redis"] {
        assert_eq!(piped(&cluster, line, b""), (0, b"\xff\0\n".into()), "{line}");
    }
    assert_eq!(
        piped(&cluster, "redis", b"multi\nincr 'a b'\n\nexec\n"),
        (0, b"OK\nQUEUED\n1\n".into())
    );

    // None of these may add or delete a key.
    assert_eq!(piped(&cluster, "redis", b"select none\nflushdb\n").0, 1);
    assert_eq!(piped(&cluster, "redis", b"multi\nflushdb\n").0, 1);
    assert_eq!(piped(&cluster, "redis", b"multi\nincr bytes\nexec\nflushdb\n").0, 1);
    assert_eq!(
        piped(&cluster, "redis", b"watch bytes\nset bytes x\nmulti\nget x\nexec\nflushdb\n").0,
        1
    );
    assert_eq!(piped(&cluster, "redis", b"unsubscribe a b\nflushdb\n").0, 2);
    for line in [
        "redis del bytes --misspelled",
        "redis del bytes -n 3",
        "redis -h host flushdb",
        "redis select 3",
    ] {
        assert_eq!(piped(&cluster, line, b"").0, 2, "{line}");
    }
    assert_eq!(piped(&cluster, "kv put new 1 --keyspace redis --lease a", b"").0, 2);
    assert_eq!(piped(&cluster, "kv put new 1 --select 1", b"").0, 2);
    assert_eq!(piped(&cluster, "kv get new", b"").0, 5);
    assert_eq!(cluster.run("redis dbsize"), "2\n");

    assert_eq!(piped(&cluster, "redis blpop jobs 0 --timeout 2s", b"").0, 4);
    cluster[0].kill();
    assert_eq!(piped(&cluster, "redis ping", b"").0, 3);
}

#[test]
fn a_batch_whose_reader_has_left_is_no_success() {
    let cluster = Cluster::start(&launcher().nodes(1));
    let mut command = quorate();
    command
        .args(["redis", "--endpoints", &cluster.endpoints()])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();

    drop(child.stdout.take());
    child.stdin.take().unwrap().write_all(b"incr a\nincr a\n").unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(1));
}

#[test]
fn a_subscriber_prints_each_message() {
    let cluster = Cluster::start(&launcher().nodes(1));
    let dir = tempfile::tempdir().unwrap();
    let mut subscriber = start(
        &["redis", "subscribe", "news", "--to", &cluster[0].addresses.redis],
        &dir.path().join("log"),
    );

    subscriber.wait_for("news");
    cluster.run("redis publish news hello");
    subscriber.wait_for("hello");
}

#[test]
fn the_largest_keys_are_found_among_several_pages() {
    let cluster = Cluster::start(&secured());
    let pairs: String = (0..1200).map(|key| format!(" {key} small")).collect();
    cluster.run(&format!("redis mset{pairs}"));
    cluster.run("redis setrange largest 90000 x");
    cluster.run("redis setrange second 50000 x");

    let keys: Vec<(String, u64)> =
        serde_json::from_str(&cluster.run("redis --bigkeys --json")).unwrap();
    assert_eq!((keys.len(), &*keys[0].0, &*keys[1].0), (20, "largest", "second"));
}
