//! The values of a queue, with their insertions and removals.
//!
//! **Invariant:** each value was inserted once and removed at most once. No removal returned before
//! the insertion was called. A value that was never removed has the removal time [`NEVER`].

use super::blame::{by_time, edge, violation};
use super::gather::{Action, Event, NEVER};
use super::numbers::{NOTHING, Numbers};
use crate::verdict::{Refutation, Relation, Violation};

/// A value with the positions and the intervals of its operations.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stored {
    pub insert: u32,
    /// [`NOTHING`] if it was never removed.
    pub remove: u32,
    pub insert_from: u32,
    pub insert_until: u32,
    pub remove_from: u32,
    pub remove_until: u32,
}

impl Stored {
    /// The time during which the value was certainly present: between the return of its insertion
    /// and the call of its removal (exclusive).
    pub fn presence(&self) -> Option<(u32, u32)> {
        (self.insert_until < self.remove_from).then_some((self.insert_until, self.remove_from))
    }

    pub fn events<'e>(&self, events: &'e [Event]) -> impl Iterator<Item = &'e Event> + use<'e> {
        [self.insert, self.remove].into_iter().filter_map(|event| events.get(event as usize))
    }
}

/// The history of a container.
pub(super) struct Contents {
    pub values: Vec<Stored>,
    /// The positions of the operations that found it empty.
    pub empties: Vec<u32>,
}

/// Matches insertions with removals. `None` if a value was inserted twice.
pub(super) fn pair(events: &[Event]) -> Option<Result<Contents, Box<Violation>>> {
    let inserted = |event: &Event| match event.action {
        Action::Insert { value } => Some(value),
        _ => None,
    };
    let mut numbers = Numbers::of(events.iter().filter_map(inserted));
    let mut values = Vec::new();
    let mut empties = Vec::new();

    for (at, event) in events.iter().enumerate() {
        let Action::Insert { value } = event.action else { continue };
        if numbers.put(value, values.len() as u32) != NOTHING {
            return None;
        }
        values.push(Stored {
            insert: at as u32,
            remove: NOTHING,
            insert_from: event.from,
            insert_until: event.until,
            remove_from: NEVER,
            remove_until: NEVER,
        });
    }

    for (at, event) in events.iter().enumerate() {
        match event.action {
            Action::Empty => empties.push(at as u32),
            Action::Remove(value) => {
                let Some(stored) = values.get_mut(numbers.get(value) as usize) else {
                    let reason = "It removed a value that no operation had inserted.";
                    return Some(Err(violation(
                        "removal of a value never inserted",
                        [event],
                        reason,
                        Refutation::Direct,
                    )));
                };
                if let Some(wrong) = remove(stored, at as u32, events) {
                    return Some(Err(wrong));
                }
            }
            _ => {}
        }
    }

    // An insertion of unknown outcome whose value was never observed may not have happened.
    values.retain(|stored| stored.remove != NOTHING || events[stored.insert as usize].certain);
    Some(Ok(Contents { values, empties }))
}

fn remove(stored: &mut Stored, at: u32, events: &[Event]) -> Option<Box<Violation>> {
    let insert = &events[stored.insert as usize];
    let remove = &events[at as usize];
    if let Some(before) = events.get(stored.remove as usize) {
        let reason = "Two operations removed the same value, which was inserted once.";
        return Some(violation(
            "duplicate dequeue",
            [insert, before, remove],
            reason,
            Refutation::Direct,
        ));
    }
    if remove.precedes(insert) {
        let given = edge(
            insert,
            remove,
            Relation::WriteRead,
            "the other removed the value that it inserted",
        );
        let cycle = Refutation::Cycle(vec![by_time(remove, insert), given]);
        let reason = "It had removed a value before the insertion of that value was called.";
        return Some(violation("dequeue from the future", [insert, remove], reason, cycle));
    }
    stored.remove = at;
    stored.remove_from = remove.from;
    stored.remove_until = remove.until;
    None
}
