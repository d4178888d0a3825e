//! Features that must work together with levels, tenants, backups and the protection of peers.

use crate::harness::cluster::{Cluster, launcher, steady};
use crate::harness::process::{run, start, survey, wait_until};
use crate::harness::redis::Redis;
use crate::transfers::redis_files::{redis, send_request};
use quorate_redis_oracle::Server;
use quorate_resp::{Protocol, Reply};

fn transaction(client: &mut Redis, line: &str) -> String {
    client.check("MULTI", "OK");
    client.check(line, "QUEUED");
    client.text("EXEC")
}

/// What a command prints that must fail.
fn refusal(cluster: &Cluster, line: &str) -> String {
    let line = format!("{line} --endpoints {}", cluster.endpoints());
    let output = run(&line.split(' ').collect::<Vec<_>>());
    assert!(!output.status.success(), "{line}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn an_eventual_keyspace_watches_throttles_sorts_and_splits() {
    let cluster = Cluster::start(&steady());
    cluster.run("keyspace create carts --level eventual --data redis --replicas 2 --shards 2");
    let [mut one, mut other] = [0, 1].map(|at| Redis::open(&cluster, at, "KEYSPACE carts"));
    one.until("WATCH cart", "local_conditions");
    one.until("CL.THROTTLE limit 0 1 3600", "local_conditions");
    cluster.run("keyspace alter carts --local-conditions --yes");

    // One of the nodes has no replica of the key.
    for at in 0..3 {
        let mut client = Redis::open(&cluster, at, "KEYSPACE carts");
        client.check("WATCH cart", "OK");
        assert!(transaction(&mut client, "SET cart same").contains("OK"));
        client.check("WATCH cart", "OK");
        other.check("SET cart different", "OK");
        other.check("SET cart same", "OK");
        assert!(transaction(&mut client, "SET cart lost").contains("Null"));
        client.check("GET cart", "same");
    }
    one.check("CL.THROTTLE limit 0 1 3600", "[Integer(0)");
    other.check("CL.THROTTLE limit 0 1 3600", "[Integer(1)");

    one.check("SADD {a}ids 1 2", "2");
    one.check("MSET {a}weight1 9 {a}weight2 5 {a}name2 light", "OK");
    assert!(cluster.run("keyspace split carts --shards 4").contains("converted"));
    one.check("SORT {a}ids BY {a}weight* GET {a}name* LIMIT 0 1", "light");
    for pattern in ["weight*", "{b}*", "{a*}", "*{a}"] {
        one.check(&format!("SORT {{a}}ids GET {pattern}"), "CROSSSLOT");
    }
}

#[test]
fn a_tenant_has_its_own_notifications_and_flushes_in_scripts() {
    let mut cluster = Cluster::start(&steady().nodes(1));
    for (name, level) in [("shop", "linearizable"), ("carts", "causal")] {
        cluster.run(&format!("keyspace create {name} --data redis --level {level}"));
        cluster.run(&format!("user add {name}:pw --home {name} --owner"));
        let mut tenant = Redis::open(&cluster, 0, &format!("AUTH {name} pw"));
        tenant.check("CONFIG SET notify-keyspace-events E$ timeout 1", "NOPERM");
        tenant.check("CONFIG SET notify-keyspace-events E$", "OK");
    }
    cluster[0].start();
    for login in ["AUTH shop pw", "AUTH carts pw"] {
        let [mut writer, mut subscriber] = [0, 0].map(|at| Redis::open(&cluster, at, login));
        subscriber.check("SUBSCRIBE __keyevent@0__:set", "subscribe");
        writer.until("SET session 1", "OK");
        subscriber.until("PING", "session");
    }
    assert!(
        !Redis::open(&cluster, 0, "AUTH root pw")
            .text("CONFIG GET notify-keyspace-events")
            .contains('$')
    );
    Redis::open(&cluster, 0, "AUTH root pw").check("ACL GETUSER shop", "~*");
    cluster.run("role add part");
    cluster.run("role grant part readwrite --prefix part/");
    cluster.run("user add part:pw --home shop --role part");
    Redis::open(&cluster, 0, "AUTH part pw").check("CONFIG SET notify-keyspace-events K", "NOPERM");

    let mut shop = Redis::open(&cluster, 0, "AUTH shop pw");
    shop.check("EVAL redis.call('flushdb')~return~redis.call('flushall') 0", "OK");
    shop.check("DBSIZE", "Integer(0)");
    let log = cluster.run("audit --json");
    let parts = [r#""user":"shop""#, "FLUSHALL", "127.0.0.1", "script"];
    assert!(log.lines().any(|line| parts.iter().all(|part| line.contains(part))), "{log}");
}

#[test]
fn a_read_only_default_keyspace_still_has_its_users_and_its_catalog() {
    let cluster = Cluster::start(&steady().nodes(1));
    cluster.run("keyspace alter default --read-only");
    assert!(refusal(&cluster, "kv put a 1").contains("read-only"));
    for line in ["user add ann:pw", "keyspace create shop", "kv put a 1 --keyspace shop", "status"]
    {
        cluster.run(line);
    }
    cluster.run("keyspace alter default --unset read-only");
    cluster.run("kv put a 1");
}

#[test]
#[ignore = "slow"]
fn backups_keep_scripts_and_producers_and_can_get_a_new_key() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().display();
    let cluster = Cluster::start(&steady().nodes(1));
    let mut client = Redis::open(&cluster, 0, "KEYSPACE redis");
    let add = "XADD events IDMP producer 17 * a 1";
    let id = client.text(add);
    let digest = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
    client.check("SCRIPT LOAD return~1", digest);
    client.check("EVAL return~2 0", "2");
    cluster.run(&format!("snapshot save {dir}/file.rdb --keyspace redis"));
    cluster.run("keyspace create imported --data redis --shards 3");
    cluster.run(&format!("import {dir}/file.rdb --keyspace imported"));

    for key in ["a", "b", "c"] {
        std::fs::write(temporary.path().join(key), key.repeat(32)).unwrap();
    }
    let with = |key: &str| format!("{dir}/backup --encryption-key-file {dir}/{key}");
    cluster.run(&format!("backup enable {}", with("a")));
    cluster.run("backup restore redis --as restored");
    for name in ["imported", "restored"] {
        let mut client = Redis::open(&cluster, 0, &format!("KEYSPACE {name}"));
        client.check(&format!("EVALSHA {digest} 1 key"), "Integer(1)");
        client.check(add, &id);
        client.check("EVALSHA 7f923f79fe76194c868d7e1d0820de36700eb649 0", "NOSCRIPT");
        client.check("XIDMPRECORD events producer 18 99999999999999-0", "No such message");
    }

    assert!(
        refusal(&cluster, &format!("backup enable {}", with("b")))
            .contains("--old-encryption-key-file")
    );
    for (old, new) in [("a", "b"), ("b", "c")] {
        cluster.run(&format!("backup enable {} --old-encryption-key-file {dir}/{old}", with(new)));
    }
    cluster.run("backup verify");
    cluster.run(&format!("backup verify --from {}", with("c")));
    assert!(
        refusal(&cluster, &format!("backup verify --from {}", with("b"))).contains("key is wrong")
    );
}

#[test]
fn valkey_loads_a_file_with_expiring_fields() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().to_str().unwrap();
    let cluster = Cluster::start(&steady().nodes(1));
    let mut client = Redis::open(&cluster, 0, "KEYSPACE redis");
    client.check("HSET hash a 1 b 2", "2");
    client.check("HPEXPIREAT hash 4102444800000 FIELDS 1 b", "1");
    client.check("XADD events IDMP producer message * a 1", "Bulk");
    client.check("SCRIPT LOAD return~1", "Bulk");
    cluster.run(&format!("snapshot save {dir}/dump.rdb --keyspace redis --for-valkey"));
    let Some(valkey) = Server::valkey_with(&["--dir", dir]) else { return };
    let mut theirs = Redis(valkey.connect(Protocol::Resp2));
    for line in ["HPEXPIRETIME hash FIELDS 2 a b", "HMGET hash a b", "XRANGE events - +"] {
        assert_eq!(theirs.text(line), client.text(line));
    }
}

