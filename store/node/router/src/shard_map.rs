//! Which shard has a key. A shard owns a range of the hash slots of Redis Cluster.

use quorate_redis_data::{SLOTS, slot};
use quorate_types::Bytes;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The shard of a key, in a keyspace with this many shards.
#[must_use]
pub fn route(key: &[u8], shards: usize) -> usize {
    if shards == 1 { 0 } else { usize::from(slot(key)) * shards / usize::from(SLOTS) }
}

/// The slots of a shard, in a keyspace with this many shards.
#[must_use]
pub fn slots(shard: usize, shards: usize) -> RangeInclusive<u16> {
    let first = |shard: usize| (shard * usize::from(SLOTS)).div_ceil(shards);
    let slot = |slot: usize| u16::try_from(slot).expect("there are less than 2^16 slots");
    slot(first(shard))..=slot(first(shard + 1) - 1)
}

/// The shards of a keyspace. They are numbered from 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShardMap {
    pub count: usize,
    /// Whether the keyspace declares shards. Then their limits apply, even if there is only one.
    pub is_sharded: bool,
    /// Whether each shard is a Raft group.
    pub have_leaders: bool,
}

impl ShardMap {
    /// The shard of a key.
    #[must_use]
    pub fn of(self, key: &[u8]) -> usize {
        route(key, self.count)
    }

    /// Whether one shard can use these keys together. Without leaders, they must be in one slot.
    pub(crate) fn are_together<'a>(self, mut keys: impl Iterator<Item = &'a Bytes>) -> bool {
        let place = |key: &Bytes| if self.have_leaders { self.of(key) } else { slot(key).into() };
        let (Some(first), Some(second)) = (keys.next(), keys.next()) else { return true };
        let first = place(first);
        place(second) == first && keys.all(|key| place(key) == first)
    }

    /// Groups items by the shards of their keys. They keep their order within a shard.
    pub(crate) fn group<T>(
        self,
        items: impl IntoIterator<Item = T>,
        key: impl Fn(&T) -> &Bytes,
    ) -> BTreeMap<usize, Vec<T>> {
        let mut groups: BTreeMap<usize, Vec<T>> = BTreeMap::new();
        for item in items {
            groups.entry(self.of(key(&item))).or_default().push(item);
        }
        groups
    }
}

#[cfg(test)]
mod tests {
    use super::{SLOTS, route, slot, slots};

    /// The slots of `foo` and `a{b` are 12,182 and 13,340 of 16,384.
    #[test]
    fn each_shard_holds_an_equal_range_of_slots() {
        let shards = |key: &[u8]| [1, 2, 4, 5].map(|shards| route(key, shards));
        assert_eq!(shards(b"foo"), [0, 1, 2, 3]);
        assert_eq!(shards(b"x{foo}"), shards(b"foo"), "keys with the same tag are in the same shard");
        assert_eq!(shards(b"a{b"), [0, 1, 3, 4]);
        assert_eq!(shards(b""), [0, 0, 0, 0]);
        for count in [1, 3, 128, 255] {
            let all: Vec<u16> = (0..count).flat_map(|shard| slots(shard, count)).collect();
            assert!(all.into_iter().eq(0..SLOTS));
            let key = b"foo";
            assert!(slots(route(key, count), count).contains(&slot(key)));
        }
    }
}
