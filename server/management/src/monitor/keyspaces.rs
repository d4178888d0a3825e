//! The status of a keyspace and its shards on this node.

use super::names::Names;
use quorate_driver::{AutoCompaction, Handle, Keyspace, ShardHandle};
use quorate_health::status::{
    CatchUp, DeletedReplica, FollowerStatus, HistoryStatus, KeyspaceStatus, LookupStatus,
    RecentCommand, RecentScript, ReplicaDamage, ReplicaStatus, ShardStatus, SplitStatus,
    UserConnections,
};
use quorate_kv::AlarmKind;
use quorate_membership::{ClusterMetadata, KeyspaceState};
use quorate_node::Damage;
use quorate_node::declaration::Data;
use quorate_types::{LogIndex, NodeId};
use std::cmp::Reverse;

/// A status has the connections of this many users for each keyspace.
const USERS_MAX: usize = 32;

pub(super) fn status(
    handle: &Handle,
    keyspace: &Keyspace,
    list: &ClusterMetadata,
    names: &Names,
) -> KeyspaceStatus {
    let declaration = &*keyspace.declaration();
    let of_shard = |shard: &ShardHandle| match keyspace.level().has_leader() {
        true => with_leader(keyspace, shard, handle.node_id(), list, names),
        false => without_leader(keyspace, shard, handle.node_id(), list, names),
    };
    let shards: Vec<ShardStatus> = keyspace.shards().map(of_shard).collect();
    let replicas = || shards.iter().filter_map(|shard| shard.replica.as_ref());
    let lookups = || {
        let status = keyspace.redis_status();
        LookupStatus {
            hits: status.lookups.hits,
            misses: status.lookups.misses,
            evicted_keys: status.evicted,
        }
    };
    KeyspaceStatus {
        keys: replicas().map(|replica| replica.keys).sum(),
        live_len_bytes: replicas().map(|replica| replica.len_bytes).sum(),
        tables_len_bytes: keyspace.tables_len_bytes(),
        history: (keyspace.data() == Data::Keys).then(|| history(handle, keyspace)),
        lookups: (keyspace.data() == Data::Redis).then(lookups),
        shards,
        split: declaration
            .splitting
            .map(|shard| SplitStatus { new_shard: shard.into(), lasted_s: 0 }),
        connections: connections(keyspace),
        ..KeyspaceStatus::new(declaration.clone())
    }
}

fn connections(keyspace: &Keyspace) -> Vec<UserConnections> {
    let mut all = keyspace.connected_users();
    all.sort_by_key(|(_, count)| Reverse(*count));
    all.into_iter().take(USERS_MAX).map(|(user, count)| UserConnections { user, count }).collect()
}

/// The replicas on this node that a purge would remove.
pub(super) fn deleted_replicas(
    handle: &Handle,
    list: &ClusterMetadata,
    names: &Names,
) -> Vec<DeletedReplica> {
    let declarations = handle.declarations();
    let deleted = declarations
        .hidden()
        .iter()
        .filter(|hidden| matches!(hidden.state, KeyspaceState::Deleted { .. }));
    let mut replicas = Vec::new();
    for keyspace in deleted.filter_map(|hidden| handle.hosted_keyspace(hidden.keyspace.id)) {
        for shard in status(handle, &keyspace, list, names).shards {
            let Some(ReplicaStatus { keys, len_bytes, .. }) = shard.replica else { continue };
            replicas.push(DeletedReplica {
                keyspace_id: keyspace.id().0,
                shard: shard.number,
                keys,
                len_bytes,
            });
        }
    }
    replicas
}

