//! Maps the hash of a member to its slot.
//!
//! Moving one large table when it is full would block everything for a second with ten million
//! members. Here, the first bits of the hash select a *segment*, through a directory as in
//! extendible hashing. Each segment is a small table that grows by half and splits in two when it
//! is large. The buckets of a segment fill one cache line each: twelve tags of eight bits, so that
//! a member is compared only if the tag matches, and twelve slots.
//!
//! ```text
//! hash      segment (directory's depth) | home bucket (next 32 bits, scaled) | … | tag (last 8 bits)
//! bucket    12 tags | 4 bytes: members that passed by because it was full | 12 slots of 4 bytes
//! ```
//!
//! Buckets are in the order of the hashes, whatever the sizes are, so a [walk](Index::walk) in hash
//! order survives every growth.
//!
//! **Invariant:** a member is in its home bucket or after it, and every bucket in between counts it
//! in `passed`.

mod bucket;
mod segment;

use crate::slab::Slot;
use segment::{BUCKETS_MAX, Segment};

/// At most one directory entry for this number of members, so that hashes made to collide fill a
/// segment and not the memory.
const MEMBERS_PER_ENTRY_MIN: usize = 128;
/// Maximum number of bits of a hash that the directory uses.
const DEPTH_MAX: u8 = 24;
/// Lower bits of a hash that a cursor omits: some clients store cursors as floats, which have 53
/// bits.
const CURSOR_OMITTED_BITS: u32 = 19;
/// Buckets that one step of a walk visits for each requested member.
const VISITS_PER_MEMBER: usize = 10;

/// The hash table.
#[derive(Clone, Default, Debug)]
pub struct Index {
    /// Indexed by the first `depth` bits of the hash. Neighbors may refer to the same segment.
    directory: Vec<u32>,
    depth: u8,
    segments: Vec<Segment>,
    len: usize,
    bucket_bytes: usize,
}

/// The first `depth` bits.
fn prefix(hash: u64, depth: u8) -> usize {
    ((hash >> 1) >> (63 - depth)) as usize
}

impl Index {
    #[inline]
    fn segment(&self, hash: u64) -> Option<&Segment> {
        let id = self.directory.get(prefix(hash, self.depth))?;
        Some(&self.segments[*id as usize])
    }

    /// The slot under `hash` for which `is_it` returns true.
    #[inline]
    pub fn find(&self, hash: u64, is_it: impl FnMut(Slot) -> bool) -> Option<Slot> {
        self.segment(hash)?.find(hash, is_it)
    }

    /// Reads the home bucket, to have it in the cache when it is needed.
    #[inline]
    pub fn touch(&self, hash: u64) -> u8 {
        self.segment(hash).map_or(0, |segment| segment.touch(hash))
    }

    /// Adds a slot that is not in the index yet. `hash_of` returns the hashes of existing slots.
    pub fn insert(&mut self, hash: u64, slot: Slot, hash_of: impl Fn(Slot) -> u64) {
        if self.directory.is_empty() {
            self.segments.push(Segment::new(1, 0));
            self.directory.push(0);
            self.bucket_bytes += self.segments[0].memory_bytes();
        }
        loop {
            let id = self.directory[prefix(hash, self.depth)];
            let segment = &mut self.segments[id as usize];
            if !segment.is_full() {
                segment.insert(hash, slot);
                self.len += 1;
                return;
            }
            self.grow(id, hash, &hash_of);
        }
    }

    /// Grows or splits a full segment.
    fn grow(&mut self, id: u32, hash: u64, hash_of: &impl Fn(Slot) -> u64) {
        let segment = &mut self.segments[id as usize];
        let wanted = segment.bucket_count() + (segment.bucket_count() / 2).max(1);
        if wanted <= BUCKETS_MAX || !self.may_split(id) {
            self.resize(id, wanted, hash_of);
            return;
        }
        if self.segments[id as usize].depth() == self.depth {
            self.directory = self.directory.iter().flat_map(|entry| [*entry, *entry]).collect();
            self.depth += 1;
        }
        let segment = &mut self.segments[id as usize];
        self.bucket_bytes -= segment.memory_bytes();
        let (low, high) = segment.split(hash, hash_of);
        self.bucket_bytes += low.memory_bytes() + high.memory_bytes();
        let width = 1 << (self.depth - high.depth());
        let first = prefix(hash, high.depth()) / 2 * 2 * width + width;
        let new = self.segments.len() as u32;
        self.directory[first..first + width].fill(new);
        self.segments[id as usize] = low;
        self.segments.push(high);
    }

