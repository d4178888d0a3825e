//! The write-ahead log, which makes acknowledged writes durable.
//!
//! Many Raft groups append at the same time, and one `fdatasync` costs as much for one entry as for
//! a thousand. So all groups of a node share one log: the caller collects writes, [`Wal::append`]
//! encodes them into one buffer, and [`Wal::sync`] writes the buffer as one batch with a checksum,
//! with one write and one sync. Batches follow one another in segment files, which are deleted once
//! no group needs them.
//!
//! **Invariant:** a batch is written only after all earlier ones are durable. So a valid batch
//! proves that everything before it was acknowledged. This is how recovery distinguishes a write
//! that a power failure interrupted from damage ([`recovery`] has the rules).
//!
//! **Invariant:** the first batch of each segment repeats, for every group, what recovery needs
//! from earlier segments. So these can be deleted as soon as all their entries are at or below the
//! floor of their group. They stay longer if other members need their entries: see [`Wal::retain`].
//!
//! After a failed write or sync, the log stops: it is unknown what is on the disk until it is read
//! again, so nothing may be appended (Rebello et al., USENIX ATC 2020).

mod coverage_points;
mod error;
mod extent;
mod format;
mod group;
mod open;
mod reader;
pub mod recovery;
mod replay;
mod scan;
mod sectors;
mod segment;
mod usage;

pub use coverage_points::COVERAGE_POINTS;
pub use error::WalError;
pub use open::LogFiles;
pub use reader::{Location, RetentionLimits, WalReader};
pub use recovery::{Damage, Recovered};
pub use replay::{RecoveredGroup, UNKNOWN_GROUPS};

use crate::disk::{Disk, DiskError};
use extent::Extent;
use format::{BLOCK_BYTES, BatchId};
use group::GroupLog;
use quorate_consensus::raft::{Entry, LogWrite, Retention};
use quorate_types::bug;
use quorate_types::{ClusterId, GroupId, LogIndex, NodeId, Term};
use segment::Segment;
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use usage::Usage;

/// Maximum size of the data for one [`Wal::sync`]. Larger appends are rejected.
pub const MAX_BATCH_BYTES: usize = 1 << 30;
/// The memory of the buffer is freed after a batch that was larger than this.
const KEPT_BUFFER_BYTES: usize = 4 << 20;
/// How far beyond the end of the log [`Wal::maintain`] writes zeros, so that a sync need not wait
/// for the file system to allocate blocks.
const FILL_AHEAD_BYTES: u64 = 8 << 20;
/// How many of these zeros one call writes.
const FILL_STEP_BYTES: u64 = 1 << 20;
/// With more segments than this, entries of idle groups in the oldest one are written again, so
/// that it can be deleted.
const MAX_PINNED_SEGMENTS: usize = 6;
/// Maximum number of segments that one step deletes.
const RETIRED_AT_A_TIME: usize = 8;
/// A group is idle if this number of newest segments has no entries of it.
const RECENT_SEGMENTS: usize = 3;
/// The recorded bound for terms is up to this far ahead, so that few elections wait for its file.
const TERMS_AHEAD: u64 = 100;

/// Identity and sizes of a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WalOptions {
    /// The cluster; the log of another one is rejected.
    pub cluster: ClusterId,
    /// The node; the log of another one is rejected.
    pub node: NodeId,
    /// Maximum size of a segment. A larger batch gets its own segment.
    pub segment_bytes: u64,
}

impl WalOptions {
    /// The default sizes: 16 MiB segments.
    #[must_use]
    pub fn new(cluster: ClusterId, node: NodeId) -> Self {
        WalOptions { cluster, node, segment_bytes: 16 << 20 }
    }
}

/// An open log.
pub struct Wal {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    options: WalOptions,
    active: Segment,
    /// Offset of the next batch in the active segment.
    end: u64,
    next_batch: BatchId,
    batch: format::Batch,
    groups: BTreeMap<GroupId, GroupLog>,
    usage: Usage,
    /// The entries of each group that other members need, and how much space they may take.
    retentions: BTreeMap<GroupId, Retention>,
    limits: RetentionLimits,
    /// The size of the batches since the start, with their padding.
    written_bytes: u64,
    /// At `end`, there is an empty batch, which proves that the last one was synced.
    marked: bool,
    /// The last recorded end of the log.
    noted: Extent,
    progress: extent::Progress,
    /// The latest term of any group.
    newest_term: Term,
    /// The segments up to this one can be damaged.
    damaged_upto: u64,
    stopped: Option<DiskError>,
}

