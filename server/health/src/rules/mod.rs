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

use crate::cluster::Cluster;
use crate::finding::{Finding, Kind, Severity};
use crate::health::NodeState;
use crate::keyspace::{Keyspace, Shard};
pub use backups::restorable;
pub use members::nobody_responds;
use quorate_node::declaration::DEFAULT_KEYSPACE;

const REPLACE: &str = "quorate member replace";
const RECOVER: &str = "quorate snapshot save default.db --keyspace default    # if a majority has lost its disks; \
                       then follow docs/operating/members.md#recover-from-a-lost-majority";
const RECOVER_SHARDS: &str =
    "quorate member recover NAME... --dry-run    # if these nodes have lost their disks";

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
    findings
        .iter_mut()
        .for_each(|finding| recover_instead_of_replacing(cluster, keyspaces, finding));
    findings
}

/// Members cannot be changed without a majority, and a new member cannot join a shard that has
/// none.
fn recover_instead_of_replacing(
    cluster: &Cluster<'_>,
    keyspaces: &[Keyspace<'_>],
    finding: &mut Finding,
) {
    let Some((other_fixes, _)) = finding.fix.split_once(REPLACE) else { return };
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
    if !blocked.is_empty() {
        let needs_new_cluster = blocked.contains(&DEFAULT_KEYSPACE) && !cluster.has_majority();
        let recover = if needs_new_cluster { RECOVER } else { RECOVER_SHARDS };
        finding.fix = format!("{other_fixes}{recover}");
    }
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
    finding.fix(format!("{REPLACE} {name} http://NEW-HOST:2380"), when)
}
