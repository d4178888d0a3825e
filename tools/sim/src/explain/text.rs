//! Explains a run in a terminal: the violation, the command that repeats the run, and the relevant
//! events.

use crate::explain::descriptions::describe_timed_fault;
use crate::explain::{pick, protocol};
use crate::protocols::Protocol;
use crate::scenario::Scenario;
use crate::trace::{CallOutcome, Event, EventKind, Explanation};
use quorate_types::Time;
use std::collections::BTreeMap;
use std::fmt::Write;

/// Maximum number of faults that are listed. Only the number of the others is shown.
const MAX_FAULTS: usize = 12;
/// Maximum length of a line's text, in characters.
const MAX_CHARS: usize = 150;

/// The run in at most about 70 lines: the violated invariant, the command that repeats the run, its
/// size, its faults, and the relevant events with the number of omitted ones before each. The
/// result contains no control characters except newlines.
#[must_use]
pub fn text(story: &Explanation<'_>) -> String {
    let mut out = String::new();
    broken(&mut out, story);
    field(&mut out, "run again", &one_line(story.command, usize::MAX));
    field(&mut out, "size", &size(story.scenario));
    if let Some(bug) = &story.scenario.bug {
        field(&mut out, "bug", &one_line(bug, MAX_CHARS));
    }
    if let Some(protocol) = story.scenario.protocol {
        field(&mut out, "protocol", protocol.title());
        if !story.scenario.note.is_empty() {
            field(&mut out, "note", &one_line(&story.scenario.note, 1000));
        }
    }
    for (at, liar) in protocol::liars(story.scenario, story.events).iter().enumerate() {
        field(&mut out, if at == 0 { "liars" } else { "" }, liar);
    }
    faults(&mut out, story.scenario);
    events(&mut out, story);
    out
}

fn broken(out: &mut String, story: &Explanation<'_>) {
    let Some(violation) = story.violation else {
        return field(out, "held", "no violation found");
    };
    field(out, "broken", &violation.invariant.guarantee_in(story.scenario.protocol));
    // The full description, because it is the most important part.
    field(out, "", &one_line(&violation.description, 1000));
    field(out, "when", &format!("at {}, {}", violation.at, phase(story.scenario, violation.at)));
}

fn phase(scenario: &Scenario, at: Time) -> &'static str {
    if at < Time::from_millis(scenario.faulty_ms) {
        "during the phase with faults"
    } else {
        "after the core was healed"
    }
}

/// The size of a scenario as text.
pub(super) fn size(scenario: &Scenario) -> String {
    let new_members = match scenario.new_members {
        0 => String::new(),
        new_members => format!(" and {}", counted(new_members, "new member")),
    };
    format!(
        "{}{new_members}, {}, {}; {} ms under faults, then {} ms healed",
        counted(scenario.nodes, "node"),
        counted(scenario.faults.len() as u64, "fault"),
        counted(scenario.operations.len() as u64, "operation"),
        scenario.faulty_ms,
        scenario.healing_ms,
    )
}

pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn faults(out: &mut String, scenario: &Scenario) {
    let all = &scenario.faults;
    let lines: Vec<(String, String)> = all
        .iter()
        .take(MAX_FAULTS)
        .map(|fault| describe_timed_fault(scenario.protocol, fault))
        .collect();
    let width = lines.iter().map(|(when, _)| when.chars().count()).max().unwrap_or(0);
    for (at, (when, what)) in lines.iter().enumerate() {
        let name = if at == 0 { "faults" } else { "" };
        field(out, name, &format!("{when:<width$}  {}", one_line(what, MAX_CHARS)));
    }
    if all.len() > MAX_FAULTS {
        field(out, "", &format!("and {} more", all.len() - MAX_FAULTS));
    }
}

fn events(out: &mut String, story: &Explanation<'_>) {
    let end = match story.violation {
        Some(violation) => story.events.partition_point(|event| event.at <= violation.at),
        None => story.events.len(),
    };
    let before = &story.events[..end];
    let sent = pick::sent_at(before);
    let picked = pick::picked(story.scenario.protocol, before, &sent);
    if picked.is_empty() {
        return field(out, "events", "none were kept");
    }

    let shown = picked.len();
    field(
        out,
        "events",
        &format!(
            "{shown} relevant ones of {}; +n: number of events left out before this one",
            story.events.len()
        ),
    );

    let width = picked.iter().map(|at| before[*at].actor.to_string().len()).max().unwrap_or(0);
    let mut next = 0;
    for at in picked {
        let event = &before[at];
        let skipped = if at > next { format!("+{}", at - next) } else { String::new() };
        next = at + 1;
        let description =
            one_line(&describe_event(story.scenario.protocol, event, before, &sent), MAX_CHARS);
        let time = event.at.to_string();
        let actor = event.actor.to_string();
        line(out, &format!("{skipped:>8} {time:>13}  {actor:<width$}  {description}"));
    }

    if let Some(violation) = story.violation {
        let skipped = if end > next { format!("+{}", end - next) } else { String::new() };
        let time = violation.at.to_string();
        line(
            out,
            &format!("{skipped:>8} {time:>13}  {:<width$}  the violation is detected", "here"),
        );
    }
}

/// The text of an event. For messages that arrive or get lost, it includes their contents.
fn describe_event(
    protocol: Option<Protocol>,
    event: &Event,
    events: &[Event],
    sent: &BTreeMap<u64, usize>,
) -> String {
    if let Some(text) = protocol.and_then(|protocol| protocol::event(protocol, &event.what)) {
        return text;
    }

    let contents = |message: &u64| match sent.get(message).map(|at| &events[*at]) {
        Some(Event {
            actor, what: EventKind::Sent { to, kind, term, description, .. }, ..
        }) => {
            // The description of a single protocol's message has all its fields.
            let term = if protocol.is_some() { String::new() } else { format!(" in term {term}") };
            (format!(": {kind}{term} {description}"), format!(" from {actor} to node {to}"))
        }
        _ => (String::new(), String::new()),
    };

    match &event.what {
        EventKind::Sent { message, to, kind, term, description } => {
            format!("sends #{message} to node {to}: {kind} in term {term} {description}")
        }
        EventKind::Delivered { message, from } => {
            format!("gets #{message} from node {from}{}", contents(message).0)
        }
        EventKind::Lost { message, why } => {
            let (contents, way) = contents(message);
            format!("#{message}{way} is lost ({why}){contents}")
        }
        EventKind::Became { role, term, leader } => {
            let leader = leader
                .map_or_else(|| "no known leader".to_owned(), |id| format!("leader node {id}"));
            format!("is {role:?} in term {term}, {leader}")
        }
        EventKind::Returned { operation, outcome, description } => {
            let how = match outcome {
                CallOutcome::Done => "succeeded",
                CallOutcome::Failed => "failed",
                CallOutcome::Unknown => "has an unknown result",
            };
            format!("call {operation} {how}: {description}")
        }
        other => other.to_string(),
    }
}

fn field(out: &mut String, name: &str, value: &str) {
    line(out, &format!("{name:<10} {value}"));
}

fn line(out: &mut String, text: &str) {
    writeln!(out, "{}", text.trim_end()).expect("a string takes everything");
}

/// Replaces newlines and other characters that control a terminal, and limits the length.
pub(super) fn one_line(text: &str, most: usize) -> String {
    let steers =
        |c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let mut line: String =
        text.chars().take(most).map(|c| if steers(c) { ' ' } else { c }).collect();
    if text.chars().nth(most).is_some() {
        line.push('…');
    }
    line
}
