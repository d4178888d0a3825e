//! **Memory:** what a replica keeps for another one that is away leaves its memory. While no more
//! updates become stable, its merge state returns to the cache limit, and its expired values go.

use crate::oracle::broken::{Check, broken};
use crate::violation::Invariant;
use quorate_node::Replica;
use quorate_types::{NodeId, Time, VersionVector};
use std::collections::BTreeMap;
use std::time::Duration;

/// A replica needs up to this long to notice that another one is away, and to write its rows.
const EXCESS_MAX: Duration = Duration::from_secs(5);
/// What the tombstones of databases need.
const SLACK_BYTES: u64 = 2_048;
/// A replica steps at least this often. A longer gap means that its process did not run.
const GAP_MAX: Duration = Duration::from_millis(500);

/// A time in which a replica had too much in memory after each step.
struct Excess {
    stable: VersionVector,
    stepped_at: Time,
    duration: Duration,
}

#[derive(Default)]
pub(super) struct Memory(BTreeMap<NodeId, Excess>);

impl Memory {
    pub(super) fn on_crashed(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    pub(super) fn on_stepped(&mut self, now: Time, node: NodeId, replica: &Replica) -> Check {
        let Some(what) = excess(replica) else {
            self.0.remove(&node);
            return Ok(());
        };

        let stable = replica.core().stable();
        let begin = || Excess { stable: stable.clone(), stepped_at: now, duration: Duration::ZERO };
        let excess = self.0.entry(node).or_insert_with(begin);
        if excess.stable != *stable {
            *excess = begin();
        }
        excess.duration += now.since(excess.stepped_at).min(GAP_MAX);
        excess.stepped_at = now;

        if excess.duration <= EXCESS_MAX {
            return Ok(());
        }
        let description = format!(
            "Node {node} has kept {what} in memory for {EXCESS_MAX:?} for another replica."
        );
        broken(Invariant::Memory, description)
    }
}

/// What a working replica has in memory beyond its live data and its cache, if it waits for others.
fn excess(replica: &Replica) -> Option<&'static str> {
    let core = replica.core();
    if core.next_deadline().is_none() || !core.has_data() || core.stable().includes(core.version())
    {
        return None;
    }

    let data = replica.data();
    let merge_state_bytes = data.memory_bytes() - data.dataset().memory_bytes();
    if merge_state_bytes > data.cache_limit() as u64 + SLACK_BYTES {
        return Some("more merge state than its cache limit");
    }

    // This is the time of its last tick. The clock of its node is unknown here.
    let unix = replica.unix(Time(0));
    (!data.dataset().due(unix, 1).is_empty()).then_some("expired values")
}
