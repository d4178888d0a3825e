//! The shards of a keyspace.

use crate::codec::{Codec, DecodeError, Reader};
use std::fmt;
use std::ops::Range;

/// The number of buckets of a keyspace. Each one has 64 hash slots.
pub const BUCKETS: u16 = 256;

/// Shards by their numbers. A shard owns a range of buckets, and its number is the first of them.
/// So all shards of a keyspace also give their ranges, and a split only adds a number.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct ShardSet(pub [u64; 4]);

impl ShardSet {
    /// One shard with all buckets.
    pub const ONE: ShardSet = ShardSet([1, 0, 0, 0]);

    /// Shards whose sizes differ by at most one bucket. There are at most [`BUCKETS`].
    #[must_use]
    pub fn even(count: u16) -> ShardSet {
        let count = usize::from(count.min(BUCKETS));
        (0..count).map(|position| position * usize::from(BUCKETS) / count).collect()
    }

    #[must_use]
    pub fn len(self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    #[must_use]
    pub fn is_empty(self) -> bool {
        self == ShardSet::default()
    }

    #[must_use]
    pub fn contains(self, shard: usize) -> bool {
        self.0.get(shard / 64).is_some_and(|word| word >> (shard % 64) & 1 == 1)
    }

    /// The numbers in ascending order.
    pub fn iter(self) -> impl Iterator<Item = usize> + Clone {
        std::iter::successors(self.first_from(0), move |shard| self.first_from(shard + 1))
    }

    fn first_from(self, bucket: usize) -> Option<usize> {
        (bucket / 64..self.0.len()).find_map(|at| {
            let word = self.0[at] & u64::MAX << bucket.saturating_sub(at * 64);
            (word != 0).then(|| at * 64 + word.trailing_zeros() as usize)
        })
    }

    /// The shard that owns a bucket.
    #[must_use]
    pub fn owner(self, bucket: u8) -> usize {
        let bucket = usize::from(bucket);
        let last_in = |at: usize| {
            let word = self.0[at] & u64::MAX >> (at * 64 + 63).saturating_sub(bucket);
            Some(at * 64 + word.checked_ilog2()? as usize)
        };
        (0..=bucket / 64).rev().find_map(last_in).unwrap_or(0)
    }

    /// The first bucket in the upper half of `shard`; `None` if it has only one.
    #[must_use]
    pub fn middle(self, shard: usize) -> Option<u8> {
        let buckets = self.buckets(shard);
        (buckets.len() > 1).then_some(buckets.start.midpoint(buckets.end) as u8)
    }

    /// The buckets from `shard` to the next shard.
    #[must_use]
    pub fn buckets(self, shard: usize) -> Range<u16> {
        shard as u16..self.first_from(shard + 1).map_or(BUCKETS, |next| next as u16)
    }
}

/// Panics for a number that is no bucket.
impl FromIterator<usize> for ShardSet {
    fn from_iter<I: IntoIterator<Item = usize>>(shards: I) -> ShardSet {
        let mut set = ShardSet::default();
        shards.into_iter().for_each(|shard| set.0[shard / 64] |= 1 << (shard % 64));
        set
    }
}

impl fmt::Debug for ShardSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// Four varints, with a bit for each bucket.
impl Codec for ShardSet {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.iter().for_each(|word| word.encode(out));
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        Ok(ShardSet([input.read()?, input.read()?, input.read()?, input.read()?]))
    }
}

#[cfg(test)]
mod tests {
    use super::{BUCKETS, ShardSet};

    #[test]
    fn each_bucket_has_one_owner() {
        assert_eq!(ShardSet::even(1), ShardSet::ONE);
        assert!(ShardSet::even(3).iter().eq([0, 85, 170]));
        let uneven = [0, 1, 63, 64, 255].into_iter().collect();
        for set in (1..=BUCKETS).map(ShardSet::even).chain([uneven]) {
            let owners = set.iter().flat_map(|shard| set.buckets(shard).map(move |_| shard));
            assert!(owners.eq((0..=u8::MAX).map(|bucket| set.owner(bucket))), "{set:?}");
            assert_eq!((0..300).filter(|shard| set.contains(*shard)).count(), set.len());
        }
    }
}
