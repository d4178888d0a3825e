//! One generation of a space: its rows, their directory, and the worker that writes and merges
//! files.

use super::TableOptions;
use super::directory::Directory;
use super::file::{Caches, TableFile};
use super::store::Store;
use super::worker::Worker;
use crate::free_space::FreeSpace;
use quorate_table::{DiskRoom, TableError};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A cleanup leaves free space for this many buffers.
const RESERVED_BUFFERS: u64 = 3;

/// Open rows. Once retired, the files are removed when nothing reads them anymore.
pub(super) struct Generation {
    /// `None` only while this is dropped: the files must be closed before they are removed.
    store: Option<Arc<Store>>,

    dir: PathBuf,
    number: u64,
    options: TableOptions,
    retired: AtomicBool,
}

impl Generation {
    /// Opens the rows in `dir`.
    pub(super) fn open(
        dir: &Path,
        options: &TableOptions,
        caches: &Caches,
    ) -> Result<Self, TableError> {
        let number =
            dir.file_name().and_then(|name| name.to_str()).and_then(|name| name.parse().ok());
        let directory = Directory::open(dir, options.memtable_bytes / 2, caches)?;
        let store = Arc::new(Store::new(directory.files().clone(), options.memtable_bytes));
        let worker = Worker::new(Arc::clone(&store), directory, dir.to_path_buf(), options);
        // It first looks for merges that are left from the last run.
        store.park(worker, Worker::run);
        store.resume();
        Ok(Generation {
            store: Some(store),

            dir: dir.to_path_buf(),
            number: number.expect("a generation's directory is its number"),
            options: *options,
            retired: AtomicBool::new(false),
        })
    }

    pub(super) fn number(&self) -> u64 {
        self.number
    }

    pub(super) fn store(&self) -> &Store {
        self.store.as_ref().expect("open until it is dropped")
    }

    /// How many bytes a cleanup may write now. A small one is always allowed: it frees more than it
    /// writes.
    pub(super) fn spare_len_bytes(&self) -> u64 {
        let free = FreeSpace::of(&self.dir, None);
        let buffer = self.options.memtable_bytes;
        free.map_or(u64::MAX, |free| {
            free.len_bytes.saturating_sub(RESERVED_BUFFERS * buffer).max(buffer / 16)
        })
    }

    pub(super) fn disk_room(&self) -> Option<DiskRoom> {
        let free = FreeSpace::of(&self.dir, self.options.reserve_bytes)?;
        Some(DiskRoom { free_bytes: free.len_bytes, reserve_bytes: free.reserve_len_bytes })
    }

    /// Removes the files when the last reader is done.
    pub(super) fn retire(&self) {
        self.retired.store(true, Ordering::Release);
    }
}

impl Drop for Generation {
    fn drop(&mut self) {
        self.store().stop();

        if self.retired.load(Ordering::Acquire) {
            // This also closes them. An open file would keep its space.
            self.store().newest().versions.newest().files.files().for_each(TableFile::retire);
            drop(self.store.take());
            // Files that cannot be removed now are removed when the space is opened again.
            let _ = fs::remove_dir_all(&self.dir);
        }
    }
}
