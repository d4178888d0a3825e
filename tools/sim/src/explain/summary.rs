//! Describes a run without a violation: what happened, and what was checked.

use super::text::{counted, one_line};
use crate::outcome::Outcome;
use crate::scenario::{FaultKind, Scenario};
use crate::trace::{Event, EventKind};
use crate::violation::Invariant;
use quorate_consensus::raft::Role;
use quorate_types::Time;

/// With this many events, the whole text fits on a screen.
const EVENTS_MAX: usize = 16;
/// A longer timeline keeps its end, which shows the recovery.
const LAST_EVENTS: usize = 5;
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
        "  {} of {} began. The network lost {} of {}.",
        counts.fault_count(),
        counted(scenario.faults.len() as u64, "planned fault"),
        counts.lost_messages,
        counted(counts.messages, "message")
    ));
    // The timeline has no line for a failing disk, and leaves out its middle.
    if !counts.faults.is_empty() {
        let kinds: Vec<String> =
            counts.faults.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
        lines.push(format!("  The faults: {}.", kinds.join(", ")));
    }
    lines.push(format!(
        "  Clients sent {}: {} succeeded, {} had no effect, and {} had an unknown outcome.",
        counted(counts.done + counts.failed + counts.unknown, "request"),
        counts.done,
        counts.failed,
        counts.unknown
    ));

    let heading = if outcome.inconclusive.is_some() {
        "What was checked, but not all of it decided"
    } else {
        "What was checked"
    };
    lines.push(format!("\n{heading}:"));
    lines.extend(checks(scenario, outcome));
    lines.join("\n") + "\n"
}

/// Faults, restarts, and the elections of the default keyspace.
fn timeline(scenario: &Scenario, events: &[Event]) -> Vec<String> {
    let mut started = Vec::new();
    let mut moments = Vec::new();
    for event in events {
        if matches!(event.what, EventKind::Started { .. }) && !started.contains(&event.actor) {
            started.push(event.actor);
        } else if let Some(text) = describe(scenario, event) {
            moments.push((event.at, text));
        }
    }

    let healed_at = Time(scenario.faulty_ms * 1_000_000);
    moments
        .insert(moments.partition_point(|(at, _)| *at < healed_at), (healed_at, healing(scenario)));

    let mut lines = Vec::new();
    for (at, text) in moments {
        lines.push(format!("{:>9}  {}", seconds(at), one_line(&text, LINE_LEN_MAX)));
    }
    if lines.len() > EVENTS_MAX {
        let omitted = EVENTS_MAX - LAST_EVENTS - 1..lines.len() - LAST_EVENTS;
        let gap = format!("{:>9}  {} more events", "…", omitted.len());
        lines.splice(omitted, [gap]);
    }
    lines
}

fn healing(scenario: &Scenario) -> String {
    let is_healed = |node: &u64| {
        scenario.settings.healing || scenario.core.contains(node) || scenario.liars.contains(node)
    };
    match (1..=scenario.hosts()).filter(|node| !is_healed(node)).count() {
        0 => "the faults end, and the cluster must recover".to_owned(),
        cut_off => format!(
            "the faults end, and the cluster must recover with {} cut off",
            counted(cut_off as u64, "node")
        ),
    }
}

fn describe(scenario: &Scenario, event: &Event) -> Option<String> {
    let actor = event.actor;
    match &event.what {
        EventKind::FaultBegan { fault, description } => match scenario.faults[*fault].kind {
            // These take effect later or never. If they do, the node crashes.
            FaultKind::Crash { .. } | FaultKind::FailSync { .. } | FaultKind::FailTables { .. } => {
                None
            }
            _ => Some(description.clone()),
        },
        EventKind::Crashed { how } => Some(format!("{actor} crashes: {how}")),
        EventKind::Became { role: Role::Leader, .. } => {
            let leader = scenario.protocol.map_or("leader", |protocol| protocol.words().leader());
            Some(format!("{actor} becomes the {leader}"))
        }
        EventKind::Started { .. } => Some(format!("{actor} restarts")),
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
