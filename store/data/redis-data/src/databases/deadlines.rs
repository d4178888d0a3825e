//! Keys in the order in which something in them expires.
//!
//! Each bucket has its own index, so that it can move to another shard as a whole. **Invariant:**
//! `firsts` has the earliest deadline of each bucket that has one, and `counted` is up to date.

use crate::databases::entry::Position;
use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::ops::Bound;

/// The memory of a deadline: ten bytes in nodes that are about half full.
pub(crate) const DEADLINE_BYTES: usize = 24;

/// A time and the place of a key in its bucket. The time has 48 bits: those more than 4,000 years
/// from 1970 are equal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(Rust, packed(2))]
struct Deadline {
    high: i32,
    low: u16,
    index: u32,
}

impl Deadline {
    fn new(at_ms: i64, position: Position) -> Deadline {
        let at_ms = at_ms.clamp(-(1 << 47), (1 << 47) - 1);
        Deadline { high: (at_ms >> 16) as i32, low: at_ms as u16, index: position.index }
    }

    fn at_ms(self) -> i64 {
        i64::from(self.high) << 16 | i64::from(self.low)
    }
}

#[derive(Clone, Default, Debug)]
pub(crate) struct Deadlines {
    buckets: Vec<BTreeSet<Deadline>>,
    firsts: BTreeSet<(Deadline, u8)>,
    len: usize,
    /// A time, and the number of deadlines before it.
    counted: Cell<Option<(Deadline, usize)>>,
}

impl Deadlines {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn first_ms(&self) -> Option<i64> {
        self.firsts.first().map(|(deadline, _)| deadline.at_ms())
    }

    /// Replaces the deadline of the key at `position`.
    #[inline]
    pub(crate) fn replace(&mut self, position: Position, old_ms: Option<i64>, new_ms: Option<i64>) {
        if old_ms != new_ms {
            self.replace_other(position, old_ms, new_ms);
        }
    }

    fn replace_other(&mut self, position: Position, old_ms: Option<i64>, new_ms: Option<i64>) {
        let number = usize::from(position.bucket);
        if self.buckets.len() <= number {
            self.buckets.resize_with(number + 1, BTreeSet::new);
        }
        let bucket = &mut self.buckets[number];
        let first = bucket.first().copied();
        let old =
            old_ms.map(|at_ms| Deadline::new(at_ms, position)).filter(|old| bucket.remove(old));
        let new =
            new_ms.map(|at_ms| Deadline::new(at_ms, position)).filter(|new| bucket.insert(*new));
        self.len = self.len + usize::from(new.is_some()) - usize::from(old.is_some());
        if let Some((end, count)) = self.counted.get_mut() {
            let counts = |deadline: Option<Deadline>| {
                usize::from(deadline.is_some_and(|deadline| deadline < *end))
            };
            *count = *count + counts(new) - counts(old);
        }
        if bucket.first() != first.as_ref() {
            first.map(|first| self.firsts.remove(&(first, position.bucket)));
            self.firsts.extend(bucket.first().map(|first| (*first, position.bucket)));
        }
    }

    /// Removes the buckets from `at` on, and returns them.
    pub(crate) fn split_off(&mut self, at: u8) -> Deadlines {
        let take =
            |(number, bucket)| if number < at { BTreeSet::new() } else { std::mem::take(bucket) };
        let buckets: Vec<_> = (0..=u8::MAX).zip(&mut self.buckets).map(take).collect();
        let (kept, firsts) = self.firsts.iter().partition(|(_, bucket)| *bucket < at);
        let len = buckets.iter().map(BTreeSet::len).sum();
        self.firsts = kept;
        self.len -= len;
        self.counted = Cell::default();
        Deadlines { buckets, firsts, len, counted: Cell::default() }
    }

