//! Several sets of tables in one space.
//!
//! **Problem:** a keyspace with many shards would need a database for each, with its own files,
//! buffers and threads.
//! **Idea:** all shards use the same tables, and the [area](crate::areas) of the shard comes before
//! each key.
//!
//! **Invariant:** a shard sees only its own rows. [`Tables::len_bytes`] covers all shards. So does
//! making rows durable: if several shards want that, the first one does it for the others.
//!
//! **Invariant:** a snapshot of a shard keeps no old files until that shard commits again.
//! Otherwise, each idle shard would keep a copy of all other shards on disk.

use crate::areas::{self, Area, AreaId, Areas};
use crate::{
    Batch, Bounds, Change, Direction, Persist, Read, Row, Rows, Snapshot, TableError, TableId,
    Tables,
};
use quorate_types::codec::Codec;
use quorate_types::{Bytes, Lock};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};

/// The maximum number of rows that an iterator reads at a time.
const READ_ROWS: usize = 1_000;
/// An iterator reads fewer rows at a time if they reach this size.
const READ_LEN_BYTES: usize = 256 << 10;

/// Tables that several shards share.
#[derive(Clone)]
pub struct ShardedTables(Arc<All>);

struct All {
    tables: Mutex<Box<dyn Tables>>,
    /// The tables whose rows are pages.
    page_tables: &'static [TableId],
    /// It is locked before `tables`, and during each commit.
    areas: Mutex<Areas>,
    /// The number of the last commit of each shard.
    last_commits: Mutex<BTreeMap<u8, u64>>,
    /// How many commits there were. It grows while `tables` is locked.
    commits: AtomicU64,
    /// The number of durable commits; `None` as long as rows of an earlier process may not be
    /// durable.
    durable: Mutex<Option<u64>>,
    /// For each area, the snapshot of the state after its last commit, if it is in use.
    snapshots: Mutex<BTreeMap<AreaId, Weak<ShardSnapshot>>>,
}

impl ShardedTables {
    /// The rows in `page_tables` never change. Their keys are numbers of 8 bytes, big-endian, which
    /// ascend over all of these tables. They are deleted in this order.
    ///
    /// # Errors
    /// [`TableError`] if the tables cannot be read.
    pub fn open(
        tables: Box<dyn Tables>,
        page_tables: &'static [TableId],
    ) -> Result<ShardedTables, TableError> {
        let areas = Mutex::new(Areas::read(&*tables)?);
        let tables = Mutex::new(tables);
        Ok(ShardedTables(Arc::new(All {
            tables,
            page_tables,
            areas,
            last_commits: Mutex::default(),
            commits: AtomicU64::default(),
            durable: Mutex::default(),
            snapshots: Mutex::default(),
        })))
    }

    /// The tables of a shard. There must be only one user of each shard.
    #[must_use]
    pub fn shard(&self, number: u8) -> Box<dyn Tables> {
        self.area(self.inspect(|areas| areas.current(number)))
    }

    pub(crate) fn area(&self, id: AreaId) -> Box<dyn Tables> {
        Box::new(ShardTables { all: self.0.clone(), id })
    }

    pub(crate) fn inspect<T>(&self, read: impl FnOnce(&Areas) -> T) -> T {
        read(&self.0.areas.hold())
    }

    /// Changes the areas, and commits this together with the batches that `change` returns.
    pub(crate) fn change(
        &self,
        change: impl FnOnce(&mut Areas) -> Vec<(AreaId, Batch)>,
    ) -> Result<(), TableError> {
        self.0.commit(|areas| change(areas.to_mut()))
    }
}

impl All {
    /// The number of a row that is a page.
    fn page(&self, table: TableId, key: &[u8]) -> Option<u64> {
        key.try_into().ok().filter(|_| self.page_tables.contains(&table)).map(u64::from_be_bytes)
    }

    /// The key of a row of area `id` in the tables of all shards.
    fn locate(
        &self,
        id: AreaId,
        area: impl FnOnce() -> Area,
        table: TableId,
        key: &[u8],
    ) -> Option<Bytes> {
        Some(prefixed(self.page(table, key).map_or(Some(id), |page| area().holder(id, page))?, key))
    }

