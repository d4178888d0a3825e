//! A disk in memory that fails in the ways that real disks do.
//!
//! Each file has the content that programs see and the durable content. A write changes the first,
//! and remembers every version of each 512-byte sector that it changed; [`DiskFile::sync`] makes
//! the newest versions durable. After a power failure, each unsynced sector has the durable content
//! or any later version, and some prefix of the unsynced changes of names took effect: so writes
//! are lost, kept, torn and reordered. The seed determines what survives.
//!
//! Sectors are assumed to be atomic. Names are assumed to change in order, as on a journaling file
//! system.

mod handle;
#[cfg(test)]
mod model_tests;
mod names;
mod sectors;
mod state;
#[cfg(test)]
mod tests;

pub use sectors::{SECTOR_BYTES, Survivors};

use super::{Disk, DiskError, DiskFile, DiskLock};
use handle::{Handle, HeldLock, locked};
use names::NameChange;
use sectors::SectorFile;
use state::{FaultyDiskState, not_found};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

/// Clones refer to the same disk.
#[derive(Clone)]
pub struct FaultyDisk {
    state: Arc<Mutex<FaultyDiskState>>,
}

impl FaultyDisk {
    /// Creates an empty disk. The same seed and the same operations lead to the same results.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        FaultyDisk { state: Arc::new(Mutex::new(FaultyDiskState::new(seed))) }
    }

    /// The number of operations that changed the disk or tried to: create, write, sync, rename,
    /// remove, sync of a directory. The first is number 1.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.state().operations
    }

    /// The power fails during operation number `operation`: the operation fails but may have taken
    /// effect, and everything after it fails until [`FaultyDisk::power_cycle`].
    pub fn crash_at(&self, operation: u64) {
        self.state().planned.crash_at = Some(operation);
    }

    /// Whether the power has failed and is still off.
    #[must_use]
    pub fn is_without_power(&self) -> bool {
        self.state().without_power
    }

    /// The first file sync from operation number `operation` on fails. Whether the data reached the
    /// disk is unknown, and later syncs do not try again.
    pub fn fail_sync_at(&self, operation: u64) {
        self.state().planned.fail_sync_at = Some(operation);
    }

    /// The next file sync fails, as with [`FaultyDisk::fail_sync_at`].
    pub fn fail_next_sync(&self) {
        self.fail_sync_at(0);
    }

    /// The first write from operation number `operation` on goes to `offset` of its file instead.
    pub fn misdirect_write_at(&self, operation: u64, offset: u64) {
        self.state().planned.misdirect_at = Some((operation, offset));
    }

    /// The next write to any file goes to `offset` of that file instead.
    pub fn misdirect_next_write(&self, offset: u64) {
        self.misdirect_write_at(0, offset);
    }

    /// Cancels planned faults.
    pub fn forget_plans(&self) {
        self.state().planned = state::Planned::default();
    }

    /// Limits the total length of all files; `None` removes the limit.
    pub fn set_capacity_bytes(&self, capacity: Option<u64>) {
        self.state().capacity_bytes = capacity;
    }

    /// Cuts the power and boots again: `survivors` determines which unsynced data survives. Open
    /// files become invalid, locks are released, and planned faults are canceled.
    pub fn power_cycle(&self, survivors: Survivors) {
        self.state().power_cycle(survivors);
    }

    /// Kills all processes without a loss of power: open files become invalid, locks are released,
    /// planned faults are canceled, and no data is lost.
    pub fn kill_processes(&self) {
        self.state().boot_again();
    }

    /// Flips one bit of a file, on the disk and for every reader.
    ///
    /// # Panics
    /// If there is no such file or byte.
    pub fn flip_bit(&self, path: &Path, offset: usize, bit: u8) {
        self.with_file(path, |file| file.flip_bit(offset, bit));
    }

    /// Makes the sector with this byte unreadable. Once the whole sector is written, it can be read
    /// again, unless a power failure loses this write. Writing only a part of it would have to read
    /// it first, and fails.
    ///
    /// # Panics
    /// If there is no such file or byte.
    pub fn break_sector(&self, path: &Path, offset: u64) {
        let offset = usize::try_from(offset).expect("a file fits into memory");
        self.with_file(path, |file| file.break_sector(offset));
    }

    /// The content of a file, as programs see it, even where the disk cannot read it.
    #[must_use]
    pub fn content(&self, path: &Path) -> Option<Vec<u8>> {
        let state = self.state();
        let id = state.names.get(path)?;
        Some(state.file(id).content().to_vec())
    }

    /// All files that have a name, in order of their paths, with their lengths in bytes.
    #[must_use]
    pub fn files(&self) -> Vec<(PathBuf, u64)> {
        let state = self.state();
        state.names.iter().map(|(path, id)| (path.clone(), state.file(id).len() as u64)).collect()
    }

    /// Creates a file, durably.
    pub fn install(&self, path: &Path, content: &[u8]) {
        let mut state = self.state();
        let id = state.new_file(SectorFile::installed(content));
        state.names.install(path, id);
    }

    /// A copy of all files, as programs see them.
    #[must_use]
    pub fn copy(&self) -> FaultyDisk {
        let copy = FaultyDisk::new(0);
        copy.state().dirs.clone_from(&self.state().dirs);
        for (path, _) in self.files() {
            copy.install(&path, &self.content(&path).unwrap_or_default());
        }
        copy
    }

    /// Removes all files and directories under `dir`, durably, but not `dir` itself. Open files
    /// remain usable.
    pub fn wipe(&self, dir: &Path) {
        self.state().wipe(dir);
    }

    fn with_file(&self, path: &Path, change: impl FnOnce(&mut SectorFile)) {
        let mut state = self.state();
        let id = state.names.get(path).expect("the file exists");
        change(state.file_mut(id));
    }

    fn state(&self) -> MutexGuard<'_, FaultyDiskState> {
        locked(&self.state)
    }
}

