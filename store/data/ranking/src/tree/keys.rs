//! The members of a node in order: their slots, and for each a digest of 32 bits that decides most
//! comparisons.
//!
//! Comparing by slot would cost a cache miss each time. But the scores in one node are similar:
//! without their common part, 32 bits distinguish nearly all of them. So a node stores, beside each
//! slot, the bits of the score's key above `shift`, minus `base`. A lookup counts lower digests,
//! with vector code that has no branches, and reads only members with the same digest.
//!
//! ```text
//! digest = (key >> shift) - base
//! ```
//!
//! Digests can be made coarser without reading any member, because both steps are exact for the
//! remaining bits; that happens when a key does not fit. They are made finer, from the scores
//! themselves, after splits.
//!
//! **Invariant:** slots are ordered by (key, member), so digests are too; unused digests have the
//! highest value.

use crate::slab::{Slab, Slot};

/// Members of a node. With its header, this fills eight cache lines.
pub const CAPACITY: usize = 62;
/// Digests within a smaller range than this are made finer at the next opportunity.
const NARROW_SPAN: u32 = 1 << 16;
/// New digests use at most this range, so that there is slack on both sides.
const WIDE_SPAN: u64 = 1 << 31;
/// Digests that are compared at once; four windows cover a node, and the last one overlaps the
/// third.
const WINDOW: usize = 16;
const UNUSED: u32 = u32::MAX;

/// The position of a member in the order.
#[derive(Clone, Copy, Debug)]
pub struct Item<'a> {
    /// The key of its score.
    pub key: u64,
    pub member: &'a [u8],
}

/// Members in order.
#[derive(Clone, Copy, Debug)]
#[repr(C, align(64))]
pub struct Keys {
    base: u64,
    shift: u8,
    len: u8,
    digests: [u32; CAPACITY],
    slots: [u32; CAPACITY],
}

const _: () = assert!(size_of::<Keys>() == 512);

impl Default for Keys {
    fn default() -> Self {
        Keys { base: 0, shift: 0, len: 0, digests: [UNUSED; CAPACITY], slots: [0; CAPACITY] }
    }
}

/// Where a key is in relation to the range of a node's digests.
enum Relation {
    Below,
    At(u32),
    Above,
}

/// How to compute digests.
#[derive(Clone, Copy)]
struct Scale {
    shift: u8,
    base: u64,
}

impl Scale {
    /// The finest scale for keys whose bits above `shift` are `low` to `high`, with slack on both
    /// sides.
    fn spanning(shift: u8, low: u64, high: u64) -> Scale {
        let mut coarser = 0;
        while (high >> coarser) - (low >> coarser) >= WIDE_SPAN {
            coarser += 1;
        }
        let low = low >> coarser;
        let high = high >> coarser;
        let slack = u64::from(u32::MAX) - (high - low);
        Scale { shift: shift + coarser, base: low.saturating_sub(slack / 2) }
    }
}

impl Keys {
    #[inline]
    pub fn len(&self) -> usize {
        usize::from(self.len)
    }

    #[inline]
    pub fn slot(&self, at: usize) -> Slot {
        assert!(at < self.len(), "the position is that of a member");
        Slot(self.slots[at])
    }

    pub fn first(&self) -> Slot {
        self.slot(0)
    }

    pub fn slots(&self) -> &[u32] {
        &self.slots[..self.len()]
    }

    #[inline]
    fn relation_of(&self, key: u64) -> Relation {
        match (key >> self.shift).checked_sub(self.base) {
            None => Relation::Below,
            Some(above) => u32::try_from(above).map_or(Relation::Above, Relation::At),
        }
    }

    /// The number of lower digests.
    #[inline]
    fn count_below(&self, digest: u32) -> usize {
        // First finds the window, by the last digests of all windows but the last one, and then
        // searches in it. The windows are in the cache lines of these digests.
        let ends =
            [self.digests[WINDOW - 1], self.digests[2 * WINDOW - 1], self.digests[3 * WINDOW - 1]];
        let window = ends.iter().map(|end| usize::from(*end < digest)).sum::<usize>();
        let start = (window * WINDOW).min(CAPACITY - WINDOW);
        let within = &self.digests[start..start + WINDOW];
        start + within.iter().map(|other| u32::from(*other < digest)).sum::<u32>() as usize
    }

