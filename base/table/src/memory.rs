//! Tables in memory, for the simulator and for ephemeral keyspaces.
//!
//! Each table is a persistent B-tree: a snapshot is a shared root, and a commit copies only the
//! changed paths that a snapshot still holds. [`MemoryEngine`] keeps the last committed state of
//! each space, so tables that are dropped and reopened in the same process keep their rows.

use crate::{
    Batch, Bounds, Direction, Engine, Persist, Read, Row, Rows, Snapshot, TableError, TableId,
    Tables,
};
use imbl::OrdSet;
use quorate_types::{Bytes, Lock};
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, Mutex};

/// A row in one allocation: key, then value. Rows are ordered and compared by their key only.
/// Copying a node of the tree then costs one reference count per row.
#[derive(Clone, Debug)]
struct Packed {
    bytes: Bytes,
    key_len: usize,
}

impl Packed {
    /// Copies the key and the value: a small row must not keep alive the large buffer that they are
    /// slices of.
    fn new(key: &[u8], value: &[u8]) -> Self {
        // With spare capacity, `Bytes` has its reference count from the start, and does not
        // allocate it at the first clone.
        let mut row = Vec::with_capacity(key.len() + value.len() + 1);
        row.extend_from_slice(key);
        row.extend_from_slice(value);
        Packed { bytes: Bytes::from(row), key_len: key.len() }
    }

    fn value(&self) -> Bytes {
        self.bytes.slice(self.key_len..)
    }

    fn row(&self) -> Row {
        (self.bytes.slice(..self.key_len), self.value())
    }
}

impl Borrow<[u8]> for Packed {
    fn borrow(&self) -> &[u8] {
        &self.bytes[..self.key_len]
    }
}

impl Ord for Packed {
    fn cmp(&self, other: &Self) -> Ordering {
        Borrow::<[u8]>::borrow(self).cmp(other.borrow())
    }
}

impl PartialOrd for Packed {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Packed {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Packed {}

/// All tables of one machine as of one commit. Tables that were never written are absent.
#[derive(Clone, Default, Debug)]
pub(crate) struct Maps {
    tables: BTreeMap<TableId, OrdSet<Packed>>,
    /// The total size of all keys and values.
    len_bytes: u64,
}

impl Maps {
    pub(crate) fn len_bytes(&self) -> u64 {
        self.len_bytes
    }

    pub(crate) fn apply(&mut self, batch: &Batch) {
        for change in batch {
            let table = self.tables.entry(change.table).or_default();
            let previous = match &change.value {
                Some(value) => {
                    let row = Packed::new(&change.key, value);
                    self.len_bytes += row.bytes.len() as u64;
                    table.insert(row)
                }
                None => table.remove(&change.key[..]),
            };
            if let Some(row) = previous {
                self.len_bytes -= row.bytes.len() as u64;
            }
        }
    }
}

#[cfg(debug_assertions)]
static READ_STEPS: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0);

/// How much this process has read from tables in memory: one step for each row, and one for each
/// 256 bytes. Tests measure work with it.
#[cfg(debug_assertions)]
#[must_use]
pub fn read_steps() -> u64 {
    READ_STEPS.load(std::sync::atomic::Ordering::Relaxed)
}

/// The steps of one read.
#[derive(Default)]
struct ReadSteps(u64);

impl ReadSteps {
    fn count<'a>(&mut self, row: &'a Packed) -> &'a Packed {
        self.0 += 1 + row.bytes.len() as u64 / 256;
        row
    }
}

#[cfg(debug_assertions)]
impl Drop for ReadSteps {
    fn drop(&mut self) {
        READ_STEPS.fetch_add(self.0, std::sync::atomic::Ordering::Relaxed);
    }
}

