//! Opens the data of a node according to its configuration.

use crate::clock::Clock;
use crate::config::{NodeConfig, StorageOptions};
use crate::startup::load_threads::load_in_parallel;
use crate::startup::node_identity::NodeIdentity;
use quorate_consensus::raft::Config;
use quorate_kv::KvOptions;
use quorate_kv::watch::HubOptions;
use quorate_node::CrashRecovery;
use quorate_node::declaration::Keyspace;
use quorate_recovery::{LoadLimit, OpenError, Opened, Plan, RestoreError, RestoredData};
use quorate_storage::{Disk, DiskEngine, RealDisk, TableOptions};
use quorate_table::{Engine, TableError, Tables};
use quorate_types::{ClusterId, NodeId};
use std::path::Path;
use std::sync::Arc;

/// The block cache uses at most the memory limit divided by this.
const CACHE_SHARE: u64 = 32;

/// Opens or creates the data of the node in `config`.
///
/// # Errors
/// [`OpenError`].
pub fn open(
    config: &NodeConfig,
    disk: &Arc<dyn Disk>,
    own: &NodeIdentity,
    clock: Clock,
    crash_recovery: CrashRecovery,
    mut seed: impl FnMut() -> u64,
) -> Result<(Opened, Option<Arc<DiskEngine>>), OpenError> {
    let others = own.initial_voters.iter().copied().filter(|voter| *voter != own.me);
    let bootstrap = quorate_storage::BootstrapRecord::new(own.directory, others);
    let min_incarnation = u32::try_from(clock.unix().0 / 1000).unwrap_or_default();
    let plan = Plan {
        bootstrap,
        min_incarnation,
        crash_recovery,
        run_token: seed(),
        load_limit: config
            .memory_meter
            .clone()
            .zip(config.available_memory_bytes)
            .map(|(meter, available_bytes)| LoadLimit { meter, available_bytes }),
        load_progress: config.load_progress.clone(),
        run_load_tasks: load_in_parallel,
        ..plan(config, own.cluster, own.me, &own.initial_voters)
    };
    let now = || clock.now();
    let mut engine = None;
    let open_tables =
        |dir: &Path| Ok(engine.insert(open_engine(config, dir)?).clone() as Arc<dyn Engine>);
    let opened = match &config.data_dir {
        Some(path) => quorate_recovery::open(&plan, disk, path, open_tables, now, seed),
        None => quorate_recovery::open_ephemeral(&plan, now, seed),
    };
    Ok((opened?, engine))
}

/// Runs [`quorate_recovery::allow_move`] on the data directory of a stopped node.
///
/// # Errors
/// [`OpenError`]; the call can be repeated.
pub fn allow_move(path: &Path) -> Result<String, OpenError> {
    quorate_recovery::allow_move(&RealDisk, path)
}

/// Runs [`quorate_recovery::fork`] on a copy of a data directory.
///
/// # Errors
/// [`OpenError`]; the call can be repeated.
pub fn fork(path: &Path, name: &str) -> Result<(String, ClusterId), OpenError> {
    quorate_recovery::fork(&(Arc::new(RealDisk) as Arc<dyn Disk>), path, name)
}

/// Creates the data directory in `config`, with its declarations. `fill` writes the content of the
/// `keyspaces` into empty tables, as described at [`quorate_recovery::restore`].
///
/// # Errors
/// [`RestoreError`].
///
/// # Panics
/// If `config` has no directory, or if this node is not one of its members.
pub fn restore<T, E: std::error::Error + 'static>(
    config: &NodeConfig,
    keyspaces: &[Keyspace],
    fill: impl FnMut(&Keyspace, Vec<Option<Box<dyn Tables>>>) -> Result<(RestoredData, T), E>,
) -> Result<Vec<T>, RestoreError<E>> {
    let me = config.me().expect("the node is one of the members").id;
    let cluster = config.cluster_id();
    let path = config.data_dir.as_deref().expect("a restored node has a directory");
    let members = members(config);
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    quorate_recovery::restore(
        &plan(config, cluster, me, &members),
        &config.declarations,
        keyspaces,
        &disk,
        path,
        |dir| Ok(open_engine(config, dir)?),
        fill,
    )
}

fn members(config: &NodeConfig) -> Vec<NodeId> {
    config.members.iter().map(|member| member.id).collect()
}

fn plan(config: &NodeConfig, cluster: ClusterId, me: NodeId, members: &[NodeId]) -> Plan {
    Plan {
        cluster,
        me,
        name: config.name.clone(),
        members: members.to_vec(),
        bootstrap: quorate_storage::BootstrapRecord::default(),
        min_incarnation: 0,
        run_token: 0,
        raft: raft_config(config, me),
        leaderless: quorate_leaderless::Config::new(me),
        hub: hub_options(config),
        machine: KvOptions::default(),
        segment_bytes: config.storage.segment_bytes,
        allows_data_loss: config.allows_data_loss,
        crash_recovery: CrashRecovery::default(),
        load_limit: None,
        load_progress: Arc::default(),
        run_load_tasks: quorate_recovery::load_in_turn,
    }
}

fn hub_options(config: &NodeConfig) -> HubOptions {
    let default = HubOptions::default();
    let progress_interval = config.watch_progress_interval.unwrap_or(default.progress_interval);
    HubOptions { progress_interval, ..default }
}

fn open_engine(config: &NodeConfig, dir: &Path) -> Result<Arc<DiskEngine>, TableError> {
    let StorageOptions { segment_bytes: memtable_bytes, reserve_bytes, .. } = config.storage;
    let max_open_files = config.table_files_max(TableOptions::default().max_open_files);
    let memory_bytes = config
        .memory_meter
        .as_ref()
        .and_then(|meter| meter.last_measured())
        .map_or(u64::MAX, |process| process.max);
    let cache_bytes = TableOptions::default().cache_bytes.min(memory_bytes / CACHE_SHARE);
    let options = TableOptions { memtable_bytes, cache_bytes, max_open_files, reserve_bytes };
    Ok(Arc::new(DiskEngine::new(dir, options)?))
}

fn raft_config(config: &NodeConfig, me: NodeId) -> Config {
    let timing = config.timing;
    Config {
        heartbeat_interval: timing.heartbeat,
        aligns_heartbeats: true,
        election_timeout_min: timing.election_min,
        election_timeout_max: timing.election_max,
        lease_reads: timing.lease_read_drift_ppm,
        max_log_tail_bytes: usize::try_from(config.storage.segment_bytes).unwrap_or(usize::MAX),
        reads_log_from_disk: config.data_dir.is_some(),
        ..Config::new(me)
    }
}
