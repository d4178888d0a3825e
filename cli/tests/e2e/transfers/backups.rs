//! A continuous backup in a directory, with users and a key: undos, damage, and a new cluster.

use crate::harness::cluster::{Cluster, steady};
use crate::harness::process::{free_address, run, start};
use crate::harness::redis::Redis;
use crate::teams::{check, client, root};
use quorate_client::pb;
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::time::Duration;

const KEY: &str = "a-key-with-more-than-thirty-two-characters";
const FUNCTION: &str =
    "FUNCTION LOAD #!lua~name=f\nredis.register_function('seven',function()return~7~end)";

fn json(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&root(cluster, &format!("{line} --json"))).unwrap()
}

#[tokio::test]
#[ignore = "slow"]
async fn a_mistake_is_undone_and_a_cluster_is_restored() {
    let mut cluster = Cluster::start(&steady());
    let dir = tempfile::tempdir().unwrap();
    let base = dir.path().to_str().unwrap();
    fs::write(dir.path().join("key"), KEY).unwrap();
    fs::write(dir.path().join("wrong"), KEY.to_uppercase()).unwrap();
    root(&cluster, "keyspace create shop --level linearizable");
    root(&cluster, "keyspace create carts --level causal --data redis");
    root(&cluster, "keyspace create jobs --level linearizable --data redis --shards 4");
    root(&cluster, "user add shop:pw --home shop --home carts --owner");
    let mut carts = Redis::log_in(&cluster, 0, "shop");
    carts.check("HSET cart lamp 2", "1");
    carts.until("WAIT 2 0", "Integer(2)");
    check(&cluster, "root", "backup status", false, "no continuous backup");
    refuse_wrong_destinations(&cluster);
    root(
        &cluster,
        &format!("backup enable {base}/bucket --encryption-key-file {base}/key --keep 30d"),
    );
    let shorter = format!("backup enable {base}/bucket --encryption-key-file {base}/key --keep 6m");
    check(&cluster, "root", &shorter, false, "shortens the retention from 30 days");
    check(
        &cluster,
        "root",
        &format!("backup enable {base}/plain"),
        false,
        "the new backup is not encrypted",
    );
    check(
        &cluster,
        "root",
        &format!("backup enable {base}/bucket --encryption-key-file {base}/key"),
        true,
        "kept for 30 days",
    );
    let own = check(&cluster, "shop", "backup status", true, "carts");
    assert!(!own.contains("jobs") && !own.contains(base), "{own}");
    check(&cluster, "shop", "backup disable --yes", false, "permission denied");
    check(
        &cluster,
        "root",
        &format!("backup enable {base}/bucket --encryption-key-file {base}/wrong"),
        false,
        "has another key",
    );

    let [jobs, shop] =
        ["jobs", "shop"].map(|name| json(&cluster, &format!("keyspace show {name}"))["id"].clone());
    let at = undo_flush(&cluster);
    undo_delete(&cluster).await;
    // The name belonged to another keyspace then.
    assert_eq!(json(&cluster, &format!("backup restore jobs --at {at} --as again"))["loaded"], 5);
    root(&cluster, "backup verify");
    damage(&cluster, &dir.path().join(format!("bucket/shards/{jobs}")), &at);
    cluster.kill_all();
    restore_cluster(base, &at);
    fs::remove_dir_all(format!("{base}/bucket/shards/{shop}")).unwrap();
    restore_without_shop(base, &at);
}

/// Returns the time of the flush.
fn undo_flush(cluster: &Cluster) -> String {
    let mut redis = Redis::log_in(cluster, 0, "root");
    redis.until("KEYSPACE jobs", "OK");
    for line in [FUNCTION, "MSET a 1 b 2 c 3", "RPUSH list x y", "SET later 1 EX 3600"] {
        assert!(!redis.reply(line).is_error(), "{line}");
    }
    // Times have milliseconds.
    std::thread::sleep(Duration::from_millis(5));
    redis.check("FLUSHALL", "OK");
    let log = json(cluster, "backup log jobs b");
    assert_eq!([&log[0]["change"], &log[1]["change"]], ["changed", "flushed"], "{log}");
    let at = log[1]["at"].as_str().unwrap().to_owned();
    check(
        cluster,
        "root",
        &format!("backup restore jobs --at {at} --as shop"),
        false,
        "keyspace shop exists",
    );
    check(
        cluster,
        "root",
        "backup restore jobs --at 2020-01-01T00:00Z --as old",
        false,
        "No earlier moment",
    );
    check(
        cluster,
        "root",
        &format!("backup restore jobs --at {at} --as before"),
        true,
        "restored 5 keys",
    );
    root(cluster, &format!("backup restore jobs --at {at} --in-place --yes"));
    check_jobs(&mut Redis::log_in(cluster, 1, "root"));
    check(cluster, "root", "backup restore carts --as carts-before", true, "restored 1 key");
    check(
        cluster,
        "root",
        "backup restore carts --at now --in-place --missing",
        false,
        "needs a keyspace with a leader",
    );
    at
}

fn check_jobs(redis: &mut Redis) {
    redis.until("KEYSPACE jobs", "OK");
    redis.until("EXISTS a b c", "Integer(3)");
    redis.check("LLEN list", "Integer(2)");
    redis.check("TTL later", "Integer(3");
    redis.check("FCALL seven 1 a", "Integer(7)");
}

