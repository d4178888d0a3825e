//! Tables on disk.
//!
//! The rows of a machine may not fit in memory, and replacing all of them (with a snapshot from the
//! leader) must be atomic. So rows are in log-structured merge trees, and each space has numbered
//! generations of them; the file `CURRENT` names the valid one. A new generation is filled beside
//! it, and replaces it with one rename.
//!
//! A commit does not reach the disk by itself: the write-ahead log makes writes durable, and
//! recovery applies again what the tables lost. See [`store`] for what a crash leaves.
//!
//! **Invariant:** `CURRENT` names a complete generation; every other directory of the space is
//! garbage.
//!
//! ```text
//! <root>/<space>/CURRENT        "<generation>\n"
//! <root>/<space>/<generation>/  the files of all tables, and their list
//! ```

mod damage;
mod directory;
mod file;
mod findings;
mod generation;
mod recent;
mod state;
mod store;
mod versions;
mod worker;

use crate::disk::{Disk, DiskError, RealDisk, read_file, replace_file};
use directory::Directory;
use file::Caches;
use generation::Generation;
use quorate_table::{
    Batch, Bounds, Direction, DiskRoom, Engine, Persist, Read, Rows, Salvage, Snapshot, TableError,
    TableId, Tables,
};
use quorate_types::Bytes;
use state::{CommittedState, ReaderState};
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

const CURRENT_FILE: &str = "CURRENT";
const FIRST_GENERATION: u64 = 1;

/// The maximum length of a row's key; files store it in 16 bits.
const MAX_KEY_BYTES: usize = u16::MAX as usize;

/// Memory and threads for the tables of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TableOptions {
    /// The newest rows of a space are written to files at this size. Under load, twice as much is
    /// in memory, and up to five times as much if the disk is slow. A file has half this size.
    pub memtable_bytes: u64,
    /// Block cache for all spaces together.
    pub cache_bytes: u64,
    /// Maximum number of open files for all spaces together, beside those that are being written.
    pub max_open_files: usize,
    /// With less free space than this, all garbage is merged at once. `None`: see
    /// [`crate::FreeSpace::of`].
    pub reserve_bytes: Option<u64>,
}

impl Default for TableOptions {
    fn default() -> Self {
        TableOptions {
            memtable_bytes: 16 << 20,
            cache_bytes: 32 << 20,
            max_open_files: 256,
            reserve_bytes: None,
        }
    }
}

/// The tables in one directory.
pub struct DiskEngine {
    root: PathBuf,
    options: TableOptions,
    caches: Caches,
    spaces: Mutex<BTreeMap<String, Space>>,
}

/// The state of one space.
struct Space {
    current: u64,
    /// The highest generation so far, current or staged.
    newest: u64,
    /// Every generation that may still be read.
    live: Vec<Weak<Generation>>,
}

impl Space {
    fn live(&mut self) -> Vec<Arc<Generation>> {
        self.live.retain(|generation| generation.strong_count() > 0);
        self.live.iter().filter_map(Weak::upgrade).collect()
    }

    fn find(&mut self, number: u64) -> Option<Arc<Generation>> {
        self.live().into_iter().find(|generation| generation.number() == number)
    }
}

impl fmt::Debug for DiskEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskEngine").field("root", &self.root).finish_non_exhaustive()
    }
}

impl DiskEngine {
    /// Opens the tables in `root`, and creates the directory if it does not exist. The caller holds
    /// the lock of the data directory.
    ///
    /// # Errors
    /// [`TableError`] if the directory cannot be created.
    pub fn new(root: &Path, options: TableOptions) -> Result<Self, TableError> {
        RealDisk.create_dir(root).map_err(disk_error)?;
        Ok(DiskEngine {
            root: root.to_path_buf(),
            options,
            caches: Caches::new(options.cache_bytes, options.max_open_files),
            spaces: Mutex::default(),
        })
    }

    /// The memory of all write buffers and of the block cache.
    pub fn memory_bytes(&self) -> u64 {
        let live: Vec<_> = self
            .spaces
            .lock()
            .expect("no holder of this lock panics")
            .values_mut()
            .flat_map(Space::live)
            .collect();
        self.caches.memory_bytes()
            + live.iter().map(|generation| generation.store().memory_bytes()).sum::<u64>()
    }

    fn open_generation(&self, space: &str, number: u64) -> Result<Arc<Generation>, TableError> {
        let dir = self.generation_dir(space, number);
        Generation::open(&dir, &self.options, &self.caches).map(Arc::new)
    }

