//! The temporary files of restores and imports.
//!
//! **Invariant:** such a file has no name, so it disappears with its process, however that ends. It
//! leaves the reserve of its disk free, because a node may use the same disk.

use quorate_storage::FreeSpace;
use quorate_types::{Bytes, Lock};
use std::fs::File;
use std::io::{self, IoSlice, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex};

/// The free space is measured each time that a file has grown by this much.
const MEASURED_LEN_BYTES: u64 = 8 << 20;
/// The thread of a file gets this much at a time.
const BATCH_LEN_BYTES: u64 = 512 << 10;
/// An append waits while the thread is further behind.
const UNWRITTEN_MAX_BYTES: u64 = 2 << 20;

/// A file that only grows. A thread of its own writes and closes it, because that takes a third of
/// the time in which a backup is read.
pub(crate) struct TemporaryFile {
    /// It is dropped before the thread ends, so the thread frees the space.
    file: Arc<File>,
    writes: Mutex<Writes>,
}

/// The bytes on their way to the thread. The three lengths count from the start of the file.
struct Writes {
    batch: Vec<Bytes>,
    appended_bytes: u64,
    sent_bytes: u64,
    written_bytes: u64,
    batches: Sender<Vec<Bytes>>,
    /// The length of each written batch. The thread ends after an error.
    results: Receiver<io::Result<u64>>,
}

impl Writes {
    fn send_batch(&mut self) {
        self.sent_bytes = self.appended_bytes;
        // If the thread has ended, its last result says why.
        let _ = self.batches.send(std::mem::take(&mut self.batch));
    }

    /// Waits until the file has this length.
    fn wait_for(&mut self, len_bytes: u64) -> io::Result<()> {
        assert!(len_bytes <= self.appended_bytes, "nobody else appends");
        if self.sent_bytes < len_bytes {
            self.send_batch();
        }
        while self.written_bytes < len_bytes {
            let result = self.results.recv();
            self.written_bytes += result.map_err(|_| io::Error::other("a write has failed"))??;
        }
        Ok(())
    }
}

/// Returns the length of the batch.
fn write_batch(mut file: &File, batch: &[Bytes]) -> io::Result<u64> {
    let pieces = batch.iter().filter(|piece| !piece.is_empty());
    let mut slices: Vec<_> = pieces.map(|piece| IoSlice::new(piece)).collect();
    let mut unwritten = &mut slices[..];
    while !unwritten.is_empty() {
        match file.write_vectored(unwritten) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(len_bytes) => IoSlice::advance_slices(&mut unwritten, len_bytes),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(batch.iter().map(|piece| piece.len() as u64).sum())
}

impl TemporaryFile {
    pub(crate) fn new() -> io::Result<TemporaryFile> {
        TemporaryFile::of(tempfile::tempfile()?)
    }

    fn of(file: File) -> io::Result<TemporaryFile> {
        let file = Arc::new(file);
        let (batches, received) = mpsc::channel::<Vec<Bytes>>();
        let (report, results) = mpsc::channel();

        let of_thread = file.clone();
        std::thread::Builder::new().name("temporary-file".to_owned()).spawn(move || {
            for batch in received {
                let result = write_batch(&of_thread, &batch);
                drop(batch);
                let has_failed = result.is_err();
                if report.send(result).is_err() || has_failed {
                    return;
                }
            }
        })?;

        let writes = Writes {
            batch: Vec::new(),
            appended_bytes: 0,
            sent_bytes: 0,
            written_bytes: 0,
            batches,
            results,
        };
        Ok(TemporaryFile { file, writes: Mutex::new(writes) })
    }

    pub(crate) fn len_bytes(&self) -> u64 {
        self.writes.hold().appended_bytes
    }

    /// Returns where the bytes are in the file. If they cannot be written, a later append fails,
    /// and so does each read of them.
    pub(crate) fn append(&self, bytes: Bytes) -> io::Result<Range<u64>> {
        let mut writes = self.writes.hold();
        let start = writes.appended_bytes;
        let end = start + bytes.len() as u64;
        check_temporary_space(start, end - start)?;

        writes.batch.push(bytes);
        writes.appended_bytes = end;
        if end - writes.sent_bytes >= BATCH_LEN_BYTES {
            writes.send_batch();
            writes.wait_for(end.saturating_sub(UNWRITTEN_MAX_BYTES))?;
        }
        Ok(start..end)
    }

    pub(crate) fn read(&self, place: &Range<u64>) -> io::Result<Bytes> {
        self.writes.hold().wait_for(place.end)?;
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
    use super::{BATCH_LEN_BYTES, TemporaryFile, UNWRITTEN_MAX_BYTES, check_temporary_space};
    use quorate_types::{Bytes, Lock};

    #[test]
    fn appended_bytes_can_be_read_at_once_and_few_stay_in_memory() {
        let file = TemporaryFile::new().unwrap();
        let mut appended = Vec::new();
        for (byte, len) in (0..).zip([0, 1, 300 << 10, 5 << 20, 0, 7, 300 << 10].repeat(3)) {
            let bytes = Bytes::from(vec![byte; len]);
            let place = file.append(bytes.clone()).unwrap();
            let unwritten_bytes = place.end - file.writes.hold().written_bytes;
            assert!(unwritten_bytes <= UNWRITTEN_MAX_BYTES + BATCH_LEN_BYTES);
            if byte % 4 == 0 {
                assert!(file.read(&place).unwrap() == bytes);
            }
            appended.push((place, bytes));
        }
        assert!(appended.iter().all(|(place, bytes)| file.read(place).unwrap() == bytes));
    }

    #[test]
    fn a_failed_write_fails_each_read_of_its_bytes() {
        let read_only = std::fs::File::open("/dev/zero").unwrap();
        let file = TemporaryFile::of(read_only).unwrap();
        let place = file.append("lost".into()).unwrap();
        assert!(file.read(&place).is_err() && file.read(&place).is_err());
        assert!(file.append(vec![0; 3 << 20].into()).is_err());
    }

    #[test]
    fn data_that_exceeds_the_disk_is_refused_with_its_size() {
        assert!(check_temporary_space(0, 1).is_ok());
        let refusal = check_temporary_space(0, 1 << 60).unwrap_err().to_string();
        assert!(refusal.contains(&format!("needs at least {} MiB", 1u64 << 40)), "{refusal}");
    }
}
