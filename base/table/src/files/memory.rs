//! Files in memory, so that the simulator runs the same flushes and merges as a node.

use super::run::record_len_bytes;
use super::stack::Stack;
use super::{FileSet, MergeGoal, Record, Records, SortedFile};
use crate::{Batch, Bounds, Direction, TableError, TableId, is_empty};
use quorate_types::Bytes;
use quorate_types::codec::Reader;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

/// A few rows fill a file, so that short runs have merges of many steps.
const FILE_LEN_BYTES: u64 = 256;
/// Far more than merges need, if they end.
const STEPS_PER_FILE_MAX: usize = 1_000;
const INFALLIBLE: &str = "memory does not fail";

#[derive(Clone, Debug)]
struct MemoryFile {
    number: u64,
    len_bytes: u64,
    records: Arc<[Record]>,
}

impl SortedFile for MemoryFile {
    fn number(&self) -> u64 {
        self.number
    }

    fn keys(&self) -> (&[u8], &[u8]) {
        (&self.records[0].0, &self.records[self.records.len() - 1].0)
    }

    fn len_bytes(&self) -> u64 {
        self.len_bytes
    }

    fn has_tombstones(&self) -> bool {
        self.records.iter().any(|(_, value)| value.is_none())
    }

    fn get(&self, key: &[u8]) -> Result<Option<Option<Bytes>>, TableError> {
        let at = self.records.binary_search_by(|(other, _)| other[..].cmp(key));
        Ok(at.ok().map(|at| self.records[at].1.clone()))
    }

    fn range(&self, (from, to): Bounds<'_>, direction: Direction) -> Records {
        let first = self.records.partition_point(|(key, _)| is_empty((from, Bound::Included(key))));
        let end = self.records.partition_point(|(key, _)| !is_empty((Bound::Included(key), to)));
        let records = self.records.clone();
        let records = (first..end).map(move |at| Ok(records[at].clone()));
        if direction == Direction::Forward { Box::new(records) } else { Box::new(records.rev()) }
    }

    fn scan(&self, from: Bound<&[u8]>) -> Records {
        self.range((from, Bound::Unbounded), Direction::Forward)
    }
}

/// The durable state of one set of tables.
#[derive(Clone, Debug)]
pub(crate) struct MemoryFiles {
    set: FileSet<MemoryFile>,
    /// The number of files that were written.
    written: u64,
}

impl Default for MemoryFiles {
    fn default() -> Self {
        MemoryFiles { set: FileSet::new(FILE_LEN_BYTES), written: 0 }
    }
}

fn write(written: &mut u64, records: &[Record]) -> Result<MemoryFile, TableError> {
    *written += 1;
    let len_bytes = records.iter().map(record_len_bytes).sum();
    Ok(MemoryFile { number: *written, len_bytes, records: records.into() })
}

impl MemoryFiles {
    /// Flushes these commits together. Then executes a few merge steps, so that crashes find merges
    /// in progress.
    pub(crate) fn flush(&mut self, commits: impl Iterator<Item = Batch>) {
        let mut tables: BTreeMap<TableId, BTreeMap<Bytes, Option<Bytes>>> = BTreeMap::new();
        for change in commits.flatten() {
            tables.entry(change.table).or_default().insert(change.key, change.value);
        }
        let mut steps = 0;
        for (table, records) in tables {
            let records: Vec<Record> = records.into_iter().collect();
            let before = self.written;
            self.set
                .flush(table, &records, &mut |records| write(&mut self.written, records))
                .expect(INFALLIBLE);
            steps += self.written - before;
        }
        for _ in 0..steps {
            self.merge(MergeGoal::Bounded, u64::MAX);
        }
    }

    /// Executes one merge step, and returns whether there was one.
    fn merge(&mut self, goal: MergeGoal, free_len_bytes: u64) -> bool {
        let write = &mut |records: &[Record]| write(&mut self.written, records);
        self.set.plan(goal) && self.set.merge(free_len_bytes, write).expect(INFALLIBLE)
    }

