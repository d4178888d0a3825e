//! Spans, reduced to what a diagnosis needs.

use std::collections::HashMap;
use std::ops::Range;

/// The number of a name in [`Names`].
pub(crate) type Name = u32;

/// Further and longer names are replaced by [`OTHER`]. Some programs put identifiers into names.
const NAMES_MAX: usize = 100_000;
const NAME_LEN_MAX_BYTES: usize = 256;
const OTHER: &str = "(other)";

/// Each name is stored once.
#[derive(Default, Debug)]
pub(crate) struct Names {
    all: Vec<Box<str>>,
    numbers: HashMap<Box<str>, Name>,
}

impl Names {
    pub(crate) fn number(&mut self, name: &str) -> Name {
        let name = if name.len() > NAME_LEN_MAX_BYTES { OTHER } else { name };
        if let Some(number) = self.numbers.get(name) {
            return *number;
        }
        if self.all.len() >= NAMES_MAX && name != OTHER {
            return self.number(OTHER);
        }
        let number = self.all.len() as Name;
        self.all.push(name.into());
        self.numbers.insert(name.into(), number);
        number
    }

    pub(crate) fn name(&self, number: Name) -> &str {
        &self.all[number as usize]
    }
}

/// A service and one of its operations.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct ServiceOperation {
    pub(crate) service: Name,
    pub(crate) operation: Name,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    pub(crate) trace: u128,
    pub(crate) id: u64,
    /// 0 if there is none.
    pub(crate) parent: u64,
    pub(crate) place: ServiceOperation,
    pub(crate) start_ns: u64,
    pub(crate) duration_ns: u64,
    pub(crate) is_error: bool,
}

impl Span {
    pub(crate) fn end_ns(&self) -> u64 {
        self.start_ns.saturating_add(self.duration_ns)
    }
}

/// A span that a program has sent, in OpenTelemetry's terms.
#[derive(Clone, Copy, Debug)]
pub struct Received<'a> {
    pub trace: u128,
    pub id: u64,
    /// 0 if there is none.
    pub parent: u64,
    pub service: &'a str,
    pub name: &'a str,
    pub start_ns: u64,
    pub duration_ns: u64,
    pub is_error: bool,
}

/// Spans that were read. They need 80 bytes each. If there are too many, only a part of the traces
/// is kept, chosen by their ids, so that these stay complete.
#[derive(Debug)]
pub struct Spans {
    pub(crate) names: Names,
    pub(crate) all: Vec<Span>,
    kept_max: usize,
    read: u64,
    /// One of 2^n traces is kept.
    halvings: u32,
}

/// About 400 MB.
const KEPT_MAX: usize = 5_000_000;

impl Default for Spans {
    fn default() -> Spans {
        Spans::with_limit(KEPT_MAX)
    }
}

impl Spans {
    /// Keeps at most `kept_max` spans.
    #[must_use]
    pub fn with_limit(kept_max: usize) -> Spans {
        let kept_max = kept_max.max(1);
        Spans { names: Names::default(), all: Vec::new(), kept_max, read: 0, halvings: 0 }
    }

    /// How many spans were read.
    #[must_use]
    pub fn read_count(&self) -> u64 {
        self.read
    }

    /// The sampling rate: one in this many traces was kept.
    #[must_use]
    pub fn one_of(&self) -> u64 {
        1 << self.halvings
    }

    /// From the first span to the last one, in seconds since 1970. `None` if there are none.
    #[must_use]
    pub fn unix_s(&self) -> Option<Range<u64>> {
        let starts = self.all.iter().map(|span| span.start_ns / 1_000_000_000);
        Some(starts.clone().min()?..starts.max()? + 1)
    }

    pub(crate) fn kept_max(&self) -> usize {
        self.kept_max
    }

    /// Adds a span.
    pub fn receive(&mut self, received: Received<'_>) {
        let Received { trace, id, parent, service, name, start_ns, duration_ns, is_error } =
            received;
        let place = self.place(service, name);
        self.add(Span { trace, id, parent, place, start_ns, duration_ns, is_error });
    }

    fn add(&mut self, span: Span) {
        self.read += 1;
        if is_kept(span.trace, self.halvings) {
            self.all.push(span);
            self.shrink();
        }
    }

    /// Adds everything that another reader has read.
    pub(crate) fn append(&mut self, other: Spans) {
        let numbers: Vec<Name> =
            other.names.all.iter().map(|name| self.names.number(name)).collect();
        self.read += other.read;
        if other.halvings > self.halvings {
            self.keep_one_of(other.halvings);
        }
        let halvings = self.halvings;
        let kept = other.all.into_iter().filter(|span| is_kept(span.trace, halvings));
        self.all.extend(kept.map(|mut span| {
            let number = |name: Name| numbers[name as usize];
            span.place = ServiceOperation {
                service: number(span.place.service),
                operation: number(span.place.operation),
            };
            span
        }));
        self.shrink();
    }

    fn shrink(&mut self) {
        while self.all.len() > self.kept_max && self.halvings < u64::BITS - 1 {
            self.keep_one_of(self.halvings + 1);
        }
    }

    fn keep_one_of(&mut self, halvings: u32) {
        self.halvings = halvings;
        self.all.retain(|span| is_kept(span.trace, halvings));
    }

    pub(crate) fn place(&mut self, service: &str, operation: &str) -> ServiceOperation {
        ServiceOperation {
            service: self.names.number(service),
            operation: self.names.number(operation),
        }
    }

    /// As `service: operation`.
    pub(crate) fn name(&self, place: ServiceOperation) -> String {
        format!("{}: {}", self.names.name(place.service), self.names.name(place.operation))
    }
}

/// Ids can be sequential, so they are mixed first.
fn is_kept(trace: u128, halvings: u32) -> bool {
    let mixed = ((trace >> 64) as u64 ^ trace as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ mixed >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15).leading_zeros() >= halvings
}

#[cfg(test)]
mod tests {
    use super::{NAMES_MAX, Names, OTHER, Span, Spans};
    use std::collections::BTreeSet;

    #[test]
    fn names_are_limited() {
        let mut names = Names::default();
        let numbers: BTreeSet<_> =
            (0..NAMES_MAX + 10).map(|number| names.number(&number.to_string())).collect();
        assert_eq!((numbers.len(), names.all.len()), (NAMES_MAX + 1, NAMES_MAX + 1));
        for (name, expect) in [("7", "7"), (&*"x".repeat(1_000), OTHER)] {
            let number = names.number(name);
            assert_eq!(names.name(number), expect);
        }
    }

    #[test]
    fn too_many_spans_leave_complete_traces() {
        let mut spans = Spans::with_limit(1_000);
        let mut other = Spans::with_limit(1_000);
        let place = other.place("b", "x");
        spans.place("a", "x");
        for number in 0..20_000 {
            let trace = u128::from(number / 4_u64);
            let span = Span {
                trace,
                id: number,
                parent: 0,
                place,
                start_ns: 0,
                duration_ns: 0,
                is_error: false,
            };
            other.add(span);
        }
        spans.append(other);
        let kept = spans.all.len();
        assert!(
            (300..=1_000).contains(&kept) && spans.one_of() >= 20,
            "{kept} of {}",
            spans.one_of()
        );
        assert!(
            spans
                .all
                .chunk_by(|left, right| left.trace == right.trace)
                .all(|trace| trace.len() == 4)
        );
        assert_eq!((spans.name(spans.all[0].place).as_str(), spans.read_count()), ("b: x", 20_000));
    }
}
