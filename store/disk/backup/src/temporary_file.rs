//! The temporary files of restores and imports.
//!
//! **Invariant:** such a file has no name, so it disappears with its process, however that ends. It
//! leaves the reserve of its disk free, because a node may use the same disk.

use quorate_storage::FreeSpace;
use quorate_types::Bytes;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};

/// The free space is measured each time that a file has grown by this much.
const MEASURED_LEN_BYTES: u64 = 8 << 20;

/// A file that only grows.
pub(crate) struct TemporaryFile {
    file: File,
    len_bytes: AtomicU64,
}

impl TemporaryFile {
    pub(crate) fn new() -> io::Result<TemporaryFile> {
        Ok(TemporaryFile { file: tempfile::tempfile()?, len_bytes: AtomicU64::new(0) })
    }

    pub(crate) fn len_bytes(&self) -> u64 {
        self.len_bytes.load(Ordering::Relaxed)
    }

    /// Returns where the bytes are in the file.
    pub(crate) fn append(&self, bytes: &[u8]) -> io::Result<Range<u64>> {
        let more_bytes = bytes.len() as u64;
        let start = self.len_bytes.fetch_add(more_bytes, Ordering::Relaxed);
        check_temporary_space(start, more_bytes)?;
        self.file.write_all_at(bytes, start)?;
        Ok(start..start + more_bytes)
    }

    pub(crate) fn read(&self, place: &Range<u64>) -> io::Result<Bytes> {
        let mut bytes = vec![0; (place.end - place.start) as usize];
        self.file.read_exact_at(&mut bytes, place.start)?;
        Ok(bytes.into())
    }
}

/// Checks that temporary data of `len_bytes` may grow by `more_bytes`. Most calls for a few bytes
/// do not measure the disk.
///
/// # Errors
/// If the data would use the reserve of the disk with `TMPDIR`. The message has the sizes.
pub fn check_temporary_space(len_bytes: u64, more_bytes: u64) -> io::Result<()> {
    if len_bytes / MEASURED_LEN_BYTES == len_bytes.saturating_add(more_bytes) / MEASURED_LEN_BYTES {
        return Ok(());
    }
    let dir = std::env::temp_dir();
    let Some(free) = FreeSpace::of(&dir, None) else { return Ok(()) };
    let room_bytes = free.len_bytes.saturating_sub(free.reserve_len_bytes);
    if more_bytes <= room_bytes {
        return Ok(());
    }

    let message = format!(
        "the data needs at least {} MiB in {}, which has room for {} MiB: free space there, or set TMPDIR to a larger disk",
        len_bytes.saturating_add(more_bytes).div_ceil(1 << 20),
        dir.display(),
        (len_bytes + room_bytes) >> 20
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, message))
}

#[cfg(test)]
mod tests {
    use super::check_temporary_space;

    #[test]
    fn data_that_exceeds_the_disk_is_refused_with_its_size() {
        assert!(check_temporary_space(0, 1).is_ok());
        let refusal = check_temporary_space(0, 1 << 60).unwrap_err().to_string();
        assert!(refusal.contains(&format!("needs at least {} MiB", 1u64 << 40)), "{refusal}");
    }
}
