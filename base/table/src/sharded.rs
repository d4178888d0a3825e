//! Several sets of tables in one space.
//!
//! **Problem:** a keyspace with many shards would need a database for each, with its own files, buffers and threads.
//! **Idea:** all shards use the same tables, and the number of the shard comes before each key.
//!
//! **Invariant:** a shard sees only its own rows. [`Tables::len_bytes`] covers all shards. So does making rows durable:
//! if several shards want that, the first one does it for the others.
//!
//! **Invariant:** a snapshot of a shard keeps no old files until that shard commits again. Otherwise, each idle shard
//! would keep a copy of all other shards on disk.

use crate::{
    Batch, Bounds, Change, Direction, Persist, Read, Row, Rows, Snapshot, TableError, TableId, Tables,
};
use quorate_types::{Bytes, Lock};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};

/// The maximum number of rows that an iterator reads at a time.
const PAGE_ROWS: usize = 1_000;
/// An iterator reads fewer rows at a time if they reach this size.
const PAGE_LEN_BYTES: usize = 256 << 10;

/// Tables that several shards share.
#[derive(Clone)]
pub struct ShardedTables(Arc<All>);

struct All {
    tables: Mutex<Box<dyn Tables>>,
    /// How many commits there were. It grows while `tables` is locked.
    commits: AtomicU64,
    /// The number of durable commits; `None` as long as rows of an earlier process may not be durable.
    durable: Mutex<Option<u64>>,
    /// For each shard, the snapshot of the state after its last commit, if it is in use.
    snapshots: Mutex<BTreeMap<u8, Weak<ShardSnapshot>>>,
}

impl ShardedTables {
    #[must_use]
    pub fn new(tables: Box<dyn Tables>) -> ShardedTables {
        let (tables, commits) = (Mutex::new(tables), AtomicU64::new(0));
        ShardedTables(Arc::new(All {
            tables,
            commits,
            durable: Mutex::new(None),
            snapshots: Mutex::default(),
        }))
    }

    /// The tables of a shard. There must be only one user of each shard.
    #[must_use]
    pub fn shard(&self, number: u8) -> Box<dyn Tables> {
        Box::new(ShardTables { all: self.0.clone(), number, last_commit: Arc::default() })
    }
}

struct ShardTables {
    all: Arc<All>,
    number: u8,
    /// The number of its last commit.
    last_commit: Arc<AtomicU64>,
}

struct ShardPersist {
    all: Arc<All>,
    last_commit: Arc<AtomicU64>,
}

impl Persist for ShardPersist {
    fn persist(&self) -> Result<(), TableError> {
        let mut durable = self.all.durable.hold();
        if Some(self.last_commit.load(Ordering::Acquire)) <= *durable {
            return Ok(());
        }
        let (commits, persist) = {
            let tables = self.all.tables.hold();
            (self.all.commits.load(Ordering::Acquire), tables.persist_handle())
        };
        persist.persist()?;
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
    number: u8,
    /// The tables before the next commit of the shard. Until that commit, the newest tables have the same rows.
    frozen: OnceLock<Arc<dyn Snapshot>>,
    /// Other shards can add tables, but the result of [`Snapshot::tables`] must not change.
    tables: OnceLock<Vec<TableId>>,
}

fn prefixed(number: u8, key: &[u8]) -> Bytes {
    [&[number], key].concat().into()
}

impl ShardSnapshot {
    /// The rows of all shards, in which this shard is as it was.
    fn rows(&self) -> Arc<dyn Snapshot> {
        let tables = self.all.tables.hold();
        self.frozen.get().cloned().unwrap_or_else(|| tables.snapshot())
    }
}

impl Read for ShardSnapshot {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        self.rows().get(table, &prefixed(self.number, key))
    }

    fn range(&self, table: TableId, keys: Bounds<'_>, direction: Direction) -> Rows<'_> {
        Box::new(Pages::new(self.rows(), self.number, table, keys, direction))
    }
}

impl Snapshot for ShardSnapshot {
    fn tables(&self) -> Vec<TableId> {
        self.tables.get_or_init(|| self.rows().tables()).clone()
    }
}

/// Rows of one shard, from a snapshot that belongs to the iterator.
struct Pages {
    snapshot: Arc<dyn Snapshot>,
    table: TableId,
    /// The remaining range, with the number of the shard.
    from: Bound<Bytes>,
    to: Bound<Bytes>,
    direction: Direction,
    page: std::vec::IntoIter<Result<Row, TableError>>,
    is_last: bool,
}

impl Pages {
    fn new(
        snapshot: Arc<dyn Snapshot>,
        number: u8,
        table: TableId,
        (from, to): Bounds<'_>,
        direction: Direction,
    ) -> Pages {
        let from = match from {
            Bound::Unbounded => Bound::Included(prefixed(number, &[])),
            from => from.map(|key| prefixed(number, key)),
        };
        let to = match (to, number.checked_add(1)) {
            (Bound::Unbounded, Some(next)) => Bound::Excluded(prefixed(next, &[])),
            (to, _) => to.map(|key| prefixed(number, key)),
        };
        Pages { snapshot, table, from, to, direction, page: Vec::new().into_iter(), is_last: false }
    }

