//! Checks the four session guarantees for registers whose written values are numbers, each written
//! once per key.
//!
//! **Idea.** If the numbers that each session reads from a key never decrease, the order of the
//! numbers explains all results, even if the system used another order. So one number per session
//! and key is enough to prove a guarantee. A decrease is a violation if no order can explain it, or
//! if the caller guarantees that versions grow with their numbers. Otherwise the verdict is
//! unknown.
//!
//! | guarantee | holds if | violated by | also violated if versions grow, by |
//! |---|---|---|---|
//! | monotonic reads | no session reads a smaller number of a key than before | nil after a value; a value that returns after another one (of the last [`RECENT`]) | a smaller number than before |
//! | read your writes | no session reads a smaller number than it wrote | nil after its own write | a smaller number than its own write |
//! | monotonic writes | the numbers of each key grow in call order | | a smaller number written than before |
//! | writes follow reads | the same, and nothing is read before it is written | | a smaller number written than the session has read |
//!
//! A value that was never written violates all guarantees. Failed writes do not count; those with
//! unknown outcome do. If the check ends before the end of the history, the verdict is unknown,
//! because a later write could explain a read.
//!
//! **Memory.** [`SEEN_BYTES`] for each session and key that it used, until an operation of the
//! session has an unknown outcome; [`KEY_BYTES`] and the runs of [`Elements`] for each key.
//!
//! Source: Terry et al. 1994, in the existential form of [`crate::level`].

use super::elements::Elements;
use super::steps::{Called, Ended, Step};
use super::{Check, Stop, direct_violation, progress, violated};
use crate::history::{OpId, Outcome, Value};
use crate::level::Level;
use crate::limits::{Budget, Held};
use crate::verdict::{Cause, Report, Unknown, Verdict, Violation, Witness};
use rustc_hash::FxHashMap;
use std::collections::VecDeque;

const KNOWN: &str = "read, and write of numbers, each once to its key";
/// Number of values of a key that a session remembers having read.
pub const RECENT: usize = 4;
/// Memory for a session and key.
pub const SEEN_BYTES: u64 = 320;
pub const KEY_BYTES: u64 = 320;

/// The caller's knowledge about the order of versions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Versions {
    /// The order is unknown.
    Unordered,
    /// The versions of a key grow with their numbers, for example because the system assigned the
    /// numbers.
    Growing,
}

const LEVELS: [Level; 4] = [
    Level::ReadYourWrites,
    Level::MonotonicReads,
    Level::MonotonicWrites,
    Level::WritesFollowReads,
];

/// Checks the four session guarantees.
pub struct Sessions<'b, 'a> {
    versions: Versions,
    budget: &'b Budget<'a>,
    held: Held<'b, 'a>,
    keys: FxHashMap<Value, Key<'b, 'a>>,
    /// By session and key.
    seen: FxHashMap<u32, FxHashMap<Value, Seen>>,
    /// In the order of [`LEVELS`].
    guarantees: [Guarantee; 4],
    op_count: u64,
}

#[derive(Debug, Default)]
struct Guarantee {
    violation: Option<Violation>,
    /// Why the verdict is unknown.
    doubt: Option<String>,
}

/// A number, and the operation that read or wrote it.
#[derive(Clone, Copy, Debug)]
struct Version {
    number: i64,
    id: OpId,
    line: u32,
}

struct Key<'b, 'a> {
    /// Values whose write was called and has not failed.
    written: Elements<'b, 'a>,
    /// Values whose write is still open.
    open: Vec<Value>,
    largest_called: Option<i64>,
    /// Values that were read before their write ended, with their first reads.
    early: FxHashMap<Value, (OpId, u32)>,
}

#[derive(Debug, Default)]
struct Seen {
    /// The largest and the last version that the session wrote.
    largest_written: Option<Version>,
    last_written: Option<Version>,
    largest_read: Option<Version>,
    /// Values that the session read, oldest first, without consecutive repetitions.
    recent: VecDeque<Version>,
}

impl<'b, 'a> Sessions<'b, 'a> {
    /// Starts without operations.
    ///
    /// # Errors
    /// If the budget allows no memory.
    pub fn new(versions: Versions, budget: &'b Budget<'a>) -> Result<Self, Stop> {
        let keys = FxHashMap::default();
        let seen = FxHashMap::default();
        let held = budget.hold(0)?;
        let guarantees = Default::default();
        Ok(Sessions { versions, budget, held, keys, seen, guarantees, op_count: 0 })
    }

    fn guarantee(&mut self, level: Level) -> &mut Guarantee {
        let at = LEVELS.iter().position(|known| *known == level);
        &mut self.guarantees[at.expect("the level is one of the four guarantees")]
    }

    fn violate(&mut self, level: Level, anomaly: &'static str, ops: Vec<OpId>, reason: String) {
        self.guarantee(level)
            .violation
            .get_or_insert_with(|| direct_violation(anomaly, ops, reason));
    }