impl Read for Maps {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        let mut steps = ReadSteps::default();
        Ok(self
            .tables
            .get(&table)
            .and_then(|rows| rows.get(key))
            .map(|row| steps.count(row).value()))
    }

    fn range(&self, table: TableId, (from, to): Bounds<'_>, direction: Direction) -> Rows<'_> {
        let Some(rows) = self.tables.get(&table) else { return Box::new(std::iter::empty()) };
        if is_empty((from, to)) {
            return Box::new(std::iter::empty());
        }
        let rows = rows.range::<_, [u8]>((from, to));
        let mut steps = ReadSteps::default();
        match direction {
            Direction::Forward => Box::new(rows.map(move |row| Ok(steps.count(row).row()))),
            Direction::Backward => Box::new(rows.rev().map(move |row| Ok(steps.count(row).row()))),
        }
    }
}

impl Snapshot for Maps {
    fn tables(&self) -> Vec<TableId> {
        self.tables.keys().copied().collect()
    }
}

/// Whether no key can lie between the bounds. The standard and the persistent maps panic on some
/// such ranges.
#[must_use]
pub fn is_empty(keys: Bounds<'_>) -> bool {
    match keys {
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
        (Bound::Included(low), Bound::Included(high)) => low > high,
        (
            Bound::Included(low) | Bound::Excluded(low),
            Bound::Included(high) | Bound::Excluded(high),
        ) => low >= high,
    }
}

/// Where an engine keeps the last committed state of one space.
type Slot = Arc<Mutex<Arc<Maps>>>;

/// One machine's tables in memory.
#[derive(Debug, Default)]
pub struct MemoryTables {
    maps: Arc<Maps>,
    slot: Slot,
}

impl MemoryTables {
    /// Empty tables that belong to no engine.
    #[must_use]
    pub fn new() -> Self {
        MemoryTables::default()
    }

    fn of(slot: Slot) -> Self {
        let maps = Arc::clone(&slot.hold());
        MemoryTables { maps, slot }
    }
}

impl Read for MemoryTables {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        self.maps.get(table, key)
    }

    fn range(&self, table: TableId, keys: Bounds<'_>, direction: Direction) -> Rows<'_> {
        self.maps.range(table, keys, direction)
    }
}

impl Tables for MemoryTables {
    fn commit(&mut self, batch: Batch) -> Result<(), TableError> {
        Arc::make_mut(&mut self.maps).apply(&batch);
        *self.slot.hold() = Arc::clone(&self.maps);
        Ok(())
    }

    fn snapshot(&self) -> Arc<dyn Snapshot> {
        Arc::clone(&self.maps) as Arc<dyn Snapshot>
    }

    fn persist_handle(&self) -> Arc<dyn Persist> {
        Arc::new(NothingToPersist)
    }

    fn len_bytes(&self) -> u64 {
        self.maps.len_bytes.max(1)
    }
}

/// Tables in memory have nothing to persist.
struct NothingToPersist;

impl Persist for NothingToPersist {
    fn persist(&self) -> Result<(), TableError> {
        Ok(())
    }
}

#[derive(Default, Debug)]
struct Spaces {
    live: BTreeMap<String, Slot>,
    staged: BTreeMap<String, Slot>,
}

/// Spaces of tables in one process's memory. Clones share them.
#[derive(Clone, Default, Debug)]
pub struct MemoryEngine {
    spaces: Arc<Mutex<Spaces>>,
}

impl MemoryEngine {
    /// An engine without any space.
    #[must_use]
    pub fn new() -> Self {
        MemoryEngine::default()
    }
}

impl Engine for MemoryEngine {
    fn open(&self, space: &str) -> Result<Box<dyn Tables>, TableError> {
        let mut spaces = self.spaces.hold();
        let slot = spaces.live.entry(space.to_owned()).or_default();
        Ok(Box::new(MemoryTables::of(Arc::clone(slot))))
    }

    fn stage(&self, space: &str) -> Result<Box<dyn Tables>, TableError> {
        let slot = Slot::default();
        self.spaces.hold().staged.insert(space.to_owned(), Arc::clone(&slot));
        Ok(Box::new(MemoryTables::of(slot)))
    }

