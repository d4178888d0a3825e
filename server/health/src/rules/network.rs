//! Broken links between members that run.

use crate::cluster::{BROKEN_MS, Cluster, SKEW_MS};
use crate::finding::{Finding, Kind, Severity};
use crate::keyspace::Keyspace;
use crate::status::MemberStatus;
use crate::text::list;
use std::collections::{BTreeMap, BTreeSet};

/// A node with broken links to this many others gets one finding for all of them.
const PEERS_TO_COMBINE: usize = 3;

/// Nothing has arrived on it for `silent_ms`.
struct Link<'a> {
    from: &'a str,
    to: &'a str,
    silent_ms: u64,
}

pub fn check(cluster: &Cluster<'_>, _: &[Keyspace<'_>], out: &mut Vec<Finding>) {
    if cluster.is_forming() {
        return;
    }
    let receivers = cluster.statuses.iter().filter(|(name, _)| cluster.is_up(name));
    let mut links = Vec::new();
    for (to, status) in receivers {
        links.extend(status.members.iter().filter_map(|from| broken(cluster, from, to)));
    }
    while let Some((node, peers)) = most_affected(&links) {
        let is_own = |link: &Link<'_>| link.from == node || link.to == node;
        let silent_ms = links.iter().filter(|link| is_own(link)).map(|link| link.silent_ms).max();
        links.retain(|link| !is_own(link));
        let problem = format!("The links between {node} and {} are broken.", list(peers));
        let finding = Finding::new(Kind::LinkBroken, Severity::Warning, problem)
            .node(node)
            .since(cluster.ago(silent_ms.unwrap_or(0)))
            .impact(format!(
                "Requests through {node} are slower, or fail if no other node can relay them."
            ));
        out.push(finding.fix(
            "quorate member list",
            format!("shows the peer addresses: test them from {node}"),
        ));
    }
    out.extend(links.iter().map(|link| single(cluster, link)));
}

/// The link from a member to the node that describes it like this, if it is broken.
fn broken<'a>(cluster: &Cluster<'a>, from: &'a MemberStatus, to: &'a str) -> Option<Link<'a>> {
    let sender = cluster.members.get(from.name.as_str()).filter(|_| cluster.is_up(&from.name))?;
    let silent_ms = match sender.status {
        // Before its start, it sent nothing.
        Some(status) => from.silent_ms.min(status.uptime_ms.saturating_sub(SKEW_MS)),
        None if from.is_suspected || from.shut_down_ms.is_some() || !from.has_started => 0,
        None => from.silent_ms,
    };
    // The links of a node that was cut off return one after the other.
    let ends = [sender, cluster.members.get(to)?];
    let has_rejoined = ends.iter().any(|end| {
        end.status.and_then(|status| status.rejoined_ms).is_some_and(|ms| ms < BROKEN_MS)
    });
    (silent_ms >= BROKEN_MS && !has_rejoined).then_some(Link { from: &from.name, to, silent_ms })
}

/// The node with the most peers behind broken links, if there are enough to combine them.
fn most_affected<'a>(links: &[Link<'a>]) -> Option<(&'a str, BTreeSet<&'a str>)> {
    let mut peers: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for link in links {
        peers.entry(link.from).or_default().insert(link.to);
        peers.entry(link.to).or_default().insert(link.from);
    }
    peers
        .into_iter()
        .max_by_key(|(_, peers)| peers.len())
        .filter(|(_, peers)| peers.len() >= PEERS_TO_COMBINE)
}

fn single(cluster: &Cluster<'_>, &Link { from, to, silent_ms }: &Link<'_>) -> Finding {
    let sender = cluster.members.get(from).and_then(|member| member.status);
    let via = sender
        .and_then(|status| status.members.iter().find(|member| member.name == to)?.via.as_ref());
    let impact = match via {
        Some(via) => format!("{via} relays them, so some requests take longer."),
        None => "Some requests take longer, or fail if no other node can relay their messages."
            .to_owned(),
    };
    let address = cluster.members.get(to).map_or("", |member| &member.listed.peer_address);
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    Finding::new(
        Kind::LinkBroken,
        Severity::Warning,
        format!("Messages from {from} do not reach {to} directly."),
    )
    .node(from)
    .peer(to)
    .since(cluster.ago(silent_ms))
    .impact(impact)
    .fix(
        format!("nc -vz {} {port}", host.trim_matches(['[', ']'])),
        format!("on {from}: if this fails, check firewalls and routes"),
    )
}
