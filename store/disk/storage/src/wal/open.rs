//! Opens a log, and writes it again if it is damaged.

use super::extent::{Extent, Progress};
use super::format::{self, BLOCK_BYTES, Batch, BatchId, SegmentHeader};
use super::group::GroupLog;
use super::recovery::{self, Recovered, Replayed};
use super::replay::RecoveredGroup;
use super::segment::{self, Segment};
use super::{RetentionLimits, TERMS_AHEAD, Wal, WalError, WalOptions, coverage_points};
use crate::disk::{Disk, DiskError};
use crate::mirrored;
use crate::set_aside::set_aside;
use quorate_consensus::raft::LogWrite;
use quorate_types::{GroupId, Term};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// A repaired log skips this many numbers of batches, so that it is ahead of all that were lost.
const SKIPPED_BATCHES: u64 = 1 << 32;

/// Which files of a log a directory has. Their content can be damaged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogFiles {
    /// Neither a segment nor the extent.
    Missing,
    /// Segments without the extent. Nothing shows whether they are complete.
    OnlySegments,
    /// At least the extent, which bounds what the segments can have lost. Every log that was open
    /// has it.
    WithExtent,
}

impl LogFiles {
    /// Lists `dir`, which need not exist. Changes nothing.
    ///
    /// # Errors
    /// [`WalError::Disk`].
    pub fn find(disk: &dyn Disk, dir: &Path) -> Result<LogFiles, WalError> {
        let names = match disk.list(dir) {
            Err(DiskError::NotFound { .. }) => Vec::new(),
            listed => listed?,
        };
        let extents = mirrored::copies(&Extent::path(dir));
        if names.iter().any(|name| extents.contains(&dir.join(name))) {
            Ok(LogFiles::WithExtent)
        } else if names.iter().any(|name| segment::parse_name(name).is_some()) {
            Ok(LogFiles::OnlySegments)
        } else {
            Ok(LogFiles::Missing)
        }
    }
}

impl Wal {
    /// Opens the log in `dir`, or creates it, and returns its content. All of that is durable,
    /// including data that was unsynced before a crash, and the records of what is damaged. The
    /// caller holds the lock of the data directory.
    ///
    /// # Errors
    /// [`WalError`]; nothing that the log contains was lost.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        options: WalOptions,
    ) -> Result<(Wal, Recovered), WalError> {
        disk.create_dir(dir)?;
        let unknown = || WalError::Corrupt {
            file: Extent::path(dir),
            offset: 0,
            reason: "the record of its length is damaged",
        };
        let mut noted = Extent::read(disk.as_ref(), dir)?.ok_or_else(unknown)?;
        let progress = Progress::open(disk.as_ref(), dir)?;
        noted.next_batch = noted.next_batch.max(progress.read());

        let mut sequences: Vec<u64> =
            disk.list(dir)?.iter().filter_map(|name| segment::parse_name(name)).collect();
        let is_new = sequences.is_empty() && noted == Extent::default();
        if is_new {
            let header = SegmentHeader::new(&options, segment::FIRST_SEQUENCE, BatchId::FIRST);
            write_first_segment(disk.as_ref(), dir, &header, BTreeMap::new())?;
            sequences.push(header.sequence);
        }

        let mut replayed = recovery::replay(disk.as_ref(), dir, &options, &sequences, noted)?;
        if replayed.recovered.damage.is_some() {
            let sequence = noted.sequence.max(sequences.last().copied().unwrap_or(0)) + 1;
            replayed = rewrite(disk.as_ref(), dir, &options, replayed, &mut noted, sequence)?;
            sequences.push(sequence);
        }

        let Replayed { recovered, usage, last_batch } = replayed;
        let last = last_batch.expect("a log without damage has a batch");
        let active = Segment::open(disk.as_ref(), dir, sequences[sequences.len() - 1])?;
        coverage_points::LAST_BATCH_REWRITTEN.reach();
        // If a sync failed before the restart, the last batch may be only in the page cache, marked
        // as clean: writing it again makes the kernel write it.
        let mut blocks = last.bytes.to_vec();
        format::into_blocks(&mut blocks, last.offset);
        active.file.write_at(last.offset, &blocks)?;
        segment::sync(active.file.as_ref())?;
        disk.sync_dir(dir)?;

        // A repaired log no longer needs its old segments. They are set aside, not deleted.
        if sequences[0] < usage.oldest() {
            set_aside(disk.as_ref(), dir, &|name| {
                segment::parse_name(name).is_some_and(|old| old < usage.oldest())
            })?;
        }

        let mut wal = Wal {
            disk,
            dir: dir.to_path_buf(),
            options,
            active,
            end: last.end(),
            next_batch: last.next,
            batch: Batch::after(last.outline()),
            groups: recovered
                .groups
                .iter()
                .map(|(id, group)| (*id, GroupLog::restored(group)))
                .collect(),
            usage,
            retentions: BTreeMap::new(),
            limits: RetentionLimits::NONE,
            written_bytes: 0,
            marked: false,
            noted,
            progress,
            newest_term: newest_term(&recovered.groups),
            damaged_upto: 0,
            stopped: None,
        };

        // The next batch replaces the dropped one, so it must record what that one may have
        // promised.
        if recovered.torn.is_some() || recovered.doubtful.is_some() {
            for (id, group) in &recovered.groups {
                wal.append(*id, &group.promises())?;
            }
        }
        if recovered.doubtful.is_some() {
            // If it overwrote the damage, a power failure could leave only a torn batch there.
            wal.note_extent()?;
            wal.roll()?;
        }
        wal.sync()?;

        // A new log allocates its space now, so that the first syncs need not wait for that.
        while is_new && wal.fill_ahead()? {}
        wal.try_note_extent()?;
        Ok((wal, recovered))
    }
}

