//! Compaction of the history.
//!
//! A log entry sets the compacted revision, so all replicas stop serving older revisions at the same point. The rows
//! that can no longer be read are always the first ones of the history. Each replica deletes them in slices when it
//! has time. This progress is not part of the replicated state.

use crate::marks;
use crate::request::{Outcome, Refusal};
use crate::row::{self, Position};
use crate::state::ReadError;
use crate::store::Store;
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

    /// See [`crate::Kv::compact_slice`].
    pub(crate) fn compact_slice(&mut self, rows_max: usize) -> Result<bool, TableError> {
        assert!(rows_max > 0, "a slice has at least one row");
        if !self.has_garbage() {
            return Ok(false);
        }
        let mut upto = self.meta.compacted;
        bug!(CompactOneTooMany, upto = upto.next().next());
        let (from, to) = (Position::start_of(self.meta.purged).key(), Position::start_of(upto).key());
        let mut doomed = Vec::new();
        {
            let rows = self.rows.read();
            let range =
                rows.range(row::HISTORY, (Bound::Included(&from), Bound::Excluded(&to)), Direction::Forward);
            for item in range.take(rows_max) {
                let (key, value) = item?;
                let change = row::change(&value)?;
                if change.put.is_none() {
                    marks::COMPACTED_DELETION.reach();
                }
                let indexed = change.previous.is_some().then_some(change.key);
                doomed.push((Position::of(&key)?, key, indexed));
            }
        }
        let is_done = doomed.len() < rows_max;
        if !is_done {
            marks::COMPACTED_IN_SLICES.reach();
        }
        self.meta.purged = match doomed.last() {
            Some((last, ..)) if !is_done => last.revision,
            _ => self.meta.compacted,
        };
        for (position, history_key, indexed) in doomed {
            self.rows.delete_unhashed(row::HISTORY, history_key);
            if let Some(key) = indexed {
                self.rows
                    .delete_unhashed(row::VERSIONS, Bytes::from(row::version_key(&key, position.revision)));
            }
        }
        Ok(!is_done)
    }
}
