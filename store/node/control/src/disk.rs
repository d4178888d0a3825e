//! What a node knows about the room of all members, and accepts while a disk is almost full.
//!
//! **Problem:** on a full disk, the log cannot continue, so nothing can be deleted either.
//!
//! **Idea:** near its reserve, a node reports its room to the others. [`Rooms`] decides what that
//! means for each shard. A deleted value stays in the history until it is compacted, so a delete
//! first needs about as much space as it frees later. Deletes are limited to a part of the
//! remaining space.
//!
//! A pause saves space only if there is something to store. So a node that falls below its reserve
//! first has a small allowance. In an idle cluster, it stays a replica and serves its clients.

use crate::incoming::IncomingShards;
use crate::memory::{Measurement, Memory};
use quorate_membership::ClusterMetadata;
use quorate_node::{Room, Rooms};
use quorate_redis_data::Footprint;
use quorate_types::{GroupId, NodeId, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A member with a low disk reports this ten times per second. Without a report for this time, it
/// no longer counts.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(2);
/// A node whose room has become ample reports that this often, so that no refusal outlasts it.
const AMPLE_REPORTS: u32 = 3;
/// One delete may use this fraction (1/n) of the free space, because tables write a value several
/// times and there are other deletes.
const DELETE_SHARE: u64 = 3;
const LOW_DELETE_SHARE: u64 = 8;
/// Deletes that are not in the files of the tables yet may together be this many times as large as
/// one.
const UNFLUSHED_DELETES: u64 = 2;
/// A node below its reserve may log this much before it pauses.
const ALLOWANCE_BYTES: u64 = 1 << 20;
/// It also pauses when this fraction (1/n) of its free space is gone, because snapshots and other
/// programs do not use the log.
const ALLOWANCE_SHARE: u64 = 16;

/// What a node may store until it pauses. It gets a new one only after its room was ample.
struct Allowance {
    /// It ends when the log has written this much since the start of the node.
    logged_max_bytes: u64,
    free_min_bytes: u64,
    has_ended: bool,
}

impl Allowance {
    fn new(free_bytes: u64, logged_bytes: u64) -> Allowance {
        let share_bytes = free_bytes / ALLOWANCE_SHARE;
        Allowance {
            logged_max_bytes: logged_bytes + ALLOWANCE_BYTES,
            free_min_bytes: free_bytes - share_bytes,
            has_ended: share_bytes < ALLOWANCE_BYTES,
        }
    }

    fn lasts(&mut self, free_bytes: u64, logged_bytes: u64) -> bool {
        self.has_ended |= logged_bytes >= self.logged_max_bytes || free_bytes < self.free_min_bytes;
        !self.has_ended
    }
}

/// What a node whose room is not ample sends to the others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Report {
    pub disk: Room,
    pub memory: Room,
    /// The maximum size of the values that one delete may remove.
    pub max_delete_len_bytes: u64,
}

impl Report {
    fn room(self) -> Room {
        self.disk.max(self.memory)
    }
}

/// What one node knows about the disks and the memory of the cluster. Sizes are in bytes.
pub struct Disks {
    me: NodeId,
    /// The free space on the fullest disk of this node. `None` if it is unknown, or there is no
    /// disk.
    free_bytes: Option<u64>,
    /// The room of that disk.
    room: Room,
    memory: Memory,
    incoming: IncomingShards,
    /// For how many more ticks this node reports, if its room is ample.
    reports_left: u32,
    /// What the log has written since the start of this node.
    logged_bytes: u64,
    allowance: Option<Allowance>,
    /// Whether the replica of the default keyspace on this node pauses.
    is_paused: bool,
    /// The last reports of other members, with their times.
    others: BTreeMap<NodeId, (Time, Report)>,
    silent: BTreeSet<NodeId>,
    /// The values that deletes have removed since the tables were last flushed.
    unflushed_bytes: u64,
    /// Follows from the measurement and the reports. It is replaced only when it changes.
    rooms: Arc<Rooms>,
}

impl Disks {
    /// Knows no disk yet.
    #[must_use]
    pub fn new(me: NodeId) -> Disks {
        Disks {
            me,
            free_bytes: None,
            room: Room::Ample,
            memory: Memory::default(),
            incoming: IncomingShards::default(),
            reports_left: 0,
            logged_bytes: 0,
            allowance: None,
            is_paused: false,
            others: BTreeMap::new(),
            silent: BTreeSet::new(),
            unflushed_bytes: 0,
            rooms: Arc::default(),
        }
    }

