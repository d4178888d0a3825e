//! Checks a set that supports adding elements and reading all of them.
//!
//! **Levels.** [`Level::Invariant`]: the last read contains every element whose `add` was
//! acknowledged before the read's call; others are `lost`. Each read contains only elements with an
//! `add` that was called before the read returned and did not fail; others are `unexpected`. The
//! last read is the successful one that was called last. Without a read, the verdict is unknown.
//! [`Level::Linearizable`]: violated by an unexpected element, or if any read lacks an element that
//! was acknowledged before its call (`stale read`). Otherwise unknown, because two reads may
//! contradict each other.
//!
//! **Memory.** Two sets of [`Elements`], the open adds, and the elements acknowledged since the
//! call of the oldest open read.

use super::elements::{Elements, VALUE_BYTES};
use super::steps::{Called, Ended, Open, Step};
use super::{Check, Stop, direct_violation, progress, violated};
use crate::history::{OpId, Order, Outcome, Value};
use crate::level::Level;
use crate::limits::{Budget, Held};
use crate::verdict::{Cause, Report, Unknown, Verdict, Violation, Witness};
use rustc_hash::FxHashMap;
use std::collections::VecDeque;

const KNOWN: &str = "add and read";
/// Maximum number of missing or unexpected elements in a message.
const NAMED: usize = 10;

/// Checks one set for lost and unexpected elements, and for stale reads.
pub struct SetCheck<'b, 'a> {
    acknowledged: Elements<'b, 'a>,
    /// Elements whose add has an unknown outcome.
    doubtful: Elements<'b, 'a>,
    /// Elements with open adds.
    open: FxHashMap<Value, OpenAdds>,
    /// Open reads by id, with the number of adds acknowledged before their call.
    reads: Open<u64>,
    acknowledged_count: u64,
    /// The latest acknowledged elements with their numbers, as far back as an open read needs them.
    recent: VecDeque<(u64, Value)>,
    held: Held<'b, 'a>,
    op_count: u64,
    read_count: u64,
    unexpected: Option<Violation>,
    stale: Option<Violation>,
    /// The last read in call order, and its violation if elements are lost.
    last: Option<(OpId, Option<Violation>)>,
}

#[derive(Debug, Default)]
struct OpenAdds {
    ids: Vec<OpId>,
    /// A read that contains the element although only open adds explain it, and those of them that
    /// have not failed so far.
    seen: Option<(Seen, Vec<OpId>)>,
}

#[derive(Clone, Copy, Debug)]
struct Seen {
    read: OpId,
    line: u32,
}

impl<'b, 'a> SetCheck<'b, 'a> {
    /// Starts with an empty set.
    ///
    /// # Errors
    /// If the budget allows no memory.
    pub fn new(budget: &'b Budget<'a>) -> Result<Self, Stop> {
        Ok(SetCheck {
            acknowledged: Elements::new(budget),
            doubtful: Elements::new(budget),
            open: FxHashMap::default(),
            reads: Open::new(),
            acknowledged_count: 0,
            recent: VecDeque::new(),
            held: budget.hold(0)?,
            op_count: 0,
            read_count: 0,
            unexpected: None,
            stale: None,
            last: None,
        })
    }

    fn call(&mut self, called: &Called) -> Result<(), Stop> {
        self.op_count += 1;
        match &*called.f {
            "add" => {
                self.held.grow(VALUE_BYTES)?;
                self.open.entry(called.input.clone()).or_default().ids.push(called.id);
            }
            "read" => {
                self.reads.push(called.id, self.acknowledged_count);
            }
            _ => return Err(Stop::unsupported(called, &called.input, KNOWN)),
        }
        Ok(())
    }

    fn end_add(&mut self, called: &Called, outcome: Outcome) -> Result<(), Stop> {
        let element = &called.input;
        match outcome {
            Outcome::Ok => {
                let is_first = self.acknowledged.insert(element)?;
                self.acknowledged_count += 1;
                if is_first && self.reads.iter().next().is_some() {
                    self.held.grow(VALUE_BYTES)?;
                    self.recent.push_back((self.acknowledged_count, element.clone()));
                }
            }
            Outcome::Info => {
                self.doubtful.insert(element)?;
            }
            Outcome::Fail => {}
        }
        let Some(adds) = self.open.get_mut(element) else { return Ok(()) };
        adds.ids.retain(|id| *id != called.id);
        match (&mut adds.seen, outcome) {
            (Some((seen, left)), Outcome::Fail) => {
                left.retain(|id| *id != called.id);
                if left.is_empty() && self.unexpected.is_none() {
                    let reason = format!(
                        "the read on line {} has {element}, whose add on line {} failed",
                        seen.line, called.line
                    );
                    self.unexpected = Some(direct_violation(
                        "unexpected element",
                        vec![seen.read, called.id],
                        reason,
                    ));
                }
            }
            (seen @ Some(_), _) => {
                // The add succeeded or has an unknown outcome, so it explains the read.
                *seen = seen.take().filter(|(_, left)| !left.contains(&called.id));
            }
            (None, _) => {}
        }
        self.held.shrink(VALUE_BYTES);
        if adds.ids.is_empty() {
            self.open.remove(element);
        }
        Ok(())
    }

