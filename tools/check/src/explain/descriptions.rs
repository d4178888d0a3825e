//! Describes a violation for a terminal.
//!
//! **Idea.** First a single sentence, if it is a common kind of violation ([`shapes`]); then the
//! checker's explanation; then the operations in order of time with short names, and the proof with
//! these names.

use super::shapes::{self, operation};
use crate::history::{History, OpId};
use crate::verdict::{Edge, Refutation, Relation, Stuck, Violation};
use std::fmt::Write;

/// Maximum width of a line.
const WIDTH: usize = 100;
/// Maximum number of operations that are listed. Only the number of the others is shown.
const MAX_LISTED: usize = 40;
/// Maximum length of an operation's text, in characters.
const MAX_OP_CHARS: usize = 400;

/// Describes the violation in lines of at most 100 columns, without colors. Words that are longer
/// than a line are not split.
pub fn text(history: &History, violation: &Violation) -> String {
    let mut text = String::new();
    paragraph(&mut text, "", violation.anomaly);
    if let Some(sentence) = shapes::sentence(history, violation) {
        paragraph(&mut text, "  ", &sentence);
    }
    if !violation.reason.is_empty() {
        paragraph(&mut text, "  ", &violation.reason);
    }
    let names = Names::of(violation);
    if !names.listed.is_empty() {
        let _ = writeln!(text, "\n  The operations, in the order of their calls:");
    }
    for (id, name) in names.listed.iter().take(MAX_LISTED) {
        let op = truncate(&history.describe(*id));
        paragraph(&mut text, "  ", &format!("{name:>4}  {op}"));
    }
    if let Some(more) = names.listed.len().checked_sub(MAX_LISTED).filter(|more| *more > 0) {
        let _ = writeln!(text, "        and {more} more");
    }
    match &violation.refutation {
        Refutation::Cycle(edges) => cycle(&mut text, &names, edges),
        Refutation::Stuck(stuck) => dead_end(&mut text, history, &names, stuck),
        Refutation::Direct => {}
        Refutation::Implied(level) => {
            let _ = writeln!(text, "\n  The weaker level {level} is already violated.");
        }
    }
    text
}

/// Short names for the operations of a violation, sorted by call: `T1`, `T2`, … for a cycle,
/// otherwise letters.
pub fn names(violation: &Violation) -> Vec<(OpId, String)> {
    Names::of(violation).listed
}

struct Names {
    listed: Vec<(OpId, String)>,
}

impl Names {
    /// `T1`, `T2`, … for a cycle, otherwise letters.
    fn of(violation: &Violation) -> Names {
        let mut listed: Vec<(OpId, String)> = Vec::new();
        if let Refutation::Cycle(edges) = &violation.refutation {
            for edge in edges {
                if listed.iter().all(|(known, _)| *known != edge.from) {
                    listed.push((edge.from, format!("T{}", listed.len() + 1)));
                }
            }
        }
        let letters = listed.is_empty();
        for id in &violation.ops {
            if listed.iter().all(|(known, _)| known != id) {
                let at = listed.len();
                listed.push((*id, if letters { letter(at) } else { format!("T{}", at + 1) }));
            }
            // More names are not useful, and looking them up would become slow.
            if listed.len() > 20 * MAX_LISTED {
                break;
            }
        }
        listed.sort_by_key(|(id, _)| *id);
        Names { listed }
    }

    fn name(&self, id: OpId) -> String {
        let at = self.listed.binary_search_by_key(&id, |(known, _)| *known);
        at.map_or_else(|_| format!("#{}", id.0), |at| self.listed[at].1.clone())
    }
}

/// `A`, `B`, …, `Z`, `A1`, `B1`, …
fn letter(at: usize) -> String {
    let letter = char::from(b'A' + (at % 26) as u8);
    if at < 26 { letter.to_string() } else { format!("{letter}{}", at / 26) }
}

fn cycle(text: &mut String, names: &Names, edges: &[Edge]) {
    let _ = writeln!(text, "\n  Each must come before the next:");
    for edge in edges {
        let why = if edge.why.is_empty() { describe_relation(edge.relation) } else { &edge.why };
        let from = names.name(edge.from);
        let to = names.name(edge.to);
        paragraph(text, "    ", &format!("{from} < {to} because {why} ({})", edge.relation));
    }
    paragraph(text, "  ", "These constraints form a cycle, so no valid order exists.");
}

/// Explains an edge.
pub fn describe_relation(relation: Relation) -> &'static str {
    match relation {
        Relation::Session => "the first was before the second in the same session",
        Relation::RealTime => "the first had returned before the second was called",
        Relation::WriteRead => "the second read what the first wrote",
        Relation::WriteWrite => "the second overwrote what the first wrote",
        Relation::ReadWrite => "the second overwrote what the first read",
        Relation::Derived => "the opposite order leads to a cycle",
    }
}

fn dead_end(text: &mut String, history: &History, names: &Names, stuck: &Stuck) {
    let scope = if stuck.scope.is_empty() { String::new() } else { format!(" of {}", stuck.scope) };
    text.push('\n');
    let order: Vec<String> = stuck.order.iter().map(|id| names.name(*id)).collect();
    let shown = order.len().saturating_sub(MAX_LISTED);
    let order = format!("{}{}", if shown > 0 { "…, " } else { "" }, order[shown..].join(", "));
    let state = if stuck.state.is_empty() { "?" } else { &stuck.state };
    let start = match stuck.order.len() {
        0 => format!("The initial state{scope} is {state}."),
        1 => format!("After {order} the state{scope} is {state}."),
        _ => format!("The longest possible order is {order}: then the state{scope} is {state}."),
    };
    paragraph(text, "  ", &start);
    for (id, why) in stuck.blocked.iter().take(MAX_LISTED) {
        let op = operation(history, *id);
        let why = if why.is_empty() { String::new() } else { format!(": {why}") };
        let line = format!("{}, {op}, must come next and cannot{why}.", names.name(*id));
        paragraph(text, "  ", &line);
    }
}

fn truncate(long: &str) -> String {
    match long.char_indices().nth(MAX_OP_CHARS) {
        Some((at, _)) => format!("{}…", &long[..at]),
        None => long.to_owned(),
    }
}

/// Adds a paragraph with line breaks between words. Lines after the first one are indented further.
fn paragraph(text: &mut String, indent: &str, content: &str) {
    // Leading spaces of the first line, such as those before a right-aligned name, do not change.
    let lead = content.len() - content.trim_start_matches(' ').len();
    let mut line = format!("{indent}{}", &content[..lead]);
    let mut width = line.chars().count();
    let mut is_first = true;
    for word in content[lead..].split([' ', '\n']) {
        let len = word.chars().count();
        if !is_first && width + 1 + len > WIDTH {
            text.push_str(line.trim_end());
            text.push('\n');
            line = format!("{indent}    ");
            width = line.chars().count();
            is_first = true;
        }
        if !is_first {
            line.push(' ');
            width += 1;
        }
        line.push_str(word);
        width += len;
        is_first = false;
    }
    text.push_str(line.trim_end());
    text.push('\n');
}