fn history(handle: &Handle, keyspace: &Keyspace) -> HistoryStatus {
    let view = keyspace.local_view();
    let overdue_ns =
        view.next_lease_expiry().map_or(0, |due_ns| keyspace.log_time_ns().saturating_sub(due_ns));
    HistoryStatus {
        revision: view.revision().0,
        compacted_revision: view.compacted().0,
        len_bytes: view.used_len_bytes().saturating_sub(view.live_len_bytes()),
        is_compacted_automatically: handle.auto_compaction() != AutoCompaction::Off,
        quota_bytes: Some(keyspace.quota().len_bytes).filter(|len_bytes| *len_bytes > 0),
        has_space_alarm: view.has_alarm(AlarmKind::NoSpace),
        has_corruption_alarm: view.has_alarm(AlarmKind::Corrupt),
        lease_overdue_ms: overdue_ns / 1_000_000,
    }
}

/// The size of the data of a shard.
fn data(keyspace: &Keyspace, shard: &ShardHandle) -> ReplicaStatus {
    let view = keyspace.local_view();
    let status = shard.redis_status();
    let (keys, len_bytes) = match keyspace.data() {
        Data::Keys => (view.key_count(), view.live_len_bytes()),
        Data::Redis => (shard.redis_key_count(), status.memory_bytes),
    };
    let can_evict = status.cache.is_some_and(|cache| cache.can_evict);
    ReplicaStatus {
        keys,
        len_bytes,
        can_evict,
        split_needs_bytes: status.split_needs_bytes,
        unshardable: status.unshardable.map(|last| recent_command(last.at_ms, last.command)),
        spanning_script: status.spanning_script.map(|last| RecentScript {
            unix_s: last.at_ms.unsigned_abs() / 1000,
            is_separated: last.is_separated,
            command: last.command.map(|(at_ms, name)| recent_command(at_ms, name)),
            prefix: Some(last.prefix().escape_ascii().to_string()),
        }),
        has_diverged: shard.diverged().is_some(),
        damage: damage(keyspace, shard),
        ..Default::default()
    }
}

fn recent_command(at_ms: i64, name: &str) -> RecentCommand {
    RecentCommand { name: name.to_uppercase(), unix_s: at_ms.unsigned_abs() / 1000 }
}

fn with_leader(
    keyspace: &Keyspace,
    shard: &ShardHandle,
    me: NodeId,
    list: &ClusterMetadata,
    names: &Names,
) -> ShardStatus {
    let status = shard.status().borrow().clone();
    let target = list.configuration(status.group);
    let is_kept = status.members.contains(me);
    // Only a replica follows the changes of the configuration.
    let members = target.as_ref().filter(|_| !is_kept).unwrap_or(&status.members);
    let moving_to = target
        .as_ref()
        .filter(|target| *target != members)
        .into_iter()
        .flat_map(|target| target.members());

    let follower = |(id, index): &(NodeId, LogIndex)| FollowerStatus {
        name: names.of(*id),
        index: index.0,
        catching_up: status.catching_up.iter().find(|transfer| transfer.member == *id).map(
            |transfer| CatchUp {
                is_from_snapshot: transfer.snapshot.is_some(),
                received_bytes: transfer.received_bytes,
                received_bytes_per_s: transfer.received_bytes_per_s,
                is_outrun: transfer.is_outrun(),
            },
        ),
    };
    let replica = || ReplicaStatus {
        role: status.role.map(|role| format!("{role:?}").to_lowercase()).unwrap_or_default(),
        term: status.term.0,
        commit_index: status.commit.0,
        applied_index: status.applied.max(keyspace.local_view().applied().0).0,
        verified_index: status.agreed.0,
        is_paused: status.is_paused,
        pending_requests: status.pending_requests as u64,
        followers: status.followers.iter().map(follower).collect(),
        ..data(keyspace, shard)
    };

    let usage = list.usage.get(&status.group).copied().unwrap_or_default();
    ShardStatus {
        number: status.group.0 - keyspace.id().0,
        leader: status.leader.map(|id| names.of(id)),
        voters: names.all(members.voters().iter().copied()),
        outgoing_voters: names.all(members.outgoing().iter().copied()),
        learners: names.all(members.learners().iter().copied()),
        moving_to: names.all(moving_to),
        hot_bucket: usage.hot_bucket,
        is_overloaded: usage.is_overloaded(),
        whole_until_unix_s: usage.whole_until_unix_s,
        awaited_memory_bytes: list
            .usage
            .get(&status.group)
            .filter(|_| status.refuses_copy && target.as_ref().is_some_and(|to| to.contains(me)))
            .map(|usage| usage.len_bytes),
        replica: is_kept.then(replica),
        ..ShardStatus::default()
    }
}

