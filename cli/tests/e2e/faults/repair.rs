//! Shards of nodes that are gone for good.

use crate::harness::cluster::{Cluster, launcher, secured};
use crate::harness::process::{run, survey, wait_until, without_login};
use crate::keyspaces::expect;
use quorate_health::{NodeState, ShardHealth};
use std::os::unix::fs::PermissionsExt;

/// Runs a command without input, and checks how it ends.
fn check(cluster: &Cluster, line: &str, code: i32, expect: &str) {
    let output = cluster
        .command()
        .args(line.split(' '))
        .args(["--endpoints", &cluster.endpoints()])
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(
        output.status.code() == Some(code) && text.contains(expect),
        "{line}: {}\n{text}",
        output.status
    );
}

fn shards(cluster: &Cluster, name: &str) -> Vec<ShardHealth> {
    let keyspaces = survey(&cluster.endpoints()).health.keyspaces.into_iter();
    keyspaces
        .filter(|keyspace| keyspace.name == name)
        .flat_map(|keyspace| keyspace.shards)
        .collect()
}

/// Waits until each shard has three replicas, and none on these nodes.
fn wait_for_replicas(cluster: &Cluster, keyspace: &str, gone: &[String]) {
    let is_whole = |shard: &&ShardHealth| {
        let has_left =
            shard.moving_to.is_empty() && !gone.iter().any(|name| shard.replicas.contains(name));
        has_left && shard.replicas.len() == 3 && shard.accepts_writes
    };
    wait_until("all shards have three replicas", || {
        shards(cluster, keyspace).iter().filter(is_whole).count() == 8
    });
}

fn create(cluster: &Cluster, level: &str, database: u16) {
    let settings =
        format!("--level {level} --data redis --select {database} --shards 8 --replicas 3");
    check(cluster, &format!("keyspace create {level} {settings}"), 0, "created");
}

#[test]
#[ignore = "slow"]
fn the_shards_of_a_dead_node_are_copied_and_come_back() {
    let mut cluster = Cluster::start(&launcher().nodes(4).flags(&["--repair-after", "2s"]));
    let keyspaces = [("linearizable", 1), ("eventual", 2)];
    let dead = ["n4".to_owned()];
    for (level, database) in keyspaces {
        create(&cluster, level, database);
        (0..32).for_each(|key| expect(&cluster, 0, database, &format!("SET {key} kept"), "OK"));
    }
    cluster[3].kill();
    for (level, database) in keyspaces {
        wait_for_replicas(&cluster, level, &dead);
        (0..32).for_each(|key| expect(&cluster, 1, database, &format!("GET {key}"), "kept"));
    }
    check(&cluster, "status --check", 1, "quorate member remove n4");
    cluster.start_all();
    for (level, _) in keyspaces {
        wait_until("n4 has shards again", || {
            shards(&cluster, level).iter().any(|shard| shard.replicas.contains(&dead[0]))
        });
    }
}

/// One key for each of eight shards.
const KEYS: [&str; 8] = ["k2", "k12", "k3", "k13", "k0", "k10", "k1", "k11"];

