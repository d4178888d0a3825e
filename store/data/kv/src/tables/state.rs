//! A consistent state of the store for reads: a published view, or the state of a machine while it
//! executes an entry.

use crate::coverage_points;
use crate::requests::request::{KeyRange, KeyValue, Refusal};
use crate::tables::count;
use crate::tables::count_cache::CountCache;
use crate::tables::count_tree::CountTree;
use crate::tables::row::{self, Stored};
use quorate_table::{Direction, Read, TableError};
use quorate_types::Revision;

/// Why a read failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReadError {
    /// The request was rejected.
    #[error("the read was refused: {0}")]
    Refused(Refusal),
    /// The tables failed, and the node must stop.
    #[error("{0}")]
    Tables(#[from] TableError),
}

impl From<Refusal> for ReadError {
    fn from(refusal: Refusal) -> Self {
        ReadError::Refused(refusal)
    }
}

/// Pairs in the order of their keys.
pub(crate) type Pairs<'a> = Box<dyn Iterator<Item = Result<KeyValue, TableError>> + 'a>;

/// Charges a request for reading a row of this length. Fails if that exceeds its budget.
pub(crate) type Charge<'a> = &'a dyn Fn(usize) -> Result<(), TableError>;

/// The revision that a read uses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReadRevision {
    /// The newest state.
    Now,
    /// An older revision that is not compacted.
    Past(Revision),
}

#[derive(Clone, Copy)]
pub(crate) struct StoreState<'a> {
    pub(crate) rows: &'a dyn Read,
    pub(crate) counts: &'a CountTree,
    /// The newest revision. In a transaction that has already changed something, this is the new
    /// one.
    pub(crate) revision: Revision,
    pub(crate) compacted: Revision,
    /// Only for a committed state.
    pub(crate) count_cache: Option<&'a CountCache>,
    /// Is charged the steps for old pairs.
    pub(crate) charge: Option<Charge<'a>>,
}

impl<'a> StoreState<'a> {
    /// Checks the revision of a request. 0 or less means the current one, but a negative one in a
    /// transaction is compared as it is.
    pub(crate) fn at(&self, revision: i64, in_txn: bool) -> Result<ReadRevision, Refusal> {
        // Without a compaction, the store behaves as if it were compacted at -1 (etcd's initial
        // value).
        let floor = if self.compacted.0 == 0 { -1 } else { self.compacted.0 };
        match revision {
            _ if revision > self.revision.0 => Err(Refusal::FutureRevision),
            0 => Ok(ReadRevision::Now),
            _ if revision < 0 && !in_txn => Ok(ReadRevision::Now),
            _ if revision < floor => {
                coverage_points::READ_COMPACTED.reach();
                Err(Refusal::Compacted { at: self.compacted })
            }
            _ if revision < 0 || revision == self.revision.0 => Ok(ReadRevision::Now),
            _ => Ok(ReadRevision::Past(Revision(revision))),
        }
    }

    /// The current pair of `key`.
    pub(crate) fn get(&self, key: &quorate_types::Bytes) -> Result<Option<Stored>, TableError> {
        let Some(row) = self.rows.get(row::CURRENT, key)? else { return Ok(None) };
        Ok(Some(Stored { pair: row::pair(key.clone(), &row)?, row }))
    }

    /// The current pairs in `range`, with their rows.
    pub(crate) fn stored(
        &self,
        range: &KeyRange,
        direction: Direction,
    ) -> impl Iterator<Item = Result<Stored, TableError>> + use<'a> {
        self.rows.range(row::CURRENT, range.bounds(), direction).map(|item| {
            let (key, row) = item?;
            Ok(Stored { pair: row::pair(key, &row)?, row })
        })
    }

    /// The current pairs in `range`, sorted by key.
    pub(crate) fn current_pairs(&self, range: &KeyRange) -> Result<Pairs<'a>, TableError> {
        if range.is_one_key() {
            return Ok(Box::new(self.get(&range.key)?.map(|stored| Ok(stored.pair)).into_iter()));
        }
        Ok(Box::new(
            self.stored(range, Direction::Forward).map(|item| item.map(|stored| stored.pair)),
        ))
    }

    pub(crate) fn current_count(&self, range: &KeyRange) -> Result<u64, TableError> {
        count::count(self.counts, self.rows, range)
    }
}
