//! `GET /v1/status`: the state of this node and its keyspaces.

use crate::server::Server;
use quorate_driver::{Handle, Keyspace, MemberState};
use quorate_membership::{Member, Members};
use quorate_node::declaration::{DEFAULT_KEYSPACE, Data};
use quorate_node::{CatchUp, RedisStatus, ShardStatus};
use quorate_redis_data::Eviction;
use quorate_types::{NodeId, ReplicaId, VersionVector};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The status as JSON. Ids are hexadecimal strings, sizes are in bytes.
pub(super) fn status(server: &Server) -> String {
    let handle = &server.handle;
    let log = handle.log_counters();
    let votes = server.default_keyspace().status().members;
    let (health, clocks_ahead_ms) = (handle.member_health(), handle.clocks_ahead_ms());
    let members: Vec<Value> = handle
        .members()
        .iter()
        .map(|member| {
            json!({
                "id": member.id.to_string(),
                "name": member.name,
                "peer_address": member.peer_address(),
                "client_urls": member.client_urls,
                "region": (!member.region.is_empty()).then_some(&member.region),
                "weight": member.weight.max(1),
                "is_learner": member.is_learner,
                "votes": votes.is_voter(member.id),
                "state": health.get(&member.id).map(|health| state_name(health.state)),
                "phi": health.get(&member.id).map(|health| health.phi_thousandths as f64 / 1e3),
                "clock_ahead_ms": clocks_ahead_ms.get(&member.id),
                "silent_ms": health.get(&member.id).map(|health| health.silence.as_millis() as u64),
                "supported_cluster_version": member.version.0,
            })
        })
        .collect();
    let keyspaces: Vec<Value> = handle.keyspaces().map(|keyspace| of_keyspace(handle, &keyspace)).collect();
    let failure = handle.failure().borrow().as_ref().map(ToString::to_string);
    json!({
        "version": env!("CARGO_PKG_VERSION"),
        "cluster_version": server.cluster_version().0,
        "cluster_id": handle.cluster_id().to_string(),
        "node_id": handle.node_id().to_string(),
        "name": handle.name(),
        "access_control": server.default_keyspace().keyspace.local_view().auth().is_enabled(),
        "members": members,
        "keyspaces": keyspaces,
        "log": { "appended_len_bytes": log.appended_len_bytes, "disk_len_bytes": log.disk_len_bytes, "syncs": log.syncs },
        "disk_is_low": handle.own_disk_is_low(),
        "failure": failure,
    })
    .to_string()
}

fn state_name(state: MemberState) -> &'static str {
    match state {
        MemberState::Alive => "alive",
        MemberState::Suspect => "suspect",
        MemberState::Dead => "dead",
    }
}

fn of_keyspace(handle: &Handle, keyspace: &Keyspace) -> Value {
    let view = keyspace.local_view();
    let statuses: Vec<ShardStatus> = keyspace.shards().map(|shard| shard.status().borrow().clone()).collect();
    let status = &statuses[0];
    let total = |number: fn(&ShardStatus) -> u64| statuses.iter().map(number).sum::<u64>();
    let has_shards_with_leaders = keyspace.is_sharded() && keyspace.level().has_leader();
    let keys = match keyspace.data() {
        Data::Redis => keyspace.database_sizes().iter().map(|size| size.keys as u64).sum(),
        Data::Keys => view.key_count(),
    };
    let members = handle.members();
    let name_of = |id| members.iter().find(|member| member.id == id).map(|member| member.name.clone());
    let (replica, shards) = (keyspace.replica_status(), keyspace.shards().count());
    let role = match &replica {
        Some(replica) if replica.shards < shards => format!("{} of {shards} shards", replica.shards),
        Some(replica) if replica.has_data => "replica".to_owned(),
        Some(_) => "copying".to_owned(),
        None if has_shards_with_leaders => {
            format!("leads {} of {shards} shards", total(|status| status.is_leader().into()))
        }
        None => status.role.map(|role| format!("{role:?}").to_lowercase()).unwrap_or_default(),
    };
    // Without a leader, positions in the log differ between nodes. The numbers of each writer's updates do not.
    let updates = match &replica {
        Some(_) => Some(updates(keyspace)),
        // Nodes keep different shards, so a sum would differ between them.
        None => (shards > 1).then(|| log_positions(handle.node_id(), &statuses)),
    };
    let count = updates.as_ref().map(|updates| updates.values().filter_map(Value::as_u64).sum());
    let redis = keyspace.redis_status();
    let live_len_bytes =
        if keyspace.data() == Data::Redis { redis.memory_bytes } else { view.live_len_bytes() };
    json!({
        "name": keyspace.name(),
        "level": keyspace.level().name(),
        "declaration": handle.declarations().get(keyspace.name()),
        "role": role,
        "replicas": replica.as_ref().map(|replica| replica.replicas),
        "is_outrun": replica.as_ref().map(|replica| replica.is_outrun()),
        "copied_bytes": replica.as_ref().map(|replica| replica.copied_len_bytes),
        "reachable_replicas": replica.as_ref().map(|replica| replica.reachable),
        "placement": match has_shards_with_leaders {
            true => Some(leaders(handle, &statuses)),
            false => keyspace.is_sharded().then(|| replicas(handle, &statuses)),
        },
        "term": statuses.iter().map(|status| status.term.0).max(),
        // Every shard needs one.
        "leader": status.leader.filter(|_| statuses.iter().all(|status| status.leader.is_some())).and_then(name_of),
        "last_index": total(|status| status.last_index.0),
        "commit_index": total(|status| status.commit.0),
        "applied_index": count.unwrap_or(total(|status| status.applied.0).max(view.applied().0.0)),
        "updates": updates,
        "verified_index": total(|status| status.agreed.0),
        "pending_requests": replica.map_or(total(|status| status.pending_requests as u64), |replica| {
            replica.pending_requests as u64
        }),
        "revision": view.revision().0,
        "compacted_revision": view.compacted().0,
        "keys": keys,
        "tables_len_bytes": keyspace.tables_len_bytes(),
        "live_len_bytes": live_len_bytes,
        "catching_up": catching_up(&statuses, name_of),
        "cache": cache(handle, keyspace, &redis),
    })
}

