//! `fixes.txt` has the commands that findings advise. `UPDATE=1` rewrites it.
//!
//! A test in `cli/src/commands/rules.rs` parses them with the real command line.

use super::findings::worlds;
use super::{GB, PLAYERS, World};
use std::collections::BTreeSet;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/fixes.txt");

fn commands(world: &World) -> Vec<String> {
    let health = world.health();
    let lines = health.with_effects().flat_map(|finding| finding.fix.lines());
    lines.map(|line| line.split_once("    # ").unwrap().0.to_owned()).collect()
}

/// Nodes 2 and 3 are lost.
fn after_a_loss(nodes: usize) -> World {
    let mut world = World::new(nodes, &[PLAYERS]);
    world.node(1).disk.data_dir = Some("/srv/data".to_owned());
    [2, 3].into_iter().for_each(|node| world.kill(node, 9));
    world
}

/// The quota is almost used, although all history is compacted.
fn full_of_leases() -> World {
    let mut world = World::new(3, &[]);
    world.history(|history| {
        history.len_bytes = GB;
        history.compacted_revision = history.revision;
    });
    world
}

#[test]
fn the_list_of_fixes_is_complete() {
    let worlds =
        worlds().map(|(world, _)| world).chain([3, 5].map(after_a_loss)).chain([full_of_leases()]);
    let all: BTreeSet<String> = worlds.flat_map(|world| commands(&world)).collect();
    let text: String = all.into_iter().map(|command| command + "\n").collect();

    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(FILE, &text).unwrap();
    }
    let listed = std::fs::read_to_string(FILE).unwrap();
    assert_eq!(listed, text, "run: UPDATE=1 cargo test -p quorate-health fixes");
}

#[test]
fn the_advice_after_a_loss_has_no_placeholders() {
    for (nodes, expect) in [
        (3, "quorate snapshot save --all saved --data-dir /srv/data"),
        (5, "quorate member recover n2 n3 --dry-run"),
    ] {
        let commands = commands(&after_a_loss(nodes));
        assert!(commands.iter().any(|command| command == expect), "{commands:?}");
    }
}

#[test]
fn the_advice_after_a_lost_majority_saves_the_newest_replicas() {
    let saved_nodes = |mut world: World, newer_node: usize| {
        for keyspace in &mut world.node(newer_node).keyspaces {
            let replicas = keyspace.shards.iter_mut().filter_map(|shard| shard.replica.as_mut());
            replicas.for_each(|replica| replica.applied_index += 20);
        }
        [3, 4, 5].into_iter().for_each(|node| world.kill(node, 9));

        let health = world.health();
        let lines = health.with_effects().flat_map(|finding| finding.fix.lines());
        let nodes =
            lines.filter_map(|line| Some(line.split_once("as root on ")?.1[..2].to_owned()));
        Vec::from_iter(nodes.collect::<BTreeSet<String>>())
    };

    assert_eq!(saved_nodes(World::new(5, &[]), 1), ["n1"]);
    assert_eq!(saved_nodes(World::new(5, &[]), 2), ["n2"]);
    assert_eq!(saved_nodes(World::new(5, &[PLAYERS]), 1), ["n1", "n2"], "n1 lacks some shards");
}
