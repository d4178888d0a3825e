//! Keeps a node from skipping a log entry that it has already applied.

use crate::OpenError;
use crate::opened::{OpenedGroup, OpenedReplica};
use quorate_node::EntryId;

/// # Errors
/// [`OpenError::EntryApplied`] if the tables contain one of the entries. The replica would differ
/// from the others.
pub fn check(
    entries: &[EntryId],
    groups: &[OpenedGroup],
    replicas: &[OpenedReplica],
) -> Result<(), OpenError> {
    for id in entries.iter().copied() {
        let (keyspace, is_applied) = match id {
            EntryId::Raft { group, index, .. } => {
                let Some(opened) = groups.iter().find(|opened| opened.group.id() == group) else {
                    continue;
                };
                let raft = opened.group.raft();
                (
                    &opened.keyspace.name,
                    opened.machine.stored().at.index >= index && !raft.lacks_data(),
                )
            }
            EntryId::Update { group, dot } => {
                let Some(opened) = replicas.iter().find(|opened| opened.replica.id() == group)
                else {
                    continue;
                };
                let keyspace = &opened.keyspace.name;
                let failed = |source| OpenError::Tables { keyspace: keyspace.clone(), source };
                (keyspace, opened.replica.committed_version().map_err(failed)?.contains(dot))
            }
        };
        if is_applied {
            return Err(OpenError::EntryApplied { keyspace: keyspace.clone(), id });
        }
    }
    Ok(())
}
