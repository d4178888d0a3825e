//! Selects the events of a run that help to explain a violation.
//!
//! **Problem:** the last events before a violation are mostly heartbeats, and its cause is much earlier. **Idea:**
//! select three kinds of events, each with its own limit: changes of the cluster (roles, crashes, faults, snapshots),
//! results of calls, and the last messages, log writes and applied entries.

use crate::trace::{Event, EventKind};
use quorate_consensus::raft::Role;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of messages, log writes and applied entries.
const MAX_RECENT: usize = 25;
/// The number of such events that are searched for relevant ones. If there are too few, heartbeats count as well.
const RECENT_WINDOW: usize = 600;
/// Maximum number of results of calls.
const MAX_CALLS: usize = 5;
/// Maximum number of changes of the cluster.
const MAX_CHANGES: usize = 14;

/// How important an event is for explaining a violation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Importance {
    /// A change of the cluster, relevant at any time before the violation.
    Change,
    /// A less important change of the cluster.
    SmallChange,
    /// The result of a call.
    Call,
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
pub fn picked(events: &[Event], sent: &BTreeMap<u64, usize>) -> BTreeSet<usize> {
    let last = |most: usize, wanted: Importance| {
        let all = events.iter().enumerate().rev().filter(move |(_, event)| weight(&event.what) == wanted);
        all.map(|(at, _)| at).take(most).collect::<Vec<usize>>()
    };
    let mut picked: BTreeSet<usize> = last(MAX_CHANGES, Importance::Change).into_iter().collect();
    let capacity = MAX_CHANGES - picked.len();
    picked.extend(last(capacity, Importance::SmallChange));
    picked.extend(last(MAX_CALLS, Importance::Call));
    picked.extend(recent(events, sent));
    picked
}

/// The last frequent events. Omits heartbeats and messages to blocked links if there are enough others.
fn recent(events: &[Event], sent: &BTreeMap<u64, usize>) -> Vec<usize> {
    let blocked: BTreeSet<u64> = events
        .iter()
        .filter_map(|event| match event.what {
            EventKind::Lost { message, why: "partition" } => Some(message),
            _ => None,
        })
        .collect();
    let is_blocked = |event: &Event| match event.what {
        EventKind::Sent { message, .. } | EventKind::Lost { message, .. } => blocked.contains(&message),
        _ => false,
    };
    let is_heartbeat = |event: &Event| {
        match &event.what {
        EventKind::Sent { kind, .. } => kind.starts_with("Heartbeat"),
        EventKind::Delivered { message, .. } | EventKind::Lost { message, .. } => sent.get(message).is_some_and(
            |at| matches!(&events[*at].what, EventKind::Sent { kind, .. } if kind.starts_with("Heartbeat")),
        ),
        _ => false,
    }
    };
    let bulk =
        || events.iter().enumerate().rev().filter(|(_, event)| weight(&event.what) == Importance::Bulk);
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