    fn commit(
        &self,
        batches: impl FnOnce(&mut Cow<'_, Areas>) -> Vec<(AreaId, Batch)>,
    ) -> Result<(), TableError> {
        let mut before = self.areas.hold();
        let mut areas = Cow::Borrowed(&*before);
        let mut all = Batch::new();
        let mut changed = Vec::new();
        for (id, batch) in batches(&mut areas) {
            changed.push(id);
            for change in batch {
                let deleted =
                    self.page(change.table, &change.key).filter(|_| change.value.is_none());
                if let Some(holder) =
                    deleted.map_or(Some(id), |page| areas.to_mut().release(id, page))
                {
                    all.push(Change { key: prefixed(holder, &change.key), ..change });
                }
            }
        }
        let areas = if let Cow::Owned(areas) = areas { Some(areas) } else { None };
        changed.extend(areas.iter().flat_map(|areas| areas.write(&before, &mut all)));
        if changed.is_empty() {
            return Ok(());
        }
        let mut tables = self.tables.hold();
        for snapshot in changed.iter().filter_map(|id| self.snapshots.hold().remove(id)?.upgrade())
        {
            snapshot.frozen.get_or_init(|| tables.snapshot());
        }
        tables.commit(all)?;
        let number = self.commits.fetch_add(1, Ordering::AcqRel) + 1;
        self.last_commits.hold().extend(changed.into_iter().map(|id| (id as u8, number)));
        areas.into_iter().for_each(|areas| *before = areas);
        Ok(())
    }
}

struct ShardTables {
    all: Arc<All>,
    id: AreaId,
}

struct ShardPersist {
    all: Arc<All>,
    shard: u8,
}

impl Persist for ShardPersist {
    fn persist(&self) -> Result<(), TableError> {
        self.persist_reporting(&|| ())
    }

    fn persist_reporting(&self, on_progress: &dyn Fn()) -> Result<(), TableError> {
        let mut durable = self.all.durable.hold();
        if Some(self.all.last_commits.hold().get(&self.shard).copied().unwrap_or(0)) <= *durable {
            return Ok(());
        }
        let (commits, persist) = {
            let tables = self.all.tables.hold();
            (self.all.commits.load(Ordering::Acquire), tables.persist_handle())
        };
        persist.persist_reporting(on_progress)?;
        *durable = Some(commits);
        Ok(())
    }

    fn defragment(&self) -> Result<(), TableError> {
        let persist = self.all.tables.hold().persist_handle();
        persist.defragment()
    }

    fn len_bytes(&self) -> u64 {
        let persist = self.all.tables.hold().persist_handle();
        persist.len_bytes()
    }
}

struct ShardSnapshot {
    all: Arc<All>,
    id: AreaId,
    area: Area,
    /// The tables before the next commit of the shard. Until that commit, the newest tables have
    /// the same rows.
    frozen: OnceLock<Arc<dyn Snapshot>>,
    /// Other shards can add tables, but the result of [`Snapshot::tables`] must not change.
    tables: OnceLock<Vec<TableId>>,
}

fn prefixed(area: AreaId, key: &[u8]) -> Bytes {
    let mut all = Vec::with_capacity(prefix_len(area) + key.len());
    area.encode(&mut all);
    all.extend_from_slice(key);
    all.into()
}

fn prefix_len(area: AreaId) -> usize {
    area.max(1).ilog2() as usize / 7 + 1
}

impl ShardSnapshot {
    /// The rows of all shards, in which this shard is as it was.
    fn rows(&self) -> Arc<dyn Snapshot> {
        let tables = self.all.tables.hold();
        self.frozen.get().cloned().unwrap_or_else(|| tables.snapshot())
    }

