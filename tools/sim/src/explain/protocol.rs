//! What reports say about a run of a single protocol: its events in its own words, and the nodes
//! that lie.

use crate::protocols::Protocol;
use crate::scenario::Scenario;
use crate::trace::{Actor, Event, EventKind};
use quorate_types::NodeId;
use std::collections::BTreeMap;

/// The text of an event that the product describes with Raft's words. `None` for all other events.
pub(super) fn event(protocol: Protocol, what: &EventKind) -> Option<String> {
    let words = protocol.words();
    match what {
        EventKind::Sent { message, to, kind, description, .. } => {
            Some(format!("sends #{message} to node {to}: {kind} {description}"))
        }
        EventKind::Became { role, term, .. } => Some(format!(
            "is {} ({} {})",
            words.role(*role),
            words.leadership,
            protocol.leadership(term.0)
        )),
        EventKind::Applied { index, .. } => {
            Some(format!("{} {} {index}", words.applies, words.position))
        }
        _ => None,
    }
}

/// All events, one per line.
#[must_use]
pub fn trace(scenario: &Scenario, events: &[Event]) -> String {
    let line = |recorded: &Event| match scenario
        .protocol
        .and_then(|protocol| event(protocol, &recorded.what))
    {
        Some(description) => {
            format!("{}\n", Event { what: EventKind::Note { description }, ..*recorded })
        }
        None => format!("{recorded}\n"),
    };
    events.iter().map(line).collect()
}

/// How many nodes lie, followed by one line for each of them with its lies. Empty unless the
/// protocol is PBFT.
#[must_use]
pub fn liars(scenario: &Scenario, events: &[Event]) -> Vec<String> {
    if scenario.protocol != Some(Protocol::Pbft) {
        return Vec::new();
    }
    let count = scenario.liars.len();
    let nodes = scenario.nodes;
    let overview = format!("{count} of {nodes} nodes; PBFT tolerates {}", (nodes - 1) / 3);
    let line = |id: &u64| {
        let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
        for event in events.iter().filter(|event| event.actor == Actor::Node(NodeId(*id))) {
            if let EventKind::Lied { kind, .. } = event.what {
                *counts.entry(kind).or_default() += 1;
            }
        }
        let lies: Vec<String> =
            counts.iter().map(|(kind, count)| format!("{kind} ({count})")).collect();
        format!(
            "node {id}: {}",
            if lies.is_empty() { "no lie in this run".to_owned() } else { lies.join(", ") }
        )
    };
    std::iter::once(overview).chain(scenario.liars.iter().map(line)).collect()
}
