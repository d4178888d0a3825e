//! The runs of one table, and their merges.

use super::cursor::Merged;
use super::run::{Run, Sampled, record_len_bytes};
use super::{MergeGoal, Record, SortedFile, WriteFile};
use crate::{Bounds, Direction, Rows, TableError};
use quorate_types::codec::{DecodeError, Reader, Write};
use quorate_types::{Bytes, bug};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// All runs are merged when this share of a table is garbage. So its files are at most 1.43 times
/// its live rows.
const GARBAGE_MAX_PERCENT: u64 = 30;
/// They are also merged when reads have spent as much time on tombstones as the merge takes.
/// Passing one costs as much as merging this many bytes. Source: the seek compaction of LevelDB.
const SKIP_COST_BYTES: u64 = 128;
/// Runs of similar size are merged when there are this many.
const SIMILAR_RUNS: usize = 4;
/// With more runs than this, reads are slow, and merges have priority.
const RUNS_MAX: usize = 16;
/// A step reads at most this many times the size of a file. A flush waits for it.
const STEP_INPUT_FILES: u64 = 4;
/// The work of a step for a file that it keeps as it is, as a fraction (1/n) of a file.
const KEPT_FILE_SHARE: u64 = 64;

/// The runs of a table.
#[derive(Clone, Debug)]
pub(super) struct Stack<F> {
    /// Oldest first. A tier is one run, or a merge in progress: its inputs, oldest first, and then
    /// its output.
    ///
    /// **Invariant:** all keys of an output are before the valid keys of its inputs.
    tiers: Vec<Vec<Run<F>>>,
    /// How many tombstones the readers of all its clones have passed since the last merge of all
    /// runs.
    skipped: Arc<AtomicU64>,
}

impl<F> Default for Stack<F> {
    fn default() -> Self {
        Stack { skipped: Arc::default(), tiers: Vec::new() }
    }
}

/// The newest record of `key` in these tiers.
fn find<F: SortedFile>(
    tiers: &[Vec<Run<F>>],
    key: &[u8],
) -> Result<Option<Option<Bytes>>, TableError> {
    tiers.iter().flatten().rev().find_map(|run| run.get(key).transpose()).transpose()
}

impl<F: SortedFile> Stack<F> {
    fn sampled(&self) -> impl Iterator<Item = &Sampled<F>> {
        self.tiers.iter().flatten().flat_map(|run| run.files.iter())
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &F> {
        self.sampled().map(|sampled| &sampled.file)
    }

    /// The size of the garbage, and that of all files.
    pub(super) fn sizes(&self) -> (u64, u64) {
        (self.sampled().map(Sampled::garbage_len_bytes).sum(), self.files().map(F::len_bytes).sum())
    }

    /// The tiers that are being merged, oldest first.
    pub(super) fn merges(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.tiers.len()).filter(|tier| self.tiers[*tier].len() > 1)
    }

    pub(super) fn run_count(&self) -> usize {
        self.tiers.iter().map(Vec::len).sum()
    }

    pub(super) fn keeps_merged_file(&self) -> bool {
        self.tiers.iter().flatten().any(Run::keeps_merged_file)
    }

    pub(super) fn is_behind(&self, file_len_bytes: u64) -> bool {
        let (garbage, total) = self.sizes();
        self.run_count() > RUNS_MAX || garbage > total / 2 + 2 * file_len_bytes
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        Ok(find(&self.tiers, key)?.flatten())
    }

