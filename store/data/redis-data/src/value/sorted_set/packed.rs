//! Small sorted sets: all members in one buffer, sorted.
//!
//! Most sorted sets are small, and there are many of them. Slab, index and tree would need more memory than their
//! content, and a linear search is fast. The length of a member is on both of its sides, so that iteration works in
//! both directions.
//!
//! ```text
//! entry   score's bits (8) | length (1) | member … | length (1)
//! ```
//!
//! **Invariant:** entries are sorted by score, then by name.

use quorate_ranking::Score;
use quorate_resp::Double;
use std::ops::Range;

/// The most members, as in Redis.
const MEMBERS_MAX: usize = 128;
/// The longest member, as in Redis.
const MEMBER_LEN_MAX_BYTES: usize = 64;
const SCORE_BYTES: usize = size_of::<u64>();
/// The size of an entry without its member.
const FRAME_BYTES: usize = SCORE_BYTES + 2;

/// Whether a set with this number and maximum length of members can be packed.
pub(super) fn is_packable(count: usize, longest_bytes: usize) -> bool {
    count <= MEMBERS_MAX && longest_bytes <= MEMBER_LEN_MAX_BYTES
}

/// Members in order.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Packed {
    entries: Vec<u8>,
    count: usize,
}

/// The new member is too long, or there are too many.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Unpackable;

impl Packed {
    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// The size of all entries.
    pub(super) fn memory_bytes(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn iter(&self) -> Iter<'_> {
        Iter { entries: &self.entries }
    }

    /// The members with these ranks, as far as they exist.
    pub(super) fn range(&self, ranks: Range<usize>) -> Iter<'_> {
        let start = self.offset(ranks.start);
        Iter { entries: &self.entries[start..self.offset(ranks.end).max(start)] }
    }

    /// The offset of the entry with this rank, or of the end.
    fn offset(&self, rank: usize) -> usize {
        let mut iter = self.iter();
        if rank >= self.count {
            return self.entries.len();
        }
        iter.by_ref().take(rank).for_each(|_| ());
        self.entries.len() - iter.entries.len()
    }

    /// The offset of the entry of `member`, and its score.
    fn find(&self, member: &[u8]) -> Option<(usize, Score)> {
        let mut iter = self.iter();
        loop {
            let at = self.entries.len() - iter.entries.len();
            let (found, score) = iter.next()?;
            if found == member {
                return Some((at, score));
            }
        }
    }

    pub(super) fn score(&self, member: &[u8]) -> Option<Score> {
        self.find(member).map(|(_, score)| score)
    }

    /// The offset of the first entry after this score and member.
    fn position_of(&self, score: Score, member: &[u8]) -> usize {
        let mut iter = self.iter();
        loop {
            let at = self.entries.len() - iter.entries.len();
            match iter.next() {
                Some((one, ones)) if (ones, one) < (score, member) => {}
                _ => return at,
            }
        }
    }

    /// Sets a member's score. Returns the old one.
    pub(super) fn put(&mut self, member: &[u8], score: Score) -> Result<Option<Score>, Unpackable> {
        let Some((from, old)) = self.find(member) else { return self.insert(member, score).map(|()| None) };
        if old != score {
            let (to, len) = (self.position_of(score, member), FRAME_BYTES + member.len());
            let at = if to <= from {
                self.entries[to..from + len].rotate_right(len);
                to
            } else {
                self.entries[from..to].rotate_left(len);
                to - len
            };
            self.entries[at..at + SCORE_BYTES].copy_from_slice(&bytes_of(score));
        }
        Ok(Some(old))
    }

    fn insert(&mut self, member: &[u8], score: Score) -> Result<(), Unpackable> {
        if !is_packable(self.count + 1, member.len()) {
            return Err(Unpackable);
        }
        let (at, end, len) =
            (self.position_of(score, member), self.entries.len(), FRAME_BYTES + member.len());
        if self.entries.capacity() < end + len {
            // Reserves a quarter more. Doubling would waste half of the memory.
            self.entries.reserve_exact(len + end / 4);
        }
        self.entries.resize(end + len, 0);
        self.entries.copy_within(at..end, at + len);
        let entry = &mut self.entries[at..at + len];
        entry[..SCORE_BYTES].copy_from_slice(&bytes_of(score));
        entry[SCORE_BYTES] = member.len() as u8;
        entry[SCORE_BYTES + 1..len - 1].copy_from_slice(member);
        entry[len - 1] = member.len() as u8;
        self.count += 1;
        Ok(())
    }

    /// Removes a member. Returns its score.
    pub(super) fn remove(&mut self, member: &[u8]) -> Option<Score> {
        let (at, score) = self.find(member)?;
        self.entries.drain(at..at + FRAME_BYTES + member.len());
        self.count -= 1;
        Some(score)
    }

    /// Removes the members with these ranks, which must exist.
    pub(super) fn remove_ranks(&mut self, ranks: Range<usize>) {
        let offsets = self.offset(ranks.start)..self.offset(ranks.end);
        self.entries.drain(offsets);
        self.count -= ranks.len();
    }
}

