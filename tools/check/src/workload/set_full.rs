//! Checks that added elements stay in a set.
//!
//! | operation | input | output |
//! |---|---|---|
//! | `add` | an element | |
//! | `read` | | all elements, as a set or a list; nil if there are none |
//!
//! An element is **known** as soon as its addition or a read that contains it has returned. It is
//! **lost** if a read does not contain it that was called after the element was known and after all
//! reads that contain it had returned. It is **stable** if some read contains it and it is not
//! lost. It is **stale** if it is stable but missing in a read that was called after the element
//! was known. Otherwise it was **never read**. Lists with duplicate elements, and elements that
//! were never added, also violate the invariant.
//!
//! Latencies are the times from when an element was known until it was last missing, or last
//! present if it is lost. They are in nanoseconds if the history has clock times, otherwise in
//! ranks.
//!
//! Source: Jepsen's `set-full`. Jepsen compares reads only by their calls, so the later call
//! decides if two reads are concurrent. It does not report elements that were never added.

use super::findings::{Findings, conclude, unknown_function, wrong_value};
use super::{Stop, Workload};
use crate::history::{History, Op, OpId, Order, Outcome, Point, Value};
use crate::limits::Budget;
use crate::model::{BadOperation, Interner};
use crate::verdict::{Cause, Report};

const KIND: Workload = Workload::SetFull;

/// Options of the check.
#[derive(Clone, Copy, Debug, Default)]
pub struct SetFull {
    /// Whether stale elements violate the invariant.
    pub linearizable: bool,
}

#[derive(Clone, Default)]
struct Element {
    /// The first addition, in call order, that may have happened.
    added: Option<OpId>,
    failed: Option<OpId>,
    /// When it became known, and by which operation.
    known: Option<(Point, OpId)>,
    /// The latest return of a read that contains it, and the read.
    last_there: Option<(Point, OpId)>,
    /// The latest call of a read that does not contain it although it was known, and the read.
    last_missing: Option<(Point, OpId)>,
}

impl Element {
    fn is_lost(&self) -> bool {
        self.last_missing
            .is_some_and(|(called, _)| self.last_there.is_none_or(|(there, _)| there < called))
    }

    fn is_stable(&self) -> bool {
        self.last_there.is_some() && !self.is_lost()
    }

    fn is_known_by(&mut self, at: Point, by: OpId) {
        if self.known.is_none_or(|(known, _)| at < known) {
            self.known = Some((at, by));
        }
    }
}

struct Read {
    id: OpId,
    called: Point,
    /// Numbers of the elements.
    elements: Box<[u32]>,
}

struct Parsed {
    names: Interner,
    elements: Vec<Element>,
    reads: Vec<Read>,
    attempts: u64,
}

impl SetFull {
    /// Checks a history.
    ///
    /// # Errors
    /// If it contains an unsupported operation.
    pub fn check(&self, history: &History, budget: &Budget<'_>) -> Result<Report, BadOperation> {
        conclude(KIND, self.judge(history, budget))
    }

    fn judge(&self, history: &History, budget: &Budget<'_>) -> Result<Report, Stop> {
        let mut findings = Findings::new(KIND);
        let mut held = budget.hold(history.ops.len() as u64 * 120)?;
        let mut parsed = parse(history, budget)?;
        held.grow(parsed.reads.iter().map(|read| 4 * read.elements.len() as u64).sum())?;
        findings.statistic("attempted", &parsed.attempts);
        report_impossible(history, &parsed, budget, &mut findings)?;
        if history.order == Order::Sessions {
            findings.doubt(Cause::NoRealTime, "");
            return Ok(findings.report(""));
        }
        find_missing(&mut parsed, budget)?;
        self.report_elements(history, &parsed, &mut findings);
        Ok(findings.report("each element that was known is in all later reads"))
    }

