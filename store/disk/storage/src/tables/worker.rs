//! Flushes and merges the files of a space. [`quorate_table::FileSet`] decides what is merged.
//!
//! A node can have hundreds of idle spaces, so the worker gives up its thread while it has nothing
//! to do.

use super::TableOptions;
use super::directory::{Directory, Files};
use super::state::Buffer;
use super::store::{Jobs, Store};
use crate::free_space::FreeSpace;
use lsm_tree::CompressionType;
use quorate_table::{MergeGoal, Record, TableError, WriteFile};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often an idle worker checks the free space.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// A worker keeps its thread while there is more garbage than this part of a buffer. A low disk
/// needs that space.
const GARBAGE_DIVISOR: u64 = 32;
/// Deletes are flushed after this time, so that their space is freed even if nothing else is
/// written.
const DELETES_INTERVAL: Duration = Duration::from_secs(5);
/// The last flushed buffer stays in memory for this time, because the next commits often read and
/// replace its rows.
const FLUSHED_KEPT: Duration = Duration::from_secs(3);
/// A smaller one may stay, so that the worker needs no thread for that time.
const IDLE_BUFFER_MAX_BYTES: u64 = 16 << 10;
/// The number of merge steps before each flush, while flushes outrun merges.
const CATCH_UP_STEPS: usize = 8;
/// A flush on a full disk is tried this often before the tables fail. Other threads free space
/// meanwhile.
const FLUSH_ATTEMPTS: usize = 20;
const FLUSH_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Worker {
    store: Arc<Store>,
    directory: Directory,
    path: PathBuf,
    reserve_bytes: Option<u64>,
    buffer_bytes: u64,
    /// The request to defragment whose merges are in progress.
    defragmenting: Option<u64>,
    flushed_at: Instant,
    /// Flushed buffers that readers still use. Their memory is freed here, and not by commits.
    flushed: Vec<Arc<Buffer>>,
}

impl Worker {
    pub(super) fn new(
        store: Arc<Store>,
        directory: Directory,
        path: PathBuf,
        options: &TableOptions,
    ) -> Worker {
        let reserve_bytes = options.reserve_bytes;
        let flushed_at = Instant::now();
        Worker {
            store,
            directory,
            path,
            reserve_bytes,
            buffer_bytes: options.memtable_bytes,
            defragmenting: None,
            flushed_at,
            flushed: Vec::new(),
        }
    }

    /// Works until it is parked, or until [`Store::stop`] or an error.
    pub(super) fn run(self) {
        let store = self.store.clone();
        let mut worker = self;
        loop {
            match worker.work() {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => return store.on_failed(error),
            }
            match store.park(worker, Worker::run) {
                Some(needed) => worker = needed,
                None => return,
            }
        }
    }

    /// Returns true when it is idle, and false after [`Store::stop`].
    fn work(&mut self) -> Result<bool, TableError> {
        let mut timeout = Duration::ZERO;
        while let Some(Jobs { full, defragment }) = self.store.jobs(timeout) {
            let keeps_flushed = self.flushed_at.elapsed() < FLUSHED_KEPT;
            if !keeps_flushed {
                self.store.forget_written();
            }
            // The allocator returns memory after a second, and only on occasions such as the end of
            // a thread.
            let has_freed =
                self.flushed.extract_if(.., |buffer| Arc::strong_count(buffer) == 1).count() > 0;
            if self.defragmenting.is_none() && defragment.is_some() {
                self.directory.files_mut().plan(MergeGoal::Defragment);
                self.defragmenting = defragment;
            }
            let is_busy = match full {
                Some((buffer, commit)) => self.flush(buffer, commit).map(|()| true)?,
                None => self.merge()?,
            };
            if self.flushed_at.elapsed() >= DELETES_INTERVAL {
                self.store.flush_deletes();
            }
            let has_buffers = keeps_flushed
                && self.flushed.iter().any(|buffer| buffer.len_bytes() > IDLE_BUFFER_MAX_BYTES);
            let may_free = has_freed
                || has_buffers
                || self.garbage_len_bytes(keeps_flushed) > self.buffer_bytes / GARBAGE_DIVISOR;
            if !is_busy && !timeout.is_zero() && !may_free {
                return Ok(true);
            }
            timeout = if is_busy { Duration::ZERO } else { IDLE_INTERVAL };
        }
        Ok(false)
    }

    /// What it may be able to free later, in files and in memory. An older reader may keep the last
    /// buffer.
    fn garbage_len_bytes(&self, keeps_flushed: bool) -> u64 {
        let buffers = self
            .flushed
            .iter()
            .rev()
            .skip(usize::from(!keeps_flushed))
            .map(|buffer| buffer.len_bytes());
        self.directory.files().garbage_len_bytes() + buffers.sum::<u64>()
    }

    fn flush(&mut self, buffer: Arc<Buffer>, commit: u64) -> Result<(), TableError> {
        // One step in any case, so that constant flushes delay no merge for ever.
        self.merge()?;
        for _ in 1..CATCH_UP_STEPS {
            if !self.directory.files().is_behind() || !self.merge()? {
                break;
            }
        }
        let flush = |files: &mut Files, write: WriteFile<'_, _>| {
            for (table, rows) in buffer.iter() {
                // A row that has lived only in this buffer needs no tombstone. Locks and queues
                // leave many of these.
                let records: Vec<Record> =
                    rows.last_rows(|key| !matches!(files.get(table, key), Ok(None)));
                files.flush(table, &records, write)?;
            }
            Ok(true)
        };
        for attempt in 1.. {
            match self.directory.change(CompressionType::None, flush) {
                Err(TableError::Full) if attempt < FLUSH_ATTEMPTS => {
                    std::thread::sleep(FLUSH_PAUSE);
                }
                done => {
                    done?;
                    break;
                }
            }
        }
        self.store.on_flushed(self.directory.files().clone(), commit);
        self.flushed.push(buffer);
        self.flushed_at = Instant::now();
        Ok(())
    }

    /// Executes one merge step. Returns false if there is nothing to merge, or no space for it.
    fn merge(&mut self) -> Result<bool, TableError> {
        let free = FreeSpace::of(&self.path, self.reserve_bytes);
        if free.is_some_and(FreeSpace::is_low) {
            self.store.flush_deletes();
        }
        if !self.directory.files().is_reclaiming() {
            self.end_defragmenting(true);
        }
        let free_len_bytes = free.map_or(u64::MAX, |free| free.len_bytes);
        let reserve_len_bytes = free.map_or(0, |free| free.reserve_len_bytes);
        let goal = self.directory.files().merge_goal(free_len_bytes, reserve_len_bytes);
        if !self.directory.files_mut().plan(goal) {
            return Ok(false);
        }
        match self
            .directory
            .change(CompressionType::Lz4, |files, write| files.merge(free_len_bytes, write))
        {
            Ok(true) => {
                self.store.on_merged(self.directory.files().clone());
                Ok(true)
            }
            Ok(false) | Err(TableError::Full) => {
                self.end_defragmenting(false);
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    fn end_defragmenting(&mut self, has_succeeded: bool) {
        if let Some(request) = self.defragmenting.take() {
            self.store.on_defragmented(request, has_succeeded);
        }
    }
}
