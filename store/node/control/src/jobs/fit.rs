//! Checks that the result of a job fits in its quota and on the members, before anything changes.

use crate::interface::{Cluster, Survey};
use quorate_membership::Capacity;
use quorate_node::declaration::Keyspace;
use quorate_types::{BUCKETS, GroupId, NodeId};

/// Uneven shards may cost a cache this fraction (1/n) of its data, or this many bytes.
const EVICTED_SHARE: u64 = 4;
const EVICTED_MIN_BYTES: u64 = 64 << 10;
/// A backup that works is a round or two behind. The log keeps what it lacks, but not for ever.
const BACKUP_LAG_MAX_MS: i64 = 15_000;

/// Checks that the data fits in the limit of the new keyspace, and beside the old one on each
/// member.
pub(super) fn check_size(
    cluster: &Cluster<'_>,
    survey: &Survey,
    source: &Keyspace,
    wanted: &Keyspace,
) -> Result<(), String> {
    let total_bytes = size_of_keyspace(survey, source);
    let evicts = wanted.eviction().is_some_and(|eviction| eviction.policy.evicts());
    if !evicts {
        check_limit(total_bytes, wanted)?;
    }
    check_room(cluster, survey, Addition::Copy, total_bytes, wanted)
}

pub(super) fn size_of_keyspace(survey: &Survey, keyspace: &Keyspace) -> u64 {
    keyspace.shards().into_iter().map(|shard| size_of_shard(survey, shard)).sum()
}

/// A keyspace that was full has exceeded its limit by its last writes.
pub(super) fn without_overshoot(len_bytes: u64) -> u64 {
    len_bytes - len_bytes / 8
}

pub(super) fn check_limit(total_bytes: u64, wanted: &Keyspace) -> Result<(), String> {
    if let Some(limit) = wanted.quota_bytes.filter(|limit| limit.0 < total_bytes) {
        return Err(format!(
            "the data has {}, but the keyspace may have only {}: raise its quota_bytes",
            shown_size(total_bytes),
            shown_size(limit.0)
        ));
    }
    Ok(())
}

/// Checks the limit of a keyspace that gets more data. Returns how much of that stays in memory:
/// a cache evicts what exceeds its limit, but needs room for the rest.
pub(super) fn check_growth(
    present_bytes: u64,
    growth_bytes: u64,
    keyspace: &Keyspace,
) -> Result<u64, String> {
    if let Some(cache) = keyspace.eviction().filter(|eviction| eviction.policy.evicts()) {
        return Ok(growth_bytes.min(cache.max_memory_bytes.saturating_sub(present_bytes)));
    }
    check_limit(without_overshoot(present_bytes.saturating_add(growth_bytes)), keyspace)?;
    Ok(growth_bytes)
}

/// What a job adds to the members.
#[derive(Clone, Copy)]
pub(super) enum Addition {
    /// New shards, which are filled at full speed.
    Copy,
    /// Data in shards that exist.
    InMemory,
    OnDisk,
}

/// Checks that the members which store `wanted` have room for this much more of its data.
pub(super) fn check_room(
    cluster: &Cluster<'_>,
    survey: &Survey,
    addition: Addition,
    total_bytes: u64,
    wanted: &Keyspace,
) -> Result<(), String> {
    cluster.check_room_for(wanted).map_err(|refusal| refusal.to_string())?;

    let receivers = cluster.receivers(wanted);
    let voters = receivers.len().max(1) as u64;
    let shards = u64::from(wanted.shard_count());
    let copies = wanted.replicas.map_or(voters, u64::from).min(voters);
    let needed_bytes =
        total_bytes.div_ceil(shards).saturating_mul((shards * copies).div_ceil(voters));

    let free_bytes = |capacity: &Capacity| match addition {
        Addition::Copy => capacity.free_bytes,
        Addition::InMemory => capacity.memory_bytes,
        Addition::OnDisk => capacity.disk_bytes,
    };
    let is_avoided =
        |id: NodeId| !receivers.contains(&id) && cluster.metadata.voters().any(|voter| voter == id);
    let mut storing = survey.iter().filter(|(id, _)| !is_avoided(**id) && !cluster.is_paused(**id));
    let Some((id, report)) =
        storing.find(|(_, report)| free_bytes(&report.capacity) < needed_bytes)
    else {
        return Ok(());
    };

    let (what, resource) = match addition {
        Addition::Copy => ("the copy needs", "memory or disk space"),
        Addition::InMemory => ("the restored keys need", "memory"),
        Addition::OnDisk => ("the loaded keys need", "disk space"),
    };
    Err(format!(
        "{what} about {} on each node, but {} has room for {}: free {resource} there, or purge deleted keyspaces",
        shown_size(needed_bytes),
        cluster.name_of(*id),
        shown_size(free_bytes(&report.capacity))
    ))
}

