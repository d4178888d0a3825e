//! The elections, round trips and suspicions that a node has seen in the last minute.

use crate::status::{Event, EventKind, MemberStatus, NodeStatus};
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
    /// By name.
    members: BTreeMap<String, MemberHistory>,
}

#[derive(Default)]
struct MemberHistory {
    /// Uptimes and round trips.
    round_trips: VecDeque<(u64, u64)>,
    /// The uptimes at which a suspicion has begun.
    suspicions: VecDeque<u64>,
    is_suspected: bool,
}

impl MemberHistory {
    fn observe(&mut self, member: &MemberStatus, now_ms: u64) {
        self.round_trips.retain(|(uptime_ms, _)| is_recent(*uptime_ms, now_ms));
        self.round_trips.extend(member.round_trip_us.map(|us| (now_ms, us)));

        // A rolling restart must not wait for the nodes that it has stopped itself.
        let is_surprise = !self.is_suspected && member.shut_down_ms.is_none();
        self.suspicions.retain(|uptime_ms| is_recent(*uptime_ms, now_ms));
        self.suspicions.extend((member.is_suspected && is_surprise).then_some(now_ms));
        self.is_suspected = member.is_suspected;
    }

    fn complete(&self, member: &mut MemberStatus) {
        let times = || self.round_trips.iter().map(|(_, us)| *us);
        let late_us = times().min().unwrap_or(0).saturating_mul(2).saturating_add(LATE_US);
        member.late_round_trips = times().filter(|us| *us > late_us).count() as u64;
        member.suspicions = self.suspicions.len() as u64;
    }
}

fn is_recent(uptime_ms: u64, now_ms: u64) -> bool {
    uptime_ms + MINUTE_MS > now_ms
}

impl LastMinute {
    /// Returns an event if this node has become a leader. Elections do not count while a node
    /// `is_restarting`.
    pub fn observe(&mut self, status: &NodeStatus, is_restarting: bool) -> Option<Event> {
        self.members.retain(|name, _| status.members.iter().any(|member| member.name == *name));
        for member in &status.members {
            self.members.entry(member.name.clone()).or_default().observe(member, status.uptime_ms);
        }

        let mut before = std::mem::take(&mut self.shards);
        let mut keyspaces = Vec::new();
        for keyspace in &status.keyspaces {
            for shard in &keyspace.shards {
                let Some(replica) = &shard.replica else { continue };
                let id = (keyspace.declaration.id.0, shard.number);
                let (mut term, mut changes) = before.remove(&id).unwrap_or_default();
                changes.retain(|uptime_ms| is_recent(*uptime_ms, status.uptime_ms));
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
            if let Some(history) = self.members.get(&member.name) {
                history.complete(member);
            }
        }
    }
}
