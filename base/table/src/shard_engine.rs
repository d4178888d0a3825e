//! The tables of one shard, which a snapshot can replace.
//!
//! **Problem:** a replica that is far behind gets new tables from its leader. But the shards of a keyspace share
//! their tables, so a shard cannot replace them as a whole. **Idea:** each shard has two areas. Its rows are in one of
//! them, and a snapshot is collected in the other one. A single row says which area is current.
//!
//! **Invariant:** after a crash, the shard has its old rows or all new ones.
//!
//! ```text
//! key    =  shard u8 | area u8 | the key
//! area 0    has one row in table 30, `current`: the number of the current area, 1 or 2
//! ```

use crate::{Batch, Direction, Engine, ShardedTables, TableError, TableId, Tables};
use quorate_types::{Bytes, Lock};
use std::ops::Bound;
use std::sync::Mutex;

const TABLE: TableId = TableId(30);
const CURRENT: &[u8] = b"current";
const AREAS: [u8; 2] = [1, 2];
/// How many rows are deleted together.
const BATCH_ROWS: usize = 1_000;

/// The tables of one shard. It ignores the names of spaces.
pub struct ShardEngine {
    areas: ShardedTables,
    /// The area that says which one is current.
    current: Mutex<Box<dyn Tables>>,
}

impl ShardEngine {
    /// `shard` is the result of [`ShardedTables::shard`].
    #[must_use]
    pub fn new(shard: Box<dyn Tables>) -> ShardEngine {
        let areas = ShardedTables::new(shard);
        ShardEngine { current: Mutex::new(areas.shard(0)), areas }
    }

    /// The number of the current area, and that of the other one.
    fn areas(&self) -> Result<(u8, u8), TableError> {
        let [first, second] = AREAS;
        match self.current.hold().get(TABLE, CURRENT)?.as_deref() {
            None | Some([1]) => Ok((first, second)),
            Some([2]) => Ok((second, first)),
            Some(other) => {
                Err(TableError::Corrupt { detail: format!("{other:?} is not an area of a shard").into() })
            }
        }
    }

    /// The tables of an area without rows.
    fn cleared(&self, area: u8) -> Result<Box<dyn Tables>, TableError> {
        let mut tables = self.areas.shard(area);
        let rows = tables.snapshot();
        for table in rows.tables() {
            let mut batch = Batch::new();
            for (position, row) in
                rows.range(table, (Bound::Unbounded, Bound::Unbounded), Direction::Forward).enumerate()
            {
                batch.delete(table, row?.0);
                if position % BATCH_ROWS == BATCH_ROWS - 1 {
                    tables.commit(std::mem::take(&mut batch))?;
                }
            }
            if !batch.is_empty() {
                tables.commit(batch)?;
            }
        }
        Ok(tables)
    }
}

impl Engine for ShardEngine {
    fn open(&self, _: &str) -> Result<Box<dyn Tables>, TableError> {
        let (current, other) = self.areas()?;
        // A crash may have left rows there.
        self.cleared(other)?;
        Ok(self.areas.shard(current))
    }

    fn stage(&self, _: &str) -> Result<Box<dyn Tables>, TableError> {
        self.cleared(self.areas()?.1)
    }

    fn promote(&self, _: &str, staged: Box<dyn Tables>) -> Result<Box<dyn Tables>, TableError> {
        let (old, new) = self.areas()?;
        {
            let mut current = self.current.hold();
            let mut batch = Batch::new();
            batch.put(TABLE, Bytes::from_static(CURRENT), Bytes::copy_from_slice(&[new]));
            current.commit(batch)?;
            // Earlier commits are durable before this one.
            current.persist_handle().persist()?;
        }
        self.cleared(old)?;
        Ok(staged)
    }

    /// The rows of a shard are deleted with the space of its keyspace.
    fn remove(&self, _: &dyn Fn(&str) -> bool) -> Result<(), TableError> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{BATCH_ROWS, ShardEngine};
    use crate::{Batch, Direction, Engine, LaggingEngine, ShardedTables, TableId, Tables};
    use quorate_types::Bytes;
    use std::ops::Bound;

    const TABLE: TableId = TableId(20);

    fn put(tables: &mut dyn Tables, rows: usize, value: &'static [u8]) {
        let mut batch = Batch::new();
        let key = |number: usize| Bytes::from(number.to_be_bytes().to_vec());
        (0..rows).for_each(|number| batch.put(TABLE, key(number), Bytes::from_static(value)));
        tables.commit(batch).expect("memory");
    }

    /// The number of rows, and the value of the first one.
    fn rows(tables: &dyn Tables) -> (usize, Bytes) {
        let rows = tables.range(TABLE, (Bound::Unbounded, Bound::Unbounded), Direction::Forward);
        let all: Vec<_> = rows.map(|row| row.expect("memory").1).collect();
        (all.len(), all.into_iter().next().unwrap_or_default())
    }

    /// Opens the shards 7 and 255 after a crash.
    fn open(engine: &LaggingEngine) -> [ShardEngine; 2] {
        let all = ShardedTables::new(engine.open("all").expect("memory"));
        [7, 255].map(|shard| ShardEngine::new(all.shard(shard)))
    }

    #[test]
    fn a_snapshot_replaces_the_rows_of_one_shard() {
        let engine = LaggingEngine::new();
        let shards = open(&engine);
        let mut tables = shards.each_ref().map(|shard| shard.open("").expect("memory"));
        tables.iter_mut().for_each(|tables| put(&mut **tables, BATCH_ROWS + 1, b"old"));
        let before = tables[0].snapshot();
        for round in [b"new1", b"new2"] {
            let mut staged = shards[0].stage("").expect("memory");
            put(&mut *staged, 3, round);
            drop(staged);
            let mut staged = shards[0].stage("").expect("memory");
            put(&mut *staged, 2, round);
            tables[0] = shards[0].promote("", staged).expect("memory");
            assert_eq!(rows(&*tables[0]), (2, Bytes::from_static(round)));
            assert_eq!(rows(&*tables[1]), (BATCH_ROWS + 1, Bytes::from_static(b"old")));
        }
        assert!(before.get(TABLE, &1_usize.to_be_bytes()).expect("memory").is_some(), "readers continue");
    }

    #[test]
    fn after_a_crash_a_shard_has_its_old_rows_or_all_new_ones() {
        let engine = LaggingEngine::new();
        let [shard, _] = open(&engine);
        let mut tables = shard.open("").expect("memory");
        put(&mut *tables, 2, b"old");
        tables.persist_handle().persist().expect("memory");
        put(&mut *shard.stage("").expect("memory"), 1, b"new");
        engine.lose_power(|_| 0);
        let [shard, _] = open(&engine);
        assert_eq!(rows(&*shard.open("").expect("memory")), (2, Bytes::from_static(b"old")));
        let mut staged = shard.stage("").expect("memory");
        put(&mut *staged, 1, b"new");
        let _ = shard.promote("", staged).expect("memory");
        engine.lose_power(|_| 0);
        let [shard, _] = open(&engine);
        assert_eq!(rows(&*shard.open("").expect("memory")), (1, Bytes::from_static(b"new")));
    }
}
