//! Moves data from Redis to a node and back through dump files. Redis' own digest shows that
//! nothing is lost.

use crate::harness::cluster::{Cluster, launcher, redis_as_root};
use crate::harness::process::{run, take_turn, wait_until};
use bytes::Bytes;
use quorate_processes::Addresses;
use quorate_redis_oracle::{Connection, Server};
use quorate_resp::{Protocol, Reply};
use std::path::Path;
use std::process::Output;

/// `None` where no Redis is installed.
pub fn redis(directory: &Path, file: &str) -> Option<(Server, Connection)> {
    let directory = directory.to_str().unwrap();
    let settings = ["--dir", directory, "--dbfilename", file, "--enable-debug-command", "yes"];
    let server = Server::start_with(&settings)?;
    let connection = server.connect(Protocol::Resp2);
    Some((server, connection))
}

pub fn send_request(connection: &mut Connection, line: &str) -> Reply {
    let reply = connection.send_request(
        &line.split(' ').map(|word| Bytes::from(word.to_owned())).collect::<Vec<_>>(),
    );
    assert!(!reply.is_error(), "{line}: {reply:?}");
    reply
}

/// Writes values of every type, with few and with many elements, so that Redis uses its different
/// encodings.
pub fn fill(connection: &mut Connection) {
    let long = "x".repeat(5_000);
    for line in [
        "SET text hello",
        "SET number -1234567",
        &format!("SET long {long}"),
        "SET passing 1 PXAT 4102444800000",
        "RPUSH list a 1 -1 200 -5000 70000 5000000000",
        &format!("RPUSH list {long} z"),
        "SADD integers 1 2 70000 5000000000",
        "SADD names a b c",
        "HSET hash field value number 12",
        "ZADD scores 1.5 a -inf b inf c 1e300 d -3 e",
        "XADD stream 1-1 field value other 12",
        "XADD stream 1-2 field 5 other -70000",
        "XADD stream 3-0 another value",
        "XDEL stream 1-2",
        "XADD trimmed MAXLEN 0 7-7 field value",
        "XGROUP CREATE stream readers 0",
        "XREADGROUP GROUP readers one COUNT 1 STREAMS stream >",
        "SELECT 3",
        "SET elsewhere 1",
        "EXPIREAT elsewhere 4102444800",
    ] {
        send_request(connection, line);
    }
    for (command, key) in [
        ("RPUSH", "many-elements"),
        ("SADD", "many-names"),
        ("HSET", "many-fields"),
        ("ZADD", "many-scores"),
    ] {
        let elements: Vec<String> =
            (0..2_000).map(|number| format!("{number} element-{number}")).collect();
        send_request(connection, &format!("{command} {key} {}", elements.join(" ")));
    }
}

fn said(output: &Output) -> String {
    let said = [&output.stdout[..], &output.stderr].concat();
    String::from_utf8(said).unwrap()
}

