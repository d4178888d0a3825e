//! Publishes the status of a shard, and logs changes of its members for operators.

use crate::runtime::peer_directory::PeerDirectory;
use crate::runtime::shared::GroupShared;
use quorate_consensus::raft::CatchUp;
use quorate_node::ShardStatus;

pub fn publish_status(shared: &GroupShared, status: ShardStatus, peer_directory: &PeerDirectory) {
    shared.status.send_if_modified(|old| {
        let group = status.group.0;
        if old.damage.is_some() && status.damage.is_none() {
            tracing::info!(keyspace = shared.name(), group, "this replica is repaired");
        } else if old.damage != status.damage {
            tracing::debug!(
                keyspace = shared.name(),
                group,
                damage = ?status.damage,
                "this replica needs a repair"
            );
        }

        if old.catching_up != status.catching_up {
            log_catching_up(
                &shared.name(),
                group,
                &old.catching_up,
                &status.catching_up,
                |transfer| peer_directory.name_of(transfer.member),
            );
        }

        let changed = *old != status;
        *old = status;
        changed
    });
}

/// Logs what has changed between two statuses of a leader. `name` returns the name of a member.
fn log_catching_up(
    keyspace: &str,
    group: u32,
    before: &[CatchUp],
    now: &[CatchUp],
    name: impl Fn(&CatchUp) -> String,
) {
    for current in now {
        let was = before.iter().find(|was| was.member == current.member);
        let CatchUp { received_bytes, written_bytes_per_s, .. } = *current;
        // The core does not count the entries that a snapshot replaces.
        let snapshot_index = current.snapshot.map(|index| index.0);
        let lag = snapshot_index.is_none().then_some(current.lag);
        let lag_after_snapshot = snapshot_index.is_some().then_some(current.lag);
        let source = if current.snapshot.is_some() { "snapshot" } else { "log" };
        let rates =
            |transfer: &CatchUp| (transfer.received_bytes_per_s, transfer.written_bytes_per_s);
        if was.is_none() {
            tracing::info!(
                keyspace,
                group,
                member = name(current),
                lag,
                snapshot_index,
                "a member is catching up"
            );
        }

        // The rates change once per measurement, so each measurement is logged once.
        let Some(received_bytes_per_s) =
            current.received_bytes_per_s.filter(|_| was.map(rates) != Some(rates(current)))
        else {
            continue;
        };
        if current.is_outrun() {
            tracing::warn!(
                keyspace,
                group,
                member = name(current),
                source,
                lag,
                lag_after_snapshot,
                received_bytes_per_s,
                written_bytes_per_s,
                "writes outrun a member that is catching up: write less, or make its link or its disk faster"
            );
        } else {
            tracing::info!(
                keyspace,
                group,
                member = name(current),
                source,
                lag,
                lag_after_snapshot,
                received_bytes,
                received_bytes_per_s,
                "a member is still catching up"
            );
        }
    }

    for was in before.iter().filter(|was| now.iter().all(|transfer| transfer.member != was.member))
    {
        tracing::info!(
            keyspace,
            group,
            member = name(was),
            received_bytes = was.received_bytes,
            "a member is no longer catching up"
        );
    }
}
