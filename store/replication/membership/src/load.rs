//! The record of a job whose data comes from a command: a restore, an undo, a dump file or an
//! import.
//!
//! Source: ADR 51.

use quorate_types::{Bytes, GroupId, layout};
use std::collections::BTreeMap;

/// A preview has this many keys for each kind of change, and this many bytes of each key.
const SAMPLES_MAX: usize = 5;
const SAMPLE_BYTES_MAX: usize = 100;

/// The task of such a job. The command fills a hidden keyspace, and the controller does the rest.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Load {
    /// Where the data comes from, in a few words and without secrets.
    pub source: String,
    /// A random number of the command. No other one can send data.
    pub token: u64,
    /// The declaration of the keyspace that has the data in the end.
    pub declaration: String,
    /// The serving keyspace that gets the data. `None`: the job creates one.
    pub into: Option<(GroupId, Merge)>,
    /// The size of the data: in memory for Redis data, on disk for etcd keys.
    pub len_bytes: u64,
    pub sealed: Option<Sealed>,
    /// Whether the operator has agreed to change the serving keyspace.
    pub is_approved: bool,
    /// Whether the job fails if a loaded Redis key is present.
    pub overwrites_nothing: bool,
    /// Whether it is meant to receive data until a disaster.
    pub is_standby: bool,
}

/// The command has sent and compared all its keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sealed {
    /// The attempt that has them.
    pub epoch: u32,
    /// Their numbers, by database. etcd keys have a single one.
    pub keys: Vec<u64>,
    /// Those of them with a time to live.
    pub expiring: Vec<u64>,
}

/// How loaded keys and present ones are combined.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Merge {
    pub mode: MergeMode,
    /// All other keys keep their present values.
    pub selection: Selection,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MergeMode {
    /// The loaded keys replace the present ones, and present keys that were not loaded are deleted.
    Undo,
    /// Loaded keys are added where there is no present one.
    Missing,
    /// Loaded keys replace those with the same name. etcd keys keep their revisions, and need an
    /// empty keyspace.
    Import,
}

/// Some keys, by their databases and prefixes. The default has all keys.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Selection {
    /// Empty for all databases, and for etcd keys.
    pub databases: Vec<u16>,
    /// Empty for all keys.
    pub prefixes: Vec<Bytes>,
    pub excluded: Vec<Bytes>,
}

/// What a merge does to the keys of a serving keyspace.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct KeyChanges {
    pub created: u64,
    pub changed: u64,
    pub deleted: u64,
}

/// What a merge would change, as the operator sees it before the approval.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Preview {
    /// Only those with a change. etcd keys are in database 0.
    pub databases: BTreeMap<u16, KeyChanges>,
    /// The first few keys for each kind of change.
    pub samples: Vec<Sample>,
    /// Whether the changes need several writes, so that readers can see a part of them.
    pub shows_parts: bool,
}

/// One key that a merge would change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sample {
    pub database: u16,
    /// Cut after 100 bytes.
    pub key: Bytes,
    /// Whether the key exists before the merge, and afterward.
    pub existed: bool,
    pub exists: bool,
}

layout! {
    struct Preview { databases, samples, shows_parts }
    struct Sample { database, key, existed, exists }
    struct Load { source, token, declaration, into, len_bytes, sealed, is_approved, overwrites_nothing, is_standby }
    struct Sealed { epoch, keys, expiring }
    struct Merge { mode, selection }
    struct Selection { databases, prefixes, excluded }
    struct KeyChanges { created, changed, deleted }
    enum MergeMode: "mode of a merge" {
        1 = Undo,
        2 = Missing,
        3 = Import,
    }
}

impl Selection {
    #[must_use]
    pub fn has_database(&self, database: u16) -> bool {
        self.databases.is_empty() || self.databases.contains(&database)
    }

    /// Whether the prefixes select the key.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        let has_any = |prefixes: &[Bytes]| prefixes.iter().any(|prefix| key.starts_with(prefix));
        (self.prefixes.is_empty() || has_any(&self.prefixes)) && !has_any(&self.excluded)
    }

    #[must_use]
    pub fn has_all(&self) -> bool {
        self.databases.is_empty() && self.prefixes.is_empty() && self.excluded.is_empty()
    }

    /// The first key from this one on that has one of the prefixes.
    #[must_use]
    pub fn skip_to(&self, key: Bytes) -> Option<Bytes> {
        if self.prefixes.is_empty() || self.prefixes.iter().any(|prefix| key.starts_with(prefix)) {
            return Some(key);
        }
        self.prefixes.iter().filter(|prefix| **prefix > key).min().cloned()
    }
}

impl Preview {
    /// Counts a change of one key, by whether it exists before and afterward.
    pub fn count(&mut self, database: u16, key: &[u8], existed: bool, exists: bool) {
        self.databases.entry(database).or_default().count(existed, exists);

        let is_alike = |sample: &&Sample| (sample.existed, sample.exists) == (existed, exists);
        if self.samples.iter().filter(is_alike).count() < SAMPLES_MAX {
            let key = Bytes::copy_from_slice(&key[..key.len().min(SAMPLE_BYTES_MAX)]);
            self.samples.push(Sample { database, key, existed, exists });
        }
    }

    /// The changes of all databases.
    #[must_use]
    pub fn total(&self) -> KeyChanges {
        self.databases.values().copied().sum()
    }
}

impl std::iter::Sum for KeyChanges {
    fn sum<I: Iterator<Item = KeyChanges>>(all: I) -> KeyChanges {
        all.fold(KeyChanges::default(), |sum, more| KeyChanges {
            created: sum.created + more.created,
            changed: sum.changed + more.changed,
            deleted: sum.deleted + more.deleted,
        })
    }
}

impl KeyChanges {
    /// Counts a change of one key, by whether it exists before and afterward.
    pub fn count(&mut self, existed: bool, exists: bool) {
        match (existed, exists) {
            (false, true) => self.created += 1,
            (true, true) => self.changed += 1,
            (true, false) => self.deleted += 1,
            (false, false) => unreachable!("that is no change"),
        }
    }
}
