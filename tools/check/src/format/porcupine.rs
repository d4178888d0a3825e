//! Reads the logs of porcupine's tests.
//!
//! They are Jepsen's log lines, `INFO jepsen.util - 3 :invoke :write 4`, with tabs or blanks
//! between the words. Lines without an operation are skipped. A compare-and-set fails only if the
//! value does not match, so it becomes a successful operation that returned `false`. A read that
//! timed out had no effect, so it becomes a failed one.
//!
//! (The logs of porcupine's key-value test are EDN with a `:key`, and are read as EDN.)
//!
//! Source: porcupine's test data, and the special cases in its tests.

use super::bad_input::{Reason, ScanError, excerpt};
use super::edn::Scanner;
use super::event::{Event, EventKind};
use super::keywords::Keywords;
use crate::history::{Outcome, Value};

/// The logger of the lines that contain operations.
pub const LOGGER: &str = "jepsen.util";

/// Reads one line. `None` if it contains no operation.
///
/// # Errors
/// If the operation is not in a known form.
pub fn event(text: &str, keywords: &mut Keywords, line: u32) -> Result<Option<Event>, Reason> {
    let Some((_, rest)) = text.split_once(LOGGER) else { return Ok(None) };
    let Some(rest) = rest.trim_start().strip_prefix('-') else { return Ok(None) };
    let (process, rest) = word(rest);
    let (kind, rest) = word(rest);
    let outcome = match kind {
        ":invoke" => None,
        ":ok" => Some(Outcome::Ok),
        ":fail" => Some(Outcome::Fail),
        ":info" => Some(Outcome::Info),
        _ => return Ok(None),
    };
    let (f, rest) = word(rest);
    let f = f.strip_prefix(':').filter(|f| !f.is_empty()).ok_or_else(|| Reason::Unexpected {
        found: excerpt(f.as_bytes()),
        wanted: "an operation such as :read",
    })?;
    let mut event = Event::new(EventKind::Invoke, line);
    event.process = Some(keywords.share(process.trim_start_matches(':')));
    event.f = keywords.share(f);
    event.value = value(rest.trim(), keywords)?;
    if process.starts_with(':') {
        event.what = EventKind::Nemesis;
        return Ok(Some(event));
    }
    if process.parse::<u64>().is_err() {
        return Err(Reason::Unexpected {
            found: excerpt(process.as_bytes()),
            wanted: "a process number",
        });
    }
    if let Some(outcome) = outcome {
        let is_mismatch = outcome == Outcome::Fail && f == "cas";
        event.what = EventKind::Return(if is_mismatch { Outcome::Ok } else { outcome });
        if is_mismatch {
            event.value = Value::Bool(false);
        }
    }
    Ok(Some(event))
}

/// Splits the text after its first word.
fn word(text: &str) -> (&str, &str) {
    let text = text.trim_start();
    text.split_at(text.find(char::is_whitespace).unwrap_or(text.len()))
}

/// The first EDN value. A message may follow it.
fn value(text: &str, keywords: &mut Keywords) -> Result<Value, Reason> {
    if text.is_empty() {
        return Ok(Value::Nil);
    }
    match Scanner::new(text.as_bytes(), true, keywords).value() {
        Ok(value) => Ok(value),
        Err(ScanError::Bad { reason, .. }) => Err(*reason),
        Err(ScanError::Incomplete) => Err(Reason::Unclosed { what: "a value" }),
    }
}
