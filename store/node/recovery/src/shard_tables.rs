//! The tables of each shard. The shards of a keyspace share one space, because each space needs
//! files, buffers and threads.

use quorate_node::PAGE_TABLES;
use quorate_node::declaration::{Data, Keyspace};
use quorate_table::{
    Batch, Direction, Engine, Rows, ShardEngine, ShardedTables, TableError, TableId, Tables,
};
use quorate_types::GroupId;
use std::ops::Bound;
use std::sync::Arc;

/// The space of a keyspace that has shards, or can get some.
pub(crate) fn sharded(
    engine: &Arc<dyn Engine>,
    keyspace: &Keyspace,
) -> Result<ShardedTables, TableError> {
    divide(keyspace, engine.open(&keyspace.id.0.to_string())?)
}

pub(crate) fn divide(
    keyspace: &Keyspace,
    tables: Box<dyn Tables>,
) -> Result<ShardedTables, TableError> {
    ShardedTables::open(tables, if keyspace.level.has_leader() { &PAGE_TABLES } else { &[] })
}

fn is_undivided(keyspace: &Keyspace) -> bool {
    keyspace.data == Data::Keys || !keyspace.level.has_leader() && !keyspace.is_sharded()
}

/// The open tables of each shard of any keyspace.
pub(crate) fn opened(
    engine: &Arc<dyn Engine>,
    keyspace: &Keyspace,
) -> Result<Vec<Box<dyn Tables>>, TableError> {
    if is_undivided(keyspace) {
        return Ok(vec![engine.open(&keyspace.id.0.to_string())?]);
    }
    let all = sharded(engine, keyspace)?;
    Ok(keyspace.shard_set().iter().map(|number| all.shard(number as u8)).collect())
}

/// Copies the shards of which every row can be read, and shows the others to `on_lost`.
pub(crate) fn copy_readable(
    keyspace: &Keyspace,
    old: Box<dyn Tables>,
    mut new: Box<dyn Tables>,
    on_lost: &dyn Fn(GroupId, &dyn Tables),
) -> Result<(), TableError> {
    if is_undivided(keyspace) {
        return if is_readable(&*old)? {
            copy(&*old, &mut *new)
        } else {
            on_lost(keyspace.id, &*old);
            Ok(())
        };
    }
    let old = match divide(keyspace, old) {
        Err(TableError::Corrupt { .. }) => return Ok(()),
        divided => divided?,
    };
    let new = divide(keyspace, new)?;
    for number in keyspace.shard_set().iter().map(|number| number as u8) {
        let rows = old.shard(number);
        if !is_readable(&*rows)? {
            on_lost(keyspace.id.shard(number.into()), &*rows);
            continue;
        }
        if keyspace.level.has_leader() {
            // As with a snapshot, the parent of the shard must not offer it a first state any more.
            let engine = ShardEngine::new(&new, number);
            let mut staged = engine.stage("")?;
            copy(&*rows, &mut *staged)?;
            engine.promote("", staged)?;
        } else {
            copy(&*rows, &mut *new.shard(number))?;
        }
    }
    Ok(())
}

/// Whether there are rows, and none of them is damaged.
fn is_readable(tables: &dyn Tables) -> Result<bool, TableError> {
    let mut rows = tables.snapshot().tables().into_iter().flat_map(|table| all_rows(tables, table));
    match rows.try_fold(false, |_, row| row.map(|_| true)) {
        Err(TableError::Corrupt { .. }) => Ok(false),
        has_rows => has_rows,
    }
}

fn copy(from: &dyn Tables, to: &mut dyn Tables) -> Result<(), TableError> {
    for table in from.snapshot().tables() {
        for row in all_rows(from, table) {
            let (key, value) = row?;
            let mut batch = Batch::new();
            batch.put(table, key, value);
            to.commit(batch)?;
        }
    }
    Ok(())
}

fn all_rows(tables: &dyn Tables, table: TableId) -> Rows<'_> {
    tables.range(table, (Bound::Unbounded, Bound::Unbounded), Direction::Forward)
}
