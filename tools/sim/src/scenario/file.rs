//! The file format of scenarios: short enough to read, complete enough to run again.
//!
//! The file is TOML, with one fault or operation per line. Settings with default values are
//! omitted:
//!
//! ```toml
//! format = 1
//! nodes = 3
//! timing_seed = 7
//! faulty_ms = 800
//! healing_ms = 5000
//! core = [1, 2, 3]
//! faults = [
//!   { at_us = 250000, for_us = 100000, fault = "isolate", target = "leader", direction = "both" },
//! ]
//! operations = [
//!   { at_us = 240000, client = 1, node = 2, call = "put", key = 1, value = 1 },
//! ]
//!
//! [settings]
//! heartbeat_ms = 20
//! ```
//!
//! **Invariant:** reading a written scenario gives the same scenario. Every scenario that was read
//! is [valid](Scenario::validate), and no part of the file was ignored: a misspelled field is an
//! error.

use super::defaults::true_clocks;
use super::{FORMAT, Flaw, FlawLocation, MAX_NODES, Mistake, Scenario, Settings};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt::Write;
use std::ops::Range;
use toml::Spanned;
use toml::de::DeTable;
use toml::ser::ValueSerializer;

/// Fields of a fault that are omitted when they are 0.
const LEFT_OUT: [&str; 2] = ["for_us", "after_effects"];

/// Why a text is not a valid scenario.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BadScenario {
    /// The text is not TOML, or a field is missing, unknown or of the wrong type.
    #[error("this is not a scenario: {0}")]
    Unreadable(#[from] toml::de::Error),
    /// A fault or an operation has an unknown field.
    #[error("line {line}: the {location} has no field `{name}`; correct its name, or remove it")]
    UnknownField {
        /// The line in the text, from 1.
        line: usize,
        location: FlawLocation,
        name: String,
    },
    /// The scenario can be parsed but is not valid.
    #[error("{}{flaw}", .line.map(|line| format!("line {line}: ")).unwrap_or_default())]
    Flawed {
        /// The line in the text, from 1, if the mistake is in one.
        line: Option<usize>,
        flaw: Flaw,
    },
}

/// The elements of lists as written, with their positions in the text.
#[derive(Deserialize)]
struct Written {
    #[serde(default)]
    faults: Vec<Spanned<toml::Table>>,
    #[serde(default)]
    operations: Vec<Spanned<toml::Table>>,
}

#[derive(Deserialize)]
struct Head {
    format: u64,
}

impl Scenario {
    /// The text of the scenario's file.
    ///
    /// # Panics
    /// Never, if the scenario is [valid](Scenario::validate).
    #[must_use]
    pub fn to_toml(&self) -> String {
        let mut text = String::new();
        let mut put = |name: &str, value: String| {
            writeln!(text, "{name} = {value}").expect("a string takes everything");
        };

        put("format", inline(&self.format));
        if !self.note.is_empty() {
            put("note", inline(&self.note));
        }
        if let Some(point) = &self.reaches {
            put("reaches", inline(point));
        }
        if let Some(bug) = &self.bug {
            put("bug", inline(bug));
        }
        if let Some(protocol) = &self.protocol {
            put("protocol", inline(protocol));
        }
        if !self.liars.is_empty() {
            put("liars", inline(&self.liars));
        }

        for (name, number) in [
            ("nodes", self.nodes),
            ("new_members", self.new_members),
            ("timing_seed", self.timing_seed),
            ("faulty_ms", self.faulty_ms),
            ("healing_ms", self.healing_ms),
        ]
        .into_iter()
        .filter(|(name, number)| *name != "new_members" || *number > 0)
        {
            put(name, inline(&number));
        }
        put("core", inline(&self.core));

        if !self.numbered.is_empty() {
            put("numbered", inline(&self.numbered));
        }
        if let Some(redis) = &self.redis {
            put("redis", inline(redis));
        }
        if !self.etcd_clients.is_empty() {
            put("etcd_clients", inline(&self.etcd_clients));
        }
        if !self.leaderless.is_empty() {
            put("leaderless", list(&self.leaderless));
        }

        if !self.catalog.is_empty() {
            put("catalog", list(&self.catalog));
        }
        put("faults", list(&self.faults));
        put("operations", list(&self.operations));
        text + &self.settings_text()
    }