#[test]
fn a_causal_keyspace_follows_an_import() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(&steady().nodes(1));
    let Some((server, mut source)) = redis(dir.path(), "source.rdb") else { return };
    cluster.run("keyspace create carts --level causal --data redis");
    send_request(&mut source, "SET cart apple");
    let url = format!("redis://{}", server.address());
    let import =
        ["import", &url, "--to", &cluster[0].addresses.redis, "--keyspace", "carts", "--follow"];
    let mut import = start(&import, &dir.path().join("import.log"));
    import.wait_for("caught up");
    // The keyspace itself would refuse both.
    send_request(&mut source, "APPEND cart s");
    send_request(&mut source, "RENAME cart order");
    import.signal("INT");
    assert!(import.wait().success());
    Redis::open(&cluster, 0, "KEYSPACE carts").check("GET order", "apples");
}

#[test]
#[ignore = "slow"]
fn peers_get_tls_and_a_secret_node_by_node() {
    let dir = tempfile::tempdir().unwrap();
    let secret = dir.path().join("secret");
    std::fs::write(&secret, "s".repeat(32)).unwrap();
    // Each write needs both nodes, so no third one can hide a refused connection.
    let mut cluster = Cluster::start(&launcher().nodes(2));
    let protected = ["--peer-auto-tls", "--peer-secret-file", secret.to_str().unwrap()];
    for transition in [&["--peer-transition", "tls,secret"][..], &[]] {
        for at in 0..2 {
            cluster[at].flags =
                protected.iter().chain(transition).map(ToString::to_string).collect();
            cluster[at].start();
            cluster[at].run("kv put a 1");
        }
    }
    // A transition of TLS alone does not make the secret optional.
    cluster[0].flag("--peer-transition", "tls").start();
    wait_until("it is reported", || {
        format!("{:?}", survey(&cluster.endpoints())).contains("runs with --peer-transition")
    });
    cluster[1].flags.clear();
    cluster[1].spawn();
    wait_until("the node is refused", || cluster[1].log().contains("different secrets"));
    refusal(&cluster, "kv put a 2 --timeout 2s");
}