#[test]
#[ignore = "slow"]
fn shards_continue_from_a_stale_copy_or_empty() {
    let mut cluster = Cluster::start(&launcher().nodes(7).flags(&["--election-timeout", "600"]));
    create(&cluster, "linearizable", 1);
    wait_for_replicas(&cluster, "linearizable", &[]);
    let placed = shards(&cluster, "linearizable");
    let left = |shard: &ShardHealth, lost: &[String]| -> Vec<String> {
        shard.replicas.iter().filter(|name| !lost.contains(name)).cloned().collect()
    };
    // One shard loses all its nodes, and another one two.
    let mut pairs = placed.iter().flat_map(|shard| {
        placed.iter().map(|other| (&shard.replicas, left(other, &shard.replicas)))
    });
    let (lost, stale) = pairs.find(|(_, left)| left.len() == 1).unwrap();
    let at = |name: &String| name[1..].parse::<usize>().unwrap() - 1;
    let client =
        (0..7).find(|node| !lost.iter().chain(&stale).any(|name| at(name) == *node)).unwrap();
    let set_all = |cluster: &Cluster, value: &str| {
        KEYS.map(|key| expect(cluster, client, 1, &format!("SET {key} {value}"), "OK"))
    };
    set_all(&cluster, "old");
    let recover = format!("member recover {}", lost.join(" "));
    check(&cluster, &recover, 1, "responds, so it is not lost");
    wait_until("the copies are complete", || {
        let statuses = survey(&cluster.endpoints())
            .endpoints
            .into_iter()
            .filter_map(|endpoint| endpoint.status);
        statuses.filter_map(|status| Some(status.keyspace("linearizable")?.keys)).sum::<u64>() == 24
    });
    cluster[at(&stale[0])].kill();
    set_all(&cluster, "new");
    lost.iter().for_each(|name| cluster[at(name)].kill());
    cluster[at(&stale[0])].spawn();
    wait_until("exactly the shards with a majority work", || {
        let now = shards(&cluster, "linearizable");
        now.iter()
            .map(|shard| shard.accepts_writes)
            .eq(placed.iter().map(|shard| left(shard, lost).len() > 1))
    });
    let (file, _) =
        partial_backup(&cluster, at(&stale[0]), "linearizable", "all keys in the shards");
    assert_eq!(
        count(&file, "new"),
        placed.iter().filter(|shard| left(shard, lost).len() > 1).count()
    );

    check(&cluster, &format!("member recover {}", lost[0]), 1, "may have newer data");
    check(
        &cluster,
        &format!("{recover} --dry-run"),
        0,
        &format!("writes that had not reached {}", stale[0]),
    );
    check(&cluster, &recover, 1, "not confirmed");
    check(&cluster, &format!("{recover} --yes"), 1, "All other shards work");
    check(&cluster, &format!("{recover} --yes --allow-empty"), 0, "All shards work again");
    check(&cluster, &format!("{recover} --yes --allow-empty"), 0, "");
    wait_for_replicas(&cluster, "linearizable", lost);
    cluster.kill_all();
    cluster.spawn_all();
    wait_until("the lost nodes know it", || {
        lost.iter().all(|name| cluster[at(name)].log().contains("declared this node lost"))
    });
    wait_for_replicas(&cluster, "linearizable", lost);
    for (key, left) in KEYS.iter().zip(placed.iter().map(|shard| left(shard, lost))) {
        let value = if left == stale { "old" } else { "new" };
        expect(
            &cluster,
            client,
            1,
            &format!("GET {key}"),
            if left.is_empty() { "Null" } else { value },
        );
    }
    expect(&cluster, client, 1, &format!("MSET {} 1", KEYS.join(" 1 ")), "OK");
}

#[test]
#[ignore = "slow"]
fn four_of_seven_nodes_continue_without_most_voters_of_default() {
    let mut cluster = Cluster::start(&launcher().nodes(7).flags(&["--election-timeout", "600"]));
    check(&cluster, "keyspace create locks --data keys", 0, "created");
    check(&cluster, "user add ann:secret", 0, "");
    check(&cluster, "kv put a kept", 0, "OK");
    check(&cluster, "kv put a kept --keyspace locks", 0, "OK");
    expect(&cluster, 0, 0, "SET a kept", "OK");

    // The keyspaces have five voters once all members have joined.
    let voters = || {
        let statuses = survey(&cluster.endpoints()).endpoints.into_iter();
        let mut statuses = statuses.filter_map(|endpoint| endpoint.status);
        statuses.find_map(|status| Some(status.keyspace("default")?.shards.first()?.voters.clone()))
    };
    wait_until("five members vote", || voters().is_some_and(|voters| voters.len() == 5));
    let lost = voters().unwrap().split_off(2);
    let at = |name: &String| name[1..].parse::<usize>().unwrap() - 1;
    for name in &lost {
        cluster[at(name)].kill();
    }
    wait_until("status advises the recovery", || {
        let findings = survey(&cluster.endpoints()).health.findings;
        findings.iter().any(|finding| finding.fix.contains("quorate member recover"))
    });

    let recover = format!("member recover {}", lost.join(" "));
    check(&cluster, &format!("{recover} --yes --user root:wrong"), 1, "password is wrong");
    check(&cluster, &format!("{recover} --yes --user ann:secret"), 1, "the role root");
    check(&cluster, &format!("member recover {} --yes", lost[0]), 1, "may have newer data");
    check(&cluster, &format!("{recover} --dry-run"), 0, "A revoked right");
    check(&cluster, &format!("{recover} --yes"), 0, "All shards work again");
    check(&cluster, &format!("{recover} --yes"), 0, "No shard needs a recovery");

    for name in &lost {
        cluster[at(name)].spawn();
    }
    wait_until("the lost nodes have stopped", || {
        lost.iter().all(|name| cluster[at(name)].has_exited())
    });
    for keyspace in ["default", "locks"] {
        check(&cluster, &format!("kv get a --keyspace {keyspace}"), 0, "kept");
        // The revision has jumped by a little more than 2^36.
        check(&cluster, &format!("kv put a new --keyspace {keyspace}"), 0, "revision 68719");
    }
    let survivor = (0..7).find(|node| lost.iter().all(|name| at(name) != *node)).unwrap();
    expect(&cluster, survivor, 0, "GET a", "kept");
}