async fn undo_delete(cluster: &Cluster) {
    let shop = client(cluster, "shop");
    let put = async |key: &str, lease| {
        let request = pb::PutRequest {
            key: key.to_owned().into(),
            value: "v".into(),
            lease,
            ..Default::default()
        };
        shop.put_with(request).await.unwrap().header.unwrap().revision
    };
    let lease = shop.lease_grant(600, 0xabc).await.unwrap().id;
    put("lock/abc", lease).await;
    put("app/leased", lease).await;
    let revision = put("app/plain", 0).await;
    root(cluster, "kv delete app/ --prefix --yes --keyspace shop");
    let newest = put("other", 0).await;
    let log = json(cluster, "backup log shop");
    assert_eq!([&log[0]["revision"], &log[0]["deleted_keys"]], [revision + 1, 2], "{log}");
    let by_time = json(
        cluster,
        &format!("backup restore shop --at {} --as by-time", log[0]["at"].as_str().unwrap()),
    );
    assert_eq!([&by_time["revision"], &by_time["loaded"], &by_time["skipped"]], [revision, 1, 2]);
    check(
        cluster,
        "root",
        "backup restore shop --revision 9999 --as none",
        false,
        "does not have revision",
    );
    root(cluster, &format!("backup restore shop --revision {revision} --in-place --yes"));
    let keys = check(cluster, "shop", "kv get app/ --prefix", true, "app/plain");
    assert!(!keys.contains("app/leased"), "a key with a lease belongs to the present");
    assert!(put("new", 0).await > newest, "revisions never go back");
}

fn damage(cluster: &Cluster, shard: &Path, at: &str) {
    let files = fs::read_dir(shard).unwrap().map(|file| file.unwrap().path());
    let segments = files.filter(|file| file.extension().is_some_and(|kind| kind == "log"));
    let segments: Vec<_> = segments.map(|file| (fs::read(&file).unwrap(), file)).collect();
    let restore = format!("backup restore jobs --at {at} --as damaged");
    segments
        .iter()
        .for_each(|(content, file)| fs::write(file, &content[..content.len() - 1]).unwrap());
    check(cluster, "root", &restore, false, ".log is damaged");
    segments.iter().for_each(|(_, file)| fs::remove_file(file).unwrap());
    check(cluster, "root", &restore, false, ".log is missing");
    check(cluster, "root", "backup verify jobs", false, "can be restored");
    assert!(!root(cluster, "keyspace list").contains("damaged"));
    segments.iter().for_each(|(content, file)| fs::write(file, content).unwrap());
}

/// The objects of the keyspace that was `shop` at this moment are lost.
fn restore_without_shop(base: &str, at: &str) {
    let restore = |options: &str| {
        let node = format!("--cluster-token third --name rest --data-dir {base}/rest");
        let line = format!(
            "backup restore-cluster {base}/bucket --at {at} --encryption-key-file {base}/key {node} {options}"
        );
        run(&line.split_whitespace().collect::<Vec<_>>())
    };
    assert!(!restore("").status.success());
    let output = restore("--allow-incomplete");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    assert!(
        text.contains("keyspace \"shop\" starts empty")
            && text.contains("restored keyspace \"jobs\""),
        "{text}"
    );
}

fn restore_cluster(base: &str, at: &str) {
    let said = |line: String| {
        let output = run(&line.split(' ').collect::<Vec<_>>());
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let node = format!("--cluster-token second --name alone --data-dir {base}/alone");
    for (key, expect) in [("wrong", "key is wrong"), ("key", "start it with")] {
        let text = said(format!(
            "backup restore-cluster {base}/bucket --at {at} --encryption-key-file {base}/{key} {node}"
        ));
        assert!(text.contains(expect), "{text}");
    }
    let clients = free_address();
    let redis = free_address();
    let serve = format!("serve {node} --listen-client {clients} --listen-redis {redis}");
    let mut process =
        start(&serve.split(' ').collect::<Vec<_>>(), Path::new(&format!("{base}/log")));
    process.wait_for("ready: ");
    // The first read has the raised revision, and Lua can write it.
    let read = said(format!("kv get none --json --endpoints {clients} --user shop:pw"));
    let revision = serde_json::from_str::<Value>(&read).unwrap()["revision"].as_i64().unwrap();
    assert!((10_i64.pow(9)..10_i64.pow(14)).contains(&revision), "{read}");

    check_jobs(&mut Redis::log_in_at(&redis, "root"));
    let mut carts = Redis::log_in_at(&redis, "shop");
    carts.until("HGET cart lamp", "2");
    carts.check("HINCRBY cart lamp 1", "Integer(3)");
    let enable = format!(
        "backup enable {base}/bucket --encryption-key-file {base}/key --endpoints {clients} --user root:pw"
    );
    let text = said(enable);
    assert!(text.contains("the backup of another cluster"), "{text}");
}

fn refuse_wrong_destinations(cluster: &Cluster) {
    let no_port = "backup enable s3://bucket/prefix --s3-endpoint http://127.0.0.1:99999";
    check(cluster, "root", no_port, false, "valid URL");
}

#[test]
fn each_destination_keeps_its_retention() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(&crate::harness::cluster::steady().nodes(1));
    let enable = format!("backup enable {}/main --no-wait", dir.path().display());
    cluster.run(&format!("{enable} --keep 30d"));
    cluster.run(&format!("{enable} --keep 90d"));
    cluster
        .run(&format!("backup enable {}/drill --no-wait --keep 30s --yes", dir.path().display()));
    cluster.run("backup disable --yes");
    let status: Value = serde_json::from_str(&cluster.run(&format!("{enable} --json"))).unwrap();
    assert_eq!(status["keep_s"], 90 * 86_400);
}
