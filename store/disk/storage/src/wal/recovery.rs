//! Reads the log after a restart, and finds out what the disk has lost.
//!
//! A batch is written only after all earlier ones are durable. So a valid batch proves that all
//! batches before it were acknowledged, and so do the records of the log's length.
//!
//! | what is invalid | what is lost | what the group gets |
//! |---|---|---|
//! | one acknowledged batch | its commands, because the next batch has its outline | damaged entries |
//! | several, before the last segment | entries, because each segment begins with a summary | a [`Loss`] up to its last entry |
//! | several in the last segment, or the end of the log | anything | a [`Loss`] up to the bound for terms |
//! | the last batch, without such a proof | nothing, if a power failure has interrupted it | a [doubtful](LossKind::Doubtful) [`Loss`] |
//! | the same, but only whole sectors are missing | nothing, unless the disk has lost synced sectors | a [torn](LossKind::Torn) [`Loss`] |
//!
//! Sectors of an interrupted batch may have reached the disk in any order. Its bytes need not be
//! erased: the next batch has the same number and place and overwrites its start, and no part of
//! the rest can look like a batch.
//!
//! Source: Alagappan et al.: "Protocol-Aware Recovery for Consensus-Based Storage" (2018), §3.3;
//! ADR 52, ADR 72.

use super::error::WalError;
use super::extent::Extent;
use super::format::{self, BATCH_HEADER_BYTES, BLOCK_BYTES, BatchClaim, BatchId, Record, Records};
use super::replay::{Logs, RecoveredGroup, UNKNOWN_GROUPS};
use super::scan::{SegmentReader, Window};
use super::usage::Usage;
use super::{WalOptions, coverage_points, sectors, segment};
use crate::disk::Disk;
use quorate_consensus::raft::{CompactedTerms, Loss, LossKind};
use quorate_types::{Bytes, GroupId, Term, bug};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The content of the log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Recovered {
    /// By group, for all groups that were written and not forgotten. See also [`UNKNOWN_GROUPS`].
    pub groups: BTreeMap<GroupId, RecoveredGroup>,
    /// By group, the terms up to its snapshot, as far as the segments show them.
    pub compacted_terms: BTreeMap<GroupId, CompactedTerms>,
    /// The last batch, if it was dropped because a power failure has interrupted it.
    pub torn: Option<Damage>,
    /// The last batch, if it was dropped because it is damaged. Nothing shows whether it was
    /// acknowledged.
    pub doubtful: Option<Damage>,
    /// The first damage to acknowledged data. The log was written again, and its old files were set
    /// aside.
    pub damage: Option<Damage>,
}

/// A place where the log is not what was written.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{reason} ({file} at byte {offset})")]
pub struct Damage {
    pub file: PathBuf,
    pub offset: u64,
    pub reason: &'static str,
}

/// Everything that opening needs.
pub(super) struct Replayed {
    pub(super) recovered: Recovered,
    pub(super) usage: Usage,
    /// `None` only after damage.
    pub(super) last_batch: Option<LastBatch>,
}

/// The last valid batch, as in the file.
pub(super) struct LastBatch {
    sequence: u64,
    pub(super) offset: u64,
    pub(super) bytes: Bytes,
    pub(super) next: BatchId,
}

impl LastBatch {
    pub(super) fn end(&self) -> u64 {
        self.offset + format::padded(self.bytes.len())
    }

    pub(super) fn outline(&self) -> &[u8] {
        let [own, _] = format::outlines(&self.bytes);
        self.bytes.get(own).unwrap_or_default()
    }
}

/// What is at the place of the batch after the last valid one.
enum Tail {
    Nothing,
    /// A batch, of which only this outline is valid.
    Outlined(Records),
    /// A batch, or a block that cannot be read.
    Unknown,
}

struct Replay<'a> {
    dir: &'a Path,
    logs: Logs,
    last: Option<LastBatch>,
    tail: Tail,
    /// Whether the batch in `tail` only lacks whole sectors.
    is_torn: bool,
    /// Whether the last valid batch is a mark that may stand in the place of a lost write. The
    /// header of the next batch can rule that out, even if the rest of it is damaged.
    may_hide_batch: bool,
    damage: Option<Damage>,
}

