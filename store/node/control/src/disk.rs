//! What a node accepts while a disk of the cluster is almost full.
//!
//! **Problem:** on a full disk, the log cannot continue, so nothing can be deleted either.
//!
//! **Idea:** below a reserve, a node is full, and informs the others. [`Rooms`] decides what that
//! means for each shard. A deleted value stays in the history until it is compacted, so a delete
//! first needs about as much space as it frees later. Deletes are limited to a part of the
//! remaining space.

use quorate_node::Rooms;
use quorate_types::{NodeId, Time};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A member with a low disk reports this ten times per second. Without a report for this time, it
/// no longer counts.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(2);
/// One delete may use this fraction (1/n) of the free space, because tables write a value several
/// times and there are other deletes.
const DELETE_SHARE: u64 = 3;
const LOW_DELETE_SHARE: u64 = 8;
/// Deletes that are not in the files of the tables yet may together be this many times as large as
/// one.
const UNFLUSHED_DELETES: u64 = 2;

/// What one node knows about the disks of the cluster. Sizes are in bytes.
pub struct Disks {
    me: NodeId,
    /// The free space on the fullest disk of this node. `None` if it is unknown, or there is no
    /// disk.
    free_bytes: Option<u64>,
    is_low_here: bool,
    /// The other members with low disks: the time of their last report, and their limit for one
    /// delete.
    others: BTreeMap<NodeId, (Time, u64)>,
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
            is_low_here: false,
            others: BTreeMap::new(),
            unflushed_bytes: 0,
            rooms: Arc::default(),
        }
    }

    /// Records a measurement of this node. `is_low`: less than the reserve is free.
    pub fn on_measured(&mut self, free_bytes: Option<u64>, is_low: bool) {
        self.free_bytes = free_bytes;
        self.is_low_here = is_low;
        self.update_rooms();
    }

    /// Another member reports a low disk, with the result of its [`Disks::report`]. Returns whether
    /// that is new.
    pub fn on_report(&mut self, now: Time, member: NodeId, max_delete_len_bytes: u64) -> bool {
        let is_new = self.others.insert(member, (now, max_delete_len_bytes)).is_none();
        self.update_rooms();
        is_new
    }

    /// Forgets the members that no longer report a low disk.
    pub fn on_tick(&mut self, now: Time) {
        self.others.retain(|_, (at, _)| now.since(*at) < OTHERS_TIMEOUT);
        self.update_rooms();
    }

    fn update_rooms(&mut self) {
        let here = self.is_low_here.then_some(self.me);
        let rooms = Rooms { full: self.others.keys().copied().chain(here).collect() };
        if *self.rooms != rooms {
            self.rooms = Arc::new(rooms);
        }
    }

    /// What this node must send to the others, if its disk is low.
    #[must_use]
    pub fn report(&self) -> Option<u64> {
        self.is_low_here.then(|| self.free_bytes.unwrap_or(0) / LOW_DELETE_SHARE)
    }

    /// The room of all members.
    #[must_use]
    pub fn rooms(&self) -> &Arc<Rooms> {
        &self.rooms
    }

    /// The maximum size of the values that one delete may remove. `None`: no limit, because no disk
    /// is known.
    #[must_use]
    pub fn max_delete_len_bytes(&self) -> Option<u64> {
        let here = self.report().or(self.free_bytes.map(|free_bytes| free_bytes / DELETE_SHARE));
        self.others.values().map(|(_, max_bytes)| *max_bytes).chain(here).min()
    }

    /// Counts a delete of values of this size. Returns false if it must wait, because the free
    /// space does not show earlier deletes yet.
    pub fn admit_delete(&mut self, len_bytes: u64) -> bool {
        let Some(max_bytes) = self.max_delete_len_bytes() else { return true };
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
    fn the_lowest_disk_of_the_cluster_limits_writes_while_it_reports() {
        let mut disks = Disks::new(NodeId(1));
        disks.on_measured(Some(9_000), false);
        assert_eq!(
            (disks.rooms().full_member(), disks.max_delete_len_bytes()),
            (None, Some(3_000))
        );
        assert!(disks.on_report(Time(0), NodeId(2), 100));
        assert_eq!(
            (disks.rooms().full_member(), disks.max_delete_len_bytes(), disks.report()),
            (Some(NodeId(2)), Some(100), None)
        );
        assert_eq!(
            [100, 100, 1].map(|len_bytes| disks.admit_delete(len_bytes)),
            [true, true, false]
        );
        disks.on_tick(Time(0) + OTHERS_TIMEOUT);
        assert!(disks.rooms().full_member().is_none() && disks.admit_delete(1));
    }
}