    fn may_split(&self, id: u32) -> bool {
        let depth = self.segments[id as usize].depth();
        let doubled = self.directory.len() * 2;
        depth < self.depth
            || (depth < DEPTH_MAX && doubled <= (self.len / MEMBERS_PER_ENTRY_MIN).max(2))
    }

    fn resize(&mut self, id: u32, buckets: usize, hash_of: &impl Fn(Slot) -> u64) {
        let segment = &mut self.segments[id as usize];
        self.bucket_bytes -= segment.memory_bytes();
        segment.resize(buckets, hash_of);
        self.bucket_bytes += segment.memory_bytes();
    }

    pub fn remove(&mut self, hash: u64, slot: Slot, hash_of: impl Fn(Slot) -> u64) {
        let id = self.directory[prefix(hash, self.depth)];
        self.segments[id as usize].remove(hash, slot);
        self.len -= 1;
        if self.len == 0 {
            *self = Index::default();
        } else if let Some(smaller) = self.segments[id as usize].wants_fewer_buckets() {
            self.resize(id, smaller, &hash_of);
        }
    }

    /// Replaces the slot of a member.
    pub fn replace(&mut self, hash: u64, old: Slot, new: Slot) {
        let id = self.directory[prefix(hash, self.depth)];
        self.segments[id as usize].replace(hash, old, new);
    }

    /// Calls `each` for the slots with hashes from `cursor` on, in the order of their home buckets,
    /// until at least `count` were visited or enough buckets were. Returns the cursor to continue
    /// with: 0 at the end.
    pub fn walk(
        &self,
        cursor: u64,
        count: usize,
        hash_of: impl Fn(Slot) -> u64,
        mut each: impl FnMut(Slot),
    ) -> u64 {
        let mut from = cursor;
        let mut seen = 0;
        let mut visits = count.max(1).saturating_mul(VISITS_PER_MEMBER);
        while seen < count.max(1) && visits > 0 {
            let Some(segment) = self.segment(from) else { return 0 };
            seen += segment.in_home_bucket(from, &hash_of, &mut each);
            visits -= 1;
            match segment.next_home(from) {
                Some(next) => from = next,
                None => return 0,
            }
        }
        from
    }

    /// Calls `each` for `count` slots from `cursor` on, in the order of their hashes, and of their
    /// names where these are equal. Returns the cursor to continue with. A scan starts with 0 and
    /// has ended when the result is 0. It visits every member that exists during the whole scan,
    /// whatever is added or removed meanwhile. The order depends only on the names, so any table
    /// with the same names can continue the scan.
    pub fn scan<'a>(
        &self,
        cursor: u64,
        count: usize,
        name_of: impl Fn(Slot) -> (u64, &'a [u8]),
        mut each: impl FnMut(Slot),
    ) -> u64 {
        let mut next = cursor << CURSOR_OMITTED_BITS;
        let mut seen = Vec::new();
        loop {
            // One more than requested, to know where to continue. A walk proceeds by buckets, which
            // may be more numerous here than elsewhere.
            let missing = (count + 1).saturating_sub(seen.len());
            next = self.walk(
                next,
                missing,
                |slot| name_of(slot).0,
                |slot| seen.push((name_of(slot), slot)),
            );
            seen.sort_unstable_by_key(|(name, _)| *name);
            // Names whose cursors would be the same are returned together.
            let cursor_at = |at: usize| seen[at].0.0 >> CURSOR_OMITTED_BITS;
            let border = (count.max(1)..seen.len()).find(|at| cursor_at(*at) != cursor_at(*at - 1));
            if border.is_some() || next == 0 {
                seen[..border.unwrap_or(seen.len())].iter().for_each(|(_, slot)| each(*slot));
                return border.map_or(0, cursor_at);
            }
        }
    }

