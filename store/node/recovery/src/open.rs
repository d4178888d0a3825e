//! Opens the data of a node according to a plan.

use crate::bootstrap::Bootstrap;
use crate::catalog::{AwaitedCatalog, CatalogFollower};
use crate::error::OpenError;
use crate::log::Log;
use crate::opened::{OpenedGroup, OpenedReplica};
use crate::opener::{Opener, Shards};
use crate::plan::Plan;
use crate::{runs, skipped};
use quorate_consensus::raft::{LossKind, Raft};
use quorate_node::Machine;
use quorate_node::declaration::{DEFAULT_GROUP, DEFAULT_KEYSPACE, Declarations};
use quorate_storage::wal::{LogFiles, UNKNOWN_GROUPS};
use quorate_storage::{
    DataDir, DataDirError, Disk, DiskError, Gaps, History, Identity, Recovered, Wal, WalOptions,
};
use quorate_table::{Engine, MemoryEngine, TableError};
use quorate_types::{Lock, LogIndex, Time, bug, reach};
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
    /// Describes what this start has found damaged, and has set aside.
    pub damage: Vec<String>,
}

/// Opens or creates the default keyspace, and opens the keyspaces in its catalog, in the directory
/// `path` of `disk`. `open_engine` gets the directory of the tables, after the data directory was
/// checked. `seed` is called once for each shard. `now` is called when a shard is ready, so that
/// the time for opening does not count towards election timeouts.
///
/// # Errors
/// [`OpenError`]. A new data directory may already have its identity and an empty log. In an
/// existing one, nothing was lost or replaced.
pub fn open(
    plan: &Plan,
    disk: &Arc<dyn Disk>,
    path: &Path,
    open_engine: impl FnOnce(&Path) -> Result<Arc<dyn Engine>, TableError>,
    now: impl FnMut() -> Time,
    seed: impl FnMut() -> u64,
) -> Result<Opened, OpenError> {
    plan.load_progress.clear();
    let mut data_dir = DataDir::open(disk.as_ref(), path)?;
    let cluster = plan.cluster;
    let node = plan.me;
    let name = plan.name.clone();
    let bootstrap = plan.bootstrap.clone();
    data_dir.establish(
        disk.as_ref(),
        &Identity { cluster, node, name, bootstrap, history: History::default() },
    )?;

    let identity = data_dir.identity().expect("it is established");
    let is_superseded = identity.history.is_superseded;
    if is_superseded && (identity.bootstrap.is_pending || !plan.allows_data_loss) {
        return Err(OpenError::Superseded);
    }
    if let Some(recorder) = &plan.crash_recovery.recorder {
        recorder.start();
    }

    if identity.history.has_had_log() {
        require_log(disk.as_ref(), &data_dir, plan)?;
    }
    let options = WalOptions { cluster, node, segment_bytes: plan.segment_bytes };
    let (mut wal, mut recovered) = Wal::open(disk.clone(), &data_dir.log_dir(), options)?;
    report_dropped_batch(&recovered);

    // Each run writes this record once the log of the default keyspace is durable. If that is
    // missing now, it was lost.
    let gaps = Gaps::read(disk.as_ref(), path).map_err(DataDirError::from)?;
    if gaps.is_some() && recovered.groups.is_empty() {
        return Err(OpenError::LogMissing);
    }

    let mut plan = plan.clone();
    if is_superseded {
        // The operator accepts this directory. That need not cost the writes that other members
        // have.
        plan.allows_data_loss = false;
        crate::copies::doubt_all(&mut wal, &mut recovered)?;
    }
    let begun = data_dir.update(disk.as_ref(), |Identity { history, .. }| {
        if std::mem::take(&mut history.is_superseded) {
            runs::override_peers(&mut history.runs, plan.min_incarnation);
        }
        runs::begin(&mut history.runs, plan.run_token, wal.next_batch());
    });
    match begun {
        // A node must start on a full disk. It continues its last run then.
        Err(DataDirError::Disk(DiskError::Full { .. })) if gaps.is_some() => {}
        begun => begun?,
    }

    let engine = open_engine(&data_dir.tables_dir())
        .map_err(|source| OpenError::Tables { keyspace: "all".to_owned(), source })?;
    let opener = Opener::new(plan, engine, recovered, gaps.unwrap_or_default());
    let bootstrap = Bootstrap::durable(disk.clone(), data_dir);
    let dir = (disk.clone(), path.to_path_buf());
    open_keyspaces(opener, Log::durable(wal), bootstrap, Some(dir), now, seed)
}

