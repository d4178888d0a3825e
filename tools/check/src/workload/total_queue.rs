//! Checks that each enqueued value is dequeued.
//!
//! | operation | input | output |
//! |---|---|---|
//! | `enqueue` (`enq`, `add`, `push`) | a value | |
//! | `dequeue` (`deq`, `poll`, `pop`) | | the value; nil if the queue was empty |
//! | `drain` | | a list of values: it dequeued until the queue was empty |
//!
//! The order of values does not matter. Duplicates are counted, but are not a violation. A value
//! that was never enqueued is **unexpected**. A value is **lost** if its enqueue was acknowledged,
//! it was never dequeued, and the queue was found empty later.
//!
//! Source: Jepsen's `total-queue`. Jepsen considers every value lost that was not dequeued. Here
//! the verdict is unknown if the queue was never found empty afterwards, or if a dequeue with
//! unknown outcome may have removed the value. Jepsen also accepts values whose enqueue failed.

use super::findings::{Findings, conclude, unknown_function, wrong_value};
use super::{Stop, Workload};
use crate::history::{History, Op, OpId, Outcome, Value};
use crate::limits::Budget;
use crate::model::BadOperation;
use crate::verdict::{Cause, Report};
use rustc_hash::FxHashMap;

const KIND: Workload = Workload::TotalQueue;

/// All operations on one value.
#[derive(Default)]
struct Traced<'a> {
    value: Option<&'a Value>,
    /// Successful enqueues.
    put: Vec<OpId>,
    /// Number of enqueues with unknown outcome.
    perhaps_put: u64,
    failed: Option<OpId>,
    /// The operations that dequeued it, with repetitions.
    taken: Vec<OpId>,
}

struct Parsed<'a> {
    /// In the order of their first occurrence.
    values: Vec<Traced<'a>>,
    /// The last operation that found the queue empty.
    last_empty: Option<OpId>,
    /// Number of dequeues with unknown outcome; `None` if they may have removed any number of
    /// values.
    in_doubt: Option<u64>,
    attempts: u64,
}

pub(super) fn check(history: &History, budget: &Budget<'_>) -> Result<Report, BadOperation> {
    conclude(KIND, judge(history, budget))
}

fn judge(history: &History, budget: &Budget<'_>) -> Result<Report, Stop> {
    let mut findings = Findings::new(KIND);
    let _held = budget.hold(history.ops.len() as u64 * 120)?;
    let parsed = parse(history, budget)?;
    let mut duplicated = 0;
    let mut recovered = 0;
    let mut unexpected = 0;
    let mut left = 0u64;
    let mut acknowledged = 0;
    let mut taken = 0;
    let mut missing = 0;
    let mut lost = Vec::new();
    for value in &parsed.values {
        budget.step(1)?;
        let put = value.put.len() as u64;
        let out = value.taken.len() as u64;
        acknowledged += put;
        taken += out;
        if put + value.perhaps_put == 0 {
            unexpected += out;
            report_unexpected(history, value, &mut findings);
            continue;
        }
        duplicated += out.saturating_sub(put + value.perhaps_put);
        recovered += out.min(put + value.perhaps_put).saturating_sub(put);
        // All dequeued values may have been enqueued before the queue was empty.
        let before =
            |empty| value.put.iter().copied().filter(move |id| history.precedes(*id, empty));
        let before: Vec<OpId> = parsed.last_empty.into_iter().flat_map(before).collect();
        let surely = (before.len() as u64).saturating_sub(out);
        left += put.saturating_sub(out) - surely;
        if surely > 0 {
            missing += surely;
            lost.push((surely, before));
        }
    }
    match (parsed.last_empty, parsed.in_doubt) {
        (Some(empty), Some(in_doubt)) if missing > in_doubt => {
            report_all_lost(history, lost, empty, in_doubt, &mut findings);
        }
        _ if missing > 0 => findings.doubt(
            Cause::NoMethod,
            format!(
                "{missing} values were not dequeued, but dequeues with an unknown outcome may have taken them"
            ),
        ),
        _ => {}
    }
    if left > 0 {
        let what = format!(
            "{left} values were not dequeued, but the queue was never found empty after they were enqueued"
        );
        findings.doubt(Cause::NoMethod, what);
    }
    if taken == 0 && missing == 0 {
        findings.doubt(Cause::NoMethod, "nothing was dequeued");
    }
    findings.statistic("enqueues attempted", &parsed.attempts);
    findings.statistic("enqueues acknowledged", &acknowledged);
    findings.statistic("dequeued", &taken);
    findings.statistic("lost", &missing);
    findings.statistic("not dequeued", &left);
    findings.statistic("unexpected", &unexpected);
    findings.statistic("duplicated", &duplicated);
    findings.statistic("recovered", &recovered);
    Ok(findings.report("exactly the enqueued values were dequeued"))
}