    fn space_dir(&self, space: &str) -> PathBuf {
        assert!(is_space_name(space), "a space's name is letters, digits, `-` and `_`: {space:?}");
        self.root.join(space)
    }

    fn generation_dir(&self, space: &str, number: u64) -> PathBuf {
        self.space_dir(space).join(number.to_string())
    }

    /// The current generation; creates the space if it is new.
    fn current(&self, space: &str) -> Result<u64, TableError> {
        let dir = self.space_dir(space);
        RealDisk.create_dir(&dir).map_err(disk_error)?;
        let file = dir.join(CURRENT_FILE);
        let Some(content) = read_file(&RealDisk, &file).map_err(disk_error)? else {
            // An interrupted first start leaves a generation without tables. Any other one has lost
            // this file.
            for number in generations(&dir)? {
                if !directory::numbers_in(&self.generation_dir(space, number))?.is_empty() {
                    return Err(directory::missing(&file));
                }
            }
            remove_generations(&dir, |_| false)?;
            Directory::create(&self.generation_dir(space, FIRST_GENERATION))?;
            write_current(&dir, FIRST_GENERATION)?;
            return Ok(FIRST_GENERATION);
        };
        let damaged = |what: String| TableError::Corrupt {
            detail: format!("{} {what}", file.display()).into(),
        };
        let current = parse_current(&content)
            .ok_or_else(|| damaged("does not name a generation".to_owned()))?;
        if !self.generation_dir(space, current).is_dir() {
            return Err(damaged(format!("names generation {current}, which does not exist")));
        }
        Ok(current)
    }
}

impl Engine for DiskEngine {
    fn set_aside(&self, space: &str, salvage: Salvage<'_>) -> Result<(), TableError> {
        self.replace_damaged(space, salvage)
    }

    fn open(&self, space: &str) -> Result<Box<dyn Tables>, TableError> {
        let mut spaces = self.spaces.lock().expect("no holder of this lock panics");
        self.check_unmarked(space)?;
        let current = self.current(space)?;
        let known = spaces.entry(space.to_owned()).or_insert_with(|| Space {
            current,
            newest: current,
            live: Vec::new(),
        });
        let live = known.live();
        if live.iter().any(|generation| generation.number() >= current) {
            return Err(TableError::Io {
                detail: format!("the tables of {space} are already open").into(),
            });
        }
        remove_generations(&self.space_dir(space), |number| {
            number == current || live.iter().any(|generation| generation.number() == number)
        })?;
        let generation = self.open_generation(space, current)?;
        *known = Space { current, newest: current, live: std::mem::take(&mut known.live) };
        known.live.push(Arc::downgrade(&generation));
        Ok(Box::new(DiskTables::new(generation)))
    }

    fn stage(&self, space: &str) -> Result<Box<dyn Tables>, TableError> {
        let mut spaces = self.spaces.lock().expect("no holder of this lock panics");
        let known = spaces.get_mut(space).ok_or_else(|| not_open(space))?;
        // An unfinished generation may still be in use, so its number is not reused.
        if known.newest > known.current {
            match known.find(known.newest) {
                Some(unfinished) => unfinished.retire(),
                None => remove_dir(&self.generation_dir(space, known.newest))?,
            }
        }
        Directory::create(&self.generation_dir(space, known.newest + 1))?;
        let generation = self.open_generation(space, known.newest + 1)?;
        known.newest += 1;
        known.live.push(Arc::downgrade(&generation));
        Ok(Box::new(DiskTables::new(generation)))
    }

    fn promote(&self, space: &str, staged: Box<dyn Tables>) -> Result<Box<dyn Tables>, TableError> {
        let mut spaces = self.spaces.lock().expect("no holder of this lock panics");
        let known = spaces.get_mut(space).ok_or_else(|| not_open(space))?;
        assert!(known.newest > known.current, "only what was staged can be promoted");
        staged.persist_handle().persist()?;
        write_current(&self.space_dir(space), known.newest)?;
        let replaced = std::mem::replace(&mut known.current, known.newest);
        match known.find(replaced) {
            Some(old) => old.retire(),
            None => remove_dir(&self.generation_dir(space, replaced))?,
        }
        Ok(staged)
    }

    fn remove(&self, is_removed: &dyn Fn(&str) -> bool) -> Result<(), TableError> {
        let mut spaces = self.spaces.lock().expect("no holder of this lock panics");
        let names = RealDisk.list(&self.root).map_err(disk_error)?;
        for space in names.iter().filter(|space| is_space_name(space) && is_removed(space)) {
            let live = spaces.remove(space).map(|mut known| known.live()).unwrap_or_default();
            live.into_iter().for_each(|generation| generation.retire());
            remove_dir(&self.space_dir(space))?;
        }
        Ok(())
    }
}