    fn doubt(&mut self, level: Level, reason: &str) {
        self.guarantee(level).doubt.get_or_insert_with(|| reason.to_owned());
    }

    /// Records a violation if the caller guarantees the order of versions. Otherwise the verdict
    /// becomes unknown.
    fn descend(&mut self, level: Level, anomaly: &'static str, ops: Vec<OpId>, reason: String) {
        match self.versions {
            Versions::Growing => self.violate(level, anomaly, ops, reason),
            Versions::Unordered => self.doubt(level, &reason),
        }
    }

    fn key(&mut self, key: &Value) -> Result<&mut Key<'b, 'a>, Stop> {
        if !self.keys.contains_key(key) {
            self.held.grow(KEY_BYTES)?;
            let written = Elements::new(self.budget);
            let fresh = Key {
                written,
                open: Vec::new(),
                largest_called: None,
                early: FxHashMap::default(),
            };
            self.keys.insert(key.clone(), fresh);
        }
        Ok(self.keys.get_mut(key).expect("it was just inserted"))
    }

    fn seen(&mut self, called: &Called) -> Result<&mut Seen, Stop> {
        let seen = self.seen.entry(called.session).or_default();
        if !seen.contains_key(&called.key) {
            self.held.grow(SEEN_BYTES)?;
        }
        Ok(seen.entry(called.key.clone()).or_default())
    }

    fn call(&mut self, called: &Called) -> Result<(), Stop> {
        self.op_count += 1;
        if !is_write(called)? {
            return Ok(());
        }
        let number =
            called.input.as_int().ok_or_else(|| Stop::unsupported(called, &called.input, KNOWN))?;
        let key = self.key(&called.key)?;
        if !key.written.insert(&called.input)? {
            return Err(Stop::unsupported(called, &called.input, KNOWN));
        }
        key.open.push(called.input.clone());
        let grows = key.largest_called.is_none_or(|largest| largest < number);
        key.largest_called = key.largest_called.max(Some(number));
        if !grows {
            let reason =
                format!("the write of {number} on line {} follows a larger one", called.line);
            self.doubt(Level::MonotonicWrites, &reason);
            self.doubt(Level::WritesFollowReads, &reason);
        }
        Ok(())
    }

    fn end(&mut self, ended: &Ended<'_>) -> Result<(), Stop> {
        let called = ended.called;
        if is_write(called)? {
            self.end_write(called, ended.outcome)?;
        } else if ended.outcome == Outcome::Ok {
            self.end_read(called, ended.output)?;
        }
        if ended.outcome == Outcome::Info {
            // An unknown outcome ends the session.
            let seen = self.seen.remove(&called.session);
            self.held.shrink(SEEN_BYTES * seen.map_or(0, |seen| seen.len() as u64));
        }
        Ok(())
    }

    fn end_write(&mut self, called: &Called, outcome: Outcome) -> Result<(), Stop> {
        let key = self.key(&called.key)?;
        key.open.retain(|value| *value != called.input);
        if outcome == Outcome::Fail {
            key.written.remove(&called.input)?;
            return Ok(());
        }
        if key.early.remove(&called.input).is_some() {
            self.held.shrink(SEEN_BYTES);
        }
        let Some(number) = called.input.as_int() else { return Ok(()) };
        let own = Version { number, id: called.id, line: called.line };
        let seen = self.seen(called)?;
        let before = seen.last_written;
        let read = seen.largest_read;
        seen.last_written = Some(own);
        seen.largest_written =
            Some(seen.largest_written.filter(|largest| largest.number > number).unwrap_or(own));
        if let Some(before) = before.filter(|before| before.number > number) {
            let reason = format!(
                "a session writes {number} on line {} after {} on line {}",
                own.line, before.number, before.line
            );
            self.descend(
                Level::MonotonicWrites,
                "writes out of order",
                vec![before.id, own.id],
                reason,
            );
        }
        if let Some(read) = read.filter(|read| read.number > number) {
            let reason = format!(
                "a session writes {number} on line {} after it has read {} on line {}",
                own.line, read.number, read.line
            );
            self.descend(
                Level::WritesFollowReads,
                "write before what was read",
                vec![read.id, own.id],
                reason,
            );
        }
        Ok(())
    }

