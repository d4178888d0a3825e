//! What a keyspace can still lose: the minimum over its shards and those of `default`. Without
//! `default`, no node is ready, and clients cannot log in.

use crate::cluster::Cluster;
use crate::health::Tolerance;
use crate::keyspace::{Keyspace, Shard};
use crate::status::ReplicaDamage;
use crate::text::list;
use quorate_node::declaration::DEFAULT_KEYSPACE;
use std::collections::BTreeSet;

/// A write cannot count on a member that lacks data: it would wait until that has caught up.
fn counts(cluster: &Cluster<'_>, shard: &Shard<'_>, node: &str) -> bool {
    cluster.confirms_writes(node)
        && !shard.behind.contains_key(node)
        && shard.damage.get(node) < Some(&ReplicaDamage::File)
}

/// How many nodes the shards of this keyspace alone can lose. `None` if they have lost too many.
pub fn spare_nodes(cluster: &Cluster<'_>, keyspace: &Keyspace<'_>) -> Option<u32> {
    let spare = |shard: &Shard<'_>| shard.spare(|node| counts(cluster, shard, node)).unwrap_or(0);
    let works = keyspace.shards.iter().all(|shard| shard.accepts_writes(cluster));
    works.then(|| keyspace.shards.iter().map(spare).min().unwrap_or(0) as u32)
}

pub fn tolerance(
    cluster: &Cluster<'_>,
    keyspaces: &[Keyspace<'_>],
    keyspace: &Keyspace<'_>,
) -> Tolerance {
    let exhausted = |nodes, summary: &str| Tolerance {
        nodes,
        regions: Vec::new(),
        summary: summary.to_owned(),
    };
    let Some(own) = spare_nodes(cluster, keyspace) else {
        return exhausted(None, "It has lost more than it tolerates.");
    };
    let default = keyspaces.iter().find(|other| other.name == DEFAULT_KEYSPACE).unwrap_or(keyspace);
    let Some(of_default) = spare_nodes(cluster, default) else {
        return exhausted(Some(0), "It works, but `default` has lost more than it tolerates.");
    };
    let nodes = own.min(of_default);

    let survives = |lost: &[&str]| {
        let remains = |shard: &Shard<'_>, node: &str| {
            counts(cluster, shard, node) && !lost.iter().any(|region| is_in(cluster, node, region))
        };
        let mut shards = keyspace.shards.iter().chain(&default.shards);
        shards.all(|shard| shard.spare(|node| remains(shard, node)).is_some())
    };
    let mut all = regions(cluster);
    // A region without a node that is up is lost already.
    all.retain(|region| {
        cluster.members.keys().any(|node| cluster.is_up(node) && is_in(cluster, node, region))
    });
    let regions: Vec<&str> = all.iter().copied().filter(|region| survives(&[*region])).collect();

    let mut of_nodes = match nodes {
        0 => "It cannot lose another node".to_owned(),
        1 => "It can lose 1 more node".to_owned(),
        _ => format!("It can lose {nodes} more nodes"),
    };
    if nodes < own {
        of_nodes += ", because it needs `default`";
    }
    let summary = match &regions[..] {
        _ if all.is_empty() => format!("{of_nodes}."),
        [] => format!("{of_nodes}. It cannot lose a region."),
        _ if regions.len() == all.len() => format!("{of_nodes}. It can lose any one region."),
        lost if survives(lost) => {
            format!("{of_nodes}. Of the regions, it can lose only {}.", list(lost))
        }
        several => {
            format!("{of_nodes}. Of the regions, it can lose only one of {}.", list(several))
        }
    };

    Tolerance {
        nodes: Some(nodes),
        regions: regions.into_iter().map(str::to_owned).collect(),
        summary,
    }
}

/// The regions of the members. Empty unless there are several.
pub fn regions<'a>(cluster: &Cluster<'a>) -> BTreeSet<&'a str> {
    let all: BTreeSet<&str> =
        cluster.members.values().filter_map(|member| member.listed.region.as_deref()).collect();
    if all.len() > 1 { all } else { BTreeSet::new() }
}

pub fn is_in(cluster: &Cluster<'_>, node: &str, region: &str) -> bool {
    cluster.members.get(node).is_some_and(|member| member.listed.region.as_deref() == Some(region))
}