    fn read_page(&mut self) {
        let (from, to) = (self.from.as_ref().map(|key| &key[..]), self.to.as_ref().map(|key| &key[..]));
        let (mut page, mut len_bytes) = (Vec::new(), 0);
        self.is_last = true;
        for row in self.snapshot.range(self.table, (from, to), self.direction) {
            len_bytes += row.as_ref().map_or(0, |(key, value)| key.len() + value.len());
            page.push(row);
            if page.len() == PAGE_ROWS || len_bytes >= PAGE_LEN_BYTES {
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

impl Iterator for Pages {
    type Item = Result<Row, TableError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.page.len() == 0 && !self.is_last {
            self.read_page();
        }
        Some(self.page.next()?.map(|(key, value)| (key.slice(1..), value)))
    }
}

impl Read for ShardTables {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        self.all.tables.hold().get(table, &prefixed(self.number, key))
    }

    fn range(&self, table: TableId, keys: Bounds<'_>, direction: Direction) -> Rows<'_> {
        Box::new(Pages::new(self.all.tables.hold().snapshot(), self.number, table, keys, direction))
    }
}

impl Tables for ShardTables {
    fn commit(&mut self, batch: Batch) -> Result<(), TableError> {
        let mut all = Batch::new();
        for change in batch {
            all.push(Change { key: prefixed(self.number, &change.key), ..change });
        }
        let mut tables = self.all.tables.hold();
        let snapshot = self.all.snapshots.hold().remove(&self.number);
        if let Some(snapshot) = snapshot.as_ref().and_then(Weak::upgrade) {
            snapshot.frozen.get_or_init(|| tables.snapshot());
        }
        tables.commit(all)?;
        let number = self.all.commits.fetch_add(1, Ordering::AcqRel) + 1;
        self.last_commit.store(number, Ordering::Release);
        Ok(())
    }

    fn snapshot(&self) -> Arc<dyn Snapshot> {
        let mut snapshots = self.all.snapshots.hold();
        let known = snapshots.entry(self.number).or_default();
        let snapshot = known.upgrade().unwrap_or_else(|| {
            let (frozen, tables) = Default::default();
            Arc::new(ShardSnapshot { all: self.all.clone(), number: self.number, frozen, tables })
        });
        *known = Arc::downgrade(&snapshot);
        snapshot
    }

    fn persist_handle(&self) -> Arc<dyn Persist> {
        Arc::new(ShardPersist { all: self.all.clone(), last_commit: self.last_commit.clone() })
    }

    fn len_bytes(&self) -> u64 {
        self.all.tables.hold().len_bytes()
    }

    fn spare_len_bytes(&self) -> u64 {
        self.all.tables.hold().spare_len_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::{PAGE_ROWS, ShardedTables};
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
        let all = ShardedTables::new(Box::new(MemoryTables::new()));
        let mut shards = [1, 254, 255].map(|number| all.shard(number));
        let key = |number: usize| Bytes::from(number.to_be_bytes().to_vec());
        let count = 2 * PAGE_ROWS;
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
                assert!(keys.into_iter().eq(expect.clone().map(key)), "{from:?} {to:?} {direction:?}");
            }
        };
        check(Bound::Unbounded, Bound::Unbounded, 0..count);
        check(Bound::Excluded(&key(0)), Bound::Included(&key(1_500)), 1..1_501);
        check(Bound::Included(&key(7)), Bound::Unbounded, 7..count);
        check(Bound::Included(&key(7)), Bound::Excluded(&key(7)), 0..0);
        assert_eq!(shards[2].get(TABLE, &key(1)).expect("memory"), Some(Bytes::from_static(b"third")));
        assert_eq!(shards[0].snapshot().get(TABLE, &key(2)).expect("memory"), None);
    }

    #[test]
    fn what_one_shard_makes_durable_is_durable_for_all() {
        let engine = LaggingEngine::new();
        let all = ShardedTables::new(engine.open("all").expect("memory"));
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
