//! Selects the events of a run that help to explain a violation.
//!
//! **Problem:** the last events before a violation are mostly heartbeats, and its cause is much
//! earlier. **Idea:** select three kinds of events, each with its own limit: changes of the cluster
//! (roles, crashes, faults, snapshots), results of calls, and the last messages, log writes and
//! applied entries.

use crate::protocols::Protocol;
use crate::protocols::pbft::Lie;
use crate::trace::{Event, EventKind};
use quorate_consensus::raft::Role;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of messages, log writes and applied entries.
const MAX_RECENT: usize = 25;
/// The number of such events that are searched for relevant ones. If there are too few, heartbeats
/// count as well.
const RECENT_WINDOW: usize = 600;
/// Maximum number of results of calls.
const MAX_CALLS: usize = 5;
/// Maximum number of changes of the cluster.
const MAX_CHANGES: usize = 14;
/// A single protocol shows at least this many changes of roles, because most of its bugs need
/// several leaders.
const MIN_ROLES: usize = 8;
/// Maximum number of lies.
const MAX_LIES: usize = 12;

/// How important an event is for explaining a violation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Importance {
    /// A change of the cluster, relevant at any time before the violation.
    Change,
    /// A less important change of the cluster.
    SmallChange,
    /// The result of a call.
    Call,
    /// A lie of a Byzantine node.
    Lie,
    /// A frequent event.
    Bulk,
    /// Not shown, because another event contains the same information.
    Nothing,
}

pub fn weight(what: &EventKind) -> Importance {
    match what {
        EventKind::Became { role: Role::Leader, .. }
        | EventKind::Installed { .. }
        | EventKind::Crashed { .. }
        | EventKind::Refused { .. }
        | EventKind::FaultBegan { .. }
        | EventKind::FaultEnded { .. }
        | EventKind::Note { .. } => Importance::Change,
        EventKind::Became { .. } | EventKind::Started { .. } => Importance::SmallChange,
        EventKind::Returned { .. } => Importance::Call,
        EventKind::Lied { .. } => Importance::Lie,
        EventKind::Sent { .. }
        | EventKind::Delivered { .. }
        | EventKind::Lost { .. }
        | EventKind::Persisted { .. }
        | EventKind::Applied { .. } => Importance::Bulk,
        EventKind::Invoked { .. } => Importance::Nothing,
    }
}

/// The position of the event in which each message was sent, by message number.
pub fn sent_at(events: &[Event]) -> BTreeMap<u64, usize> {
    let mut sent = BTreeMap::new();
    for (at, event) in events.iter().enumerate() {
        if let EventKind::Sent { message, .. } = event.what {
            sent.insert(message, at);
        }
    }
    sent
}

/// The positions of the relevant events, in order. `events` end with the violation.
pub fn picked(
    protocol: Option<Protocol>,
    events: &[Event],
    sent: &BTreeMap<u64, usize>,
) -> BTreeSet<usize> {
    let last = |most: usize, wanted: Importance| {
        let all =
            events.iter().enumerate().rev().filter(move |(_, event)| weight(&event.what) == wanted);
        all.map(|(at, _)| at).take(most).collect::<Vec<usize>>()
    };
    let mut picked: BTreeSet<usize> = last(MAX_CHANGES, Importance::Change).into_iter().collect();
    let capacity = (MAX_CHANGES - picked.len()).max(if protocol.is_some() { MIN_ROLES } else { 0 });
    picked.extend(last(capacity, Importance::SmallChange));
    picked.extend(last(MAX_CALLS, Importance::Call));
    picked.extend(lies(events));
    picked.extend(recent(protocol, events, sent));
    picked
}

/// The last lie of each kind from each node, so that frequent kinds do not hide rare ones. Each
/// different proposal counts as a kind, because any of them can be the cause of a violation.
fn lies(events: &[Event]) -> Vec<usize> {
    let mut seen = BTreeSet::new();
    let lies = events.iter().enumerate().rev().filter(|(_, event)| match &event.what {
        EventKind::Lied { kind: Lie::EQUIVOCATIONS, description } => {
            seen.insert((event.actor, description.as_str()))
        }
        EventKind::Lied { kind, .. } => seen.insert((event.actor, *kind)),
        _ => false,
    });
    lies.map(|(at, _)| at).take(MAX_LIES).collect()
}

/// The last frequent events. Omits heartbeats and messages to blocked links if there are enough
/// others.
fn recent(protocol: Option<Protocol>, events: &[Event], sent: &BTreeMap<u64, usize>) -> Vec<usize> {
    let blocked: BTreeSet<u64> = events
        .iter()
        .filter_map(|event| match event.what {
            EventKind::Lost { message, why: "partition" } => Some(message),
            _ => None,
        })
        .collect();
    let is_blocked = |event: &Event| match event.what {
        EventKind::Sent { message, .. } | EventKind::Lost { message, .. } => {
            blocked.contains(&message)
        }
        _ => false,
    };
    let heartbeats = protocol.unwrap_or(Protocol::Raft).words().heartbeats;
    let sends_heartbeat = |event: &Event| matches!(event.what, EventKind::Sent { kind, .. } if heartbeats.contains(&kind));
    let is_heartbeat = |event: &Event| match &event.what {
        EventKind::Delivered { message, .. } | EventKind::Lost { message, .. } => {
            sent.get(message).is_some_and(|at| sends_heartbeat(&events[*at]))
        }
        _ => sends_heartbeat(event),
    };
    let bulk = || {
        events.iter().enumerate().rev().filter(|(_, event)| weight(&event.what) == Importance::Bulk)
    };
    let relevant: Vec<usize> = bulk()
        .take(RECENT_WINDOW)
        .filter(|(_, event)| !is_heartbeat(event) && !is_blocked(event))
        .map(|(at, _)| at)
        .take(MAX_RECENT)
        .collect();
    if relevant.len() == MAX_RECENT {
        return relevant;
    }
    bulk().map(|(at, _)| at).take(MAX_RECENT).collect()
}
