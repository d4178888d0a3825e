//! `quorate import` copies a running Redis or etcd, follows its changes, and ends with everything
//! that the source has.

use crate::harness::cluster::{Cluster, launcher, redis_as_root};
use crate::harness::process::{run, start, take_turn, wait_until, without_login};
use crate::transfers::redis_files::{fill, redis, send_request};
use quorate_processes::Addresses;
use quorate_redis_oracle::{Connection, Server};
use quorate_resp::{Protocol, Reply};
use std::path::Path;

#[test]
fn redis_is_imported_while_it_changes() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let Some((server, mut source)) = redis(dir.path(), "source.rdb") else {
        return;
    };
    fill(&mut source);
    let cluster = Cluster::start(&launcher().nodes(1));
    let Addresses { client: clients, redis: redis_clients, .. } = cluster[0].addresses.clone();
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
    import.wait_for("0 different from a second dump");
    assert!(import.wait().success());
    let digest = send_request(&mut source, "DEBUG DIGEST");

    let copy = dir.path().join("copy.rdb").to_str().unwrap().to_owned();
    let saved = run(&["snapshot", "save", &copy, "--endpoints", &clients, "--keyspace", "redis"]);
    assert!(saved.status.success());
    let (_copy, mut copied) = redis(dir.path(), "copy.rdb").unwrap();
    assert_eq!(send_request(&mut copied, "DEBUG DIGEST"), digest);
}

#[test]
fn changes_from_a_replica_reach_the_database_that_its_primary_had_selected() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let Some((primary, mut writer)) = redis(dir.path(), "primary.rdb") else { return };
    let (replica, mut reader) = redis(dir.path(), "replica.rdb").unwrap();
    for connection in [&mut writer, &mut reader] {
        send_request(connection, "CONFIG SET repl-diskless-sync-delay 0");
        send_request(connection, "SELECT 3");
    }
    send_request(&mut reader, &format!("REPLICAOF {}", primary.address()).replace(':', " "));
    let mut add = || {
        send_request(&mut writer, "INCRBY balance 50");
        wait_until("the replica has it", || {
            send_request(&mut writer, "WAIT 1 100") == Reply::Integer(1)
        });
    };
    // The first one can be in the dump file. The second one selects the database in the stream.
    add();
    add();
    let cluster = Cluster::start(&launcher().nodes(1));
    let to = &cluster[0].addresses.redis;
    let url = format!("redis://{}", replica.address());
    let mut import =
        start(&["import", &url, "--to", to, "--follow"], &dir.path().join("import.log"));
    import.wait_for("caught up");
    add();
    import.signal("INT");
    assert!(import.wait().success());
    let mut copy = redis_as_root(to.parse().unwrap());
    assert_eq!(send_request(&mut copy, "DBSIZE"), Reply::Integer(0));
    send_request(&mut copy, "SELECT 3");
    assert_eq!(send_request(&mut copy, "GET balance"), Reply::text("150"));
}

#[test]
fn an_import_fails_instead_of_ending_with_other_data() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let Some((server, mut source)) = redis(dir.path(), "source.rdb") else { return };
    let cluster = Cluster::start(&launcher().nodes(1));
    let to = &cluster[0].addresses.redis;
    let url = format!("redis://{}/0", server.address());
    let import = |log| {
        start(&["import", &url, "--to", to, "--follow", "--no-compare"], &dir.path().join(log))
    };
    send_request(&mut source, "CONFIG SET repl-diskless-sync-delay 0");
    let mut moved = import("moved.log");
    moved.wait_for("caught up");
    for line in ["SELECT 1", "SET a 1", "MOVE a 0"] {
        send_request(&mut source, line);
    }
    moved.wait_for("has come from database 1");
    assert!(!moved.wait().success());

    let mut copy = redis_as_root(to.parse().unwrap());
    for (connection, name) in [(&mut source, "new"), (&mut copy, "present")] {
        let code = format!("#!lua name={name}\nredis.register_function('f', function() end)");
        connection.send_request(&["FUNCTION".into(), "LOAD".into(), code.into()]);
    }
    import("functions.log").wait_for("the functions conflict");

    send_request(
        &mut source,
        &format!("REPLICAOF 127.0.0.1 {}", quorate_processes::free_port().unwrap()),
    );
    import("orphan.log").wait_for("has lost its primary");
    assert_eq!(send_request(&mut copy, "DBSIZE"), Reply::Integer(0));
}

#[test]
fn a_file_with_pending_entries_is_loaded_into_another_server() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let Some((server, mut other)) = redis(dir.path(), "other.rdb") else { return };
    for line in
        ["XADD s 1-1 a b", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >", "SAVE"]
    {
        send_request(&mut other, line);
    }
    let pending = send_request(&mut other, "XPENDING s g");
    send_request(&mut other, "DEL s");
    let file = dir.path().join("other.rdb");
    let import = ["import", file.to_str().unwrap(), "--to", &server.address().to_string()];
    assert!(without_login().args(import).status().unwrap().success());
    assert_eq!(send_request(&mut other, "XPENDING s g"), pending);
}

