//! The health of the whole cluster. Every node shows the same, so alerts work while any node can be
//! scraped.

use quorate_health::{Finding, Health, KeyspaceHealth};
use quorate_http::MetricsText;
use std::collections::BTreeSet;

pub(super) fn add(text: &mut MetricsText, health: &Health) {
    let name = "quorate_finding";
    text.family(
        name,
        "gauge",
        "1 for each finding about the cluster. Its kind is a section of the guide to health.",
    );
    // Two findings can have the same labels, but two samples must not.
    for labels in health.findings.iter().map(labels).collect::<BTreeSet<_>>() {
        text.sample(name, &labels, 1);
    }
    let name = "quorate_keyspace_tolerated_nodes";
    text.family(
        name,
        "gauge",
        "How many more nodes a keyspace can lose; -1 if it has lost too many.",
    );
    for KeyspaceHealth { name: keyspace, tolerance, .. } in &health.keyspaces {
        text.sample(name, &[("keyspace", keyspace)], tolerance.nodes.map_or(-1, i64::from));
    }
    let name = "quorate_keyspace_tolerates_region";
    text.family(name, "gauge", "Whether a keyspace can lose a region, if there are several.");
    let regions: BTreeSet<&String> =
        health.nodes.iter().filter_map(|node| node.region.as_ref()).collect();
    for KeyspaceHealth { name: keyspace, tolerance, .. } in &health.keyspaces {
        for region in regions.iter().filter(|_| regions.len() > 1) {
            let labels = [("keyspace", keyspace.as_str()), ("region", region)];
            text.sample(name, &labels, u8::from(tolerance.regions.contains(region)));
        }
    }
}

fn labels(finding: &Finding) -> Vec<(&'static str, &str)> {
    let of = &finding.subject;
    let subject = [
        ("node", &of.node),
        ("peer", &of.peer),
        ("keyspace", &of.keyspace),
        ("region", &of.region),
    ];
    let subject = subject.into_iter().filter_map(|(label, value)| Some((label, value.as_deref()?)));
    [("kind", finding.kind.name()), ("severity", finding.severity.name())]
        .into_iter()
        .chain(subject)
        .collect()
}
