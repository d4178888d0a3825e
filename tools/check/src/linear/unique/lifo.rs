//! A stack with distinct values.
//!
//! **Problem.** Values must be nested: if two values are on the stack at the same time, the later
//! one leaves first.
//!
//! **Idea.** A value that is not certainly on the stack at any time ([`super::presence`]) can be
//! pushed and popped immediately, anywhere. The spans of the other values form separate runs. The
//! stack can be empty between runs, but not within one. So each run has a value at the bottom: its
//! push can be the first operation of the run (it was called before the run starts), and its pop
//! the last one (it returns after the run ends). Remove this value. The rest of the run consists of
//! smaller runs.
//!
//! **Why this is sufficient.** *The stack can be empty between runs:* in an execution, none of the
//! values that are on the stack at such a time is certainly there. Pop those whose pop was already
//! called immediately before this time, from the top. Push the others immediately after it, from
//! the bottom. Nothing else changes. *There is a value at the bottom:* all pushes of a run come
//! before its end, all its pops come after its start, and the stack is not empty in between. So the
//! value that is pushed first is popped last. *Any possible value can be at the bottom:* if an
//! execution has another value at the bottom, move the operations of the chosen value around all
//! others. An operation that would then come too early is delayed until the call of the chosen
//! push, which is before the start of the run. The same applies at the end. The push goes to the
//! start of the run, and the pop to its end.
//!
//! If runs are visited from left to right, each before its parts, their start times never decrease.
//! So each value is added to a tree once, as soon as its push was called early enough. For each
//! run, the tree gives the value whose pop returns last.
//!
//! Source: Bouajjani, Emmi, Enea & Hamza, ICALP 2015; Lee & Mathur 2024. Deviation: runs instead of
//! pairs of values, and both trees.

use super::Decided;
use super::blame::{by_time, edge, violation};
use super::gather::Event;
use super::numbers::NOTHING;
use super::presence::{cover, place_empties};
use super::stored::{Contents, Stored};
use super::tree::{Covers, Greatest};
use crate::limits::{Budget, Exhausted};
use crate::sort::sort_by_key;
use crate::verdict::{Refutation, Relation, Violation};

pub(super) fn order(contents: Contents, events: &[Event], budget: &Budget<'_>) -> Decided {
    let Contents { values, empties } = contents;
    let placed = match place_empties(&values, &empties, events) {
        Ok(placed) => placed,
        Err(violation) => return Ok(Err(violation)),
    };
    let (long, short): (Vec<_>, Vec<_>) =
        values.into_iter().partition(|value| value.presence().is_some());
    let mut steps = match Runs::new(long).nest(budget)? {
        Ok(steps) => steps,
        Err(values) => return Ok(Err(crossed(&values, events))),
    };
    steps.extend(placed);
    for value in &short {
        let at = value.insert_from.max(value.remove_from);
        steps.extend([(at, value.insert), (at, value.remove)]);
    }
    // The sort must be stable, because operations at the same time must stay in this order.
    steps.sort_by_key(|(at, _)| *at);
    Ok(Ok(steps.into_iter().map(|(_, event)| events[event as usize].id).collect()))
}

/// The values that are certainly on the stack at some time, by the start of their span.
struct Runs {
    values: Vec<Stored>,
    /// The endpoints of all spans, in ascending order. Cell `n` is between `points[n]` and
    /// `points[n + 1]`.
    points: Vec<u32>,
    covers: Covers,
    /// The values that can be at the bottom now, with the times at which their pops return.
    pops: Greatest,
    /// Values by the calls of their pushes, and how many of them are in `pops`.
    by_call: Vec<u32>,
    entered: usize,
}

/// The operations with their times, in order; or values that cannot be nested.
type Nested = Result<Vec<(u32, u32)>, Vec<Stored>>;

enum Task {
    /// Nest the cells in this range.
    Run(usize, usize),
    /// Pop this value at this time.
    Pop(u32, u32),
}

impl Runs {
    fn new(mut values: Vec<Stored>) -> Self {
        values.sort_unstable_by_key(|value| value.insert_until);
        let mut points: Vec<u32> =
            values.iter().flat_map(|value| [value.insert_until, value.remove_from]).collect();
        points.sort_unstable();
        points.dedup();
        let mut by_call: Vec<u32> = (0..values.len() as u32).collect();
        sort_by_key(&mut by_call, &|value| values[value as usize].insert_from.into());
        let pops = Greatest::new(values.len());
        let mut runs =
            Runs { covers: Covers::new(points.len()), values, points, pops, by_call, entered: 0 };
        for at in 0..runs.values.len() {
            let (low, high) = runs.cells(at);
            runs.covers.add(low, high, 1);
        }
        runs
    }