    /// Records a measurement of this node.
    pub fn on_measured(&mut self, free_bytes: Option<u64>, room: Room) {
        self.free_bytes = free_bytes;
        self.room = room;

        if room.is_full() {
            let free_bytes = free_bytes.unwrap_or(0);
            let logged_bytes = self.logged_bytes;
            let allowance = self.allowance.get_or_insert(Allowance::new(free_bytes, logged_bytes));
            if allowance.lasts(free_bytes, logged_bytes) {
                self.room = Room::Low;
            }
        } else if room == Room::Ample {
            self.allowance = None;
        } else if self.is_paused {
            // The others cannot derive this: it depends on what this node has seen earlier.
            self.room = Room::Recovering;
        }

        self.update_rooms();
    }

    /// Records a measurement of this node's memory.
    pub(crate) fn on_memory(&mut self, measurement: Measurement<'_>, may_pause: bool) -> Footprint {
        let footprint = self.memory.on_measured(measurement, may_pause);
        self.update_rooms();
        footprint
    }

    /// Decides which shards may move to this node. `held_bytes` returns the size of a shard in the
    /// measurement, or `u64::MAX` if this node is a voter. A voter lacks nothing, although the
    /// reported size follows a delete only after minutes.
    pub fn admit_shards(
        &mut self,
        measurement: Measurement<'_>,
        metadata: &ClusterMetadata,
        held_bytes: &dyn Fn(GroupId) -> u64,
    ) {
        let free_bytes = self.memory.free_bytes(measurement).unwrap_or(u64::MAX);
        self.incoming.update(self.me, metadata, held_bytes, free_bytes);
        self.update_rooms();
    }

    /// The log has written this much since the start of this node. The next measurement uses that.
    pub fn on_logged(&mut self, logged_bytes: u64) {
        self.logged_bytes = logged_bytes;
    }

    /// Whether this node pauses its replica of the default keyspace. The next measurement uses it.
    pub fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    /// Another member has sent its [`Disks::report`]. Returns whether it has just become full.
    pub fn on_report(&mut self, now: Time, member: NodeId, report: Report) -> bool {
        let was_full = self.others.get(&member).is_some_and(|(_, old)| old.room().is_full());
        self.others.insert(member, (now, report));
        self.update_rooms();
        report.room().is_full() && !was_full
    }

    /// Forgets the members that no longer report. `silent` are those that do not respond.
    pub fn on_tick(&mut self, now: Time, silent: BTreeSet<NodeId>) {
        self.others.retain(|_, (at, _)| now.since(*at) < OTHERS_TIMEOUT);
        self.silent = silent;
        self.reports_left = match self.own().room() {
            Room::Ample => self.reports_left.saturating_sub(1),
            _ => AMPLE_REPORTS + 1,
        };
        self.update_rooms();
    }

    fn update_rooms(&mut self) {
        let mut rooms = Rooms::default();
        self.reports().for_each(|(id, report)| rooms.insert(id, report.disk, report.memory));
        // While all members have room, silence decides nothing, and need not wake the shards.
        if rooms != Rooms::default() {
            rooms.silent.clone_from(&self.silent);
        }
        rooms.refused_shards.clone_from(self.incoming.refused());

        if *self.rooms != rooms {
            self.rooms = Arc::new(rooms);
        }
    }

    /// The newest reports of the other members, and that of this node.
    fn reports(&self) -> impl Iterator<Item = (NodeId, Report)> {
        let others = self.others.iter().map(|(id, (_, report))| (*id, *report));
        others.chain([(self.me, self.own())])
    }

    fn own(&self) -> Report {
        let max_delete_len_bytes = self.free_bytes.unwrap_or(0) / LOW_DELETE_SHARE;
        Report { disk: self.room, memory: self.memory.room(), max_delete_len_bytes }
    }

    /// What this node must send to the others, if anything.
    #[must_use]
    pub fn report(&self) -> Option<Report> {
        Some(self.own()).filter(|report| report.room() != Room::Ample || self.reports_left > 0)
    }

    /// Whether the memory of this node is so full that its replicas pause where they can.
    #[must_use]
    pub fn is_memory_full_here(&self) -> bool {
        self.memory.room() >= Room::Full
    }

    /// Whether less than the reserve is free on this node.
    #[must_use]
    pub fn is_low_here(&self) -> bool {
        self.room.is_full()
    }

    /// The room of all members.
    #[must_use]
    pub fn rooms(&self) -> &Arc<Rooms> {
        &self.rooms
    }

    /// The maximum size of the values that one delete may remove, in a keyspace whose replicas on
    /// these nodes are `paused`. `None`: no limit, because no disk is known.
    #[must_use]
    pub fn max_delete_len_bytes(&self, paused: &[NodeId]) -> Option<u64> {
        let full =
            self.reports().filter(|(id, report)| report.disk.is_full() && !paused.contains(id));

        let here = self.free_bytes.map(|free_bytes| free_bytes / DELETE_SHARE);
        full.map(|(_, report)| report.max_delete_len_bytes).chain(here).min()
    }

