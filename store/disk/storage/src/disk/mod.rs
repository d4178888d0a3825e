//! The interface to the disk.
//!
//! Code that must survive a crash cannot be tested on a disk that never crashes. So the log and the
//! identity file use only [`Disk`]: [`RealDisk`] is the file system, [`FaultyDisk`] is in memory
//! and loses, tears, corrupts and fills up on demand.
//!
//! **Invariant** that callers may rely on: written bytes can be read at once, but survive a power
//! failure only after [`DiskFile::sync`]; the name of a file survives only after [`Disk::sync_dir`]
//! of its directory. After a failed sync, it is unknown what is on the disk, and a later successful
//! sync proves nothing about earlier writes (Rebello et al., "Can applications recover from fsync
//! failures?", USENIX ATC 2020).

mod faulty;
mod real;

pub use faulty::{FaultyDisk, SECTOR_BYTES, Survivors};
pub use real::RealDisk;

use std::any::Any;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The required functions of a file system. Every call blocks.
pub trait Disk: Send + Sync {
    /// Creates a directory and its parents, durably; does nothing if it exists.
    ///
    /// # Errors
    /// [`DiskError`].
    fn create_dir(&self, dir: &Path) -> Result<(), DiskError>;

    /// The names in a directory, in byte order.
    ///
    /// # Errors
    /// [`DiskError`]; `NotFound` if there is no such directory.
    fn list(&self, dir: &Path) -> Result<Vec<String>, DiskError>;

    /// Opens an existing file for reading and writing.
    ///
    /// # Errors
    /// [`DiskError`]; `NotFound` if there is no such file.
    fn open(&self, path: &Path) -> Result<Box<dyn DiskFile>, DiskError>;

    /// Creates an empty file, or truncates an existing one, for reading and writing.
    ///
    /// # Errors
    /// [`DiskError`].
    fn create(&self, path: &Path) -> Result<Box<dyn DiskFile>, DiskError>;

    /// Renames a file in its directory, and replaces any file with the new name.
    ///
    /// # Errors
    /// [`DiskError`]; both names are unchanged.
    fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError>;

    /// Removes a file.
    ///
    /// # Errors
    /// [`DiskError`]; `NotFound` if there is no such file.
    fn remove(&self, path: &Path) -> Result<(), DiskError>;

    /// Makes the names in `dir` durable.
    ///
    /// # Errors
    /// [`DiskError`]; it is unknown what is durable.
    fn sync_dir(&self, dir: &Path) -> Result<(), DiskError>;

    /// Takes the exclusive lock on a file, and creates it if needed, until the result is dropped or
    /// the process ends. `None` if the lock is held, in this process or another.
    ///
    /// # Errors
    /// [`DiskError`].
    fn lock(&self, path: &Path) -> Result<Option<DiskLock>, DiskError>;
}

/// An open file. It can be used from several threads.
pub trait DiskFile: Send + Sync {
    /// Its length in bytes.
    ///
    /// # Errors
    /// [`DiskError`].
    fn len_bytes(&self) -> Result<u64, DiskError>;

    /// Reads into `buffer` from `offset` on, and returns the number of bytes: less than the
    /// buffer's length only at the end of the file.
    ///
    /// # Errors
    /// [`DiskError`].
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<usize, DiskError>;

    /// Writes all of `bytes` at `offset`, in one system call unless the kernel splits it; extends
    /// the file as needed.
    ///
    /// # Errors
    /// [`DiskError`]; any part of `bytes` may have been written.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError>;

    /// Writes zeros that small writes replace later.
    ///
    /// # Errors
    /// As for [`DiskFile::write_at`].
    fn write_zeros(&self, offset: u64, len_bytes: usize) -> Result<(), DiskError> {
        self.write_at(offset, &vec![0; len_bytes])
    }

    /// Makes everything written before durable (`fdatasync`).
    ///
    /// # Errors
    /// [`DiskError`]; see the invariant of the module: the caller must not continue with this file.
    fn sync(&self) -> Result<(), DiskError>;
}

/// Holds a lock until it is dropped.
pub struct DiskLock {
    _holder: Box<dyn Any + Send + Sync>,
}

impl fmt::Debug for DiskLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DiskLock")
    }
}

/// Why a disk operation failed.
#[derive(Clone, Debug)]
pub enum DiskError {
    /// The disk is full.
    Full {
        /// The affected file.
        path: PathBuf,
    },
    /// There is no such file or directory.
    NotFound { path: PathBuf },
    /// Anything else.
    Failed {
        op: &'static str,
        /// The affected file.
        path: PathBuf,
        /// The error of the operating system. Shared, so that a stopped log can report it several
        /// times.
        source: Arc<io::Error>,
    },
}

impl DiskError {
    /// Whether the device cannot return data that it has stored.
    #[must_use]
    pub fn is_unreadable(&self) -> bool {
        matches!(self, DiskError::Failed { op: "read", .. })
    }

    fn new(op: &'static str, path: &Path, source: io::Error) -> Self {
        let path = path.to_path_buf();
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => DiskError::Full { path },
            io::ErrorKind::NotFound => DiskError::NotFound { path },
            _ => DiskError::Failed { op, path, source: Arc::new(source) },
        }
    }
}

impl fmt::Display for DiskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DiskError::Full { path } => {
                write!(f, "no space is left on the disk of {}", path.display())
            }
            DiskError::NotFound { path } => write!(f, "{} does not exist", path.display()),
            DiskError::Failed { op, path, source } => {
                write!(f, "cannot {op} {}: {source}", path.display())?;
                f.write_str(match source.kind() {
                    io::ErrorKind::PermissionDenied => {
                        "; the whole data directory must belong to the user that runs this process"
                    }
                    io::ErrorKind::ReadOnlyFilesystem => {
                        "; if it was not mounted like this, the disk has failed: see the kernel log"
                    }
                    _ => "",
                })
            }
        }
    }
}

impl std::error::Error for DiskError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            DiskError::Failed { source, .. } => Some(source.as_ref()),
            DiskError::Full { .. } | DiskError::NotFound { .. } => None,
        }
    }
}

/// Replaces a small file atomically: after a crash, it has either its old or its new content. The
/// new content is first written to a file with `.new` added to the name.
///
/// # Errors
/// [`DiskError`]; the file has its old or its new content.
pub fn replace_file(disk: &dyn Disk, path: &Path, content: &[u8]) -> Result<(), DiskError> {
    let dir = path.parent().expect("a file in a directory");
    let mut beside = path.as_os_str().to_owned();
    beside.push(".new");
    let beside = PathBuf::from(beside);
    let file = disk.create(&beside)?;
    file.write_at(0, content)?;
    file.sync()?;
    drop(file);
    disk.rename(&beside, path)?;
    disk.sync_dir(dir)
}

/// Reads a whole small file; `None` if it does not exist.
///
/// # Errors
/// [`DiskError`].
pub fn read_file(disk: &dyn Disk, path: &Path) -> Result<Option<Vec<u8>>, DiskError> {
    let file = match disk.open(path) {
        Ok(file) => file,
        Err(DiskError::NotFound { .. }) => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut content = vec![0; usize::try_from(file.len_bytes()?).expect("a small file")];
    let len = file.read_at(0, &mut content)?;
    content.truncate(len);
    Ok(Some(content))
}