#[test]
fn redis_data_comes_and_goes_by_files() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let Some((_redis, mut theirs)) = redis(dir.path(), "theirs.rdb") else {
        return;
    };
    fill(&mut theirs);
    let digest = send_request(&mut theirs, "DEBUG DIGEST");
    // The digest does not contain groups.
    send_request(&mut theirs, "SELECT 0");
    let about_groups = ["XINFO GROUPS stream", "XPENDING stream readers", "XINFO GROUPS trimmed"];
    let groups = about_groups.map(|line| send_request(&mut theirs, line));
    send_request(&mut theirs, "SAVE");

    let cluster = Cluster::start(&launcher().nodes(1));
    let Addresses { client: clients, redis: redis_clients, .. } = cluster[0].addresses.clone();
    let file = |name| dir.path().join(name).to_str().unwrap().to_owned();

    let theirs = file("theirs.rdb");
    let load = |more: &[&str]| {
        let arguments = [&["import", &theirs, "--to", &redis_clients], more].concat();
        run(&arguments)
    };
    let loaded = load(&[]);
    assert!(loaded.status.success(), "{}", said(&loaded));
    assert!(
        said(&loaded).contains("16 keys") && said(&loaded).contains("2 streams"),
        "{}",
        said(&loaded)
    );
    let again = load(&[]);
    assert!(!again.status.success() && said(&again).contains("--replace"), "{}", said(&again));
    assert!(load(&["--replace", "--yes"]).status.success());

    let ours = file("ours.rdb");
    let save = ["snapshot", "save", &ours, "--endpoints", &clients, "--keyspace", "redis"];
    let saved = run(&save);
    assert!(saved.status.success(), "{}", said(&saved));
    let status = run(&["snapshot", "status", &ours]);
    assert!(said(&status).contains("database 0: 11 keys"), "{}", said(&status));
    let restored = run(&["snapshot", "restore", &ours, "--cluster-token", "t"]);
    assert!(said(&restored).contains("quorate import"), "{}", said(&restored));

    let (_redis, mut back) = redis(dir.path(), "ours.rdb").unwrap();
    assert_eq!(send_request(&mut back, "DEBUG DIGEST"), digest);
    assert_eq!(about_groups.map(|line| send_request(&mut back, line)), groups);

    // Replacing a leaderboard also deletes its scores, which are stored under separate keys.
    let mut ours_live = redis_as_root(redis_clients.parse().unwrap());
    send_request(&mut ours_live, "LB.CREATE game MERGE max");
    send_request(&mut ours_live, "LB.ADD game 5 ann 7 bob");
    let rank = send_request(&mut ours_live, "LB.RANK game ann");
    assert!(said(&run(&save)).contains("use --yes"));
    assert!(run(&[&save[..], &["--yes"]].concat()).status.success());
    let loaded = run(&["import", &ours, "--to", &redis_clients, "--replace", "--yes"]);
    assert!(loaded.status.success(), "{}", said(&loaded));
    assert_eq!(send_request(&mut ours_live, "LB.RANK game ann"), rank);
}

/// A node of a new cluster with a keyspace of this level in database 2. Returns its addresses for
/// etcd and Redis clients.
fn start_carts(name: &str, level: &str) -> (Cluster, String, String) {
    let declaration =
        format!("[[keyspace]]\nname = 'carts'\ndata = 'redis'\nselect = 2\nlevel = {level}\n");
    let mut cluster = Cluster::prepare(&launcher().nodes(1).config(&declaration));
    let Addresses { client, redis, peer } = cluster[0].addresses.clone();
    // The ID of a replica follows from its name, and the data must move between different replicas.
    cluster[0].name = name.to_owned();
    cluster[0].members = format!("{name}={peer}");
    cluster.start_all();
    (cluster, client, redis)
}

fn open(address: &str) -> Connection {
    let mut connection = redis_as_root(address.parse().unwrap());
    send_request(&mut connection, "SELECT 2");
    connection
}

#[test]
fn a_backup_of_many_shards_shows_one_moment_while_clients_write() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let level = "'linearizable'\nshards = 8\ndurability = 'memory'";
    let (_old, clients, address) = start_carts("old", level);
    let (_new, _, new_address) = start_carts("new", level);
    let mut old = open(&address);
    let mut new = open(&new_address);
    // Cross-shard transactions work once the node has reported which cluster version it supports.
    for connection in [&mut old, &mut new] {
        let set = ["MSET", "a", "0", "b", "0", "c", "0"].map(Bytes::from);
        wait_until("a transaction succeeds", || connection.send_request(&set) == Reply::OK);
    }
    let file = dir.path().join("carts.rdb").to_str().unwrap().to_owned();
    for _ in 0..3 {
        let saved = std::thread::scope(|scope| {
            let save = [
                "snapshot",
                "save",
                &file,
                "--yes",
                "--endpoints",
                &clients,
                "--keyspace",
                "carts",
            ];
            let saving = scope.spawn(move || run(&save));
            while !saving.is_finished() {
                let Reply::Integer(count) = send_request(&mut old, "INCR first") else {
                    panic!("it is a counter")
                };
                send_request(&mut old, &format!("MSET a {count} b {count} c {count}"));
            }
            saving.join().unwrap()
        });
        assert!(saved.status.success(), "{}", said(&saved));
        let loaded = run(&["import", &file, "--to", &new_address, "--replace", "--yes"]);
        assert!(loaded.status.success(), "{}", said(&loaded));
        let [first, a, b, c] =
            ["first", "a", "b", "c"].map(|key| send_request(&mut new, &format!("INCRBY {key} 0")));
        assert!(a == b && b == c, "half of a transaction: {a:?}, {b:?}, {c:?}");
        assert!(
            first == a || first == send_request(&mut new, "INCR a"),
            "{first:?} and {a:?} are from different moments"
        );
    }
}