    fn report_elements(&self, history: &History, parsed: &Parsed, findings: &mut Findings) {
        let added =
            || parsed.elements.iter().enumerate().filter(|(_, element)| element.added.is_some());
        let mut stable = 0u64;
        let mut lost = 0u64;
        let mut stale = 0u64;
        let mut never = 0u64;
        let mut stable_after = Vec::new();
        let mut lost_after = Vec::new();

        for (at, element) in added() {
            let describe = |id| history.describe(id);
            let value = parsed.names.value(at as u32);
            let latency = |until: Option<(Point, OpId)>| latency(history, element, until);
            match (element.is_lost(), element.is_stable(), element.known, element.last_missing) {
                (true, _, Some((_, known)), Some((_, missing))) => {
                    lost += 1;
                    lost_after.push(latency(element.last_there));
                    let mut ops = vec![known, missing];
                    ops.extend(element.added);
                    findings.violation("lost element", &ops, || {
                        format!(
                            "{value} was there ({}) and is missing: {}",
                            describe(known),
                            describe(missing)
                        )
                    });
                }
                (_, true, Some((_, known)), missing) => {
                    stable += 1;
                    stale += u64::from(missing.is_some());
                    stable_after.push(latency(missing));
                    if let Some((_, missing)) = missing.filter(|_| self.linearizable) {
                        let ops: Vec<OpId> =
                            [known, missing].into_iter().chain(element.added).collect();
                        findings.violation("stale read", &ops, || {
                            format!(
                                "{value} was there ({}) and was not seen: {}",
                                describe(known),
                                describe(missing)
                            )
                        });
                    }
                }
                _ => never += 1,
            }
        }

        if stable == 0 {
            findings.doubt(Cause::NoMethod, "no element that was added was read");
        }

        findings.statistic("reads", &parsed.reads.len());
        findings.statistic("stable", &stable);
        findings.statistic("lost", &lost);
        findings.statistic("never read", &never);
        findings.statistic("stale", &stale);

        let unit = if history.ops.iter().any(|op| op.time.is_some()) { "ns" } else { "ranks" };
        for (name, mut latencies) in [("stable after", stable_after), ("lost after", lost_after)] {
            if !latencies.is_empty() {
                latencies.sort_unstable();
                findings.statistic(&format!("{name} ({unit})"), &quantiles(&latencies));
            }
        }
    }
}

/// In thousandths.
const QUANTILES: [(usize, &str); 5] =
    [(0, "0"), (500, "0.5"), (950, "0.95"), (990, "0.99"), (1000, "1")];

fn quantiles(ascending: &[i64]) -> String {
    let at =
        |quantile: usize| ascending[(ascending.len() * quantile / 1000).min(ascending.len() - 1)];
    QUANTILES.map(|(quantile, name)| format!("{name}: {}", at(quantile))).join(", ")
}

/// Time from when an element was known until this read was called; 0 if there is none.
fn latency(history: &History, element: &Element, until: Option<(Point, OpId)>) -> i64 {
    let (Some((known_at, known)), Some((_, until))) = (element.known, until) else { return 0 };
    let until = history.op(until);
    let reading = |op: &Op| op.time.map(|(called, returned)| (called, returned.unwrap_or(called)));
    let waited = match (reading(history.op(known)), reading(until)) {
        (Some((_, known)), Some((called, _))) => called.saturating_sub(known),
        _ => i64::from(until.call.0) - i64::from(known_at.0),
    };
    waited.max(0)
}

