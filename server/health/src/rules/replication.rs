//! Shards that lack a leader or replicas, and replicas that lack data.

use super::{data_dir, names, recover_shards, warning_if};
use crate::cluster::{Cluster, Member};
use crate::finding::{Finding, Kind, Severity};
use crate::keyspace::{Behind, Keyspace, Shard};
use crate::status::{KeyspaceStatus, ShardStatus};
use crate::text::{bytes, list};
use crate::tolerance::{is_in, regions};
use quorate_node::declaration::{DEFAULT_KEYSPACE, Level};
use std::collections::BTreeSet;

/// With fewer regions, one of them must hold half of the voters.
const REGIONS_TO_SPREAD: usize = 3;

pub fn check(cluster: &Cluster<'_>, keyspaces: &[Keyspace<'_>], out: &mut Vec<Finding>) {
    if cluster.is_forming() {
        return;
    }
    let has_majority = keyspaces.iter().any(|keyspace| {
        keyspace.name == DEFAULT_KEYSPACE
            && keyspace.shards.iter().all(|shard| shard.has_quorum(cluster))
    });
    for keyspace in keyspaces {
        let found = [
            no_leader(cluster, keyspace, has_majority),
            no_quorum(cluster, keyspace).or(too_small(keyspace)),
        ];
        let found = found.into_iter().flatten().chain(differences(cluster, keyspace));
        out.extend(found.map(|finding| finding.keyspace(keyspace.name)));
    }
    for name in cluster.members.keys() {
        out.extend(waiting_moves(cluster, name).or_else(|| behind(cluster, keyspaces, name)));
    }
    let regions = regions(cluster);
    // A region with only read replicas is not meant to take over.
    let votes = |region: &&&str| {
        cluster
            .members
            .iter()
            .any(|(name, member)| !member.listed.is_learner && is_in(cluster, name, region))
    };
    let severity = warning_if(regions.iter().filter(votes).count() >= REGIONS_TO_SPREAD);
    out.extend(
        regions.iter().filter_map(|region| dominant_region(cluster, keyspaces, region, severity)),
    );
}

/// Adds the command that brings back the nodes of these shards.
fn start_nodes(
    finding: Finding,
    cluster: &Cluster<'_>,
    keyspace: &Keyspace<'_>,
    shards: &[u32],
) -> Finding {
    let nodes = keyspace
        .shards
        .iter()
        .filter(|shard| shards.contains(&shard.number))
        .flat_map(Shard::nodes);
    let absent: BTreeSet<&str> = nodes.filter(|node| !cluster.is_up(node)).collect();
    match absent.is_empty() {
        true => {
            finding.fix("journalctl -u quorate", "on the nodes: shows why their elections fail")
        }
        false => finding.fix(
            "systemctl restart quorate",
            format!("on {}; or repair the network", list(absent)),
        ),
    }
}

fn no_leader(
    cluster: &Cluster<'_>,
    keyspace: &Keyspace<'_>,
    has_majority: bool,
) -> Option<Finding> {
    let lasted_s = keyspace.shards.iter().filter_map(|shard| shard.leaderless_s).max()?;
    let shards = keyspace.numbers(|shard| shard.leaderless_s.is_some());
    let impact = match keyspace.declaration.level {
        Level::Sequential => "Writes fail, and reads are stale.",
        _ if shards.len() < keyspace.shards.len() => {
            "Reads and writes fail for the keys in some shards."
        }
        _ => "Reads and writes fail.",
    };
    let problem = format!("{} has no leader.", keyspace.part(&shards));
    let finding = Finding::new(Kind::NoLeader, Severity::Critical, problem).impact(impact);
    let mut finding = start_nodes(finding, cluster, keyspace, &shards);
    let lacks_quorum = keyspace.shards.iter().any(|shard| !shard.has_quorum(cluster));
    if has_majority && keyspace.is_placed(cluster) || lacks_quorum && cluster.has_majority() {
        finding = recover_shards(finding, cluster);
    }
    Some(finding.shards(shards).since(cluster.unix_s.saturating_sub(lasted_s)))
}

