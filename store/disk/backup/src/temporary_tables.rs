//! Tables for few, large rows, such as the pages of Redis data.
//!
//! The values are in a temporary file, and only their places are in memory. So no file is merged,
//! and there is no cache. The space of a replaced value is not used again.

use crate::temporary_file::TemporaryFile;
use quorate_table::{
    Batch, Bounds, Change, Direction, MemoryTables, Persist, Read, Rows, Snapshot, TableError,
    TableId, Tables,
};
use quorate_types::Bytes;
use quorate_types::codec::{Codec, decode_whole};
use std::ops::Deref;
use std::sync::Arc;

/// Tables that disappear with their process. `T` has the place of each value.
pub struct TemporaryTables<T = Box<dyn Tables>> {
    places: T,
    file: Arc<TemporaryFile>,
}

fn failed(error: impl std::fmt::Display) -> TableError {
    TableError::Io { detail: error.to_string().into() }
}

impl TemporaryTables {
    /// # Errors
    /// [`TableError::Io`] if no file can be created in `TMPDIR`.
    pub fn new() -> Result<TemporaryTables, TableError> {
        let file = Arc::new(TemporaryFile::new().map_err(failed)?);
        Ok(TemporaryTables { places: Box::new(MemoryTables::new()), file })
    }
}

impl<T> TemporaryTables<T> {
    fn value_at(&self, place: Bytes) -> Result<Bytes, TableError> {
        let (start, end): (u64, u64) = decode_whole(place).expect("a commit has encoded it");
        self.file.read(&(start..end)).map_err(failed)
    }
}

impl<T: Deref<Target: Read>> Read for TemporaryTables<T> {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        self.places.get(table, key)?.map(|place| self.value_at(place)).transpose()
    }

    fn range(&self, table: TableId, keys: Bounds<'_>, direction: Direction) -> Rows<'_> {
        Box::new(self.places.range(table, keys, direction).map(|row| {
            let (key, place) = row?;
            Ok((key, self.value_at(place)?))
        }))
    }
}

impl Snapshot for TemporaryTables<Arc<dyn Snapshot>> {
    fn tables(&self) -> Vec<TableId> {
        self.places.tables()
    }
}

impl Tables for TemporaryTables {
    fn commit(&mut self, batch: Batch) -> Result<(), TableError> {
        let mut places = Batch::new();
        for Change { table, key, value } in batch {
            let place = value.map(|value| self.file.append(value)).transpose().map_err(failed)?;
            let value = place.map(|place| (place.start, place.end).encoded().into());
            // The key may share its buffer with the values.
            places.push(Change { table, key: Bytes::copy_from_slice(&key), value });
        }
        self.places.commit(places)
    }

    fn snapshot(&self) -> Arc<dyn Snapshot> {
        Arc::new(TemporaryTables { places: self.places.snapshot(), file: self.file.clone() })
    }

    fn persist_handle(&self) -> Arc<dyn Persist> {
        self.places.persist_handle()
    }

    fn len_bytes(&self) -> u64 {
        self.file.len_bytes()
    }
}