    /// The positions with a deadline before `now_ms`, in arbitrary order.
    pub(crate) fn before(&self, now_ms: i64) -> impl Iterator<Item = Position> {
        let buckets = self.firsts.iter().take_while(move |(first, _)| first.at_ms() < now_ms);
        buckets.flat_map(move |&(_, bucket)| {
            let due = self.buckets[usize::from(bucket)]
                .iter()
                .take_while(move |deadline| deadline.at_ms() < now_ms);
            due.map(move |deadline| Position { bucket, index: deadline.index })
        })
    }

    /// The number of deadlines before `now_ms`, and how many it has visited: those between that
    /// time and the one of the last call. Without a leader, expired keys stay for as long as a
    /// replica is away.
    pub(crate) fn count_before(&self, now_ms: i64) -> (usize, usize) {
        let start_of = |at_ms| Deadline::new(at_ms, Position { bucket: 0, index: 0 });
        let end = start_of(now_ms);
        let (last_end, count) = self.counted.get().unwrap_or((start_of(i64::MIN), 0));
        let between = end.min(last_end)..end.max(last_end);
        let buckets = self.firsts.iter().take_while(|(first, _)| *first < between.end);
        let visited = buckets
            .flat_map(|(_, bucket)| self.buckets[usize::from(*bucket)].range(between.clone()))
            .count();
        let count = if end < last_end { count - visited } else { count + visited };
        self.counted.set(Some((end, count)));
        (count, visited)
    }

    /// All deadlines, the earliest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (i64, Position)> {
        // The next deadline of each bucket that has begun.
        let mut firsts = self.firsts.iter().copied().peekable();
        let mut begun = BinaryHeap::new();
        let mut last: Option<(Deadline, u8)> = None;
        std::iter::from_fn(move || {
            if let Some((deadline, bucket)) = last {
                let mut later = self.buckets[usize::from(bucket)]
                    .range((Bound::Excluded(deadline), Bound::Unbounded));
                begun.extend(later.next().map(|next| Reverse((*next, bucket))));
            }
            let first =
                firsts.next_if(|first| begun.peek().is_none_or(|Reverse(next)| first < next));
            last = first.or_else(|| begun.pop().map(|Reverse(next)| next));
            last.map(|(deadline, bucket)| {
                (deadline.at_ms(), Position { bucket, index: deadline.index })
            })
        })
    }

    /// Panics unless it has exactly these deadlines.
    pub(crate) fn check(&self, expected: &[(i64, Position)]) {
        if expected.is_empty() {
            assert!(self.firsts.is_empty() && self.len == 0, "no key has a deadline");
            return;
        }
        let mut expected: Vec<_> =
            expected.iter().map(|&(at_ms, at)| (Deadline::new(at_ms, at), at.bucket)).collect();
        expected.sort_unstable();
        let found: Vec<_> =
            self.iter().map(|(at_ms, at)| (Deadline::new(at_ms, at), at.bucket)).collect();
        assert_eq!(
            (found, self.len),
            (expected.clone(), expected.len()),
            "deadlines are those of the keys"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::Deadlines;
    use crate::databases::entry::Position;
    use quorate_types::Rng;

    #[test]
    fn counting_visits_no_deadline_twice() {
        let mut deadlines = Deadlines::default();
        let mut all = [None; 60];
        let mut rng = Rng::new(1);
        for _ in 0..5_000 {
            let index = rng.below(60) as usize;
            let now_ms = rng.below(50) as i64 - 10;
            let at_ms = rng.chance(3, 4).then(|| rng.below(50) as i64 - 10);
            let position = Position { bucket: index as u8 % 4, index: index as u32 / 4 };
            deadlines.replace(position, std::mem::replace(&mut all[index], at_ms), at_ms);
            let count = all.iter().flatten().filter(|at_ms| **at_ms < now_ms).count();
            assert_eq!(deadlines.count_before(now_ms).0, count);
            assert_eq!(deadlines.count_before(now_ms), (count, 0));
        }
    }
}
