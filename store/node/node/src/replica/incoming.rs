//! Keeps the rows that another replica sends in a table, until all have arrived.
//!
//! **Problem:** clients must see all of these rows or none. But after a long absence, they contain
//! far more tombstones and expired values than fit into memory. **Idea:** the chunks wait in a
//! table. After the last one, they are merged one by one, and each is spilled before the next.
//! Between two chunks, the worker serves other shards, and the replica can pause.
//!
//! **Invariant:** the tables contain a part of the merged rows only together with the remaining
//! chunks, and with the mark that these are complete. After a start, the merge continues.
//!
//! An outdated replica replaces its data in the same way, so it never has both the old and the new
//! data in memory. Its old rows are deleted before the first chunk is merged.
//!
//! ```text
//! key                               value
//! number of the chunk, big-endian   the chunk
//! 0xff                              the mark: the time of the merge, ms since 1970, big-endian
//! 0xff 0                            nothing; it exists until all old rows are deleted
//! ```

use quorate_crdt::MergedData;
use quorate_table::{Batch, Direction, Read, Row, TableError, TableId, Tables};
use quorate_types::{Bytes, Time};
use std::ops::Bound;

pub const TABLE: TableId = TableId(32);
const COMPLETE_KEY: &[u8] = &[u8::MAX];
const REPLACED_KEY: &[u8] = &[u8::MAX, 0];
/// The number of rows that one batch deletes.
pub const DELETED_ROWS: usize = 10_000;

/// Keeps a chunk. A first one replaces all others.
pub fn keep(tables: &mut dyn Tables, sequence: u64, chunk: Bytes) -> Result<(), TableError> {
    if sequence == 0 {
        discard(tables)?;
    }

    let mut batch = Batch::new();
    batch.put(TABLE, Bytes::copy_from_slice(&sequence.to_be_bytes()), chunk);
    tables.commit(batch)
}

/// Deletes all chunks.
pub fn discard(tables: &mut dyn Tables) -> Result<(), TableError> {
    let mut batch = Batch::new();
    for row in chunks(tables, Bound::Unbounded) {
        batch.delete(TABLE, Bytes::copy_from_slice(&row?.0));
    }
    if batch.is_empty() { Ok(()) } else { tables.commit(batch) }
}

/// Adds the mark that the chunks replace all rows. Call [`Unmerged::begin`] with the same batch.
pub fn mark_replaced(batch: &mut Batch) {
    batch.put(TABLE, Bytes::from_static(REPLACED_KEY), Bytes::new());
}

/// Deletes all rows of the data and then that mark, if it exists.
pub fn delete_replaced(tables: &mut dyn Tables) -> Result<(), TableError> {
    if tables.get(TABLE, REPLACED_KEY)?.is_none() {
        return Ok(());
    }

    let old = tables.snapshot();
    let mut batch = Batch::new();
    for table in quorate_crdt::TABLES {
        for row in old.range(table, (Bound::Unbounded, Bound::Unbounded), Direction::Forward) {
            batch.delete(table, Bytes::copy_from_slice(&row?.0));
            if batch.len() == DELETED_ROWS {
                tables.commit(std::mem::take(&mut batch))?;
            }
        }
    }
    batch.delete(TABLE, Bytes::from_static(REPLACED_KEY));
    tables.commit(batch)
}

/// The complete chunks that are not merged yet.
pub struct Unmerged {
    /// When the next one is merged.
    pub due: Time,
    /// Values that have expired at this time are spilled.
    pub unix_ms: i64,
    /// The key of the last merged chunk. A scan from the start would pass over all deleted ones.
    last: Option<Bytes>,
}

impl Unmerged {
    /// Adds the mark that the chunks are complete. The same batch must store their version.
    pub fn begin(batch: &mut Batch, due: Time, unix_ms: i64) -> Unmerged {
        let time = Bytes::copy_from_slice(&unix_ms.to_be_bytes());
        batch.put(TABLE, Bytes::from_static(COMPLETE_KEY), time);
        Unmerged { due, unix_ms, last: None }
    }

