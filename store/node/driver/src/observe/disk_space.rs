//! Monitors the free space on the disks under the data directory.
//!
//! [`Disks`] decides what the node accepts. If another program uses up the reserve, the node
//! removes its *ballast*, a file that exists only for this purpose.

use crate::config::{NodeConfig, StorageOptions};
use crate::observe::peer_monitor::PeerMonitor;
use quorate_control::disk::Disks;
use quorate_node::Room;
use quorate_storage::{DataDir, FreeSpace, RetentionLimits};
use quorate_types::{Lock, NodeId};
use rustix::fs::{FallocateFlags, fallocate};
use std::cmp::Reverse;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How often the free space is checked.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const BALLAST_FILE: &str = "ballast";
/// The size of the ballast, in [log segments](StorageOptions::segment_bytes).
const BALLAST_SEGMENTS: u64 = 3;
/// The log may have this many segments for a stalled member, even if a snapshot would be smaller.
const STALLED_SEGMENTS: u64 = 6;

pub struct DiskSpace {
    /// `None` for a node in memory.
    data_dir: Option<PathBuf>,
    options: StorageOptions,
    /// On the fullest disk, at the last check.
    free: Mutex<Option<FreeSpace>>,
    monitor: Arc<PeerMonitor>,
}

impl DiskSpace {
    pub fn new(
        data_dir: Option<&Path>,
        options: StorageOptions,
        monitor: Arc<PeerMonitor>,
    ) -> Self {
        let space = DiskSpace {
            data_dir: data_dir.map(Path::to_path_buf),
            options,
            free: Mutex::default(),
            monitor,
        };
        space.check();
        space
    }

    fn disks<T>(&self, access: impl FnOnce(&mut Disks) -> T) -> T {
        self.monitor.with(|monitor| access(monitor.disks_mut()))
    }

    /// Whether the disk of this node had less free space than the reserve at the last check.
    pub fn is_low_here(&self) -> bool {
        self.disks(|disks| disks.is_low_here())
    }

    /// Whether it has less now. Measures it.
    pub fn is_low_now(&self) -> bool {
        self.check();
        self.is_low_here()
    }

    /// The fullest disk at the last check. `None` without a disk.
    pub fn free(&self) -> Option<FreeSpace> {
        *self.free.hold()
    }

    /// As [`Disks::max_delete_len_bytes`].
    pub fn max_delete_len_bytes(&self, paused: &[NodeId]) -> Option<u64> {
        self.disks(|disks| disks.max_delete_len_bytes(paused))
    }

    /// Whether the tables must be flushed soon, so that the free space reflects recent deletes.
    pub fn awaits_flush(&self) -> bool {
        // While a member is full, even small deletes wait for each other.
        let max_bytes = if self.monitor.rooms().is_some() { 1 } else { self.options.segment_bytes };
        self.is_low_here() || self.disks(|disks| disks.unflushed_bytes()) >= max_bytes
    }

    /// As [`Disks::admit_delete`].
    pub fn admit_delete(&self, len_bytes: u64, paused: &[NodeId]) -> bool {
        self.disks(|disks| disks.admit_delete(len_bytes, paused))
    }

    /// The tables were flushed, so the free space now reflects all earlier deletes.
    pub fn on_flushed(&self) {
        if self.disks(|disks| disks.unflushed_bytes()) > 0 {
            self.check();
            self.disks(Disks::on_flushed);
        }
    }

    /// How much log this node may keep for members that are behind, given the current sizes of the
    /// log and the tables.
    pub fn retention_limits(&self, log_len_bytes: u64, tables_len_bytes: u64) -> RetentionLimits {
        retention_limits(&self.options, *self.free.hold(), log_len_bytes, tables_len_bytes)
    }

    /// As [`Disks::on_logged`].
    pub fn on_logged(&self, logged_bytes: u64) {
        self.disks(|disks| disks.on_logged(logged_bytes));
    }

    /// As [`Disks::set_paused`].
    pub fn set_paused(&self, is_paused: bool) {
        self.disks(|disks| disks.set_paused(is_paused));
    }