impl fmt::Debug for Wal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wal")
            .field("dir", &self.dir)
            .field("next_batch", &self.next_batch)
            .finish_non_exhaustive()
    }
}

impl Wal {
    /// Adds a write to the next batch. It is durable once [`Wal::sync`] has returned.
    ///
    /// # Errors
    /// [`WalError::BatchTooLarge`]: nothing was added, sync first. [`WalError::Stopped`]: the log
    /// accepts nothing anymore.
    ///
    /// # Panics
    /// If the entries have gaps, among themselves or after the end of the log, or start at or below
    /// the floor of the group.
    pub fn append(&mut self, group: GroupId, write: &LogWrite) -> Result<(), WalError> {
        self.check_running()?;
        let len_bytes: usize = write.entries.iter().map(Entry::len_bytes).sum();
        if self.batch.len_bytes() + len_bytes > MAX_BATCH_BYTES {
            return Err(WalError::BatchTooLarge { len_bytes });
        }

        self.batch.put_write(group, write);
        let log = self.groups.entry(group).or_default();

        if let Some(meta) = &write.reset {
            coverage_points::RESET.reach();
            log.reset(meta.clone());
            self.usage.on_reset(group);
        }
        if let Some(hard_state) = write.hard_state {
            log.hard_state = hard_state;
            self.newest_term = self.newest_term.max(hard_state.term);
        }
        log.loss = write.loss.unwrap_or(log.loss);
        if let (Some(first), Some(last)) = (write.entries.first(), write.entries.last()) {
            log.append(&write.entries);
            self.usage.on_entries(group, first.index, last.index);
        }
        Ok(())
    }

    /// Writes what was appended, and makes it durable. Costs one write and one sync; at the end of
    /// a segment, also a rename.
    ///
    /// # Errors
    /// [`WalError::Stopped`]: whether data appended since the last sync is durable is unknown until
    /// the log is opened again; earlier data is durable.
    pub fn sync(&mut self) -> Result<(), WalError> {
        self.check_running()?;
        if self.batch.is_empty() {
            return Ok(());
        }

        // The recorded bound for terms must be durable before a later term is. Recovery uses it if
        // the end of the log is lost.
        if self.newest_term > self.noted.term_max {
            self.note_extent().map_err(|error| self.stop(error))?;
        }

        let capacity = self.options.segment_bytes.saturating_sub(self.end);
        let written = if format::padded(self.batch.len_bytes()) > capacity {
            self.roll_and_retire()
        } else {
            self.write_batch()
        };
        written.map_err(|error| self.stop(error))
    }

    /// Entries of `group` up to and including `upto` are no longer needed. They may still exist
    /// after a restart, until the next sync. Positions after the end of the log are ignored.
    ///
    /// # Errors
    /// [`WalError::Stopped`].
    pub fn compact(&mut self, group: GroupId, upto: LogIndex) -> Result<(), WalError> {
        self.check_running()?;
        if let Some(floor) = self.groups.get_mut(&group).and_then(|log| log.compact(upto)) {
            self.batch.put_floor(group, floor);
        }
        Ok(())
    }

    /// Records that the entries of `group` up to and including `index` are committed. This is
    /// durable with the next sync. Positions after the end of the log are ignored.
    ///
    /// # Errors
    /// [`WalError::Stopped`].
    pub fn record_commit(&mut self, group: GroupId, index: LogIndex) -> Result<(), WalError> {
        self.check_running()?;
        if let Some(log) = self.groups.get_mut(&group)
            && log.commit.max(log.floor().index) < index
            && index <= log.last()
        {
            log.commit = index;
            self.batch.put_commit(group, index);
        }
        Ok(())
    }

    /// Nothing of `group` is needed any more, not even its votes. It may exist again after a
    /// restart, until the next sync.
    ///
    /// # Errors
    /// [`WalError::Stopped`].
    pub fn forget(&mut self, group: GroupId) -> Result<(), WalError> {
        self.check_running()?;
        self.retentions.remove(&group);
        if self.groups.remove(&group).is_some() {
            self.batch.put_forget(group);
            self.usage.on_forgotten(group);
        }
        Ok(())
    }

