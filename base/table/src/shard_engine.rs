//! The tables of one shard, which a snapshot can replace, and a split can divide.
//!
//! **Problem:** the shards of a keyspace share their tables, so a shard cannot replace them as a
//! whole. **Idea:** new rows are collected in another [area](crate::areas), and one commit makes it
//! the current one.
//!
//! **Invariant:** after a crash, a shard has its old rows or all new ones. A split has stored both
//! halves or none.

use crate::areas::{Area, Areas, Purpose};
use crate::{Batch, Direction, Engine, ShardedTables, TableError, Tables};
use quorate_types::bug;
use std::ops::{Bound, Range};

/// How many rows are deleted together.
const BATCH_ROWS: usize = 1_000;

/// The tables of one shard. It ignores the names of spaces.
#[derive(Clone)]
pub struct ShardEngine {
    all: ShardedTables,
    shard: u8,
}

impl ShardEngine {
    #[must_use]
    pub fn new(all: &ShardedTables, shard: u8) -> ShardEngine {
        ShardEngine { all: all.clone(), shard }
    }

    /// Commits `own`, and in the same batch offers shard `child` its first tables: the `pages` of
    /// this shard, with the changes in `rows`. Returns false if there is no offer, because the
    /// child has replaced its tables before.
    ///
    /// # Errors
    /// As [`Tables::commit`].
    pub fn split(
        &self,
        mut own: Batch,
        child: u8,
        pages: Range<u64>,
        rows: Batch,
    ) -> Result<bool, TableError> {
        bug!(SPLIT_IN_TWO_BATCHES, {
            let mut tables = self.all.shard(self.shard);
            tables.commit(std::mem::take(&mut own))?;
            tables.persist_handle().persist()?;
        });
        let mut is_offered = false;
        self.all.change(|areas| {
            let parent = areas.current(self.shard);
            let mut batches = vec![(parent, own)];
            is_offered = [Purpose::Current, Purpose::Offered]
                .iter()
                .all(|purpose| areas.find(child, *purpose).is_none());
            bug!(OFFER_OVER_DATA, is_offered = true);
            if is_offered {
                let mut area = Area {
                    purpose: Purpose::Offered,
                    ..areas.0.entry(parent).or_default().clone()
                };
                area.borrowed.push((parent, pages.end));
                area.drop_pages_before(pages.start);
                batches.push((areas.add(child, area), rows));
            }
            batches
        })?;
        Ok(is_offered)
    }

    /// Replaces the tables by those that a split has offered, durably. `None` if there is no offer.
    ///
    /// # Errors
    /// As [`Engine::promote`].
    pub fn accept_offer(&self) -> Result<Option<Box<dyn Tables>>, TableError> {
        let offer = self.all.inspect(|areas| areas.find(self.shard, Purpose::Offered));
        offer.map(|_| self.switch_to(Purpose::Offered)).transpose()
    }

    fn change(&self, change: impl FnOnce(&mut Areas)) -> Result<(), TableError> {
        self.all.change(|areas| {
            change(areas);
            Vec::new()
        })
    }

    /// Makes the area with this purpose the current one.
    fn switch_to(&self, purpose: Purpose) -> Result<Box<dyn Tables>, TableError> {
        self.change(|areas| {
            areas.set(Some(areas.current(self.shard)), Purpose::Obsolete);
            areas.set(areas.find(self.shard, purpose), Purpose::Current);
            areas.set(areas.find(self.shard, Purpose::Offered), Purpose::Obsolete);
        })?;
        let tables = self.all.shard(self.shard);
        bug!(
            OFFER_UNSYNCED,
            if purpose == Purpose::Offered {
                return Ok(tables);
            }
        );
        tables.persist_handle().persist()?;
        self.clear_obsolete()?;
        Ok(tables)
    }

    fn discard_staged(&self) -> Result<(), TableError> {
        self.change(|areas| areas.set(areas.find(self.shard, Purpose::Staged), Purpose::Obsolete))?;
        self.clear_obsolete()
    }

    fn clear_obsolete(&self) -> Result<(), TableError> {
        while let Some(area) = self.all.inspect(|areas| areas.find(self.shard, Purpose::Obsolete)) {
            clear(&mut *self.all.area(area))?;
            self.change(|areas| drop(areas.0.remove(&area)))?;
        }
        Ok(())
    }
}

fn clear(tables: &mut dyn Tables) -> Result<(), TableError> {
    let rows = tables.snapshot();
    let mut batch = Batch::new();
    for table in rows.tables() {
        for row in rows.range(table, (Bound::Unbounded, Bound::Unbounded), Direction::Forward) {
            batch.delete(table, row?.0);
            if batch.len() == BATCH_ROWS {
                tables.commit(std::mem::take(&mut batch))?;
            }
        }
    }
    if batch.is_empty() { Ok(()) } else { tables.commit(batch) }
}

impl Engine for ShardEngine {
    fn open(&self, _: &str) -> Result<Box<dyn Tables>, TableError> {
        // A crash may have left rows there.
        self.discard_staged()?;
        Ok(self.all.shard(self.shard))
    }

    fn stage(&self, _: &str) -> Result<Box<dyn Tables>, TableError> {
        self.discard_staged()?;
        let mut id = 0;
        self.change(|areas| {
            id = areas.add(self.shard, Area { purpose: Purpose::Staged, ..Area::default() });
        })?;
        Ok(self.all.area(id))
    }

    fn promote(&self, _: &str, _: Box<dyn Tables>) -> Result<Box<dyn Tables>, TableError> {
        self.switch_to(Purpose::Staged)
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
        let all =
            ShardedTables::open(engine.open("all").expect("memory"), &[TABLE]).expect("memory");
        [7, 255].map(|shard| ShardEngine::new(&all, shard))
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
        assert!(
            before.get(TABLE, &1_usize.to_be_bytes()).expect("memory").is_some(),
            "readers continue"
        );
    }

    #[test]
    fn a_shared_page_stays_until_no_shard_needs_it() {
        let engine = LaggingEngine::new();
        let [parent, _] = open(&engine);
        let deletes = |pages: std::ops::Range<u64>| {
            let mut batch = Batch::new();
            pages.for_each(|page| batch.delete(TABLE, page.to_be_bytes().to_vec().into()));
            batch
        };
        put(&mut *parent.open("").expect("memory"), 10, b"page");
        assert!(parent.split(deletes(0..4), 255, 0..10, deletes(0..1)).expect("memory"));
        // Opening the space again ends its earlier users, as a restart does.
        let check = |of_parent: usize, of_child: usize, stored: usize| {
            assert_eq!(rows(&*engine.open("all").expect("memory")).0, stored);
            let shards = open(&engine);
            assert_eq!(
                shards.each_ref().map(|shard| rows(&*shard.open("").expect("memory")).0),
                [of_parent, of_child]
            );
            shards
        };
        let [_, child] = check(6, 0, 9);
        child
            .accept_offer()
            .expect("memory")
            .expect("an offer")
            .commit(deletes(1..6))
            .expect("memory");
        let [parent, _] = check(6, 4, 6);
        let _ = parent.promote("", parent.stage("").expect("memory")).expect("memory");
        let [parent, child] = check(0, 4, 4);
        assert!(
            !parent.split(Batch::new(), 255, 0..0, Batch::new()).expect("memory"),
            "the child has data"
        );
        child.open("").expect("memory").commit(deletes(6..10)).expect("memory");
        check(0, 0, 0);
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