    /// The positions with this digest.
    #[inline]
    fn run(&self, digest: u32) -> std::ops::Range<usize> {
        let low = self.count_below(digest);
        let mut high = low;
        while high < self.len() && self.digests[high] == digest {
            high += 1;
        }
        low..high
    }

    /// The number of members before `item`; with `or_equal`, including itself.
    #[inline]
    pub fn count_before(&self, slab: &Slab, item: Item<'_>, or_equal: bool) -> usize {
        let digest = match self.relation_of(item.key) {
            Relation::Below => return 0,
            Relation::Above => return self.len(),
            Relation::At(digest) => digest,
        };
        let run = self.run(digest);
        if run.is_empty() {
            return run.start;
        }
        let comes_before = |slot: &u32| {
            let order = slab.order(Slot(*slot), item.key, item.member);
            order.is_lt() || (or_equal && order.is_eq())
        };
        run.start + self.slots[run].partition_point(comes_before)
    }

    /// The child that `item` belongs to, if these are the first members of children.
    #[inline]
    pub fn child_of(&self, slab: &Slab, item: Item<'_>) -> usize {
        self.count_before(slab, item, true).saturating_sub(1)
    }

    /// Whether `item` comes before the member at a position.
    pub fn is_before(&self, slab: &Slab, item: Item<'_>, at: usize) -> bool {
        match self.relation_of(item.key) {
            Relation::Below => true,
            Relation::Above => false,
            Relation::At(digest) if digest != self.digests[at] => digest < self.digests[at],
            Relation::At(_) => slab.order(self.slot(at), item.key, item.member).is_gt(),
        }
    }

    /// The position of a member with this key and slot, without reading any member.
    #[inline]
    pub fn position(&self, key: u64, slot: Slot) -> Option<usize> {
        let Relation::At(digest) = self.relation_of(key) else { return None };
        let mut run = self.run(digest);
        run.find(|at| self.slots[*at] == slot.0)
    }

    /// The approximate position of `key`, exact except for ties. For reading ahead.
    pub fn guess(&self, key: u64) -> usize {
        match self.relation_of(key) {
            Relation::Below => 0,
            Relation::Above => self.len(),
            Relation::At(digest) => self.count_below(digest.saturating_add(1)).min(self.len()),
        }
    }

    /// Reads from each cache line.
    #[inline]
    pub fn touch(&self) -> u32 {
        let lines = [self.digests[0], self.digests[16], self.digests[32], self.digests[48]];
        let more = [self.slots[0], self.slots[16], self.slots[32], self.slots[48]];
        lines.iter().chain(&more).fold(0, |sum, word| sum ^ word)
    }

    /// Inserts a member at a position.
    pub fn insert(&mut self, at: usize, key: u64, slot: Slot) {
        let len = self.len();
        assert!(at <= len && len < CAPACITY, "a member is put into a node that is not full");
        let digest = self.digest_of(key);
        self.digests.copy_within(at..len, at + 1);
        self.slots.copy_within(at..len, at + 1);
        self.digests[at] = digest;
        self.slots[at] = slot.0;
        self.len += 1;
    }

    /// Replaces the member at a position.
    pub fn set(&mut self, at: usize, key: u64, slot: Slot) {
        assert!(at < self.len(), "a member is replaced");
        self.digests[at] = self.digest_of(key);
        self.slots[at] = slot.0;
    }

    /// Replaces the slot at a position; the member is the same.
    pub fn set_slot(&mut self, at: usize, slot: Slot) {
        assert!(at < self.len(), "a member is renamed");
        self.slots[at] = slot.0;
    }

    pub fn remove(&mut self, at: usize) {
        self.remove_range(at..at + 1);
    }

    pub fn remove_range(&mut self, range: std::ops::Range<usize>) {
        let len = self.len();
        let count = range.len();
        self.digests.copy_within(range.end..len, range.start);
        self.slots.copy_within(range.end..len, range.start);
        self.digests[len - count..len].fill(UNUSED);
        self.len -= count as u8;
    }

