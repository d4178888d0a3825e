//! Decides whether a shard may grow, from the room of its replicas.
//!
//! **Problem:** each replica must store what its shard accepts. But a node that is full must not
//! do more harm than a dead one.
//!
//! **Idea:** every node learns the [`Room`] of all members, and [`Rooms::decide`] looks at the
//! replicas of one shard. If a quorum of them has clearly more room, the full ones pause, and the
//! shard continues without them. Otherwise, it keeps all copies, and refuses to grow. The rule
//! knows no sizes, so it is the same for disks and for memory.
//!
//! **Invariant:** a node without a replica has no say, not even the one that got the request. A
//! shard grows only while all its full replicas pause, or are [about to](Room::Low).
//!
//! Source: ADR 68 and 74.

use quorate_consensus::raft::Configuration;
use quorate_types::{GroupId, NodeId, bug, layout};
use std::collections::{BTreeMap, BTreeSet};

/// Room is ample from this fraction (1/n) of the reserve above the reserve. The log that is kept
/// for a paused replica stops at half of the reserve above it, so that log cannot end the pause.
const MARGIN_SHARE: u64 = 4;
/// A replica may catch up until only this fraction (1/n) of the reserve is left.
const FLOOR_SHARE: u64 = 2;

/// How much more data a node can take, from most to least.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Room {
    /// Clearly more than its reserve.
    #[default]
    Ample,
    /// Little more than its reserve. It is not full, but cannot stand in for a replica that is.
    Tight,
    /// As `Tight`, but its memory is above the limit. It may grow until it pauses.
    AboveLimit,
    /// As much as `Tight`, but it was full, and its replica of the default keyspace still pauses.
    Recovering,
    /// Less than its reserve, but it has stored almost nothing since then. It does not pause yet.
    Low,
    /// Less than its reserve.
    Full,
    /// So little that it cannot catch up either.
    Exhausted,
}

layout! {
    enum Room: "room" {
        1 = Ample,
        2 = Tight,
        3 = Full,
        4 = Exhausted,
        5 = Low,
        6 = Recovering,
        7 = AboveLimit,
    }
}

impl Room {
    /// The room of a node on which this much of a resource is free.
    #[must_use]
    pub fn of(free_bytes: u64, reserve_bytes: u64) -> Room {
        if free_bytes < reserve_bytes / FLOOR_SHARE {
            Room::Exhausted
        } else if free_bytes < reserve_bytes {
            Room::Full
        } else if free_bytes - reserve_bytes < reserve_bytes / MARGIN_SHARE {
            Room::Tight
        } else {
            Room::Ample
        }
    }

    /// Whether less than the reserve is free.
    #[must_use]
    pub fn is_full(self) -> bool {
        self >= Room::Low
    }
}

/// The room of the members, as one node knows it. It is advice: no guarantee depends on it.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Rooms {
    /// The members whose room is not ample. Memory counts here only from [`Room::Full`] on, because
    /// a node can use it up to its limit, and still stand in for another one.
    pub limited: BTreeMap<NodeId, Room>,
    /// The members that do not respond. Their room helps no shard.
    pub silent: BTreeSet<NodeId>,
    /// The members whose memory is not ample.
    pub memory: BTreeMap<NodeId, Room>,
    /// Those of them whose memory is full, while their disk is not.
    pub lacks_only_memory: BTreeSet<NodeId>,
    /// The shards that must not move to this node now, because they do not fit into its memory.
    pub refused_shards: BTreeSet<GroupId>,
}

/// Whether a shard accepts writes that add data. It always accepts the others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Growth {
    Admitted,
    /// This replica is full, and the shard cannot continue without it.
    Refused(NodeId),
}

impl Rooms {
    /// Adds what a member has reported.
    pub fn insert(&mut self, id: NodeId, disk: Room, memory: Room) {
        let room = if memory >= Room::Full { disk.max(memory) } else { disk };
        self.limited.extend((room != Room::Ample).then_some((id, room)));
        self.memory.extend((memory != Room::Ample).then_some((id, memory)));
        self.lacks_only_memory.extend((memory.is_full() && !disk.is_full()).then_some(id));
    }

    #[must_use]
    pub fn of(&self, id: NodeId) -> Room {
        self.limited.get(&id).copied().unwrap_or_default()
    }