/// Reads the segments, which are numbered in ascending order. The log has reached `noted` before.
pub(super) fn replay(
    disk: &dyn Disk,
    dir: &Path,
    options: &WalOptions,
    sequences: &[u64],
    noted: Extent,
) -> Result<Replayed, WalError> {
    // Check all headers first: the scan of a segment needs the first batch of the next one.
    let mut segments = Vec::new();
    for sequence in sequences {
        let reader = SegmentReader::open(disk, dir, *sequence)?;
        let header = reader.header()?;
        if let Some(other) = header
            .as_ref()
            .filter(|header| (header.cluster, header.node) != (options.cluster, options.node))
        {
            return Err(WalError::Foreign {
                file: reader.path,
                cluster: other.cluster,
                node: other.node,
            });
        }
        segments.push((reader, header.map(|header| header.first_batch)));
    }

    let logs = Logs::starting_at(sequences.first().copied().unwrap_or_default());
    let mut replay = Replay {
        dir,
        logs,
        last: None,
        tail: Tail::Nothing,
        is_torn: false,
        may_hide_batch: false,
        damage: None,
    };
    for (at, (reader, first_batch)) in segments.iter().enumerate() {
        if at > 0 && sequences[at - 1] + 1 == reader.sequence {
            replay.logs.usage.on_new_segment(reader.sequence);
        } else if at > 0 {
            replay.note(reader.sequence, 0, "the previous segment is missing");
            replay.logs.usage = Usage::starting_at(reader.sequence);
        }
        replay.scan(reader, segments.get(at + 1).and_then(|(_, first_batch)| *first_batch))?;
        if first_batch.is_none() {
            replay.note(reader.sequence, 0, "the header of a segment is damaged");
        }
    }

    let (sequence, len_bytes) =
        segments.last().map_or((0, 0), |(newest, _)| (newest.sequence, newest.len_bytes));
    replay.check_end(noted, Extent { sequence, len_bytes, ..noted });
    replay.finish(noted.term_max)
}

