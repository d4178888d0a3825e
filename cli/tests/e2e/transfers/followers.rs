//! `quorate backup follow` feeds a Valkey, a Redis and a standby cluster.

use crate::harness::cluster::{Cluster, launcher, steady};
use crate::harness::process::{Process, free_address, run, start, wait_until};
use crate::harness::redis::Redis;
use crate::teams::{arguments, check, root};
use crate::transfers::redis_files::fill;
use quorate_redis_oracle::Server;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

/// One node with a backup in `dir`.
fn backed_up(dir: &Path) -> Cluster {
    let cluster = Cluster::start(&steady().nodes(1));
    root(&cluster, "keyspace create shop --data redis --shards 4");
    root(&cluster, &format!("backup enable {}/bucket", dir.display()));
    cluster
}

/// Returns the process, when it has its copy, and the address of its port.
fn follow(dir: &Path, arguments: &str) -> (Process, String) {
    let address = free_address();
    let line = format!("backup follow {arguments} --listen {address}");
    let mut follower = start(&Vec::from_iter(line.split_whitespace()), &dir.join("follower.log"));
    follower.wait_for("REPLICAOF");
    (follower, address)
}

fn replica_of(server: &Server, address: &str) -> Redis {
    let mut replica = Redis::connect(&server.address().to_string());
    replica.check(&format!("REPLICAOF {}", address.replace(':', " ")), "OK");
    replica
}

fn wait_for(replica: &mut Redis, line: &str, expect: &str) {
    wait_until(&format!("{line} gives {expect}"), || replica.text(line).contains(expect));
}

#[test]
#[ignore = "slow"]
fn a_cluster_is_left_only_for_an_equal_replica() {
    let (Some(valkey), Some(redis)) = (Server::valkey(), Server::reference(&[])) else { return };
    let dir = tempfile::tempdir().unwrap();
    let cluster = backed_up(dir.path());
    let mut client = Redis::open(&cluster, 0, "KEYSPACE shop");
    for line in ["SET text 1", "HSETEX session EX 3600 FIELDS 2 a 1 b 2", "RPUSH list a b a"] {
        assert!(!client.reply(line).is_error(), "{line}");
    }

    let (follower, address) =
        follow(dir.path(), &format!("shop --from {}/bucket", dir.path().display()));

    // Idle connections lock nobody out, and a web page can send no command.
    let _idle = Vec::from_iter((0..100).map(|_| TcpStream::connect(&address).unwrap()));
    let mut browser = TcpStream::connect(&address).unwrap();
    browser.write_all(b"POST / HTTP/1.1\r\n\r\nPING\r\n").unwrap();
    assert!(browser.read_exact(&mut [0]).is_err());

    let mut replicas = [&valkey, &redis].map(|server| replica_of(server, &address));
    replicas.iter_mut().for_each(|replica| wait_for(replica, "HGET session a", "1"));

    // The deadlines pass before the replicas get these commands.
    root(&cluster, "keyspace split shop --yes");
    replicas.iter_mut().for_each(|replica| replica.check("CLIENT PAUSE 600000 WRITE", "OK"));
    for line in [
        "MSET a 1 b 2 c 3 d 4",
        "LREM list -1 a",
        "SET renewed 1 PX 900",
        "PERSIST renewed",
        "HPEXPIRE session 900 FIELDS 2 a b",
        "HPERSIST session FIELDS 1 a",
        "FUNCTION LOAD #!lua~name=f\nredis.register_function('seven',function()return~7~end)",
    ] {
        assert!(!client.reply(line).is_error(), "{line}");
    }
    client.until("HEXISTS session b", "Integer(0)");
    replicas.iter_mut().for_each(|replica| replica.check("CLIENT UNPAUSE", "OK"));

    let leave = |server: &Server, succeeds, expect| {
        let line = format!("backup leave shop --replica redis://{} --yes", server.address());
        check(&cluster, "root", &line, succeeds, expect)
    };

    // Writes are not stopped in another cluster, nor for a replica that sends no dump.
    let other_dir = tempfile::tempdir().unwrap();
    let line = format!("backup leave shop --replica redis://{} --yes", valkey.address());
    check(&backed_up(other_dir.path()), "root", &line, false, "follows another cluster");
    replicas[0].check("ACL SETUSER default -psync", "OK");
    leave(&valkey, false, "nothing was changed");
    replicas[0].check("ACL SETUSER default +psync", "OK");
    client.check("SET text 1", "OK");

    leave(&valkey, true, "REPLICAOF NO ONE");
    let status = run(&arguments(&cluster, "root", "status"));
    assert!(String::from_utf8_lossy(&status.stdout).contains("(read-only)"), "{status:?}");
    client.check("SET text 2", "READONLY");
    leave(&redis, true, "0 different");

    let [replica, _] = &mut replicas;
    replica.check("CONFIG SET replica-read-only no", "OK");
    replica.check("LPOP list", "a");
    leave(&valkey, false, "\"list\" in database 0 has another value");

    // A replica continues after a lost connection. It gets no dump, which would repair the list.
    root(&cluster, "keyspace alter shop --unset read-only --yes");
    replica.check("CLIENT KILL TYPE master", "Integer(1)");
    client.until("SET text 3", "OK");
    wait_for(replica, "GET text", "3");
    replica.check("LLEN list", "Integer(1)");

    root(&cluster, "keyspace alter shop --shards 2 --yes");
    wait_for(replica, "LLEN list", "Integer(2)");
    assert!(follower.terminate().success());
    leave(&valkey, false, "cannot be asked");
}

