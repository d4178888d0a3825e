//! Refused requests that no other finding explains. This rule keeps the crate's invariant.

use super::{RECENT_S, critical_if, had_restart};
use crate::cluster::Cluster;
use crate::finding::{Finding, Kind, Severity};
use crate::keyspace::Keyspace;
use crate::status::{RefusalCause, RefusalStatus};
use crate::text::{counted, list};
use std::collections::BTreeSet;

/// A restart or a failure interrupts requests in at most this many seconds.
const INTERRUPTION_S: u64 = 3;

pub fn check(cluster: &Cluster<'_>, keyspaces: &[Keyspace<'_>], out: &mut Vec<Finding>) {
    let found: Vec<Finding> =
        keyspaces.iter().filter_map(|keyspace| unexplained(cluster, keyspace, out)).collect();
    out.extend(found);
    // Only a tenant does not see the default keyspace.
    if keyspaces.is_empty() && cluster.statuses.iter().any(|(_, status)| status.access_control) {
        let finding = Finding::new(
            Kind::RequestsFail,
            Severity::Critical,
            "This user has no keyspace.".to_owned(),
        );
        out.push(
            finding
                .impact("All its requests fail.")
                .fix("quorate keyspace list", "as root: also shows deleted keyspaces"),
        );
    }
}

fn unexplained(
    cluster: &Cluster<'_>,
    keyspace: &Keyspace<'_>,
    findings: &[Finding],
) -> Option<Finding> {
    let all = keyspace
        .reports
        .iter()
        .flat_map(|(node, report)| report.refusals.iter().map(|refusal| (*node, refusal)));
    let is_explained = |(node, refusals): &(&str, &RefusalStatus)| {
        refusals.cause.is_of_client()
            || findings
                .iter()
                .any(|finding| explains(cluster, finding, keyspace.name, node, refusals))
    };
    let all: Vec<(&str, &RefusalStatus)> = all.filter(|refusals| !is_explained(refusals)).collect();
    let (_, main) = all.iter().max_by_key(|(_, refusals)| refusals.requests)?;
    let requests: u64 = all.iter().map(|(_, refusals)| refusals.requests).sum();
    let nodes: BTreeSet<&str> = all.iter().map(|(node, _)| *node).collect();

    let had_election = keyspace
        .shards
        .iter()
        .any(|shard| shard.leader.is_some() && shard.newest.leader_for_s < RECENT_S);
    let is_expected = had_restart(cluster) || had_election && requests == 1;
    let is_declared = |(_, refusals): &(&str, &RefusalStatus)| {
        matches!(
            refusals.cause,
            RefusalCause::Quota | RefusalCause::TrafficQuota | RefusalCause::ReadOnly
        )
    };
    let severity = if is_expected && all.iter().all(|(_, refusals)| is_interruption(refusals)) {
        Severity::Note
    } else if all.iter().all(is_declared) {
        // The cluster does what the keyspace declares.
        Severity::Warning
    } else {
        critical_if(all.iter().any(|(_, refusals)| refusals.seconds > 1))
    };

    let count = counted(requests, "request");
    let name = keyspace.name;
    let cause = main.cause.text();
    let problem = format!(
        "In the last seconds, {count} to {name} failed on {}, because {cause}: `{}`.",
        list(&nodes),
        main.error
    );
    let first = nodes.first()?;
    let finding = Finding::new(Kind::RequestsFail, severity, problem)
        .keyspace(name)
        .impact(format!("Some requests{} fail on {}.", of_users(cluster, main), list(&nodes)));

    let finding = match main.cause {
        RefusalCause::Quota | RefusalCause::TrafficQuota | RefusalCause::ReadOnly => {
            finding.fix(format!("quorate keyspace show {name}"), "shows what it declares")
        }
        _ => finding.fix(
            "journalctl -u quorate --since=-5min",
            format!("on {first}: shows elections, and why requests were slow"),
        ),
    };
    Some(if nodes.len() == 1 { finding.node(first) } else { finding })
}

/// The users that have got such errors, as a part of a sentence.
fn of_users(cluster: &Cluster<'_>, refusals: &RefusalStatus) -> String {
    let users = cluster.statuses.iter().flat_map(|(_, status)| &status.users);
    let affected =
        users.filter(|user| user.errors.iter().any(|series| series.cause == refusals.cause));
    let names: BTreeSet<&String> = affected.filter_map(|user| user.name.as_ref()).collect();
    if names.is_empty() { String::new() } else { format!(" of {}", list(names)) }
}

/// Whether a change of the leader or of the members can cause such refusals.
fn is_interruption(refusals: &RefusalStatus) -> bool {
    use RefusalCause::{Loading, NoLeader, Timeout, TooFewReplicas, Unavailable};
    matches!(refusals.cause, NoLeader | Timeout | TooFewReplicas | Loading | Unavailable)
        && refusals.seconds <= INTERRUPTION_S
}

/// Whether a finding is above a note, and the cause of the refusals on a node.
fn explains(
    cluster: &Cluster<'_>,
    finding: &Finding,
    keyspace: &str,
    node: &str,
    refusals: &RefusalStatus,
) -> bool {
    use RefusalCause::{
        Connections, Disk, Loading, Memory, NoLeader, NodeFailed, Quota, Timeout, TooFewReplicas,
        Unavailable,
    };
    let is_noticed = finding.severity == Severity::Critical && finding.is_noticed_in(keyspace);
    let is_here = finding.subject.node.as_deref() == Some(node);
    let is_new = finding.since_unix_s.is_some_and(|since_s| since_s + RECENT_S >= cluster.unix_s);
    match (finding.kind, refusals.cause) {
        (Kind::DiskFull, Disk) | (Kind::MemoryFull, Memory | Quota) | (Kind::QuotaUsed, Quota) => {
            is_noticed
        }
        // The node pauses.
        (Kind::DiskFull, NoLeader | NodeFailed | Timeout) => {
            is_here && finding.severity == Severity::Critical
        }
        (Kind::TooManyConnections, Connections) => is_noticed && is_here,
        (Kind::NodeFailed | Kind::NodeCutOff, _) if is_here => true,
        (Kind::ReplicaDiffers, NodeFailed | Timeout) => is_noticed,
        (
            Kind::NoLeader | Kind::TooFewReplicas | Kind::MemberNeverStarted,
            NoLeader | Timeout | TooFewReplicas | Loading | Unavailable,
        ) => is_noticed,
        (Kind::NodeDown | Kind::NodeCutOff | Kind::LinkBroken, _) => {
            is_new && is_interruption(refusals)
        }
        _ => false,
    }
}
