//! How much space is free on a disk, and when that is too little.

use rustix::fs::statvfs;
use std::path::Path;

/// The default reserve: space for the log, for deletes and for merges.
const RESERVE_LEN_BYTES: u64 = 256 << 20;
/// On a smaller disk, the reserve is only this fraction (1/n).
const RESERVE_SHARE: u64 = 20;
/// The minimum reserve, because a merge needs space for several files.
const MIN_RESERVE_LEN_BYTES: u64 = 128 << 20;
/// The reserve never exceeds this fraction (1/n) of the disk, even if that is below the minimum.
const MAX_RESERVE_SHARE: u64 = 3;

/// The free space of one disk at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FreeSpace {
    pub len_bytes: u64,
    /// Space reserved for deletes, merges and elections. Writes that add data must not use it.
    pub reserve_len_bytes: u64,
}

impl FreeSpace {
    /// Measures the disk of `path`. Without `reserve_len_bytes`, the reserve depends on the size of
    /// the disk. `None` if the operating system does not report it.
    #[must_use]
    pub fn of(path: &Path, reserve_len_bytes: Option<u64>) -> Option<FreeSpace> {
        let disk = statvfs(path).ok()?;
        let by_default = || default_reserve_len_bytes(disk.f_blocks.saturating_mul(disk.f_frsize));
        Some(FreeSpace {
            len_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
            reserve_len_bytes: reserve_len_bytes.unwrap_or_else(by_default),
        })
    }

    /// Whether less than the reserve is free.
    #[must_use]
    pub fn is_low(self) -> bool {
        self.len_bytes < self.reserve_len_bytes
    }
}

fn default_reserve_len_bytes(disk_len_bytes: u64) -> u64 {
    let least = MIN_RESERVE_LEN_BYTES.min(disk_len_bytes / MAX_RESERVE_SHARE);
    RESERVE_LEN_BYTES.min(disk_len_bytes / RESERVE_SHARE).max(least)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_reserve_suits_the_disk() {
        let reserve_mib = |disk_mib: u64| super::default_reserve_len_bytes(disk_mib << 20) >> 20;
        assert_eq!([90, 400, 4_000, 10_000].map(reserve_mib), [30, 128, 200, 256]);
    }
}
