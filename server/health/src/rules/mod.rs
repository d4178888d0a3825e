//! The rules, with their thresholds and sentences. `docs/reference/findings.md` describes each one.

mod backups;
mod damage;
mod jobs;
mod members;
mod network;
mod refusals;
mod repair;
mod replication;
mod resources;
mod settings;
mod stability;
mod symptoms;
mod workload;

use crate::advice::word;
use crate::cluster::{Cluster, Member};
use crate::finding::{Finding, Kind, Severity};
use crate::health::NodeState;
use crate::keyspace::{Keyspace, Shard};
use crate::status::{KeyspaceStatus, NodeStatus};
pub use backups::restorable;
pub use members::nobody_responds;
use quorate_node::declaration::DEFAULT_KEYSPACE;

const REPLACE: &str = "quorate member replace";
/// Where the package has it.
const USUAL_DATA_DIR: &str = "/var/lib/quorate";

/// A restart or an election can affect the recent requests for this long.
const RECENT_S: u64 = 20;

type Rule = fn(&Cluster<'_>, &[Keyspace<'_>], &mut Vec<Finding>);

/// The last two rules look at the findings of the others.
const RULES: [Rule; 13] = [
    members::check,
    network::check,
    stability::check,
    resources::check,
    damage::check,
    replication::check,
    repair::check,
    jobs::check,
    workload::check,
    settings::check,
    backups::check,
    refusals::check,
    symptoms::check,
];

pub fn all(cluster: &Cluster<'_>, keyspaces: &[Keyspace<'_>]) -> Vec<Finding> {
    let mut findings = Vec::new();
    RULES.iter().for_each(|rule| rule(cluster, keyspaces, &mut findings));
    let adapted = |finding| recover_instead_of_replacing(cluster, keyspaces, finding);
    findings.into_iter().map(adapted).collect()
}

/// Members cannot be changed without a majority, and a new member cannot join a shard that has
/// none.
fn recover_instead_of_replacing(
    cluster: &Cluster<'_>,
    keyspaces: &[Keyspace<'_>],
    mut finding: Finding,
) -> Finding {
    let Some((other_fixes, _)) = finding.fix.split_once(REPLACE) else { return finding };
    let is_blocked = |keyspace: &Keyspace<'_>| {
        let is_needed = |shard: &&Shard<'_>| {
            keyspace.name == DEFAULT_KEYSPACE
                || shard
                    .nodes()
                    .any(|node| finding.subject.node.as_deref().is_none_or(|name| name == node))
        };
        keyspace.declaration.level.has_leader()
            && keyspace.shards.iter().filter(is_needed).any(|shard| {
                !shard.has_quorum(cluster) || shard.leader.is_none() && !shard.damage.is_empty()
            })
    };
    let blocked = names(keyspaces, is_blocked);
    if blocked.is_empty() {
        return finding;
    }

    finding.fix = other_fixes.trim_end().to_owned();
    match blocked.contains(&DEFAULT_KEYSPACE) && !cluster.has_majority() {
        true => save_remaining_data(finding, cluster, keyspaces),
        false => recover_shards(finding, cluster),
    }
}

/// Adds the commands that save the newest remaining data, for a new cluster.
fn save_remaining_data(
    mut finding: Finding,
    cluster: &Cluster<'_>,
    keyspaces: &[Keyspace<'_>],
) -> Finding {
    let mut unsaved: Vec<Vec<&str>> = keyspaces
        .iter()
        .flat_map(|keyspace| keyspace.shards.iter().map(|shard| newest_replicas(keyspace, shard)))
        .filter(|nodes| !nodes.is_empty())
        .collect();

    // One node usually has the newest replica of each shard.
    let mut reason = "if a majority has lost its disks; then follow \
                      docs/operating/members.md#recover-from-a-lost-majority";
    loop {
        let shards_of = |name: &str| unsaved.iter().filter(|nodes| nodes.contains(&name)).count();
        let best = cluster.statuses.iter().rev().max_by_key(|(name, _)| shards_of(name));
        let Some(&(name, status)) = best else { return finding };

        finding = finding.fix(
            format!("quorate snapshot save --all saved --data-dir {}", data_dir(Some(status))),
            format!("as root on {name}, {reason}"),
        );
        unsaved.retain(|nodes| !nodes.contains(&name));
        if unsaved.is_empty() {
            return finding;
        }
        reason = "too, because it has newer writes for some shards";
    }
}

/// The nodes that have applied most of the log of a shard.
fn newest_replicas<'a>(keyspace: &Keyspace<'a>, shard: &Shard<'_>) -> Vec<&'a str> {
    let applied = |report: &KeyspaceStatus| {
        let same = report.shards.iter().find(|other| other.number == shard.number)?;
        Some(same.replica.as_ref()?.applied_index)
    };
    let newest = keyspace.reports.iter().filter_map(|(_, report)| applied(report)).max();
    let has_newest = |report| newest.is_some() && applied(report) == newest;
    keyspace
        .reports
        .iter()
        .filter(|(_, report)| has_newest(report))
        .map(|(node, _)| *node)
        .collect()
}

/// Adds the command that lets shards continue without the members that are missing.
fn recover_shards(finding: Finding, cluster: &Cluster<'_>) -> Finding {
    let is_missing =
        |member: &&Member<'_>| member.status.is_none() && member.state != NodeState::Up;
    // Commands know a member that has never started only by its id.
    let argument = |member: &Member<'_>| {
        let listed = member.listed;
        word(if listed.has_started { &listed.name } else { &listed.id }).into_owned()
    };
    let missing: Vec<String> = cluster.members.values().filter(is_missing).map(argument).collect();

    let missing = if missing.is_empty() { "NAME...".to_owned() } else { missing.join(" ") };
    finding.fix(
        format!("quorate member recover {missing} --dry-run"),
        "if these nodes have lost their disks",
    )
}

/// The data directory of a node, as a word of a shell.
fn data_dir(status: Option<&NodeStatus>) -> String {
    let reported = status.and_then(|status| status.disk.data_dir.as_deref());
    word(reported.unwrap_or(USUAL_DATA_DIR)).into_owned()
}

/// Whether clients get errors because of a finding.
pub fn means_errors(finding: &Finding) -> bool {
    finding.severity == Severity::Critical
        || finding.kind == Kind::RequestsFail && finding.severity > Severity::Note
}

fn names<'a>(keyspaces: &[Keyspace<'a>], has: impl Fn(&Keyspace<'a>) -> bool) -> Vec<&'a str> {
    keyspaces.iter().filter(|keyspace| has(keyspace)).map(|keyspace| keyspace.name).collect()
}

fn had_restart(cluster: &Cluster<'_>) -> bool {
    let has_stopped = cluster
        .in_state(NodeState::Restarting)
        .any(|(_, member)| member.silent_ms < RECENT_S * 1000);
    has_stopped || cluster.statuses.iter().any(|(_, status)| status.uptime_ms < RECENT_S * 1000)
}

fn warning_if(is_urgent: bool) -> Severity {
    if is_urgent { Severity::Warning } else { Severity::Note }
}

fn critical_if(clients_get_errors: bool) -> Severity {
    if clients_get_errors { Severity::Critical } else { Severity::Warning }
}

/// Adds the command that replaces a member. It must be the last one.
fn or_replace(finding: Finding, name: &str, when: &str) -> Finding {
    finding.fix(format!("{REPLACE} {} http://NEW-HOST:2380", word(name)), when)
}
