//! Which shard has a key. A shard owns a range of the hash slots of Redis Cluster.

use quorate_redis_data::transfer::Values;
use quorate_redis_data::{bucket, slot};
use quorate_types::{BUCKETS, Bytes, ShardSet};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The end of the range of a keyspace that is not sharded. Its shard executes some commands
/// differently, so it differs from that of a single shard.
pub const UNSHARDED: u16 = BUCKETS + 1;

/// The shards of a keyspace.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ShardMap {
    pub numbers: ShardSet,
    /// Whether the keyspace declares shards. Then their limits apply, even if there is only one.
    pub is_sharded: bool,
    /// Whether each shard is a Raft group. Such shards can split.
    pub have_leaders: bool,
}

impl ShardMap {
    /// The part of loaded values that each shard gets. All get the functions, if they are wanted.
    ///
    /// # Panics
    /// If an effect is a flush.
    #[must_use]
    pub fn distribute(&self, values: Values, with_functions: bool) -> BTreeMap<usize, Values> {
        /// After those of clients, a shard has a database for its functions.
        const FUNCTIONS: u16 = quorate_redis_data::DATABASES_DEFAULT;
        let empty = || Values { is_absolute: values.is_absolute, ..Values::default() };
        let receivers = |database: u16, key: &[u8]| match database {
            ..FUNCTIONS => vec![self.of(key)],
            FUNCTIONS if with_functions => self.numbers.iter().collect(),
            FUNCTIONS => Vec::new(),
            // A script. Routers find it in any shard.
            _ => vec![0],
        };
        let mut parts = BTreeMap::new();
        for effect in values.effects {
            for to in
                receivers(effect.database, effect.change.key().expect("an export has no flush"))
            {
                parts.entry(to).or_insert_with(empty).effects.push(effect.clone());
            }
        }
        for check in values.checks {
            for to in receivers(check.database, &check.key) {
                parts.entry(to).or_insert_with(empty).checks.push(check.clone());
            }
        }
        parts
    }

    /// The shard of a key.
    #[must_use]
    pub fn of(self, key: &[u8]) -> usize {
        if self.numbers == ShardSet::ONE { 0 } else { self.numbers.owner(bucket(key)) }
    }

    /// The bucket after the last one of a shard, or [`UNSHARDED`].
    #[must_use]
    pub fn range_end(self, shard: usize) -> u16 {
        if self.is_sharded { self.numbers.buckets(shard).end } else { UNSHARDED }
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

/// A set that only grows. So a reader needs no lock: whatever it sees, these shards exist.
#[derive(Default)]
struct GrowingSet([AtomicU64; 4]);

impl GrowingSet {
    fn get(&self) -> ShardSet {
        ShardSet(self.0.each_ref().map(|word| word.load(Ordering::Acquire)))
    }

    fn add(&self, shards: ShardSet) {
        self.0
            .iter()
            .zip(shards.0)
            .for_each(|(word, more)| _ = word.fetch_or(more, Ordering::AcqRel));
    }
}

/// The newest map of a node.
pub(crate) struct KnownShards {
    first: ShardMap,
    is_sharded: AtomicBool,
    serving: GrowingSet,
    /// The node can send requests to these. One of them may not have been split off yet.
    opened: GrowingSet,
}

impl KnownShards {
    pub fn new(first: ShardMap) -> KnownShards {
        let known = KnownShards {
            first,
            is_sharded: AtomicBool::default(),
            serving: GrowingSet::default(),
            opened: GrowingSet::default(),
        };
        known.declare(first, first.numbers);
        known
    }

    pub fn declare(&self, map: ShardMap, opened: ShardSet) {
        self.is_sharded.fetch_or(map.is_sharded, Ordering::AcqRel);
        self.opened.add(opened);
        self.serving.add(map.numbers);
    }

    pub fn get(&self) -> ShardMap {
        let numbers = self.serving.get();
        ShardMap { numbers, is_sharded: self.is_sharded.load(Ordering::Acquire), ..self.first }
    }

    /// A shard has said where its range ends, so another one begins there.
    pub fn learn(&self, range_end: u16) {
        let opened = self.opened.get();
        self.serving
            .add([range_end.into()].into_iter().filter(|shard| opened.contains(*shard)).collect());
    }
}

#[cfg(test)]
mod tests {
    use super::{KnownShards, ShardMap, ShardSet};

    /// The buckets of `foo` and `a{b` are 190 and 208.
    #[test]
    fn a_node_uses_a_new_shard_once_it_exists_and_is_open() {
        let first = ShardMap { numbers: ShardSet::even(2), is_sharded: true, have_leaders: true };
        let known = KnownShards::new(first);
        let shards = || ["", "foo", "x{foo}", "a{b"].map(|key| known.get().of(key.as_bytes()));
        known.learn(192);
        known.declare(first, [0, 128, 192].into_iter().collect());
        assert_eq!(shards(), [0, 128, 128, 128]);
        known.learn(192);
        assert_eq!(shards(), [0, 128, 128, 192]);
    }
}
