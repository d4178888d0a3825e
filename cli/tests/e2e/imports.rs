//! `quorate import` copies a running Redis or etcd, follows its changes, and ends with everything that the source has.

use crate::process::{Process, free_address, run, start, take_turn};
use crate::redis_files::{fill, redis, send_request};
use std::path::Path;

/// A node of a new cluster. Returns its addresses for etcd and Redis clients.
fn start_node(dir: &Path, name: &str) -> (Process, String, String) {
    let [clients, peers, redis_clients] = [free_address(), free_address(), free_address()];
    let data = dir.join(name).to_str().unwrap().to_owned();
    let listen = ["--listen-client", &clients, "--listen-peer", &peers, "--listen-redis", &redis_clients];
    let arguments = ["serve", "--data", &data].into_iter().chain(listen).collect::<Vec<_>>();
    let mut process = start(&arguments, &dir.join(format!("{name}.log")));
    process.wait_for("ready: node");
    (process, clients, redis_clients)
}

#[test]
fn redis_is_imported_while_it_changes() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let Some((server, mut source)) = redis(dir.path(), "source.rdb") else {
        return;
    };
    fill(&mut source);
    let (_node, clients, redis_clients) = start_node(dir.path(), "data");
    let url = format!("redis://{}", server.address());
    let import = ["import", &url, "--to", &redis_clients, "--follow"];
    let mut import = start(&import, &dir.path().join("import.log"));
    import.wait_for("caught up");
    // `fill` has selected database 3.
    for line in [
        "LPUSH queue a b c",
        "RPOP queue",
        "MULTI",
        "INCR count",
        "INCR count",
        "EXEC",
        "SELECT 0",
        "SPOP many-names 100",
        "HINCRBYFLOAT hash number 0.5",
        "ZPOPMIN many-scores 10",
        "SET text changed KEEPTTL",
        "XADD stream * new entry",
        "RENAME list renamed",
        "EXPIRE renamed 100000",
        "SETEX session 5000 x",
        "DEL long",
    ] {
        send_request(&mut source, line);
    }
    import.signal("INT");
    import.wait_for("the destination has every change");
    assert!(import.wait().success());
    let digest = send_request(&mut source, "DEBUG DIGEST");

    let copy = dir.path().join("copy.rdb").to_str().unwrap().to_owned();
    let saved = run(&["snapshot", "save", &copy, "--endpoints", &clients, "--keyspace", "redis"]);
    assert!(saved.status.success());
    let (_copy, mut copied) = redis(dir.path(), "copy.rdb").unwrap();
    assert_eq!(send_request(&mut copied, "DEBUG DIGEST"), digest);
}

#[test]
fn etcd_is_imported_while_it_changes() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let ((_source, from, _), (_destination, to, _)) =
        (start_node(dir.path(), "from"), start_node(dir.path(), "to"));
    let kv = |endpoint: &str, words: &[&str]| {
        let output = run(&[&["kv"], words, &["--endpoints", endpoint]].concat());
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    for number in 0..5 {
        kv(&from, &["put", &format!("key/{number}"), "first"]);
    }
    let url = format!("etcd://{from}");
    let import = ["import", &url, "--to", &to, "--follow"];
    let mut import = start(&import, &dir.path().join("import.log"));
    import.wait_for("copied 5 keys");
    import.wait_for("caught up");
    kv(&from, &["put", "key/1", "second"]);
    kv(&from, &["del", "key/2"]);
    import.signal("TERM");
    import.wait_for("the destination has every change");
    assert!(import.wait().success());
    for key in ["key/0", "key/1", "key/2"] {
        assert_eq!(kv(&to, &["get", key]), kv(&from, &["get", key]), "{key}");
    }
    let again = run(&["import", &url, "--to", &to]);
    assert!(!again.status.success() && String::from_utf8_lossy(&again.stderr).contains("--replace"));
}