    fn full_members(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.limited.iter().filter(|(_, room)| room.is_full()).map(|(id, _)| *id)
    }

    /// Any member that is full.
    #[must_use]
    pub fn full_member(&self) -> Option<NodeId> {
        self.full_members().chain(self.lacks_only_memory.iter().copied()).next()
    }

    /// Decides by their disks for a shard with these replicas. Learners count, because they store
    /// all data.
    #[must_use]
    pub fn decide(&self, replicas: &Configuration, has_leader: bool) -> Growth {
        let has_full_disk = |id: &NodeId| !self.lacks_only_memory.contains(id);
        let mut full = self.full_members().filter(has_full_disk).find(|id| replicas.contains(*id));
        bug!(ANY_FULL_NODE_COUNTS, full = self.full_members().find(has_full_disk));
        bug!(FULL_REPLICA_IGNORED, full = None);

        match full {
            Some(id) if !self.can_continue(replicas, has_leader) => Growth::Refused(id),
            _ => Growth::Admitted,
        }
    }

    /// Decides by their memory for a shard that needs some to grow. The write is from a client of
    /// `me`. That node checks its own memory for each request, which is more recent than its room.
    #[must_use]
    pub fn decide_memory(&self, me: NodeId, replicas: &Configuration, has_leader: bool) -> Growth {
        // Once a replica pauses, it counts as down, and the others can use all of their memory.
        let pauses = |room: Room| room >= Room::Full && self.can_continue(replicas, has_leader);
        let mut full = self.memory.iter().find(|(id, room)| {
            room.is_full() && **id != me && replicas.contains(**id) && !pauses(**room)
        });
        bug!(FULL_MEMORY_IGNORED, full = None);
        full.map_or(Growth::Admitted, |(id, _)| Growth::Refused(*id))
    }

    /// Whether a quorum of these members, without `me`, has ample room on disk and in memory.
    #[must_use]
    pub fn have_more_memory(&self, members: &Configuration, me: NodeId) -> bool {
        members.has_quorum(|id| id != me && self.can_stand_in(id) && !self.memory.contains_key(&id))
    }

    /// Whether a shard can do without its full replicas.
    fn can_continue(&self, replicas: &Configuration, has_leader: bool) -> bool {
        if has_leader { self.has_ample_quorum(replicas) } else { self.has_stand_ins(replicas) }
    }

    /// Whether a Raft group with these replicas continues without this one.
    #[must_use]
    pub fn pauses(&self, replicas: &Configuration, id: NodeId) -> bool {
        self.of(id) >= Room::Full && replicas.contains(id) && self.has_ample_quorum(replicas)
    }

    /// Whether a Raft group with these replicas can do without its full ones.
    #[must_use]
    pub fn has_ample_quorum(&self, replicas: &Configuration) -> bool {
        replicas.has_quorum(|id| self.can_stand_in(id))
    }

    /// Whether a shard without a leader has a replica with ample room for each full one that
    /// responds, and at least one. It needs no majority, but must not give up most of its copies.
    pub(crate) fn has_stand_ins(&self, replicas: &Configuration) -> bool {
        let is_full = |id: &NodeId| self.of(*id).is_full() && !self.silent.contains(id);
        let full = replicas.members().filter(is_full).count();
        replicas.members().filter(|id| self.can_stand_in(*id)).count() >= full.max(1)
    }

    /// Whether this member can do the work of a full one.
    pub(crate) fn can_stand_in(&self, id: NodeId) -> bool {
        bug!(SILENT_REPLICA_STANDS_IN, return self.of(id) == Room::Ample);
        self.of(id) == Room::Ample && !self.silent.contains(&id)
    }
}

#[cfg(test)]
mod tests {
    use super::Room::{Ample, Exhausted, Full, Low, Tight};
    use super::{Configuration, Growth, NodeId, Room, Rooms};

    #[test]
    fn the_room_follows_from_the_reserve() {
        let rooms = [49, 50, 99, 100, 124, 125].map(|free_bytes| Room::of(free_bytes, 100));
        assert_eq!(rooms, [Exhausted, Full, Full, Tight, Tight, Ample]);
        assert_eq!((Room::of(0, 0), Room::of(1 << 40, u64::MAX)), (Ample, Exhausted));
    }

