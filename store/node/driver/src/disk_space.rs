//! Monitors the free space on the disks under the data directory.
//!
//! **Problem:** on a full disk, the log cannot continue, so nothing can be deleted either.
//!
//! **Idea:** when there is less free space than a reserve, this node rejects writes that add data. The reserve is for
//! deletes, merges and elections. A deleted value stays in the history until it is compacted, so a delete first needs
//! about as much space as the deleted values. So deletes are limited to a part of the remaining space. If another
//! program uses up the reserve, the node removes its *ballast*, a file that exists only for this purpose.
//!
//! All nodes must store what one of them accepts. So a node with little space informs the others, and they also reject
//! such writes.

use crate::config::StorageOptions;
use quorate_storage::{DataDir, FreeSpace, RetentionLimits};
use quorate_types::{Lock, NodeId, Time};
use rustix::fs::{FallocateFlags, fallocate};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// How often the free space is checked.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A member with a low disk reports this ten times per second. Without a report for this time, it no longer counts.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(2);
/// One delete may use this fraction (1/n) of the free space, because tables write a value several times and there are
/// other deletes.
const DELETE_SHARE: u64 = 3;
const LOW_DELETE_SHARE: u64 = 8;
/// Deletes that are not in the files of the tables yet may together be this many times as large as one.
const UNFLUSHED_DELETES: u64 = 2;
const BALLAST_FILE: &str = "ballast";
/// The size of the ballast, in [log segments](StorageOptions::segment_bytes).
const BALLAST_SEGMENTS: u64 = 3;
/// The log may have this many segments for a stalled member, even if a snapshot would be smaller.
const STALLED_SEGMENTS: u64 = 6;

pub struct DiskSpace {
    /// `None` for a node in memory.
    data_dir: Option<PathBuf>,
    options: StorageOptions,
    is_low: AtomicBool,
    /// On the fullest disk, at the last check.
    free: Mutex<Option<FreeSpace>>,
    /// The size of the values that deletes have removed on a low disk, since the tables were last flushed.
    unflushed_deletes_len_bytes: AtomicU64,
    /// The other members with low disks: the time of their last report, and the maximum size of one delete there.
    others: Mutex<BTreeMap<NodeId, (Time, u64)>>,
    /// The minimum of these sizes; `u64::MAX` if there are none.
    others_max_delete_len_bytes: AtomicU64,
}

impl DiskSpace {
    pub fn new(data_dir: Option<&Path>, options: StorageOptions) -> Self {
        let space = DiskSpace {
            data_dir: data_dir.map(Path::to_path_buf),
            options,
            is_low: AtomicBool::new(false),
            free: Mutex::default(),
            unflushed_deletes_len_bytes: AtomicU64::new(0),
            others: Mutex::default(),
            others_max_delete_len_bytes: AtomicU64::new(u64::MAX),
        };
        space.check();
        space
    }

    /// Whether less than the reserve is free, here or on another member.
    pub fn is_low(&self) -> bool {
        self.is_low_here() || self.others_max_delete_len_bytes.load(Ordering::Relaxed) < u64::MAX
    }

    /// Whether the disk of this node had less free space than the reserve at the last check.
    pub fn is_low_here(&self) -> bool {
        self.is_low.load(Ordering::Relaxed)
    }

    /// The free space at the last check, on the fullest disk. 0 without a disk.
    pub fn free_len_bytes(&self) -> u64 {
        self.free.hold().map_or(0, |free| free.len_bytes)
    }

    /// The fullest disk at the last check. `None` without a disk.
    pub fn free(&self) -> Option<FreeSpace> {
        *self.free.hold()
    }

    /// The maximum size of values that one delete may remove now. `None`: no limit, because no disk is known.
    pub fn max_delete_len_bytes(&self) -> Option<u64> {
        let others = self.others_max_delete_len_bytes.load(Ordering::Relaxed);
        let here = self
            .free
            .hold()
            .map(|free| free.len_bytes / if free.is_low() { LOW_DELETE_SHARE } else { DELETE_SHARE });
        here.into_iter().chain((others < u64::MAX).then_some(others)).min()
    }

    /// The limit for deletes that this node reports to the others, while its disk is low.
    pub fn max_delete_len_bytes_here(&self) -> Option<u64> {
        self.is_low_here().then(|| self.free_len_bytes() / LOW_DELETE_SHARE)
    }

