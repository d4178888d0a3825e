//! What an operator selects and sees in a restore, and what clients notice of a switch.

use crate::harness::cluster::{Cluster, steady};
use crate::harness::process::wait_until;
use crate::harness::redis::Redis;
use crate::teams::{check, client, root};
use quorate_resp::Reply;
use serde_json::Value;
use std::collections::BTreeSet;

/// The command that `backup log` prints for the last change, without the name of the program.
pub(super) fn undo_of_last(cluster: &Cluster, user: &str, keyspace: &str) -> String {
    let log = check(cluster, user, &format!("backup log {keyspace}"), true, "to undo it: ");
    let (_, command) = log.trim_end().rsplit_once("to undo it: quorate ").unwrap();
    command.replace('\'', "")
}

/// Enables the backup, and returns when it has a moment of all keyspaces.
pub(super) fn enable_backup(cluster: &Cluster) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    root(cluster, &format!("backup enable {}", dir.path().display()));
    dir
}

#[test]
#[ignore = "slow"]
fn the_log_names_the_command_that_undoes_one_database() {
    let cluster = Cluster::start(&steady().nodes(1));
    let mut shop = Redis::open(&cluster, 0, "SELECT 0");
    let mut sessions = Redis::open(&cluster, 0, "SELECT 1");
    shop.check("SET order:1 open", "OK");
    sessions.check("MSET ann 1 bob 2 lock 3", "OK");
    let _backup = enable_backup(&cluster);
    sessions.check("FLUSHDB", "OK");
    shop.check("SET order:1 paid", "OK");

    let undo = undo_of_last(&cluster, "root", "redis");
    assert!(undo.ends_with("--in-place --database 1"), "{undo}");
    check(&cluster, "root", &undo, false, "has 2 connections of user root. Stop the programs");
    check(&cluster, "root", &format!("{undo} --yes"), true, "--in-place --database 1\n");
    sessions.check("DBSIZE", "Integer(3)");
    shop.check("GET order:1", "paid");

    root(&cluster, &undo.replace("--in-place", "--as copy --exclude lock"));
    let mut copy = Redis::open(&cluster, 0, "KEYSPACE copy");
    copy.check("DBSIZE", "Integer(0)");
    copy.check("SELECT 1", "OK");
    copy.check("EXISTS ann bob lock", "Integer(2)");
}

#[tokio::test]
#[ignore = "slow"]
async fn etcd_keys_are_selected_for_each_destination() {
    let cluster = Cluster::start(&steady().nodes(1));
    root(&cluster, "keyspace create shop --level linearizable");
    root(&cluster, "user add shop:pw --home shop --owner");
    let etcd = client(&cluster, "shop");
    for key in ["cart/1", "cart/2", "order/1", "order/2"] {
        etcd.put(key, format!("value-of-{key}")).await.unwrap();
    }
    let backup = enable_backup(&cluster);
    root(&cluster, "kv delete cart/ --prefix --keyspace shop --yes");
    etcd.delete("order/2").await.unwrap();

    let undo = undo_of_last(&cluster, "root", "shop");
    assert!(undo.ends_with("--in-place --prefix cart/ --missing"), "{undo}");
    check(&cluster, "root", &format!("{undo} --database 0"), false, "have no databases");
    check(&cluster, "root", &format!("{undo} --yes"), true, "1 connection of user shop");
    let keys = |keyspace: &str| {
        let all = root(&cluster, &format!("kv get  --prefix --keyspace {keyspace}"));
        ["cart/1", "cart/2", "order/1", "order/2"].map(|key| all.contains(key))
    };
    assert_eq!(keys("shop"), [true, true, true, false]);

    root(&cluster, "backup restore shop --as copy --prefix cart/ --exclude cart/2");
    assert_eq!(keys("copy"), [true, false, false, false]);

    let file = backup.path().join("orders.db");
    let line = format!("backup restore shop --to-file {} --prefix order/ --json", file.display());
    assert_eq!(root(&cluster, &line).parse::<Value>().unwrap()["loaded"], 1);
    let content = String::from_utf8_lossy(&std::fs::read(file).unwrap()).into_owned();
    assert!(content.contains("value-of-order/1") && !content.contains("value-of-cart"));
}

/// One scan, with the names that it has returned so far.
struct Scan {
    command: &'static str,
    cursor: String,
    names: BTreeSet<Vec<u8>>,
}

impl Scan {
    /// Returns whether it has ended.
    fn step(&mut self, redis: &mut Redis) -> bool {
        let reply = redis.reply(&format!("{} {} COUNT 100", self.command, self.cursor));
        let Reply::Array(page) = reply else { panic!("{reply:?}") };
        let [Reply::Bulk(cursor), Reply::Array(items)] = &page[..] else { panic!("{page:?}") };
        for item in items {
            let Reply::Bulk(name) = item else { panic!("{item:?}") };
            self.names.extend(name.starts_with(b"n").then(|| name.to_vec()));
        }
        self.cursor = String::from_utf8(cursor.to_vec()).unwrap();
        self.cursor == "0"
    }
}

#[test]
#[ignore = "slow"]
fn scans_and_blocked_clients_continue_across_switches() {
    const NAMES: usize = 1000;
    let cluster = Cluster::start(&steady().nodes(1));
    root(&cluster, "keyspace create players --level linearizable --data redis --select 2");
    let mut redis = Redis::open(&cluster, 0, "SELECT 2");
    let each = |form: fn(usize) -> String| (0..NAMES).map(form).collect::<Vec<_>>().join(" ");
    // With one tag, all keys are in one bucket, whose order depends on the seed.
    redis.check(&format!("MSET {}", each(|number| format!("n{number}{{tag}} 1"))), "OK");
    redis.check(&format!("HSET hash {}", each(|number| format!("n{number} 1"))), "Integer");
    redis.check(&format!("SADD set {}", each(|number| format!("n{number}"))), "Integer");
    redis.check(&format!("ZADD zset {}", each(|number| format!("1 n{number}"))), "Integer");

    let mut blocked = Redis::open(&cluster, 0, "SELECT 2");
    blocked.0.send(&[&["BLPOP".into(), "jobs".into(), "0".into()]]);
    wait_until("it blocks", || redis.text("INFO clients").contains("blocked_clients:1"));

    let mut scans = ["SCAN", "HSCAN hash", "SSCAN set", "ZSCAN zset"].map(|command| Scan {
        command,
        cursor: "0".to_owned(),
        names: BTreeSet::new(),
    });
    let mut switch = |redis: &mut Redis, settings: &str| {
        assert!(scans.iter_mut().all(|scan| !scan.step(redis)));
        root(&cluster, &format!("keyspace alter players {settings} --yes"));
    };
    for shards in [4, 2, 3] {
        switch(&mut redis, &format!("--shards {shards}"));
    }
    redis.check("RPUSH jobs first", "Integer");
    assert!(format!("{:?}", blocked.0.receive()).contains("first"));
    switch(&mut redis, "--level eventual --unset shards");

    for mut scan in scans {
        while !scan.step(&mut redis) {}
        assert_eq!(scan.names.len(), NAMES, "{}", scan.command);
    }
}