/// Whether the backup can restore a moment of a keyspace. True if there is no backup.
pub(crate) fn is_backed_up(cluster: &Cluster<'_>, survey: &Survey, keyspace: &Keyspace) -> bool {
    !cluster.has_backup || newest_moment_ms(survey, keyspace).is_some()
}

/// Whether that moment is recent. Without a leader, the next snapshot can be an hour away.
pub(super) fn has_current_backup(
    cluster: &Cluster<'_>,
    survey: &Survey,
    keyspace: &Keyspace,
) -> bool {
    let is_recent = |moment_ms| {
        !keyspace.level.has_leader() || moment_ms + BACKUP_LAG_MAX_MS >= cluster.unix_ms
    };
    !cluster.has_backup || newest_moment_ms(survey, keyspace).is_some_and(is_recent)
}

/// The newest moment that the backup has of all shards.
fn newest_moment_ms(survey: &Survey, keyspace: &Keyspace) -> Option<i64> {
    let of_shard = |shard: GroupId| {
        survey.values().filter_map(|report| report.archived.get(&shard)).max().copied()
    };
    // Without a leader, one snapshot has all shards.
    let shards = if keyspace.level.has_leader() { keyspace.shards() } else { vec![keyspace.id] };
    shards.into_iter().map(of_shard).min().flatten()
}

/// Checks that each loaded shard fits in its part of the limit. Keys with the same `{tag}` can fill
/// one of them.
pub(super) fn check_shares(survey: &Survey, hidden: &Keyspace) -> Result<(), String> {
    let Some(limit) = hidden.eviction().filter(|_| hidden.may_split()) else { return Ok(()) };
    let shards = hidden.shard_set();
    let mut total_bytes = 0;
    let mut excess_bytes = 0;
    let mut needed_bytes = 0;
    for number in shards.iter() {
        let len_bytes = size_of_shard(survey, hidden.id.shard(number));
        let buckets = shards.buckets(number).len() as u64;
        total_bytes += len_bytes;
        excess_bytes +=
            len_bytes.saturating_sub(limit.max_memory_bytes / u64::from(BUCKETS) * buckets);
        needed_bytes = needed_bytes.max(len_bytes.div_ceil(buckets) * u64::from(BUCKETS));
    }
    // A full cache loses a few keys whenever its shards are not exactly even.
    let accepted_bytes = if limit.policy.evicts() {
        total_bytes.saturating_sub(limit.max_memory_bytes)
            + (total_bytes / EVICTED_SHARE).max(EVICTED_MIN_BYTES)
    } else {
        0
    };
    if excess_bytes <= accepted_bytes {
        return Ok(());
    }
    Err(format!(
        "each new shard gets a part of quota_bytes, and one has more data than that: raise the limit to {}, \
         use fewer shards, or give fewer keys the same {{tag}}",
        shown_size(needed_bytes)
    ))
}

fn size_of_shard(survey: &Survey, shard: GroupId) -> u64 {
    let sizes = survey.values().filter_map(|report| report.capacity.shard_bytes.get(&shard));
    sizes.max().copied().unwrap_or(0)
}

fn shown_size(len_bytes: u64) -> String {
    match len_bytes.div_ceil(1 << 10) {
        kib @ ..10_240 => format!("{kib} KiB"),
        kib => format!("{} MiB", kib.div_ceil(1 << 10)),
    }
}

#[cfg(test)]
mod tests {
    use super::{Keyspace, check_growth};

    #[test]
    fn a_cache_needs_room_up_to_its_limit() {
        let kept_mb = |eviction: &str, present_mb: u64, growth_mb: u64| {
            let settings = format!("data = 'redis', quota_bytes = '60mb', eviction = '{eviction}'");
            let file = format!("keyspace = [{{ name = 'k', level = 'linearizable', {settings} }}]");
            let keyspace = Keyspace::parse_all(&file).unwrap().remove(0);
            check_growth(present_mb << 20, growth_mb << 20, &keyspace).ok().map(|bytes| bytes >> 20)
        };

        assert_eq!(kept_mb("allkeys-lru", 0, 40), Some(40));
        assert_eq!(kept_mb("allkeys-lru", 50, 40), Some(10));
        assert_eq!(kept_mb("noeviction", 0, 40), Some(40));
        assert_eq!(kept_mb("noeviction", 50, 40), None);
    }
}
