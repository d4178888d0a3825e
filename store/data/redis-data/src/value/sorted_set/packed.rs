//! Small sorted sets: all members in one run of bytes, sorted.
//!
//! Most sorted sets are small, and there are many of them. Slab, index and tree would need more
//! memory than their content, and a linear search is fast. An entry ends with its size, so that
//! iteration works in both directions.
//!
//! ```text
//! entry   length u8 | member | score | size of the entry u8
//! score   2 × zigzag of a whole number (varint), or 1 | bits u64
//! ```
//!
//! **Invariant:** entries are sorted by score, then by name.

use crate::value::packed::{Varint, are_distinct, is_same};
use crate::value::{Editor, Form};
use quorate_ranking::Score;
use quorate_resp::Double;
use std::ops::Range;

/// The most members, as in Redis.
const MEMBERS_MAX: usize = 128;
/// The longest member, as in Redis.
const MEMBER_LEN_MAX_BYTES: usize = 64;
/// Smaller whole numbers are stored as integers.
const WHOLE_MAX: u64 = 1 << 53;
/// The bits of a score follow.
const BITS: u8 = 1;

/// Whether a set with this number and maximum length of members can be packed.
pub(super) fn is_packable(count: usize, longest_bytes: usize) -> bool {
    count <= MEMBERS_MAX && longest_bytes <= MEMBER_LEN_MAX_BYTES
}

/// The remaining entries. The iterator ends before an invalid one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Packed<'a>(pub(super) &'a [u8]);

#[expect(clippy::copy_iterator, reason = "the entries are a view, like all values")]
impl<'a> Iterator for Packed<'a> {
    type Item = (&'a [u8], Score);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let (len, mut rest) = self.0.split_first()?;
        let member = rest.split_off(..usize::from(*len))?;
        let score = match Varint::take(&mut rest)? {
            number if number % 2 == 0 => {
                ((number >> 2) as i64 ^ -((number >> 1 & 1) as i64)) as Double
            }
            _ => Double::from_le_bytes(rest.split_off(..size_of::<Double>())?.try_into().ok()?),
        };
        let (size, rest) = rest.split_first()?;
        let score =
            Score::new(score).filter(|_| usize::from(*size) == self.0.len() - rest.len())?;
        self.0 = rest;
        Some((member, score))
    }
}

impl DoubleEndedIterator for Packed<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        let (rest, entry) = self.0.split_at(self.0.len() - usize::from(*self.0.last()?));
        self.0 = rest;
        Packed(entry).next()
    }
}

impl<'a> Packed<'a> {
    pub(super) fn is_valid(mut self) -> bool {
        let longest_bytes = self.map(|(member, _)| member.len()).max().unwrap_or(0);
        is_packable(self.count(), longest_bytes)
            && self.map(|(member, score)| (score, member)).is_sorted()
            && are_distinct(self.by_ref().map(|(member, _)| member))
            && self.0.is_empty()
    }

    /// The bytes of the members with these ranks, as far as they exist.
    pub(super) fn offsets(mut self, ranks: Range<usize>) -> Range<usize> {
        let len_bytes = self.0.len();
        let mut pass = |count| {
            self.by_ref().take(count).for_each(drop);
            len_bytes - self.0.len()
        };
        pass(ranks.start)..pass(ranks.len())
    }

    /// The members with these ranks, as far as they exist.
    pub(super) fn range(self, ranks: Range<usize>) -> Packed<'a> {
        Packed(&self.0[self.offsets(ranks)])
    }

    /// The bytes and the score of the first entry for which `is_it` holds, or else the number of
    /// entries.
    fn locate(
        mut self,
        is_it: impl Fn(&[u8], Score) -> bool,
    ) -> Result<(Range<usize>, Score), usize> {
        let len_bytes = self.0.len();
        let mut count = 0usize;
        loop {
            let start = len_bytes - self.0.len();
            let (member, score) = self.next().ok_or(count)?;
            if is_it(member, score) {
                return Ok((start..len_bytes - self.0.len(), score));
            }
            count += 1;
        }
    }

    /// The bytes and the score of `member`, or else the number of entries.
    pub(super) fn locate_member(self, member: &[u8]) -> Result<(Range<usize>, Score), usize> {
        self.locate(|stored, _| is_same(stored, member))
    }
}

/// Inserts a member that the set does not have.
pub(super) fn insert(editor: &mut Editor<'_>, member: &[u8], score: Score) {
    let content = editor.packed().expect("the set is packed").1;
    let next =
        Packed(content).locate(|stored, stored_score| (stored_score, stored) > (score, member));
    let at = next.map_or(content.len(), |(range, _)| range.start);
    // Redis stores whole numbers as integers, too. So a zero has no sign.
    let whole = score.get() as i64;
    let bits = score.get().to_le_bytes();
    let is_whole = whole as Double == score.get() && whole.unsigned_abs() <= WHOLE_MAX;
    let head =
        Varint::of(if is_whole { ((whole << 1 ^ whole >> 63) as u64) << 1 } else { BITS.into() });
    let bits = if is_whole { &[][..] } else { &bits };
    let size = 2 + member.len() + head.len() + bits.len();
    editor.splice(
        Form::SortedSet,
        at..at,
        &[&[member.len() as u8], member, &head, bits, &[size as u8]],
    );
}
