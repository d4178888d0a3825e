//! Teams with keyspaces of their own on a cluster of three: homes, scripts, quotas, copies and the
//! audit log.

use crate::harness::cluster::{Cluster, steady};
use crate::harness::process::run;
use crate::harness::redis::Redis;
use quorate_client::{Client, Config, User, pb};
use quorate_resp::Reply;
use serde_json::Value;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);

pub fn arguments(cluster: &Cluster, user: &str, line: &str) -> Vec<String> {
    let line = format!("{line} --user {user}:pw --timeout 30s --endpoints {}", cluster.endpoints());
    line.split(' ').map(str::to_owned).collect()
}

/// Runs the program as `user`, and checks whether it succeeds and what it prints. Returns its
/// standard output.
pub fn check(cluster: &Cluster, user: &str, line: &str, succeeds: bool, expect: &str) -> String {
    let output = run(&arguments(cluster, user, line));
    let [out, err] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    assert!(
        output.status.success() == succeeds && (out.contains(expect) || err.contains(expect)),
        "{line}:\n{out}{err}"
    );
    out
}

pub fn root(cluster: &Cluster, line: &str) -> String {
    check(cluster, "root", line, true, "")
}

pub fn client(cluster: &Cluster, user: &str) -> Client {
    let mut config = Config::new(cluster.endpoints().split(',').map(str::to_owned));
    config.user = Some(User { name: user.into(), password: "pw".into() });
    config.timeout = TIMEOUT;
    Client::connect(config).unwrap()
}

#[tokio::test]
#[ignore = "slow"]
async fn teams_share_a_cluster() {
    let cluster = Cluster::start(&steady());
    root(&cluster, "keyspace create shop --level linearizable --audit deletes");
    root(&cluster, "keyspace create carts --level causal --data redis --select 2");
    root(&cluster, "keyspace create jobs --level linearizable --data redis --shards 4");
    root(&cluster, "user add shop:pw --home shop --home carts --owner");
    check(&cluster, "root", "user add typo:pw --home shoop", false, "user typo was not added");
    owners_and_readers(&cluster);
    scripts(&cluster);
    own_health(&cluster);
    quotas(&cluster);
    copy_redis_data(&cluster);
    copy_etcd_keys(&cluster).await;
    audit(&cluster);
}

fn owners_and_readers(cluster: &Cluster) {
    check(cluster, "shop", "kv put public/a secret-value", true, "");
    check(cluster, "shop", "kv put private 1", true, "");
    check(cluster, "shop", "kv delete private", true, "");
    check(cluster, "shop", "kv put a 1 --keyspace default", false, "permission denied");
    assert_eq!(check(cluster, "shop", "keyspace list", true, "carts").lines().count(), 3);
    let dir = tempfile::tempdir().unwrap();
    let save = |keyspace: &str| {
        format!("snapshot save {}/{keyspace} --keyspace {keyspace}", dir.path().display())
    };
    ["shop", "carts"]
        .into_iter()
        .for_each(|keyspace| drop(check(cluster, "shop", &save(keyspace), true, "")));
    root(cluster, "role add readers");
    check(
        cluster,
        "root",
        "role grant readers read --keyspace shop --prefix public/",
        true,
        "prefix public/",
    );
    root(cluster, "user add ann:pw --role readers");
    check(cluster, "ann", "kv get public/a --keyspace shop", true, "secret-value");
    for line in [
        "kv get private --keyspace shop",
        "kv put public/a 2 --keyspace shop",
        "kv get public/a",
        &save("jobs"),
    ] {
        check(cluster, "ann", line, false, "permission denied");
    }
}