    pub(super) fn range(&self, keys: Bounds<'_>, direction: Direction) -> Rows<'static> {
        let records = Merged::new(self.tiers.iter().flatten().rev(), keys, direction);
        let skipped = self.skipped.clone();
        let records = records.inspect(move |record| {
            if matches!(record, Ok((_, None))) {
                skipped.fetch_add(1, Ordering::Relaxed);
            }
        });
        Box::new(
            records.filter_map(|record| record.map(|(key, value)| Some((key, value?))).transpose()),
        )
    }

    pub(super) fn flush(
        &mut self,
        records: &[Record],
        file_len_bytes: u64,
        write: WriteFile<'_, F>,
    ) -> Result<(), TableError> {
        let total: u64 = records.iter().map(record_len_bytes).sum();
        // Equal parts, so that the last file is not tiny.
        let part_len_bytes = total / total.div_ceil(file_len_bytes).max(1);
        let mut files = Vec::new();
        let mut first = 0;
        let mut len_bytes = 0;
        for (at, record) in records.iter().enumerate() {
            len_bytes += record_len_bytes(record);
            if len_bytes > part_len_bytes || at + 1 == records.len() {
                files.push(Sampled::new(write(&records[first..=at])?, &records[first..=at]));
                first = at + 1;
                len_bytes = 0;
            }
        }
        let Some(((lowest, _), (highest, _))) = records.first().zip(records.last()) else {
            return Ok(());
        };
        let has_newer =
            |key: &[u8]| Ok(records.binary_search_by(|(other, _)| other[..].cmp(key)).is_ok());
        for run in self.tiers.iter_mut().flatten() {
            let overlaps =
                |at: &&mut Sampled<F>| at.file.keys().0 <= highest && lowest <= at.file.keys().1;
            for sampled in Arc::make_mut(&mut run.files).iter_mut().filter(overlaps) {
                bug!(GARBAGE_IGNORED, continue);
                sampled.mark_garbage(has_newer)?;
            }
        }
        self.tiers.push(vec![Run::new(files)]);
        Ok(())
    }

    pub(super) fn plan(&mut self, goal: MergeGoal, file_len_bytes: u64) {
        let (garbage, total) = self.sizes();
        let is_reclaiming = self.merges().next() == Some(0);
        let has_tombstones = || self.files().any(F::has_tombstones);
        let merges_all = match goal {
            MergeGoal::Defragment => self.tiers.len() > 1 || has_tombstones(),
            _ if is_reclaiming => false,
            MergeGoal::LowDisk => garbage > 0 || has_tombstones(),
            MergeGoal::Bounded => {
                let slows_reads = self.skipped.load(Ordering::Relaxed) * SKIP_COST_BYTES
                    > total.max(file_len_bytes);
                slows_reads
                    || garbage > file_len_bytes / 2 && 100 * garbage >= GARBAGE_MAX_PERCENT * total
            }
        };
        if merges_all || is_reclaiming {
            self.skipped = Arc::default();
        }
        let tiers =
            if merges_all { Some(0..self.tiers.len()) } else { self.similar_runs(file_len_bytes) };
        if let Some(tiers) = tiers {
            let at = tiers.start;
            let mut merge: Vec<Run<F>> = self.tiers.drain(tiers).flatten().collect();
            merge.push(Run::new(Vec::new()));
            self.tiers.insert(at, merge);
        }
    }

    /// Consecutive runs of which none is larger than the newer ones together, if there are enough
    /// of them.
    fn similar_runs(&self, file_len_bytes: u64) -> Option<std::ops::Range<usize>> {
        let len_bytes = |tier: usize| match &self.tiers[tier][..] {
            [run] => Some(run.len_bytes().max(file_len_bytes / 16)),
            _ => None,
        };
        (0..self.tiers.len()).rev().find_map(|newest| {
            let mut oldest = newest;
            let mut sum = len_bytes(newest)?;
            // Consecutive flushes differ a little in size.
            let fits = |len_bytes: u64, sum: u64| len_bytes <= sum + sum / 4;
            while let Some(older) =
                oldest.checked_sub(1).and_then(len_bytes).filter(|len| fits(*len, sum))
            {
                oldest -= 1;
                sum += older;
            }
            (newest - oldest + 1 >= SIMILAR_RUNS).then_some(oldest..newest + 1)
        })
    }

    /// Executes one step of the merge in `tier`. It writes about `output_len_bytes` at most.
    pub(super) fn merge(
        &mut self,
        tier: usize,
        file_len_bytes: u64,
        output_len_bytes: u64,
        write: WriteFile<'_, F>,
    ) -> Result<(), TableError> {
        let (_, inputs) = self.tiers[tier].split_last().expect("a merge has an output");
        // Only the oldest tier has nothing below it that a tombstone could hide.
        let mut drops_tombstones = tier == 0;
        bug!(TOMBSTONES_DROPPED_EARLY, drops_tombstones = true);
        let Step { mut files, records, next } = Step::read(
            Merged::scan(inputs.iter().rev()),
            drops_tombstones,
            file_len_bytes,
            output_len_bytes,
        )?;
        if !records.is_empty() {
            let mut written = Sampled::new(write(&records)?, &records);
            written.mark_garbage(|key| Ok(find(&self.tiers[tier + 1..], key)?.is_some()))?;
            files.push(written);
        }
        let runs = &mut self.tiers[tier];
        let mut output = runs.pop().expect("a merge has an output");
        Arc::make_mut(&mut output.files).extend(files);
        match next {
            Some(next) => runs.iter_mut().for_each(|input| input.remove_before(&next)),
            None => runs.clear(),
        }
        runs.retain(|input| !input.files.is_empty());
        if runs.is_empty() && output.files.is_empty() {
            self.tiers.remove(tier);
        } else {
            runs.push(output);
        }
        Ok(())
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.put_varint(self.tiers.len() as u64);
        for tier in &self.tiers {
            out.put_varint(tier.len() as u64);
            tier.iter().for_each(|run| run.encode(out));
        }
    }

    pub(super) fn decode(
        input: &mut Reader,
        file: &mut dyn FnMut(u64) -> Option<F>,
    ) -> Result<Self, DecodeError> {
        Ok(Stack {
            skipped: Arc::default(),
            tiers: input.list(|input| input.list(|input| Run::decode(input, file)))?,
        })
    }
}

/// The output of one step of a merge.
struct Step<F> {
    /// Input files that become part of the output as they are.
    files: Vec<Sampled<F>>,
    /// The records after them, for a new file.
    records: Vec<Record>,
    /// The first key of the next step; `None` after the last one.
    next: Option<Bytes>,
}

impl<F: SortedFile> Step<F> {
    fn read(
        mut inputs: Merged<F>,
        drops_tombstones: bool,
        file_len_bytes: u64,
        output_len_bytes: u64,
    ) -> Result<Self, TableError> {
        let mut files = Vec::new();
        let mut records = Vec::new();
        let mut written = 0;
        let mut read = 0;
        // Smaller files are joined with their neighbors.
        let small_len_bytes = file_len_bytes / 8;

        while let Some(at) = inputs.peek()? {
            let is_kept = |Sampled { file, .. }: &&Sampled<F>| {
                file.len_bytes() >= small_len_bytes && !(drops_tombstones && file.has_tombstones())
            };
            let kept = inputs.separate_file(at).filter(is_kept);

            let is_full = written > output_len_bytes
                || read + inputs.hidden_len_bytes() > STEP_INPUT_FILES * file_len_bytes;
            if is_full || (kept.is_some() && written > small_len_bytes) {
                return Ok(Step {
                    files,
                    records,
                    next: Some(Bytes::copy_from_slice(inputs.key(at))),
                });
            }

            // A file that overlaps no other one is kept, and need not be written again.
            if let Some(kept) = kept.filter(|_| records.is_empty()) {
                files.push(kept.clone());
                inputs.skip_file(at);
                read += file_len_bytes / KEPT_FILE_SHARE;
                continue;
            }

            let record = inputs.take_record(at);
            read += record_len_bytes(&record);
            if record.1.is_some() || !drops_tombstones {
                written += record_len_bytes(&record);
                records.push(record);
            }
        }
        Ok(Step { files, records, next: None })
    }
}