    /// Executes one short step of maintenance: syncs what was appended, deletes unneeded segments,
    /// allocates space after the end of the log, or marks the last batch as synced. Call this after
    /// responding to clients; call it again at once if it returns true and there is nothing else to
    /// do.
    ///
    /// # Errors
    /// [`WalError::Stopped`].
    pub fn maintain(&mut self) -> Result<bool, WalError> {
        self.check_running()?;
        if !self.batch.is_empty() {
            // Floors must be durable before segments are deleted.
            self.sync()?;
            return Ok(true);
        }
        self.maintain_step().map_err(|error| self.stop(error))
    }

    /// Closes the log cleanly: syncs what was appended, and leaves proof of that.
    ///
    /// # Errors
    /// [`WalError::Stopped`], as [`Wal::sync`].
    pub fn close(mut self) -> Result<(), WalError> {
        self.sync()?;
        self.mark().map_err(|error| self.stop(error))?;
        self.try_note_extent().map_err(|error| self.stop(error))?;
        Ok(())
    }

    /// Begins a new segment, because one of the files is damaged. The old ones are deleted as soon
    /// as this node no longer needs their entries, even if other members do.
    ///
    /// # Errors
    /// [`WalError::Stopped`], as [`Wal::sync`].
    pub fn replace_segments(&mut self) -> Result<(), WalError> {
        self.sync()?;
        self.damaged_upto = self.active.sequence;
        self.roll().map_err(|error| self.stop(error))?;
        self.try_note_extent().map_err(|error| self.stop(error))?;
        Ok(())
    }

    /// Whether the log still needs a segment that it replaces.
    #[must_use]
    pub fn has_damaged_segments(&self) -> bool {
        self.usage.oldest() <= self.damaged_upto
    }

    /// The number of the next batch. It grows with each sync, and never returns to a number whose
    /// batch was lost.
    #[must_use]
    pub fn next_batch(&self) -> u64 {
        self.next_batch.number
    }

    /// No group has had a later term on this disk.
    #[must_use]
    pub fn term_max(&self) -> Term {
        self.noted.term_max.max(self.newest_term)
    }

    /// The sequence of each segment that is not being replaced, and the end of its durable batches.
    #[must_use]
    pub fn segments(&self) -> Vec<(u64, u64)> {
        let sequences = self.usage.oldest().max(self.damaged_upto + 1)..=self.active.sequence;
        sequences.map(|sequence| (sequence, self.usage.end_of(sequence))).collect()
    }

    /// Position of the next batch: the segment, and the offset in it. For observers.
    #[must_use]
    pub fn position(&self) -> (u64, u64) {
        (self.active.sequence, self.end)
    }

    /// The number of segment files.
    #[must_use]
    pub fn segment_count(&self) -> usize {
        self.usage.segment_count()
    }

    /// The position before the first entry of `group`; 0 if its log was never written or compacted.
    #[must_use]
    pub fn floor(&self, group: GroupId) -> LogIndex {
        self.groups.get(&group).map_or(LogIndex(0), |log| log.floor().index)
    }

    /// The position of the last entry of `group`.
    #[must_use]
    pub fn last_index(&self, group: GroupId) -> LogIndex {
        self.groups.get(&group).map_or(LogIndex(0), GroupLog::last)
    }

    fn check_running(&self) -> Result<(), WalError> {
        self.stopped
            .as_ref()
            .map_or(Ok(()), |cause| Err(WalError::Stopped { cause: cause.clone() }))
    }

    fn stop(&mut self, cause: DiskError) -> WalError {
        match cause {
            DiskError::Full { .. } => coverage_points::STOPPED_FULL.reach(),
            _ => coverage_points::STOPPED_FAILED.reach(),
        }
        self.stopped = Some(cause.clone());
        WalError::Stopped { cause }
    }

    fn write_batch(&mut self) -> Result<(), DiskError> {
        debug_assert!(self.stopped.is_none(), "a log writes nothing after a failure");
        let (bytes, checksum) = self.batch.finish(self.active.sequence, self.end, self.next_batch);
        let len_bytes = bytes.len() as u64;
        self.active.file.write_at(self.end, bytes)?;
        segment::sync(self.active.file.as_ref())?;
        self.on_batch_durable(len_bytes, checksum);
        Ok(())
    }

