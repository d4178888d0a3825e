//! Changes that were received and not applied yet, in a temporary file.
//!
//! While the first data is loaded, the source must not wait: it would close the connection when its
//! own buffer is full.

use quorate_types::Lock;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::sync::Mutex;

/// The most bytes that are read at once.
const READ_LEN_BYTES: u64 = 1 << 20;

struct Inner {
    file: File,
    written: u64,
    read: u64,
}

/// A queue of bytes in a temporary file.
pub(super) struct Spool {
    inner: Mutex<Inner>,
}

impl Spool {
    pub(super) fn new() -> io::Result<Spool> {
        let inner = Inner { file: tempfile::tempfile()?, written: 0, read: 0 };
        Ok(Spool { inner: Mutex::new(inner) })
    }

    pub(super) fn push(&self, bytes: &[u8]) -> io::Result<()> {
        let mut inner = self.inner.hold();
        let end = inner.written;
        quorate_backup::check_temporary_space(end, bytes.len() as u64)?;
        inner.file.seek(SeekFrom::Start(end))?;
        inner.file.write_all(bytes)?;
        inner.written += bytes.len() as u64;
        Ok(())
    }

    /// The next bytes, if there are any. The file shrinks when everything was read.
    pub(super) fn take(&self, len_max_bytes: u64) -> io::Result<Option<Vec<u8>>> {
        let mut inner = self.inner.hold();
        let len = (inner.written - inner.read).min(READ_LEN_BYTES).min(len_max_bytes);
        if len == 0 {
            return Ok(None);
        }
        let start = inner.read;
        inner.file.seek(SeekFrom::Start(start))?;
        let mut bytes = vec![0; len as usize];
        inner.file.read_exact(&mut bytes)?;
        inner.read += len;
        if inner.read == inner.written {
            inner.file.set_len(0)?;
            inner.read = 0;
            inner.written = 0;
        }
        Ok(Some(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::Spool;
    use quorate_types::Lock;

    #[test]
    fn bytes_come_out_in_order() {
        let spool = Spool::new().unwrap();
        spool.push(b"one").unwrap();
        spool.push(b"two").unwrap();
        assert_eq!(spool.take(4).unwrap().unwrap(), b"onet");
        assert_eq!(spool.take(9).unwrap().unwrap(), b"wo");
        assert_eq!(spool.inner.hold().file.metadata().unwrap().len(), 0);
        assert_eq!(spool.take(9).unwrap(), None);
    }
}
