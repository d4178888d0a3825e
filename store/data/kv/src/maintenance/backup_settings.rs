//! The settings of the continuous backup, which the default keyspace stores for all nodes.
//!
//! **Invariant:** they contain secrets, so they never get into a backup. They are not part of the
//! state hash either, so a restored store has the hash of the original.

use crate::tables::meta::BACKUP_KEY;
use crate::tables::row::META;
use crate::view::View;
use quorate_table::{Bounds, Direction, Read, Row, Rows, Snapshot, TableError, TableId};
use quorate_types::Bytes;
use std::sync::Arc;

impl View {
    /// The last [`crate::Command::BackupSettings`]; empty if there is none. Only nodes interpret
    /// them.
    ///
    /// # Errors
    /// [`TableError`] if the row cannot be read.
    pub fn backup_settings(&self) -> Result<Bytes, TableError> {
        Ok(self.rows.get(META, BACKUP_KEY)?.unwrap_or_default())
    }

    /// All rows except these settings.
    #[must_use]
    pub fn rows_for_backup(&self) -> Arc<dyn Snapshot> {
        Arc::new(WithoutSettings(self.rows.clone()))
    }
}

struct WithoutSettings(Arc<dyn Snapshot>);

impl Read for WithoutSettings {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        if (table, key) == (META, BACKUP_KEY) { Ok(None) } else { self.0.get(table, key) }
    }

    fn range(&self, table: TableId, keys: Bounds<'_>, direction: Direction) -> Rows<'_> {
        let is_secret = move |(key, _): &Row| table == META && key == BACKUP_KEY;
        Box::new(
            self.0
                .range(table, keys, direction)
                .filter(move |row| !row.as_ref().is_ok_and(is_secret)),
        )
    }
}

impl Snapshot for WithoutSettings {
    fn tables(&self) -> Vec<TableId> {
        self.0.tables()
    }
}