    /// Counts a delete of values of this size. Returns false if it must wait, because the free
    /// space does not show earlier deletes yet.
    pub fn admit_delete(&mut self, len_bytes: u64, paused: &[NodeId]) -> bool {
        let Some(max_bytes) = self.max_delete_len_bytes(paused) else { return true };
        let sum = self.unflushed_bytes.saturating_add(len_bytes);
        let is_admitted =
            self.unflushed_bytes == 0 || sum <= max_bytes.saturating_mul(UNFLUSHED_DELETES);
        if is_admitted {
            self.unflushed_bytes = sum;
        }
        is_admitted
    }

    /// The size of the deletes that the free space does not show yet.
    #[must_use]
    pub fn unflushed_bytes(&self) -> u64 {
        self.unflushed_bytes
    }

    /// The last measurement shows all deletes so far.
    pub fn on_flushed(&mut self) {
        self.unflushed_bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_node_pauses_once_it_has_used_its_allowance() {
        let mut disks = Disks::new(NodeId(1));
        let mut check = |free_mib: u64, logged_kib: u64, measured, expect| {
            disks.on_logged(logged_kib << 10);
            disks.on_measured(Some(free_mib << 20), measured);
            assert_eq!(disks.rooms().of(NodeId(1)), expect, "{free_mib}, {logged_kib}");
        };
        check(160, 5_000, Room::Full, Room::Low);
        check(150, 6_023, Room::Exhausted, Room::Low);
        check(150, 6_024, Room::Full, Room::Full);
        check(170, 6_024, Room::Tight, Room::Tight);
        check(160, 6_024, Room::Full, Room::Full);

        check(400, 6_024, Room::Ample, Room::Ample);
        check(160, 6_024, Room::Full, Room::Low);
        check(149, 6_024, Room::Full, Room::Full);
        check(160, 6_024, Room::Full, Room::Full);

        check(400, 6_024, Room::Ample, Room::Ample);
        check(15, 6_024, Room::Exhausted, Room::Exhausted);
    }

    #[test]
    fn a_node_with_tight_room_reports_whether_it_still_pauses() {
        let mut disks = Disks::new(NodeId(1));
        let mut check = |is_paused, measured, expect: Option<Room>| {
            disks.set_paused(is_paused);
            disks.on_measured(Some(160 << 20), measured);
            assert_eq!(disks.report().map(|report| report.disk), expect);
        };
        check(false, Room::Full, Some(Room::Low));
        check(false, Room::Tight, Some(Room::Tight));
        check(true, Room::Tight, Some(Room::Recovering));
        check(false, Room::Tight, Some(Room::Tight));
        check(true, Room::Ample, None);
    }

    #[test]
    fn a_node_reports_that_its_room_is_ample_again() {
        let mut disks = Disks::new(NodeId(1));
        let mut tick = |measured| {
            disks.on_measured(Some(160 << 20), measured);
            disks.on_tick(Time(0), BTreeSet::new());
            disks.report().map(|report| report.disk)
        };
        assert_eq!([Room::Ample, Room::Tight].map(&mut tick), [None, Some(Room::Tight)]);
        let ample = Some(Room::Ample);
        assert_eq!([Room::Ample; 4].map(tick), [ample, ample, ample, None]);
    }

    #[test]
    fn the_lowest_disk_limits_deletes_while_it_reports_and_does_not_pause() {
        let other = NodeId(2);
        let report = |disk| Report { disk, memory: Room::Ample, max_delete_len_bytes: 100 };
        let state = |disks: &Disks| (disks.rooms().full_member(), disks.max_delete_len_bytes(&[]));
        let mut disks = Disks::new(NodeId(1));
        disks.on_measured(Some(9_000), Room::Ample);
        assert!(!disks.on_report(Time(0), other, report(Room::Tight)));
        assert_eq!(state(&disks), (None, Some(3_000)));

        assert!(disks.on_report(Time(0), other, report(Room::Full)));
        assert_eq!((state(&disks), disks.report()), ((Some(other), Some(100)), None));
        assert_eq!(disks.max_delete_len_bytes(&[other]), Some(3_000));
        assert_eq!(
            [100, 100, 1].map(|len_bytes| disks.admit_delete(len_bytes, &[])),
            [true, true, false]
        );

        disks.on_tick(Time(0) + OTHERS_TIMEOUT, BTreeSet::new());
        assert!(disks.rooms().full_member().is_none() && disks.admit_delete(1, &[]));
    }
}