fn report_dropped_batch(recovered: &Recovered) {
    if let Some(place) = &recovered.doubtful {
        tracing::warn!(%place, "dropped the last batch of the log: it is damaged. If it was acknowledged, only other members have its writes");
    }
    let Some(place) = &recovered.torn else { return };

    // Without the outline of the batch, a loss has no last index.
    let is_unknown = recovered.groups.contains_key(&UNKNOWN_GROUPS);
    let dropped = recovered.groups.iter().filter(|(_, group)| {
        let loss = group.loss;
        loss.kind == LossKind::Torn
            && loss.concerns(group.last())
            && loss.upto.1 < LogIndex(u64::MAX)
    });
    let dropped: Vec<String> =
        dropped.map(|(id, group)| format!("group {} up to {}", id.0, group.loss.upto.1)).collect();
    let entries = match dropped.as_slice() {
        _ if is_unknown => "unknown".to_owned(),
        [] => "none".to_owned(),
        _ => dropped.join(", "),
    };
    tracing::warn!(%place, entries, "dropped the last batch of the log: a power failure has torn it before this node could acknowledge it");
}

/// Refuses a directory without a log or its extent, before [`Wal::open`] would create them. A new
/// extent has no bound for the terms that were lost, so a later repair would let the member vote in
/// these terms again.
fn require_log(disk: &dyn Disk, data_dir: &DataDir, plan: &Plan) -> Result<(), OpenError> {
    bug!(LOST_LOG_REPLACED, return Ok(()));
    let files = LogFiles::find(disk, &data_dir.log_dir())?;
    reach!("recovery: a data directory has lost its log", if !matches!(files, LogFiles::WithExtent));
    match files {
        LogFiles::Missing => Err(OpenError::LogMissing),
        LogFiles::OnlySegments if !plan.allows_data_loss => Err(OpenError::ExtentMissing),
        LogFiles::OnlySegments | LogFiles::WithExtent => Ok(()),
    }
}

/// Creates the default keyspace in memory. All data is lost when the node stops. For `now` and
/// `seed`, see [`open`].
///
/// # Errors
/// [`OpenError::Timing`].
pub fn open_ephemeral(
    plan: &Plan,
    now: impl FnMut() -> Time,
    seed: impl FnMut() -> u64,
) -> Result<Opened, OpenError> {
    let opener = Opener::new(
        plan.clone(),
        Arc::new(MemoryEngine::default()),
        Recovered::default(),
        Gaps::default(),
    );
    open_keyspaces(
        opener,
        Log::Memory,
        Bootstrap::in_memory(plan.bootstrap.clone()),
        None,
        now,
        seed,
    )
}

