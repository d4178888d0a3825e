//! Limits the disk space that a keyspace uses for an absent replica.
//!
//! **Problem:** spilled rows grow with the writes of an absence, and no quota counts them. One
//! keyspace could fill the disk, and so stop the writes of all others. **Idea:** its spilled rows
//! may use as much as remains free for the others. So the limit falls as the disk fills up, and
//! several keyspaces need not know of each other.
//!
//! **Invariant:** a keyspace with few spilled rows is never refused, however full the disk is.
//!
//! Source: Choudhury, Hahne: "Dynamic queue length thresholds for shared-memory packet switches"
//! (1998); ADR 70.

use quorate_table::DiskRoom;
use quorate_types::Time;
use std::time::Duration;

/// The disk is measured at most this often, unless the room of a member changes.
const MEASURE_INTERVAL: Duration = Duration::from_millis(100);
/// The limit is reached while the room is still ample: this fraction (1/n) above the reserve.
const MARGIN_SHARE: u64 = 4;
/// Each keyspace may spill this fraction (1/n) of the reserve. So little is not why a disk is full.
const MINIMUM_SHARE: u64 = 8;
/// After a merge, a replica has this long to catch up before it stops any writes.
const CATCH_UP_TIME: Duration = Duration::from_secs(5);

pub struct SpillLimit {
    /// The shards of the keyspace share its limit equally.
    shards: u64,
    measure_at: Time,
    is_exceeded: bool,
    /// No backpressure is needed before this time.
    quiet_until: Time,
}

impl SpillLimit {
    pub fn new(now: Time) -> SpillLimit {
        SpillLimit { shards: 1, measure_at: now, is_exceeded: false, quiet_until: now }
    }

    pub fn set_shards(&mut self, shards: u64) {
        self.shards = shards;
    }

    /// Whether the shard has used its share, as of the last measurement.
    pub fn is_exceeded(&self) -> bool {
        self.is_exceeded
    }

    /// The replica is merging chunks, and takes no updates. So writes cost it no room.
    pub fn on_merging(&mut self, now: Time) {
        self.quiet_until = now + CATCH_UP_TIME;
    }

    /// Whether all replicas should refuse writes. `is_harmed`: further updates would be spilled, or
    /// find the node full. Otherwise, the rows only wait for the sweep.
    pub fn needs_backpressure(&self, now: Time, is_harmed: bool) -> bool {
        self.is_exceeded && is_harmed && now >= self.quiet_until
    }

    /// The next update must not rely on an earlier measurement.
    pub fn expire(&mut self, now: Time) {
        self.measure_at = now;
    }

    /// Compares the spilled rows of the shard with the limit, if that is due.
    pub fn update(
        &mut self,
        now: Time,
        spilled_bytes: u64,
        measure: impl FnOnce() -> Option<DiskRoom>,
    ) {
        if spilled_bytes == 0 {
            self.is_exceeded = false;
        } else if now >= self.measure_at {
            self.measure_at = now + MEASURE_INTERVAL;
            self.is_exceeded =
                measure().is_some_and(|disk| spilled_bytes > limit_bytes(disk) / self.shards);
        }
    }
}

/// How much the shards of one keyspace may spill together.
fn limit_bytes(DiskRoom { free_bytes, reserve_bytes }: DiskRoom) -> u64 {
    let ample_bytes = reserve_bytes.saturating_add(reserve_bytes / MARGIN_SHARE);
    free_bytes.saturating_sub(ample_bytes).max(reserve_bytes / MINIMUM_SHARE)
}

#[cfg(test)]
mod tests {
    use super::{CATCH_UP_TIME, DiskRoom, SpillLimit, Time};
    use crate::room::Room;

    #[test]
    fn keyspaces_stop_while_the_room_is_ample() {
        let reserve_bytes = 800;
        let mut free_bytes = 9_000;
        // Each one writes until it is refused. The last one finds little room.
        let spilled = [1, 4, 1, 1, 1].map(|shards| {
            let mut limit = SpillLimit::new(Time(0));
            limit.set_shards(shards);
            let mut spilled_bytes = 0;
            while !limit.is_exceeded() {
                spilled_bytes += 1;
                free_bytes -= shards;
                limit.expire(Time(0));
                limit.update(Time(0), spilled_bytes, || {
                    Some(DiskRoom { free_bytes, reserve_bytes })
                });
            }
            spilled_bytes * shards
        });

        assert_eq!(spilled, [4_001, 2_000, 1_000, 500, 250]);
        assert_eq!(Room::of(free_bytes, reserve_bytes), Room::Ample);
    }

    #[test]
    fn a_returning_replica_stops_no_writes_while_it_merges_or_sweeps() {
        let mut limit = SpillLimit::new(Time(0));
        limit.update(Time(0), 101, || Some(DiskRoom { free_bytes: 0, reserve_bytes: 800 }));
        assert!(limit.needs_backpressure(Time(0), true));

        limit.on_merging(Time(0));
        assert!(!limit.needs_backpressure(Time(0), true));
        let later = Time(0) + CATCH_UP_TIME;
        assert!(!limit.needs_backpressure(later, false));
        assert!(limit.needs_backpressure(later, true), "another replica is still away");
    }

    #[test]
    fn a_little_may_be_spilled_on_a_full_disk() {
        let is_exceeded = |spilled_bytes| {
            let mut limit = SpillLimit::new(Time(0));
            let disk = DiskRoom { free_bytes: 0, reserve_bytes: 800 };
            limit.update(Time(0), spilled_bytes, || Some(disk));
            limit.is_exceeded()
        };
        assert_eq!([100, 101].map(is_exceeded), [false, true]);
    }
}
