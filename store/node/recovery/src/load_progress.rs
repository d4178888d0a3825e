//! How much of its Redis data a start has loaded. Other threads read this while it runs.

use quorate_types::{GroupId, Lock};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

/// The progress of the newest start that has got it in its [`Plan`](crate::Plan).
#[derive(Default, Debug)]
pub struct LoadProgress {
    keyspaces: Mutex<BTreeMap<GroupId, Arc<KeyspaceProgress>>>,
}

/// The progress at one moment. All numbers are 0 until the log was read.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct LoadCounts {
    pub loaded_shards: u64,
    /// The shards with Redis data, including those that are empty on this node.
    pub shards: u64,
    /// At most `total_bytes`.
    pub loaded_bytes: u64,
    /// An estimate of the rows to read.
    pub total_bytes: u64,
}

/// The shards of a keyspace share their tables, so their reads are counted together.
#[derive(Default, Debug)]
pub(crate) struct KeyspaceProgress {
    shards: u64,
    loaded_shards: AtomicU64,
    total_bytes: AtomicU64,
    read_bytes: AtomicU64,
}

impl LoadProgress {
    #[must_use]
    pub fn counts(&self) -> LoadCounts {
        let mut counts = LoadCounts::default();
        for keyspace in self.keyspaces.hold().values() {
            let loaded_shards = keyspace.loaded_shards.load(Ordering::Relaxed);
            let total_bytes = keyspace.total_bytes.load(Ordering::Relaxed);
            let read_bytes = keyspace.read_bytes.load(Ordering::Relaxed);

            counts.shards += keyspace.shards;
            counts.loaded_shards += loaded_shards;
            counts.total_bytes += total_bytes;
            let is_loaded = loaded_shards == keyspace.shards;
            counts.loaded_bytes +=
                if is_loaded { total_bytes } else { read_bytes.min(total_bytes) };
        }
        counts
    }

    pub(crate) fn clear(&self) {
        self.keyspaces.hold().clear();
    }

    /// Begins to count for a keyspace. After a repair, it begins again.
    pub(crate) fn add(&self, keyspace: GroupId, shards: u64) -> Arc<KeyspaceProgress> {
        let progress = Arc::new(KeyspaceProgress { shards, ..KeyspaceProgress::default() });
        self.keyspaces.hold().insert(keyspace, progress.clone());
        progress
    }
}

impl KeyspaceProgress {
    pub(crate) fn expect(&self, len_bytes: u64) {
        self.total_bytes.fetch_add(len_bytes, Ordering::Relaxed);
    }

    pub(crate) fn on_read(&self, len_bytes: usize) {
        self.read_bytes.fetch_add(len_bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn on_shard_loaded(&self) {
        self.loaded_shards.fetch_add(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::{GroupId, LoadProgress};

    #[test]
    fn a_wrong_estimate_affects_only_its_keyspace() {
        let progress = LoadProgress::default();
        let [first, second] = [256, 512].map(|id| progress.add(GroupId(id), 1));
        first.expect(100);
        second.expect(100);

        first.on_read(500);
        second.on_read(30);
        assert_eq!(progress.counts().loaded_bytes, 130);

        second.on_shard_loaded();
        let counts = progress.counts();
        assert_eq!((counts.loaded_shards, counts.shards, counts.loaded_bytes), (1, 2, 200));
    }
}
