//! Disks, memory, quotas and connections: near their limits, and at them.

use super::{data_dir, names, warning_if};
use crate::advice::word;
use crate::cluster::Cluster;
use crate::finding::{Finding, Kind, Severity};
use crate::keyspace::{Keyspace, Shard};
use crate::status::{DiskStatus, NodeStatus, RefusalCause};
use crate::text::{bytes, list, time};

/// Memory and connections are almost used up from this share on.
const ALMOST_PERCENT: u64 = 90;
const QUOTA_PERCENT: u64 = 80;
/// A disk must have space for this fraction (1/n) of the data on it, beyond the reserve.
const GROWTH_SHARE: u64 = 10;
/// A mean duration of syncs that is worth a note, and how many syncs must show it.
const NOTABLE_SYNC_US: u64 = 16_000;
const NOTABLE_SYNCS: u64 = 20;
/// A mean duration that is worth a warning, if the recent syncs have taken
/// [`DiskStatus::HANGING_MS`] together.
const SLOW_SYNC_US: u64 = 100_000;

pub fn check(cluster: &Cluster<'_>, keyspaces: &[Keyspace<'_>], out: &mut Vec<Finding>) {
    for (name, status) in &cluster.statuses {
        let found = [
            disk_space(keyspaces, name, status),
            disk_speed(cluster, name, &status.disk),
            node_memory(keyspaces, name, status),
            connections(keyspaces, name, status),
        ];
        out.extend(found.into_iter().flatten().map(|finding| finding.node(name)));
    }
    for keyspace in keyspaces {
        let found = [keyspace_memory(keyspace), quota(keyspace)];
        out.extend(found.into_iter().flatten().map(|finding| finding.keyspace(keyspace.name)));
    }
}

fn reaches(used: u64, percent: u64, limit: u64) -> bool {
    u128::from(used) * 100 >= u128::from(limit) * u128::from(percent)
}

/// A sentence with the time that is left, if that is known. It begins with a space.
fn forecast(full_in_s: Option<u64>) -> String {
    let left = full_in_s.map(|seconds| time(seconds.max(1).saturating_mul(1000)));
    left.map(|left| format!(" At the present growth, it is full in {left}.")).unwrap_or_default()
}

