//! Describes common kinds of violations in a single sentence.
//!
//! **Idea.** Reads, writes and compare-and-sets are recognized by their names and values, in any
//! model. The sentence contains only facts from the history, so it is true even if the result of
//! the checker is wrong.

use crate::explain::mops;
use crate::history::{History, Op, OpId, Outcome, Value};
use crate::verdict::Violation;

/// Violations with more operations are described only by their proofs, because this module compares
/// pairs.
const MAX_OPS: usize = 200;

/// Describes what is wrong with the operations of a violation.
pub fn sentence(history: &History, violation: &Violation) -> Option<String> {
    if violation.ops.len() > MAX_OPS {
        return None;
    }
    let reads = violation.ops.iter().filter(|id| read_value(history.op(**id)).is_some());
    let register = reads.copied().find_map(|read| {
        written_by_nobody(history, read).or_else(|| stale(history, violation, read))
    });
    register.or_else(|| lost_update(history, violation))
}

/// For example `process 3's read of 1 (lines 40, 41)`.
pub fn operation(history: &History, id: OpId) -> String {
    let op = history.op(id);
    let process = &history.processes[op.process.0 as usize];
    let key = if op.key.is_nil() { String::new() } else { format!(" on {}", op.key) };
    let value = match (&op.input, &op.output) {
        (Value::Nil, Value::Nil) if op.outcome == Outcome::Ok && read_value(op).is_some() => {
            " of nil".to_owned()
        }
        (Value::Nil, Value::Nil) => String::new(),
        (Value::Nil, output) => format!(" of {output}"),
        (Value::List(_), output @ Value::List(_)) if mops::txn(id, op).is_some() => {
            format!(" {output}")
        }
        (input, _) => format!(" of {input}"),
    };
    format!("process {process}'s {}{value}{key}{}", op.f, op.lines)
}

/// The value that a read returned or a compare-and-set found.
fn read_value(op: &Op) -> Option<&Value> {
    match &*op.f {
        _ if op.outcome != Outcome::Ok => None,
        "read" | "r" | "get" => Some(&op.output),
        "cas" | "compare-and-set" if op.output != Value::Bool(false) => {
            op.input.as_pair().map(|(old, _)| old)
        }
        _ => None,
    }
}

/// The value that a write or a compare-and-set wrote.
fn written_value(op: &Op) -> Option<&Value> {
    match &*op.f {
        "write" | "w" | "put" | "set" => Some(&op.input),
        "cas" | "compare-and-set" if op.output != Value::Bool(false) => {
            op.input.as_pair().map(|(_, new)| new)
        }
        _ => None,
    }
}

fn writers<'h>(
    history: &'h History,
    key: &'h Value,
    value: &'h Value,
) -> impl Iterator<Item = OpId> + 'h {
    let of_key = history.iter().filter(move |(_, op)| op.key == *key);
    of_key.filter(move |(_, op)| written_value(op) == Some(value)).map(|(id, _)| id)
}

/// For example `process 3 read 1 (lines 40, 41)`.
fn reading(history: &History, read: OpId) -> String {
    let op = history.op(read);
    let process = &history.processes[op.process.0 as usize];
    let key = if op.key.is_nil() { String::new() } else { format!(" from {}", op.key) };
    match read_value(op) {
        Some(found) if *found != op.output => {
            format!("process {process}'s {}{key}{} found {found}", op.f, op.lines)
        }
        _ => format!("process {process} read {}{key}{}", op.output, op.lines),
    }
}

fn written_by_nobody(history: &History, read: OpId) -> Option<String> {
    let op = history.op(read);
    let value =
        read_value(op).filter(|value| **value != history.initial && value.elements().is_none())?;
    // Without any write of this key, the model has different operation names.
    history.iter().find(|(_, other)| other.key == op.key && written_value(other).is_some())?;
    let reading = reading(history, read);
    let all: Vec<OpId> = writers(history, &op.key, value).collect();
    let Some(first) = all.first() else {
        return Some(format!("{reading}, a value that was never written."));
    };
    if all.iter().all(|id| history.op(*id).outcome == Outcome::Fail) {
        return Some(format!("{reading}, although {} had failed.", operation(history, *first)));
    }
    if all.iter().all(|id| history.precedes(read, *id)) {
        let write = operation(history, *first);
        return Some(format!(
            "{reading} and had returned before {write}, the first of that value, began."
        ));
    }
    None
}

/// The value had been overwritten when the read started.
fn stale(history: &History, violation: &Violation, read: OpId) -> Option<String> {
    let op = history.op(read);
    let value = read_value(op)?;
    // Operations that failed or started after the read cannot have written the value.
    let may_be_source = |id: &OpId| {
        history.op(*id).outcome != Outcome::Fail && *id != read && !history.precedes(read, *id)
    };
    let old: Vec<OpId> = writers(history, &op.key, value).filter(may_be_source).collect();

    let is_other = |id: &OpId| {
        let other = history.op(*id);
        other.key == op.key && *id != read
    };
    for later in violation.ops.iter().copied().filter(is_other) {
        let seen = written_value(history.op(later)).or_else(|| read_value(history.op(later)));
        let is_newer = seen.is_some_and(|seen| seen != value && *seen != history.initial)
            && history.op(later).outcome == Outcome::Ok
            && history.precedes(later, read)
            && old.iter().all(|old| *old != later && history.precedes(*old, later));
        if !is_newer {
            continue;
        }

        let reading = reading(history, read);
        let newer = operation(history, later);
        return Some(match &old[..] {
            [] if *value == history.initial => {
                format!("{reading} although {newer} had finished before that read began.")
            }
            // Nobody wrote the value, so the read is wrong for another reason.
            [] => continue,
            [only] => {
                let older = operation(history, *only);
                format!(
                    "{reading} although {newer} had finished before that read began, and {older} had finished \
                     before that one began."
                )
            }
            _ => format!(
                "{reading} although {newer} had finished before that read began, and all {} writes of {value} had \
                 finished before that one began.",
                old.len()
            ),
        });
    }
    None
}

/// Two operations that replaced the same version.
fn lost_update(history: &History, violation: &Violation) -> Option<String> {
    for (at, first) in violation.ops.iter().enumerate() {
        for second in &violation.ops[at + 1..] {
            if let Some((key, version)) = both_replaced(history.op(*first), history.op(*second)) {
                let key = if key.is_nil() { String::new() } else { format!(" of {key}") };
                let first = operation(history, *first);
                let second = operation(history, *second);
                return Some(format!(
                    "{first} and {second} both replaced the version {version}{key}, and neither saw the other."
                ));
            }
        }
    }
    None
}

/// The key and the version that two transactions both read and then wrote.
fn both_replaced<'h>(first: &'h Op, second: &'h Op) -> Option<(&'h Value, &'h Value)> {
    let id = OpId(0);
    if first.outcome != Outcome::Ok || second.outcome != Outcome::Ok {
        return None;
    }
    let first = mops::txn(id, first)?;
    let second = mops::txn(id, second)?;
    let replaced: Vec<_> =
        second.external_reads().filter(|(key, _)| second.writes_key(key)).collect();
    first.external_reads().find(|read| first.writes_key(read.0) && replaced.contains(read))
}