    fn iterate(&self, table: TableId, keys: Bounds<'_>, direction: Direction) -> Rows<'static> {
        let rows = self.rows();
        if !self.all.page_tables.contains(&table) {
            return Box::new(Cursor::new(rows, self.id, table, keys, direction));
        }
        let part = |(area, pages): (AreaId, std::ops::Range<u64>)| {
            let [start, end] = [pages.start, pages.end].map(u64::to_be_bytes);
            let is_within =
                |bounds: Bounds<'_>, key: &[u8]| RangeBounds::<[u8]>::contains(&bounds, key);
            let from = if is_within((keys.0, Bound::Unbounded), &start) {
                Bound::Included(&start[..])
            } else {
                keys.0
            };
            let to = if is_within((Bound::Unbounded, keys.1), &end) {
                Bound::Excluded(&end[..])
            } else {
                keys.1
            };
            Cursor::new(rows.clone(), area, table, (from, to), direction)
        };
        let mut parts: Vec<Cursor> = self.area.pages(self.id).map(part).collect();
        if direction == Direction::Backward {
            parts.reverse();
        }
        Box::new(parts.into_iter().flatten())
    }
}

impl Read for ShardSnapshot {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        let key = self.all.locate(self.id, || self.area.clone(), table, key);
        key.map_or(Ok(None), |key| self.rows().get(table, &key))
    }

    fn range(&self, table: TableId, keys: Bounds<'_>, direction: Direction) -> Rows<'_> {
        self.iterate(table, keys, direction)
    }
}

impl Snapshot for ShardSnapshot {
    fn tables(&self) -> Vec<TableId> {
        let all = self.tables.get_or_init(|| self.rows().tables());
        all.iter().copied().filter(|table| *table != areas::TABLE).collect()
    }
}

/// Rows of one area, from a snapshot that belongs to the iterator.
struct Cursor {
    area: AreaId,
    snapshot: Arc<dyn Snapshot>,
    table: TableId,
    /// The remaining range, with the area.
    from: Bound<Bytes>,
    to: Bound<Bytes>,
    direction: Direction,
    page: std::vec::IntoIter<Result<Row, TableError>>,
    is_last: bool,
}

impl Cursor {
    fn new(
        snapshot: Arc<dyn Snapshot>,
        area: AreaId,
        table: TableId,
        (from, to): Bounds<'_>,
        direction: Direction,
    ) -> Cursor {
        let from = match from {
            Bound::Unbounded => Bound::Included(prefixed(area, &[])),
            from => from.map(|key| prefixed(area, key)),
        };
        let to = match to {
            Bound::Unbounded => {
                // The last byte of a varint is below 128.
                let mut after = area.encoded();
                after[prefix_len(area) - 1] += 1;
                Bound::Excluded(after.into())
            }
            to => to.map(|key| prefixed(area, key)),
        };
        Cursor {
            area,
            snapshot,
            table,
            from,
            to,
            direction,
            page: Vec::new().into_iter(),
            is_last: false,
        }
    }

    fn read_more(&mut self) {
        let from = self.from.as_ref().map(|key| &key[..]);
        let to = self.to.as_ref().map(|key| &key[..]);
        let mut page = Vec::new();
        let mut len_bytes = 0;
        self.is_last = true;
        for row in self.snapshot.range(self.table, (from, to), self.direction) {
            len_bytes += row.as_ref().map_or(0, |(key, value)| key.len() + value.len());
            page.push(row);
            if page.len() == READ_ROWS || len_bytes >= READ_LEN_BYTES {
                self.is_last = false;
                break;
            }
        }
        if let Some(Ok((last, _))) = page.last() {
            let after = Bound::Excluded(last.clone());
            match self.direction {
                Direction::Forward => self.from = after,
                Direction::Backward => self.to = after,
            }
        }
        self.page = page.into_iter();
    }
}

impl Iterator for Cursor {
    type Item = Result<Row, TableError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.page.len() == 0 && !self.is_last {
            self.read_more();
        }
        Some(self.page.next()?.map(|(key, value)| (key.slice(prefix_len(self.area)..), value)))
    }
}

impl ShardTables {
    fn view(&self) -> ShardSnapshot {
        let area = self.all.areas.hold().get(self.id);
        ShardSnapshot {
            all: self.all.clone(),
            id: self.id,
            area,
            frozen: OnceLock::default(),
            tables: OnceLock::default(),
        }
    }
}

impl Read for ShardTables {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        let key = self.all.locate(self.id, || self.all.areas.hold().get(self.id), table, key);
        key.map_or(Ok(None), |key| self.all.tables.hold().get(table, &key))
    }

    fn range(&self, table: TableId, keys: Bounds<'_>, direction: Direction) -> Rows<'_> {
        self.view().iterate(table, keys, direction)
    }
}

impl Tables for ShardTables {
    fn commit(&mut self, batch: Batch) -> Result<(), TableError> {
        self.all.commit(|_| vec![(self.id, batch)])
    }