impl Replay<'_> {
    fn place(&self, sequence: u64, offset: u64, reason: &'static str) -> Damage {
        Damage { file: segment::path(self.dir, sequence), offset, reason }
    }

    fn note(&mut self, sequence: u64, offset: u64, reason: &'static str) {
        let damage = self.place(sequence, offset, reason);
        self.damage.get_or_insert(damage);
    }

    /// The segment and offset after the last valid batch.
    fn end(&self) -> (u64, u64) {
        self.last
            .as_ref()
            .map_or((self.logs.usage.oldest(), BLOCK_BYTES), |last| (last.sequence, last.end()))
    }

    /// Applies the valid batches of a segment. The next segment begins with the batch `end_before`.
    fn scan(&mut self, reader: &SegmentReader, end_before: Option<u64>) -> Result<(), WalError> {
        let mut window = reader.window();
        let mut offset = BLOCK_BYTES;
        self.tail = Tail::Nothing;
        while offset < reader.len_bytes {
            // A mark can have the number of the next segment's first batch.
            let is_here = |(claim, _): &(BatchClaim, Bytes)| {
                end_before.is_none_or(|end| claim.id.number < end)
            };
            if let Some((claim, bytes)) = reader.batch_at(&mut window, offset)?.filter(is_here) {
                let batch = LastBatch {
                    sequence: reader.sequence,
                    offset,
                    bytes,
                    next: claim.id.next(claim.checksum),
                };
                offset = batch.end();
                self.apply(claim.id, batch);
                continue;
            }

            if let Some(last) =
                self.last.as_ref().filter(|_| self.end() == (reader.sequence, offset))
            {
                self.may_hide_batch &=
                    !format::continues(window.bytes(offset, BATCH_HEADER_BYTES)?, last.next);
                self.tail = match tail(&mut window, reader.sequence, offset, last.next)? {
                    Tail::Outlined(_) if self.may_hide_batch => Tail::Unknown,
                    tail => tail,
                };
                self.is_torn = !self.may_hide_batch && is_torn(&mut window, offset, last.next)?;
            }
            offset += BLOCK_BYTES;
        }
        Ok(())
    }

    fn apply(&mut self, id: BatchId, batch: LastBatch) {
        let is_next = self
            .last
            .as_ref()
            .map_or(self.end() == (batch.sequence, batch.offset), |last| last.next == id);
        if !is_next {
            self.bridge(id, &batch);
        }

        match format::records(&batch.bytes) {
            Ok(records) => {
                if matches!(records.first(), Some((_, Record::Summary { is_first: true }, _))) {
                    // An earlier start has repaired it.
                    self.damage = None;
                }
                self.logs.apply(batch.sequence, records);
            }
            Err(_) => {
                self.note(batch.sequence, batch.offset, "the records of a batch are inconsistent");
                self.logs.on_missing_batches();
            }
        }

        self.logs.usage.on_batch(batch.end());
        self.may_hide_batch = batch.outline().is_empty();
        self.last = Some(batch);
        self.tail = Tail::Nothing;
    }

    /// Applies what is known of the batches that are missing before this one.
    fn bridge(&mut self, id: BatchId, batch: &LastBatch) {
        let (sequence, offset) = self.end();
        self.note(sequence, offset, "an acknowledged batch is damaged");
        // If the disk has lost a write, the mark in its place is still valid.
        let is_only_one = |last: &LastBatch| {
            id.number == last.next.number + 1 && !self.may_hide_batch
                || id.number == last.next.number && last.outline().is_empty()
        };

        let [_, previous] = format::outlines(&batch.bytes);
        let outline = batch
            .bytes
            .get(previous)
            .map(|outline| format::records_from(&batch.bytes.slice_ref(outline), 0));
        let outline = outline.and_then(Result::ok);
        if outline.is_none() || !self.last.as_ref().is_some_and(is_only_one) {
            self.logs.on_missing_batches();
        }
        // A batch that was applied must not be applied again, without its commands.
        if self.last.as_ref().is_none_or(|last| id.number >= last.next.number) {
            coverage_points::OUTLINE_USED.reach();
            self.logs.apply(batch.sequence, outline.unwrap_or_default());
        }
    }

    /// Compares the end of the log, whose newest file is that of `found`, with its records.
    fn check_end(&mut self, noted: Extent, found: Extent) {
        let (sequence, offset) = self.end();
        let next_batch = self.last.as_ref().map_or(0, |last| last.next.number);
        // A file gets the name of a segment only after its first batch is durable.
        let lacks_first = self.last.is_none() || sequence < found.sequence;
        let missing = noted.missing_in(Extent { next_batch, ..found });
        let Some(reason) =
            missing.or(lacks_first.then_some("the first batch of a segment is damaged"))
        else {
            return;
        };

        self.note(sequence, offset, reason);
        let is_only_one =
            noted.missing_in(Extent { next_batch: next_batch + 1, ..found }).is_none();
        match std::mem::replace(&mut self.tail, Tail::Nothing) {
            Tail::Outlined(outline) if is_only_one => self.logs.apply(sequence, outline),
            _ => self.logs.on_missing_batches(),
        }
    }

    fn finish(mut self, term_max: Term) -> Result<Replayed, WalError> {
        let (sequence, offset) = self.end();
        if self.logs.have_lost_data() {
            coverage_points::ENTRIES_LOST.reach();
            self.note(self.logs.usage.oldest(), 0, "earlier segments are missing");
        }

        let place = self.place(sequence, offset, "the last batch is incomplete or damaged");
        // Without a bound for terms, no `Loss` can describe what is missing.
        if term_max == Term(0) && (self.logs.lacks_batches || matches!(self.tail, Tail::Unknown)) {
            let Damage { file, offset, reason } = self.damage.unwrap_or(place);
            return Err(WalError::Corrupt { file, offset, reason });
        }

        let terms = self
            .logs
            .groups
            .iter_mut()
            .map(|(id, log)| (*id, std::mem::take(&mut log.compacted_terms)));
        let compacted_terms = terms.collect();
        let mut groups = self.logs.finish(term_max);

        // A disk that has damaged other batches may have lost sectors of this one, too.
        let mut is_torn = self.is_torn && self.damage.is_none();
        bug!(DAMAGED_BATCH_TAKEN_FOR_TORN, is_torn = true);
        let kind = if is_torn { LossKind::Torn } else { LossKind::Doubtful };
        let dropped = drop_tail(&mut groups, self.tail, kind, term_max).then_some(place);
        let (torn, doubtful) = if is_torn { (dropped, None) } else { (None, dropped) };

        let recovered = Recovered { groups, compacted_terms, torn, doubtful, damage: self.damage };
        Ok(Replayed { recovered, usage: self.logs.usage, last_batch: self.last })
    }
}