#[test]
#[ignore = "slow"]
fn leaving_fails_if_writes_were_allowed_meanwhile() {
    let Some(valkey) = Server::valkey() else { return };
    let dir = tempfile::tempdir().unwrap();
    let cluster = backed_up(dir.path());
    let mut client = Redis::open(&cluster, 0, "KEYSPACE shop");
    client.check("SET text 1", "OK");
    let (follower, address) =
        follow(dir.path(), &format!("shop --from {}/bucket", dir.path().display()));
    let mut replica = replica_of(&valkey, &address);
    wait_for(&mut replica, "GET text", "1");

    // The command waits until the replica has executed this write.
    replica.check("CLIENT PAUSE 600000 WRITE", "OK");
    client.check("SET text 2", "OK");
    let line = format!("backup leave shop --replica redis://{} --yes", valkey.address());
    let mut leaving = start(&arguments(&cluster, "root", &line), &dir.path().join("leave.log"));
    leaving.wait_for("is read-only");
    root(&cluster, "keyspace alter shop --unset read-only --yes");
    root(&cluster, "keyspace alter shop --read-only --yes");
    replica.check("CLIENT UNPAUSE", "OK");

    leaving.wait_for("during the comparison");
    assert!(!leaving.wait().success());
    assert!(follower.terminate().success());
}

#[test]
#[ignore = "slow"]
fn a_hung_member_stops_neither_the_follower_nor_the_writes() {
    let Some(valkey) = Server::valkey() else { return };
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(&launcher());
    root(&cluster, &format!("backup enable {}/bucket", dir.path().display()));
    let mut client = Redis::open(&cluster, 1, "SELECT 0");
    client.until("SET text 1", "OK");

    // The follower reads through the first node. No timeout can end its requests during this test.
    let flags = format!("redis --endpoints {} --timeout 1h", cluster.endpoints());
    let (_follower, address) = follow(dir.path(), &flags);
    let mut replica = replica_of(&valkey, &address);
    wait_for(&mut replica, "GET text", "1");

    cluster[0].pause();
    let line = format!("backup leave redis --replica redis://{} --yes", valkey.address());
    check(&cluster, "root", &line, false, "nothing was changed");
    client.until("SET text 2", "OK");
    wait_for(&mut replica, "GET text", "2");
    cluster[0].resume();
}

#[test]
#[ignore = "slow"]
fn only_a_command_promotes_a_standby() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(&steady().nodes(1));
    root(&cluster, &format!("backup enable {}/bucket", dir.path().display()));
    let mut client = Redis::open(&cluster, 0, "SELECT 0");
    fill(&mut client.0);

    let password = dir.path().join("password");
    std::fs::write(&password, "secret\n").unwrap();
    let flags = format!(
        "redis --from {}/bucket --password-file {}",
        dir.path().display(),
        password.display()
    );
    let (_follower, address) = follow(dir.path(), &flags);
    let mut stranger = Redis::connect(&address);
    stranger.check("PSYNC ? -1", "NOAUTH");
    stranger.check("AUTH guess", "WRONGPASS");
    stranger.check("PROMOTE anything", "NOAUTH");

    let standby = Cluster::start(&launcher().nodes(1));
    let url = format!("valkey://:secret@{address}");
    let import = || {
        let arguments = ["import", &url, "--to", &standby[0].addresses.redis, "--follow"];
        let mut import = start(&arguments, &dir.path().join("import.log"));
        import.wait_for("until `quorate backup promote`");
        import
    };
    let mut copy = Redis::open(&standby, 0, "SELECT 3");
    assert!(!import().terminate().success());
    copy.check("DBSIZE", "Integer(0)");

    let import = import();
    client.check("SET last 1", "OK");
    let written_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    let mut observer = Redis::connect(&address);
    observer.check("AUTH secret", "OK");
    wait_until("the follower has the write", || {
        let info = observer.text("INFO");
        let moment = info.split("moment_ms:").nth(1).unwrap().split('\\').next().unwrap();
        moment.parse::<u128>().unwrap() > written_ms
    });
    cluster.kill_all();

    let unconfirmed = run(&["backup", "promote", "--follower", &url]);
    assert!(!unconfirmed.status.success());
    assert!(!root(&standby, "status").contains("load-running"));

    // A client has come too early.
    copy.check("MSET last 0 early 1", "OK");
    let refused = run(&["backup", "promote", "--follower", &url, "--yes"]);
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("already contains 2 keys"));

    let promoted = run(&["backup", "promote", "--follower", &url, "--yes", "--replace"]);
    assert!(promoted.status.success(), "{promoted:?}");
    assert!(import.wait().success());
    copy.check("MGET last elsewhere early", "[Bulk(b\"1\"), Bulk(b\"1\"), Bulk(b\"1\")]");
}

#[test]
fn a_port_for_other_machines_needs_a_password_and_tls() {
    let refused = run(&["backup", "follow", "redis", "--listen", "0.0.0.0:0"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("gets all data"), "{refused:?}");
}
