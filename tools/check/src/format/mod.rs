//! Reads and writes histories.
//!
//! **Problem.** Each tool has its own format for histories. **Idea.** All of them are read as
//! events, from which a [`History`](crate::history::History) is built. The format is detected
//! from the beginning of the text.
//!
//! **Invariant:** any input results in a history or in a [`BadInput`] with the reason and the line
//! number; nothing is guessed. A file is read through a window, unless its events must be sorted.
//!
//! `docs/internals/history-formats.md` describes each format.

mod assembly;
mod bad_input;
mod detect;
mod edn;
mod entry;
mod event;
mod faults;
mod forms;
mod json;
mod keys;
mod keywords;
mod operations;
mod porcupine;
mod read;
mod source;
mod write;

pub use bad_input::{BadInput, Reason};
pub use detect::detect;
pub use keys::split_keys;
pub use read::{Loaded, read, read_as, read_from};
pub use write::{write_edn, write_jsonl};

use crate::history::Value;

use std::fmt;
use std::str::FromStr;

/// Maximum nesting depth of values.
pub const MAX_DEPTH: usize = 64;

/// Parses one EDN value.
pub fn value(text: &str) -> Option<Value> {
    let mut keywords = keywords::Keywords::default();
    let mut scanner = edn::Scanner::new(text.as_bytes(), true, &mut keywords);
    let value = scanner.value().ok()?;
    scanner.is_over().is_ok_and(|is_over| is_over).then_some(value)
}

/// A history format.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub enum Format {
    /// Jepsen's operations as EDN maps, in sequence or in one list. Also porcupine's key-value
    /// logs.
    Edn,
    /// Jepsen's operations as one JSON array, as elle-cli accepts it.
    Json,
    /// Quorate's own format: Jepsen's operations as JSON objects, one per line.
    JsonLines,
    /// Porcupine's operations as JSON.
    Operations,
    /// Jepsen's log lines, which porcupine uses in its tests.
    PorcupineLog,
}

pub const FORMATS: [Format; 5] =
    [Format::Edn, Format::Json, Format::JsonLines, Format::Operations, Format::PorcupineLog];

impl Format {
    /// The name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Format::Edn => "edn",
            Format::Json => "json",
            Format::JsonLines => "jsonl",
            Format::Operations => "porcupine-json",
            Format::PorcupineLog => "porcupine-log",
        }
    }

    fn names() -> String {
        FORMATS.map(Format::name).join(", ")
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// An unknown format name.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("there is no format named {given:?}; the formats are {}", Format::names())]
pub struct NoSuchFormat {
    pub given: String,
}

impl FromStr for Format {
    type Err = NoSuchFormat;

    fn from_str(given: &str) -> Result<Self, NoSuchFormat> {
        let format = FORMATS.into_iter().find(|format| format.name() == given);
        format.ok_or_else(|| NoSuchFormat { given: given.to_owned() })
    }
}