    /// Whether the tables must be flushed soon, so that the free space reflects recent deletes.
    pub fn awaits_flush(&self) -> bool {
        self.is_low()
            || self.unflushed_deletes_len_bytes.load(Ordering::Relaxed) >= self.options.segment_bytes
    }

    /// Counts a delete of values of this size. Returns false if it must wait, because the free space does not show
    /// earlier deletes yet.
    pub fn admit_delete(&self, len_bytes: u64) -> bool {
        let Some(max) = self.max_delete_len_bytes() else { return true };
        let admit = |earlier: u64| {
            Some(earlier + len_bytes).filter(|sum| earlier == 0 || *sum <= UNFLUSHED_DELETES * max)
        };
        self.unflushed_deletes_len_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, admit).is_ok()
    }

    /// The tables have written the deletes so far.
    pub fn on_flushed(&self) {
        if self.unflushed_deletes_len_bytes.load(Ordering::Relaxed) > 0 {
            self.check();
            self.unflushed_deletes_len_bytes.store(0, Ordering::Relaxed);
        }
    }

    /// Another member has reported a low disk.
    pub fn on_low_disk(&self, now: Time, member: NodeId, max_delete_len_bytes: u64) {
        let mut others = self.others.hold();
        if others.insert(member, (now, max_delete_len_bytes)).is_none() {
            tracing::error!(%member, "the disk of a member is almost full: writes that add data are rejected on all nodes");
        }
        drop(others);
        self.forget_others(now);
    }

    /// Removes the members that no longer report a low disk.
    pub fn forget_others(&self, now: Time) {
        let mut others = self.others.hold();
        others.retain(|_, (at, _)| now.since(*at) < OTHERS_TIMEOUT);
        let least = others.values().map(|(_, max)| *max).min().unwrap_or(u64::MAX);
        self.others_max_delete_len_bytes.store(least, Ordering::Relaxed);
    }

    /// How large the log may become for other members, if it and the tables have these sizes now.
    pub fn retention_limits(&self, log_len_bytes: u64, tables_len_bytes: u64) -> RetentionLimits {
        retention_limits(&self.options, *self.free.hold(), log_len_bytes, tables_len_bytes)
    }

    /// Checks the disks again.
    pub fn check(&self) {
        let Some(data_dir) = &self.data_dir else { return };
        // The log and the tables may each be on a disk of their own. If the free space is unknown, nothing is rejected.
        let measure = |part: PathBuf| Some((FreeSpace::of(&part, self.options.reserve_bytes)?, part));
        let parts = DataDir::parts(data_dir).into_iter().filter_map(measure);
        let fullest = parts.min_by_key(|(free, _)| (!free.is_low(), free.len_bytes));
        *self.free.hold() = fullest.as_ref().map(|(free, _)| *free);
        let low = fullest.filter(|(free, _)| free.is_low());
        match (self.is_low.swap(low.is_some(), Ordering::Relaxed), low) {
            (false, Some((_, part))) => tracing::error!(
                path = %part.display(),
                "the disk is almost full: writes that add data are rejected until you delete keys and compact, or \
                 free disk space"
            ),
            (true, None) => tracing::info!("enough disk space is free again: all writes are accepted"),
            _ => {}
        }
    }

    /// Removes the ballast if its space is needed, and creates it when there is plenty of free space.
    pub fn adjust_ballast(&self) {
        let Some(data_dir) = &self.data_dir else { return };
        let Some(free) = release_ballast(data_dir, &self.options) else { return };
        let len_bytes = BALLAST_SEGMENTS * self.options.segment_bytes;
        if free.len_bytes >= free.reserve_len_bytes.max(len_bytes).saturating_add(2 * len_bytes)
            && let Ok(file) = File::create_new(data_dir.join(BALLAST_FILE))
        {
            // A file system that cannot allocate space in advance gets an empty ballast.
            let _ = fallocate(&file, FallocateFlags::empty(), 0, len_bytes);
        }
    }
}

/// Removes the ballast if less than its size is free. Returns the free space before that.
pub fn release_ballast(data_dir: &Path, options: &StorageOptions) -> Option<FreeSpace> {
    let free = FreeSpace::of(data_dir, options.reserve_bytes)?;
    let path = data_dir.join(BALLAST_FILE);
    if free.len_bytes < BALLAST_SEGMENTS * options.segment_bytes && fs::remove_file(&path).is_ok() {
        tracing::warn!(path = %path.display(), "the disk is full: removed the ballast, to free space for deletes");
    }
    Some(free)
}

