//! Reads several runs as one sequence of records.

use super::run::{Run, Sampled};
use super::{Record, Records, SortedFile};
use crate::{Bounds, Direction, TableError, is_empty};
use quorate_types::Bytes;
use std::ops::{Bound, Range};
use std::sync::Arc;

/// A position in one run.
struct Cursor<F> {
    files: Arc<Vec<Sampled<F>>>,
    /// The files in the range that are not opened yet.
    rest: Range<usize>,
    keys: (Bound<Bytes>, Bound<Bytes>),
    /// The open file, and its records after `head`.
    open: Option<(usize, Records)>,
    /// The next record. `None` before the first read, after it was taken, and at the end.
    head: Option<Record>,
}

fn borrowed(bound: &Bound<Bytes>) -> Bound<&[u8]> {
    bound.as_ref().map(|key| &key[..])
}

impl<F: SortedFile> Cursor<F> {
    /// `None` if no file of the run can have one of these keys.
    fn new(run: &Run<F>, (mut from, to): Bounds<'_>) -> Option<Self> {
        if !run.from.is_empty() && !is_empty((from, Bound::Included(&run.from))) {
            from = Bound::Included(&run.from);
        }
        let first =
            run.files.partition_point(|at| is_empty((from, Bound::Included(at.file.keys().1))));
        let end =
            run.files.partition_point(|at| !is_empty((Bound::Included(at.file.keys().0), to)));
        (first < end && !is_empty((from, to))).then(|| Cursor {
            files: run.files.clone(),
            rest: first..end,
            keys: (from.map(Bytes::copy_from_slice), to.map(Bytes::copy_from_slice)),
            open: None,
            head: None,
        })
    }

    /// Reads the next record into `head`, unless there is one already.
    fn fill(&mut self, direction: Direction, is_merge: bool) -> Result<(), TableError> {
        while self.head.is_none() {
            if let Some(record) = self.open.as_mut().and_then(|(_, records)| records.next()) {
                self.head = Some(record?);
                break;
            }
            let next = if direction == Direction::Forward {
                self.rest.next()
            } else {
                self.rest.next_back()
            };
            let Some(at) = next else {
                self.open = None;
                break;
            };
            let file = &self.files[at].file;
            let keys = (borrowed(&self.keys.0), borrowed(&self.keys.1));
            self.open =
                Some((at, if is_merge { file.scan(keys.0) } else { file.range(keys, direction) }));
        }
        Ok(())
    }

    fn key(&self) -> Option<&Bytes> {
        self.head.as_ref().map(|(key, _)| key)
    }
}

/// The newest record of each key in some runs, tombstones included.
pub(super) struct Merged<F> {
    /// Newest first.
    cursors: Vec<Cursor<F>>,
    direction: Direction,
    is_merge: bool,
    /// The size of the records that newer ones have hidden so far.
    hidden_len_bytes: u64,
}

impl<F: SortedFile> Merged<F> {
    /// `runs` are ordered newest first.
    pub(super) fn new<'a>(
        runs: impl Iterator<Item = &'a Run<F>>,
        keys: Bounds<'_>,
        direction: Direction,
    ) -> Self {
        let cursors = runs.filter_map(|run| Cursor::new(run, keys)).collect();
        Merged { cursors, direction, is_merge: false, hidden_len_bytes: 0 }
    }

    /// Reads all records of `runs`, which are ordered newest first, for a merge.
    pub(super) fn scan<'a>(runs: impl Iterator<Item = &'a Run<F>>) -> Self {
        Merged {
            is_merge: true,
            ..Merged::new(runs, (Bound::Unbounded, Bound::Unbounded), Direction::Forward)
        }
    }

    pub(super) fn hidden_len_bytes(&self) -> u64 {
        self.hidden_len_bytes
    }

    /// The cursor with the newest record of the next key.
    pub(super) fn peek(&mut self) -> Result<Option<usize>, TableError> {
        for cursor in &mut self.cursors {
            cursor.fill(self.direction, self.is_merge)?;
        }
        let heads =
            self.cursors.iter().enumerate().filter_map(|(at, cursor)| Some((at, cursor.key()?)));
        let is_forward = self.direction == Direction::Forward;
        let next = heads.min_by(
            |(_, left), (_, right)| if is_forward { left.cmp(right) } else { right.cmp(left) },
        );
        Ok(next.map(|(at, _)| at))
    }

    /// The key of the cursor that [`Merged::peek`] has returned.
    pub(super) fn key(&self, at: usize) -> &Bytes {
        self.cursors[at].key().expect("the cursor was filled")
    }

    /// Takes the record of the cursor that [`Merged::peek`] has returned, and skips older ones with
    /// its key.
    pub(super) fn take_record(&mut self, at: usize) -> Record {
        let record = self.cursors[at].head.take().expect("the cursor was filled");
        for older in &mut self.cursors[at + 1..] {
            let hidden = older.head.take_if(|(key, _)| *key == record.0);
            self.hidden_len_bytes += hidden.as_ref().map_or(0, super::run::record_len_bytes);
        }
        record
    }

    /// The file that begins at this cursor, if no other run has a key in its range.
    pub(super) fn separate_file(&self, at: usize) -> Option<&Sampled<F>> {
        let cursor = &self.cursors[at];
        let sampled = &cursor.files[cursor.open.as_ref()?.0];
        let (first, last) = sampled.file.keys();
        let is_after = |(other, cursor): (usize, &Cursor<F>)| {
            other == at || cursor.key().is_none_or(|key| &key[..] > last)
        };
        (cursor.key()? == first && self.cursors.iter().enumerate().all(is_after)).then_some(sampled)
    }

    /// Skips the rest of this cursor's file.
    pub(super) fn skip_file(&mut self, at: usize) {
        (self.cursors[at].open, self.cursors[at].head) = (None, None);
    }
}

impl<F: SortedFile> Iterator for Merged<F> {
    type Item = Result<Record, TableError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.peek().map(|at| at.map(|at| self.take_record(at))).transpose()
    }
}