fn disk_space(keyspaces: &[Keyspace<'_>], name: &str, status: &NodeStatus) -> Option<Finding> {
    let free = status.disk.free_bytes?;
    let reserve = status.disk.reserve_bytes;
    let stored: u64 = status.keyspaces.iter().map(|keyspace| keyspace.tables_len_bytes).sum();
    let sizes = format!("{} are free, and its reserve is {}", bytes(free), bytes(reserve));
    let finding = match free.checked_sub(reserve) {
        None => Finding::new(
            Kind::DiskFull,
            Severity::Critical,
            format!("The disk of {name} is full: {sizes}."),
        )
        .impact(
            "Shards whose other replicas have room continue without it, and its clients must use other nodes. Its \
             other shards refuse writes that add data.",
        ),
        Some(usable) => {
            let state = match status.disk.full_in_s {
                _ if usable < reserve.max(stored / GROWTH_SHARE) => "almost full",
                Some(_) => "filling up",
                None => return None,
            };
            let forecast = forecast(status.disk.full_in_s);
            let problem = format!("The disk of {name} is {state}: {sizes}.{forecast}");
            Finding::new(Kind::DiskFull, Severity::Warning, problem)
                .impact("If free space falls below the reserve, the node will pause, or its shards will refuse writes that add data.")
        }
    };
    let advice =
        format!("on {name}: free disk space there. If all nodes fill up, delete keys and compact");
    Some(
        finding
            .affecting(names(keyspaces, |_| true))
            .fix(format!("df -h {}", data_dir(Some(status))), advice),
    )
}

fn disk_speed(cluster: &Cluster<'_>, name: &str, disk: &DiskStatus) -> Option<Finding> {
    let is_slow = disk.sync_us >= SLOW_SYNC_US
        && disk.syncs.saturating_mul(disk.sync_us) >= DiskStatus::HANGING_MS * 1000;
    let finding = if disk.is_hanging() {
        let problem =
            format!("A sync of the log on {name} has been hanging for {}.", time(disk.syncing_ms));
        Finding::new(Kind::DiskSlow, Severity::Warning, problem).since(cluster.ago(disk.syncing_ms))
    } else if is_slow || disk.sync_us > NOTABLE_SYNC_US && disk.syncs >= NOTABLE_SYNCS {
        let problem =
            format!("The disk of {name} is slow: a sync takes {}.", time(disk.sync_us / 1000));
        Finding::new(Kind::DiskSlow, warning_if(is_slow), problem)
    } else {
        return None;
    };
    let advice = format!(
        "on {name}: shows whether other programs use the disk; otherwise, use a faster one"
    );
    let impact = format!("Writes are slow if they go through {name}, or need it for a quorum.");
    Some(finding.impact(impact).fix("iostat -x 1", advice))
}

fn node_memory(keyspaces: &[Keyspace<'_>], name: &str, status: &NodeStatus) -> Option<Finding> {
    let memory = &status.memory;
    let limited = names(keyspaces, Keyspace::needs_memory);
    let resident = memory.resident_bytes.unwrap_or(0);
    let kept_bytes = memory.counted_bytes().saturating_sub(status.evictable_bytes());
    let max = memory.max_bytes.filter(|_| !limited.is_empty());
    let raise = |finding: Finding| {
        let finding = finding.affecting(limited.iter().copied());
        let higher = resident.saturating_add(resident / 2);
        // A paused replica gets no deletes.
        let or_delete = if status.is_paused() { "" } else { ". Or delete keys" };
        // The system would kill a node whose limit is above what its machine has.
        if memory.limit_bytes.is_some_and(|limit| higher > limit / 4 * 3) {
            return finding.fix("free -h", format!("on {name}: add memory{or_delete}"));
        }

        // The setting is one of this node.
        let member = status.members.iter().find(|member| member.id == status.node_id);
        let endpoint = member.and_then(|member| member.client_urls.first());
        let endpoint = word(endpoint.map_or("HOST:PORT", String::as_str));
        finding.fix(
            format!("quorate redis config set maxmemory {higher} --endpoints {endpoint}"),
            format!("if {name} has the memory; also set its --memory-limit{or_delete}"),
        )
    };
    let usage = |limit| format!("it uses {} of {}", bytes(resident), bytes(limit));

    if let Some(max) = memory.max_bytes.filter(|_| memory.was_unaccounted) {
        let problem = format!(
            "{name} has used much more memory than its data and buffers account for: {}.",
            usage(max)
        );
        let severity = if memory.is_full { Severity::Critical } else { Severity::Warning };
        let finding = Finding::new(Kind::MemoryUnaccounted, severity, problem)
            .impact("While that lasts, it refuses writes that add data, and closes connections.")
            .fix("quorate status --usage", format!("if it stays so, restart {name}; report it"));
        return Some(finding.affecting(limited.iter().copied()));
    }

    if let Some(max) = max.filter(|_| memory.is_full) {
        let problem = format!("{name} has reached its memory limit: {}.", usage(max));
        let impact = if status.is_paused() {
            format!("{name} pauses until it has more memory. Its clients must use other nodes.")
        } else {
            format!(
                "{name} refuses writes that add data to {}, with the error OOM.",
                list(&limited)
            )
        };
        return Some(raise(
            Finding::new(Kind::MemoryFull, Severity::Critical, problem).impact(impact),
        ));
    }

    if let Some(limit) =
        memory.limit_bytes.filter(|limit| reaches(resident, ALMOST_PERCENT, *limit))
    {
        let problem =
            format!("{name} is near the memory of its machine or container: {}.", usage(limit));
        let finding = Finding::new(Kind::MemoryFull, Severity::Warning, problem)
            .impact("At the limit, the operating system will kill the process.")
            .fix(
                "free -h",
                format!("on {name}: add memory, or lower --memory-limit and delete keys"),
            );
        return Some(finding);
    }

    // Data that can be evicted does not count, because it causes no refusals.
    let max = max?;
    let state = match memory.full_in_s {
        _ if reaches(kept_bytes, ALMOST_PERCENT, max) => "near",
        Some(_) => "approaching",
        None => return None,
    };
    let forecast = forecast(memory.full_in_s);
    let problem = format!("{name} is {state} its memory limit: {}.{forecast}", usage(max));
    let impact =
        format!("At the limit, {name} will refuse writes that add data to {}.", list(&limited));
    Some(raise(Finding::new(Kind::MemoryFull, Severity::Warning, problem).impact(impact)))
}

fn keyspace_memory(keyspace: &Keyspace<'_>) -> Option<Finding> {
    let max = keyspace.declaration.eviction()?.max_memory_bytes;
    let from = |percent| {
        keyspace.numbers(|shard: &Shard<'_>| {
            let share = (max.saturating_mul(keyspace.buckets_of(shard))
                / u64::from(quorate_types::BUCKETS))
            .max(1);
            let replica = shard.newest.replica.as_ref().filter(|replica| !replica.can_evict);
            replica.is_some_and(|replica| {
                replica.keys > 0 && reaches(replica.len_bytes, percent, share)
            })
        })
    };
    let mut refusals = keyspace.reports.iter().flat_map(|(_, report)| &report.refusals);
    let refuses = refusals
        .any(|refusals| matches!(refusals.cause, RefusalCause::Memory | RefusalCause::Quota));

    let whose = if keyspace.shards.len() > 1 { "its share, by hash slots, of the" } else { "its" };
    let near = from(ALMOST_PERCENT);
    let limit = format!("{whose} quota-bytes of {}", bytes(max));
    // While writes are refused, the shards that are near the limit count as full.
    let full = if refuses { near.clone() } else { from(100) };
    let finding = if !full.is_empty() {
        let problem = format!("{} has reached {limit}.", keyspace.part(&full));
        Finding::new(Kind::MemoryFull, Severity::Critical, problem)
            .shards(full)
            .impact("Writes that add data get the error OOM. Reads and deletes succeed.")
    } else if !near.is_empty() {
        let problem = format!("{} is near {limit}.", keyspace.part(&near));
        Finding::new(Kind::MemoryFull, Severity::Warning, problem)
            .shards(near)
            .impact("At the limit, writes that add data will get the error OOM.")
    } else {
        return None;
    };

    let name = keyspace.name;
    let finding = finding
        .fix(format!("quorate redis --bigkeys --keyspace {name}"), "shows which keys to delete");
    Some(finding.fix(double_quota(name, max), "doubles the limit"))
}

/// The command that gives a keyspace twice these bytes, or a little more.
fn double_quota(name: &str, len_bytes: u64) -> String {
    let mib = 2 * len_bytes.div_ceil(1 << 20).max(1);
    format!("quorate keyspace alter {name} --quota-bytes {mib}mb")
}

fn quota(keyspace: &Keyspace<'_>) -> Option<Finding> {
    let newest =
        keyspace.reports.iter().filter_map(|(_, report)| Some((report, report.history.as_ref()?)));
    let (report, history) =
        newest.max_by_key(|(_, history)| (history.revision, history.has_space_alarm))?;
    let name = keyspace.name;
    let used = report.live_len_bytes + history.len_bytes;
    let near = history.quota_bytes.filter(|quota| reaches(used, QUOTA_PERCENT, *quota));

    let finding = if history.has_space_alarm {
        let problem = format!(
            "The keyspace {name} has the alarm NOSPACE, with {} of keys, history and leases.",
            bytes(used)
        );
        Finding::new(Kind::QuotaUsed, Severity::Critical, problem)
            .impact("Writes that add data are refused. Reads and deletes succeed.")
            .fix(
                format!("quorate kv alarm disarm nospace --keyspace {name}"),
                "if an operator has raised it, or after the next step",
            )
    } else {
        let problem =
            format!("The keyspace {name} uses {} of its quota of {}.", bytes(used), bytes(near?));
        Finding::new(Kind::QuotaUsed, Severity::Warning, problem)
            .impact("At the quota, writes that add data will be refused.")
    };

    let finding = match history.len_bytes > report.live_len_bytes {
        true if history.compacted_revision < history.revision && history.revision > 1 => finding
            .fix(
                format!("quorate kv compact {} --keyspace {name}", history.revision),
                format!(
                    "discards the history; history and leases use {}",
                    bytes(history.len_bytes)
                ),
            ),
        true => finding.fix(
            format!("quorate kv lease list --keyspace {name}"),
            "leases count, too, so revoke some",
        ),
        false => finding,
    };
    let raise = double_quota(name, used.max(history.quota_bytes.unwrap_or(0)));
    Some(finding.fix(raise, "doubles the quota. Or delete keys, and compact"))
}

fn connections(keyspaces: &[Keyspace<'_>], name: &str, status: &NodeStatus) -> Option<Finding> {
    let open = status.connections.open;
    let max = status.connections.max;
    let mut refusals = status.keyspaces.iter().flat_map(|keyspace| &keyspace.refusals);
    let finding = if refusals.any(|refusals| refusals.cause == RefusalCause::Connections) {
        let problem = format!("{name} refuses new connections, because too many are open.");
        Finding::new(Kind::TooManyConnections, Severity::Critical, problem)
            .affecting(names(keyspaces, |_| true))
            .impact(format!("New clients cannot connect to {name}."))
    } else if max > 0 && reaches(open, ALMOST_PERCENT, max) {
        let problem =
            format!("{name} has {open} of at most {max} connections of etcd and HTTP clients.");
        Finding::new(Kind::TooManyConnections, Severity::Warning, problem)
            .impact(format!("At the limit, new clients will not be able to connect to {name}."))
    } else {
        return None;
    };
    let advice = format!(
        "on {name}: shows the clients. Spread them, or raise the limit on open files or maxclients"
    );
    Some(finding.fix("ss -tn state established", advice))
}
