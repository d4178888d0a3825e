//! Past events, read from the history rows of a view.

use crate::requests::event::{Event, EventKind, History, HistoryError};
use crate::requests::request::KeyValue;
use crate::tables::old_revisions;
use crate::tables::row::{self, Change, Position};
use crate::view::View;
use quorate_table::{Direction, TableError};
use quorate_types::{Bytes, Revision};
use std::ops::Bound;

impl History for View {
    fn revision(&self) -> Revision {
        View::revision(self)
    }

    fn compacted(&self) -> Revision {
        View::compacted(self)
    }

    fn events(
        &self,
        from: Revision,
        max_revisions: usize,
        max_len_bytes: usize,
        out: &mut Vec<Event>,
    ) -> Result<Revision, HistoryError> {
        let compacted = View::compacted(self);
        if from < compacted {
            return Err(HistoryError::Compacted { at: compacted });
        }
        let start = Position::start_of(from.max(Revision(0))).key();
        let mut revisions = 0;
        let mut len_bytes = 0;
        let mut last = None;
        for item in self.rows.range(
            row::HISTORY,
            (Bound::Included(&start), Bound::Unbounded),
            Direction::Forward,
        ) {
            let (key, value) = item?;
            let revision = Position::of(&key)?.revision;
            if last != Some(revision) {
                if revisions == max_revisions || len_bytes > max_len_bytes {
                    return Ok(revision);
                }
                revisions += 1;
                last = Some(revision);
            }
            let event = self.event(revision, row::change(&value)?)?;
            len_bytes += event.kv.key.len() + event.kv.value.len();
            len_bytes += event.prev_kv.as_ref().map_or(0, |pair| pair.key.len() + pair.value.len());
            out.push(event);
        }
        Ok(View::revision(self).next().max(from))
    }
}

impl View {
    /// The event that a history row describes.
    pub(crate) fn event(&self, revision: Revision, change: Change) -> Result<Event, TableError> {
        // Pairs from before the compacted revision are gone for readers, even if the tables still
        // contain them.
        let keeps_previous = revision > View::compacted(self);
        let prev_kv = change.previous.filter(|_| keeps_previous).map(|stored| stored.pair);
        let Some(put) = change.put else {
            let kv = KeyValue { key: change.key, mod_revision: revision, ..KeyValue::default() };
            return Ok(Event { kind: EventKind::Delete, kv, prev_kv });
        };
        let value = self.value_written_at(revision, &change.key)?;
        let kv = KeyValue {
            key: change.key,
            create_revision: put.create_revision,
            mod_revision: revision,
            version: put.version,
            value,
            lease: put.lease,
        };
        Ok(Event { kind: EventKind::Put, kv, prev_kv })
    }

    /// The value that the put of `key` at `revision` wrote. It is in the next change of the key, or
    /// else it is still current.
    fn value_written_at(&self, revision: Revision, key: &Bytes) -> Result<Bytes, TableError> {
        match old_revisions::pair_at(&*self.rows, key, revision)? {
            Some(pair) if pair.mod_revision == revision => Ok(pair.value),
            _ => Err(row::corrupt("history without the value of", key)),
        }
    }
}
