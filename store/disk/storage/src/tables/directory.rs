//! The files of one generation, and the list that says which of them are valid.
//!
//! New files are written first. Then the list is replaced with one rename, so all tables change
//! together.
//!
//! **Invariant:** the list names only complete files. Other files are garbage, and are removed at
//! the next start.
//!
//! ```text
//! <generation>/list          CRC-32C of the rest (4, little endian) | see `FileSet::encode`
//! <generation>/<number>.sst  sorted rows of one table
//! ```

use super::disk_error;
use super::file::{Caches, TableFile};
use crate::disk::{Disk, RealDisk, read_file, replace_file};
use lsm_tree::CompressionType;
use quorate_table::{FileSet, Record, SortedFile, TableError, WriteFile};
use quorate_types::Bytes;
use quorate_types::codec::Reader;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

pub(super) const LIST: &str = "list";
const SUFFIX: &str = ".sst";

pub(super) type Files = FileSet<TableFile>;

/// The only writer of a generation's directory.
pub(super) struct Directory {
    path: PathBuf,
    caches: Caches,
    /// The durable list.
    files: Files,
    next_number: u64,
}

/// The error for a lost file.
pub(super) fn missing(path: &Path) -> TableError {
    TableError::Corrupt { detail: format!("{} is missing", path.display()).into() }
}

/// The numbers of the files with rows in `dir`.
pub(super) fn numbers_in(dir: &Path) -> Result<Vec<u64>, TableError> {
    let names = RealDisk.list(dir).map_err(disk_error)?;
    Ok(names.iter().filter_map(|name| name.strip_suffix(SUFFIX)?.parse().ok()).collect())
}

fn file_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number}{SUFFIX}"))
}

pub(super) fn damaged(path: &Path) -> TableError {
    TableError::Corrupt { detail: format!("{} is damaged", path.display()).into() }
}

/// The content of the list, if its checksum is right.
pub(super) fn read_list(dir: &Path) -> Result<Bytes, TableError> {
    let path = dir.join(LIST);
    let list = read_file(&RealDisk, &path).map_err(disk_error)?.ok_or_else(|| missing(&path))?;
    let checked = list
        .split_first_chunk()
        .filter(|(sum, rest)| u32::from_le_bytes(**sum) == crc32c::crc32c(rest));
    checked.map(|(_, rest)| Bytes::copy_from_slice(rest)).ok_or_else(|| damaged(&path))
}

fn save_list(dir: &Path, files: &Files) -> Result<(), TableError> {
    let mut list = vec![0; 4];
    files.encode(&mut list);
    let checksum = crc32c::crc32c(&list[4..]);
    list[..4].copy_from_slice(&checksum.to_le_bytes());
    replace_file(&RealDisk, &dir.join(LIST), &list).map_err(disk_error)
}

impl Directory {
    /// Creates a directory without rows, durably.
    pub(super) fn create(dir: &Path) -> Result<(), TableError> {
        RealDisk.create_dir(dir).map_err(disk_error)?;
        save_list(dir, &Files::new(0))
    }

    /// Opens the files in the list, and removes all others. New files get about `file_len_bytes`.
    pub(super) fn open(
        dir: &Path,
        file_len_bytes: u64,
        caches: &Caches,
    ) -> Result<Directory, TableError> {
        let path = dir.join(LIST);
        let caches = caches.for_directory();
        let list = read_list(dir)?;
        let mut failure = damaged(&path);
        let mut open = |number| {
            TableFile::open(&file_path(dir, number), &caches).map_err(|error| failure = error).ok()
        };
        let files = Files::decode(&mut Reader::new(list), file_len_bytes, &mut open);
        let files = files.map_err(|_| failure)?;
        // After a failed sync, the name of this list may not be durable yet. The previous one may
        // need other files.
        RealDisk.sync_dir(dir).map_err(disk_error)?;
        let valid: BTreeSet<u64> = files.files().map(TableFile::number).collect();
        for number in numbers_in(dir)?.into_iter().filter(|number| !valid.contains(number)) {
            RealDisk.remove(&file_path(dir, number)).map_err(disk_error)?;
        }
        let next_number = valid.last().map_or(1, |last| last + 1);
        Ok(Directory { path: dir.to_path_buf(), caches, files, next_number })
    }

    pub(super) fn files(&self) -> &Files {
        &self.files
    }

    /// The files, to start merges. The next change stores that.
    pub(super) fn files_mut(&mut self) -> &mut Files {
        &mut self.files
    }

    /// Lets `change` write files and change the list, and makes the result durable unless it
    /// returns false. Files that leave the list are removed when their last reader is done.
    ///
    /// # Errors
    /// After [`TableError::Full`], the rows are unchanged, and the change can be repeated.
    pub(super) fn change(
        &mut self,
        compression: CompressionType,
        change: impl FnOnce(&mut Files, WriteFile<'_, TableFile>) -> Result<bool, TableError>,
    ) -> Result<bool, TableError> {
        let mut files = self.files.clone();
        let first = self.next_number;
        let changed = change(&mut files, &mut |records: &[Record]| {
            let number = self.next_number;
            let path = file_path(&self.path, self.next_number);
            self.next_number += 1;
            TableFile::write(&path, number, records, compression)?;
            TableFile::open(&path, &self.caches)
        });
        if changed.is_err() {
            // Files that cannot be removed now are removed at the next start.
            (first..self.next_number)
                .for_each(|number| _ = RealDisk.remove(&file_path(&self.path, number)));
        }
        if !changed? {
            return Ok(false);
        }
        // After an error here, it is unknown which list is valid. So the new files stay until the
        // next start.
        save_list(&self.path, &files)?;
        let valid: BTreeSet<u64> = files.files().map(TableFile::number).collect();
        self.files
            .files()
            .filter(|file| !valid.contains(&file.number()))
            .for_each(TableFile::retire);
        self.files = files;
        Ok(true)
    }
}