fn open_keyspaces(
    mut opener: Opener,
    mut log: Log,
    mut bootstrap: Bootstrap,
    dir: Option<(Arc<dyn Disk>, PathBuf)>,
    mut now: impl FnMut() -> Time,
    mut seed: impl FnMut() -> u64,
) -> Result<Opened, OpenError> {
    // The default keyspace comes first, because it contains the catalog of the others.
    let mut shards = Shards::default();
    let mut declarations = Declarations::default();
    let first: Vec<_> = declarations.iter().collect();
    opener.open(&first, &mut log, &mut shards, &mut now, &mut seed)?;
    let default = &mut shards.groups[0];
    check_sole_copy(default.group.raft())?;
    let Machine::Keys(machine) = &mut default.machine else {
        unreachable!("the default keyspace has keys")
    };

    let list = machine.view().members().clone();
    let raft = default.group.raft();
    let awaited = AwaitedCatalog {
        index: raft.commit(),
        version: opener.gaps.catalog_version,
        groups: opener.unopened_logs().collect(),
    };
    if raft.has_lost_state() || !awaited.is_in(&list) {
        // The tables lack a catalog that this node has confirmed. With them, it would serve old
        // levels and deleted keyspaces, and know no users. So it opens no other keyspace yet.
        log.sync()?;
        let damage = std::mem::take(&mut opener.damage);
        let catalog = CatalogFollower::awaiting(opener, awaited);
        return Ok(Opened {
            groups: shards.groups,
            replicas: Vec::new(),
            log,
            bootstrap,
            catalog,
            damage,
        });
    }

    opener.hash_secret = list.hash_secret;
    if list.catalog.version > 0 && list.is_followed_by(opener.plan.me) {
        // After a process was killed, its tables can have rows that are not durable.
        let failed = |source| OpenError::Tables { keyspace: DEFAULT_KEYSPACE.to_owned(), source };
        machine.persist_handle().persist().map_err(failed)?;
        declarations = Declarations::of_catalog(&list.catalog)?;
        default.keyspace =
            declarations.get(DEFAULT_KEYSPACE).expect("every catalog has it").clone();
        machine.declare(&default.keyspace);
        default.group.set_up(&default.keyspace, opener.turns.clone());
    }

    let others: Vec<_> =
        declarations.hosted().filter(|keyspace| keyspace.id != DEFAULT_GROUP).collect();
    opener.open(&others, &mut log, &mut shards, &mut now, &mut seed)?;
    opener.loading.end();
    let Shards { groups, replicas } = shards;
    skipped::check(&opener.plan.crash_recovery.newly_skipped, &groups, &replicas)?;

    for group in opener.unopened_logs().filter(|group| list.catalog.is_purged(*group)) {
        log.forget(group)?;
    }
    remember_missing(&opener, &mut bootstrap)?;
    // Each shard without a log has got its own record of the loss by now.
    log.forget(UNKNOWN_GROUPS)?;
    opener.unknown = None;

    let damage = std::mem::take(&mut opener.damage);
    log.sync()?;
    let catalog = CatalogFollower::start(opener, dir, declarations, list)?;
    Ok(Opened { groups, replicas, log, bootstrap, catalog, damage })
}

/// Refuses to wait for a repair of the default keyspace if there is no other member.
fn check_sole_copy(raft: &Raft) -> Result<(), OpenError> {
    if !raft.configuration().members().eq([raft.id()]) {
        Ok(())
    } else if raft.has_lost_state() {
        Err(OpenError::NoCopy { lost: "the tables", advice: "Restore a backup" })
    } else if raft.is_damaged() || raft.loss().is_some_and(|loss| loss.is_certain()) {
        let advice = "Restore a backup, or start once with --accept-lost-writes to continue from before the damage";
        Err(OpenError::NoCopy { lost: "log entries", advice })
    } else {
        Ok(())
    }
}

/// Adds to [`History::missing`], or clears it if the operator accepts the loss.
fn remember_missing(opener: &Opener, bootstrap: &mut Bootstrap) -> Result<(), DataDirError> {
    let known = bootstrap.history().missing;
    let mut missing = known.clone();
    for (shard, had) in opener.missing.hold().iter() {
        missing.entry(*shard).or_default().merge(had);
    }
    missing.retain(|_, had| !had.is_empty() && !opener.plan.allows_data_loss);
    if missing == known { Ok(()) } else { bootstrap.remember(|history| history.missing = missing) }
}
