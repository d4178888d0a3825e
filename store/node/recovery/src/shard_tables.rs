//! The tables of each shard. The shards of a keyspace share one space, because each space needs files, buffers and
//! threads.

use crate::OpenError;
use quorate_node::TableSpace;
use quorate_node::declaration::Keyspace;
use quorate_table::{Engine, ShardEngine, ShardedTables, Tables};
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
pub(crate) fn of_groups(engine: &Arc<dyn Engine>, keyspace: &Keyspace) -> Result<Vec<Shard>, OpenError> {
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
) -> Result<Vec<Box<dyn Tables>>, OpenError> {
    let shards = keyspace.shards();
    match keyspace.is_sharded() {
        true => sharded(engine, keyspace, &shards),
        false => Ok(vec![open(engine, keyspace, shards[0])?]),
    }
}

fn sharded(
    engine: &Arc<dyn Engine>,
    keyspace: &Keyspace,
    shards: &[GroupId],
) -> Result<Vec<Box<dyn Tables>>, OpenError> {
    let all = ShardedTables::new(open(engine, keyspace, shards[0])?);
    Ok((0..=u8::MAX).zip(shards).map(|(number, _)| all.shard(number)).collect())
}

fn open(engine: &Arc<dyn Engine>, keyspace: &Keyspace, id: GroupId) -> Result<Box<dyn Tables>, OpenError> {
    let tables = engine.open(&id.0.to_string());
    tables.map_err(|source| OpenError::Tables { keyspace: keyspace.name.clone(), source })
}
