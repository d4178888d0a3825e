//! Which present Redis keys give way to loaded ones.

use quorate_membership::{Merge, MergeMode};
use quorate_node::declaration::DATABASES_MAX;
use quorate_redis_data::{is_service_key, key_digest};
use quorate_types::bug;
use std::collections::BTreeSet;

/// Whether a merge concerns this Redis key. Functions, scripts and the keys of services go back
/// only together with all others: the position of a consumer must fit the effects of its messages.
#[must_use]
pub fn selects(merge: &Merge, database: u16, key: &[u8]) -> bool {
    if database >= DATABASES_MAX || is_service_key(key) {
        return merge.mode != MergeMode::Missing && merge.selection.has_all();
    }
    merge.selection.has_database(database) && merge.selection.contains(key)
}

pub(super) struct Replaced {
    pub merge: Merge,
    /// For an import: the hashes of the keys that both sides have. The job has checked the room
    /// for two copies of such a key, and makes only one. A hash is smaller than the other.
    common: BTreeSet<u128>,
}

impl Replaced {
    pub fn new(merge: Merge) -> Replaced {
        Replaced { merge, common: BTreeSet::new() }
    }

    /// Notes a key that is both present and loaded.
    pub fn add_common(&mut self, database: u16, key: &[u8]) {
        if self.merge.mode == MergeMode::Import {
            self.common.insert(key_digest(key, database.into()));
        }
    }

    pub fn contains(&self, database: u16, key: &[u8]) -> bool {
        bug!(UNDO_IGNORES_SELECTION, return true);
        match self.merge.mode {
            MergeMode::Undo => selects(&self.merge, database, key),
            MergeMode::Missing => false,
            MergeMode::Import => self.common.contains(&key_digest(key, database.into())),
        }
    }

    pub fn has_all(&self) -> bool {
        self.merge.mode == MergeMode::Undo && self.merge.selection.has_all()
    }
}
