//! The rows of a space, without a journal.
//!
//! **Problem.** The node's write-ahead log already contains every change, so a second journal would
//! only cost time.
//! **Idea.** New rows are in memory. Once they fill a buffer, or when the caller wants them to be
//! durable, a worker writes them to files. After a crash, the tables continue from the files, and
//! the node applies the rest of its log again. **Invariant.** The files contain the state after
//! some commit: a buffer is closed between two commits, and the files of all tables are added
//! together (see [`directory`](super::directory)).

use super::MAX_KEY_BYTES;
use super::directory::Files;
use super::state::{Buffer, CommittedState, ReaderState};
use super::versions::{Version, Versions};
use quorate_table::{Batch, TableError};
use quorate_types::Lock;
use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError, Weak};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Commits wait while more full buffers than this are not written. A buffer with long rows counts
/// as several.
const MAX_FULL_BUFFERS: u64 = 3;

/// Shared by the writer, the readers and the worker of a space.
pub(super) struct Store {
    /// The state after the last commit. Locked while a commit is incomplete. Commits add rows to
    /// its first buffer.
    newest: Mutex<CommittedState>,
    versions: Arc<Versions>,
    readers: Mutex<Vec<Weak<ReaderState>>>,
    buffer_bytes: u64,
    /// Whether the first buffer deletes rows.
    has_deletes: AtomicBool,
    work: Mutex<Work>,
    /// `work` has changed.
    changed: Condvar,
}

/// The worker's pending jobs.
#[derive(Default)]
struct Work {
    /// Full buffers with the number of their last commit, oldest first.
    full: VecDeque<(Arc<Buffer>, u64)>,
    /// The last commit that is in files.
    flushed: u64,
    /// The number of flushes and merge steps that are complete.
    steps: u64,
    /// The number of requests to defragment, the last one that has ended, and the last one that has
    /// succeeded.
    defragment_requested: u64,
    defragment_ended: u64,
    defragment_succeeded: u64,
    is_over: bool,
    /// Why the worker has stopped.
    failure: Option<TableError>,
    /// Continues the worker, while that has no thread.
    parked: Option<Box<dyn FnOnce() + Send>>,
    /// The last thread of the worker.
    thread: Option<JoinHandle<()>>,
}

impl Work {
    fn is_idle(&self) -> bool {
        !self.is_over && self.full.is_empty() && self.defragment_requested <= self.defragment_ended
    }
}

/// The work that waits.
pub(super) struct Jobs {
    /// The oldest full buffer, with the number of its last commit.
    pub(super) full: Option<(Arc<Buffer>, u64)>,
    /// The newest request to defragment, if it has not ended.
    pub(super) defragment: Option<u64>,
}

impl Store {
    pub(super) fn new(files: Files, buffer_bytes: u64) -> Self {
        let versions = Arc::new(Versions::new(files));
        let buffers = Arc::new(vec![Arc::default()]);
        Store {
            newest: Mutex::new(CommittedState { commit: 0, versions: versions.clone(), buffers }),
            versions,
            buffer_bytes,
            has_deletes: AtomicBool::new(false),
            work: Mutex::default(),
            readers: Mutex::default(),
            changed: Condvar::new(),
        }
    }

    /// The state after the last commit.
    pub(super) fn newest(&self) -> CommittedState {
        self.newest.hold().clone()
    }

    /// The same, readable until it is dropped.
    pub(super) fn add_reader(&self) -> Arc<ReaderState> {
        let reader = Arc::new(ReaderState::new(self.newest()));
        let mut readers = self.readers.hold();
        if readers.len() == readers.capacity() {
            readers.retain(|reader| reader.strong_count() > 0);
            let alive = readers.len();
            readers.reserve(alive);
        }
        readers.push(Arc::downgrade(&reader));
        reader
    }

