//! Shards of nodes that are gone for good.

use crate::cluster::{Cluster, FREE_ADDRESS};
use crate::keyspaces::{expect, wait_until};
use crate::process::{quorate, run, survey, take_turn};
use crate::secured::SecuredNode;
use quorate_health::{NodeState, ShardHealth};

/// Runs a command without input, and checks how it ends.
fn check(cluster: &Cluster, line: &str, code: i32, expect: &str) {
    let output =
        quorate().args(line.split(' ')).args(["--endpoints", &cluster.endpoints()]).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.code() == Some(code) && text.contains(expect), "{line}: {}\n{text}", output.status);
}

fn shards(cluster: &Cluster, keyspace: &str) -> Vec<ShardHealth> {
    let keyspaces = survey(&cluster.endpoints()).health.keyspaces.into_iter();
    keyspaces.filter(|of| of.name == keyspace).flat_map(|of| of.shards).collect()
}

/// Waits until each shard has three replicas, and none on these nodes.
fn wait_for_replicas(cluster: &Cluster, keyspace: &str, gone: &[String]) {
    let is_whole = |shard: &&ShardHealth| {
        let has_left = shard.moving_to.is_empty() && !gone.iter().any(|name| shard.replicas.contains(name));
        has_left && shard.replicas.len() == 3 && shard.accepts_writes
    };
    wait_until("all shards have three replicas", || {
        shards(cluster, keyspace).iter().filter(is_whole).count() == 8
    });
}

fn create(cluster: &Cluster, level: &str, database: u16) {
    let settings = format!("--level {level} --data redis --select {database} --shards 8 --replicas 3");
    check(cluster, &format!("keyspace create {level} {settings}"), 0, "created");
}

#[tokio::test]
async fn the_shards_of_a_dead_node_are_copied_and_come_back() {
    let mut cluster = Cluster::of(4, &["--listen-redis", FREE_ADDRESS, "--repair-after", "2s"]).await;
    let (keyspaces, dead) = ([("linearizable", 1), ("eventual", 2)], ["n4".to_owned()]);
    for (level, database) in keyspaces {
        create(&cluster, level, database);
        (0..32).for_each(|key| expect(&cluster, 0, database, &format!("SET {key} kept"), "OK"));
    }
    cluster.kill(3);
    for (level, database) in keyspaces {
        wait_for_replicas(&cluster, level, &dead);
        (0..32).for_each(|key| expect(&cluster, 1, database, &format!("GET {key}"), "kept"));
    }
    check(&cluster, "doctor", 1, "quorate member remove n4");
    cluster.start_all();
    for (level, _) in keyspaces {
        wait_until("n4 has shards again", || {
            shards(&cluster, level).iter().any(|of| of.replicas.contains(&dead[0]))
        });
    }
}

/// One key for each of eight shards.
const KEYS: [&str; 8] = ["k2", "k12", "k3", "k13", "k0", "k10", "k1", "k11"];

