//! Shards that are not copied, although one of their nodes has been down for long.

use super::names;
use crate::cluster::Cluster;
use crate::finding::{Finding, Kind, Severity};
use crate::keyspace::Keyspace;
use crate::status::RepairWithheld;
use crate::text::list;
use std::collections::{BTreeMap, BTreeSet};

/// One finding for each reason.
pub fn check(cluster: &Cluster<'_>, keyspaces: &[Keyspace<'_>], out: &mut Vec<Finding>) {
    let mut by_reason: BTreeMap<_, BTreeSet<&str>> = BTreeMap::new();
    for member in cluster.statuses.iter().flat_map(|(_, status)| &status.members) {
        if let Some(reason) = &member.repair_withheld {
            by_reason.entry(explain(reason)).or_default().insert(&member.name);
        }
    }
    for ((reason, command, advice), nodes) in by_reason {
        let is_affected = |keyspace: &Keyspace<'_>| {
            keyspace.is_placed(cluster)
                && keyspace
                    .shards
                    .iter()
                    .any(|shard| shard.nodes().any(|node| nodes.contains(node)))
        };
        let problem =
            format!("Shards of {} are not copied to other nodes, because {reason}.", list(&nodes));
        let mut finding = Finding::new(Kind::RepairWithheld, Severity::Warning, problem)
            .affecting(names(keyspaces, is_affected))
            .impact("They tolerate fewer failures than their declaration promises.")
            .fix(command, advice);
        finding.subject.node = nodes.first().filter(|_| nodes.len() == 1).map(ToString::to_string);
        out.push(finding);
    }
}

/// The reason, a command, and its comment.
fn explain(reason: &RepairWithheld) -> (String, &'static str, &'static str) {
    const ADD: &str = "quorate member add http://NEW-HOST:2380";
    match reason {
        RepairWithheld::Outage => (
            "a third or more of the nodes are down".to_owned(),
            "quorate member remove NAME",
            "for each machine that is lost; start the others. If a shard has no leader, use `quorate member recover`",
        ),
        RepairWithheld::AfterOutage => (
            "the repair timer paused while a third or more of the nodes were down".to_owned(),
            "quorate member remove NAME",
            "if the machine is lost; otherwise, the repair begins after the rest of --repair-after",
        ),
        RepairWithheld::TooFewNodes => (
            "too few nodes or regions are left".to_owned(),
            ADD,
            "in the region of the node that is down",
        ),
        RepairWithheld::NoRoom { node } => {
            (format!("{node} lacks the memory or disk space"), ADD, "or make room on that node")
        }
    }
}
