//! **Liveness** at the end of the run: the healed core has one leader, has applied all entries, and
//! has no pending requests (Raft §5.2, §5.4: a quorum that can communicate makes progress).
//! **Durability**, checked again: the logs of the core contain all entries whose clients got a
//! response.
//!
//! A group with leases never becomes idle, because its leader regularly writes the time. So the
//! other nodes may not have the newest entries yet.

use super::broken::{Check, broken};
use super::machine::Machines;
use crate::violation::Invariant;
use quorate_consensus::raft::{Raft, Role};
use quorate_kv::View;
use quorate_node::Group;
use quorate_types::{LogIndex, NodeId, Term, Time};
use std::time::Duration;

/// The whole core must have every entry that was first applied longer ago than this.
const SETTLED_AFTER: Duration = Duration::from_secs(1);

/// The state of the group on a node of the core at the end of the run.
pub(super) type GroupOnNode<'a> = (NodeId, &'a Group, &'a View);

/// Checks that all nodes of the core are in the same term and follow the same leader. Returns the
/// term.
pub(super) fn check_leader(core: &[GroupOnNode<'_>]) -> Check<Term> {
    let rafts = || core.iter().map(|(id, group, _)| (*id, group.raft()));
    let newest = rafts().map(|(_, raft)| raft.term()).max().unwrap_or_default();
    let leader = rafts().find_map(|(_, raft)| raft.leader());
    let agrees = |(id, raft): (NodeId, &Raft)| {
        let leads = raft.role() == Role::Leader;
        raft.term() == newest && raft.leader() == leader && leads == (leader == Some(id))
    };
    if leader.is_some() && rafts().all(agrees) {
        return Ok(newest);
    }
    let stand: Vec<String> = rafts()
        .map(|(id, raft)| {
            let leader = raft.leader().map_or("no leader".to_owned(), |leader| leader.to_string());
            format!("{id} is {:?} in term {} and follows {leader}", raft.role(), raft.term())
        })
        .collect();
    broken(
        Invariant::Liveness,
        format!(
            "The nodes of the healed core do not follow the same leader: {}.",
            stand.join(", ")
        ),
    )
}

/// Checks that a log of the core contains every entry up to `known`, the last one that a client has
/// seen.
pub(super) fn check_known(core: &[GroupOnNode<'_>], known: LogIndex) -> Check {
    let last = core.iter().map(|(_, group, _)| group.raft().last_index()).max();
    match last {
        Some(last) if last < known => {
            let description = format!(
                "A client has seen log index {known}, but the logs of the healed core end at {last}."
            );
            broken(Invariant::Durability, description)
        }
        _ => Ok(()),
    }
}

/// Checks that all nodes of the core have the same state and no pending requests.
pub(super) fn check_replicas(
    now: Time,
    core: &[GroupOnNode<'_>],
    machines: &Machines,
    serves_redis: bool,
) -> Check {
    let newest = machines.newest();
    for (id, group, view) in core {
        machines.check_view(format_args!("At the end, node {id} is"), view)?;
        // Redis data is written to the tables and published only from time to time.
        let index = if serves_redis { group.raft().applied() } else { view.applied().0 };
        let missed =
            machines.placed(index.next()).filter(|placed| now.since(placed.at) > SETTLED_AFTER);
        if let Some(placed) = missed {
            let description = format!(
                "At the end, node {id} has applied the log up to {index}, but entry {} was applied at {}, and the newest one is {newest}.",
                index.next(),
                placed.at
            );
            return broken(Invariant::Liveness, description);
        }
        let waiting = group.status().pending_requests;
        if waiting > 0 {
            let description =
                format!("At the end, {waiting} requests are still pending at node {id}.");
            return broken(Invariant::Liveness, description);
        }
    }
    Ok(())
}
