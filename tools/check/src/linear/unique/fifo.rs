//! A queue with distinct values.
//!
//! **Problem.** Find an order in which values were added. They must have been removed in the same
//! order.
//!
//! **Idea.** Value `x` must come before `y` if its insertion returned before that of `y` was
//! called, or if its removal returned before that of `y` was called. Both relations are interval
//! orders. An operation that found the queue empty gets a time at which it can have been empty
//! ([`super::presence`]), and is treated as a value that is added and removed at exactly this time.
//! Repeatedly take any value that no other remaining value must precede. Then give each operation
//! the earliest time that its interval and the previous operations permit.
//!
//! **Why this is sufficient.** Let an insertion return no later than its removal, and let a removal
//! be called no earlier than its insertion. In an interval order, `a < b` and `c < d` imply `a < d`
//! or `c < b`. So every cycle in the union of the two orders contains a cycle of two values with
//! one step in each order. Nothing else can stop the algorithm. The earliest times respect all
//! deadlines: an operation could miss its deadline only because of an operation that must precede
//! it and that was called after it had returned. If both are insertions, or both are removals, or
//! if a removal had returned before an insertion was called, their values are in the opposite
//! order. If an insertion `e` had returned before a removal `d` was called, only an empty queue
//! between `d` and `e` can force `d` to be first, at a time `t` with `d ≤ t ≤ e`.
//!
//! A value that was never removed counts as removed after everything else.
//!
//! Source: Henzinger, Sezgin & Vafeiadis, CONCUR 2013 (the four possible violations); Lee & Mathur
//! 2024 (removing values one by one). Deviation: the times at which the queue is empty are
//! determined first.

use super::Decided;
use super::blame::{by_time, edge, violation};
use super::gather::{Event, NEVER};
use super::numbers::NOTHING;
use super::presence::place_empties;
use super::stored::{Contents, Stored, pair};
use crate::history::OpId;
use crate::limits::{Budget, Exhausted};
use crate::verdict::{Refutation, Relation, Violation};

/// The memory for an event, its value, and its entries in the sorted lists.
const BYTES_PER_EVENT: usize = size_of::<Event>() + 2 * size_of::<Stored>() + 64;

/// `None` if a value was inserted twice.
pub(super) fn decide(events: &[Event], budget: &Budget<'_>) -> Option<Decided> {
    let _held = match budget.hold((events.len() * BYTES_PER_EVENT) as u64) {
        Ok(held) => held,
        Err(exhausted) => return Some(Err(exhausted)),
    };
    Some(match pair(events)? {
        Ok(contents) => order(contents, events, budget),
        Err(violation) => Ok(Err(violation)),
    })
}

fn order(contents: Contents, events: &[Event], budget: &Budget<'_>) -> Decided {
    let Contents { mut values, empties } = contents;
    let placed = match place_empties(&values, &empties, events) {
        Ok(placed) => placed,
        Err(violation) => {
            // Values in the wrong order may give a simpler explanation.
            return Ok(Err(take_all(&values, budget)?
                .err()
                .map_or(violation, |pair| reordered(&pair, events))));
        }
    };
    values.extend(placed.into_iter().map(|(at, empty)| Stored {
        insert: empty,
        remove: empty,
        insert_from: at,
        insert_until: at,
        remove_from: at,
        remove_until: at,
    }));
    Ok(match take_all(&values, budget)? {
        Ok(order) => Ok(schedule(&values, &order, events)),
        Err(pair) => Err(reordered(&pair, events)),
    })
}

/// The values in an order that respects both relations, or two values that must precede each other.
fn take_all(
    values: &[Stored],
    budget: &Budget<'_>,
) -> Result<Result<Vec<u32>, [Stored; 2]>, Exhausted> {
    // An insertion returns no later than its removal, and a removal is called no earlier.
    let insert_until = |value: &Stored| value.insert_until.min(value.remove_until);
    let remove_from = |value: &Stored| value.remove_from.max(value.insert_from);
    let sorted = |key: &dyn Fn(&Stored) -> u32| {
        let mut keys: Vec<(u32, u32)> =
            values.iter().zip(0..).map(|(value, at)| (key(value), at)).collect();
        keys.sort_unstable();
        keys
    };
    let inserts = [sorted(&|value| value.insert_from), sorted(&insert_until)];
    let removes = [sorted(&remove_from), sorted(&|value| value.remove_until)];

    let mut taken = vec![false; values.len()];
    // The number of its two orders in which a value has no predecessor left.
    let mut free = vec![0_u8; values.len()];
    let mut positions = [[0_usize; 2]; 2];
    let mut ready = Vec::new();
    let mut order = Vec::with_capacity(values.len());
    while order.len() < values.len() {
        budget.step(1)?;

        let mut earliest = [0_u32; 2];
        for (kind, [calls, returns]) in [&inserts, &removes].into_iter().enumerate() {
            let [called, returned] = &mut positions[kind];
            while taken[returns[*returned].1 as usize] {
                *returned += 1;
            }
            earliest[kind] = returns[*returned].1;
            while let Some((from, value)) = calls.get(*called)
                && *from <= returns[*returned].0
            {
                *called += 1;
                free[*value as usize] += 1;
                if free[*value as usize] == 2 {
                    ready.push(*value);
                }
            }
        }

        // If no value is ready, the earliest values of the two orders must precede each other.
        match ready.pop() {
            Some(value) => {
                taken[value as usize] = true;
                order.push(value);
            }
            None => return Ok(Err(earliest.map(|value| values[value as usize]))),
        }
    }
    Ok(Ok(order))
}

/// The earliest times. Operations with equal times keep the order of their values.
fn schedule(values: &[Stored], order: &[u32], events: &[Event]) -> Vec<OpId> {
    let mut steps: Vec<(u64, u32)> = Vec::with_capacity(2 * order.len());
    let mut last_insert = 0_u32;
    let mut last_remove = 0_u32;
    for (position, value) in order.iter().enumerate() {
        let value = &values[*value as usize];
        let key = |at: u32, kind: u64| (u64::from(at) << 32) | (2 * position as u64 + kind);
        last_insert = last_insert.max(value.insert_from);
        if value.insert == value.remove {
            last_insert = last_insert.max(last_remove);
        }
        assert!(last_insert <= value.insert_until, "the order of values permits an execution");
        steps.push((key(last_insert, 0), value.insert));
        last_remove = last_remove.max(value.remove_from).max(last_insert);
        assert!(last_remove <= value.remove_until, "the order of values permits an execution");
        if value.remove != NOTHING && value.remove != value.insert {
            steps.push((key(last_remove, 1), value.remove));
        }
    }
    steps.sort_unstable();
    steps.into_iter().map(|(_, event)| events[event as usize].id).collect()
}

/// The first value was added before the second one, and removed after it or never.
fn reordered([first, second]: &[Stored; 2], events: &[Event]) -> Box<Violation> {
    let event = |position: u32| &events[position as usize];
    let involved = first.events(events).chain(second.events(events));
    if first.remove_from == NEVER {
        let reason = "A value was inserted before another one and never removed, although the other one was.";
        return violation("lost element", involved, reason, Refutation::Direct);
    }
    let why = "first in, first out: its value had been inserted before the insertion of the other's value was called";
    let edges = vec![
        by_time(event(second.remove), event(first.remove)),
        edge(event(first.remove), event(second.remove), Relation::Derived, why),
    ];
    let reason = "A value had been inserted before the insertion of another one was called, but the other one had been \
                  removed before the removal of the first was called.";
    violation("reordered dequeue", involved, reason, Refutation::Cycle(edges))
}