/// Too few nodes are up, in a keyspace without a leader.
fn no_quorum(cluster: &Cluster<'_>, keyspace: &Keyspace<'_>) -> Option<Finding> {
    // A member that has just announced its shutdown still serves, and one that is back is still
    // called restarting.
    let serves = |node: &str| {
        cluster.is_up(node) || cluster.members.get(node).is_some_and(Member::is_in_transition)
    };
    let shards = keyspace.numbers(|shard| shard.spare(serves).is_none());
    if keyspace.declaration.level.has_leader() || shards.is_empty() {
        return None;
    }
    let problem = format!("{} has too few replicas that respond.", keyspace.part(&shards));
    let requests = if keyspace.declaration.reads > Some(1) { "Reads or writes" } else { "Writes" };
    let impact = match shards.len() < keyspace.shards.len() {
        true => format!("{requests} fail for the keys in some shards."),
        false => format!("{requests} fail."),
    };
    let finding = Finding::new(Kind::TooFewReplicas, Severity::Critical, problem).impact(impact);
    Some(start_nodes(finding, cluster, keyspace, &shards).shards(shards))
}

/// Fewer nodes keep a shard than the keyspace declares.
fn too_small(keyspace: &Keyspace<'_>) -> Option<Finding> {
    let declared = usize::from(keyspace.declaration.replicas?);
    let shards = keyspace.numbers(|shard| (1..declared).contains(&shard.nodes().count()));
    let problem = format!(
        "{} has fewer than the {declared} replicas that it declares.",
        keyspace.part(&shards)
    );
    (!shards.is_empty()).then(|| {
        Finding::new(Kind::TooFewReplicas, Severity::Warning, problem)
            .shards(shards)
            .impact("It tolerates fewer failures than its declaration promises.")
            .fix("quorate member add http://NEW-HOST:2380", "then start the new member")
    })
}

fn differences(cluster: &Cluster<'_>, keyspace: &Keyspace<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for (node, report) in &keyspace.reports {
        let differs = |shard: &ShardStatus| {
            shard.replica.as_ref().is_some_and(|replica| replica.has_diverged)
        };
        let shards: Vec<u32> =
            report.shards.iter().filter(|shard| differs(shard)).map(|shard| shard.number).collect();
        if !shards.is_empty() {
            let problem =
                format!("The data of {} on {node} differs from the leader's.", keyspace.name);
            let impact = format!(
                "{node} refuses requests for this data. It may have acknowledged writes that the others have lost."
            );
            let dir = data_dir(cluster.members.get(node).and_then(|member| member.status));
            let finding = Finding::new(Kind::ReplicaDiffers, Severity::Critical, problem)
                .node(node)
                .shards(shards)
                .impact(impact)
                .fix(format!("cp -a {dir} {dir}-kept"), format!("on {node}, after stopping it"))
                .fix(
                    "journalctl -u quorate",
                    format!(
                        "on {node}: says whether the leader lacks entries; then follow the guide"
                    ),
                );
            found.push(finding);
        }
    }
    let mut histories = keyspace.reports.iter().filter_map(|(_, report)| report.history.as_ref());
    if found.is_empty() && histories.any(|history| history.has_corruption_alarm) {
        let name = keyspace.name;
        let problem = format!("The keyspace {name} has the alarm CORRUPT.");
        let finding = Finding::new(Kind::ReplicaDiffers, Severity::Critical, problem)
            .impact("Writes are refused.")
            .fix(
                format!("quorate kv alarm list --keyspace {name}"),
                "shows the member: follow the guide",
            )
            .fix(format!("quorate kv alarm disarm corrupt --keyspace {name}"), "afterward");
        found.push(finding);
    }
    found
}

/// One finding for all shards that do not move to a member, because it lacks the memory.
fn waiting_moves(cluster: &Cluster<'_>, name: &str) -> Option<Finding> {
    let status = cluster.members.get(name)?.status?;
    let awaited_bytes = |keyspace: &KeyspaceStatus| -> u64 {
        keyspace.shards.iter().filter_map(|shard| shard.awaited_memory_bytes).sum()
    };
    let waiting = status.keyspaces.iter().filter(|keyspace| awaited_bytes(keyspace) > 0);
    let waiting: Vec<&str> = waiting.map(|keyspace| keyspace.name.as_str()).collect();
    if waiting.is_empty() {
        return None;
    }

    let problem = format!(
        "Shards of {} wait to move to {name}: their {} do not fit into its memory.",
        list(&waiting),
        bytes(status.keyspaces.iter().map(awaited_bytes).sum())
    );
    let finding = Finding::new(Kind::MemberLags, Severity::Warning, problem)
        .node(name)
        .keyspaces(&waiting)
        .impact("They stay on their old nodes. If one of these is down, they lack a replica.")
        .fix(
            "quorate status --usage",
            format!("unless shards are leaving {name}, give it more memory or delete data"),
        );
    Some(finding)
}

