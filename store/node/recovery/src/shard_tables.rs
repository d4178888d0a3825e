//! The tables of each shard. The shards of a keyspace share one space, because each space needs files, buffers and
//! threads.

use quorate_node::TableSpace;
use quorate_node::declaration::Keyspace;
use quorate_table::{Engine, ShardEngine, ShardedTables, TableError, Tables};
use quorate_types::GroupId;
use std::sync::Arc;

/// A shard of a keyspace with a leader.
pub(crate) struct Shard {
    pub(crate) id: GroupId,
    pub(crate) space: TableSpace,
    /// Its position in [`Keyspace::shards`].
    pub(crate) index: usize,
}

/// The shards of a keyspace with a leader.
pub(crate) fn of_groups(engine: &Arc<dyn Engine>, keyspace: &Keyspace) -> Result<Vec<Shard>, TableError> {
    let shards = keyspace.shards();
    if !keyspace.is_sharded() {
        let shard =
            |id: GroupId| Shard { id, space: TableSpace::new(engine.clone(), id.0.to_string()), index: 0 };
        return Ok(shards.into_iter().map(shard).collect());
    }
    let tables = sharded(engine, keyspace, &shards)?;
    let shard = |(index, (id, tables)): (usize, (GroupId, Box<dyn Tables>))| {
        let space = TableSpace::new(Arc::new(ShardEngine::new(tables)), index.to_string());
        Shard { id, space, index }
    };
    Ok(shards.into_iter().zip(tables).enumerate().map(shard).collect())
}

/// The tables of each shard of a keyspace without a leader.
pub(crate) fn of_replicas(
    engine: &Arc<dyn Engine>,
    keyspace: &Keyspace,
) -> Result<Vec<Box<dyn Tables>>, TableError> {
    let shards = keyspace.shards();
    match keyspace.is_sharded() {
        true => sharded(engine, keyspace, &shards),
        false => Ok(vec![engine.open(&keyspace.id.0.to_string())?]),
    }
}

fn sharded(
    engine: &Arc<dyn Engine>,
    keyspace: &Keyspace,
    shards: &[GroupId],
) -> Result<Vec<Box<dyn Tables>>, TableError> {
    let all = ShardedTables::new(engine.open(&keyspace.id.0.to_string())?);
    Ok((0..=u8::MAX).zip(shards).map(|(number, _)| all.shard(number)).collect())
}

/// The open tables of each shard of any keyspace.
pub(crate) fn opened(
    engine: &Arc<dyn Engine>,
    keyspace: &Keyspace,
) -> Result<Vec<Box<dyn Tables>>, TableError> {
    match keyspace.level.has_leader() {
        true => of_groups(engine, keyspace)?.iter().map(|shard| shard.space.open()).collect(),
        false => of_replicas(engine, keyspace),
    }
}
