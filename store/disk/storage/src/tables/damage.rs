//! Finds damaged tables, and replaces them.
//!
//! ```text
//! <root>/<space>/DAMAGED    a description of damage that opening would not notice
//! <root>/<space>.new/       the replacement, while it is filled
//! <root>/<space>.aside-N/   the damaged tables
//! ```

use super::directory::{self, Directory};
use super::file::TableFile;
use super::generation::Generation;
use super::{
    CURRENT_FILE, DiskEngine, DiskTables, FIRST_GENERATION, disk_error, parse_current, remove_dir,
    write_current,
};
use crate::disk::{Disk, RealDisk, read_file, replace_file};
use crate::set_aside::set_aside;
use quorate_table::{Salvage, SortedFile, TableError};
use quorate_types::Lock;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

const MARK_FILE: &str = "DAMAGED";

impl DiskEngine {
    /// The open spaces in which a read has met damage, each with a description.
    #[must_use]
    pub fn damaged_spaces(&self) -> BTreeMap<String, Arc<str>> {
        // The lock of the spaces can wait for the disk.
        if self.caches.findings.is_empty() {
            return BTreeMap::new();
        }
        let finding = |name: &str, generation| {
            self.caches.findings.of(&self.generation_dir(name, generation))
        };
        self.spaces
            .hold()
            .iter()
            .filter_map(|(name, space)| Some((name.clone(), finding(name, space.current)?)))
            .collect()
    }

    /// Makes the next [`open`](quorate_table::Engine::open) of `space` fail with this description,
    /// durably.
    ///
    /// # Errors
    /// [`TableError`]; the call can be repeated.
    pub fn mark_damaged(&self, space: &str, detail: &str) -> Result<(), TableError> {
        RealDisk.create_dir(&self.space_dir(space)).map_err(disk_error)?;
        replace_file(&RealDisk, &self.space_dir(space).join(MARK_FILE), detail.as_bytes())
            .map_err(disk_error)
    }

    pub(super) fn check_unmarked(&self, space: &str) -> Result<(), TableError> {
        let mark =
            read_file(&RealDisk, &self.space_dir(space).join(MARK_FILE)).map_err(disk_error)?;
        mark.map_or(Ok(()), |detail| {
            Err(TableError::Corrupt { detail: String::from_utf8_lossy(&detail).into() })
        })
    }

    /// Reads all files of the open spaces, for [`DiskEngine::damaged_spaces`]. `pace` gets the size
    /// of each file after it was read, and can wait or end the pass. A complete pass returns the
    /// last error that does not mean damage.
    pub fn scrub(
        &self,
        pace: &mut dyn FnMut(u64) -> ControlFlow<()>,
    ) -> ControlFlow<(), Result<(), TableError>> {
        let mut outcome = Ok(());
        let names: Vec<String> = self.spaces.hold().keys().cloned().collect();
        for name in names {
            self.verify_lists(&name);
            let numbers: Vec<u64> = self.files(&name).iter().map(TableFile::number).collect();
            for number in numbers {
                // A file that is held while waiting would keep its space after a merge.
                let file = self.files(&name).into_iter().find(|file| file.number() == number);
                if let Some(Err(error @ TableError::Io { .. })) =
                    file.as_ref().map(TableFile::verify)
                {
                    outcome = Err(error);
                }
                pace(file.map_or(0, |file| file.len_bytes()))?;
            }
        }
        ControlFlow::Continue(outcome)
    }

    fn files(&self, space: &str) -> Vec<TableFile> {
        let generation =
            self.spaces.hold().get_mut(space).and_then(|known| known.find(known.current));
        let version = generation.map(|generation| generation.store().newest().versions.newest());
        version.iter().flat_map(|version| version.files.files()).cloned().collect()
    }

    fn verify_lists(&self, space: &str) {
        // The lock keeps the generation current.
        let spaces = self.spaces.hold();
        let Some(current) = spaces.get(space).map(|known| known.current) else { return };
        let dir = self.generation_dir(space, current);
        let file = self.space_dir(space).join(CURRENT_FILE);
        let verified = match read_file(&RealDisk, &file) {
            Ok(Some(content)) if parse_current(&content) == Some(current) => {
                directory::read_list(&dir).map(drop)
            }
            Ok(_) => Err(directory::damaged(&file)),
            Err(error) => Err(disk_error(error)),
        };
        if let Err(error) = verified {
            self.caches.findings.add(&dir.join(directory::LIST), &error);
        }
    }

    pub(super) fn replace_damaged(
        &self,
        space: &str,
        salvage: Salvage<'_>,
    ) -> Result<(), TableError> {
        let dir = self.space_dir(space);
        let replacement = dir.with_extension("new");
        let first = replacement.join(FIRST_GENERATION.to_string());
        remove_dir(&replacement)?;
        Directory::create(&first)?;
        match self.current(space).and_then(|current| self.open_generation(space, current)) {
            Ok(old) => {
                let new = Arc::new(Generation::open(&first, &self.options, &self.caches)?);
                salvage(Box::new(DiskTables::new(old)), Box::new(DiskTables::new(new.clone())))?;
                new.store().persist()?;
            }
            Err(TableError::Corrupt { .. }) => {}
            Err(error) => return Err(error),
        }
        write_current(&replacement, FIRST_GENERATION)?;
        self.spaces.hold().remove(space);
        self.caches.findings.forget(&dir);
        set_aside(&RealDisk, &self.root, &|name| name == space).map_err(disk_error)?;
        RealDisk
            .rename(&replacement, &dir)
            .and_then(|()| RealDisk.sync_dir(&self.root))
            .map_err(disk_error)
    }
}
