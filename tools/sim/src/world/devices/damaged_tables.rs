//! Tables in which single rows cannot be read.

use quorate_table::{
    Batch, Bounds, Direction, Engine, LaggingEngine, Persist, Read, Rows, Salvage, Snapshot,
    TableError, TableId, Tables,
};
use quorate_types::{Bytes, Lock, Rng};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, Mutex};

/// A space with a damaged row cannot be opened, as after a pass over the disk has found it. Clones
/// share the damage.
#[derive(Clone, Default)]
pub struct DamagedEngine {
    pub intact: LaggingEngine,
    rows: Arc<Mutex<BTreeMap<String, (TableId, Bytes)>>>,
}

fn damaged() -> TableError {
    TableError::Corrupt { detail: "a row has a wrong checksum".into() }
}

impl DamagedEngine {
    /// Damages a row of `space`, if it has one.
    pub fn damage(&self, space: &str, rng: &mut Rng) {
        let rows = self.intact.open(space).expect("tables without faults").snapshot();
        let keys = |table| {
            rows.range(table, (Bound::Unbounded, Bound::Unbounded), Direction::Forward)
                .flatten()
                .map(move |(key, _)| (table, key))
        };
        let mut all: Vec<_> = rows.tables().into_iter().flat_map(keys).collect();
        if !all.is_empty() {
            self.rows
                .hold()
                .insert(space.to_owned(), all.swap_remove(rng.below(all.len() as u64) as usize));
        }
    }

    #[must_use]
    pub fn copy(&self) -> DamagedEngine {
        DamagedEngine {
            intact: self.intact.copy(),
            rows: Arc::new(Mutex::new(self.rows.hold().clone())),
        }
    }
}

impl Engine for DamagedEngine {
    fn open(&self, space: &str) -> Result<Box<dyn Tables>, TableError> {
        if self.rows.hold().contains_key(space) { Err(damaged()) } else { self.intact.open(space) }
    }

    fn stage(&self, space: &str) -> Result<Box<dyn Tables>, TableError> {
        self.intact.stage(space)
    }

    fn promote(&self, space: &str, staged: Box<dyn Tables>) -> Result<Box<dyn Tables>, TableError> {
        self.intact.promote(space, staged)
    }

    fn remove(&self, is_removed: &dyn Fn(&str) -> bool) -> Result<(), TableError> {
        self.intact.remove(is_removed)
    }

    fn set_aside(&self, space: &str, salvage: Salvage<'_>) -> Result<(), TableError> {
        let row = self.rows.hold().remove(space).expect("a node sets only damaged tables aside");
        let old = self.intact.open(space)?;
        self.intact.remove(&|other| other == space)?;
        let new = self.intact.open(space)?;
        let persist = new.persist_handle();
        salvage(
            Box::new(WithDamage { rows: old.snapshot(), persist: old.persist_handle(), row }),
            new,
        )?;
        persist.persist()
    }
}

#[derive(Clone)]
struct WithDamage {
    rows: Arc<dyn Snapshot>,
    persist: Arc<dyn Persist>,
    row: (TableId, Bytes),
}

impl WithDamage {
    fn check(&self, table: TableId, key: &[u8]) -> Result<(), TableError> {
        if (table, key) == (self.row.0, &self.row.1[..]) { Err(damaged()) } else { Ok(()) }
    }
}

impl Read for WithDamage {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        self.check(table, key)?;
        self.rows.get(table, key)
    }

    fn range(&self, table: TableId, keys: Bounds<'_>, direction: Direction) -> Rows<'_> {
        Box::new(
            self.rows
                .range(table, keys, direction)
                .flatten()
                .map(move |row| self.check(table, &row.0).map(|()| row)),
        )
    }
}

impl Snapshot for WithDamage {
    fn tables(&self) -> Vec<TableId> {
        self.rows.tables()
    }
}

impl Tables for WithDamage {
    fn commit(&mut self, _: Batch) -> Result<(), TableError> {
        panic!("damaged tables are kept as they are")
    }

    fn snapshot(&self) -> Arc<dyn Snapshot> {
        Arc::new(self.clone())
    }

    fn persist_handle(&self) -> Arc<dyn Persist> {
        self.persist.clone()
    }

    fn len_bytes(&self) -> u64 {
        1
    }
}
