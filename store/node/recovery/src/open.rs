//! Opens the data of a node according to a plan.

use crate::bootstrap::Bootstrap;
use crate::catalog::CatalogFollower;
use crate::error::OpenError;
use crate::log::Log;
use crate::opened::{OpenedGroup, OpenedReplica};
use crate::opener::{Opener, Shards};
use crate::plan::Plan;
use crate::skipped;
use quorate_node::Machine;
use quorate_node::declaration::{DEFAULT_GROUP, DEFAULT_KEYSPACE, Declarations};
use quorate_storage::{DataDir, DataDirError, Disk, Gaps, Identity, Recovered, Wal, WalOptions};
use quorate_table::{Engine, MemoryEngine, TableError};
use quorate_types::Time;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub struct Opened {
    /// The Raft groups with their state machines. That of the default keyspace is the first one.
    pub groups: Vec<OpenedGroup>,
    /// The replicas of keyspaces without a leader.
    pub replicas: Vec<OpenedReplica>,
    pub log: Log,
    /// Decides whether the node may participate yet. Keeps the directory locked.
    pub bootstrap: Bootstrap,
    /// Opens and closes keyspaces from now on.
    pub catalog: CatalogFollower,
}

/// Opens or creates the default keyspace, and opens the keyspaces in its catalog, in the directory `path` of `disk`.
/// `open_engine` gets the directory of the tables, after the data directory was checked. `seed` is called once for each
/// shard. `now` is called when a shard is ready, so that the time for opening does not count towards election timeouts.
///
/// # Errors
/// [`OpenError`]. A new data directory may already have its identity and an empty log. In an existing one, nothing was
/// lost or replaced.
pub fn open(
    plan: &Plan,
    disk: &Arc<dyn Disk>,
    path: &Path,
    open_engine: impl FnOnce(&Path) -> Result<Arc<dyn Engine>, TableError>,
    now: impl FnMut() -> Time,
    seed: impl FnMut() -> u64,
) -> Result<Opened, OpenError> {
    let mut data_dir = DataDir::open(disk.as_ref(), path)?;
    let cluster = plan.cluster;
    let node = plan.me;
    let name = plan.name.clone();
    let bootstrap = plan.bootstrap.clone();
    data_dir.establish(disk.as_ref(), &Identity { cluster, node, name, bootstrap })?;
    plan.crash_recovery.recorder.iter().for_each(|recorder| recorder.start());
    let options = WalOptions { cluster, node, segment_bytes: plan.segment_bytes };
    let (wal, recovered) = Wal::open(disk.clone(), &data_dir.log_dir(), options)?;
    if let Some(torn) = &recovered.truncated_tail {
        tracing::info!(?torn, "recovery removed an unfinished write from the end of the log");
    }
    // Each run writes this record once the log of the default keyspace is durable. If that is missing now, it was lost.
    let gaps = Gaps::read(disk.as_ref(), path).map_err(DataDirError::from)?;
    if gaps.is_some() && !recovered.groups.contains_key(&DEFAULT_GROUP) {
        return Err(OpenError::LogMissing { keyspace: DEFAULT_KEYSPACE.to_owned() });
    }
    let engine = open_engine(&data_dir.tables_dir())
        .map_err(|source| OpenError::Tables { keyspace: "all".to_owned(), source })?;
    let opener = Opener::new(plan.clone(), engine, recovered, gaps.unwrap_or_default());
    let bootstrap = Bootstrap::durable(disk.clone(), data_dir);
    let dir = (disk.clone(), path.to_path_buf());
    open_keyspaces(opener, Log::durable(wal), bootstrap, Some(dir), now, seed)
}

/// Creates the default keyspace in memory. All data is lost when the node stops. For `now` and `seed`, see [`open`].
///
/// # Errors
/// [`OpenError::Timing`].
pub fn open_ephemeral(
    plan: &Plan,
    now: impl FnMut() -> Time,
    seed: impl FnMut() -> u64,
) -> Result<Opened, OpenError> {
    let opener =
        Opener::new(plan.clone(), Arc::new(MemoryEngine::default()), Recovered::default(), Gaps::default());
    open_keyspaces(opener, Log::Memory, Bootstrap::in_memory(plan.bootstrap.clone()), None, now, seed)
}

fn open_keyspaces(
    mut opener: Opener,
    mut log: Log,
    bootstrap: Bootstrap,
    dir: Option<(Arc<dyn Disk>, PathBuf)>,
    mut now: impl FnMut() -> Time,
    mut seed: impl FnMut() -> u64,
) -> Result<Opened, OpenError> {
    let mut shards = Shards::default();
    let mut declarations = Declarations::default();
    for keyspace in declarations.iter() {
        opener.open(keyspace, &mut log, &mut shards, &mut now, &mut seed)?;
    }
    let default = &mut shards.groups[0];
    let Machine::Keys(machine) = &mut default.machine else { unreachable!("the default keyspace has keys") };
    let list = machine.view().members().clone();
    if list.catalog.version > 0 && list.is_followed_by(opener.plan.me) {
        // After a process was killed, its tables can have rows that are not durable.
        let failed = |source| OpenError::Tables { keyspace: DEFAULT_KEYSPACE.to_owned(), source };
        machine.persist_handle().persist().map_err(failed)?;
        declarations = Declarations::of_catalog(&list.catalog)?;
        default.keyspace = declarations.get(DEFAULT_KEYSPACE).expect("every catalog has it").clone();
        machine.declare(&default.keyspace);
        default.group.set_up(&default.keyspace, opener.turns.clone());
    }
    if let Some(group) = opener.unopened_logs().find(|group| !list.catalog.has_had(*group)) {
        return Err(OpenError::CatalogBehindLog { group });
    }
    if list.catalog.version < opener.gaps.catalog_version {
        // It would replay its log, and serve levels and keyspaces whose end it has confirmed.
        return Err(OpenError::CatalogLost { version: opener.gaps.catalog_version });
    }
    for keyspace in declarations.hosted().filter(|keyspace| keyspace.id != DEFAULT_GROUP) {
        opener.open(keyspace, &mut log, &mut shards, &mut now, &mut seed)?;
    }
    let Shards { groups, replicas } = shards;
    skipped::check(&opener.plan.crash_recovery.newly_skipped, &groups, &replicas)?;
    for group in opener.unopened_logs().filter(|group| list.catalog.is_purged(*group)) {
        log.forget(group)?;
    }
    log.sync()?;
    let catalog = CatalogFollower::start(opener, dir, declarations, list)?;
    Ok(Opened { groups, replicas, log, bootstrap, catalog })
}