/// The keys are in several shards, and some leaders are on other nodes.
fn scripts(cluster: &Cluster) {
    root(cluster, "role add app");
    root(cluster, "role grant app readwrite --prefix app/");
    root(cluster, "user add app:pw --home jobs --role app");
    let mut app = Redis::log_in(cluster, 0, "app");
    let mut admin = Redis::log_in(cluster, 1, "root");
    admin.check("KEYSPACE jobs", "OK");
    admin.until("SET other secret-value", "OK");
    app.until("SCRIPT LOAD return~1", "Bulk");
    for number in 0..8 {
        app.check(&format!("EVAL return~redis.call('set',KEYS[1],1) 1 app/{number}"), "OK");
        app.check(&format!("EVAL return~redis.call('get','other') 1 app/{number}"), "NOPERM");
        app.check(
            &format!("EVAL return~redis.call('mget',KEYS[1],KEYS[2],'other') 2 app/0 app/{number}"),
            "NOPERM",
        );
        app.check(&format!("EVAL return~redis.call('publish','other',1) 1 app/{number}"), "NOPERM");
    }
    admin.check("FUNCTION LOAD #!lua~name=l\nredis.register_function('f',function()~return~redis.call('get','other')~end)", "Bulk");
    app.check("FCALL f 0", "NOPERM");
    app.check("FLUSHALL", "NOPERM");
    app.check("EVAL return~redis.acl_check_cmd('get','other') 0", "Null");
    app.check("EVAL return~redis.acl_check_cmd('get','app/0') 0", "Integer(1)");
    app.check("EVAL return~redis.call('flushall') 0", "NOPERM");
    check(cluster, "root", "audit --kind refusal", true, "FCALL");
    assert!(matches!(app.reply("KEYS *"), Reply::Array(keys) if keys.len() == 8));
}

fn quotas(cluster: &Cluster) {
    root(
        cluster,
        "keyspace create small --level causal --data redis --quota-connections 1 --quota-bytes 64kb",
    );
    root(cluster, "user add small:pw --home small --owner");
    let mut first = Redis::log_in(cluster, 0, "small");
    Redis::connect(&cluster[0].addresses.redis).check("AUTH small pw", "quota of 1 connections");
    first.check(&format!("SET large {}", "x".repeat(100_000)), "quota of 65536 bytes");
    let [one, two, append] =
        ["SET one", "SET two", "APPEND one"].map(|start| format!("{start} {}", "x".repeat(40_000)));
    for line in ["MULTI", &one, &two] {
        assert!(!first.reply(line).is_error());
    }
    first.check("EXEC", "quota of 65536 bytes");
    first.check(&one, "OK");
    first.until(&two, "quota of 65536 bytes");
    first.check("FLUSHALL", "OK");
    first.until("SET small 1", "OK");
    root(cluster, "keyspace alter small --quota-requests-per-s 1");
    first.until("GET small", "quota of 1 requests per second");
    Redis::log_in(cluster, 0, "app").check("GET app/0", "Bulk");
    drop(first);
    Redis::log_in(cluster, 0, "small").until("GET small", "Bulk");
    let convert = "keyspace alter small --level linearizable --quota-connections 5 --yes";
    check(cluster, "root", convert, true, "causal -> linearizable");
    root(cluster, "keyspace alter small --unset quota-requests-per-s");
    Redis::log_in(cluster, 0, "small").until(&append, "The keyspace has a quota of 65536 bytes");
    root(cluster, "keyspace delete small --yes --keep 0s");
    let again = "keyspace create small --level linearizable";
    check(cluster, "root", again, false, "user small, role small");
    root(cluster, &format!("{again} --keep-rights"));
    root(cluster, "kv put k v --keyspace small");
    check(
        cluster,
        "root",
        "kv compact 9000000000000000000 --yes --keyspace small",
        false,
        "future revision",
    );
    check(
        cluster,
        "root",
        "snapshot save small.rdb --for-valkey --keyspace small",
        false,
        "has etcd keys",
    );
    root(cluster, "user delete small --yes");
    assert!(!root(cluster, "role list").contains("small"));
}

