//! The elections and round trips that a node has seen in the last minute.

use crate::status::{Event, EventKind, NodeStatus};
use std::collections::{BTreeMap, VecDeque};

const MINUTE_MS: u64 = 60_000;
/// A round trip is late if it exceeds twice the shortest one by this much. TCP needs longer to
/// repeat a packet.
const LATE_US: u64 = 15_000;
/// An event names at most this many keyspaces.
const ELECTED_MAX: usize = 32;

#[derive(Default)]
pub struct LastMinute {
    /// By keyspace id and shard: the last term with a leader, and the uptimes at which it has
    /// changed.
    shards: BTreeMap<(u32, u32), (u64, Vec<u64>)>,
    /// By member: uptimes and round trips.
    round_trips: BTreeMap<String, VecDeque<(u64, u64)>>,
}

impl LastMinute {
    /// Returns an event if this node has become a leader. Elections do not count while a node
    /// `is_restarting`.
    pub fn observe(&mut self, status: &NodeStatus, is_restarting: bool) -> Option<Event> {
        let is_recent = |uptime_ms: u64| uptime_ms + MINUTE_MS > status.uptime_ms;
        self.round_trips.retain(|name, _| status.members.iter().any(|member| member.name == *name));
        for member in &status.members {
            let recent = self.round_trips.entry(member.name.clone()).or_default();
            recent.retain(|(uptime_ms, _)| is_recent(*uptime_ms));
            recent.extend(member.round_trip_us.map(|us| (status.uptime_ms, us)));
        }
        let mut before = std::mem::take(&mut self.shards);
        let mut keyspaces = Vec::new();
        for keyspace in &status.keyspaces {
            for shard in &keyspace.shards {
                let Some(replica) = &shard.replica else { continue };
                let id = (keyspace.declaration.id.0, shard.number);
                let (mut term, mut changes) = before.remove(&id).unwrap_or_default();
                changes.retain(|uptime_ms| is_recent(*uptime_ms));
                if shard.leader.is_some() && replica.term > term {
                    changes.extend((term > 0 && !is_restarting).then_some(status.uptime_ms));
                    keyspaces.extend(replica.is_leader().then(|| keyspace.name.clone()));
                    term = replica.term;
                }
                self.shards.insert(id, (term, changes));
            }
        }
        keyspaces.dedup();
        keyspaces.truncate(ELECTED_MAX);
        let text = format!("{} has become a leader.", status.name);
        (!keyspaces.is_empty()).then(|| Event {
            unix_s: status.unix_s,
            kind: EventKind::Election,
            topic: status.name.clone(),
            text,
            keyspaces,
        })
    }

    pub fn complete(&self, status: &mut NodeStatus) {
        for keyspace in &mut status.keyspaces {
            let id = keyspace.declaration.id.0;
            let counts = self
                .shards
                .range((id, 0)..=(id, u32::MAX))
                .map(|(_, (_, changes))| changes.len() as u64);
            keyspace.elections = counts.max().unwrap_or(0);
        }
        for member in &mut status.members {
            let times =
                || self.round_trips.get(&member.name).into_iter().flatten().map(|(_, us)| *us);
            let late_us = times().min().unwrap_or(0).saturating_mul(2).saturating_add(LATE_US);
            member.late_round_trips = times().filter(|us| *us > late_us).count() as u64;
        }
    }
}
