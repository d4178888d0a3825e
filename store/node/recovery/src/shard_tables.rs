//! The tables of each shard. The shards of a keyspace share one space, because each space needs files, buffers and
//! threads.

use quorate_node::PAGE_TABLES;
use quorate_node::declaration::{Data, Keyspace};
use quorate_table::{Engine, ShardedTables, TableError, Tables};
use std::sync::Arc;

/// The space of a keyspace that has shards, or can get some.
pub(crate) fn sharded(engine: &Arc<dyn Engine>, keyspace: &Keyspace) -> Result<ShardedTables, TableError> {
    ShardedTables::open(
        engine.open(&keyspace.id.0.to_string())?,
        if keyspace.level.has_leader() { &PAGE_TABLES } else { &[] },
    )
}

/// The open tables of each shard of any keyspace.
pub(crate) fn opened(
    engine: &Arc<dyn Engine>,
    keyspace: &Keyspace,
) -> Result<Vec<Box<dyn Tables>>, TableError> {
    if keyspace.data == Data::Keys || !keyspace.level.has_leader() && !keyspace.is_sharded() {
        return Ok(vec![engine.open(&keyspace.id.0.to_string())?]);
    }
    let all = sharded(engine, keyspace)?;
    Ok(keyspace.shard_set().iter().map(|number| all.shard(number as u8)).collect())
}