/// Saves all keyspaces from one node. Returns the file of one of them, and the note on what is
/// missing.
fn partial_backup(cluster: &Cluster, at: usize, keyspace: &str, expect: &str) -> (Vec<u8>, String) {
    let dir = tempfile::tempdir().unwrap();
    let whole = dir.path().join("backup");
    let partial = dir.path().join("backup.partial");
    let output = cluster
        .command()
        .args([
            "snapshot",
            "save",
            "--all",
            whole.to_str().unwrap(),
            "--endpoints",
            cluster.endpoint(at),
        ])
        .output()
        .unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.code() == Some(1) && text.contains(expect) && !whole.exists(), "{text}");
    let note = std::fs::read_to_string(partial.join("MISSING.txt")).unwrap();
    assert!(note.contains(&format!("of keyspace {keyspace}")), "{note}");
    (std::fs::read(partial.join(format!("{keyspace}.rdb"))).unwrap(), note)
}

fn count(file: &[u8], value: &str) -> usize {
    file.windows(value.len()).filter(|bytes| *bytes == value.as_bytes()).count()
}

#[test]
#[ignore = "slow"]
fn the_owner_of_a_data_directory_saves_it_without_a_majority() {
    let mut cluster = Cluster::start(&launcher().flags(&["--unix-socket-mode", "666"]));
    cluster[2].run("kv put a etcd-survivor");
    expect(&cluster, 2, 0, "SET a redis-survivor", "OK");
    wait_until("the last node has both keys", || {
        let mut statuses = survey(cluster.endpoint(2))
            .endpoints
            .into_iter()
            .filter_map(|endpoint| endpoint.status);
        statuses.all(|status| status.keyspaces.iter().all(|keyspace| keyspace.keys == 1))
    });

    // The socket is only for its owner, and only for snapshots.
    let socket = cluster[2].data.join("snapshot.sock");
    assert_eq!(socket.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    for (line, expect) in [("kv put a b", "only snapshots"), ("keyspace list", "another port")] {
        let mut command = without_login();
        command.args(line.split(' ')).arg(format!("--endpoints=unix://{}", socket.display()));
        let output = command.output().unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains(expect), "{output:?}");
    }

    let dir = tempfile::tempdir().unwrap();
    let data = cluster[2].data.clone();
    let save = |name: &str| {
        let mut command = without_login();
        command.args(["snapshot", "save", "--all", name, "--data-dir"]).arg(&data);
        command.current_dir(dir.path()).output().unwrap()
    };
    let output = save("whole");
    assert!(output.status.success(), "{output:?}");

    (0..2).for_each(|node| cluster[node].kill());
    let output = save("last");
    for (file, value) in [("default.db", "etcd-survivor"), ("redis.rdb", "redis-survivor")] {
        let saved = std::fs::read(dir.path().join("last.partial").join(file));
        assert!(saved.is_ok_and(|saved| count(&saved, value) > 0), "{file}: {output:?}");
    }

    // A client port still refuses, and names this way.
    check(&cluster, &format!("snapshot save {}/refused", dir.path().display()), 3, "--data-dir");
}

