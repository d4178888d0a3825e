//! The rows of the state machine, including changes that are not committed yet.
//!
//! **Invariant:** the state hash covers exactly the rows that [`StagedRows::replace`] has written.
//! These are the rows on which replicas must agree. All others follow from them, or only concern
//! this replica.

use crate::tables::row;
use quorate_table::{Overlay, Persist, Read, Snapshot, TableError, TableId, Tables};
use quorate_types::{Bytes, StateHash};
use std::sync::Arc;

/// The number of commits between two calls for the size of the tables, because an engine may have
/// to ask the file system.
const LEN_BYTES_INTERVAL: u32 = 64;

pub(crate) struct StagedRows {
    tables: Box<dyn Tables>,
    changes: Overlay,
    hash: StateHash,
    commits: u32,
    len_bytes: u64,
}

impl StagedRows {
    /// `hash` is the state hash of the rows in `tables`.
    pub(crate) fn new(tables: Box<dyn Tables>, hash: StateHash) -> StagedRows {
        let len_bytes = tables.len_bytes();
        StagedRows { tables, changes: Overlay::new(), hash, commits: 0, len_bytes }
    }

    /// All rows, including uncommitted changes.
    pub(crate) fn read(&self) -> impl Read + '_ {
        self.changes.on(&*self.tables)
    }

    /// The rows as of the last commit.
    pub(crate) fn committed(&self) -> &dyn Read {
        &*self.tables
    }

    /// An immutable copy of the committed rows.
    pub(crate) fn snapshot(&self) -> Arc<dyn Snapshot> {
        self.tables.snapshot()
    }

    pub(crate) fn persist_handle(&self) -> Arc<dyn Persist> {
        self.tables.persist_handle()
    }

    pub(crate) fn spare_len_bytes(&self) -> u64 {
        self.tables.spare_len_bytes()
    }

    /// The hash of the replicated rows, including uncommitted changes.
    pub(crate) fn hash(&self) -> StateHash {
        self.hash
    }

    /// The size of the tables as of a recent commit.
    pub(crate) fn len_bytes(&self) -> u64 {
        self.len_bytes
    }

    /// The size of the uncommitted changes.
    pub(crate) fn changes_len_bytes(&self) -> usize {
        self.changes.len_bytes()
    }

    pub(crate) fn has_changes(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Creates, changes or deletes a replicated row. `from` is its current value.
    pub(crate) fn replace(
        &mut self,
        table: TableId,
        key: Bytes,
        from: Option<&[u8]>,
        to: Option<Bytes>,
    ) {
        if let Some(from) = from {
            self.hash.remove(&row::hash(table, &key, from));
        }
        match to {
            Some(to) => {
                self.hash.add(&row::hash(table, &key, &to));
                self.changes.put(table, key, to);
            }
            None => self.changes.delete(table, key),
        }
    }

    /// Sets a row that the state hash does not cover.
    pub(crate) fn put_unhashed(&mut self, table: TableId, key: Bytes, value: Bytes) {
        self.changes.put(table, key, value);
    }

    /// Deletes a row that the state hash does not cover.
    pub(crate) fn delete_unhashed(&mut self, table: TableId, key: Bytes) {
        self.changes.delete(table, key);
    }

    /// Writes all changes atomically.
    ///
    /// # Errors
    /// [`TableError`]; no change is visible.
    pub(crate) fn commit(&mut self) -> Result<(), TableError> {
        self.tables.commit(self.changes.take())?;
        self.commits = self.commits.wrapping_add(1);
        if self.commits.is_multiple_of(LEN_BYTES_INTERVAL) {
            self.len_bytes = self.tables.len_bytes();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::StagedRows;
    use crate::tables::row;
    use quorate_table::{MemoryTables, Read};
    use quorate_types::{Bytes, StateHash};

    #[test]
    fn the_hash_covers_the_current_replicated_rows() {
        let mut rows = StagedRows::new(Box::new(MemoryTables::new()), StateHash::default());
        let bytes = Bytes::from_static;
        rows.put_unhashed(row::HISTORY, bytes(b"h"), bytes(b"0"));
        assert_eq!(rows.hash(), StateHash::default());
        rows.replace(row::LEASES, bytes(b"a"), None, Some(bytes(b"1")));
        let with_one = rows.hash();
        rows.replace(row::LEASES, bytes(b"a"), Some(b"1"), Some(bytes(b"2")));
        assert_ne!(rows.hash(), with_one);
        rows.replace(row::LEASES, bytes(b"a"), Some(b"2"), Some(bytes(b"1")));
        assert_eq!(rows.hash(), with_one);
        assert_eq!(rows.committed().get(row::LEASES, b"a").expect("in memory"), None);
        assert_eq!(rows.read().get(row::LEASES, b"a").expect("in memory"), Some(bytes(b"1")));
        rows.commit().expect("in memory");
        assert!(!rows.has_changes());
        rows.replace(row::LEASES, bytes(b"a"), Some(b"1"), None);
        assert_eq!(rows.hash(), StateHash::default());
    }
}
