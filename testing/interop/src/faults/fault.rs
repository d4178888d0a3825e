//! Injects faults, and ends them.

use super::disk::{self, SlowDisk};
use super::members::Members;
use super::network::{self, Link};
use quorate_processes::ClockOffsets;
use std::time::Duration;

quorate_types::named! {
    /// A kind of fault.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Fault (name, named) {
        /// The leader is killed, and restarted.
        KillLeader = "kill-leader",
        /// A follower is killed, and restarted.
        KillFollower = "kill-follower",
        /// All members are killed at the same time, and restarted.
        KillAll = "kill-all",
        /// The leader is paused, and still believes that it leads.
        PauseLeader = "pause-leader",
        /// The leader is cut off from the others.
        PartitionLeader = "partition-leader",
        /// Each of five members can only reach its two neighbors: every member sees a majority, but a different one.
        PartitionRing = "partition-ring",
        /// The leader can send messages, but receives none.
        OneWayIn = "one-way-in",
        /// The leader receives messages, but cannot send any.
        OneWayOut = "one-way-out",
        /// Of five members, two pairs are separated, and the fifth can reach both.
        Bridge = "bridge",
        /// The wall clock of the leader jumps an hour ahead, then two back; its monotonic clock jumps ahead twice.
        ClockJump = "clock-jump",
        /// The disk of the leader is limited to a few writes per second.
        SlowDisk = "slow-disk",
        /// The disk of the leader is full; once there is space again, the leader is restarted.
        FullDisk = "full-disk",
    }
}

/// How far the monotonic clock jumps, each time.
const SKIP: Duration = Duration::from_millis(800);
const SKIP_COUNT: u32 = 2;
const HOUR_NS: i64 = 3_600_000_000_000;
const USUAL_COUNT: usize = 3;
const LARGER_COUNT: usize = 5;

impl Fault {
    /// How many members the cluster needs for it.
    pub fn member_count(self) -> usize {
        match self {
            Fault::PartitionRing | Fault::Bridge => LARGER_COUNT,
            _ => USUAL_COUNT,
        }
    }

    /// Whether it only affects messages between members.
    pub fn only_partitions(self) -> bool {
        matches!(
            self,
            Fault::PartitionLeader
                | Fault::PartitionRing
                | Fault::OneWayIn
                | Fault::OneWayOut
                | Fault::Bridge
        )
    }

    /// How much earlier than its TTL a lease may expire.
    pub fn lease_slack(self) -> Duration {
        if self == Fault::ClockJump { SKIP * SKIP_COUNT } else { Duration::ZERO }
    }

    /// Starts the fault; `leader` is the current leader.
    ///
    /// # Errors
    /// If it could not be injected.
    pub fn begin(self, members: &mut Members, leader: usize, run_name: &str) -> Result<Active, String> {
        let mut active = Active { fault: self, target: leader, slow: None };
        let count = members.count();
        match self {
            Fault::KillLeader => members.nodes[leader].kill(),
            Fault::KillFollower => {
                active.target = (leader + 1) % count;
                members.nodes[active.target].kill();
            }
            Fault::KillAll => members.nodes.kill_all(),
            Fault::PauseLeader => members.nodes[leader].pause(),
            Fault::PartitionLeader
            | Fault::PartitionRing
            | Fault::OneWayIn
            | Fault::OneWayOut
            | Fault::Bridge => network::partition(&self.blocked(leader, count), count)?,
            Fault::ClockJump => {
                let offsets = ClockOffsets { wall_ns: HOUR_NS, monotonic_ns: SKIP.as_nanos() as i64 };
                members.nodes[leader].set_clocks(offsets);
            }
            Fault::SlowDisk => {
                let pid = members.nodes[leader].pid().ok_or("the leader is not running")?;
                active.slow = Some(SlowDisk::begin(
                    &members.nodes[leader].data,
                    pid,
                    run_name,
                    disk::SLOW_WRITES_PER_SECOND,
                )?);
            }
            Fault::FullDisk => members.nodes[leader].disk().fill(),
        }
        Ok(active)
    }

    /// Which links are cut.
    fn blocked(self, leader: usize, count: usize) -> Vec<Link> {
        let distance = |a: usize, b: usize| (a + count - b) % count;
        // In a ring, starting at the leader, so that the leader is in one of the pairs, not the bridge.
        let half = |at: usize| match distance(at, leader) {
            0 | 1 => Some(false),
            2 => None,
            _ => Some(true),
        };
        let is_blocked = |from: usize, to: usize| match self {
            Fault::PartitionLeader => from == leader || to == leader,
            Fault::OneWayIn => to == leader,
            Fault::OneWayOut => from == leader,
            Fault::PartitionRing => distance(from, to) != 1 && distance(to, from) != 1,
            Fault::Bridge => half(from).zip(half(to)).is_some_and(|(from, to)| from != to),
            _ => false,
        };
        let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        pairs.filter(|(from, to)| from != to && is_blocked(*from, *to)).collect()
    }
}

/// A fault in progress.
pub struct Active {
    fault: Fault,
    /// The affected member, if it is a single one.
    target: usize,
    slow: Option<SlowDisk>,
}

impl Active {
    /// Ends it.
    ///
    /// # Errors
    /// If it could not be ended.
    pub fn end(self, members: &mut Members) -> Result<(), String> {
        let target = &mut members.nodes[self.target];
        match self.fault {
            Fault::KillLeader | Fault::KillFollower | Fault::KillAll => members.nodes.spawn_all(),
            Fault::PauseLeader => target.resume(),
            Fault::PartitionLeader
            | Fault::PartitionRing
            | Fault::OneWayIn
            | Fault::OneWayOut
            | Fault::Bridge => network::partition(&[], members.count())?,
            Fault::ClockJump => {
                let monotonic_ns = (SKIP * SKIP_COUNT).as_nanos() as i64;
                target.set_clocks(ClockOffsets { wall_ns: -HOUR_NS, monotonic_ns });
            }
            Fault::SlowDisk => drop(self.slow),
            Fault::FullDisk => {
                target.disk().make_space();
                target.spawn();
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Fault;

    #[test]
    fn partitions_are_what_their_names_say() {
        assert_eq!(Fault::PartitionLeader.blocked(1, 3), [(0, 1), (1, 0), (1, 2), (2, 1)]);
        assert_eq!(Fault::OneWayIn.blocked(1, 3), [(0, 1), (2, 1)]);
        assert_eq!(Fault::OneWayOut.blocked(1, 3), [(1, 0), (1, 2)]);
        assert_eq!(Fault::KillLeader.blocked(1, 3), []);
    }

    #[test]
    fn each_of_a_ring_hears_two_others() {
        let blocked = Fault::PartitionRing.blocked(3, 5);
        for at in 0..5 {
            assert_eq!(blocked.iter().filter(|(_, to)| *to == at).count(), 2, "{blocked:?}");
        }
    }

    #[test]
    fn a_bridge_hears_all_and_each_other_hears_half() {
        let blocked = Fault::Bridge.blocked(4, 5);
        let deaf_to = |at: usize| blocked.iter().filter(|(_, to)| *to == at).count();
        assert_eq!((0..5).map(deaf_to).collect::<Vec<_>>(), [2, 0, 2, 2, 2]);
        assert!(blocked.iter().all(|(from, to)| blocked.contains(&(*to, *from))));
    }
}