#[test]
#[ignore = "slow"]
fn the_last_of_three_nodes_saves_its_replicas() {
    // Without a majority, no node can confirm a password.
    let mut cluster = Cluster::start(&launcher().without_logins());
    check(&cluster, "keyspace alter redis --replicas 3 --yes", 0, "altered");
    KEYS.iter().for_each(|key| expect(&cluster, 2, 0, &format!("SET {key} survivor"), "OK"));
    check(&cluster, "keyspace split redis --shards 4", 0, "has 4 shards");
    check(
        &cluster,
        "keyspace create whole --level linearizable --data redis --select 5 --replicas 3",
        0,
        "created",
    );
    expect(&cluster, 2, 5, "MSET a logged b logged", "OK");
    wait_until("the copies are complete", || {
        let statuses = survey(&cluster.endpoints())
            .endpoints
            .into_iter()
            .filter_map(|endpoint| endpoint.status);
        let shards = statuses
            .flat_map(|status| status.keyspaces)
            .filter(|keyspace| keyspace.declaration.replicas.is_some())
            .flat_map(|keyspace| keyspace.shards);
        shards
            .filter(|shard| shard.replica.as_ref().is_some_and(|replica| replica.keys == 2))
            .count()
            == 15
    });
    (0..2).for_each(|node| cluster[node].kill());
    // The node does not know yet that the others are down.
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("whole.rdb");
    let endpoint = cluster.endpoint(2);
    let save = [
        "snapshot",
        "save",
        file.to_str().unwrap(),
        "--keyspace",
        "whole",
        "--endpoints",
        endpoint,
    ];
    let output = cluster.command().args(save).output().unwrap();
    assert!(file.with_extension("rdb.partial").exists(), "{output:?}");
    // The newest writes are only in its log.
    cluster[2].kill();
    cluster[2].spawn();
    wait_until("the node has applied its log", || {
        let statuses = survey(cluster.endpoint(2))
            .endpoints
            .into_iter()
            .filter_map(|endpoint| endpoint.status);
        statuses.filter_map(|status| Some(status.keyspace("whole")?.keys)).eq([2])
    });
    let (file, _) = partial_backup(&cluster, 2, "whole", "the newest writes in shard 0 of");
    assert_eq!(count(&file, "logged"), 2);
    let (file, note) =
        partial_backup(&cluster, 2, "redis", "the newest writes in the shards 0, 64, 128, 192 of");
    assert!(count(&file, "survivor") == KEYS.len() && !note.contains("all keys"), "{note}");
    assert!(note.contains("of keyspace default"), "{note}");
    check(
        &cluster,
        &format!("snapshot save {}", dir.path().join("keys").display()),
        1,
        "keys.partial lacks",
    );
    check(&cluster, "member recover n1 n2 --dry-run", 3, "recover-from-a-lost-majority");
}

#[test]
#[ignore = "slow"]
fn writes_that_only_stopped_nodes_have_are_not_given_up_silently() {
    let mut cluster = Cluster::start(&launcher().nodes(5));
    check(&cluster, "keyspace create causal --level causal --data redis --select 3", 0, "created");
    for (level, database) in [("linearizable", 1), ("eventual", 2)] {
        create(&cluster, level, database);
        wait_for_replicas(&cluster, level, &[]);
    }
    // Two nodes that share a shard of each keyspace.
    let placed = ["linearizable", "eventual"].map(|name| shards(&cluster, name));
    let name = |at: usize| format!("n{}", at + 1);
    let share = |pair: &[usize; 2]| {
        placed.iter().all(|all| {
            all.iter().any(|shard| pair.iter().all(|at| shard.replicas.contains(&name(*at))))
        })
    };
    let pair =
        (0..5).flat_map(|node| (0..node).map(move |other| [node, other])).find(share).unwrap();
    let remove = format!("member remove {} --yes", name(pair[0]));
    expect(
        &cluster,
        (0..5).find(|at| !pair.contains(at)).unwrap(),
        3,
        &format!("SET large {}", "x".repeat(10_000)),
        "OK",
    );
    cluster[pair[0]].kill();
    let dir = tempfile::tempdir().unwrap();
    let save = |name: &str| {
        format!("snapshot save {} --yes --keyspace {name}", dir.path().join(name).display())
    };
    check(&cluster, &save("causal"), 0, "saved");
    cluster[pair[1]].kill();
    wait_until("both are known to be down", || {
        survey(&cluster.endpoints())
            .health
            .nodes
            .iter()
            .filter(|node| node.state == NodeState::Down)
            .count()
            == 2
    });
    for level in ["eventual", "causal"] {
        check(&cluster, &save(level), 1, ".partial lacks perhaps the newest writes");
    }
    for level in ["linearizable", "eventual", "causal"] {
        check(&cluster, &format!("keyspace delete {level} --yes"), 0, "");
    }
    check(&cluster, &remove, 1, "the deleted keyspace \"linearizable\"");
    check(&cluster, &remove, 1, "the deleted keyspace \"eventual\"");
    check(&cluster, &format!("{remove} --force"), 1, "\"causal\"");
}

#[test]
fn only_root_can_recover() {
    let cluster = Cluster::start(&secured());
    cluster.run("user add ada:a-long-password");
    for (user, expect) in [("ada:a-long-password", "permission denied"), ("root:pw", "n1 responds")]
    {
        let output = run(&[
            "member",
            "recover",
            "n1",
            "--endpoints",
            cluster.endpoint(0),
            "--cacert",
            cluster.ca_file().to_str().unwrap(),
            "--user",
            user,
        ]);
        assert!(String::from_utf8_lossy(&output.stderr).contains(expect), "{output:?}");
    }
}
