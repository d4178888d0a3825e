//! When a removed member stops.
//!
//! **Problem:** a group's Raft configuration follows the list with a delay. While a node is being
//! notified of its removal, a leader that does not know of it yet may have given the node a vote.
//! If the node stopped at once, that vote could be missing for good. **Idea:** a removed member
//! keeps running for a while after it first heard of its removal, and as long as a leader contacts
//! it. So its groups can use its vote once more, and then remove it. It stops when another member
//! notifies it again after that time: that member has a leader in each of its groups. If no other
//! member responds any more, it stops after a much longer time, because its own copy of the list
//! says that it was removed.
//!
//! The leader of the default keyspace contacts each removed member that any group needs. Other
//! leaders delay the stop only once. Otherwise, removed nodes that have missed the purge of a
//! keyspace would keep each other running.

use quorate_types::{Time, bug, reach};
use std::time::Duration;

/// Time for a group to elect a leader and remove a member, as a multiple of the longest election
/// timeout.
pub(crate) const ELECTIONS: u32 = 10;
/// The wait if no other member responds: hours, in which members that may need the vote can come
/// back.
const ELECTIONS_ALONE: u32 = 40_000;

/// A node's evidence of its own removal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RemovalEvidence {
    /// Another member has just said that this node was removed.
    pub is_notified: bool,
    /// This node's own copy of the list says so.
    pub is_listed: bool,
    /// The leader of the default keyspace contacts it.
    pub is_led: bool,
    /// The leader of another group contacts it.
    pub is_in_shard: bool,
}

/// Decides when a removed member stops.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct RemovalTimer {
    since: Option<Time>,
    was_in_shard: bool,
}

impl RemovalTimer {
    /// Whether the node has heard of its removal and no leader has contacted it since.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.since.is_some()
    }

    /// Processes the current evidence. Returns whether the node stops.
    pub fn step(&mut self, now: Time, evidence: RemovalEvidence, election_max: Duration) -> bool {
        let RemovalEvidence { is_notified, is_listed, is_led, is_in_shard } = evidence;
        let mut was_in_shard = std::mem::replace(&mut self.was_in_shard, is_in_shard);
        reach!(
            "members: only a shard kept a removed node running",
            if is_notified && is_in_shard && was_in_shard && !is_led
        );
        bug!(REMOVED_NODES_STAY, was_in_shard = false);
        if is_led || is_in_shard != was_in_shard {
            self.since = None;
            return false;
        }
        let is_listed = is_listed && !is_in_shard;
        if is_notified || is_listed {
            self.since.get_or_insert(now);
        }
        let has_waited =
            |elections| self.since.is_some_and(|since| since + elections * election_max <= now);
        is_notified && has_waited(ELECTIONS) || is_listed && has_waited(ELECTIONS_ALONE)
    }
}

#[cfg(test)]
mod tests {
    use super::{RemovalEvidence, RemovalTimer};
    use quorate_types::Time;
    use std::time::Duration;

    #[test]
    fn a_removed_member_stays_while_it_may_be_needed() {
        let mut timer = RemovalTimer::default();
        let mut step = |now, evidence: &str| {
            let evidence = RemovalEvidence {
                is_notified: evidence.contains("notified"),
                is_listed: false,
                is_led: evidence.contains("led"),
                is_in_shard: evidence.contains("shard"),
            };
            timer.step(Time(now), evidence, Duration::from_nanos(10))
        };
        assert!(!step(900, ""), "nobody has said anything");
        assert!(!step(1000, "notified"));
        assert!(!step(1099, "notified"));
        assert!(!step(1150, ""), "it must be notified again");
        assert!(step(1160, "notified"));
        assert!(!step(1170, "notified, and led"), "a leader relies on it");
        assert!(!step(2000, "notified"), "so the time starts again");
        assert!(step(2100, "notified"));
        assert!(!step(2110, "notified, in a shard"), "the others may not know that yet");
        assert!(!step(3000, "notified, in a shard"));
        assert!(step(3100, "notified, in a shard"), "they no longer have that shard");
        let mut timer = RemovalTimer::default();
        let mut alone = |now| {
            let evidence = RemovalEvidence {
                is_notified: false,
                is_listed: true,
                is_led: false,
                is_in_shard: false,
            };
            timer.step(Time(now), evidence, Duration::from_nanos(10))
        };
        assert!(!alone(1000) && !alone(400_999) && alone(401_000));
    }
}