fn retention_limits(
    options: &StorageOptions,
    free: Option<FreeSpace>,
    log_len_bytes: u64,
    tables_len_bytes: u64,
) -> RetentionLimits {
    // Entries for other members must not make the disk low.
    let capacity = |free: FreeSpace| {
        let margin = free.reserve_len_bytes.saturating_add(free.reserve_len_bytes / 2);
        (log_len_bytes + free.len_bytes).saturating_sub(margin)
    };
    let progressing_bytes = free.map_or(u64::MAX, capacity).min(options.log_retention_bytes);
    // With more than the size of the tables, a snapshot is cheaper.
    let stalled_bytes = tables_len_bytes.max(STALLED_SEGMENTS * options.segment_bytes).min(progressing_bytes);
    // The log shrinks by whole segments, so finer changes would only wake its thread.
    let [progressing_bytes, stalled_bytes] =
        [progressing_bytes, stalled_bytes].map(|bytes| bytes - bytes % options.segment_bytes);
    RetentionLimits { progressing_bytes, stalled_bytes }
}

#[cfg(test)]
mod tests {
    use super::{BALLAST_FILE, DiskSpace, FreeSpace, OTHERS_TIMEOUT, StorageOptions, retention_limits};
    use quorate_types::{NodeId, Time};

    #[test]
    fn a_low_disk_of_another_member_counts_while_it_is_reported() {
        let space = DiskSpace::new(None, StorageOptions::default());
        space.on_low_disk(Time(1), NodeId(2), 70);
        space.on_low_disk(Time(2), NodeId(3), 50);
        assert!(space.is_low() && !space.is_low_here());
        assert_eq!(space.max_delete_len_bytes(), Some(50));
        space.on_low_disk(Time(1) + OTHERS_TIMEOUT, NodeId(3), 90);
        assert_eq!(space.max_delete_len_bytes(), Some(90), "2 no longer reports a low disk");
        space.forget_others(Time(1) + 2 * OTHERS_TIMEOUT);
        assert!(!space.is_low() && space.max_delete_len_bytes().is_none());
    }

    #[test]
    fn deletes_on_a_low_disk_wait_for_the_flush_of_earlier_ones() {
        let space = DiskSpace::new(None, StorageOptions::default());
        assert!(space.admit_delete(u64::MAX));
        space.on_low_disk(Time(1), NodeId(2), 50);
        assert_eq!(
            [50, 40, 20, 10].map(|len_bytes| space.admit_delete(len_bytes)),
            [true, true, false, true]
        );
        space.on_flushed();
        assert!(space.admit_delete(50));
    }

    #[test]
    fn a_disk_is_low_below_its_reserve_and_then_gets_no_ballast() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        std::fs::create_dir(dir.path().join("log")).expect("the directory is empty");
        let options = |reserve, segment_bytes| StorageOptions {
            reserve_bytes: Some(reserve),
            segment_bytes,
            ..Default::default()
        };
        let check = |options, is_low, has_ballast| {
            let space = DiskSpace::new(Some(dir.path()), options);
            space.adjust_ballast();
            assert_eq!((space.is_low(), space.max_delete_len_bytes_here().is_some()), (is_low, is_low));
            assert!(
                space.max_delete_len_bytes() < Some(u64::MAX / 3) && space.max_delete_len_bytes() > Some(0)
            );
            assert_eq!(dir.path().join(BALLAST_FILE).exists(), has_ballast);
        };
        check(options(u64::MAX, 1 << 10), true, false);
        check(options(0, 1 << 10), false, true);
        check(options(0, 1 << 60), false, false);
        assert!(!DiskSpace::new(None, options(u64::MAX, 1)).is_low(), "a node in memory uses no disk");
    }

    #[test]
    fn the_log_for_other_members_never_uses_the_reserve() {
        let limits_mib = |free_mib: u64, log_mib: u64, tables_mib: u64| {
            let free = FreeSpace { len_bytes: free_mib << 20, reserve_len_bytes: 256 << 20 };
            let limits =
                retention_limits(&StorageOptions::default(), Some(free), log_mib << 20, tables_mib << 20);
            (limits.progressing_bytes >> 20, limits.stalled_bytes >> 20)
        };
        assert_eq!(limits_mib(100_000, 32, 10), (4_096, 96));
        assert_eq!(limits_mib(100_000, 32, 800), (4_096, 800));
        assert_eq!(limits_mib(400, 320, 800), (336, 336));
        assert_eq!(limits_mib(200, 32, 800), (0, 0));
    }
}
