//! The times at which a container certainly has an element.
//!
//! **Idea.** A value is certainly present from the return of its insertion until the call of its
//! removal. Outside of all these spans, the container can be empty: a value that is not certainly
//! present at a time can be removed before it or inserted after it. Doing this for all such values
//! at once preserves their order. So the container can have been empty at exactly these times, at
//! all of them in the same execution.
//!
//! **Invariant:** spans are open intervals, disjoint and in ascending order.

use super::blame::violation;
use super::gather::Event;
use super::stored::Stored;
use crate::verdict::{Refutation, Violation};

/// A union of open intervals.
#[derive(Default)]
struct Presence {
    spans: Vec<(u32, u32)>,
}

impl Presence {
    /// The union of the spans of these values.
    fn of<'v>(values: impl IntoIterator<Item = &'v Stored>) -> Self {
        let mut all: Vec<(u32, u32)> = values.into_iter().filter_map(Stored::presence).collect();
        all.sort_unstable();
        let mut spans: Vec<(u32, u32)> = Vec::new();
        for (low, high) in all {
            match spans.last_mut() {
                Some(last) if low < last.1 => last.1 = last.1.max(high),
                _ => spans.push((low, high)),
            }
        }
        Presence { spans }
    }

    /// The first time from `at` on that is in no span.
    fn free_from(&self, at: u32) -> u32 {
        let after = self.spans.partition_point(|(low, _)| *low < at);
        match after.checked_sub(1).map(|last| self.spans[last]) {
            Some((_, high)) if at < high => high,
            _ => at,
        }
    }
}

/// A few of these values, of which at least one is certainly present at each time from `from` to
/// `until` (inclusive).
///
/// # Panics
/// If the values together do not cover this range.
fn cover<'v>(
    values: impl IntoIterator<Item = &'v Stored>,
    from: u32,
    until: u32,
) -> Vec<&'v Stored> {
    let mut spans: Vec<(u32, u32, &Stored)> = values
        .into_iter()
        .filter_map(|value| value.presence().map(|(low, high)| (low, high, value)))
        .filter(|(low, high, _)| *low < until && from < *high)
        .collect();
    spans.sort_unstable_by_key(|(low, high, _)| (*low, *high));
    let mut chosen = Vec::new();
    let mut rest = spans.into_iter().peekable();
    let mut at = from;
    loop {
        let mut best: Option<(u32, &Stored)> = None;
        while let Some((_, high, value)) = rest.next_if(|(low, ..)| *low < at) {
            if best.is_none_or(|(most, _)| high > most) {
                best = Some((high, value));
            }
        }
        let (high, value) =
            best.filter(|(high, _)| *high > at).expect("the values cover the whole span");
        chosen.push(value);
        if high > until {
            return chosen;
        }
        at = high;
    }
}

/// For each operation that found the container empty, a time at which it can have been empty; or a
/// violation if there is none.
pub(super) fn place_empties(
    values: &[Stored],
    empties: &[u32],
    events: &[Event],
) -> Result<Vec<(u32, u32)>, Box<Violation>> {
    let presence = Presence::of(values);
    let mut placed = Vec::with_capacity(empties.len());
    for empty in empties {
        let event = &events[*empty as usize];
        let at = presence.free_from(event.from);
        if at > event.until {
            let values = cover(values, event.from, event.until);
            let involved = values.iter().flat_map(|value| value.events(events)).chain([event]);
            let reason = "It found the container empty, although at each moment it held some value whose insertion had \
                          returned and whose removal had not been called.";
            return Err(violation(
                "empty although not empty",
                involved,
                reason,
                Refutation::Direct,
            ));
        }
        placed.push((at, *empty));
    }
    Ok(placed)
}
