//! The pages of a command, as rows of a hidden keyspace with etcd keys. They need no memory there.
//!
//! ```text
//! 'e' | position  =  the effects of the page
//! 'c' | position  =  its checks, if it has any
//! ```
//!
//! A *group* is a page with checks, and the pages without any before it. Its checks are those of
//! all its keys.

use crate::jobs::stop::Stop;
use quorate_kv::{Copied, KeyRange, KeyValue, RangeRequest, View};
use quorate_redis_data::transfer::{Check, Values};
use quorate_redis_data::{Effect, key_digest};
use quorate_types::codec::{Codec, decode_whole};
use quorate_types::{Bytes, Revision};
use std::sync::Arc;

const EFFECTS: u8 = b'e';
const CHECKS: u8 = b'c';
/// The rows have no history, so any revision will do.
const REVISION: Revision = Revision(1);
/// How many pages one step adds to the index.
const INDEXED_PAGES: usize = 32;

pub(in crate::jobs) struct Staged {
    view: Arc<View>,
    /// A random number of the command, so that no client can choose a name with the hash of
    /// another.
    seed: u64,
    /// The hashes of all keys. They are in order once the index is complete.
    hashes: Vec<u64>,
    /// The position from which pages are not in the index. `None` once all are.
    unindexed: Option<u64>,
    /// The keys that the command has announced and that the index lacks, by database.
    unseen: Vec<u64>,
}

fn row_key(kind: u8, position: u64) -> Bytes {
    [&[kind][..], &position.to_be_bytes()].concat().into()
}

/// The rows that store a page.
pub(in crate::jobs) fn rows_of(Values { effects, checks, position, .. }: Values) -> Copied {
    let row = |kind, value: Vec<u8>| KeyValue {
        key: row_key(kind, position),
        value: value.into(),
        lease: None,
        create_revision: REVISION,
        mod_revision: REVISION,
        version: 1,
    };
    let of_checks = (!checks.is_empty()).then(|| row(CHECKS, checks.encoded()));
    let of_effects = (!effects.is_empty()).then(|| row(EFFECTS, effects.encoded()));
    let pairs = of_checks.into_iter().chain(of_effects).collect();
    Copied { revision: REVISION, pairs, ..Copied::default() }
}

pub(super) fn incomplete() -> Stop {
    Stop::Fail("the data that the cluster has received differs from the source".to_owned())
}

impl Staged {
    /// `keys` are the numbers of the keys of the source, by database.
    pub fn new(view: Arc<View>, seed: u64, keys: Vec<u64>) -> Staged {
        Staged { view, seed, hashes: Vec::new(), unindexed: Some(0), unseen: keys }
    }

    /// Adds some pages to the index. Returns whether it is complete.
    pub(super) fn index(&mut self) -> Result<bool, Stop> {
        for _ in 0..INDEXED_PAGES {
            let Some(first) = self.unindexed else { return Ok(true) };
            let Some((position, checks)) = self.checks_from(first)? else {
                self.unindexed = None;
                self.hashes.sort_unstable();
                return if self.unseen.iter().all(|keys| *keys == 0) {
                    Ok(true)
                } else {
                    Err(incomplete())
                };
            };

            for Check { database, key, .. } in checks {
                self.hashes.push(self.hash(database, &key));
                if let Some(keys) = self.unseen.get_mut(usize::from(database)) {
                    *keys = keys.checked_sub(1).ok_or_else(incomplete)?;
                }
            }
            self.unindexed = Some(position.checked_add(1).ok_or_else(incomplete)?);
        }
        Ok(false)
    }

    pub(super) fn contains(&self, database: u16, key: &[u8]) -> bool {
        assert!(self.unindexed.is_none(), "the index is complete");
        self.hashes.binary_search(&self.hash(database, key)).is_ok()
    }

    fn hash(&self, database: u16, key: &[u8]) -> u64 {
        key_digest(key, self.seed ^ u64::from(database)) as u64
    }

    /// The position and the checks of the first page from `first` on that has any.
    pub(super) fn checks_from(&self, first: u64) -> Result<Option<(u64, Vec<Check>)>, Stop> {
        self.row_from(CHECKS, first)
    }

    /// The same for effects.
    pub(super) fn effects_from(&self, first: u64) -> Result<Option<(u64, Vec<Effect>)>, Stop> {
        self.row_from(EFFECTS, first)
    }

    fn row_from<T: Codec>(&self, kind: u8, first: u64) -> Result<Option<(u64, T)>, Stop> {
        let range = KeyRange { key: row_key(kind, first), ..KeyRange::prefix(&[kind]) };
        let request = RangeRequest { range, limit: 1, ..RangeRequest::default() };
        let Some(KeyValue { key, value, .. }) = self.view.range(&request)?.kvs.pop() else {
            return Ok(None);
        };
        let position = key[1..].try_into().map(u64::from_be_bytes).map_err(|_| incomplete())?;
        Ok(Some((position, decode_whole(value).map_err(|_| incomplete())?)))
    }
}
