//! Describes a run without a violation: what happened, and what was checked.

use super::text::{counted, one_line};
use crate::outcome::Outcome;
use crate::scenario::Scenario;
use crate::trace::{Event, EventKind};
use crate::violation::Invariant;
use quorate_consensus::raft::Role;
use quorate_types::Time;

/// With this many events, the whole text fits on a screen.
const EVENTS_MAX: usize = 14;
const LINE_LEN_MAX: usize = 100;
/// The invariants that every run checks, also that of a single protocol.
const COMMON: [Invariant; 4] = [
    Invariant::ElectionSafety,
    Invariant::LeaderCompleteness,
    Invariant::StateMachineSafety,
    Invariant::Liveness,
];
/// The main ones that runs of the product add.
const OF_PRODUCT: [Invariant; 2] = [Invariant::DiskDurability, Invariant::ReplicaEquality];

/// About 30 lines. The run must have kept its events.
#[must_use]
pub fn summary(scenario: &Scenario, outcome: &Outcome) -> String {
    let counts = &outcome.counts;
    let nodes = counted(scenario.hosts(), "node");
    let mut lines = vec![format!(
        "What happened to {nodes} in {} of simulated time:",
        seconds(Time(counts.simulated_ns))
    )];
    lines.extend(timeline(scenario, outcome.trace.events()));

    lines.push(String::new());
    lines.push(format!(
        "  The simulator injected {}. {} of {} between nodes were lost.",
        counted(counts.fault_count(), "fault"),
        counts.lost_messages,
        counted(counts.messages, "message")
    ));
    lines.push(format!(
        "  Clients sent {}: {} succeeded, {} failed, and {} had an unknown outcome.",
        counted(counts.done + counts.failed + counts.unknown, "request"),
        counts.done,
        counts.failed,
        counts.unknown
    ));

    lines.push("\nWhat was checked:".to_owned());
    lines.extend(checks(scenario, outcome));
    lines.join("\n") + "\n"
}

/// The first faults, elections and restarts.
fn timeline(scenario: &Scenario, events: &[Event]) -> Vec<String> {
    let mut lines = Vec::new();
    for event in events {
        if let Some(text) = describe(scenario, event) {
            lines.push(format!("{:>9}  {}", seconds(event.at), one_line(&text, LINE_LEN_MAX)));
        }
    }

    if lines.len() > EVENTS_MAX {
        let omitted = lines.split_off(EVENTS_MAX - 1).len();
        lines.push(format!("{:>9}  {omitted} more faults, elections and restarts", "…"));
    }
    lines
}

fn describe(scenario: &Scenario, event: &Event) -> Option<String> {
    let actor = event.actor;
    match &event.what {
        EventKind::FaultBegan { description, .. } => Some(description.clone()),
        EventKind::Became { role: Role::Leader, .. } => {
            let leader = scenario.protocol.map_or("leader", |protocol| protocol.words().leader());
            Some(format!("{actor} becomes the {leader}"))
        }
        EventKind::Started { .. } if event.at > Time(0) => Some(format!("{actor} starts")),
        _ => None,
    }
}

fn checks(scenario: &Scenario, outcome: &Outcome) -> Vec<String> {
    let mut lines = Vec::new();
    for (guarantee, history) in &outcome.histories {
        let operations = counted(history.ops.len() as u64, "operation");
        lines.push(format!("  {} are {} ({operations})", guarantee.name(), guarantee.level()));
    }

    let own: &[Invariant] = if scenario.protocol.is_none() { &OF_PRODUCT } else { &[] };
    for invariant in own.iter().chain(&COMMON) {
        lines.push(format!("  {}", invariant.guarantee_in(scenario.protocol)));
    }
    lines.push("  the other guarantees of --list that apply to this run".to_owned());
    lines
}

fn seconds(time: Time) -> String {
    format!("{:.2} s", time.0 as f64 / 1e9)
}
