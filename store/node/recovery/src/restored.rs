//! Creates a data directory from backups.
//!
//! **Problem:** the members of a restored cluster must start with equal data, and an incomplete
//! directory must not be started.
//!
//! **Idea:** each member gets the same backups. Each log starts after an entry that represents the
//! whole backup and that no member has. First the tables are written, then the log, and finally the
//! identity. All members calculate the same placement, and each writes only its own shards.
//!
//! **Invariant:** in a directory with an identity, tables and log are complete and durable. Without
//! an identity, a node rejects the directory.

use crate::plan::Plan;
use crate::{runs, shard_tables};
use quorate_consensus::raft::{Configuration, HardState, LogWrite, SnapshotMeta};
use quorate_kv::Kv;
use quorate_membership::ClusterMetadata;
use quorate_node::declaration::{DEFAULT_GROUP, DEFAULT_KEYSPACE, Declarations, Keyspace};
use quorate_storage::{DataDir, DataDirError, Disk, History, Identity, Wal, WalError, WalOptions};
use quorate_table::{Engine, TableError, Tables};
use quorate_types::{ClusterId, LogIndex, Revision, RowHash, StateHash, Term};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The entry that represents all restored data, and its term.
pub const RESTORED: (LogIndex, Term) = (LogIndex(1), Term(1));

