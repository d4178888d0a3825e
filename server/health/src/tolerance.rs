//! What a keyspace can still lose: the minimum over its shards.

use crate::cluster::Cluster;
use crate::health::Tolerance;
use crate::keyspace::{Keyspace, Shard};
use crate::text::list;
use std::collections::BTreeSet;

pub fn tolerance(cluster: &Cluster<'_>, keyspace: &Keyspace<'_>) -> Tolerance {
    if !keyspace.shards.iter().all(|shard| shard.accepts_writes(cluster)) {
        let summary = "It has lost more than it tolerates.".to_owned();
        return Tolerance { nodes: None, regions: Vec::new(), summary };
    }

    // A write cannot count on a member that lacks data: it would wait until that has caught up.
    let counts = |shard: &Shard<'_>, node: &str| {
        cluster.is_up(node)
            && !shard.behind.contains_key(node)
            && shard.damage.get(node) < Some(&crate::status::ReplicaDamage::File)
    };
    let spare =
        keyspace.shards.iter().map(|shard| shard.spare(|node| counts(shard, node)).unwrap_or(0));
    let nodes = spare.min().unwrap_or(0) as u32;

    let survives = |lost: &[&str]| {
        let remains = |shard: &Shard<'_>, node: &str| {
            counts(shard, node) && !lost.iter().any(|region| is_in(cluster, node, region))
        };
        keyspace.shards.iter().all(|shard| shard.spare(|node| remains(shard, node)).is_some())
    };
    let mut all = regions(cluster);
    // A region without a node that is up is lost already.
    all.retain(|region| {
        cluster.members.keys().any(|node| cluster.is_up(node) && is_in(cluster, node, region))
    });
    let regions: Vec<&str> = all.iter().copied().filter(|region| survives(&[*region])).collect();

    let of_nodes = match nodes {
        0 => "It cannot lose another node".to_owned(),
        1 => "It can lose 1 more node".to_owned(),
        _ => format!("It can lose {nodes} more nodes"),
    };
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
