//! Segment files: their names, how they are created, and what happens to unneeded ones.
//!
//! A new segment is written under the name `spare`, synced, and only then gets its real name. So
//! every file with the name of a segment has a valid header and a valid first batch. An unneeded
//! segment becomes the next spare, because syncing is cheaper for a file whose blocks are all
//! allocated and written.

use super::format::{BLOCK_BYTES, SegmentHeader};
use crate::disk::{Disk, DiskError, DiskFile};
use quorate_types::bug;
use std::path::{Path, PathBuf};

/// The sequence number of the first segment.
pub(super) const FIRST_SEQUENCE: u64 = 1;
const SPARE: &str = "spare";
const SUFFIX: &str = ".wal";

/// A segment's path.
pub(super) fn path(dir: &Path, sequence: u64) -> PathBuf {
    dir.join(format!("{sequence:016x}{SUFFIX}"))
}

/// The sequence number of the segment with that name; `None` for other files.
pub(super) fn parse_name(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(SUFFIX).filter(|digits| digits.len() == 16)?;
    u64::from_str_radix(digits, 16).ok()
}

/// The active segment.
pub(super) struct Segment {
    pub(super) file: Box<dyn DiskFile>,
    pub(super) sequence: u64,
    /// Length of the file: up to here, its blocks are allocated.
    pub(super) len_bytes: u64,
}

impl Segment {
    pub(super) fn open(disk: &dyn Disk, dir: &Path, sequence: u64) -> Result<Self, DiskError> {
        let file = disk.open(&path(dir, sequence))?;
        let len_bytes = file.len_bytes()?;
        Ok(Segment { file, sequence, len_bytes })
    }

    /// Creates a segment with its first batch, durably.
    pub(super) fn create(
        disk: &dyn Disk,
        dir: &Path,
        header: &SegmentHeader,
        batch: &[u8],
    ) -> Result<Self, DiskError> {
        let spare = dir.join(SPARE);
        let file = match disk.open(&spare) {
            Err(DiskError::NotFound { .. }) => disk.create(&spare)?,
            opened => opened?,
        };
        file.write_at(0, &header.encode())?;
        file.write_at(BLOCK_BYTES, batch)?;
        sync(file.as_ref())?;
        disk.rename(&spare, &path(dir, header.sequence))?;
        sync_names(disk, dir)?;
        let len_bytes = file.len_bytes()?;
        Ok(Segment { file, sequence: header.sequence, len_bytes })
    }
}

/// Removes the oldest segment from the log, durably: keeps the file as the spare, or deletes it if
/// there is one or if it is larger than `max_spare_bytes`.
pub(super) fn retire(
    disk: &dyn Disk,
    dir: &Path,
    sequence: u64,
    max_spare_bytes: u64,
) -> Result<(), DiskError> {
    let segment = path(dir, sequence);
    let spare = dir.join(SPARE);
    let have_spare = !matches!(disk.open(&spare), Err(DiskError::NotFound { .. }));
    if have_spare || disk.open(&segment)?.len_bytes()? > max_spare_bytes {
        disk.remove(&segment)?;
    } else {
        disk.rename(&segment, &spare)?;
    }
    sync_names(disk, dir)
}

/// Makes the batches in the file durable.
pub(super) fn sync(file: &dyn DiskFile) -> Result<(), DiskError> {
    let outcome = file.sync();
    bug!(IGNORE_FAILED_SYNC, return Ok(()));
    outcome
}

/// Makes the names of the segments durable.
fn sync_names(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    bug!(ROLL_WITHOUT_DIRECTORY_SYNC, return Ok(()));
    disk.sync_dir(dir)
}