/// Why a directory could not be created. Remove its content before another attempt, except after
/// [`RestoreError::HasData`] and [`RestoreError::DataDir`], which changed nothing.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError<E: std::error::Error + 'static> {
    /// The directory already contains the data of a node.
    #[error("the directory {dir} already contains the data of a node: choose an empty or a new one", dir = .dir.display())]
    HasData { dir: PathBuf },
    /// The directory is in use or contains other data.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The log cannot be written.
    #[error(transparent)]
    Log(#[from] WalError),
    /// The tables cannot be written.
    #[error(transparent)]
    Tables(#[from] TableError),
    /// `fill` has failed.
    #[error(transparent)]
    Fill(E),
}

/// The initial data of a keyspace, as of the entry [`RESTORED`].
pub enum RestoredData {
    Keys(Kv),
    /// Redis data, which is durable. The hash covers all shards, also those of other members.
    Redis(StateHash),
}

/// Creates the data directory `path` for the node in `plan`. `fill` writes the initial data of each
/// of the `keyspaces` into the empty tables of its shards. It gets `None` for a shard of Redis data
/// that only other members hold. The `keyspaces` are among the `declarations`, which become the
/// catalog. The other keyspaces are empty when the node starts. For `open_engine`, see
/// [`crate::open`]. Returns the results of `fill` in the same order.
///
/// # Errors
/// [`RestoreError`].
///
/// # Panics
/// If `fill` returns a machine with another applied index.
pub fn restore<T, E: std::error::Error + 'static>(
    plan: &Plan,
    declarations: &Declarations,
    keyspaces: &[Keyspace],
    disk: &Arc<dyn Disk>,
    path: &Path,
    open_engine: impl FnOnce(&Path) -> Result<Arc<dyn Engine>, TableError>,
    mut fill: impl FnMut(&Keyspace, Vec<Option<Box<dyn Tables>>>) -> Result<(RestoredData, T), E>,
) -> Result<Vec<T>, RestoreError<E>> {
    let mut data_dir = DataDir::open(disk.as_ref(), path)?;
    if data_dir.identity().is_some() {
        return Err(RestoreError::HasData { dir: path.to_path_buf() });
    }

    let engine = open_engine(&data_dir.tables_dir())?;
    let metadata = metadata(plan, declarations);
    let is_here = |shard| metadata.placed_on(shard).is_none_or(|nodes| nodes.contains(&plan.me));
    let mut filled = Vec::new();
    let mut state = StateHash::default();
    let default = declarations.get(DEFAULT_KEYSPACE).expect("all declarations have it");
    // The catalog needs the default keyspace, even if that has no backup.
    let empty = keyspaces.iter().all(|keyspace| keyspace.id != DEFAULT_GROUP).then_some(default);
    for keyspace in keyspaces.iter().chain(empty) {
        let mut tables = shard_tables::opened(&engine, keyspace)?;
        let mut data = if empty == Some(keyspace) {
            let mut kv = Kv::open(tables.remove(0)).expect("new tables are empty");
            kv.apply(RESTORED.0, RESTORED.1, None)?;
            RestoredData::Keys(kv)
        } else {
            let shards = keyspace.shards().into_iter().zip(tables);
            let tables = shards.map(|(shard, tables)| is_here(shard).then_some(tables)).collect();
            let (data, report) = fill(keyspace, tables).map_err(RestoreError::Fill)?;
            filled.push(report);
            data
        };

        if let RestoredData::Keys(kv) = &mut data {
            if keyspace.id == DEFAULT_GROUP {
                // Each node restores by itself, so this cannot be random. The hash covers the salts
                // of all passwords.
                let hash_secret = kv.state_hash().0 as u64 ^ plan.cluster.0;
                kv.import_members(ClusterMetadata { hash_secret, ..metadata.clone() });
                kv.commit()?;
            }
            assert_eq!(kv.applied(), RESTORED, "the log starts at the applied index of the state");
            kv.persist_handle().persist()?;
        }
        state.add(&restored_row(plan.cluster, &keyspace.name, &data));
    }
    drop(engine);

    // The log of each Raft group begins after the restored state.
    let cluster = ClusterId(state.0 as u64);
    let options = WalOptions { cluster, node: plan.me, segment_bytes: plan.segment_bytes };
    let (mut wal, _) = Wal::open(disk.clone(), &data_dir.log_dir(), options)?;
    let (index, term) = RESTORED;
    let with_leaders = keyspaces.iter().chain(empty).filter(|keyspace| keyspace.level.has_leader());
    for group in with_leaders.flat_map(Keyspace::shards).filter(|group| is_here(*group)) {
        let placed = metadata.placed_on(group).map(|nodes| nodes.iter().copied().collect());
        let configuration =
            Configuration::of_voters(placed.unwrap_or_else(|| plan.members.clone()));
        let write = LogWrite {
            loss: None,
            reset: Some(SnapshotMeta { index, term, configuration }),
            hard_state: Some(HardState { term, vote: None }),
            entries: Vec::new(),
        };
        wal.append(group, &write)?;
    }
    wal.sync()?;

    // Without a run, a first start would take a lost log for one that does not exist yet.
    let mut history = History::default();
    runs::begin(&mut history.runs, plan.run_token, wal.next_batch());
    wal.close()?;

    let name = plan.name.clone();
    // A restored member has data, so it needs no bootstrap.
    let bootstrap = quorate_storage::BootstrapRecord::default();
    let identity = Identity { cluster, node: plan.me, name, bootstrap, history };
    data_dir.establish(disk.as_ref(), &identity)?;
    Ok(filled)
}

/// The sum of these rows identifies the cluster of all members that start with this state. These
/// accept only each other. They reject members that were restored from other backups, and members
/// of the original cluster.
fn restored_row(cluster: ClusterId, keyspace: &str, data: &RestoredData) -> RowHash {
    let (state, revision) = match data {
        RestoredData::Keys(kv) => (kv.state_hash(), kv.revision()),
        RestoredData::Redis(state) => (*state, Revision(0)),
    };
    let state = state.0.to_le_bytes();
    let revision = revision.0.to_le_bytes();
    RowHash::new()
        .part(&cluster.0.to_le_bytes())
        .part(keyspace.as_bytes())
        .part(&state)
        .part(&revision)
}

/// The catalog and the placement of the restored cluster.
fn metadata(plan: &Plan, declarations: &Declarations) -> ClusterMetadata {
    let (catalog, _) = Declarations::default().seed(declarations, plan.me);
    let mut metadata = ClusterMetadata::of_backup(&catalog).expect("it is the first change");
    metadata.place_restored(&plan.members);
    metadata
}
