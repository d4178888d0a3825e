//! A priority queue with distinct values.
//!
//! **Problem.** When a value is removed, the queue must not contain one with a lower priority
//! number.
//!
//! **Idea.** Remove each value at the first time of its removal at which no value with a lower
//! priority number is certainly present ([`super::presence`]). Insert it as late as its insertion
//! and this time permit. If a removal has no such time, there is no execution.
//!
//! **Why this is sufficient.** The condition is clearly necessary. Suppose that `y`, with a lower
//! priority number, were present at the time `t` at which `x` is removed. It is not certainly
//! present, so its removal at `u > t` had been called by `t` (or its insertion had not returned,
//! and then it is inserted at `u`, or after `t`). The removal was delayed until `u` because values
//! with still lower priority numbers were certainly present at all times until then, including `t`.
//! But these exclude `t` for `x` as well. An operation that found the queue empty counts as a
//! removal after all priorities. At equal times, the lower priority number comes first.
//!
//! Source: Bouajjani, Enea & Wang, CONCUR 2017 (one value with the highest priority number at a
//! time). Deviation: all values in one pass, with the union of the spans of lower priority numbers.

use super::Decided;
use super::blame::violation;
use super::gather::Event;
use super::numbers::NOTHING;
use super::presence::{cover, place_empties};
use super::stored::{Contents, Stored};
use crate::history::OpId;
use crate::limits::Budget;
use crate::verdict::{Refutation, Violation};
use std::collections::BTreeMap;

/// An operation with its time. Sorted, these are the execution.
type Step = (u32, u32, bool, u32);

pub(super) fn order(contents: Contents, events: &[Event], budget: &Budget<'_>) -> Decided {
    let Contents { mut values, empties } = contents;
    values.sort_by_key(|value| value.priority);
    let mut spans = Spans::default();
    let mut steps: Vec<Step> = Vec::with_capacity(events.len());
    let mut start = 0;
    for group in values.chunk_by(|a, b| a.priority == b.priority) {
        for (value, position) in group.iter().zip(start as u32..) {
            budget.step(1)?;
            let moment = spans.free_from(value.remove_from.max(value.insert_from));
            if moment > value.remove_until {
                return Ok(Err(overtaken(value, &values[..start], events)));
            }
            // At equal times, sort by priority and then by value. This keeps the two operations of
            // a value together.
            steps.push((value.insert_until.min(moment), position, false, value.insert));
            if value.remove != NOTHING {
                steps.push((moment, position, true, value.remove));
            }
        }
        group.iter().filter_map(Stored::presence).for_each(|(low, high)| spans.add(low, high));
        start += group.len();
    }
    match place_empties(&values, &empties, events) {
        Ok(placed) => {
            // After all values at the same time, because this position is the highest.
            steps.extend(placed.into_iter().map(|(at, empty)| (at, u32::MAX, true, empty)));
        }
        Err(violation) => return Ok(Err(violation)),
    }
    steps.sort_unstable();
    let ids: Vec<OpId> = steps.into_iter().map(|(.., event)| events[event as usize].id).collect();
    Ok(Ok(ids))
}

/// Disjoint open intervals by their lower ends, to which more can be added.
#[derive(Default)]
struct Spans(BTreeMap<u32, u32>);

impl Spans {
    fn free_from(&self, at: u32) -> u32 {
        match self.0.range(..at).next_back() {
            Some((_, high)) if at < *high => *high,
            _ => at,
        }
    }

    fn add(&mut self, mut low: u32, mut high: u32) {
        while let Some((before, end)) =
            self.0.range(..high).next_back().map(|(low, high)| (*low, *high))
        {
            if end <= low {
                break;
            }
            self.0.remove(&before);
            low = low.min(before);
            high = high.max(end);
        }
        self.0.insert(low, high);
    }
}

/// During the removal, a value with a lower priority number was always present.
fn overtaken(value: &Stored, smaller: &[Stored], events: &[Event]) -> Box<Violation> {
    let from = value.remove_from.max(value.insert_from);
    let cover = cover(smaller, from, value.remove_until);
    let involved = cover.iter().copied().chain([value]).flat_map(|value| value.events(events));
    let reason = "It removed a value although another one with a lower priority number was always present: its insertion \
                  had returned and its removal had not been called.";
    violation("priority inversion", involved, reason, Refutation::Direct)
}