impl RecoveredGroup {
    /// The write that records the term, the vote and the loss.
    #[must_use]
    pub fn promises(&self) -> LogWrite {
        LogWrite { hard_state: Some(self.hard_state), loss: Some(self.loss), ..LogWrite::default() }
    }
}

fn newest_term(groups: &BTreeMap<GroupId, RecoveredGroup>) -> Term {
    groups.values().map(|group| group.hard_state.term).max().unwrap_or_default()
}

/// Writes what is left of a damaged log to the new segment `sequence`, and reads that.
fn rewrite(
    disk: &dyn Disk,
    dir: &Path,
    options: &WalOptions,
    damaged: Replayed,
    noted: &mut Extent,
    sequence: u64,
) -> Result<Replayed, WalError> {
    let Recovered { groups, doubtful, damage, .. } = damaged.recovered;
    noted.term_max = noted.term_max.max(Term(newest_term(&groups).0.saturating_add(TERMS_AHEAD)));
    noted.write(disk, dir)?;

    let number = noted.next_batch.max(damaged.last_batch.map_or(0, |last| last.next.number))
        + SKIPPED_BATCHES;
    write_first_segment(
        disk,
        dir,
        &SegmentHeader::new(options, sequence, BatchId { number, previous: 0 }),
        groups,
    )?;

    let mut replayed = recovery::replay(disk, dir, options, &[sequence], *noted)?;
    if let Some(again) = replayed.recovered.damage {
        let source = std::io::Error::other("the disk does not return what was just written").into();
        return Err(DiskError::Failed { op: "repair", path: again.file, source }.into());
    }

    replayed.recovered.doubtful = doubtful;
    replayed.recovered.damage = damage;
    Ok(replayed)
}

/// Creates a segment that needs no earlier one.
fn write_first_segment(
    disk: &dyn Disk,
    dir: &Path,
    header: &SegmentHeader,
    groups: BTreeMap<GroupId, RecoveredGroup>,
) -> Result<(), DiskError> {
    let mut batch = Batch::default();
    batch.put_summary(true);
    for (id, group) in groups {
        let promises = group.promises();
        batch.put_write(
            id,
            &LogWrite { reset: Some(group.snapshot), entries: group.entries, ..promises },
        );
        batch.put_commit(id, group.commit);
    }
    batch.put_summary(false);
    let (bytes, _) = batch.finish(
        header.sequence,
        BLOCK_BYTES,
        BatchId { number: header.first_batch, previous: 0 },
    );
    Segment::create(disk, dir, header, bytes).map(drop)
}