    fn promote(&self, space: &str, staged: Box<dyn Tables>) -> Result<Box<dyn Tables>, TableError> {
        let mut spaces = self.spaces.hold();
        let Some(slot) = spaces.staged.remove(space) else {
            return Err(TableError::Io {
                detail: format!("space `{space}` has no staged tables").into(),
            });
        };
        spaces.live.insert(space.to_owned(), slot);
        Ok(staged)
    }

    fn remove(&self, is_removed: &dyn Fn(&str) -> bool) -> Result<(), TableError> {
        let mut spaces = self.spaces.hold();
        spaces.live.retain(|space, _| !is_removed(space));
        spaces.staged.retain(|space, _| !is_removed(space));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{MemoryEngine, MemoryTables};
    use crate::{Batch, Engine, Read, TableId, Tables};
    use quorate_types::Bytes;

    const TABLE: TableId = TableId(1);

    fn put(tables: &mut dyn Tables, key: &'static [u8], value: &'static [u8]) {
        let mut batch = Batch::new();
        batch.put(TABLE, Bytes::from_static(key), Bytes::from_static(value));
        tables.commit(batch).unwrap();
    }

    fn get(rows: &(impl Read + ?Sized), key: &[u8]) -> Option<Vec<u8>> {
        rows.get(TABLE, key).unwrap().map(|value| value.to_vec())
    }

    #[test]
    fn a_snapshot_does_not_move() {
        let mut tables = MemoryTables::new();
        put(&mut tables, b"a", b"1");
        let before = tables.snapshot();
        put(&mut tables, b"a", b"2");
        assert_eq!(get(&*before, b"a").unwrap(), b"1");
        assert_eq!(get(&tables, b"a").unwrap(), b"2");
        tables.persist_handle().persist().unwrap();
    }

    #[test]
    fn len_bytes_counts_live_rows_and_is_never_zero() {
        let mut tables = MemoryTables::new();
        assert_eq!(tables.len_bytes(), 1);
        put(&mut tables, b"ab", b"123");
        put(&mut tables, b"ab", b"1234");
        assert_eq!(tables.len_bytes(), 6);
        let mut batch = Batch::new();
        batch.delete(TABLE, Bytes::from_static(b"ab"));
        batch.delete(TABLE, Bytes::from_static(b"never"));
        tables.commit(batch).unwrap();
        assert_eq!(tables.len_bytes(), 1);
    }

    #[test]
    fn a_space_opens_where_it_was_left() {
        let engine = MemoryEngine::new();
        put(&mut *engine.open("one").unwrap(), b"a", b"1");
        assert_eq!(get(&*engine.open("one").unwrap(), b"a").unwrap(), b"1");
        assert_eq!(get(&*engine.open("two").unwrap(), b"a"), None);
    }

    #[test]
    fn promotion_replaces_the_space_and_orphans_the_old_tables() {
        let engine = MemoryEngine::new();
        let mut old = engine.open("one").unwrap();
        put(&mut *old, b"a", b"old");
        let old_state = old.snapshot();
        put(&mut *engine.stage("one").unwrap(), b"a", b"unfinished");
        let mut staged = engine.stage("one").unwrap();
        assert_eq!(get(&*staged, b"a"), None);
        put(&mut *staged, b"b", b"new");
        assert_eq!(get(&*engine.open("one").unwrap(), b"a").unwrap(), b"old");

        let promoted = engine.promote("one", staged).unwrap();
        assert_eq!(get(&*promoted, b"b").unwrap(), b"new");
        put(&mut *old, b"late", b"write");
        let reopened = engine.open("one").unwrap();
        assert_eq!((get(&*reopened, b"a"), get(&*reopened, b"late")), (None, None));
        assert_eq!(get(&*old_state, b"a").unwrap(), b"old");
    }

    #[test]
    fn promotion_without_stage_is_refused() {
        let engine = MemoryEngine::new();
        let tables = engine.open("one").unwrap();
        assert!(engine.promote("one", tables).is_err());
    }
}
