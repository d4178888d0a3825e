//! The keys with their revisions, and the two changes of a key: put and delete.
//!
//! **Invariant:** the current pairs, their history, their counts, the keys of leases and the events
//! change together.

use crate::requests::event::{Event, EventKind};
use crate::requests::request::KeyValue;
use crate::tables::count::Counts;
use crate::tables::count_tree::CountTree;
use crate::tables::meta::{Meta, MetaError};
use crate::tables::row::{self, Position, PutMeta, Stored};
use crate::tables::staged_rows::StagedRows;
use crate::tables::state::StoreState;
use quorate_table::{TableError, Tables};
use quorate_types::{Bytes, LeaseId, Revision};

pub(crate) struct Store {
    /// Leases, sessions, alarms and access rules have their rows here, too.
    pub(crate) rows: StagedRows,
    pub(crate) meta: Meta,
    /// The position after the last slice of a compaction, since the store was opened.
    pub(crate) trimmed: Option<Position>,
    counts: Counts,
    /// The changes since the last commit.
    events: Vec<Event>,
}

/// The new revision of an entry. The store adopts it only if something changed.
pub(crate) struct Writing {
    revision: Revision,
    next_sub: u32,
}

impl Writing {
    /// Whether the entry has changed anything so far.
    pub(crate) fn has_changes(&self) -> bool {
        self.next_sub > 0
    }

    /// The newest revision that a read within the entry can request.
    pub(crate) fn readable(&self) -> Revision {
        if self.has_changes() { self.revision } else { Revision(self.revision.0 - 1) }
    }

    fn next(&mut self) -> Position {
        let position = Position { revision: self.revision, sub: self.next_sub };
        self.next_sub += 1;
        position
    }
}

impl Store {
    pub(crate) fn open(tables: Box<dyn Tables>) -> Result<Self, MetaError> {
        let (meta, hash) = Meta::open(&*tables)?;
        let counts = Counts::open(&*tables)?;
        Ok(Store {
            rows: StagedRows::new(tables, hash),
            meta,
            trimmed: None,
            counts,
            events: Vec::new(),
        })
    }

    pub(crate) fn counts(&self) -> &CountTree {
        self.counts.tree()
    }

    /// The size of the uncommitted rows and events. Events keep values that a later change has
    /// replaced in the rows, but the history has these, too.
    pub(crate) fn pending_len_bytes(&self) -> usize {
        self.rows.changes_len_bytes() + self.events.len() * size_of::<Event>()
    }