    fn end_read(&mut self, ended: &Ended<'_>) -> Result<(), Stop> {
        let called = ended.called;
        let Some(before) = self.reads.remove(called.id) else { return Ok(()) };
        if ended.outcome == Outcome::Ok {
            let elements = match ended.output {
                Value::Nil => &[],
                output => {
                    output.elements().ok_or_else(|| Stop::unsupported(called, output, KNOWN))?
                }
            };
            let mut elements: Vec<&Value> = elements.iter().collect();
            elements.sort_unstable();
            self.read_count += 1;
            self.explain(called, &elements);
            self.find_lost(called, before, &elements);
        }
        let needed = self.reads.iter().next().map_or(u64::MAX, |(_, before)| *before);
        while self.recent.front().is_some_and(|(number, _)| *number <= needed) {
            self.recent.pop_front();
            self.held.shrink(VALUE_BYTES);
        }
        Ok(())
    }

    /// Checks that each element was added.
    fn explain(&mut self, called: &Called, elements: &[&Value]) {
        let mut unexpected: Vec<&Value> = Vec::new();
        for element in elements {
            if self.acknowledged.contains(element) || self.doubtful.contains(element) {
                continue;
            }
            match self.open.get_mut(*element) {
                Some(adds) if adds.seen.is_none() => {
                    adds.seen =
                        Some((Seen { read: called.id, line: called.line }, adds.ids.clone()));
                }
                Some(_) => {}
                None => unexpected.push(element),
            }
        }
        if !unexpected.is_empty() && self.unexpected.is_none() {
            let reason = format!(
                "the read on line {} has {}, which was never added",
                called.line,
                named(&unexpected)
            );
            self.unexpected = Some(direct_violation("unexpected element", vec![called.id], reason));
        }
    }

    /// Checks that all elements acknowledged before the call are present.
    fn find_lost(&mut self, called: &Called, before: u64, elements: &[&Value]) {
        let during =
            self.recent.iter().filter(|(number, _)| *number > before).map(|(_, element)| element);
        let mut excused: Vec<&Value> = elements.to_vec();
        excused.extend(during);
        excused.sort_unstable();
        let missing = self.acknowledged.missing_from(&excused, NAMED);
        let violation = (!missing.is_empty()).then(|| {
            let missing: Vec<&Value> = missing.iter().collect();
            let reason = format!(
                "the read on line {} lacks {}, whose add was acknowledged before it",
                called.line,
                named(&missing)
            );
            direct_violation("lost element", vec![called.id], reason)
        });
        if self.stale.is_none() {
            self.stale =
                violation.clone().map(|violation| Violation { anomaly: "stale read", ..violation });
        }
        if self.last.as_ref().is_none_or(|(id, _)| *id < called.id) {
            self.last = Some((called.id, violation));
        }
    }
}

fn named(values: &[&Value]) -> String {
    let shown: Vec<String> = values.iter().take(NAMED).map(ToString::to_string).collect();
    let more = if values.len() >= NAMED { " …" } else { "" };
    format!("{}{more}", shown.join(", "))
}

impl Check for SetCheck<'_, '_> {
    fn step(&mut self, step: &Step<'_>) -> Result<(), Stop> {
        match step {
            Step::Call(_, Order::Sessions) => Err(Stop::NoRealTime),
            Step::Call(called, Order::RealTime) => self.call(called),
            Step::End(ended) if &*ended.called.f == "add" => {
                self.end_add(ended.called, ended.outcome)
            }
            Step::End(ended) => self.end_read(ended),
        }
    }

    fn finish(self, stopped: Option<&Stop>) -> Report {
        let mut findings = Vec::new();
        let mut judge = |level, violation: Option<Violation>, otherwise: Verdict| match violation {
            Some(violation) => {
                let (verdict, finding) = violated(level, violation);
                findings.push(finding);
                (level, verdict)
            }
            None => {
                (level, stopped.map_or(otherwise, |stop| stop.verdict(progress(self.op_count))))
            }
        };
        let undecided = |progress: &str| {
            Verdict::Unknown(Unknown { cause: Cause::NoMethod, progress: progress.to_owned() })
        };
        // Elements missing in the last read are lost only if there is no later read.
        let lost =
            self.last.as_ref().filter(|_| stopped.is_none()).and_then(|(_, lost)| lost.clone());
        let whole = match self.last {
            Some(_) => Verdict::Holds(Witness::Argument(
                "each read has what was acknowledged and only what was added",
            )),
            None => undecided("no read succeeded"),
        };
        let early = self.unexpected.clone().or(self.stale);
        let levels = vec![
            judge(
                Level::Linearizable,
                early,
                undecided("with streaming, reads are not compared with each other"),
            ),
            judge(Level::Invariant, self.unexpected.or(lost), whole),
        ];
        let statistics = vec![
            ("acknowledged".to_owned(), self.acknowledged.count().to_string()),
            ("unknown outcome".to_owned(), self.doubtful.count().to_string()),
            ("reads".to_owned(), self.read_count.to_string()),
        ];
        Report { model: "set", levels, findings, statistics }
    }
}
