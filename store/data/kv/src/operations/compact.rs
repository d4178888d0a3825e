//! Compaction of the history.
//!
//! A log entry sets the compacted revision, so all replicas stop serving older revisions at the
//! same point. The rows that can no longer be read are always the first ones of the history. Each
//! replica deletes them in slices when it has time. The events of the compacted revision stay, but
//! without the pairs that they replaced. This progress is not part of the replicated state.

use crate::coverage_points;
use crate::requests::request::{Outcome, Refusal};
use crate::tables::row::{self, Position};
use crate::tables::state::ReadError;
use crate::tables::store::Store;
use quorate_table::{Direction, Read, TableError};
use quorate_types::bug;
use quorate_types::{Bytes, Revision};
use std::ops::Bound;

impl Store {
    pub(crate) fn compact(&mut self, revision: Revision) -> Result<Outcome, ReadError> {
        if revision > self.meta.revision {
            return Err(Refusal::FutureRevision.into());
        }
        if revision.0 < 0 || (self.meta.compacted.0 > 0 && revision <= self.meta.compacted) {
            return Err(Refusal::Compacted { at: self.meta.compacted }.into());
        }
        self.meta.compacted = revision;
        Ok(Outcome::Compacted)
    }

    pub(crate) fn has_garbage(&self) -> bool {
        self.meta.purged < self.meta.compacted
    }

    /// Implements [`crate::Kv::compact_slice`].
    pub(crate) fn compact_slice(&mut self, rows_max: usize) -> Result<bool, TableError> {
        assert!(rows_max > 0, "a slice has at least one row");
        if !self.has_garbage() {
            return Ok(false);
        }
        let mut upto = self.meta.compacted;
        bug!(COMPACT_ONE_TOO_MANY, upto = upto.next().next());
        let from = Position::start_of(self.meta.purged);
        let from = self.trimmed.filter(|trimmed| trimmed.revision == upto).unwrap_or(from);
        let slice = self.slice(from, upto, rows_max)?;
        let is_done = slice.len() < rows_max;
        if !is_done {
            coverage_points::COMPACTED_IN_SLICES.reach();
        }
        self.trimmed =
            slice.last().map(|last| Position { sub: last.position.sub + 1, ..last.position });
        self.meta.purged = match slice.last() {
            Some(last) if !is_done => {
                last.position.revision.min(Revision(self.meta.compacted.0 - 1))
            }
            _ => self.meta.compacted,
        };
        for Obsolete { position, version_key, kept, len_bytes } in slice {
            let key = Bytes::copy_from_slice(&position.key());
            let of_row = kept.as_ref().map_or(key.len() + len_bytes, |kept| len_bytes - kept.len());
            self.meta.purged_len_bytes +=
                (of_row + version_key.as_ref().map_or(0, Bytes::len)) as u64;
            match kept {
                None => self.rows.delete_unhashed(row::HISTORY, key),
                Some(kept) if version_key.is_some() => {
                    self.rows.put_unhashed(row::HISTORY, key, kept);
                }
                Some(_) => {}
            }
            version_key.into_iter().for_each(|key| self.rows.delete_unhashed(row::VERSIONS, key));
        }
        Ok(!is_done)
    }

    /// The next history rows, including those of the compacted revision `upto`.
    fn slice(
        &self,
        from: Position,
        upto: Revision,
        rows_max: usize,
    ) -> Result<Vec<Obsolete>, TableError> {
        let from = from.key();
        let to = Position::start_of(upto.next()).key();
        let rows = self.rows.read();
        let range = rows.range(
            row::HISTORY,
            (Bound::Included(&from), Bound::Excluded(&to)),
            Direction::Forward,
        );
        let obsolete = |item: Result<(Bytes, Bytes), TableError>| {
            let (key, value) = item?;
            let position = Position::of(&key)?;
            let change = row::change(&value)?;
            if change.put.is_none() {
                coverage_points::COMPACTED_DELETION.reach();
            }
            let version_key =
                change.previous.map(|_| row::version_key(&change.key, position.revision).into());
            let kept = (position.revision == upto).then(|| {
                let mut kept = Vec::new();
                row::put_change(&mut kept, &change.key, change.put, None);
                kept.into()
            });
            Ok(Obsolete { position, version_key, kept, len_bytes: value.len() })
        };
        range.take(rows_max).map(obsolete).collect()
    }
}

/// A history row that is deleted or shortened.
struct Obsolete {
    position: Position,
    /// The length of its value.
    len_bytes: usize,
    /// The key of its index row, if it has a replaced pair.
    version_key: Option<Bytes>,
    /// The row without that pair, if it belongs to the compacted revision.
    kept: Option<Bytes>,
}
