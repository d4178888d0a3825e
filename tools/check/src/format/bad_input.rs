//! Errors in history files.

use crate::history::Misuse;
use std::fmt;
use std::sync::Arc;

/// An error in a history file, displayed as `file:line: reason`.
#[derive(Debug, thiserror::Error)]
pub struct BadInput {
    /// The name passed by the caller.
    pub file: Arc<str>,
    /// Starts at 1. 0 if the error does not concern one line.
    pub line: u32,
    #[source]
    pub reason: Reason,
}

impl fmt::Display for BadInput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => write!(f, "{}: {}", self.file, self.reason),
            line => write!(f, "{}:{line}: {}", self.file, self.reason),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum Reason {
    /// A token that is not allowed here.
    #[error("found {found}, expected {wanted}")]
    Unexpected {
        /// As written, truncated.
        found: String,
        wanted: &'static str,
    },
    /// The text ends inside a form.
    #[error("the text ends within {what} that begins on this line")]
    Unclosed { what: &'static str },
    /// The closing bracket of the list of operations is missing.
    #[error("the list of operations has no closing bracket")]
    UnclosedList,
    /// Values are nested too deeply.
    #[error("values are nested more than {} deep", super::MAX_DEPTH)]
    TooDeep,
    /// The text is not valid UTF-8.
    #[error("the text is not UTF-8")]
    NotUtf8,
    /// A required field is missing.
    #[error("the operation has no `{field}`: {hint}")]
    Missing { field: &'static str, hint: &'static str },
    /// A field has a value of the wrong kind.
    #[error("`{field}` is {found}, expected {wanted}")]
    WrongField {
        field: &'static str,
        /// As EDN, truncated.
        found: String,
        wanted: &'static str,
    },
    /// Events contradict each other.
    #[error(transparent)]
    Misuse(#[from] Misuse),
    /// An invocation after completions without invocations.
    #[error(
        "an invocation, but line {first} completes without one: give all operations invocations, or none"
    )]
    LateInvoke { first: u32 },
    /// A completion without a process, while not exactly one call without a process is open.
    #[error(
        "a completion without `process`, while {open} calls without `process` are open: name the process"
    )]
    Nameless {
        /// Number of open calls that it could belong to.
        open: usize,
    },
    /// Event indices decrease.
    #[error("index {index} follows index {before}: sort the events by index")]
    OutOfOrder {
        before: i64,
        /// The smaller index, on this line.
        index: i64,
    },
    /// Some operations have timestamps, others are ordered by line.
    #[error("operations with `start` stamps and events without them: their order is unknown")]
    MixedStamps,
    /// The end of a fault that has not begun.
    #[error("the end of fault {id}, which is not open")]
    NoSuchFault { id: i64 },
    #[error("the file is empty")]
    Empty,
    /// No known format starts like this.
    #[error("cannot detect the format; name it with --format: {}", super::Format::names())]
    Unrecognised,
    #[error("cannot be read: {0}")]
    Io(#[from] std::io::Error),
}

/// Why a form could not be read, with the position in the available bytes.
#[derive(Debug)]
pub enum ScanError {
    /// The bytes end inside the form: more are needed.
    Incomplete,
    /// The form is invalid, whatever follows.
    Bad {
        /// Index of the byte.
        at: usize,
        reason: Box<Reason>,
    },
}

impl ScanError {
    /// An error for a token that is not allowed at `at`.
    pub fn unexpected(bytes: &[u8], at: usize, wanted: &'static str) -> ScanError {
        ScanError::bad(
            at,
            Reason::Unexpected { found: excerpt(&bytes[at.min(bytes.len())..]), wanted },
        )
    }

    pub fn bad(at: usize, reason: Reason) -> ScanError {
        ScanError::Bad { at, reason: Box::new(reason) }
    }
}

/// The first word of a text, in quotes and truncated, for messages.
pub fn excerpt(bytes: &[u8]) -> String {
    const MOST: usize = 32;
    let head = &bytes[..bytes.len().min(4 * MOST)];
    let text = String::from_utf8_lossy(head);
    let first = text.chars().next();
    let Some(first) = first else { return "the end of the text".to_owned() };
    let ends = |c: char| c.is_whitespace() || "[](){},;".contains(c);
    let rest: String =
        text[first.len_utf8()..].chars().take_while(|c| !ends(*c)).take(MOST).collect();
    let word = if ends(first) { first.to_string() } else { format!("{first}{rest}") };
    format!("`{}`", word.escape_debug())
}