/// The open tables of one space. They keep no state between calls, because it would keep flushed
/// buffers in memory.
struct DiskTables {
    generation: Arc<Generation>,
}

impl DiskTables {
    fn new(generation: Arc<Generation>) -> Self {
        DiskTables { generation }
    }

    /// The state after the last commit. Only these tables commit, so it stays the newest while they
    /// are borrowed.
    fn state(&self) -> CommittedState {
        self.generation.store().newest()
    }
}

impl Read for DiskTables {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        self.state().get(table, key)
    }

    fn range(&self, table: TableId, keys: Bounds<'_>, direction: Direction) -> Rows<'_> {
        self.state().range(table, keys, direction)
    }
}

impl Tables for DiskTables {
    fn commit(&mut self, batch: Batch) -> Result<(), TableError> {
        self.generation.store().commit(batch)
    }

    fn snapshot(&self) -> Arc<dyn Snapshot> {
        let state = self.generation.store().add_reader();
        Arc::new(DiskSnapshot { state, _generation: Arc::clone(&self.generation) })
    }

    fn persist_handle(&self) -> Arc<dyn Persist> {
        Arc::new(DiskPersist { generation: Arc::clone(&self.generation) })
    }

    fn len_bytes(&self) -> u64 {
        self.generation.store().len_bytes().max(1)
    }

    fn spare_len_bytes(&self) -> u64 {
        self.generation.spare_len_bytes()
    }

    fn disk_room(&self) -> Option<DiskRoom> {
        self.generation.disk_room()
    }
}

/// The fields are dropped in this order: the generation, which may remove its files, last.
struct DiskSnapshot {
    state: Arc<ReaderState>,
    _generation: Arc<Generation>,
}

impl Read for DiskSnapshot {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        self.state.read().get(table, key)
    }

    fn range(&self, table: TableId, keys: Bounds<'_>, direction: Direction) -> Rows<'_> {
        self.state.read().range(table, keys, direction)
    }
}

impl Snapshot for DiskSnapshot {
    fn tables(&self) -> Vec<TableId> {
        self.state.read().tables()
    }
}

struct DiskPersist {
    generation: Arc<Generation>,
}

impl Persist for DiskPersist {
    fn persist(&self) -> Result<(), TableError> {
        self.generation.store().persist()
    }

    fn persist_reporting(&self, on_progress: &dyn Fn()) -> Result<(), TableError> {
        self.generation.store().persist_reporting(on_progress)
    }

    fn defragment(&self) -> Result<(), TableError> {
        self.generation.store().defragment()
    }

    fn len_bytes(&self) -> u64 {
        self.generation.store().len_bytes()
    }
}

fn is_space_name(space: &str) -> bool {
    !space.is_empty() && space.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
}

fn parse_current(content: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(content).ok()?.strip_suffix('\n')?;
    text.parse().ok().filter(|number| *number >= FIRST_GENERATION)
}

fn write_current(dir: &Path, number: u64) -> Result<(), TableError> {
    replace_file(&RealDisk, &dir.join(CURRENT_FILE), format!("{number}\n").as_bytes())
        .map_err(disk_error)
}

/// Removes every generation except those for which `keep` returns true.
fn remove_generations(dir: &Path, keep: impl Fn(u64) -> bool) -> Result<(), TableError> {
    for number in generations(dir)?.into_iter().filter(|number| !keep(*number)) {
        remove_dir(&dir.join(number.to_string()))?;
    }
    Ok(())
}

/// The generations that have a directory in that of their space.
fn generations(dir: &Path) -> Result<Vec<u64>, TableError> {
    let names = RealDisk.list(dir).map_err(disk_error)?;
    Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
}

fn remove_dir(dir: &Path) -> Result<(), TableError> {
    match std::fs::remove_dir_all(dir) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
            Err(TableError::Io { detail: format!("cannot remove {}: {e}", dir.display()).into() })
        }
        _ => Ok(()),
    }
}

fn not_open(space: &str) -> TableError {
    TableError::Io { detail: format!("the tables of {space} are not open").into() }
}

fn disk_error(error: DiskError) -> TableError {
    match error {
        DiskError::Full { .. } => TableError::Full,
        other if other.is_unreadable() => TableError::Corrupt { detail: other.to_string().into() },
        other => TableError::Io { detail: other.to_string().into() },
    }
}
