//! Slow disks and full disks.
//!
//! **Idea.** A small file system in memory for the data of each member fills up quickly. A slow
//! disk is a real one whose operations per second the kernel limits, for a control group with one
//! member; this works for any program.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Enough space for what a fault writes to disks that are not full.
pub const SMALL_DISK_LEN_BYTES: u64 = 384 << 20;
/// Control groups of block devices.
const GROUPS: &str = "/sys/fs/cgroup/blkio";
const GROUP_NAME: &str = "quorate-faults-";
const LIMIT: &str = "blkio.throttle.write_iops_device";

/// Makes the writes of a process to one disk slow, until this is dropped.
pub struct SlowDisk {
    group: PathBuf,
}

impl SlowDisk {
    /// Whether this machine can limit the speed of disks.
    pub fn is_possible() -> bool {
        let group = PathBuf::from(format!("{GROUPS}/{GROUP_NAME}probe"));
        let made = fs::create_dir(&group).is_ok() && group.join(LIMIT).exists();
        // It is empty, or was not created.
        let _ = fs::remove_dir(&group);
        made
    }

    /// Removes the control groups that a killed run has left.
    pub fn sweep() {
        let Ok(entries) = fs::read_dir(GROUPS) else { return };
        let stale = entries
            .flatten()
            .filter(|entry| entry.file_name().to_string_lossy().starts_with(GROUP_NAME));
        // A group that is in use cannot be removed, and must not be.
        stale.for_each(|entry| drop(fs::remove_dir(entry.path())));
    }

    /// Limits the disk of `dir` for one process.
    ///
    /// # Errors
    /// The error of the kernel.
    pub fn begin(
        dir: &Path,
        pid: u32,
        run_name: &str,
        writes_per_s: u32,
    ) -> Result<SlowDisk, String> {
        let device = fs::metadata(dir)
            .map_err(|source| format!("cannot read the metadata of {}: {source}", dir.display()))?
            .dev();
        let major = (device >> 8) & 0xfff;
        let minor = (device & 0xff) | ((device >> 12) & 0xfff00);
        let slow = SlowDisk { group: PathBuf::from(format!("{GROUPS}/{GROUP_NAME}{run_name}")) };
        let write = |file: &str, text: String| {
            fs::write(slow.group.join(file), text)
                .map_err(|source| format!("cannot slow down a disk: {file}: {source}"))
        };
        fs::create_dir(&slow.group)
            .map_err(|source| format!("cannot make {}: {source}", slow.group.display()))?;
        write(LIMIT, format!("{major}:{minor} {writes_per_s}"))?;
        write("cgroup.procs", pid.to_string())?;
        Ok(slow)
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        // The remaining processes go back to the parent group, which has no limits.
        let left = fs::read_to_string(self.group.join("cgroup.procs")).unwrap_or_default();
        for pid in left.lines() {
            // A process that has exited needs no group.
            let _ = fs::write(Path::new(GROUPS).join("cgroup.procs"), pid);
        }
        if let Err(source) = fs::remove_dir(&self.group) {
            eprintln!("cannot remove {}: {source}", self.group.display());
        }
    }
}