    /// Measures the free space, and logs if the disk has become low or is no longer low.
    pub fn check(&self) {
        let Some(data_dir) = &self.data_dir else { return };

        // The log and the tables may each be on a disk of their own. If the free space is unknown,
        // nothing is rejected.
        let measure =
            |part: PathBuf| Some((FreeSpace::of(&part, self.options.reserve_bytes)?, part));
        let parts = DataDir::parts(data_dir).into_iter().filter_map(measure);
        let room_of = |free: &FreeSpace| Room::of(free.len_bytes, free.reserve_len_bytes);
        let fullest = parts.min_by_key(|(free, _)| (Reverse(room_of(free)), free.len_bytes));
        *self.free.hold() = fullest.as_ref().map(|(free, _)| *free);

        let free_bytes = fullest.as_ref().map(|(free, _)| free.len_bytes);
        let room = fullest.as_ref().map_or(Room::Ample, |(free, _)| room_of(free));
        let low = fullest.filter(|_| room.is_full());
        let was_low = self.disks(|disks| {
            let was_low = disks.is_low_here();
            disks.on_measured(free_bytes, room);
            was_low
        });

        match (was_low, low) {
            (false, Some((_, part))) => tracing::error!(
                path = %part.display(),
                "the disk is almost full: each replica pauses, or its shard rejects writes that add data, until \
                 you free disk space"
            ),
            (true, None) => {
                tracing::info!("more than the reserve is free on the disk again");
            }
            _ => {}
        }
    }

    /// Removes the ballast if its space is needed, and creates it when there is plenty of free
    /// space.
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

/// Whether a disk of this node has less free space than its reserve. The node need not run.
#[must_use]
pub fn is_disk_low(config: &NodeConfig) -> bool {
    // Before the first start, only a parent of the directories may exist.
    let measure = |part: PathBuf| {
        let part = std::path::absolute(part).ok()?;
        part.ancestors().find_map(|dir| FreeSpace::of(dir, config.storage.reserve_bytes))
    };
    let parts = config.data_dir.iter().flat_map(|dir| DataDir::parts(dir));
    parts.filter_map(measure).any(FreeSpace::is_low)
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
    let stalled_bytes =
        tables_len_bytes.max(STALLED_SEGMENTS * options.segment_bytes).min(progressing_bytes);
    // The log shrinks by whole segments, so finer changes would only wake its thread.
    let [progressing_bytes, stalled_bytes] =
        [progressing_bytes, stalled_bytes].map(|bytes| bytes - bytes % options.segment_bytes);
    RetentionLimits { progressing_bytes, stalled_bytes }
}

#[cfg(test)]
mod tests {
    use super::{BALLAST_FILE, DiskSpace, FreeSpace, StorageOptions, retention_limits};
    use quorate_types::{NodeId, Time};

    #[test]
    fn a_disk_is_low_below_its_reserve_and_then_gets_no_ballast() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        std::fs::create_dir(dir.path().join("log")).expect("the directory is empty");
        let options = |reserve, segment_bytes| StorageOptions {
            reserve_bytes: Some(reserve),
            segment_bytes,
            ..Default::default()
        };
        let monitor = || super::PeerMonitor::new(NodeId(1), Time(0), 0, None).into();
        let check = |options, is_low, has_ballast| {
            let space = DiskSpace::new(Some(dir.path()), options, monitor());
            space.adjust_ballast();
            assert_eq!((space.monitor.rooms().is_some(), space.is_low_here()), (is_low, is_low));
            assert!(
                space.max_delete_len_bytes(&[]) < Some(u64::MAX / 3)
                    && space.max_delete_len_bytes(&[]) > Some(0)
            );
            assert_eq!(dir.path().join(BALLAST_FILE).exists(), has_ballast);
        };
        check(options(u64::MAX, 1 << 10), true, false);
        check(options(0, 1 << 10), false, true);
        check(options(0, 1 << 60), false, false);
        assert!(
            !DiskSpace::new(None, options(u64::MAX, 1), monitor()).is_low_here(),
            "a node in memory uses no disk"
        );
    }

    #[test]
    fn the_log_for_other_members_never_uses_the_reserve() {
        let limits_mib = |free_mib: u64, log_mib: u64, tables_mib: u64| {
            let free = FreeSpace { len_bytes: free_mib << 20, reserve_len_bytes: 256 << 20 };
            let limits = retention_limits(
                &StorageOptions::default(),
                Some(free),
                log_mib << 20,
                tables_mib << 20,
            );
            (limits.progressing_bytes >> 20, limits.stalled_bytes >> 20)
        };
        assert_eq!(limits_mib(100_000, 32, 10), (4_096, 96));
        assert_eq!(limits_mib(100_000, 32, 800), (4_096, 800));
        assert_eq!(limits_mib(400, 320, 800), (336, 336));
        assert_eq!(limits_mib(200, 32, 800), (0, 0));
    }
}
