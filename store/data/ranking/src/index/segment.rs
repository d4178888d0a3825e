//! A small hash table for all hashes with a certain prefix.

use super::bucket::{Bucket, WAYS, tag_of};
use crate::slab::Slot;

/// A larger segment splits. Its members, about 2,700, are what an unlucky insertion has to hash
/// again.
pub const BUCKETS_MAX: usize = 256;
/// A segment is full when this many eighths of its slots are used.
const FULL_EIGHTHS: usize = 7;
/// A segment shrinks when fewer than this many eighths are used.
const SPARSE_EIGHTHS: usize = 3;
/// Maximum fill of a segment after it has shrunk or split, in sixteenths.
const TARGET_SIXTEENTHS: usize = 12;
/// Segments created by splits get up to this many steps of extra capacity, in turn, so that they do
/// not all grow at the same time.
const STAGGERS: usize = 8;

/// Buckets, and the number of bits that the hashes of all members have in common.
#[derive(Clone, Debug)]
pub struct Segment {
    buckets: Vec<Bucket>,
    len: u32,
    depth: u8,
}

impl Segment {
    pub fn new(buckets: usize, depth: u8) -> Segment {
        Segment { buckets: vec![Bucket::EMPTY; buckets], len: 0, depth }
    }

    pub fn len(&self) -> usize {
        self.len as usize
    }

    pub fn depth(&self) -> u8 {
        self.depth
    }

    pub fn bucket_count(&self) -> usize {
        self.buckets.len()
    }

    pub fn memory_bytes(&self) -> usize {
        self.buckets.capacity() * size_of::<Bucket>()
    }

    pub fn is_full(&self) -> bool {
        self.len() * 8 >= self.buckets.len() * WAYS * FULL_EIGHTHS
    }

    /// The home bucket: the bits after the prefix, scaled to the number of buckets. So home buckets
    /// are in hash order.
    #[inline]
    fn home(&self, hash: u64) -> usize {
        let bits = (hash << self.depth) >> 32;
        ((u128::from(bits) * self.buckets.len() as u128) >> 32) as usize
    }

    fn after(&self, at: usize) -> usize {
        if at + 1 == self.buckets.len() { 0 } else { at + 1 }
    }

    #[inline]
    pub fn touch(&self, hash: u64) -> u8 {
        self.buckets[self.home(hash)].passed as u8
    }

    #[inline]
    pub fn find(&self, hash: u64, is_it: impl FnMut(Slot) -> bool) -> Option<Slot> {
        self.seek(hash, is_it).map(|(_, _, slot)| slot)
    }

    #[inline]
    fn seek(&self, hash: u64, mut is_it: impl FnMut(Slot) -> bool) -> Option<(usize, usize, Slot)> {
        let tag = tag_of(hash);
        let mut at = self.home(hash);
        for _ in 0..self.buckets.len() {
            let bucket = &self.buckets[at];
            if let Some((way, slot)) = bucket.matching(tag).find(|(_, slot)| is_it(*slot)) {
                return Some((at, way, slot));
            }
            if bucket.passed == 0 {
                return None;
            }
            at = self.after(at);
        }
        None
    }

    pub fn insert(&mut self, hash: u64, slot: Slot) {
        assert!(!self.is_full(), "a full segment grows first");
        let mut at = self.home(hash);
        while self.buckets[at].idle_way().is_none() {
            self.buckets[at].passed += 1;
            at = self.after(at);
        }
        let way = self.buckets[at].idle_way().expect("the loop ends at an idle way");
        self.buckets[at].put(way, tag_of(hash), slot);
        self.len += 1;
    }

    pub fn remove(&mut self, hash: u64, slot: Slot) {
        let (found, way, _) =
            self.seek(hash, |other| other == slot).expect("only what is there is removed");
        let mut at = self.home(hash);
        while at != found {
            self.buckets[at].passed -= 1;
            at = self.after(at);
        }
        self.buckets[found].clear(way);
        self.len -= 1;
    }

    pub fn replace(&mut self, hash: u64, old: Slot, new: Slot) {
        let (at, way, _) =
            self.seek(hash, |other| other == old).expect("only what is there is replaced");
        self.buckets[at].put(way, tag_of(hash), new);
    }