    pub(crate) fn len_bytes(&self) -> u64 {
        self.set.len_bytes()
    }

    /// Executes the merges that a node would, if these files may grow to `capacity_bytes`.
    pub(crate) fn reclaim(&mut self, capacity_bytes: u64, reserve_len_bytes: u64) {
        let free_len_bytes = capacity_bytes.saturating_sub(self.len_bytes());
        let goal = self.set.merge_goal(free_len_bytes, reserve_len_bytes);
        self.merge_all(goal, capacity_bytes).expect("merges end, and release their inputs");
    }

    /// Merges on a disk of this size, until nothing is left to merge or the disk is full.
    fn merge_all(&mut self, goal: MergeGoal, capacity: u64) -> Result<(), String> {
        for _ in 0..STEPS_PER_FILE_MAX * (self.set.files().count() + 1) {
            if !self.merge(goal, capacity.saturating_sub(self.set.len_bytes())) {
                return Ok(());
            }
            if self.set.tables.values().any(Stack::keeps_merged_file) {
                return Err("a merge keeps a file whose rows it has already written".to_owned());
            }
        }
        Err("the merges never end".to_owned())
    }

    /// Reads the list of files and all rows again, as after a restart.
    pub(crate) fn recover(&mut self) -> Batch {
        let files: BTreeMap<u64, MemoryFile> =
            self.set.files().map(|file| (file.number, file.clone())).collect();
        let mut list = Vec::new();
        self.set.encode(&mut list);
        let file = &mut |number| files.get(&number).cloned();
        self.set = FileSet::decode(&mut Reader::new(list.into()), FILE_LEN_BYTES, file)
            .expect("just encoded");
        let mut rows = Batch::new();
        for table in self.set.tables() {
            for row in
                self.set.range(table, (Bound::Unbounded, Bound::Unbounded), Direction::Forward)
            {
                let (key, value) = row.expect(INFALLIBLE);
                rows.put(table, key, value);
            }
        }
        rows
    }

