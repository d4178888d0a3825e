//! Shards of nodes that are gone for good.

use crate::cluster::{Cluster, FREE_ADDRESS};
use crate::keyspaces::{expect, wait_until};
use crate::process::{quorate, survey};
use quorate_health::ShardHealth;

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