/// The number of each writer's last update on this node; in a sharded keyspace, for each shard that this node keeps.
fn updates(keyspace: &Keyspace) -> Map<String, Value> {
    let name = |shard: usize, writer: ReplicaId| match keyspace.is_sharded() {
        true => format!("{shard}/{writer}"),
        false => writer.to_string(),
    };
    let of_shard = |(shard, version): (usize, VersionVector)| {
        version.iter().map(|(writer, sequence)| (name(shard, writer), sequence.into())).collect::<Vec<_>>()
    };
    keyspace.updates().flat_map(of_shard).collect()
}

/// The last applied log entry of each shard that this node keeps.
fn log_positions(me: NodeId, shards: &[ShardStatus]) -> Map<String, Value> {
    let here = shards.iter().enumerate().filter(|(_, shard)| shard.members.contains(me));
    here.map(|(number, shard)| (format!("{number}/log"), shard.applied.0.into())).collect()
}

/// The members that catch up with the shards that this node leads, each with the sums over these shards.
fn catching_up(shards: &[ShardStatus], name_of: impl Fn(NodeId) -> Option<String>) -> Vec<Value> {
    let mut by_member: BTreeMap<NodeId, Vec<&CatchUp>> = BTreeMap::new();
    for one in shards.iter().flat_map(|shard| &shard.catching_up) {
        by_member.entry(one.member).or_default().push(one);
    }
    let of_member = |(id, all): (NodeId, Vec<&CatchUp>)| {
        let total = |number: fn(&CatchUp) -> u64| all.iter().map(|one| number(one)).sum::<u64>();
        let rates = all.iter().filter_map(|one| one.received_bytes_per_s);
        json!({
            "member": name_of(id).filter(|name| !name.is_empty()).unwrap_or_else(|| id.to_string()),
            "source": if all.iter().any(|one| one.snapshot.is_some()) { "snapshot" } else { "log" },
            "lag": total(|one| one.lag),
            "received_bytes": total(|one| one.received_bytes),
            "received_bytes_per_s": rates.reduce(|sum, rate| sum + rate),
            "written_bytes_per_s": total(|one| one.written_bytes_per_s),
            "is_outrun": all.iter().any(|one| one.is_outrun()),
        })
    };
    by_member.into_iter().map(of_member).collect()
}

/// The limit of a cache, and how well it works on this node.
fn cache(handle: &Handle, keyspace: &Keyspace, status: &RedisStatus) -> Option<Value> {
    let Eviction { policy, max_memory_bytes } = handle.declarations().get(keyspace.name())?.eviction()?;
    Some(json!({
        "eviction": policy.name(),
        "maxmemory": max_memory_bytes,
        "hits": status.lookups.hits,
        "misses": status.lookups.misses,
        "evicted_keys": status.evicted,
    }))
}

fn member_list(handle: &Handle) -> Arc<Members> {
    let default = handle.keyspace(DEFAULT_KEYSPACE).expect("every node has the default keyspace");
    default.local_view().members().clone()
}

/// The number of shards for which `belongs` is true, for each member by name. A new one has a name once it has started.
fn by_member(list: &Members, belongs: impl Fn(&Member) -> usize) -> Value {
    let members = list.present.values().filter(|member| !member.name.is_empty());
    Map::from_iter(members.map(|member| (member.name.clone(), belongs(member).into()))).into()
}

/// How many shards each member leads, and how many have no leader. If not all members keep all shards, also how many
/// each one should keep, and how many of those that this node leads are moving.
fn leaders(handle: &Handle, shards: &[ShardStatus]) -> Value {
    let list = member_list(handle);
    let led_by = |leader: Option<NodeId>| shards.iter().filter(|shard| shard.leader == leader).count();
    let mut all = json!({
        "leaders": by_member(&list, |member| led_by(Some(member.id))),
        "without_leader": led_by(None),
    });
    let placements: Vec<_> = shards.iter().filter_map(|shard| list.placement(shard.group)).collect();
    if !placements.is_empty() {
        let keeps = |member: &Member| {
            placements.iter().filter(|placement| placement.nodes.contains(&member.id)).count()
        };
        let is_moving = |shard: &&ShardStatus| {
            shard.is_leader() && list.configuration(shard.group).is_some_and(|target| target != shard.members)
        };
        all["shards"] = by_member(&list, keeps);
        all["moving"] = shards.iter().filter(is_moving).count().into();
    }
    all
}

/// How many shards of a keyspace without a leader each member keeps, and how many shards are moving.
fn replicas(handle: &Handle, shards: &[ShardStatus]) -> Value {
    let list = member_list(handle);
    let placements = shards.iter().filter_map(|shard| list.replicas.get(&shard.group));
    let replicas: Vec<_> = placements.map(|placement| &placement.replicas).collect();
    let keeps =
        |member: &Member| replicas.iter().filter(|replicas| replicas.next.contains_key(&member.id)).count();
    let moving = replicas.iter().filter(|replicas| replicas.is_moving()).count();
    json!({ "shards": by_member(&list, keeps), "moving": moving })
}