    fn end_read(&mut self, called: &Called, output: &Value) -> Result<(), Stop> {
        let id = called.id;
        let line = called.line;
        if output.is_nil() {
            let seen = self.seen.get(&called.session).and_then(|seen| seen.get(&called.key));
            let Some(seen) = seen else { return Ok(()) };
            let written = seen.last_written;
            let read = seen.recent.back().copied();
            if let Some(written) = written {
                let reason = format!(
                    "the read on line {line} gives nil after the session's own write on line {}",
                    written.line
                );
                self.violate(
                    Level::ReadYourWrites,
                    "own write not seen",
                    vec![written.id, id],
                    reason,
                );
            }
            if let Some(read) = read {
                let reason = format!(
                    "the read on line {line} gives nil after {} on line {}",
                    read.number, read.line
                );
                self.violate(
                    Level::MonotonicReads,
                    "non-monotonic read",
                    vec![read.id, id],
                    reason,
                );
            }
            return Ok(());
        }
        let number = output.as_int().ok_or_else(|| Stop::unsupported(called, output, KNOWN))?;
        let key = self.key(&called.key)?;
        let is_written = key.written.contains(output);
        if (!is_written || key.open.contains(output)) && !key.early.contains_key(output) {
            key.early.insert(output.clone(), (id, line));
            self.held.grow(SEEN_BYTES)?;
        }
        if !is_written {
            self.doubt(
                Level::WritesFollowReads,
                &format!("the read on line {line} gives {number} before it is written"),
            );
        }
        self.compare(called, Version { number, id, line })
    }

    /// Compares a read with earlier reads and writes of its session.
    fn compare(&mut self, called: &Called, now: Version) -> Result<(), Stop> {
        let Version { number, id, line } = now;
        let seen = self.seen(called)?;
        let written = seen.largest_written;
        let largest = seen.largest_read;
        let last = seen.recent.back().copied();
        let again = seen.recent.iter().find(|version| version.number == number).copied();
        let is_news = last.is_none_or(|last| last.number != number);
        if is_news {
            if seen.recent.len() == RECENT {
                seen.recent.pop_front();
            }
            seen.recent.push_back(now);
        }
        seen.largest_read = Some(largest.filter(|largest| largest.number >= number).unwrap_or(now));
        if let Some(written) = written.filter(|written| written.number > number) {
            let reason = format!(
                "the read on line {line} gives {number} after the session's own write of {} on line {}",
                written.number, written.line
            );
            self.descend(Level::ReadYourWrites, "own write not seen", vec![written.id, id], reason);
        }
        match (again.filter(|_| is_news), last, largest) {
            (Some(again), Some(last), _) => {
                let reason = format!(
                    "the read on line {line} gives {number} as on line {}, after {} on line {}",
                    again.line, last.number, last.line
                );
                self.violate(
                    Level::MonotonicReads,
                    "non-monotonic read",
                    vec![again.id, last.id, id],
                    reason,
                );
            }
            (_, _, Some(largest)) if largest.number > number => {
                let reason = format!(
                    "the read on line {line} gives {number} after {} on line {}",
                    largest.number, largest.line
                );
                self.descend(
                    Level::MonotonicReads,
                    "non-monotonic read",
                    vec![largest.id, id],
                    reason,
                );
            }
            _ => {}
        }
        Ok(())
    }

    /// Finds values that were read but never written.
    fn find_unwritten_reads(&mut self) {
        let unwritten = self.keys.iter().flat_map(|(name, key)| {
            let early = key.early.iter().filter(|(value, _)| !key.written.contains(value));
            early.map(move |(value, (id, line))| (name, value, *id, *line))
        });
        let Some((name, value, id, line)) = unwritten.min_by_key(|(.., id, _)| *id) else { return };
        let of = if name.is_nil() { String::new() } else { format!(" of {name}") };
        let reason = format!("the read on line {line} gives {value}{of}, which was never written");
        LEVELS
            .iter()
            .for_each(|level| self.violate(*level, "garbage read", vec![id], reason.clone()));
    }
}

fn is_write(called: &Called) -> Result<bool, Stop> {
    match &*called.f {
        "write" | "w" | "put" | "set" => Ok(true),
        "read" | "r" | "get" => Ok(false),
        _ => Err(Stop::unsupported(called, &called.input, KNOWN)),
    }
}

impl Check for Sessions<'_, '_> {
    fn step(&mut self, step: &Step<'_>) -> Result<(), Stop> {
        match step {
            Step::Call(called, _) => self.call(called),
            Step::End(ended) => self.end(ended),
        }
    }

    fn finish(mut self, stopped: Option<&Stop>) -> Report {
        if stopped.is_none() {
            self.find_unwritten_reads();
        }
        let mut findings = Vec::new();
        let levels = LEVELS.into_iter().zip(self.guarantees).map(|(level, guarantee)| {
            let verdict = match (stopped, guarantee.violation, guarantee.doubt) {
                (Some(stop), ..) => stop.verdict(progress(self.op_count)),
                (None, Some(violation), _) => {
                    let (verdict, finding) = violated(level, violation);
                    findings.push(finding);
                    verdict
                }
                (None, None, Some(doubt)) => {
                    Verdict::Unknown(Unknown { cause: Cause::NoMethod, progress: doubt })
                }
                (None, None, None) => Verdict::Holds(Witness::Argument(
                    "the order of the numbers explains every session",
                )),
            };
            (level, verdict)
        });
        let levels = levels.collect();
        let statistics = vec![("keys".to_owned(), self.keys.len().to_string())];
        Report { model: "sessions", levels, findings, statistics }
    }
}