    /// Reads the state including uncommitted changes. `revision` is the newest one that a request
    /// may name.
    pub(crate) fn read<T>(&self, revision: Revision, read: impl FnOnce(&StoreState<'_>) -> T) -> T {
        let rows = self.rows.read();
        let compacted = self.meta.compacted;
        read(&StoreState {
            rows: &rows,
            counts: self.counts(),
            revision,
            compacted,
            count_cache: None,
            charge: None,
        })
    }

    /// Writes all changes and returns their events. `None` if nothing has changed since
    /// `committed`.
    pub(crate) fn commit(&mut self, committed: &Meta) -> Result<Option<Vec<Event>>, TableError> {
        if !self.rows.has_changes() && self.meta == *committed {
            assert!(self.events.is_empty(), "each event changes a row");
            return Ok(None);
        }

        self.counts.stage(&mut self.rows);
        // The applied index and the hash are in the same atomic batch as the data.
        let (key, value) = self.meta.row(self.rows.hash());
        self.rows.put_unhashed(row::META, key, value);
        self.rows.commit()?;
        Ok(Some(std::mem::take(&mut self.events)))
    }

    /// Starts the next revision.
    pub(crate) fn begin(&self) -> Writing {
        Writing { revision: self.meta.revision.next(), next_sub: 0 }
    }

    /// Completes the revision if the entry changed anything.
    pub(crate) fn end(&mut self, writing: &Writing) {
        assert_eq!(
            writing.revision,
            self.meta.revision.next(),
            "only one revision is written at a time"
        );
        if writing.has_changes() {
            self.meta.revision = writing.revision;
        }
    }

    /// Writes `key`. `previous` is its current pair.
    pub(crate) fn stage_put(
        &mut self,
        writing: &mut Writing,
        key: &Bytes,
        value: Bytes,
        lease: Option<LeaseId>,
        previous: Option<Stored>,
    ) -> Result<(), TableError> {
        let position = writing.next();
        let before = previous.as_ref().map(|stored| &stored.pair);
        let pair = KeyValue {
            key: key.clone(),
            create_revision: before.map_or(position.revision, |pair| pair.create_revision),
            mod_revision: position.revision,
            version: before.map_or(1, |pair| pair.version + 1),
            value,
            lease,
        };

        // One buffer contains all rows of a change.
        let mut out = Vec::with_capacity(
            row::pair_len_max(&pair.value) + self.change_len_max(key, previous.as_ref()),
        );
        row::put_pair(&mut out, &pair);
        let row_end = out.len();
        let (buffer, _) = self.stage_change(out, position, key, Some(&pair), previous.as_ref());
        self.put_current(&pair, buffer.slice(..row_end), previous.as_ref())?;

        self.events.push(Event {
            kind: EventKind::Put,
            kv: pair,
            prev_kv: previous.map(|stored| stored.pair),
        });
        Ok(())
    }

    /// Deletes the key whose current pair is `previous`. Returns that pair in the memory of its
    /// history row, which the event shares. So the value is in memory only once.
    pub(crate) fn stage_delete(&mut self, writing: &mut Writing, previous: &Stored) -> KeyValue {
        let position = writing.next();
        let key = Bytes::copy_from_slice(&previous.pair.key);
        let out = Vec::with_capacity(self.change_len_max(&key, Some(previous)));
        let (_, change) = self.stage_change(out, position, &key, None, Some(previous));

        // A history row ends with the previous value.
        let value = change.slice(change.len() - previous.pair.value.len()..);
        let pair = KeyValue { key: key.clone(), value, ..previous.pair };

        self.delete_current(&key, previous);
        let kv = KeyValue { key, mod_revision: position.revision, ..KeyValue::default() };
        self.events.push(Event { kind: EventKind::Delete, kv, prev_kv: Some(pair.clone()) });
        pair
    }

    /// Repeats a change from a backup: `pair`, or a deletion. It has a history row if its revision
    /// is readable.
    pub(crate) fn import(
        &mut self,
        position: Position,
        key: &Bytes,
        pair: Option<&KeyValue>,
        previous: Option<&Stored>,
    ) -> Result<(), TableError> {
        self.meta.revision = self.meta.revision.max(position.revision);
        if position.revision >= self.meta.compacted {
            // Pairs from before the compacted revision are not readable, so no replica needs them.
            let previous = previous.filter(|_| position.revision > self.meta.compacted);
            self.stage_change(Vec::new(), position, key, pair, previous);
        }

        if let Some(pair) = pair {
            let mut out = Vec::with_capacity(row::pair_len_max(&pair.value));
            row::put_pair(&mut out, pair);
            self.put_current(pair, Bytes::from(out), previous)?;
        } else if let Some(previous) = previous {
            self.delete_current(key, previous);
        }
        Ok(())
    }

    fn put_current(
        &mut self,
        pair: &KeyValue,
        row: Bytes,
        previous: Option<&Stored>,
    ) -> Result<(), TableError> {
        self.set_current(&pair.key, Some(row), previous);
        self.move_lease(&pair.key, previous.and_then(|stored| stored.pair.lease), pair.lease);
        if previous.is_none() {
            self.counts.created(&pair.key, &self.rows.read())?;
        }
        Ok(())
    }

    fn delete_current(&mut self, key: &Bytes, previous: &Stored) {
        self.set_current(key, None, Some(previous));
        self.move_lease(key, previous.pair.lease, None);
        self.counts.deleted(key);
    }

    /// Replaces or deletes the row of the current pair.
    fn set_current(&mut self, key: &Bytes, row: Option<Bytes>, previous: Option<&Stored>) {
        let from = previous.map(|stored| &stored.row[..]);
        let len_bytes = |row: Option<&[u8]>| row.map_or(0, |row| (key.len() + row.len()) as u64);
        self.meta.live_len_bytes += len_bytes(row.as_deref());
        self.meta.live_len_bytes -= len_bytes(from);
        self.rows.replace(row::CURRENT, key.clone(), from, row);
    }

    fn change_len_max(&self, key: &[u8], previous: Option<&Stored>) -> usize {
        let version_len = if previous.is_some() { row::escaped_len(key) + 8 } else { 0 };
        // The key of a history row has 12 bytes.
        12 + row::change_len_max(key, previous) + version_len
    }

    /// Stages the history row of a change, and its index row if the change replaces a pair. Appends
    /// both to `out` and returns the whole buffer and the history row.
    fn stage_change(
        &mut self,
        mut out: Vec<u8>,
        position: Position,
        key: &[u8],
        pair: Option<&KeyValue>,
        previous: Option<&Stored>,
    ) -> (Bytes, Bytes) {
        let put = pair.map(|&KeyValue { create_revision, version, lease, .. }| PutMeta {
            create_revision,
            version,
            lease,
        });

        let key_start = out.len();
        out.extend_from_slice(&position.key());
        let change_start = out.len();
        row::put_change(&mut out, key, put, previous);
        let version_start = out.len();
        if previous.is_some() {
            row::put_version_key(&mut out, key, position.revision);
        }

        let buffer = Bytes::from(out);
        let part = |from: usize, to: usize| buffer.slice(from..to);
        let change = part(change_start, version_start);
        self.meta.recorded_len_bytes += (buffer.len() - key_start) as u64;
        self.rows.put_unhashed(row::HISTORY, part(key_start, change_start), change.clone());
        if previous.is_some() {
            let sub = row::number_row(u64::from(position.sub));
            self.rows.put_unhashed(row::VERSIONS, part(version_start, buffer.len()), sub);
        }
        (buffer, change)
    }

    /// Moves `key` from one lease to another.
    fn move_lease(&mut self, key: &[u8], from: Option<LeaseId>, to: Option<LeaseId>) {
        if from == to {
            return;
        }
        if let Some(id) = from {
            self.rows.delete_unhashed(row::LEASE_KEYS, row::lease_member_key(id, key));
        }
        if let Some(id) = to {
            self.rows.put_unhashed(row::LEASE_KEYS, row::lease_member_key(id, key), Bytes::new());
        }
    }
}
