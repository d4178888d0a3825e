//! What commands ask before they lose data, how they read Redis data, and which cause their errors
//! name.

use crate::harness::cluster::{Cluster, steady};
use crate::harness::process::{run, wait_until};
use crate::harness::redis::Redis;
use crate::teams::{check, root};

#[test]
fn commands_say_how_much_they_would_lose_and_change_nothing() {
    let cluster = Cluster::start(&steady().nodes(1));
    let mut redis = Redis::log_in(&cluster, 0, "root");
    redis.until("EVAL for~i=1,500~do~redis.call('set',i,i)~end~return~1 0", "Integer(1)");
    for line in [
        "kv lease grant 10m --id a",
        "kv put a/1 x --lease a",
        "kv put a/2 x",
        "role create r",
        "user create u --role r",
    ] {
        root(&cluster, line);
    }
    let plan = || root(&cluster, "keyspace alter redis --replicas 3 --dry-run");
    wait_until("the keys are counted", || plan().contains("500 keys"));
    assert!(plan().contains("saw no such command"));
    for (line, effect) in [
        ("kv delete --prefix a/", "up to 2 keys"),
        ("kv del a/ --prefix", "up to 2 keys"),
        ("kv lease revoke a", "deletes 1 key"),
        ("kv compact 3", "2 revisions"),
        ("keyspace alter redis --maxmemory 600 --eviction allkeys-lru", "evicts about"),
        ("keyspace alter redis --quota-bytes 600", "refuses writes"),
        ("keyspace delete redis", "500 keys"),
        ("user delete u", "roles: r"),
        ("role delete r", "0 permissions"),
        ("member remove n1", "0 of 1 members"),
    ] {
        check(&cluster, "root", line, false, effect);
        check(&cluster, "root", line, false, "use --yes");
    }
    check(&cluster, "root", "kv get --prefix a/ --count-only", true, "2");
    root(&cluster, "keyspace create cache --data redis --maxmemory 1mb --eviction volatile-lru");
    check(&cluster, "root", "keyspace alter cache --eviction allkeys-lru", false, "weaker");
    (0..10).for_each(|_| drop(root(&cluster, &format!("kv put old {}", "x".repeat(20_000)))));
    wait_until("the history counts", || {
        root(&cluster, "keyspace alter default --quota-bytes 100kb --dry-run")
            .contains("refuses writes")
    });
    check(&cluster, "root", "kv delete a/1", true, "1 deleted");

    redis.check("EVAL return~redis.call('dbsize') 0", "Integer(500)");
    wait_until("the script is reported", || plan().contains("a script used DBSIZE"));
    redis.check("SETRANGE large 17000000 x", "Integer");
    redis.check("RENAME large other", "OK");
    wait_until("the large value is reported", || plan().contains("it used RENAME"));
}

#[test]
fn redis_data_is_read_and_errors_name_their_cause() {
    let cluster = Cluster::start(&steady().nodes(1).flags(&["--slow-request", "20ms"]));
    let mut redis = Redis::log_in(&cluster, 0, "root");
    redis.until("MSET a*1 one ab two", "OK");
    redis.check("RPUSH a*2 x y", "Integer(2)");
    assert_eq!(root(&cluster, "kv get ab --keyspace redis"), "two\n");
    assert_eq!(
        root(&cluster, "kv get --prefix a* --keyspace redis"),
        "a*1\tone\na*2\t[\"x\",\"y\"]\n"
    );
    redis.check("LB.CREATE top", "OK");
    redis.check("LB.ADD top 4 ann", "4");
    check(&cluster, "root", "kv get top --keyspace redis", true, "ann");
    check(&cluster, "root", "kv get ab --keyspace redis --select 1", false, "does not exist");
    wait_until("a slow script is shown", || {
        redis.check("EVAL for~i=1,2e7~do~end~return~1 1 slow-key", "Integer(1)");
        root(&cluster, "status --clients").contains("slow-key")
    });
    check(&cluster, "root", "relay", false, "quorate service relay");
    for command in
        [&["status"][..], &["status", "--check"], &["keyspace", "list"], &["member", "list"]]
    {
        let output =
            run(&[command, &["--user", "root:wrong", "--endpoints", cluster.endpoint(0)]].concat());
        assert!(
            output.status.code() == Some(1)
                && String::from_utf8_lossy(&output.stderr).contains("password"),
            "{output:?}"
        );
    }
}