impl Disk for FaultyDisk {
    fn create_dir(&self, dir: &Path) -> Result<(), DiskError> {
        let mut state = self.state();
        state.check_power("create directory", dir)?;
        state.dirs.extend(dir.ancestors().map(Path::to_path_buf));
        Ok(())
    }

    fn list(&self, dir: &Path) -> Result<Vec<String>, DiskError> {
        let state = self.state();
        state.check_power("list", dir)?;
        if !state.dirs.contains(dir) {
            return Err(not_found(dir));
        }
        let paths = state.names.iter().map(|(path, _)| path).chain(&state.dirs);
        let names: BTreeSet<String> = paths
            .filter(|path| path.parent() == Some(dir))
            .filter_map(|path| path.file_name())
            .map(|name| name.to_string_lossy().into_owned())
            .collect();
        Ok(names.into_iter().collect())
    }

    fn open(&self, path: &Path) -> Result<Box<dyn DiskFile>, DiskError> {
        let mut state = self.state();
        state.check_power("open", path)?;
        let id = state.names.get(path).ok_or_else(|| not_found(path))?;
        Ok(Box::new(Handle::open(&self.state, &mut state, id, path)))
    }

    fn create(&self, path: &Path) -> Result<Box<dyn DiskFile>, DiskError> {
        let mut state = self.state();
        state.check_power("create", path)?;
        if !path.parent().is_some_and(|dir| state.dirs.contains(dir)) {
            return Err(not_found(path));
        }
        let id = state.new_file(SectorFile::default());
        state.change_name(
            "create",
            path,
            NameChange::Link { path: path.to_path_buf(), file: id },
        )?;
        Ok(Box::new(Handle::open(&self.state, &mut state, id, path)))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError> {
        let mut state = self.state();
        state.check_power("rename", from)?;
        if state.names.get(from).is_none() {
            return Err(not_found(from));
        }
        let change = NameChange::Rename { from: from.to_path_buf(), to: to.to_path_buf() };
        state.change_name("rename", from, change)
    }

    fn remove(&self, path: &Path) -> Result<(), DiskError> {
        let mut state = self.state();
        state.check_power("remove", path)?;
        if state.names.get(path).is_none() {
            return Err(not_found(path));
        }
        state.change_name("remove", path, NameChange::Unlink { path: path.to_path_buf() })
    }

    fn sync_dir(&self, dir: &Path) -> Result<(), DiskError> {
        self.state().sync_dir(dir)
    }

    fn lock(&self, path: &Path) -> Result<Option<DiskLock>, DiskError> {
        let mut state = self.state();
        state.check_power("lock", path)?;
        let held = HeldLock::take(&self.state, &mut state, path);
        Ok(held.map(|held| DiskLock { _holder: Box::new(held) }))
    }
}