#[test]
fn a_causal_keyspace_is_saved_and_loaded_into_a_new_cluster() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let (_old, clients, address) = start_carts("old", "'causal'");
    let mut old = open(&address);
    for line in [
        "SADD cart apple pear",
        "SREM cart pear",
        "INCRBY visits 3",
        "INCR visits",
        "ZADD top 5 ann",
    ] {
        send_request(&mut old, line);
    }
    let file = dir.path().join("carts.rdb").to_str().unwrap().to_owned();
    let saved = run(&["snapshot", "save", &file, "--endpoints", &clients, "--keyspace", "carts"]);
    assert!(saved.status.success(), "{}", said(&saved));
    let (_new, _, address) = start_carts("new", "'causal'");
    let loaded = run(&["import", &file, "--to", &address]);
    assert!(loaded.status.success(), "{}", said(&loaded));
    let mut new = open(&address);
    for line in ["SMEMBERS cart", "GET visits", "ZSCORE top ann", "DBSIZE"] {
        assert_eq!(send_request(&mut new, line), send_request(&mut old, line), "{line}");
    }
}

#[test]
fn what_a_causal_keyspace_cannot_hold_is_named_before_anything_is_written() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let (_old, clients, address) = start_carts("old", "'linearizable'");
    let mut old = open(&address);
    for line in
        ["SET a 1", "RPUSH l 1", "RPUSH m 1", "XADD s * f v", "HSETEX h EX 999 FIELDS 2 a 1 b 2"]
    {
        send_request(&mut old, line);
    }
    let file = dir.path().join("carts.rdb").to_str().unwrap().to_owned();
    assert!(
        run(&["snapshot", "save", &file, "--endpoints", &clients, "--keyspace", "carts"])
            .status
            .success()
    );
    let (_new, _, address) = start_carts("new", "'causal'");
    let refused = said(&run(&["import", &file, "--to", &address]));
    let parts = [
        "nothing was written",
        "2 keys, such as",
        "1 key, such as s: a stream",
        "1 key, such as h: fields",
    ];
    assert!(parts.iter().all(|part| refused.contains(part)), "{refused}");
    let mut new = open(&address);
    assert_eq!(send_request(&mut new, "DBSIZE"), Reply::Integer(0));
    send_request(&mut new, "SET passing 1 PX 1");
    wait_until("the expired key is counted", || {
        format!("{:?}", send_request(&mut new, "INFO stats")).contains("expired_keys:1")
    });
}

/// Saves what a node sends after `SYNC`.
fn fetch_dump(node: &quorate_processes::Node, dir: &Path) -> String {
    let path = format!("{}/{}.rdb", dir.display(), node.name);
    let url = format!("redis://root:pw@{}", node.addresses.redis);
    let output = std::process::Command::new("redis-cli")
        .args(["-u", &url, "--rdb", &path])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    path
}

#[test]
#[ignore = "slow"]
fn files_that_lack_a_shard_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    if redis(dir.path(), "unused.rdb").is_none() {
        return;
    }
    let declaration =
        "[[keyspace]]\nname = 'redis'\ndata = 'redis'\nlevel = 'linearizable'\nshards = 6\n";
    let source =
        Cluster::start(&launcher().config(declaration).flags(&["--redis-followers", "redirect"]));
    source.run("keyspace split redis");
    let destination = Cluster::start(&launcher().nodes(1));
    let is_refused = |files: &[String]| {
        let mut import = crate::harness::process::quorate();
        let output = import
            .arg("import")
            .args(files)
            .args(["--to", &destination[0].addresses.redis])
            .output()
            .unwrap();
        assert!(output.status.success() != said(&output).contains("of 256 buckets"), "{output:?}");
        !output.status.success()
    };
    let mut files = Vec::new();
    // At first, one node can lead all shards.
    wait_until("only all files together are complete", || {
        files = source.iter().map(|node| fetch_dump(node, dir.path())).collect();
        files.chunks(1).all(is_refused) && is_refused(&files[1..]) && !is_refused(&files)
    });
    assert!(destination.run(&format!("import {} --allow-incomplete", files[0])).contains("of 256"));
}