    #[test]
    fn a_shard_without_a_leader_grows_if_each_full_replica_has_a_stand_in() {
        let replicas = Configuration::of_voters([1, 2, 3].map(NodeId).into());
        let grows = |all: [Room; 4], silent: &[u64]| {
            let limited = (1..).map(NodeId).zip(all).filter(|(_, room)| *room != Ample).collect();
            let silent = silent.iter().copied().map(NodeId).collect();
            let rooms = Rooms { limited, silent, ..Rooms::default() };
            rooms.decide(&replicas, false) == Growth::Admitted
        };

        assert!(grows([Tight, Tight, Tight, Full], &[]));
        assert!(grows([Full, Ample, Ample, Full], &[]));
        assert!(grows([Full, Ample, Ample, Ample], &[3]));
        assert!(grows([Full, Ample, Full, Ample], &[3]));
        assert!(!grows([Full, Ample, Full, Ample], &[]));
        assert!(!grows([Full, Tight, Tight, Ample], &[]));
        assert!(!grows([Full, Tight, Ample, Ample], &[3]));
    }

    /// The nodes 1 to 3 vote, and 4 has no replica.
    #[test]
    fn memory_stops_a_shard_unless_its_full_replicas_pause() {
        let replicas = Configuration::of_voters([1, 2, 3].map(NodeId).into());
        let check = |memory: [Room; 4], at: u64, refused_by: Option<u64>, paused: &[u64]| {
            let mut rooms = Rooms::default();
            (1..).zip(memory).for_each(|(id, room)| rooms.insert(NodeId(id), Ample, room));
            let expect = refused_by.map(NodeId).map_or(Growth::Admitted, Growth::Refused);
            assert_eq!(rooms.decide_memory(NodeId(at), &replicas, true), expect, "{memory:?}");
            assert_eq!(rooms.decide(&replicas, true), Growth::Admitted, "etcd keys need no memory");

            let pausing: Vec<u64> =
                (1..=4).filter(|id| rooms.pauses(&replicas, NodeId(*id))).collect();
            assert_eq!(pausing, paused, "{memory:?}");
        };

        check([Tight, Tight, Tight, Exhausted], 1, None, &[]);
        check([Low, Ample, Ample, Ample], 4, Some(1), &[]);
        check([Low, Tight, Low, Ample], 1, Some(3), &[]);
        check([Full, Tight, Tight, Ample], 4, None, &[1]);
        check([Full, Low, Tight, Ample], 4, Some(2), &[1]);
        check([Full, Full, Ample, Ample], 4, Some(1), &[]);
    }

    /// The nodes 1 to 3 vote, 4 is a learner, and 5 has no replica.
    #[test]
    fn a_shard_grows_if_an_ample_quorum_can_do_without_its_full_replicas() {
        let voters = [1, 2, 3].map(NodeId).into();
        let replicas = Configuration::new(voters, Vec::new(), vec![NodeId(4)]);
        let check = |all: [Room; 5], silent: &[u64], refused_by: Option<u64>, paused: &[u64]| {
            let limited = (1..).map(NodeId).zip(all).filter(|(_, room)| *room != Ample).collect();
            let silent = silent.iter().copied().map(NodeId).collect();
            let rooms = Rooms { limited, silent, ..Rooms::default() };
            let expect = refused_by.map(NodeId).map_or(Growth::Admitted, Growth::Refused);
            assert_eq!(rooms.decide(&replicas, true), expect, "{all:?}");

            let pausing: Vec<u64> =
                (1..=5).filter(|id| rooms.pauses(&replicas, NodeId(*id))).collect();
            assert_eq!(pausing, paused, "{all:?}");
        };

        check([Tight, Tight, Tight, Tight, Exhausted], &[], None, &[]);
        check([Ample, Full, Ample, Exhausted, Full], &[], None, &[2, 4]);
        check([Tight, Full, Ample, Ample, Ample], &[], Some(2), &[]);
        check([Ample, Full, Full, Ample, Ample], &[], Some(2), &[]);
        check([Ample, Full, Ample, Ample, Ample], &[3], Some(2), &[]);
        check([Tight, Tight, Ample, Full, Ample], &[], Some(4), &[]);
    }
}