/// What is left of the batch `id` at `offset`, where no valid one is.
fn tail(
    window: &mut Window<'_>,
    sequence: u64,
    offset: u64,
    id: BatchId,
) -> Result<Tail, WalError> {
    let header = window.bytes(offset, BATCH_HEADER_BYTES)?;
    if !format::resembles(header, id) {
        return Ok(if window.unreadable.contains(&offset) { Tail::Unknown } else { Tail::Nothing });
    }
    let [own, _] = format::outlines(header);
    let outline = format::own_outline(&window.content(offset, own.end)?, sequence, offset);
    Ok(outline
        .and_then(|outline| format::records_from(&outline, 0).ok())
        .map_or(Tail::Unknown, Tail::Outlined))
}

/// Whether the invalid batch `id` at `offset` only lacks whole sectors, or the end of the file.
fn is_torn(window: &mut Window<'_>, offset: u64, id: BatchId) -> Result<bool, WalError> {
    let claim = format::claim(window.bytes(offset, BATCH_HEADER_BYTES)?);
    let Some(claim) = claim.filter(|claim| claim.id == id) else { return Ok(false) };

    let len_bytes = sectors::stored_len(claim.len_bytes);
    let are_undamaged = sectors::are_undamaged(window.bytes(offset, len_bytes)?, offset);
    // A block that cannot be read looks empty.
    let are_readable = window.unreadable.range(offset..offset + len_bytes as u64).next().is_none();
    Ok(are_undamaged && are_readable)
}

/// Records in `groups` what the batch at the end may have promised. Returns whether there is one.
fn drop_tail(
    groups: &mut BTreeMap<GroupId, RecoveredGroup>,
    tail: Tail,
    kind: LossKind,
    term_max: Term,
) -> bool {
    bug!(DOUBTFUL_BATCH_DROPPED, return false);
    let outline = match tail {
        Tail::Outlined(outline) if !outline.is_empty() => outline,
        Tail::Nothing | Tail::Outlined(_) => return false,
        Tail::Unknown => {
            groups.entry(UNKNOWN_GROUPS).or_default();
            for group in groups.values_mut() {
                group.lose(Loss::of_terms(term_max, kind));
            }
            return true;
        }
    };

    coverage_points::TAIL_TRUNCATED.reach();
    let mut losses: BTreeMap<GroupId, Loss> = BTreeMap::new();
    for (id, record, _) in outline {
        let loss = match record {
            // To keep a vote does no harm, even if it was never sent.
            Record::HardState(hard_state) => {
                let known = &mut groups.entry(id).or_default().hard_state;
                if hard_state.term >= known.term {
                    *known = hard_state;
                }
                continue;
            }
            Record::Reset(meta) => Loss { upto: (meta.term, meta.index), kind },
            Record::Entries(entries) => {
                let last = &entries[entries.len() - 1];
                Loss { upto: (last.term, last.index), kind }
            }
            Record::Loss(loss) => loss,
            _ => continue,
        };
        losses.entry(id).and_modify(|known| *known = known.and(loss)).or_insert(loss);
    }

    for (id, loss) in losses {
        let group = groups.entry(id).or_default();
        if loss != Loss::default() {
            group.lose(loss);
        }
    }
    true
}
