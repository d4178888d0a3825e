//! How far the log reached: evidence against files that were truncated or removed while the node
//! was down.
//!
//! **Problem:** a log whose end is missing looks like a shorter log. **Idea:** a small file beside
//! the segments records, from time to time, what was durable at that moment. The log may have grown
//! since then, but if it is shorter, acknowledged data was lost. **Invariant:** what is recorded
//! was durable before.
//!
//! The file also has an upper bound for the terms in the log. A node whose log has lost votes
//! continues after it.
//!
//! ```text
//! extent      [mirrored]: the fields of `Extent`
//! progress    number of the next batch (8) | its CRC-32C (4); never synced, and ignored unless it is valid
//! ```

use crate::disk::{Disk, DiskError, DiskFile};
use crate::mirrored::{self, Content};
use quorate_types::codec::{Codec, decode_whole};
use quorate_types::{Term, layout};
use std::path::{Path, PathBuf};

/// A newer number of the next batch than that of the [`Extent`]. It survives the end of a process,
/// and costs no sync.
pub(super) struct Progress(Box<dyn DiskFile>);

impl Progress {
    pub(super) fn open(disk: &dyn Disk, dir: &Path) -> Result<Progress, DiskError> {
        let path = dir.join("progress");
        match disk.open(&path) {
            Err(DiskError::NotFound { .. }) => disk.create(&path).map(Progress),
            opened => opened.map(Progress),
        }
    }

    /// 0 if it is not known.
    pub(super) fn read(&self) -> u64 {
        let mut content = [0; 12];
        let _ = self.0.read_at(0, &mut content);
        let (number, checksum) = content.split_first_chunk().expect("12 bytes");
        if checksum == crc32c::crc32c(number).to_le_bytes() {
            u64::from_le_bytes(*number)
        } else {
            0
        }
    }

    pub(super) fn write(&self, next_batch: u64) {
        let number = next_batch.to_le_bytes();
        // An older number is still true.
        let _ = self.0.write_at(0, &[&number[..], &crc32c::crc32c(&number).to_le_bytes()].concat());
    }
}

/// The recorded end of the log. The default requires nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Extent {
    /// The newest segment, and the length of its file.
    pub(super) sequence: u64,
    pub(super) len_bytes: u64,
    pub(super) next_batch: u64,
    /// No batch has a later term. 0 if there is no record.
    pub(super) term_max: Term,
}

layout! { struct Extent { sequence, len_bytes, next_batch, term_max } }

impl Extent {
    pub(super) fn path(dir: &Path) -> PathBuf {
        dir.join("extent")
    }

    /// Reads the last record; `None` if it is damaged. A new log has no record yet.
    pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Extent>, DiskError> {
        Ok(match mirrored::read(disk, &Extent::path(dir))? {
            Content::Missing => Some(Extent::default()),
            Content::Damaged => None,
            Content::Valid(content) => decode_whole(content).ok(),
        })
    }

    pub(super) fn write(&self, disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
        mirrored::write(disk, &Extent::path(dir), &self.encoded())
    }

    /// Describes the data that is missing in a log that ends at `found`.
    pub(super) fn missing_in(&self, found: Extent) -> Option<&'static str> {
        if found.sequence < self.sequence {
            Some("the newest segments are missing")
        } else if found.sequence == self.sequence && found.len_bytes < self.len_bytes {
            Some("the file is shorter than it was")
        } else if found.next_batch < self.next_batch {
            Some("acknowledged batches are missing")
        } else {
            None
        }
    }
}