    /// Writes the batch to a new segment. A log that is never idle must delete its old segments
    /// too, so this does not leave that to [`Wal::maintain`].
    fn roll_and_retire(&mut self) -> Result<(), DiskError> {
        self.roll()?;
        self.retire_unneeded()?;
        Ok(())
    }

    /// Writes the batch as the first one of a new segment, together with what the groups need from
    /// earlier ones.
    fn roll(&mut self) -> Result<(), DiskError> {
        for (group, log) in &self.groups {
            self.batch.put_floor(*group, log.floor());
            self.batch.put_last(*group, log.end());
            if log.commit > log.floor().index {
                self.batch.put_commit(*group, log.commit);
            }
            bug!(ROLL_FORGETS_HARD_STATE, continue);
            self.batch.put_write(
                *group,
                &LogWrite {
                    hard_state: Some(log.hard_state),
                    loss: Some(log.loss),
                    ..LogWrite::default()
                },
            );
        }

        self.batch.put_summary(false);
        coverage_points::ROLLED.reach();

        let sequence = self.active.sequence + 1;
        let (bytes, checksum) = self.batch.finish(sequence, BLOCK_BYTES, self.next_batch);
        let len_bytes = bytes.len() as u64;
        let header = format::SegmentHeader::new(&self.options, sequence, self.next_batch);

        self.active = Segment::create(self.disk.as_ref(), &self.dir, &header, bytes)?;
        self.end = BLOCK_BYTES;
        self.usage.on_new_segment(sequence);
        self.on_batch_durable(len_bytes, checksum);
        Ok(())
    }

    fn on_batch_durable(&mut self, len_bytes: u64, checksum: u32) {
        self.end += len_bytes;
        assert!(self.end.is_multiple_of(BLOCK_BYTES), "batches begin at blocks");
        self.active.len_bytes = self.active.len_bytes.max(self.end);
        self.usage.on_batch(self.end);

        self.written_bytes += len_bytes;
        self.next_batch = self.next_batch.next(checksum);
        self.progress.write(self.next_batch.number);
        self.marked = false;
        self.batch.advance(KEPT_BUFFER_BYTES);
    }

    fn maintain_step(&mut self) -> Result<bool, DiskError> {
        if self.retire_unneeded()? {
            return Ok(true);
        }

        if self.usage.segment_count() > MAX_PINNED_SEGMENTS
            && self.usage.oldest() > self.damaged_upto
            && let Some((idle, newest)) =
                self.usage.idle_keepers(RECENT_SEGMENTS, |group| self.floor(group))
        {
            self.move_entries(&idle, newest)?;
            return Ok(true);
        }

        if self.fill_ahead()? {
            return Ok(true);
        }

        // While the recorded length is beyond the end of the log, a file that was truncated
        // anywhere in its used part is shorter.
        let is_grown =
            self.noted.len_bytes < self.active.len_bytes.min(self.end + FILL_AHEAD_BYTES / 2);
        if (self.noted.sequence != self.active.sequence || is_grown) && self.try_note_extent()? {
            return Ok(true);
        }

        self.mark()?;
        Ok(false)
    }

    /// Deletes unneeded segments; returns whether there were any. All floors
    /// are durable, because the buffer is empty.
    fn retire_unneeded(&mut self) -> Result<bool, DiskError> {
        assert!(self.batch.is_empty(), "floors are durable before they cost a segment");
        let before = self.usage.segment_count();

        // Few at a time, because appends wait for this.
        while let Some(oldest) = self.usage.unneeded(|group| self.floor(group))
            && (oldest <= self.damaged_upto
                || !self.usage.is_retained(&self.retentions, self.limits))
            && before - self.usage.segment_count() < RETIRED_AT_A_TIME
        {
            // The file of a damaged segment is never used again.
            let max_spare_bytes =
                if oldest <= self.damaged_upto { 0 } else { 2 * self.options.segment_bytes };
            match segment::retire(self.disk.as_ref(), &self.dir, oldest, max_spare_bytes) {
                Err(DiskError::NotFound { .. }) => {}
                retired => retired?,
            }
            self.usage.on_retired(oldest);
            coverage_points::RETIRED.reach();
        }
        Ok(self.usage.segment_count() < before)
    }

