//! Disks that have damaged data, and the replicas on them.

use super::{critical_if, names, warning_if};
use crate::cluster::Cluster;
use crate::finding::{Finding, Kind, Severity};
use crate::keyspace::{Keyspace, Shard};
use crate::status::{ReplicaDamage, ScrubStatus};
use crate::text::{counted, list};

const DAY_S: u64 = 24 * 3600;
/// A disk keeps failing if it has this many findings within `FAILING_DAYS`.
const FAILING_FINDINGS: usize = 3;
const FAILING_DAYS: u64 = 30;
/// Files that root creates would keep the service from starting.
const ACCEPT_LOSS: &str =
    "sudo -u quorate quorate serve --config /etc/quorate/quorate.toml --accept-lost-writes";
const ONCE: &str = "stop the service, run this until the finding ends, and start the service again";

pub fn check(cluster: &Cluster<'_>, keyspaces: &[Keyspace<'_>], out: &mut Vec<Finding>) {
    for (name, status) in &cluster.statuses {
        out.extend(disk(cluster, name, &status.scrub));
        out.extend(
            replicas(cluster, keyspaces, name)
                .or_else(|| missing_writes(keyspaces, name, &status.scrub)),
        );
    }
    out.extend(keyspaces.iter().filter_map(|keyspace| no_good_copy(cluster, keyspace)));
}

fn disk(cluster: &Cluster<'_>, name: &str, scrub: &ScrubStatus) -> Option<Finding> {
    let within = |days: u64| {
        scrub.damage.iter().filter(move |found| found.unix_s + days * DAY_S > cluster.unix_s)
    };
    let count = within(FAILING_DAYS).count();
    let keeps_failing = count >= FAILING_FINDINGS;
    let problem = match &scrub.error {
        _ if keeps_failing => format!(
            "The disk of {name} keeps failing: damage was found {} in {FAILING_DAYS} days.",
            counted(count, "time")
        ),
        Some(error) => format!("{name} cannot check its data for damage: {error}."),
        None => format!(
            "{name} has found damage on its disk within the last day: {}.",
            within(1).next_back()?.description
        ),
    };
    let finding = Finding::new(
        Kind::DiskDamage,
        warning_if(keeps_failing || scrub.error.is_some()),
        problem,
    )
    .node(name)
    .impact("The damage is repaired, unless another finding names a replica of this node.")
    .fix(
        "journalctl -k",
        format!(
            "on {name}: shows errors of the disk. With a new, empty one, the node rejoins by itself"
        ),
    );
    Some(Finding { since_unix_s: scrub.damage.last().map(|found| found.unix_s), ..finding })
}

/// Whether the members that respond cannot repair the shard.
fn is_stuck(cluster: &Cluster<'_>, shard: &Shard<'_>) -> bool {
    let is_lost = |node: &str| {
        !cluster.is_up(node)
            || shard.damage.get(node).is_some_and(|damage| *damage > ReplicaDamage::LastBatch)
    };
    !shard.damage.is_empty()
        && (shard.nodes().all(is_lost) || shard.leaderless_s.is_some() && shard.has_quorum(cluster))
}

fn replicas(cluster: &Cluster<'_>, keyspaces: &[Keyspace<'_>], name: &str) -> Option<Finding> {
    let is_repairable = |shard: &Shard<'_>| {
        shard.damage.get(name) > Some(&ReplicaDamage::LastBatch) && !is_stuck(cluster, shard)
    };
    let damaged = names(keyspaces, |keyspace| keyspace.shards.iter().any(is_repairable));
    let problem = format!(
        "{name} has a damaged replica of {}, and fetches it from other members.",
        list(&damaged)
    );
    (!damaged.is_empty()).then(|| {
        Finding::new(Kind::ReplicaDamaged, Severity::Warning, problem)
            .node(name)
            .keyspaces(&damaged)
            .impact(format!("Until then, {name} forwards or refuses requests for this data."))
            .fix(
                "quorate status",
                "wait until the repair is complete, and start the nodes that are down",
            )
    })
}

fn missing_writes(keyspaces: &[Keyspace<'_>], name: &str, scrub: &ScrubStatus) -> Option<Finding> {
    let serves = |keyspace: &Keyspace<'_>| {
        keyspace.shards.iter().all(|shard| !shard.damage.contains_key(name))
    };
    let incomplete = names(keyspaces, |keyspace| {
        scrub.missing_writes.iter().any(|missing| missing == keyspace.name) && serves(keyspace)
    });
    let problem = format!(
        "Damage on {name} has destroyed writes to {} that it has not recovered from other replicas yet.",
        list(&incomplete)
    );
    (!incomplete.is_empty()).then(|| {
        Finding::new(Kind::ReplicaDamaged, Severity::Warning, problem)
            .node(name)
            .keyspaces(&incomplete)
            .impact("They may have been acknowledged. Clients read the data without them. The damaged files are kept.")
            .fix("quorate status", "start the nodes that are down, which may have them")
            .fix(ACCEPT_LOSS, format!("otherwise, on {name}: {ONCE}"))
    })
}

fn no_good_copy(cluster: &Cluster<'_>, keyspace: &Keyspace<'_>) -> Option<Finding> {
    let stuck = || keyspace.shards.iter().filter(|shard| is_stuck(cluster, shard));
    // The best replica of the worst shard decides what can be done.
    let damage = stuck().filter_map(|shard| shard.damage.values().min()).max()?;
    let shards = keyspace.numbers(|shard| is_stuck(cluster, shard));
    let name = keyspace.name;
    let problem = format!(
        "{} has no reachable replica that is known to be complete.",
        keyspace.part(&shards)
    );
    let mut finding =
        Finding::new(Kind::NoGoodCopy, critical_if(*damage != ReplicaDamage::File), problem)
            .keyspace(name)
            .shards(shards);
    if let Some(absent) = stuck().flat_map(Shard::nodes).find(|node| !cluster.is_up(node)) {
        finding =
            finding.fix("systemctl start quorate", format!("on {absent}: then nothing is lost"));
    }
    Some(match damage {
        ReplicaDamage::File => finding
            .impact("Reads of damaged etcd keys fail. Redis data is served from memory, but only until the nodes restart.")
            .fix(format!("quorate keyspace copy {name} {name}-saved"), "saves Redis data. Restore etcd keys from a backup. Then delete the damaged keyspace"),
        ReplicaDamage::LastBatch | ReplicaDamage::Entries => finding
            .impact("Its requests fail. Nothing was deleted.")
            .fix(ACCEPT_LOSS, format!("discards the damaged writes and all later ones. On each damaged node: {ONCE}")),
        ReplicaDamage::Tables => finding
            .impact("Its requests fail. The damaged files are kept.")
            .fix(format!("quorate keyspace delete {name} --yes"), "then restore it from a backup"),
    })
}
