//! Reads porcupine's operations as JSON: `{"ClientId": 1, "Input": …, "Call": 10, "Output": …,
//! "Return": 20}`.
//!
//! **Idea.** Porcupine defines the names of the timestamps and the client; each test defines its
//! own inputs and outputs. An input object contains the operation under one of a few names (`op`,
//! `f`, `type`, …), the key and the value; without a value, its remaining fields are the argument.
//! If an output object contains a value, that is the result. With an error or a field that marks it
//! as unknown, the outcome is unknown.

use super::bad_input::Reason;
use super::event::{Event, EventKind, Whole};
use super::keywords::Keywords;
use crate::history::{Outcome, Value};

/// Reads one operation.
///
/// # Errors
/// If it has no timestamps or no operation name.
pub fn event(operation: &Value, keywords: &mut Keywords, line: u32) -> Result<Event, Reason> {
    let start = operation.get("Call").and_then(Value::as_int);
    let hint = "porcupine's operations have ClientId, Input, Call, Output and Return";
    let start = start.ok_or(Reason::Missing { field: "Call", hint })?;
    let client = operation.get("ClientId").and_then(Value::as_int);
    let client = client.ok_or(Reason::Missing { field: "ClientId", hint })?;
    let input = operation.get("Input").ok_or(Reason::Missing { field: "Input", hint })?;
    let end = operation.get("Return").and_then(Value::as_int);
    let output = operation.get("Output").unwrap_or(&Value::Nil);
    let is_known = end.is_some() && !is_unknown(output);
    let outcome = if is_known { Outcome::Ok } else { Outcome::Info };
    let output = if is_known { result(output) } else { Value::Nil };
    let mut event = Event::new(
        EventKind::Whole(Box::new(Whole {
            outcome,
            output,
            start: Some(start),
            end: end.filter(|_| is_known),
        })),
        line,
    );
    event.process = Some(keywords.number(client));
    let f = named(input, &["f", "op", "type", "operation", "kind"]).and_then(Value::as_word);
    let hint = "specify the operation in `op`, as a word";
    let f = f.ok_or(Reason::Missing { field: "Input.op", hint })?;
    event.f = keywords.share(&f.trim_start_matches(':').to_ascii_lowercase());
    event.key = named(input, &["key", "k"]).cloned().unwrap_or_default();
    event.value = argument(input);
    Ok(event)
}

/// The value under one of these names, in any case.
fn named<'a>(object: &'a Value, names: &[&str]) -> Option<&'a Value> {
    let Value::Map(pairs) = object else { return None };
    let mut pairs = pairs.iter();
    pairs.find(|(key, _)| is_named(key, names)).map(|(_, value)| value)
}

fn is_named(key: &Value, names: &[&str]) -> bool {
    key.as_word().is_some_and(|key| names.iter().any(|name| key.eq_ignore_ascii_case(name)))
}

/// The value of an input. Without one, all fields except the operation and the key.
fn argument(input: &Value) -> Value {
    if let Some(value) = named(input, &["value", "v", "val", "arg"]) {
        return value.clone();
    }
    let Value::Map(pairs) = input else { return Value::Nil };
    let is_taken = |key| is_named(key, &["f", "op", "type", "operation", "kind", "key", "k"]);
    let left: Vec<(Value, Value)> =
        pairs.iter().filter(|(key, _)| !is_taken(key)).cloned().collect();
    if left.is_empty() { Value::Nil } else { Value::map(left) }
}

fn result(output: &Value) -> Value {
    named(output, &["value", "v", "val", "result"]).unwrap_or(output).clone()
}

fn is_unknown(output: &Value) -> bool {
    let marks = ["unknown", "timeout", "error", "err"];
    let Value::Map(pairs) = output else { return false };
    let is_empty = |value: &Value| {
        value.is_nil() || *value == Value::Bool(false) || value.as_word().is_some_and(str::is_empty)
    };
    pairs.iter().any(|(key, value)| is_named(key, &marks) && !is_empty(value))
}