#[tokio::test]
async fn shards_continue_from_a_stale_copy_or_empty() {
    let mut cluster = Cluster::of(7, &["--listen-redis", FREE_ADDRESS, "--election-ms", "600"]).await;
    create(&cluster, "linearizable", 1);
    wait_for_replicas(&cluster, "linearizable", &[]);
    let placed = shards(&cluster, "linearizable");
    let left = |shard: &ShardHealth, lost: &[String]| -> Vec<String> {
        shard.replicas.iter().filter(|name| !lost.contains(name)).cloned().collect()
    };
    // One shard loses all its nodes, and another one two.
    let mut pairs =
        placed.iter().flat_map(|one| placed.iter().map(|other| (&one.replicas, left(other, &one.replicas))));
    let (lost, stale) = pairs.find(|(_, left)| left.len() == 1).unwrap();
    let at = |name: &String| name[1..].parse::<usize>().unwrap() - 1;
    let client = (0..7).find(|node| !lost.iter().chain(&stale).any(|name| at(name) == *node)).unwrap();
    let set_all = |cluster: &Cluster, value: &str| {
        KEYS.map(|key| expect(cluster, client, 1, &format!("SET {key} {value}"), "OK"))
    };
    set_all(&cluster, "old");
    let recover = format!("recover {}", lost.join(" "));
    check(&cluster, &recover, 1, "responds, so it is not lost");
    wait_until("the copies are complete", || {
        let statuses = survey(&cluster.endpoints()).endpoints.into_iter().filter_map(|of| of.status);
        statuses.filter_map(|of| Some(of.keyspace("linearizable")?.keys)).sum::<u64>() == 24
    });
    cluster.kill(at(&stale[0]));
    set_all(&cluster, "new");
    lost.iter().for_each(|name| cluster.kill(at(name)));
    cluster.launch(at(&stale[0]));
    wait_until("exactly the shards with a majority work", || {
        let now = shards(&cluster, "linearizable");
        now.iter().map(|of| of.accepts_writes).eq(placed.iter().map(|of| left(of, lost).len() > 1))
    });
    let (file, _) = partial_backup(&cluster, at(&stale[0]), "linearizable", "all keys in the shards");
    assert_eq!(count(&file, "new"), placed.iter().filter(|of| left(of, lost).len() > 1).count());

    check(&cluster, &format!("recover {}", lost[0]), 1, "may have newer data");
    check(&cluster, &format!("{recover} --dry-run"), 0, &format!("writes that had not reached {}", stale[0]));
    check(&cluster, &recover, 1, "not confirmed");
    check(&cluster, &format!("{recover} --yes"), 1, "All other shards work");
    check(&cluster, &format!("{recover} --yes --allow-empty"), 0, "All shards work again");
    check(&cluster, &format!("{recover} --yes --allow-empty"), 0, "");
    wait_for_replicas(&cluster, "linearizable", lost);
    (0..7).for_each(|node| cluster.kill(node));
    (0..7).for_each(|node| cluster.launch(node));
    wait_until("the lost nodes know it", || {
        lost.iter().all(|name| cluster.log(at(name)).contains("declared this node lost"))
    });
    wait_for_replicas(&cluster, "linearizable", lost);
    for (key, left) in KEYS.iter().zip(placed.iter().map(|of| left(of, lost))) {
        let value = if left == stale { "old" } else { "new" };
        expect(&cluster, client, 1, &format!("GET {key}"), if left.is_empty() { "Null" } else { value });
    }
    expect(&cluster, client, 1, &format!("MSET {} 1", KEYS.join(" 1 ")), "OK");
}

/// Saves all keyspaces from one node. Returns the file of one of them, and the note on what is missing.
fn partial_backup(cluster: &Cluster, at: usize, keyspace: &str, expect: &str) -> (Vec<u8>, String) {
    let dir = tempfile::tempdir().unwrap();
    let (whole, partial) = (dir.path().join("backup"), dir.path().join("backup.partial"));
    let output =
        run(&["snapshot", "save", "--all", whole.to_str().unwrap(), "--endpoints", cluster.endpoint(at)]);
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.code() == Some(1) && text.contains(expect) && !whole.exists(), "{text}");
    let note = std::fs::read_to_string(partial.join("MISSING.txt")).unwrap();
    assert!(note.contains(&format!("of keyspace {keyspace}")), "{note}");
    (std::fs::read(partial.join(format!("{keyspace}.rdb"))).unwrap(), note)
}

fn count(file: &[u8], value: &str) -> usize {
    file.windows(value.len()).filter(|bytes| *bytes == value.as_bytes()).count()
}

