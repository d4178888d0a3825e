//! Whether a node may stop: each of its shards keeps a quorum that has caught up.
//!
//! **Invariant:** a replica counts only if its own status shows its data. The status of a node with
//! a new disk does not speak for its old id. A node that flaps does not count, even at a moment at
//! which it responds: a quorum that depends on it keeps losing its leader.

use crate::cluster::Cluster;
use crate::keyspace::{Keyspace, Shard};
use crate::status::NodeStatus;
use crate::text::list;

/// Why a node must keep running. Each text is a sentence.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StopObstacle {
    /// It ends when nodes have returned, or have caught up.
    Temporary(String),
    /// Waiting does not help.
    Permanent(String),
}

/// The reason why the member `name` may not stop now. A temporary one comes first.
#[must_use]
pub fn stop_obstacle(statuses: &[NodeStatus], name: &str) -> Option<StopObstacle> {
    let Some(cluster) = Cluster::new(statuses, &[]).filter(|cluster| !cluster.is_forming()) else {
        return Some(StopObstacle::Temporary("The cluster does not respond.".to_owned()));
    };
    if !cluster.members.contains_key(name) {
        let members = list(cluster.members.keys());
        return Some(StopObstacle::Permanent(format!("The members are {members}.")));
    }

    let is_flapping = |node: &str| cluster.members.get(node).is_some_and(|node| node.is_flapping);
    let mut permanent = None;
    for keyspace in &Keyspace::all(&cluster) {
        for shard in keyspace.shards.iter().filter(|shard| shard.has_voter(name)) {
            let counts = |node: &str| {
                node != name && !is_flapping(node) && has_caught_up(&cluster, keyspace, shard, node)
            };
            if shard.spare(counts).is_some() {
                continue;
            }

            // A member without a vote may be about to get one.
            let is_awaited = |node: &&str| {
                let is_joining = shard.newest.moving_to.iter().any(|new| new == node);
                *node != name && if shard.has_voter(node) { !counts(node) } else { is_joining }
            };
            let awaited: Vec<&str> = shard.nodes().filter(is_awaited).collect();
            let part = keyspace.part(&[shard.number]);
            if !awaited.is_empty() {
                let mut text = format!("{part} waits for {}.", list(&awaited));
                if let Some(node) = awaited.into_iter().find(|node| is_flapping(node)) {
                    text = format!(
                        "{text} {node} has been unreachable repeatedly in the last minute."
                    );
                }
                return Some(StopObstacle::Temporary(text));
            }
            permanent.get_or_insert(format!("{part} has too few replicas to work without it."));
        }
    }
    permanent.map(StopObstacle::Permanent)
}

fn has_caught_up(
    cluster: &Cluster<'_>,
    keyspace: &Keyspace<'_>,
    shard: &Shard<'_>,
    node: &str,
) -> bool {
    let reports = keyspace.reports.iter().filter(|(reporter, _)| *reporter == node);
    let mut own = reports.flat_map(|(_, report)| &report.shards);
    let Some(own) = own.find(|reported| reported.number == shard.number) else { return false };

    // Without a leader, nobody knows how far a replica is behind.
    let is_led = shard.leader.is_some() && own.leader.is_some();
    let has_data = own.replica.as_ref().is_some_and(|replica| replica.role != "copying");
    cluster.confirms_writes(node)
        && has_data
        && (is_led || !keyspace.declaration.level.has_leader())
        && !shard.behind.contains_key(node)
        && !shard.damage.contains_key(node)
}