    /// Checks that the merges finish and free the space, both with and without free space on the
    /// disk. Changes nothing.
    pub(crate) fn check_space(&self) -> Result<(), String> {
        let mut files = self.clone();
        let rows = files.recover();
        let live: u64 =
            rows.iter().map(|row| record_len_bytes(&(row.key.clone(), row.value.clone()))).sum();
        let largest = files.set.files().map(|file| file.len_bytes).max().unwrap_or(0);
        // A file ends with the row that fills it.
        let file_len_bytes = largest + FILE_LEN_BYTES;
        let tables = files.set.tables().count() as u64;

        let mut unlimited = files.clone();
        unlimited.merge_all(MergeGoal::Bounded, u64::MAX)?;
        let len_bytes = unlimited.set.len_bytes();
        let limit = 2 * live + tables * FILE_LEN_BYTES;
        if len_bytes > limit {
            return Err(format!(
                "after all merges, {live} bytes of rows still occupy {len_bytes} bytes"
            ));
        }

        let capacity = files.set.len_bytes() + (files.set.run_count() as u64 + 2) * file_len_bytes;
        files.merge_all(MergeGoal::LowDisk, capacity)?;
        if files.set.plan(MergeGoal::LowDisk) {
            return Err(format!(
                "the merges of {live} bytes of rows fill a disk of {capacity} bytes"
            ));
        }
        if files.recover() != rows {
            return Err("merges on a full disk change the rows".to_owned());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{MemoryFiles, MergeGoal};
    use crate::bugs;
    use crate::{Batch, Direction, MemoryTables, Read, TableId, Tables};
    use quorate_types::bug::missed;
    use quorate_types::{Bytes, Rng};
    use std::ops::Bound;

    const TABLE: TableId = TableId(1);

    fn key(number: u64) -> Bytes {
        Bytes::copy_from_slice(&number.to_be_bytes()[6..])
    }

    /// Appends, overwrites or deletes a range of keys. A few values are much larger than the
    /// others.
    fn commit(rng: &mut Rng, keys: u64) -> Batch {
        let mut batch = Batch::new();
        let first = rng.below(keys);
        let deletes = rng.chance(1, 3);
        let stride = rng.between(1, 4);
        for number in (0..rng.below(keys)).map(|offset| (first + offset * stride) % keys) {
            let len = if rng.chance(1, 100) { 300 } else { rng.below(20) as usize };
            match deletes {
                true => batch.delete(TABLE, key(number)),
                false => batch.put(TABLE, key(number), vec![rng.below(256) as u8; len].into()),
            }
        }
        batch
    }

    fn compare(files: &MemoryFiles, model: &MemoryTables, rng: &mut Rng, keys: u64) {
        let [one, other] = [key(rng.below(keys)), key(rng.below(keys))];
        assert_eq!(files.set.get(TABLE, &one).unwrap(), model.get(TABLE, &one).unwrap());
        let mut bound = |key| {
            [Bound::Unbounded, Bound::Included(key), Bound::Excluded(key)][rng.below(3) as usize]
        };
        let range = (bound(&one[..]), bound(&other[..]));
        for direction in [Direction::Forward, Direction::Backward] {
            let found = files.set.range(TABLE, range, direction).map(Result::unwrap);
            assert!(
                found.eq(model.range(TABLE, range, direction).map(Result::unwrap)),
                "{range:?}"
            );
        }
    }

    /// Flushes, merge steps with all goals, and restarts in a random order.
    fn simulate(seed: u64) {
        let mut rng = Rng::new(seed);
        let keys = [8, 100, 2_000][rng.below(3) as usize];
        let mut files = MemoryFiles::default();
        let mut model = MemoryTables::new();
        for _ in 0..40 {
            let batch = commit(&mut rng, keys);
            model.commit(batch.clone()).unwrap();
            files.flush(std::iter::once(batch));
            for _ in 0..rng.below(4) {
                let goals = [MergeGoal::LowDisk, MergeGoal::Defragment];
                files.merge(
                    goals.get(rng.below(30) as usize).copied().unwrap_or(MergeGoal::Bounded),
                    rng.below(2_000),
                );
                compare(&files, &model, &mut rng, keys);
            }
            if rng.chance(1, 8) {
                files.recover();
                assert_eq!(files.check_space(), Ok(()), "seed {seed}");
            }
        }
    }

    #[test]
    fn merges_keep_the_rows_and_free_the_space() {
        quorate_testkit::seeds(100).for_each(simulate);
    }

    #[test]
    fn injected_bugs_are_found() {
        let bugs =
            [bugs::TOMBSTONES_DROPPED_EARLY, bugs::GARBAGE_IGNORED, bugs::MERGE_KEEPS_INPUTS];
        assert_eq!(missed(&bugs, 100, simulate), []);
    }

    #[test]
    fn appended_rows_are_written_about_once_and_end_in_few_runs() {
        let mut files = MemoryFiles::default();
        for flush in 0..500 {
            let mut batch = Batch::new();
            (0..8).for_each(|row| batch.put(TABLE, key(8 * flush + row), vec![0; 20].into()));
            files.flush(std::iter::once(batch));
            while files.merge(MergeGoal::Bounded, u64::MAX) {}
            assert!(!files.set.is_behind(), "{} runs", files.set.run_count());
        }
        assert_eq!(files.written, 500);
    }

    #[test]
    fn tiny_flushes_are_joined() {
        let mut files = MemoryFiles::default();
        for flush in 0..1_000 {
            let mut batch = Batch::new();
            batch.put(TABLE, key(flush), Bytes::new());
            files.flush(std::iter::once(batch));
        }
        assert!(files.set.files().count() < 300, "{} files", files.set.files().count());
    }
}