#[tokio::test]
async fn the_last_of_three_nodes_saves_its_replicas() {
    let mut cluster = Cluster::with(&["--listen-redis", FREE_ADDRESS]).await;
    check(&cluster, "keyspace alter redis --replicas 3", 0, "altered");
    KEYS.iter().for_each(|key| expect(&cluster, 2, 0, &format!("SET {key} survivor"), "OK"));
    check(&cluster, "keyspace split redis --to 4", 0, "has 4 shards");
    check(
        &cluster,
        "keyspace create whole --level linearizable --data redis --select 5 --replicas 3",
        0,
        "created",
    );
    expect(&cluster, 2, 5, "MSET a logged b logged", "OK");
    wait_until("the copies are complete", || {
        let statuses = survey(&cluster.endpoints()).endpoints.into_iter().filter_map(|of| of.status);
        let shards = statuses
            .flat_map(|of| of.keyspaces)
            .filter(|of| of.declaration.replicas.is_some())
            .flat_map(|of| of.shards);
        shards.filter(|shard| shard.replica.as_ref().is_some_and(|replica| replica.keys == 2)).count() == 15
    });
    (0..2).for_each(|node| cluster.kill(node));
    // The node does not know yet that the others are down.
    let dir = tempfile::tempdir().unwrap();
    let (file, endpoint) = (dir.path().join("whole.rdb"), cluster.endpoint(2));
    let output =
        run(&["snapshot", "save", file.to_str().unwrap(), "--keyspace", "whole", "--endpoints", endpoint]);
    assert!(file.with_extension("rdb.partial").exists(), "{output:?}");
    // The newest writes are only in its log.
    cluster.kill(2);
    cluster.launch(2);
    wait_until("the node has applied its log", || {
        let statuses = survey(cluster.endpoint(2)).endpoints.into_iter().filter_map(|of| of.status);
        statuses.filter_map(|of| Some(of.keyspace("whole")?.keys)).eq([2])
    });
    let (file, _) = partial_backup(&cluster, 2, "whole", "the newest writes in the shards [0]");
    assert_eq!(count(&file, "logged"), 2);
    let (file, note) =
        partial_backup(&cluster, 2, "redis", "the newest writes in the shards [0, 64, 128, 192]");
    assert!(count(&file, "survivor") == KEYS.len() && !note.contains("all keys"), "{note}");
    assert!(note.contains("of keyspace default"), "{note}");
    check(&cluster, &format!("snapshot save {}", dir.path().join("keys").display()), 1, "keys.partial lacks");
    check(&cluster, "recover n1 n2 --dry-run", 3, "recover-from-a-lost-majority");
}

#[tokio::test]
async fn writes_that_only_stopped_nodes_have_are_not_given_up_silently() {
    let mut cluster = Cluster::of(5, &["--listen-redis", FREE_ADDRESS]).await;
    check(&cluster, "keyspace create causal --level causal --data redis --select 3", 0, "created");
    for (level, database) in [("linearizable", 1), ("eventual", 2)] {
        create(&cluster, level, database);
        wait_for_replicas(&cluster, level, &[]);
    }
    // Two nodes that share a shard of each keyspace.
    let placed = ["linearizable", "eventual"].map(|name| shards(&cluster, name));
    let name = |at: usize| format!("n{}", at + 1);
    let share = |pair: &[usize; 2]| {
        placed.iter().all(|all| all.iter().any(|of| pair.iter().all(|at| of.replicas.contains(&name(*at)))))
    };
    let pair = (0..5).flat_map(|one| (0..one).map(move |other| [one, other])).find(share).unwrap();
    let remove = format!("member remove {}", name(pair[0]));
    expect(
        &cluster,
        (0..5).find(|at| !pair.contains(at)).unwrap(),
        3,
        &format!("SET large {}", "x".repeat(10_000)),
        "OK",
    );
    cluster.kill(pair[0]);
    let dir = tempfile::tempdir().unwrap();
    let save = |name: &str| format!("snapshot save {} --keyspace {name}", dir.path().join(name).display());
    check(&cluster, &save("causal"), 0, "saved");
    cluster.kill(pair[1]);
    wait_until("both are known to be down", || {
        survey(&cluster.endpoints()).health.nodes.iter().filter(|of| of.state == NodeState::Down).count() == 2
    });
    for level in ["eventual", "causal"] {
        check(&cluster, &save(level), 1, ".partial lacks perhaps the newest writes");
    }
    for level in ["linearizable", "eventual", "causal"] {
        check(&cluster, &format!("keyspace drop {level} --yes"), 0, "");
    }
    wait_until("a repair would count their size", || {
        survey(&cluster.endpoints())
            .statuses()
            .flat_map(|of| &of.dropped_shards)
            .any(|shard| shard.1 >= 10_000)
    });
    check(&cluster, &remove, 1, "the dropped keyspace \"linearizable\"");
    check(&cluster, &remove, 1, "the dropped keyspace \"eventual\"");
    check(&cluster, &format!("{remove} --force"), 1, "\"causal\"");
}

#[test]
fn only_root_can_recover() {
    let (_turn, dir) = (take_turn(), tempfile::tempdir().unwrap());
    let node = SecuredNode::start(dir.path());
    node.run("user add ada:a-long-password");
    for (user, expect) in [
        ("ada:a-long-password", "permission denied"),
        (&format!("root:{}", node.root_password), "n1 responds"),
    ] {
        let output =
            run(&["recover", "n1", "--endpoints", &node.client, "--cacert", &node.ca, "--user", user]);
        assert!(String::from_utf8_lossy(&output.stderr).contains(expect), "{output:?}");
    }
}