#[test]
fn a_removed_node_refuses_a_session_that_has_seen_a_conversion() {
    let cluster = Cluster::start(&steady().cuttable_links());
    cluster.run("keyspace create carts --level causal --data redis --writes 1");
    let mut at_removed = Redis::open(&cluster, 2, "KEYSPACE carts");
    at_removed.until("SET cart old", "OK");
    Redis::open(&cluster, 0, "KEYSPACE carts").until("GET cart", "old");

    cluster.isolate(2);
    cluster[0].run(&format!("member remove {} --accept-lost-data --yes", cluster[2].name));
    cluster[0].run("keyspace alter carts --level linearizable --unset writes --shards 2 --yes");
    let mut writer = Redis::open(&cluster, 0, "KEYSPACE carts");
    writer.until("SET cart new", "OK");
    let resume = resume_after_leaving(&mut writer);

    at_removed.check("GET cart", "old");
    at_removed.check(&resume, "OK");
    at_removed.check("GET cart", "Error");
    let mut at_member = Redis::open(&cluster, 1, &resume);
    at_member.check("KEYSPACE carts", "OK");
    at_member.check("GET cart", "new");
}

#[test]
fn a_token_covers_the_keyspaces_that_a_connection_has_left() {
    let cluster = Cluster::start(&steady().cuttable_links());
    for level in ["causal", "sequential"] {
        cluster.run(&format!("keyspace create {level} --level {level} --data redis"));
    }
    let mut sessions = ["causal", "sequential"].map(|level| {
        let choose = format!("KEYSPACE {level}");
        let [mut writer, mut reader] = [0, 2].map(|at| Redis::open(&cluster, at, &choose));
        writer.until("SET cart old", "OK");
        reader.until("GET cart", "old");
        (writer, reader)
    });

    cluster.isolate(2);
    for (writer, reader) in &mut sessions {
        writer.until("SET cart new", "OK");
        reader.check(&resume_after_leaving(writer), "OK");
        reader.check("GET cart", "Error");
    }
}

/// Lets a connection choose another keyspace. Returns the command that continues its session.
fn resume_after_leaving(client: &mut Redis) -> String {
    client.until("KEYSPACE redis", "OK");
    let Reply::Bulk(token) = client.reply("SESSION") else { panic!("a token is a string") };
    format!("SESSION {}", str::from_utf8(&token).unwrap())
}