/// Reports problems that do not depend on time: duplicate elements, and elements that were never
/// added.
fn report_impossible(
    history: &History,
    parsed: &Parsed,
    budget: &Budget<'_>,
    findings: &mut Findings,
) -> Result<(), Stop> {
    let mut duplicated = 0u64;
    let mut unexpected = 0u64;
    let mut seen = vec![false; parsed.elements.len()];
    let mut seen_by: Vec<Option<OpId>> = vec![None; parsed.elements.len()];
    for read in &parsed.reads {
        budget.step(read.elements.len() as u64)?;
        for number in &read.elements {
            let at = *number as usize;
            let value = parsed.names.value(*number);
            let element = &parsed.elements[at];
            if seen_by[at] == Some(read.id) {
                duplicated += 1;
                let reason = || format!("{value} is there twice: {}", history.describe(read.id));
                findings.violation("duplicate element", &[read.id], reason);
            }
            seen_by[at] = Some(read.id);
            if element.added.is_none() && !std::mem::replace(&mut seen[at], true) {
                unexpected += 1;
                let ops: Vec<OpId> = element.failed.into_iter().chain([read.id]).collect();
                let why = if element.failed.is_some() {
                    "its addition had failed"
                } else {
                    "it was never added"
                };
                let reason =
                    || format!("{value} is there, but {why}: {}", history.describe(read.id));
                findings.violation("unexpected element", &ops, reason);
            }
        }
    }
    findings.statistic("duplicated", &duplicated);
    findings.statistic("unexpected", &unexpected);
    Ok(())
}

fn parse(history: &History, budget: &Budget<'_>) -> Result<Parsed, Stop> {
    let names = Interner::default();
    let elements = Vec::new();
    let mut parsed = Parsed { names, elements, reads: Vec::new(), attempts: 0 };

    for (id, op) in history.iter() {
        budget.step(1)?;
        match &*op.f {
            "add" | "insert" => {
                parsed.attempts += 1;
                let element = element(&mut parsed, &op.input).1;
                if op.outcome == Outcome::Fail {
                    element.failed = Some(id);
                    continue;
                }
                element.added.get_or_insert(id);
                if op.outcome == Outcome::Ok {
                    element.is_known_by(op.ret, id);
                }
            }
            "read" | "read-all" | "members" if op.outcome == Outcome::Ok => {
                let given: &[Value] = match &op.output {
                    Value::Nil => &[],
                    output => output.elements().ok_or_else(|| {
                        wrong_value(KIND, id, op, "a set or a list as its result", output)
                    })?,
                };
                budget.step(given.len() as u64)?;

                let mut elements = Vec::with_capacity(given.len());
                for value in given {
                    let (number, element) = element(&mut parsed, value);
                    element.is_known_by(op.ret, id);
                    if element.last_there.is_none_or(|(there, _)| there < op.ret) {
                        element.last_there = Some((op.ret, id));
                    }
                    elements.push(number);
                }
                parsed.reads.push(Read { id, called: op.call, elements: elements.into() });
            }
            "read" | "read-all" | "members" => {}
            _ => return Err(unknown_function(KIND, id, op, "add and read").into()),
        }
    }
    Ok(parsed)
}

fn element<'a>(parsed: &'a mut Parsed, value: &Value) -> (u32, &'a mut Element) {
    let number = parsed.names.id(value);
    if number as usize == parsed.elements.len() {
        parsed.elements.push(Element::default());
    }
    (number, &mut parsed.elements[number as usize])
}

/// Finds the last read that lacks each element, going backwards. An element stays open until such a
/// read is found, so all later reads contain it. The work for each read is therefore limited by its
/// size and the number of elements that it closes.
fn find_missing(parsed: &mut Parsed, budget: &Budget<'_>) -> Result<(), Stop> {
    let Parsed { elements, reads, .. } = parsed;
    let mut open: Vec<u32> = (0..elements.len() as u32).collect();
    let mut has: Vec<u32> = vec![u32::MAX; elements.len()];
    for (at, read) in reads.iter().enumerate().rev() {
        budget.step(1 + (read.elements.len() + open.len()) as u64)?;
        for number in &read.elements {
            has[*number as usize] = at as u32;
        }
        open.retain(|number| {
            let element = &mut elements[*number as usize];
            if element.known.is_none_or(|(known, _)| known >= read.called) {
                return false;
            }
            if has[*number as usize] != at as u32 {
                element.last_missing = Some((read.called, read.id));
                return false;
            }
            true
        });
    }
    Ok(())
}