fn without_leader(
    keyspace: &Keyspace,
    shard: &ShardHandle,
    me: NodeId,
    list: &ClusterMetadata,
    names: &Names,
) -> ShardStatus {
    let status = shard.status().borrow().clone();
    let (voters, learners, moving_to) = match list.replicas.get(&status.group) {
        Some(placement) => {
            let current = &placement.replicas.current;
            let is_moving = placement.replicas.is_moving();
            let new = placement.replicas.next.keys().filter(|id| !current.contains_key(id));
            let target = placement.target.iter().filter(|_| is_moving);
            (
                names.all(current.keys().copied()),
                names.all(new.copied()),
                names.all(target.copied()),
            )
        }
        None => (names.all(status.members.members()), Vec::new(), Vec::new()),
    };

    let kept =
        shard.replica_status().filter(|replica| replica.shards > 0 && status.members.contains(me));
    let replica = kept.map(|replica| of_replica(&replica, data(keyspace, shard)));

    ShardStatus {
        number: status.group.0 - keyspace.id().0,
        voters,
        learners,
        moving_to,
        replica,
        ..ShardStatus::default()
    }
}

/// Adds the state of a replica without a leader to the size of its `data`.
fn of_replica(replica: &quorate_node::ReplicaStatus, data: ReplicaStatus) -> ReplicaStatus {
    // There is no log, so the number of updates is reported as both indexes.
    let updates = replica.version.iter().map(|(_, count)| count).sum();
    let received_bytes = replica.copied_len_bytes;
    let is_outrun = replica.is_outrun();
    let catching_up = CatchUp { received_bytes, is_outrun, ..CatchUp::default() };
    let serves = replica.has_data && !replica.is_merging_rows;
    ReplicaStatus {
        role: if serves { "replica" } else { "copying" }.to_owned(),
        commit_index: updates,
        applied_index: updates,
        is_paused: replica.is_paused,
        pending_requests: replica.pending_requests as u64,
        catching_up: (!serves || received_bytes > 0).then_some(catching_up),
        ..data
    }
}

fn damage(keyspace: &Keyspace, shard: &ShardHandle) -> Option<ReplicaDamage> {
    let damage = shard.status().borrow().damage;
    match damage {
        Some(Damage::Tables) => Some(ReplicaDamage::Tables),
        Some(Damage::Entries) => Some(ReplicaDamage::Entries),
        Some(Damage::LastBatch) => Some(ReplicaDamage::LastBatch),
        None => keyspace.has_damaged_file().then_some(ReplicaDamage::File),
    }
}

#[cfg(test)]
mod tests {
    use super::of_replica;
    use quorate_health::status::ReplicaStatus;
    use quorate_types::{GroupId, VersionVector};

    #[test]
    fn a_replica_without_a_leader_reports_its_pause_and_its_merge() {
        let replica = quorate_node::ReplicaStatus {
            group: GroupId(256),
            version: VersionVector::default(),
            shards: 1,
            replicas: 3,
            reachable: 1,
            write_quorum: 1,
            has_data: true,
            is_damaged: false,
            has_lone_writes: false,
            is_merging_rows: true,
            is_paused: true,
            row_rounds: 0,
            copied_len_bytes: 0,
            pending_requests: 0,
        };
        let status = of_replica(&replica, ReplicaStatus::default());
        assert!(status.is_paused && status.role == "copying");
    }
}