    /// Parses a file.
    ///
    /// # Errors
    /// What is wrong, where, and how to fix it.
    pub fn from_toml(text: &str) -> Result<Scenario, BadScenario> {
        let document = DeTable::parse(text)?;
        let found = read::<Head>(&document, text)?.format;
        if found != u64::from(FORMAT) {
            let location = FlawLocation::Field("format");
            let flaw = Flaw { location, what: Mistake::Format(found) };
            return Err(BadScenario::Flawed { line: line_of_field(text, "format"), flaw });
        }
        let mut scenario: Scenario = read(&document, text)?;
        let written: Written = read(&document, text)?;
        let faults = written.faults.iter().zip(&scenario.faults).enumerate();
        for (position, (written, fault)) in faults {
            refuse_unknown(text, FlawLocation::Fault(position), written, fault)?;
        }
        let operations = written.operations.iter().zip(&scenario.operations).enumerate();
        for (position, (written, operation)) in operations {
            refuse_unknown(text, FlawLocation::Operation(position), written, operation)?;
        }
        if scenario.settings.clocks.is_empty() {
            let hosts = scenario.nodes.saturating_add(scenario.new_members);
            scenario.settings.clocks = true_clocks(hosts.min(MAX_NODES));
        }
        match scenario.validate() {
            Ok(()) => Ok(scenario),
            Err(flaw) => Err(BadScenario::Flawed { line: written.line(text, flaw.location), flaw }),
        }
    }

    /// The settings that differ from the defaults.
    fn settings_text(&self) -> String {
        let clocks = &self.settings.clocks;
        let own = Settings { clocks: Vec::new(), ..self.settings.clone() }.lines();
        let plain = Settings::default().lines();
        let plain: BTreeSet<(String, String)> = plain.into_iter().collect();
        let mut differing: Vec<(String, String)> =
            own.into_iter().filter(|line| !plain.contains(line)).collect();
        if *clocks != true_clocks(self.hosts()) {
            // TOML requires the lines of a table before its subtables.
            differing.insert(0, ("settings".to_owned(), format!("clocks = {}", list(clocks))));
        }
        let mut text = String::new();
        let mut current = None;
        for (table, line) in &differing {
            if current != Some(table) {
                writeln!(text, "\n[{table}]").expect("a string takes everything");
                current = Some(table);
            }
            writeln!(text, "{line}").expect("a string takes everything");
        }
        text
    }
}

impl Settings {
    /// Each setting as a line of TOML, with the name of its table.
    fn lines(&self) -> Vec<(String, String)> {
        let text = toml::to_string(self)
            .expect("settings are numbers, lists of numbers, and tables of them");
        let mut table = "settings".to_owned();
        let mut lines = Vec::new();
        for line in text.lines().filter(|line| !line.is_empty()) {
            match line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
                Some(name) => table = format!("settings.{name}"),
                None => lines.push((table.clone(), line.to_owned())),
            }
        }
        lines
    }
}

impl Written {
    fn line(&self, text: &str, location: FlawLocation) -> Option<usize> {
        let line = |elements: &[Spanned<toml::Table>], position: usize| {
            elements.get(position).map(|element| line_at(text, element.span()))
        };
        match location {
            FlawLocation::Fault(position) => line(&self.faults, position),
            FlawLocation::Operation(position) => line(&self.operations, position),
            FlawLocation::Field(name) => line_of_field(text, name),
        }
    }
}

/// A value on one line.
fn inline<T: Serialize + ?Sized>(value: &T) -> String {
    let mut text = String::new();
    value.serialize(ValueSerializer::new(&mut text)).expect("TOML can represent every scenario");
    text
}

/// A list with one element per line.
fn list<T: Serialize>(elements: &[T]) -> String {
    if elements.is_empty() {
        return "[]".to_owned();
    }
    let lines: String =
        elements.iter().map(|element| format!("  {},\n", inline(element))).collect();
    format!("[\n{lines}]")
}

/// Reads a value from the parsed `text`. An error shows its line.
fn read<'a, T: Deserialize<'a>>(
    document: &Spanned<DeTable<'a>>,
    text: &str,
) -> Result<T, toml::de::Error> {
    T::deserialize(toml::de::Deserializer::from(document.clone())).map_err(|mut error| {
        error.set_input(Some(text));
        error
    })
}

/// Rejects unknown fields. Serde cannot do it for an enum that is flattened into its struct. So
/// this compares the written fields with the parsed ones.
fn refuse_unknown<T: Serialize>(
    text: &str,
    location: FlawLocation,
    written: &Spanned<toml::Table>,
    understood: &T,
) -> Result<(), BadScenario> {
    let understood = toml::Table::try_from(understood).expect("it was parsed from a table");
    let is_unknown =
        |name: &&String| !understood.contains_key(*name) && !LEFT_OUT.contains(&name.as_str());
    match written.get_ref().keys().find(is_unknown) {
        None => Ok(()),
        Some(name) => {
            let line = line_at(text, written.span());
            Err(BadScenario::UnknownField { line, location, name: name.clone() })
        }
    }
}

fn line_at(text: &str, span: Range<usize>) -> usize {
    text.get(..span.start).map_or(1, |before| before.matches('\n').count() + 1)
}

fn line_of_field(text: &str, name: &str) -> Option<usize> {
    let sets = |line: &str| {
        line.match_indices(name)
            .any(|(at, _)| line[at + name.len()..].trim_start().starts_with('='))
    };
    text.lines().position(sets).map(|position| position + 1)
}

#[cfg(test)]
mod tests;