    fn cells(&self, value: usize) -> (usize, usize) {
        let value = &self.values[value];
        let cell = |point| self.points.partition_point(|other| *other < point);
        (cell(value.insert_until), cell(value.remove_from))
    }

    fn nest(mut self, budget: &Budget<'_>) -> Result<Nested, Exhausted> {
        let mut steps = Vec::with_capacity(2 * self.values.len());
        let mut tasks = Vec::new();
        self.split(0, self.points.len(), &mut tasks);
        while let Some(task) = tasks.pop() {
            budget.step(1)?;
            let (low, high) = match task {
                Task::Run(low, high) => (low, high),
                Task::Pop(at, event) => {
                    steps.push((at, event));
                    continue;
                }
            };
            let begin = self.points[low];
            let end = self.points[high];
            self.enter(begin);
            let first = self.values.partition_point(|value| value.insert_until < begin);
            let last = self.values.partition_point(|value| value.insert_until < end);
            let (latest, bottom) = self.pops.of(first, last);
            if latest < end {
                return Ok(Err(self.stuck(first, last, begin, end)));
            }
            let value = self.values[bottom as usize];
            steps.push((begin, value.insert));
            if value.remove != NOTHING {
                tasks.push(Task::Pop(end, value.remove));
            }
            self.pops.set(bottom as usize, 0);
            let (own_low, own_high) = self.cells(bottom as usize);
            self.covers.add(own_low, own_high, -1);
            // This part of the tree is no longer used. Mark it with an empty span.
            self.values[bottom as usize].remove_from = self.values[bottom as usize].insert_until;
            self.split(low, high, &mut tasks);
        }
        Ok(Ok(steps))
    }

    /// Adds all values whose push was called before a run starts.
    fn enter(&mut self, begin: u32) {
        while let Some(value) = self.by_call.get(self.entered).map(|value| *value as usize)
            && self.values[value].insert_from <= begin
        {
            self.pops.set(value, self.values[value].remove_until);
            self.entered += 1;
        }
    }

    /// The runs in a range of cells, with the leftmost on top.
    fn split(&self, low: usize, high: usize, tasks: &mut Vec<Task>) {
        let start = tasks.len();
        let mut begin = self.covers.first(low, high, true);
        while begin < high {
            let end = self.covers.first(begin, high, false);
            tasks.push(Task::Run(begin, end));
            begin = self.covers.first(end, high, true);
        }
        tasks[start..].reverse();
    }

    /// A few values of a run in which no value can be at the bottom.
    fn stuck(&self, first: usize, last: usize, begin: u32, end: u32) -> Vec<Stored> {
        cover(&self.values[first..last], begin + 1, end - 1).into_iter().copied().collect()
    }
}

/// From the start of the first span to the end of the last one, at least one of these values is
/// always on the stack, but none can be at the bottom.
fn crossed(values: &[Stored], events: &[Event]) -> Box<Violation> {
    let event = |position: u32| &events[position as usize];
    let involved = values.iter().flat_map(|value| value.events(events));
    if let [below, above] = values {
        if below.remove != NOTHING && above.remove != NOTHING {
            let why = "last in, first out: the other's value had been pushed before the push of this one's was called, and \
                       was still there";
            let edges = vec![
                by_time(event(below.remove), event(above.remove)),
                edge(event(above.remove), event(below.remove), Relation::Derived, why),
            ];
            let reason = "A value had been pushed on top of another one, and the lower one had been popped before the pop of \
                          the upper one was called.";
            return violation("reordered pop", involved, reason, Refutation::Cycle(edges));
        }
        let reason = "A value was pushed on top of another one and never popped, although the lower one was.";
        return violation("lost element", involved, reason, Refutation::Direct);
    }
    let reason = "From the first of these pushes to the last of these pops the stack was never empty, so one value lay at the \
                  bottom all the time; but each was pushed after or popped before another one.";
    violation("reordered pop", involved, reason, Refutation::Direct)
}