/// One finding for all shards in which a member lacks data.
fn behind(cluster: &Cluster<'_>, keyspaces: &[Keyspace<'_>], name: &str) -> Option<Finding> {
    let shards = keyspaces.iter().flat_map(|keyspace| &keyspace.shards);
    let all: Vec<&Behind<'_>> = shards.filter_map(|shard| shard.behind.get(name)).collect();
    // A full node lags because it pauses, and has a finding of its own.
    let is_full =
        cluster.members.get(name).and_then(|member| member.status).is_some_and(|status| {
            let disk = &status.disk;
            disk.free_bytes.is_some_and(|free| free < disk.reserve_bytes)
                || status.memory.is_full && status.is_paused()
        });
    if all.is_empty() || is_full {
        return None;
    }

    let lacking = names(keyspaces, |keyspace| {
        keyspace.shards.iter().any(|shard| shard.behind.contains_key(name))
    });
    let transfers = || all.iter().filter_map(|behind| behind.catching_up);
    let is_outrun = transfers().any(|transfer| transfer.is_outrun);
    let receives = transfers().any(|transfer| transfer.received_bytes_per_s != Some(0));
    let is_starting = cluster.is_starting(name);
    let is_normal =
        is_starting || !is_outrun && (receives || all.iter().all(|behind| behind.is_new));

    let lag: u64 = all.iter().map(|behind| behind.lag).sum();
    let finding = if is_normal {
        let received = bytes(transfers().map(|transfer| transfer.received_bytes).sum());
        let source = if transfers().any(|transfer| transfer.is_from_snapshot) {
            " from a snapshot"
        } else {
            ""
        };
        let problem =
            format!("{name} is catching up with {}{source}: {received} received.", list(&lacking));
        Finding::new(Kind::MemberLags, Severity::Note, problem).fix(
            "quorate status",
            format!("wait until {name} has caught up, before you stop another node"),
        )
    } else {
        let why = if is_outrun { ", and writes outrun it" } else { "" };
        let problem =
            format!("{name} lags in {}: it lacks at least {lag} entries{why}.", list(&lacking));
        Finding::new(Kind::MemberLags, Severity::Warning, problem).fix(
            "iostat -x 1",
            format!("on {name}: write less, or make its link or its disk faster"),
        )
    };

    let impact =
        format!("Reads on {name} wait or are stale, and it does not count toward fault tolerance.");
    Some(finding.node(name).keyspaces(&lacking).impact(impact))
}

/// The keyspaces that would stop without a region, even if all other nodes were up.
fn dominant_region(
    cluster: &Cluster<'_>,
    keyspaces: &[Keyspace<'_>],
    region: &str,
    severity: Severity,
) -> Option<Finding> {
    let needs_it = |shard: &Shard<'_>| {
        shard.newest.moving_to.is_empty()
            && shard.spare(|node| !is_in(cluster, node, region)).is_none()
    };
    let dependent = names(keyspaces, |keyspace| keyspace.shards.iter().any(needs_it));
    if dependent.is_empty() {
        return None;
    }
    let problem = format!(
        "Without the region {region}, too few replicas of {} are left for a quorum.",
        list(&dependent)
    );
    let mut finding = Finding::new(Kind::RegionHoldsMajority, severity, problem)
        .keyspaces(&dependent)
        .impact(format!(
            "If {region} fails, writes stop. If it is lost, acknowledged writes can be lost."
        ))
        .fix(
            "quorate member add http://NEW-HOST:2380",
            "in other regions, until each has less than half",
        );
    finding.subject.region = Some(region.to_owned());
    Some(finding)
}
