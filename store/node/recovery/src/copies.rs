//! What an operator can declare about the data directory of a stopped node.

use crate::error::OpenError;
use quorate_consensus::raft::{Loss, LossKind};
use quorate_storage::wal::{LogFiles, UNKNOWN_GROUPS};
use quorate_storage::{DataDir, Disk, History, Identity, Recovered, Wal, WalError, WalOptions};
use quorate_types::{ClusterId, RowHash, StateHash};
use std::path::Path;
use std::sync::Arc;

fn open_existing(disk: &dyn Disk, path: &Path) -> Result<(DataDir, Identity), OpenError> {
    let empty = || OpenError::Empty { dir: path.to_owned() };
    if matches!(disk.list(path), Err(quorate_storage::DiskError::NotFound { .. })) {
        return Err(empty());
    }
    let data_dir = DataDir::open(disk, path)?;
    let identity = data_dir.identity().cloned().ok_or_else(empty)?;
    Ok((data_dir, identity))
}

/// Lets the next start have another peer address. Returns the name of the member.
///
/// # Errors
/// [`OpenError`]; the call can be repeated.
pub fn allow_move(disk: &dyn Disk, path: &Path) -> Result<String, OpenError> {
    let (mut data_dir, identity) = open_existing(disk, path)?;
    data_dir.update(disk, |identity| identity.history.peer_address.clear())?;
    Ok(identity.name)
}

/// Makes a copy of a data directory part of the separate cluster `name`. Returns the name of the
/// member, and the id of that cluster.
///
/// # Errors
/// [`OpenError`]; the call can be repeated.
pub fn fork(
    disk: &Arc<dyn Disk>,
    path: &Path,
    name: &str,
) -> Result<(String, ClusterId), OpenError> {
    let (mut data_dir, identity) = open_existing(disk.as_ref(), path)?;
    let mut hash = StateHash::default();
    hash.add(&RowHash::new().part(name.as_bytes()));
    // A member that has joined a fork knows only the id of that. So all forks share the upper half
    // with the original.
    let cluster = ClusterId(identity.cluster.0 >> 32 << 32 | u64::from(hash.0 as u32));
    if identity.history.fork.unwrap_or(identity.cluster) == cluster
        && !identity.history.runs.is_empty()
    {
        return Err(OpenError::ForkInUse { name: name.to_owned() });
    }
    if LogFiles::find(disk.as_ref(), &data_dir.log_dir())? != LogFiles::WithExtent {
        return Err(OpenError::IncompleteCopy { dir: data_dir.log_dir() });
    }
    let options = WalOptions::new(identity.cluster, identity.node);
    let (mut wal, mut recovered) = Wal::open(disk.clone(), &data_dir.log_dir(), options)?;
    doubt_all(&mut wal, &mut recovered)?;
    wal.close()?;
    let history = History {
        configured: identity.history.configured,
        fork: Some(cluster),
        ..History::default()
    };
    data_dir.update(disk.as_ref(), |identity| identity.history = history)?;
    Ok((identity.name, cluster))
}

/// Copies of several disks are from different moments. So the next election of each group needs the
/// votes of all copies, and the newest one wins.
pub(crate) fn doubt_all(wal: &mut Wal, recovered: &mut Recovered) -> Result<(), WalError> {
    let loss = Loss::of_terms(wal.term_max(), LossKind::Doubtful);
    recovered.groups.entry(UNKNOWN_GROUPS).or_default();
    for (id, group) in &mut recovered.groups {
        group.lose(loss);
        wal.append(*id, &group.promises())?;
    }
    wal.sync()
}