    fn slots(&self) -> impl Iterator<Item = Slot> + '_ {
        self.buckets.iter().flat_map(|bucket| bucket.slots().map(|(_, slot)| slot))
    }

    /// The members with their hashes. This is a separate loop, so that the reads of the members'
    /// bytes do not wait for one another.
    fn hashed(&self, hash_of: &impl Fn(Slot) -> u64) -> Vec<(u64, Slot)> {
        let mut all = Vec::with_capacity(self.len());
        all.extend(self.slots().map(|slot| (hash_of(slot), slot)));
        all
    }

    fn filled(buckets: usize, depth: u8, members: impl Iterator<Item = (u64, Slot)>) -> Segment {
        let mut segment = Segment::new(buckets, depth);
        members.for_each(|(hash, slot)| segment.insert(hash, slot));
        segment
    }

    pub fn resize(&mut self, buckets: usize, hash_of: &impl Fn(Slot) -> u64) {
        *self = Segment::filled(buckets, self.depth, self.hashed(hash_of).into_iter());
    }

    /// Splits the segment by the first bit after the prefix. `hash` is one of this segment's
    /// hashes.
    pub fn split(&self, hash: u64, hash_of: &impl Fn(Slot) -> u64) -> (Segment, Segment) {
        let bit = 1 << (63 - self.depth);
        let depth = self.depth + 1;
        let (high, low): (Vec<_>, Vec<_>) =
            self.hashed(hash_of).into_iter().partition(|(hash, _)| hash & bit != 0);
        let turn = (hash & !(bit | (bit - 1))).rotate_left(u32::from(self.depth)) as usize;
        let part = |members: &[(u64, Slot)], turn: usize| {
            let target = target_buckets(members.len());
            let buckets = target + target * (turn.wrapping_mul(5) % STAGGERS) / (2 * STAGGERS);
            Segment::filled(buckets, depth, members.iter().copied())
        };
        (part(&low, turn * 2), part(&high, turn * 2 + 1))
    }

    pub fn wants_fewer_buckets(&self) -> Option<usize> {
        let smaller = target_buckets(self.len());
        let is_sparse = self.len() * 8 < self.buckets.len() * WAYS * SPARSE_EIGHTHS;
        (is_sparse && smaller < self.buckets.len()).then_some(smaller)
    }

    /// Calls `each` for the members that have the same home bucket as `from`, and a hash that is
    /// not lower.
    pub fn in_home_bucket(
        &self,
        from: u64,
        hash_of: &impl Fn(Slot) -> u64,
        each: &mut impl FnMut(Slot),
    ) -> usize {
        let home = self.home(from);
        let mut at = home;
        let mut seen = 0;
        for _ in 0..self.buckets.len() {
            for (_, slot) in self.buckets[at].slots() {
                let hash = hash_of(slot);
                if self.home(hash) == home && hash >= from {
                    each(slot);
                    seen += 1;
                }
            }
            if self.buckets[at].passed == 0 {
                break;
            }
            at = self.after(at);
        }
        seen
    }

    /// The lowest hash whose home bucket is after that of `from`, in this segment or the next one;
    /// `None` after the last.
    pub fn next_home(&self, from: u64) -> Option<u64> {
        let next = self.home(from) as u64 + 1;
        let bits = (next << 32).div_ceil(self.buckets.len() as u64);
        let low_bits = u64::MAX.checked_shr(u32::from(self.depth)).unwrap_or(0);
        let base = from & !low_bits;
        base.checked_add(u64::try_from((u128::from(bits) << 32) >> self.depth).ok()?)
    }

    /// # Panics
    /// If the segment is inconsistent.
    pub fn check_invariants(&self, hash_of: &impl Fn(Slot) -> u64, is_ours: impl Fn(u64) -> bool) {
        let mut passed = vec![0; self.buckets.len()];
        let mut len = 0;
        for (at, bucket) in self.buckets.iter().enumerate() {
            for (tag, slot) in bucket.slots() {
                let hash = hash_of(slot);
                assert!(is_ours(hash), "a member stands in the segment of its prefix");
                assert_eq!(tag, tag_of(hash));
                let mut home = self.home(hash);
                while home != at {
                    passed[home] += 1;
                    home = self.after(home);
                }
                len += 1;
            }
        }
        assert_eq!(len, self.len());
        let counted: Vec<u32> = self.buckets.iter().map(|bucket| bucket.passed).collect();
        assert_eq!(counted, passed, "every bucket knows who passed");
        assert!(len * 8 <= self.buckets.len() * WAYS * FULL_EIGHTHS + 8, "a segment has idle ways");
    }
}

/// Number of buckets that `len` members fill to at most [`TARGET_SIXTEENTHS`].
fn target_buckets(len: usize) -> usize {
    (len * 16).div_ceil(WAYS * TARGET_SIXTEENTHS).max(1)
}