    /// Writes the entries of idle groups again, which have none in segments after `newest`: an idle
    /// group must not keep every segment that was written after its last entry.
    fn move_entries(&mut self, idle: &[GroupId], newest: u64) -> Result<(), DiskError> {
        coverage_points::IDLE_MOVED.reach();
        let mut logs = replay::Logs::starting_at(self.usage.oldest());
        for sequence in self.usage.oldest()..=newest {
            let apply =
                |_, batch: &_| format::records(batch).map(|records| logs.apply(sequence, records));
            let offsets = BLOCK_BYTES..self.usage.end_of(sequence);
            match scan::for_each_batch(self.disk.as_ref(), &self.dir, sequence, offsets, apply) {
                Err(WalError::Corrupt { .. } | WalError::Disk(DiskError::NotFound { .. })) => {
                    // These entries cannot be moved. The segment is deleted as soon as this node
                    // does not need it.
                    self.damaged_upto = sequence;
                    return Ok(());
                }
                read => read.map_err(WalError::into_cause)?,
            }
            logs.groups.retain(|group, _| idle.contains(group));
        }

        for (group, replay::GroupReplay { mut entries, .. }) in logs.groups {
            let floor = self.floor(group);
            entries.retain(|entry| entry.index > floor);
            assert_eq!(
                entries.last().map(|entry| entry.index),
                Some(self.last_index(group)),
                "all of the group is there"
            );
            let write = LogWrite { entries, ..LogWrite::default() };
            self.append(group, &write).map_err(WalError::into_cause)?;
        }
        self.sync().map_err(WalError::into_cause)
    }

    /// Writes the next zeros after the end of the log; returns whether there were any to write.
    fn fill_ahead(&mut self) -> Result<bool, DiskError> {
        let from = self.active.len_bytes;
        let wanted = self.options.segment_bytes.min(self.end + FILL_AHEAD_BYTES);
        let step = FILL_STEP_BYTES.min(self.options.segment_bytes.saturating_sub(from));
        if step == 0 || from + step > wanted {
            return Ok(false);
        }

        match self
            .active
            .file
            .write_zeros(from, usize::try_from(step).expect("a step fits into memory"))
        {
            // The zeros only make syncs faster. Batches that still fit can free space.
            Err(DiskError::Full { .. }) => return Ok(false),
            written => written?,
        }

        segment::sync(self.active.file.as_ref())?;
        self.active.len_bytes += step;
        Ok(true)
    }

    /// Records the end of the log, once that is durable. Returns false if the disk is full; then
    /// the old record remains, which is still true.
    fn try_note_extent(&mut self) -> Result<bool, DiskError> {
        match self.note_extent() {
            // The first record cannot wait for free space: the next start would take it for lost.
            Err(DiskError::Full { .. }) if self.noted.term_max > Term(0) => Ok(false),
            noted => noted.map(|()| true),
        }
    }

    fn note_extent(&mut self) -> Result<(), DiskError> {
        segment::sync(self.active.file.as_ref())?;

        let term_max =
            self.noted.term_max.max(Term(self.newest_term.0.saturating_add(TERMS_AHEAD)));
        let Segment { sequence, len_bytes, .. } = self.active;
        let extent = Extent { sequence, len_bytes, next_batch: self.next_batch.number, term_max };
        if extent != self.noted {
            extent.write(self.disk.as_ref(), &self.dir)?;
            self.noted = extent;
        }
        Ok(())
    }

    /// Writes an empty batch where the next one will be, unsynced. If the last batch is damaged
    /// later, this proves that it had been synced.
    fn mark(&mut self) -> Result<(), DiskError> {
        if self.marked {
            return Ok(());
        }

        // The last mark of a segment can end after its usual size. Without it, the last batch would
        // have one outline.
        let mut mark = self.batch.mark();
        let (bytes, _) = mark.finish(self.active.sequence, self.end, self.next_batch);
        match self.active.file.write_at(self.end, bytes) {
            Err(DiskError::Full { .. }) => return Ok(()),
            written => written?,
        }

        self.active.len_bytes = self.active.len_bytes.max(self.end + bytes.len() as u64);
        self.marked = true;
        Ok(())
    }
}