    /// The digest of `key`. If it has none, all digests are made coarser or shifted.
    fn digest_of(&mut self, key: u64) -> u32 {
        if let Relation::At(digest) = self.relation_of(key) {
            return digest;
        }
        let bits = key >> self.shift;
        let (low, high) =
            self.ends().map_or((bits, bits), |(low, high)| (low.min(bits), high.max(bits)));
        self.rescale(Scale::spanning(self.shift, low, high));
        match self.relation_of(key) {
            Relation::At(digest) => digest,
            Relation::Below | Relation::Above => unreachable!("the scale spans the key"),
        }
    }

    /// The bits above the shift of the first and the last member.
    fn ends(&self) -> Option<(u64, u64)> {
        let last = self.len().checked_sub(1)?;
        Some((self.base + u64::from(self.digests[0]), self.base + u64::from(self.digests[last])))
    }

    /// Converts a digest to a coarser scale.
    fn converted(&self, at: usize, scale: Scale) -> u32 {
        let bits = (self.base + u64::from(self.digests[at])) >> (scale.shift - self.shift);
        u32::try_from(bits - scale.base).expect("the scale spans all members")
    }

    fn rescale(&mut self, scale: Scale) {
        for at in 0..self.len() {
            self.digests[at] = self.converted(at, scale);
        }
        self.base = scale.base;
        self.shift = scale.shift;
    }

    /// Moves the members from `at` on into a new node.
    pub fn split_off(&mut self, at: usize) -> Keys {
        let mut tail = Keys { base: self.base, shift: self.shift, ..Keys::default() };
        let count = self.len() - at;
        tail.digests[..count].copy_from_slice(&self.digests[at..self.len()]);
        tail.slots[..count].copy_from_slice(&self.slots[at..self.len()]);
        tail.len = count as u8;
        self.remove_range(at..self.len());
        tail
    }

    /// Adds the members of the next node.
    pub fn append(&mut self, other: &Keys) {
        assert!(self.len() + other.len() <= CAPACITY, "both nodes fit into one");
        let Some((mut low, mut high)) = other.ends() else { return };
        let shift = self.shift.max(other.shift);
        low >>= shift - other.shift;
        high >>= shift - other.shift;
        if let Some((first, last)) = self.ends() {
            low = low.min(first >> (shift - self.shift));
            high = high.max(last >> (shift - self.shift));
        }
        let scale = Scale::spanning(shift, low, high);
        self.rescale(scale);
        let len = self.len();
        for at in 0..other.len() {
            self.digests[len + at] = other.converted(at, scale);
            self.slots[len + at] = other.slots[at];
        }
        self.len += other.len;
    }

    /// Makes digests finer from the scores, if their range has become small.
    pub fn refine(&mut self, slab: &Slab) {
        let Some(last) = self.len().checked_sub(1) else { return };
        if self.shift == 0 || self.digests[last] - self.digests[0] >= NARROW_SPAN {
            return;
        }
        let key = |slot: u32| slab.score(Slot(slot)).key();
        let scale = Scale::spanning(0, key(self.slots[0]), key(self.slots[last]));
        if scale.shift < self.shift {
            self.base = scale.base;
            self.shift = scale.shift;
            for at in 0..self.len() {
                self.digests[at] = ((key(self.slots[at]) >> scale.shift) - scale.base) as u32;
            }
        }
    }

    /// Everything that determines how this node behaves, as integers.
    pub fn words(&self) -> impl Iterator<Item = u64> + '_ {
        let members =
            (0..self.len()).map(|at| u64::from(self.digests[at]) << 32 | u64::from(self.slots[at]));
        [self.base, u64::from(self.shift), u64::from(self.len)].into_iter().chain(members)
    }

    /// # Panics
    /// If members are out of order, or a digest is wrong.
    pub fn check_invariants(&self, slab: &Slab) {
        for at in 0..self.len() {
            let key = slab.score(self.slot(at)).key();
            assert!(
                matches!(self.relation_of(key), Relation::At(digest) if digest == self.digests[at]),
                "digest {at}"
            );
            if at > 0 {
                let before = slab.order(self.slot(at - 1), key, slab.member(self.slot(at)));
                assert!(before.is_lt(), "members ascend");
            }
        }
        assert!(
            self.digests[self.len()..].iter().all(|digest| *digest == UNUSED),
            "unused digests are the largest"
        );
    }
}