/// Reports the lost values in groups, each larger than the `in_doubt` dequeues can explain.
fn report_all_lost(
    history: &History,
    lost: Vec<(u64, Vec<OpId>)>,
    empty: OpId,
    in_doubt: u64,
    findings: &mut Findings,
) {
    let mut count = 0;
    let mut ops = Vec::new();
    for (surely, before) in lost {
        count += surely;
        ops.extend(before);
        if count > in_doubt {
            report_lost(history, &ops, empty, in_doubt, findings);
            count = 0;
            ops = Vec::new();
        }
    }
}

fn report_unexpected(history: &History, value: &Traced<'_>, findings: &mut Findings) {
    let Some(first) = value.taken.first() else { return };
    let ops: Vec<OpId> = value.failed.into_iter().chain([*first]).collect();
    let why = match value.failed {
        Some(failed) => format!("its enqueue had failed: {}", history.describe(failed)),
        None => "it was never enqueued".to_owned(),
    };
    let shown = value.value.map_or(String::new(), Value::to_string);
    findings.violation("unexpected value", &ops, || {
        format!("{shown} was dequeued, but {why}; {}", history.describe(*first))
    });
}

fn report_lost(
    history: &History,
    lost: &[OpId],
    empty: OpId,
    in_doubt: u64,
    findings: &mut Findings,
) {
    let ops: Vec<OpId> = lost.iter().copied().chain([empty]).collect();
    findings.violation("lost value", &ops, || {
        let shown: Vec<String> = lost.iter().map(|id| history.describe(*id)).collect();
        let doubt = if in_doubt == 0 {
            String::new()
        } else {
            format!(" (dequeues with an unknown outcome may have taken {in_doubt})")
        };
        let shown = shown.join("; ");
        let empty = history.describe(empty);
        format!("was enqueued more often than dequeued: {shown}{doubt}; later the queue was empty: {empty}")
    });
}

fn parse<'a>(history: &'a History, budget: &Budget<'_>) -> Result<Parsed<'a>, Stop> {
    let mut numbers: FxHashMap<&Value, usize> = FxHashMap::default();
    let mut parsed =
        Parsed { values: Vec::new(), last_empty: None, in_doubt: Some(0), attempts: 0 };
    for (id, op) in history.iter() {
        budget.step(1)?;
        let f = &*op.f;
        if matches!(f, "enqueue" | "enq" | "add" | "push") {
            parsed.attempts += 1;
            let value = entry(&mut numbers, &mut parsed.values, &op.input);
            match op.outcome {
                Outcome::Ok => value.put.push(id),
                Outcome::Info => value.perhaps_put += 1,
                Outcome::Fail => value.failed = Some(id),
            }
            continue;
        }
        let is_drain = f == "drain";
        if !is_drain && !matches!(f, "dequeue" | "deq" | "poll" | "pop") {
            return Err(unknown_function(KIND, id, op, "enqueue, dequeue and drain").into());
        }
        match op.outcome {
            Outcome::Fail => {}
            // A drain may have removed all values.
            Outcome::Info => {
                parsed.in_doubt = parsed.in_doubt.filter(|_| !is_drain).map(|count| count + 1)
            }
            Outcome::Ok => {
                let taken = taken(id, op, is_drain)?;
                budget.step(taken.len() as u64)?;
                for value in taken {
                    entry(&mut numbers, &mut parsed.values, value).taken.push(id);
                }
                if is_drain || taken.is_empty() {
                    parsed.last_empty = Some(id);
                }
            }
        }
    }
    Ok(parsed)
}

fn entry<'v, 'a>(
    numbers: &mut FxHashMap<&'a Value, usize>,
    values: &'v mut Vec<Traced<'a>>,
    value: &'a Value,
) -> &'v mut Traced<'a> {
    let at = *numbers.entry(value).or_insert(values.len());
    if at == values.len() {
        values.push(Traced { value: Some(value), ..Traced::default() });
    }
    &mut values[at]
}

/// The values that an operation dequeued.
fn taken(id: OpId, op: &Op, is_drain: bool) -> Result<&[Value], BadOperation> {
    match &op.output {
        Value::Nil => Ok(&[]),
        Value::List(values) if is_drain => Ok(values),
        given if is_drain => {
            Err(wrong_value(KIND, id, op, "a list of values as its result", given))
        }
        value => Ok(std::slice::from_ref(value)),
    }
}