fn bytes_of(score: Score) -> [u8; SCORE_BYTES] {
    // Redis stores whole numbers as integers, where a zero has no sign. Adding zero changes nothing else.
    (score.get() + 0.0).to_bits().to_le_bytes()
}

/// The remaining entries.
#[derive(Clone, Debug)]
pub(super) struct Iter<'a> {
    entries: &'a [u8],
}

/// Splits an entry without trailing data into member and score.
fn parts(entry: &[u8]) -> (&[u8], Score) {
    let (score, member) = entry.split_at(SCORE_BYTES);
    let bits = u64::from_le_bytes(score.try_into().expect("a score has eight bytes"));
    let score = Score::new(Double::from_bits(bits)).expect("only scores are packed");
    (&member[1..member.len() - 1], score)
}

impl<'a> Iterator for Iter<'a> {
    type Item = (&'a [u8], Score);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let len = usize::from(*self.entries.get(SCORE_BYTES)?);
        let (entry, rest) = self.entries.split_at(FRAME_BYTES + len);
        self.entries = rest;
        Some(parts(entry))
    }
}

impl DoubleEndedIterator for Iter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        let len = usize::from(*self.entries.last()?);
        let (rest, entry) = self.entries.split_at(self.entries.len() - FRAME_BYTES - len);
        self.entries = rest;
        Some(parts(entry))
    }
}

#[cfg(test)]
mod tests {
    use super::{MEMBER_LEN_MAX_BYTES, MEMBERS_MAX, Packed, Unpackable};
    use proptest::prelude::*;
    use quorate_ranking::Score;
    use std::collections::BTreeMap;

    fn score(value: u8) -> Score {
        Score::new(f64::from(value)).unwrap()
    }

    /// The content, checked with both directions of iteration.
    fn listed(packed: &Packed) -> Vec<(u8, String)> {
        let item = |(member, score): (&[u8], Score)| {
            (score.get() as u8, String::from_utf8(member.to_vec()).unwrap())
        };
        let mut back: Vec<_> = packed.iter().rev().map(item).collect();
        back.reverse();
        assert_eq!(packed.iter().map(item).collect::<Vec<_>>(), back);
        back
    }

    proptest! {
        #[test]
        fn it_is_a_map_in_order(steps in prop::collection::vec((0..5u8, "[a-c]{0,3}", 0..6u8, 0..9usize), 1..80)) {
            let (mut packed, mut model) = (Packed::default(), BTreeMap::new());
            for (kind, member, value, rank) in steps {
                if kind < 3 {
                    let old = model.insert(member.clone(), value).map(score);
                    prop_assert_eq!(packed.put(member.as_bytes(), score(value)), Ok(old));
                } else if kind == 3 {
                    prop_assert_eq!(packed.remove(member.as_bytes()), model.remove(&member).map(score));
                } else {
                    let ranks = rank.min(model.len())..(rank + 2).min(model.len());
                    let gone: Vec<_> = listed(&packed)[ranks.clone()].to_vec();
                    prop_assert_eq!(packed.range(ranks.clone()).count(), gone.len());
                    packed.remove_ranks(ranks);
                    model.retain(|member, _| !gone.iter().any(|(_, other)| other == member));
                }
                let mut order: Vec<_> = model.iter().map(|(member, score)| (*score, member.clone())).collect();
                order.sort();
                prop_assert_eq!(listed(&packed), order);
                prop_assert_eq!(packed.len(), model.len());
            }
        }
    }

    #[test]
    fn it_takes_so_much_and_no_more() {
        let mut packed = Packed::default();
        assert_eq!(packed.put(&[b'm'; MEMBER_LEN_MAX_BYTES + 1], score(1)), Err(Unpackable));
        for number in 0..MEMBERS_MAX as u8 {
            assert_eq!(packed.put(&[number; MEMBER_LEN_MAX_BYTES], score(1)), Ok(None));
        }
        assert_eq!(packed.put(b"more", score(1)), Err(Unpackable));
        assert_eq!(packed.put(&[7; MEMBER_LEN_MAX_BYTES], score(2)), Ok(Some(score(1))));
        let idle = packed.entries.capacity() - packed.entries.len();
        assert!(idle <= packed.entries.len() / 4, "{idle} bytes are idle");
    }
}