/// Two primaries: the first has the slots of `{b}` and `{c}`, and the second those of `{a}` and
/// `{d}`.
fn start_cluster(dir: &Path) -> Option<[(Server, Connection); 2]> {
    let ports = [(); 2].map(|()| quorate_processes::free_port().unwrap().to_string());
    let [first, second] =
        [(&ports[0], "0 8191"), (&ports[1], "8192 16383")].map(|(port, slots)| {
            let own = dir.join(port);
            std::fs::create_dir(&own).unwrap();
            let settings = [
                "--dir",
                own.to_str().unwrap(),
                "--cluster-enabled",
                "yes",
                "--cluster-port",
                port,
            ];
            let server = Server::start_with(&settings)?;
            let mut connection = server.connect(Protocol::Resp2);
            send_request(&mut connection, &format!("CLUSTER ADDSLOTSRANGE {slots}"));
            Some((server, connection))
        });
    let mut nodes = [first?, second?];
    let meet = format!("CLUSTER MEET 127.0.0.1 {} {}", nodes[1].0.address().port(), ports[1]);
    send_request(&mut nodes[0].1, &meet);
    let is_ready = |(_, connection): &mut (Server, Connection)| {
        let state = send_request(connection, "CLUSTER INFO");
        matches!(state, Reply::Bulk(info) if info.starts_with(b"cluster_state:ok"))
    };
    wait_until("the Redis cluster is ready", || nodes.iter_mut().all(is_ready));
    Some(nodes)
}

/// A node with the keyspace `carts`, which has eight shards, and a connection to it.
fn start_sharded() -> (Cluster, String, Connection) {
    let keyspace =
        "[[keyspace]]\nname = 'carts'\ndata = 'redis'\nlevel = 'linearizable'\nshards = 8\n";
    let cluster = Cluster::start(&launcher().nodes(1).config(keyspace));
    let address = cluster[0].addresses.redis.clone();
    let mut connection = redis_as_root(address.parse().unwrap());
    send_request(&mut connection, "KEYSPACE carts");
    (cluster, address, connection)
}

#[test]
fn a_cluster_is_imported_into_shards() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let Some([(server, mut first), (_second, mut second)]) = start_cluster(dir.path()) else {
        return;
    };
    send_request(&mut first, "RPUSH {b}list 1 2");
    send_request(&mut second, "SET {a}count 1 PXAT 4102444800000");
    let (_cluster, address, mut ours) = start_sharded();
    let url = format!("redis://{}", server.address());
    let arguments =
        ["import", &url, "--to", &address, "--keyspace", "carts", "--follow", "--replace", "--yes"];
    let mut import = start(&arguments, &dir.path().join("import.log"));
    import.wait_for("caught up");
    for _ in 0..50 {
        send_request(&mut first, "INCR {c}count");
        send_request(&mut second, "INCR {a}count");
    }
    send_request(&mut first, "RPOPLPUSH {b}list {b}other");
    import.signal("INT");
    import.wait_for("0 different from a second dump");
    assert!(import.wait().success());
    for line in ["LRANGE {b}list 0 -1", "LRANGE {b}other 0 -1", "GET {c}count"] {
        assert_eq!(send_request(&mut ours, line), send_request(&mut first, line), "{line}");
    }
    for line in ["GET {a}count", "PEXPIRETIME {a}count"] {
        assert_eq!(send_request(&mut ours, line), send_request(&mut second, line), "{line}");
    }
    assert_eq!(send_request(&mut ours, "DBSIZE"), Reply::Integer(4));

    let Reply::Bulk(id) = send_request(&mut second, "CLUSTER MYID") else {
        panic!("a node has an id")
    };
    send_request(
        &mut first,
        &format!("CLUSTER SETSLOT 5 MIGRATING {}", String::from_utf8_lossy(&id)),
    );
    let refused = run(&arguments);
    assert!(
        !refused.status.success()
            && String::from_utf8_lossy(&refused.stderr).contains("slots of the cluster move")
    );
}

