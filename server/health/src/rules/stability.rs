//! Faults that are over before anybody looks, and come back: crashes, elections and lost packets.

use crate::cluster::Cluster;
use crate::finding::{Finding, Kind, Severity};
use crate::keyspace::Keyspace;
use crate::status::{EventKind, NodeStatus};
use crate::text::{list, time};

/// This many crashes in this time are no accident.
const CRASHES_MIN: usize = 3;
const CRASHES_S: u64 = 600;
/// In one shard and one minute.
const ELECTIONS_MIN: u64 = 5;
/// A link loses packets if both are reached. Clients alone can cause the first, and a busy
/// processor the second.
const RETRANSMITTED_MIN_PERMILLE: u64 = 20;
const LATE_ROUND_TRIPS_MIN: u64 = 3;

pub fn check(cluster: &Cluster<'_>, keyspaces: &[Keyspace<'_>], out: &mut Vec<Finding>) {
    out.extend(cluster.statuses.iter().filter_map(|(name, status)| crashes(name, status)));
    let lossy = lossy(cluster, out);
    out.extend([lossy, elections(keyspaces)].into_iter().flatten());
}

fn crashes(name: &str, status: &NodeStatus) -> Option<Finding> {
    let all = status
        .events
        .iter()
        .filter(|event| event.kind == EventKind::Crash)
        .map(|event| event.unix_s);
    let recent: Vec<u64> =
        all.filter(|unix_s| unix_s.abs_diff(status.unix_s) <= CRASHES_S).collect();
    let first_s = *recent.first().filter(|_| recent.len() >= CRASHES_MIN)?;
    let problem = format!(
        "{name} has crashed or was killed {} times in the last {}.",
        recent.len(),
        time(CRASHES_S * 1000)
    );
    let finding = Finding::new(Kind::NodeCrashes, Severity::Warning, problem)
        .node(name)
        .since(first_s)
        .impact("Each time, its clients lose their connections, and its shards need new leaders.")
        .fix(
            "journalctl -u quorate --since=-15min",
            format!("on {name}: shows how each run has ended"),
        )
        .fix("journalctl -k --grep=oom", "shows whether the kernel has killed it for its memory");
    Some(finding)
}

fn lossy(cluster: &Cluster<'_>, found: &[Finding]) -> Option<Finding> {
    // TCP repeats all that it sends over a broken link, and the counter is one for all links of a
    // node.
    let broken = found.iter().filter(|finding| finding.kind == Kind::LinkBroken);
    let ends: Vec<&str> = broken
        .flat_map(|finding| finding.subject.node.iter().chain(&finding.subject.peer))
        .map(String::as_str)
        .collect();
    let has_late_peer = |status: &NodeStatus| {
        status
            .members
            .iter()
            .any(|peer| peer.late_round_trips >= LATE_ROUND_TRIPS_MIN && cluster.is_up(&peer.name))
    };
    let senders: Vec<_> = cluster
        .statuses
        .iter()
        .filter(|(name, _)| !ends.contains(&&name[..]))
        .filter(|(_, status)| {
            status.retransmitted_permille >= RETRANSMITTED_MIN_PERMILLE && has_late_peer(status)
        })
        .collect();
    let (worst, status) = senders.iter().max_by_key(|(_, status)| status.retransmitted_permille)?;
    let nodes = list(senders.iter().map(|(name, _)| name));
    let problem = format!(
        "The network loses packets of {nodes}: {worst} sends {} % of them again.",
        status.retransmitted_permille / 10
    );
    let finding = Finding::new(Kind::LinkLossy, Severity::Warning, problem)
        .impact("Some requests take much longer, and leaders can change.")
        .fix("ss -ti", format!("on {worst}: `retrans` shows which connections lose them"));
    Some(if senders.len() == 1 { finding.node(worst) } else { finding })
}

fn elections(keyspaces: &[Keyspace<'_>]) -> Option<Finding> {
    let count = |keyspace: &Keyspace<'_>| {
        keyspace.reports.iter().map(|(_, report)| report.elections).max().unwrap_or(0)
    };
    let most = keyspaces.iter().map(count).max().filter(|most| *most >= ELECTIONS_MIN)?;
    let names = super::names(keyspaces, |keyspace| count(keyspace) >= ELECTIONS_MIN);
    let problem = format!(
        "The leaders of {} keep changing: up to {most} elections in the last minute.",
        list(&names)
    );
    let finding = Finding::new(Kind::FrequentElections, Severity::Warning, problem)
        .keyspaces(&names)
        .impact("Requests wait during each election, and some writes end with an unknown outcome.")
        .fix(
            "vmstat 1",
            "on the nodes: look for pauses, swapping or a busy processor; or raise --election-timeout",
        );
    Some(finding)
}