    /// Allocated bytes.
    pub fn memory_bytes(&self) -> usize {
        self.bucket_bytes
            + self.directory.capacity() * size_of::<u32>()
            + self.segments.capacity() * size_of::<Segment>()
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// # Panics
    /// If the table is inconsistent, or contains a slot twice.
    pub fn check_invariants(&self, hash_of: impl Fn(Slot) -> u64) {
        assert_eq!(self.segments.iter().map(Segment::len).sum::<usize>(), self.len);
        assert_eq!(
            self.segments.iter().map(Segment::memory_bytes).sum::<usize>(),
            self.bucket_bytes
        );
        for (at, id) in self.directory.iter().enumerate() {
            let segment = &self.segments[*id as usize];
            assert!(segment.depth() <= self.depth);
            let width = 1 << (self.depth - segment.depth());
            assert_eq!(
                self.directory[at / width * width],
                *id,
                "a segment's entries stand together"
            );
        }
        for (id, segment) in self.segments.iter().enumerate() {
            let named = self.directory.iter().filter(|entry| **entry == id as u32).count();
            assert_eq!(
                named,
                1 << (self.depth - segment.depth()),
                "a segment is named by all of its prefixes"
            );
            segment.check_invariants(&hash_of, |hash| {
                self.directory[prefix(hash, self.depth)] == id as u32
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Index, MEMBERS_PER_ENTRY_MIN, Slot};

    /// Slot `n` has the hash `hash_of(n)`.
    fn filled(count: u32, hash_of: impl Fn(Slot) -> u64 + Copy) -> Index {
        let mut index = Index::default();
        (0..count).for_each(|n| index.insert(hash_of(Slot(n)), Slot(n), hash_of));
        index.check_invariants(hash_of);
        index
    }

    fn spread(slot: Slot) -> u64 {
        u64::from(slot.0).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }

    #[test]
    fn slots_are_found_through_growth_and_shrinking() {
        let mut index = filled(40_000, spread);
        assert!(index.directory.len() > 8, "segments have split");
        for n in 0..40_000 {
            assert_eq!(index.find(spread(Slot(n)), |slot| slot == Slot(n)), Some(Slot(n)));
        }
        let full = index.memory_bytes();
        for n in 100..40_000 {
            index.remove(spread(Slot(n)), Slot(n), spread);
        }
        index.check_invariants(spread);
        assert!(index.memory_bytes() < full / 10);
        assert_eq!(index.find(spread(Slot(99)), |_| true), Some(Slot(99)));
        (0..100).for_each(|n| index.remove(spread(Slot(n)), Slot(n), spread));
        assert_eq!(index.memory_bytes(), 0);
    }

    #[test]
    fn hashes_made_to_collide_are_slow_and_nothing_else() {
        for same in [0, u64::MAX, 0x1234_5678_9abc_def0] {
            let index = filled(6000, |_| same);
            assert_eq!(index.find(same, |slot| slot == Slot(5999)), Some(Slot(5999)));
            assert!(
                index.directory.len() <= (6000 / MEMBERS_PER_ENTRY_MIN).max(2),
                "the directory stays small"
            );
            let mut seen = 0;
            assert_eq!(index.walk(0, 10_000, |_| same, |_| seen += 1), 0);
            assert_eq!(seen, 6000);
        }
    }

    #[test]
    fn a_walk_sees_what_stays_once_while_the_table_grows_and_shrinks() {
        for (before, after) in [(3000, 60_000), (60_000, 3000)] {
            let mut index = filled(before, spread);
            let mut seen = vec![0; 60_000];
            let mut cursor = 0;
            let mut steps = 0;
            loop {
                cursor = index.walk(cursor, 10, spread, |slot| seen[slot.0 as usize] += 1);
                steps += 1;
                if cursor == 0 {
                    break;
                }
                if steps == 30 {
                    (before..after).for_each(|n| index.insert(spread(Slot(n)), Slot(n), spread));
                    (after..before).for_each(|n| index.remove(spread(Slot(n)), Slot(n), spread));
                }
            }
            assert!(seen[..3000].iter().all(|times| *times == 1), "what stays is seen once");
            assert!(seen.iter().all(|times| *times <= 1), "nothing is seen twice");
        }
    }

    #[test]
    fn any_cursor_leads_to_the_end() {
        let index = filled(1000, spread);
        for start in [1, 77, u64::MAX, u64::MAX / 2, 1 << 63] {
            let mut cursor = start;
            let mut steps = 0;
            while cursor != 0 {
                cursor = index.walk(cursor, 1, spread, |_| ());
                steps += 1;
                assert!(steps < 10_000, "a walk from {start} ends");
            }
        }
        assert_eq!(Index::default().walk(7, 10, spread, |_| ()), 0);
    }
}
