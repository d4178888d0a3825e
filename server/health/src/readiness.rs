//! Whether a node that has started has caught up, so that the next one may stop.
//!
//! **Invariant:** it waits only for shards that work on other nodes. A shard that is down
//! everywhere is a finding.

use crate::cluster::SKEW_MS;
use crate::status::{KeyspaceStatus, NodeStatus, ShardStatus};

/// A busy leader always has some committed entries that it has not applied yet.
const APPLYING_MAX: u64 = 64;

/// The number of shards in which `own` lacks data, or cannot tell. The statuses of the `others`
/// must not be newer.
#[must_use]
pub fn lagging_shards(own: &NodeStatus, others: &[NodeStatus]) -> usize {
    let of_keyspace = |keyspace: &KeyspaceStatus| {
        keyspace.shards.iter().filter(|shard| lags(own, others, keyspace, shard)).count()
    };
    let has_old_catalog = others.iter().any(|other| other.catalog_version > own.catalog_version);
    own.keyspaces.iter().map(of_keyspace).sum::<usize>().max(has_old_catalog.into())
}

fn lags(
    own: &NodeStatus,
    others: &[NodeStatus],
    keyspace: &KeyspaceStatus,
    shard: &ShardStatus,
) -> bool {
    let mut members = shard.voters.iter().chain(&shard.outgoing_voters).chain(&shard.learners);
    // A paused replica does not catch up until an operator acts, so nothing waits for it.
    let is_paused = shard.replica.as_ref().is_some_and(|replica| replica.is_paused);
    if is_paused || !members.any(|name| *name == own.name) {
        return false;
    }

    let applied = shard
        .replica
        .as_ref()
        .filter(|replica| replica.role != "copying")
        .map(|replica| replica.applied_index);
    let lags_behind = |name: &String| {
        // A status from before the start can lack writes that this node has missed.
        let recent = others.iter().filter(|_| own.uptime_ms >= SKEW_MS);
        let Some(other) = recent.chain([own]).find(|other| other.name == *name) else {
            // A link that is busy with a snapshot also delays statuses.
            return own
                .members
                .iter()
                .any(|member| member.name == *name && member.has_started && !member.is_suspected);
        };

        // The status of another node has no ids of keyspaces.
        let same = other.keyspaces.iter().filter(|other| other.name == keyspace.name);
        let replica = same
            .flat_map(|other| &other.shards)
            .find(|other| other.number == shard.number)
            .and_then(|other| other.replica.as_ref());
        replica.is_some_and(|replica| {
            let works = if keyspace.level.has_leader() {
                replica.is_leader() || shard.leader.is_some()
            } else {
                // A paused replica passes no updates on.
                replica.role != "copying" && !replica.is_paused
            };
            let due = if *name == own.name {
                replica.commit_index.saturating_sub(APPLYING_MAX)
            } else {
                replica.commit_index
            };
            // `applied` is `None` if the own replica is missing or still copies. Then it lags.
            works && applied < Some(due)
        })
    };

    match &shard.leader {
        Some(leader) => lags_behind(leader),
        None => shard.voters.iter().any(lags_behind),
    }
}