#[test]
fn current_servers_are_imported_into_shards() {
    let _turn = take_turn();
    let of_redis = [
        "XADD stream IDMP producer message * a 1",
        "XNACK stream group FATAL IDS 1 1-1",
        "DELEX gone",
    ];
    for (server, own) in
        [(Server::reference(&[]), &of_redis[..]), (Server::valkey(), &["DELIFEQ gone 1"])]
    {
        let Some(server) = server else { continue };
        let dir = tempfile::tempdir().unwrap();
        let mut source = server.connect(Protocol::Resp2);
        let fields: Vec<String> = (0..1_200).map(|number| format!("f{number} {number}")).collect();
        for line in [
            &format!("HSETEX large PXAT 4102444800000 FIELDS 1200 {}", fields.join(" ")),
            "HSET small a 1 b 2 c 3",
            "HPEXPIREAT small 4102444800001 FIELDS 2 a b",
            "XADD stream 1-1 a 1",
            "XGROUP CREATE stream group 0",
            "RPUSH queue a b c",
            "SET gone 1",
        ] {
            send_request(&mut source, line);
        }
        let (_cluster, address, mut ours) = start_sharded();
        let url = format!("redis://{}", server.address());
        let arguments = ["import", &url, "--to", &address, "--keyspace", "carts", "--follow"];
        let mut import = start(&arguments, &dir.path().join("import.log"));
        import.wait_for("caught up");
        let changes = [
            "HPEXPIREAT small 4102444800002 GT FIELDS 2 a c",
            "HINCRBYFLOAT small b 0.5",
            "HGETEX large PERSIST FIELDS 1 f7",
            "HGETDEL large FIELDS 1 f8",
            "MSETEX 2 one 1 two 2 PXAT 4102444800003",
            "SET one changed IFEQ 1 KEEPTTL",
            "RENAME two renamed",
            "LMOVE queue taken LEFT RIGHT",
            "XREADGROUP GROUP group ann STREAMS stream >",
        ];
        changes.iter().chain(own).for_each(|line| drop(send_request(&mut source, line)));
        import.signal("INT");
        import.wait_for("0 different from a second dump");
        assert!(import.wait().success());
        let names: Vec<String> = (0..1_200).map(|number| format!("f{number}")).collect();
        for line in [
            &format!("HPEXPIRETIME large FIELDS 1200 {}", names.join(" ")),
            "HPEXPIRETIME small FIELDS 3 a b c",
            "HMGET small a b c",
            "MGET one two renamed gone",
            "PEXPIRETIME one",
            "PEXPIRETIME renamed",
            "LRANGE queue 0 -1",
            "LRANGE taken 0 -1",
            "XRANGE stream - +",
            "DBSIZE",
        ] {
            assert_eq!(
                send_request(&mut ours, line),
                send_request(&mut source, line),
                "{line:.40}"
            );
        }
        let claim = "XCLAIM stream group bob 0 1-1 JUSTID";
        assert_eq!(send_request(&mut ours, claim), send_request(&mut source, claim));
    }
}

#[test]
fn types_that_quorate_lacks_are_named_before_anything_is_written() {
    let (_cluster, address, mut ours) = start_sharded();
    let file = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../store/data/redis-data/fixtures/dumps/redis-8.8.rdb"
    );
    let refused = run(&["import", file, "--to", &address, "--keyspace", "carts"]);
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && said.contains("2 keys: 1 array, 1 vector set"), "{said}");
    assert_eq!(send_request(&mut ours, "DBSIZE"), Reply::Integer(0));
}

#[test]
fn etcd_is_imported_while_it_changes() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let source = Cluster::start(&launcher().nodes(1));
    let destination = Cluster::start(&launcher().nodes(1));
    let from = source.endpoints();
    let to = destination.endpoints();
    let kv = |endpoint: &str, words: &[&str]| {
        let output = run(&[&["kv"], words, &["--endpoints", endpoint]].concat());
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    for number in 0..5 {
        kv(&from, &["put", &format!("key/{number}"), "first"]);
    }
    let url = format!("etcd://root:pw@{from}");
    let import = ["import", &url, "--to", &to, "--follow"];
    let mut import = start(&import, &dir.path().join("import.log"));
    import.wait_for("copied 5 keys");
    import.wait_for("caught up");
    kv(&from, &["put", "key/1", "second"]);
    kv(&from, &["del", "key/2"]);
    import.signal("TERM");
    import.wait_for("4 read, 4 loaded");
    assert!(import.wait().success());
    for key in ["key/0", "key/1", "key/2"] {
        assert_eq!(kv(&to, &["get", key]), kv(&from, &["get", key]), "{key}");
    }
    let again = run(&["import", &url, "--to", &to]);
    assert!(
        !again.status.success()
            && String::from_utf8_lossy(&again.stderr).contains("without keys and leases")
    );
}

#[test]
fn one_database_of_a_server_without_replication_is_scanned() {
    let _turn = take_turn();
    let Some(server) = Server::start_with(&["--rename-command", "PSYNC", "HIDDEN"]) else { return };
    let mut source = server.connect(Protocol::Resp2);
    for line in ["SET other 1", "SELECT 3", "RPUSH queue a b", "SET session x EX 5000"] {
        send_request(&mut source, line);
    }
    let (_cluster, address, mut ours) = start_sharded();
    let output = run(&[
        "import",
        &format!("valkey://{}/3", server.address()),
        "--to",
        &address,
        "--keyspace",
        "carts",
    ]);
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("0 different from a second scan"),
        "{output:?}"
    );
    assert_eq!(send_request(&mut ours, "DBSIZE"), Reply::Integer(0));
    send_request(&mut ours, "SELECT 3");
    assert_eq!(
        send_request(&mut ours, "LRANGE queue 0 -1"),
        send_request(&mut source, "LRANGE queue 0 -1")
    );
    assert!(matches!(send_request(&mut ours, "TTL session"), Reply::Integer(4000..=5001)));
}