    /// Makes all rows of `batch` visible at once.
    pub(super) fn commit(&self, batch: Batch) -> Result<(), TableError> {
        self.wait_until(|work| {
            let full = work
                .full
                .iter()
                .map(|(full, _)| full.len_bytes().div_ceil(self.buffer_bytes).max(1));
            full.sum::<u64>() <= MAX_FULL_BUFFERS
        })?;
        let mut newest = self.newest.hold();
        for change in &batch {
            assert!(change.key.len() <= MAX_KEY_BYTES, "a key of {} bytes", change.key.len());
            if newest.buffers[0].get(change.table).is_none() {
                Arc::make_mut(&mut Arc::make_mut(&mut newest.buffers)[0]).add(change.table);
            }
            if change.value.is_none() && !self.has_deletes.swap(true, Ordering::Relaxed) {
                self.resume();
            }
        }
        newest.commit += 1;
        for change in batch {
            newest.buffers[0].get(change.table).expect("added above").push(change, newest.commit);
        }
        if newest.buffers[0].len_bytes() >= self.buffer_bytes {
            self.close_buffer(&mut newest);
        }
        Ok(())
    }

    /// Hands the newest rows to the worker. Returns the last commit that has changed rows, or a
    /// later one.
    fn close_buffer(&self, newest: &mut CommittedState) -> u64 {
        let full = newest.buffers[0].clone();
        if full.len_bytes() > 0 {
            full.iter().for_each(|(_, rows)| rows.close());
            Arc::make_mut(&mut newest.buffers).insert(0, Arc::new(Buffer::after(newest.commit)));
            newest.forget_written(1);
            self.has_deletes.store(false, Ordering::Relaxed);
            self.work.hold().full.push_back((full, newest.commit));
            self.resume();
        }
        newest.buffers[0].after
    }

    /// Hands the newest rows to the worker if they delete others. Only tombstones in files free
    /// space.
    pub(super) fn flush_deletes(&self) {
        if self.has_deletes.load(Ordering::Relaxed) {
            self.close_buffer(&mut self.newest.hold());
        }
    }

    /// Returns when everything committed before is in files.
    pub(super) fn persist(&self) -> Result<(), TableError> {
        self.persist_reporting(&|| ())
    }

    /// The same, and calls `on_progress` after flushes and merge steps.
    pub(super) fn persist_reporting(&self, on_progress: &dyn Fn()) -> Result<(), TableError> {
        let reported = Cell::new(self.work.hold().steps);
        let commit = self.close_buffer(&mut self.newest.hold());
        self.wait_until(|work| {
            if reported.replace(work.steps) != work.steps {
                on_progress();
            }
            work.flushed >= commit
        })
    }

    /// Returns when the garbage of all earlier commits has left the files.
    pub(super) fn defragment(&self) -> Result<(), TableError> {
        self.persist()?;
        let request = {
            let mut work = self.work.hold();
            work.defragment_requested += 1;
            work.defragment_requested
        };
        self.resume();
        self.wait_until(|work| work.defragment_ended >= request)?;
        if self.work.hold().defragment_succeeded >= request {
            Ok(())
        } else {
            Err(TableError::Full)
        }
    }

    /// Waits for the worker.
    fn wait_until(&self, is_done: impl Fn(&Work) -> bool) -> Result<(), TableError> {
        let mut work = self.work.hold();
        while work.failure.is_none() && !is_done(&work) {
            work = self.changed.wait(work).unwrap_or_else(PoisonError::into_inner);
        }
        work.failure.clone().map_or(Ok(()), Err)
    }