    fn snapshot(&self) -> Arc<dyn Snapshot> {
        let view = self.view();
        let mut snapshots = self.all.snapshots.hold();
        let known = snapshots.entry(self.id).or_default();
        let snapshot = known.upgrade().unwrap_or_else(|| Arc::new(view));
        *known = Arc::downgrade(&snapshot);
        snapshot
    }

    fn persist_handle(&self) -> Arc<dyn Persist> {
        Arc::new(ShardPersist { all: self.all.clone(), shard: self.id as u8 })
    }

    fn len_bytes(&self) -> u64 {
        self.all.tables.hold().len_bytes()
    }

    fn spare_len_bytes(&self) -> u64 {
        self.all.tables.hold().spare_len_bytes()
    }

    fn disk_room(&self) -> Option<crate::DiskRoom> {
        self.all.tables.hold().disk_room()
    }
}

#[cfg(test)]
mod tests {
    use super::{READ_ROWS, ShardedTables};
    use crate::{Batch, Direction, Engine, LaggingEngine, MemoryTables, TableId, Tables};
    use quorate_types::Bytes;
    use std::ops::Bound;

    const TABLE: TableId = TableId(1);

    fn put(tables: &mut dyn Tables, keys: impl Iterator<Item = Bytes>, value: &'static [u8]) {
        let mut batch = Batch::new();
        keys.for_each(|key| batch.put(TABLE, key, Bytes::from_static(value)));
        tables.commit(batch).expect("memory");
    }

    #[test]
    fn a_shard_sees_its_own_rows() {
        let all = ShardedTables::open(Box::new(MemoryTables::new()), &[]).expect("new tables");
        let mut shards = [1, 254, 255].map(|number| all.shard(number));
        let key = |number: usize| Bytes::from(number.to_be_bytes().to_vec());
        let count = 2 * READ_ROWS;
        put(&mut *shards[0], (0..2).map(key), b"first");
        put(&mut *shards[1], (0..count).map(key), b"second");
        put(&mut *shards[2], (0..2).map(key), b"third");
        let check = |from: Bound<&[u8]>, to: Bound<&[u8]>, expect: std::ops::Range<usize>| {
            for direction in [Direction::Forward, Direction::Backward] {
                let rows = shards[1].range(TABLE, (from, to), direction);
                let mut keys: Vec<_> = rows.map(|row| row.expect("memory").0).collect();
                if direction == Direction::Backward {
                    keys.reverse();
                }
                assert!(
                    keys.into_iter().eq(expect.clone().map(key)),
                    "{from:?} {to:?} {direction:?}"
                );
            }
        };
        check(Bound::Unbounded, Bound::Unbounded, 0..count);
        check(Bound::Excluded(&key(0)), Bound::Included(&key(1_500)), 1..1_501);
        check(Bound::Included(&key(7)), Bound::Unbounded, 7..count);
        check(Bound::Included(&key(7)), Bound::Excluded(&key(7)), 0..0);
        assert_eq!(
            shards[2].get(TABLE, &key(1)).expect("memory"),
            Some(Bytes::from_static(b"third"))
        );
        assert_eq!(shards[0].snapshot().get(TABLE, &key(2)).expect("memory"), None);
    }

    #[test]
    fn what_one_shard_makes_durable_is_durable_for_all() {
        let engine = LaggingEngine::new();
        let all =
            ShardedTables::open(engine.open("all").expect("memory"), &[]).expect("new tables");
        let mut shards = [1, 2].map(|number| all.shard(number));
        let key = || std::iter::once(Bytes::from_static(b"key"));
        let handles = [0, 1].map(|shard| shards[shard].persist_handle());
        for round in 0..2 {
            put(&mut *shards[0], key(), b"first");
            put(&mut *shards[1], key(), b"second");
            handles[0].persist().expect("memory");
            assert_eq!(engine.unsynced("all"), 0, "round {round}");
            handles[1].persist().expect("memory");
            put(&mut *shards[1], key(), b"later");
            handles[0].persist().expect("memory");
            assert_eq!(engine.unsynced("all"), 1, "it has changed nothing since");
            handles[1].persist().expect("memory");
            assert_eq!(engine.unsynced("all"), 0, "round {round}");
        }
    }
}
