//! What a shard knows about the last job that has merged restored keys into it.
//!
//! The record is replicated like a prepared transaction, so it survives a change of the leader. It
//! stays after the end of its job, so that a late request of that job does nothing.
//!
//! Source: ADR 80.

use crate::databases::database::DATABASES_DEFAULT;
use crate::databases::keys::is_service_key;
use bytes::Bytes;
use quorate_membership::{KeyChanges, Merge, MergeMode};
use quorate_types::{bug, layout};

/// The last merge of a shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MergeRecord {
    /// The version of the catalog that has announced the merge. It identifies the merge.
    pub version: u64,
    /// The id of its job, and how many shards take part.
    pub job: u64,
    pub shards: usize,
    pub merge: Merge,
    pub has_ended: bool,
    /// The turn of the runner that may write, and the number of its last write.
    pub turn: u64,
    pub number: u64,
    /// The ordinal of the last restored key that was completed here.
    pub completed: u64,
    /// The key whose value needs further writes.
    pub unfinished: Option<Unfinished>,
    /// The time of the first lock or write, in milliseconds since 1970.
    pub first_write_ms: Option<i64>,
    pub changes: KeyChanges,
    /// The first key that has failed its check after it was written.
    pub different: Option<Bytes>,
}

/// A key of which a merge has written a part. Clients wait for it, and it does not expire.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Unfinished {
    pub database: u16,
    pub key: Bytes,
    pub existed: bool,
}

layout! {
    struct MergeRecord {
        version, job, shards, merge, has_ended, turn, number, completed, unfinished, first_write_ms, changes, different
    }
    struct Unfinished { database, key, existed }
}

/// Whether a merge concerns this key.
///
/// The keys of services go back only with their whole database: the position of a consumer must
/// fit the effects of its messages. Functions go back only with all keys. Scripts belong to the
/// present, because clients remember that they have loaded them.
#[must_use]
pub fn selects(merge: &Merge, database: u16, key: &[u8]) -> bool {
    const FUNCTIONS: u16 = DATABASES_DEFAULT;
    let Merge { mode, selection } = merge;
    let replaces = *mode != MergeMode::Missing;

    match database {
        ..FUNCTIONS if !selection.has_database(database) => false,
        ..FUNCTIONS if is_service_key(key) => {
            replaces && selection.prefixes.is_empty() && selection.excluded.is_empty()
        }
        ..FUNCTIONS => selection.contains(key),
        FUNCTIONS => replaces && selection.has_all(),
        _ => *mode == MergeMode::Import,
    }
}

impl MergeRecord {
    pub(crate) fn new(version: u64, job: u64, shards: usize, merge: Merge) -> MergeRecord {
        MergeRecord {
            version,
            job,
            shards,
            merge,
            has_ended: false,
            turn: 0,
            number: 0,
            completed: 0,
            unfinished: None,
            first_write_ms: None,
            changes: KeyChanges::default(),
            different: None,
        }
    }

    /// Whether clients must not change this key. `None` stands for all keys of the database.
    pub(crate) fn holds(&self, database: u16, key: Option<&Bytes>) -> bool {
        bug!(UNDO_HOLDS_NOTHING, return false);
        if self.has_ended || self.merge.mode != MergeMode::Undo {
            return false;
        }
        match key {
            Some(key) => selects(&self.merge, database, key),
            None if database < DATABASES_DEFAULT => self.merge.selection.has_database(database),
            None => selects(&self.merge, database, &[]),
        }
    }

    /// If these records of all shards of a keyspace show a part of a merge: its job, and the time
    /// of its first write in milliseconds since 1970.
    #[must_use]
    pub fn partial_since(records: &[MergeRecord]) -> Option<(u64, i64)> {
        let newest = records.iter().max_by_key(|record| record.version)?;
        let of_newest = records.iter().filter(|record| record.version == newest.version);

        let ended = of_newest.clone().filter(|record| record.has_ended).count();
        let first_write_ms = of_newest.filter_map(|record| record.first_write_ms).min()?;
        (ended < newest.shards).then_some((newest.job, first_write_ms))
    }
}