    /// The memory of its buffers.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.newest().buffers.iter().map(|buffer| buffer.len_bytes()).sum()
    }

    /// Bytes of the files and of the newest rows.
    pub(super) fn len_bytes(&self) -> u64 {
        self.versions.newest().files.len_bytes() + self.newest.hold().buffers[0].len_bytes()
    }

    /// Waits up to `timeout` for a job, and returns the jobs. `None` after [`Store::stop`].
    pub(super) fn jobs(&self, timeout: Duration) -> Option<Jobs> {
        let defragment = |work: &Work| {
            Some(work.defragment_requested).filter(|last| *last > work.defragment_ended)
        };
        let waited =
            self.changed.wait_timeout_while(self.work.hold(), timeout, |work| work.is_idle());
        let (work, _) = waited.unwrap_or_else(PoisonError::into_inner);
        (!work.is_over)
            .then(|| Jobs { full: work.full.front().cloned(), defragment: defragment(&work) })
    }

    /// Keeps the worker until there is work, so that its thread can end. Returns it if there is
    /// work already.
    pub(super) fn park<W: Send + 'static>(&self, worker: W, run: fn(W)) -> Option<W> {
        let mut work = self.work.hold();
        if !work.is_idle() || self.has_deletes.load(Ordering::Relaxed) {
            return Some(worker);
        }
        work.parked = Some(Box::new(move || run(worker)));
        None
    }

    /// Wakes the worker, and gives it a thread if it is parked. If the system starts none, the
    /// tables fail.
    pub(super) fn resume(&self) {
        let mut work = self.work.hold();
        if let Some(worker) = work.parked.take() {
            let previous = work.thread.take();
            let run = move || {
                drop(previous.map(JoinHandle::join));
                worker();
            };
            match thread::Builder::new().name("tables".to_owned()).spawn(run) {
                Ok(thread) => work.thread = Some(thread),
                Err(source) => {
                    work.failure = Some(TableError::Io {
                        detail: format!("cannot start a thread: {source}").into(),
                    });
                }
            }
        }
        self.changed.notify_all();
    }

    /// The oldest full buffer, which ends with `commit`, is in `files`.
    pub(super) fn on_flushed(&self, files: Files, commit: u64) {
        self.versions.set_newest(Version { flushed: commit, files });
        self.newest.hold().forget_written(1);
        // A backup keeps its reader for long. That needs only the buffer with its last commit.
        let is_older = |reader: &Arc<ReaderState>| reader.read().commit < commit;
        self.readers().into_iter().filter(is_older).for_each(|reader| reader.forget_written());

        let mut work = self.work.hold();
        work.full.pop_front();
        work.flushed = commit;
        work.steps += 1;
        self.changed.notify_all();
    }

    /// Forgets the last flushed buffer, too.
    pub(super) fn forget_written(&self) {
        self.newest.hold().forget_written(0);
        self.readers().iter().for_each(|reader| reader.forget_written());
    }

    fn readers(&self) -> Vec<Arc<ReaderState>> {
        self.readers.hold().iter().filter_map(Weak::upgrade).collect()
    }

    /// `files` contain the same rows as the previous ones.
    pub(super) fn on_merged(&self, files: Files) {
        self.versions.set_newest(Version { flushed: self.versions.newest().flushed, files });
        self.work.hold().steps += 1;
        self.changed.notify_all();
    }

    /// The requests to defragment up to `request` have ended. They fail only for lack of space.
    pub(super) fn on_defragmented(&self, request: u64, has_succeeded: bool) {
        let mut work = self.work.hold();
        work.defragment_ended = request;
        if has_succeeded {
            work.defragment_succeeded = request;
        }
        self.changed.notify_all();
    }

    /// The worker has stopped. All later commits fail.
    pub(super) fn on_failed(&self, error: TableError) {
        self.work.hold().failure = Some(error);
        self.changed.notify_all();
    }

    /// Ends the worker after its current step, and waits for that. Rows that are only in memory are
    /// lost, just as in a crash.
    pub(super) fn stop(&self) {
        let (parked, thread) = {
            let mut work = self.work.hold();
            work.is_over = true;
            (work.parked.take(), work.thread.take())
        };
        self.changed.notify_all();
        drop((parked, thread.map(JoinHandle::join)));
    }
}

#[cfg(test)]
mod tests {
    use super::{Batch, Files, Store};
    use quorate_table::TableId;

    /// Commits a row, and pretends that its buffer is flushed.
    fn commit(store: &Store, value_len_bytes: usize) {
        let mut batch = Batch::new();
        batch.put(TableId(1), "key".into(), vec![0; value_len_bytes].into());
        store.commit(batch).unwrap();
        store.on_flushed(Files::new(0), store.newest().commit);
    }

    #[test]
    fn a_flushed_buffer_stays_only_if_its_rows_are_short() {
        let store = Store::new(Files::new(0), 1);
        commit(&store, 100);
        assert!(store.memory_bytes() > 0);
        commit(&store, 64 << 10);
        assert_eq!(store.memory_bytes(), 0);
    }

    #[test]
    fn an_old_reader_keeps_only_one_buffer() {
        // Each commit fills a buffer.
        let store = Store::new(Files::new(0), 1);
        commit(&store, 100);
        let reader = store.add_reader();
        assert_eq!(reader.read().buffers.len(), 2);
        commit(&store, 100);
        assert_eq!(reader.read().buffers.len(), 1);
    }
}
