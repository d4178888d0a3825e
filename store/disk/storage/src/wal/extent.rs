//! How far the log reached: evidence against files that were truncated or removed while the node was down.
//!
//! **Problem:** a log whose end is missing looks like a shorter log. **Idea:** a small file beside the segments
//! records, from time to time, what was durable at that moment. The log may have grown since then, but if it is
//! shorter, acknowledged data was lost. **Invariant:** what is recorded was durable before.
//!
//! ```text
//! extent file    0   4  CRC-32C of the rest
//!                4   8  sequence of the newest segment
//!               12   8  length of that segment's file
//!               20   8  number of the next batch
//! ```

use crate::disk::{Disk, DiskError, read_file, replace_file};
use std::path::{Path, PathBuf};

const FILE: &str = "extent";
const LEN_BYTES: usize = 28;

/// The recorded end of the log. The default requires nothing.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) struct Extent {
    pub(super) sequence: u64,
    pub(super) len_bytes: u64,
    pub(super) next_batch: u64,
}

impl Extent {
    pub(super) fn path(dir: &Path) -> PathBuf {
        dir.join(FILE)
    }

    /// Reads the last record; `None` if the file is damaged. A new log has no record yet.
    pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Extent>, DiskError> {
        let Some(content) = read_file(disk, &Extent::path(dir))? else { return Ok(Some(Extent::default())) };
        if content.len() != LEN_BYTES || content[..4] != crc32c::crc32c(&content[4..]).to_le_bytes() {
            return Ok(None);
        }
        let number = |at: usize| {
            let mut word = [0; 8];
            word.copy_from_slice(&content[at..at + 8]);
            u64::from_le_bytes(word)
        };
        Ok(Some(Extent { sequence: number(4), len_bytes: number(12), next_batch: number(20) }))
    }

    pub(super) fn write(&self, disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
        let mut content = vec![0; 4];
        for number in [self.sequence, self.len_bytes, self.next_batch] {
            content.extend_from_slice(&number.to_le_bytes());
        }
        let crc = crc32c::crc32c(&content[4..]);
        content[..4].copy_from_slice(&crc.to_le_bytes());
        replace_file(disk, &Extent::path(dir), &content)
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