    /// Returns the chunks of an earlier run if they are complete. Otherwise, it deletes them.
    pub fn recover(tables: &mut dyn Tables, due: Time) -> Result<Option<Unmerged>, TableError> {
        let Some(mark) = tables.get(TABLE, COMPLETE_KEY)? else {
            return discard(tables).map(|()| None);
        };

        delete_replaced(tables)?;

        let unreadable =
            |_| TableError::Corrupt { detail: "cannot read the time of a merge".into() };
        let unix_ms = i64::from_be_bytes(mark[..].try_into().map_err(unreadable)?);
        Ok(Some(Unmerged { due, unix_ms, last: None }))
    }

    /// Merges the next chunk, and returns whether there was one. `batch` deletes it, or else the
    /// mark. The changed rows must be in the same batch.
    pub fn merge_next(
        &mut self,
        tables: &dyn Read,
        data: &mut MergedData,
        batch: &mut Batch,
    ) -> Result<bool, TableError> {
        let after = self.last.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let Some((key, chunk)) = chunks(tables, after).next().transpose()? else {
            batch.delete(TABLE, Bytes::from_static(COMPLETE_KEY));
            return Ok(false);
        };
        data.merge_rows(tables, &chunk)?;

        let key = Bytes::copy_from_slice(&key);
        batch.delete(TABLE, key.clone());
        self.last = Some(key);
        Ok(true)
    }
}

fn chunks<'a>(
    tables: &'a dyn Read,
    from: Bound<&[u8]>,
) -> impl Iterator<Item = Result<Row, TableError>> + use<'a> {
    tables.range(TABLE, (from, Bound::Excluded(COMPLETE_KEY)), Direction::Forward)
}

#[cfg(test)]
mod tests {
    use super::{Bound, Bytes, Unmerged, chunks, keep, mark_replaced};
    use quorate_crdt::MergedData;
    use quorate_redis_data::{Command, HashSeed};
    use quorate_table::{Batch, MemoryTables, Tables};
    use quorate_types::{Dot, NodeId, ReplicaId, Time, VersionVector};

    /// The rows of a replica with one key.
    fn chunk(sequence: u64, key: &'static str) -> Bytes {
        let mut data = MergedData::new(1, "causal");
        let mut tables = MemoryTables::new();
        let replica = ReplicaId { node: NodeId(2), incarnation: 1 };
        let set = Command::parse(vec!["set".into(), key.into(), "1".into()], 0).unwrap();
        data.evaluate(&tables, Dot { replica, sequence: sequence + 1 }, 0, 0, &[set]).unwrap();
        let mut batch = Batch::new();
        data.stage(&mut batch);
        tables.commit(batch).unwrap();

        quorate_crdt::rows_since(&tables, &VersionVector::new(), None).unwrap().rows
    }

    #[test]
    fn starts_merge_all_chunks_or_none() {
        for (is_complete, is_replaced, registers) in
            [(true, false, 3), (true, true, 2), (false, false, 1)]
        {
            let mut tables = MemoryTables::new();
            let mut own = MergedData::new(1, "causal");
            let mut batch = Batch::new();
            own.merge_rows(&tables, &chunk(9, "own")).unwrap();
            own.stage(&mut batch);
            tables.commit(batch).unwrap();

            for (sequence, key) in [(0, "old"), (1, "old"), (2, "older"), (0, "a"), (1, "b")] {
                keep(&mut tables, sequence, chunk(sequence, key)).unwrap();
            }
            if is_complete {
                let mut batch = Batch::new();
                Unmerged::begin(&mut batch, Time(0), 0);
                if is_replaced {
                    mark_replaced(&mut batch);
                }
                tables.commit(batch).unwrap();
            }

            let mut data = MergedData::new(1, "causal");
            while let Some(mut unmerged) = Unmerged::recover(&mut tables, Time(0)).unwrap() {
                let mut batch = Batch::new();
                unmerged.merge_next(&tables, &mut data, &mut batch).unwrap();
                data.stage(&mut batch);
                tables.commit(batch).unwrap();
            }

            let data = MergedData::open(&tables, 1, "causal", HashSeed(7)).unwrap();
            assert_eq!(data.registers(), registers);
            assert!(chunks(&tables, Bound::Unbounded).next().is_none());
        }
    }
}