/// From causal to linearizable with shards, and back, while clients of two nodes count.
fn copy_redis_data(cluster: &Cluster) {
    let mut shop = Redis::log_in(cluster, 0, "shop");
    for line in [
        "HSET h a 1 b 2",
        "SADD s x y",
        "ZADD z 1.5 m",
        "SET t 1 EX 99999",
        "LB.CREATE b{",
        "LB.CREATE {b}",
        "LB.ADD {b} 5 ann",
    ] {
        assert!(!shop.reply(line).is_error(), "{line}");
    }
    let sharded = "keyspace alter carts --level linearizable --shards 4 --yes";
    check(cluster, "root", sharded, false, "a leaderboard in a sharded keyspace can have braces");
    shop.check("LB.DROP b{", "");
    let is_done = AtomicBool::new(false);
    let count = |mut redis: Redis| {
        let mut done = 0;
        let mut unknown = 0;
        let deadline = Instant::now() + 5 * TIMEOUT;
        while !is_done.load(Ordering::Relaxed) && Instant::now() < deadline {
            match redis.reply("INCR n") {
                Reply::Error(text) => unknown += i64::from(text.starts_with(b"UNKNOWN")),
                _ => done += 1,
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        (done, unknown)
    };
    let [(one, unknown_one), (two, unknown_two)] = std::thread::scope(|scope| {
        let clients = [1, 2].map(|at| Redis::log_in(cluster, at, "shop"));
        let counting = clients.map(|redis| scope.spawn(|| count(redis)));
        check(cluster, "root", sharded, true, "converted keyspace carts");
        shop.check("LB.TOP {b} 1", "ann");
        let eventual = "keyspace alter carts --level eventual --unset shards --yes";
        check(cluster, "root", eventual, true, "converted keyspace carts");
        is_done.store(true, Ordering::Relaxed);
        counting.map(|thread| thread.join().unwrap())
    });
    check(cluster, "root", "keyspace show carts", true, "eventual");
    shop.check("QUORUM READS 3", "OK");
    shop.check("LB.TOP {b} 1", "ann");
    shop.check("LB.DROP {b}", "");
    let Reply::Bulk(total) = shop.reply("GET n") else { panic!("there is no counter") };
    let total: i64 = str::from_utf8(&total).unwrap().parse().unwrap();
    assert!(
        (one + two..=one + two + unknown_one + unknown_two).contains(&total),
        "{total} of {one} + {two}"
    );
    for (line, expect) in
        [("HGET h b", "2"), ("SCARD s", "2"), ("ZSCORE z m", "1.5"), ("TTL t", "Integer(99")]
    {
        shop.check(line, expect);
    }
    lists_and_streams(cluster);
}

/// A keyspace without a leader has neither.
fn lists_and_streams(cluster: &Cluster) {
    let mut app = Redis::log_in(cluster, 0, "app");
    for line in [
        "RPUSH app/l a b",
        "XADD app/x 1-1 f v",
        "XGROUP CREATE app/x g 0",
        "XREADGROUP GROUP g c STREAMS app/x >",
    ] {
        assert!(!app.reply(line).is_error(), "{line}");
    }
    check(
        cluster,
        "root",
        "keyspace alter jobs --level causal --unset shards --yes",
        false,
        "a list needs a leader",
    );
    app.check("WATCH app/l", "OK");
    let mut blocked = Redis::log_in(cluster, 1, "app");
    let blocked = std::thread::spawn(move || blocked.reply("BLPOP app/empty 0"));
    root(cluster, "keyspace alter jobs --level sequential --unset shards --yes");
    app.check("RPUSH app/empty served", "Integer(1)");
    assert!(format!("{:?}", blocked.join().unwrap()).contains("served"));
    for (line, expect) in [
        ("MULTI", "OK"),
        ("DEL app/l", "QUEUED"),
        ("EXEC", "Null"),
        ("LINDEX app/l 1", "b"),
        ("XPENDING app/x g", "1-1"),
        ("FCALL f 0", "NOPERM"),
    ] {
        app.check(line, expect);
    }
}

async fn copy_etcd_keys(cluster: &Cluster) {
    let shop = client(cluster, "shop");
    let lease = shop.lease_grant(300, 0).await.unwrap().id;
    shop.txn(
        quorate_client::Txn::new()
            .then(pb::PutRequest { key: "leased".into(), lease, ..Default::default() }.into()),
    )
    .await
    .unwrap();
    let all = || {
        shop.range(pb::RangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            ..Default::default()
        })
    };
    let before = all().await.unwrap();
    check(cluster, "root", "keyspace copy shop shop-new", true, "1 left behind");
    check(cluster, "root", "keyspace copy shop shop-new", false, "choose another name");
    root(cluster, "keyspace delete shop --yes");
    root(cluster, "keyspace copy shop-new shop --keep-rights");
    let after = all().await.unwrap();
    assert!(after.kvs.iter().eq(before.kvs.iter().filter(|pair| pair.lease == 0)));
    assert!(after.header.unwrap().revision > before.header.unwrap().revision);
    let dir = tempfile::tempdir().unwrap();
    check(cluster, "shop", &format!("snapshot save {}/copied", dir.path().display()), true, "");
}

fn audit(cluster: &Cluster) {
    Redis::connect(&cluster[0].addresses.redis)
        .check("AUTH secret-value secret-value", "WRONGPASS");
    check(cluster, "shop", "audit", false, "permission denied");
    root(cluster, "keyspace create grows --level linearizable --data redis --replicas 3");
    root(cluster, "keyspace split grows");
    let log = root(cluster, "audit --json --limit 10000");
    assert!(!log.contains("shard=null"), "{log}");
    let events: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    for (user, action, keyspace, outcome) in [
        ("root", "UserAdd", None, "ok"),
        ("root", "RoleGrantKeyspace", None, "ok"),
        ("root", "create keyspace", Some("shop"), "ok"),
        ("root", "convert keyspace", Some("carts"), "ok"),
        ("root", "copy keyspace", Some("shop"), "ok"),
        ("root", "split keyspace", Some("grows"), "ok"),
        ("shop", "DeleteRange", Some("shop"), "ok"),
        ("shop", "Snapshot", Some("carts"), "started"),
        ("shop", "Put", Some("default"), "etcdserver: permission denied"),
        ("small", "FLUSHALL", Some("small"), "ok"),
        ("app", "FLUSHALL", Some("jobs"), "NOPERM"),
    ] {
        let is_it = |event: &Value| {
            (&event["user"], &event["action"], &event["outcome"])
                == (&user.into(), &action.into(), &outcome.into())
                && event["keyspace"].as_str() == keyspace
                && event["from"] == "127.0.0.1"
        };
        assert!(events.iter().any(is_it), "{user} {action}:\n{log}");
    }
    assert!(
        log.contains("WRONGPASS")
            && !log.contains("secret-value")
            && !log.contains("pw")
            && !log.contains("$2"),
        "{log}"
    );
    assert!(
        !events.iter().any(|event| event["action"] == "Put" && event["outcome"] == "ok"),
        "only deletes"
    );
}

/// A tenant sees its own keyspaces, errors and slow commands, on whichever node these are executed.
fn own_health(cluster: &Cluster) {
    for at in 0..3 {
        let mut app = Redis::log_in(cluster, at, "app");
        Redis::log_in(cluster, at, "root").check("CONFIG SET slowlog-log-slower-than 1000", "OK");
        app.check("CLIENT SETNAME worker", "OK");
        app.check("EVAL for~i=1,5e6~do~end~return~7 1 app/culprit", "7");
        ["app/culprit", "worker"].into_iter().for_each(|part| app.check("SLOWLOG GET 1", part));
        app.check("SLOWLOG GET -2", "ERR count");
        assert!(
            !format!("{:?}", Redis::log_in(cluster, at, "shop").reply("SLOWLOG GET -1"))
                .contains("culprit")
        );
    }
    let status = |user| {
        let arguments = arguments(cluster, user, "status --json");
        String::from_utf8(run(&arguments.iter().map(String::as_str).collect::<Vec<_>>()).stdout)
            .unwrap()
    };
    assert!(["root", "app"].map(status).iter().all(|status| status.contains("app/culprit")));
    let other = status("shop");
    assert!(
        other.contains("\"carts\"")
            && !other.contains("culprit")
            && !other.contains("\"name\": \"jobs\""),
        "{other}"
    );
}
