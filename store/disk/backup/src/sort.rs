//! Sorts more data than fits into memory.
//!
//! Pairs are collected up to a limit, then written to a scratch file as a sorted run. At the end,
//! the runs are merged. The file is unnamed, so it disappears with the process.

use quorate_redis_data::{Sort, SortPair, SortedPairs};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

/// The memory limit for collected pairs. The read buffers of the runs share as much.
const GATHERED_LEN_BYTES: usize = 4 << 20;
/// The limits for the read buffer of one run. The smallest ones suffice for 32 GiB.
const READ_AHEAD_MIN_BYTES: usize = 512;
const READ_AHEAD_MAX_BYTES: usize = 64 << 10;
const WRITE_BUFFER_LEN_BYTES: usize = 256 << 10;
/// The approximate memory of a pair besides its bytes.
const PAIR_OVERHEAD_BYTES: usize = 128;

/// Where temporary files go.
#[derive(Clone)]
pub struct Scratch {
    pub dir: PathBuf,
    /// Whether a few more MiB may be written there.
    pub has_space: Arc<dyn Fn() -> bool + Send + Sync>,
}

pub(crate) struct Sorter {
    scratch: Scratch,
    max_len_bytes: usize,
    gathered: Vec<SortPair>,
    gathered_len_bytes: usize,
    file: Option<File>,
    /// Where each run ends in the file.
    ends: Vec<u64>,
}

impl Sorter {
    /// Runs will be written to a file in the directory `scratch`.
    pub(crate) fn new(scratch: PathBuf) -> Self {
        Sorter::with_limit(scratch, GATHERED_LEN_BYTES)
    }

    /// It fails as soon as `scratch` has no more space.
    pub(crate) fn within(scratch: Scratch) -> Self {
        Sorter { scratch, ..Sorter::new(PathBuf::new()) }
    }

    pub(crate) fn with_limit(dir: PathBuf, max_len_bytes: usize) -> Self {
        let scratch = Scratch { dir, has_space: Arc::new(|| true) };
        let gathered = Vec::new();
        let ends = Vec::new();
        Sorter { scratch, max_len_bytes, gathered, gathered_len_bytes: 0, file: None, ends }
    }

    fn write_run(&mut self) -> io::Result<()> {
        let mut end = self.ends.last().copied().unwrap_or_default();
        if !(self.scratch.has_space)() {
            let text = format!(
                "it needs more than {} MiB of temporary space in {}, and that disk is almost full: \
                 free some space, or use another node",
                (end + self.gathered_len_bytes as u64) >> 20,
                self.scratch.dir.display()
            );
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }

        self.gathered.sort_unstable();
        let file = match self.file.take() {
            Some(file) => file,
            None => tempfile::tempfile_in(&self.scratch.dir)?,
        };
        let mut out = BufWriter::with_capacity(WRITE_BUFFER_LEN_BYTES, file);
        for bytes in self.gathered.drain(..).flat_map(<[Vec<u8>; 2]>::from) {
            let len = u32::try_from(bytes.len()).map_err(io::Error::other)?.to_le_bytes();
            out.write_all(&len)?;
            out.write_all(&bytes)?;
            end += (len.len() + bytes.len()) as u64;
        }

        self.file = Some(out.into_inner().map_err(io::IntoInnerError::into_error)?);
        self.ends.push(end);
        self.gathered_len_bytes = 0;
        Ok(())
    }

    pub(crate) fn push(&mut self, key: Vec<u8>, value: Vec<u8>) -> io::Result<()> {
        self.gathered_len_bytes += key.capacity() + value.capacity() + PAIR_OVERHEAD_BYTES;
        self.gathered.push((key, value));
        if self.gathered_len_bytes > self.max_len_bytes { self.write_run() } else { Ok(()) }
    }

    /// Returns all pairs by key.
    pub(crate) fn finish(mut self) -> io::Result<SortedPairs> {
        if self.file.is_none() {
            return Box::new(self.gathered).finish();
        }
        self.write_run()?;

        let file = Arc::new(self.file.take().expect("a run was written to it"));
        let read_ahead_bytes = (self.max_len_bytes / self.ends.len())
            .clamp(READ_AHEAD_MIN_BYTES, READ_AHEAD_MAX_BYTES);
        let mut merge = Merge { runs: Vec::new(), heads: BinaryHeap::new() };
        let mut at = 0;
        for end in self.ends {
            let part = Part { file: file.clone(), at, end };
            merge.runs.push(BufReader::with_capacity(read_ahead_bytes, part));
            merge.read_head(merge.runs.len() - 1)?;
            at = end;
        }
        Ok(Box::new(std::iter::from_fn(move || merge.next().transpose())))
    }
}

impl Sort for Sorter {
    fn push(&mut self, key: Vec<u8>, value: Vec<u8>) -> io::Result<()> {
        Sorter::push(self, key, value)
    }

    fn finish(self: Box<Self>) -> io::Result<SortedPairs> {
        Sorter::finish(*self)
    }
}

/// One run in the file. The runs share the file handle, but not the position.
struct Part {
    file: Arc<File>,
    at: u64,
    end: u64,
}

impl Read for Part {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.end - self.at).unwrap_or(usize::MAX);
        let wanted = buffer.len().min(left);
        let count = self.file.read_at(&mut buffer[..wanted], self.at)?;
        self.at += count as u64;
        Ok(count)
    }
}

/// Merges the runs.
struct Merge {
    runs: Vec<BufReader<Part>>,
    /// The next key of each run, with the number of the run. Its value is not read yet: one large
    /// value for each run would need memory in proportion to the data.
    heads: BinaryHeap<Reverse<(Vec<u8>, usize)>>,
}

impl Merge {
    fn next(&mut self) -> io::Result<Option<SortPair>> {
        let Some(Reverse((key, number))) = self.heads.pop() else { return Ok(None) };
        let value = read_bytes(&mut self.runs[number])?;
        self.read_head(number)?;
        Ok(Some((key, value)))
    }

    fn read_head(&mut self, number: usize) -> io::Result<()> {
        let run = &mut self.runs[number];
        if !run.buffer().is_empty() || run.get_ref().at < run.get_ref().end {
            self.heads.push(Reverse((read_bytes(run)?, number)));
        }
        Ok(())
    }
}

fn read_bytes(run: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut len = [0; size_of::<u32>()];
    run.read_exact(&mut len)?;
    let mut bytes = vec![0; u32::from_le_bytes(len) as usize];
    run.read_exact(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::Sorter;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(quorate_testkit::cases(256))]

        #[test]
        fn any_pairs_come_out_sorted(
            pairs in prop::collection::hash_map(prop::collection::vec(0..4_u8, 0..5), prop::collection::vec(any::<u8>(), 0..40), 0..100),
            max_len_bytes in prop::sample::select(vec![1, 500, 3000, 1 << 20]),
        ) {
            let mut sorter = Sorter::with_limit(std::env::temp_dir(), max_len_bytes);
            for (key, value) in pairs.clone() {
                sorter.push(key, value).unwrap();
            }
            let found: Vec<_> = sorter.finish().unwrap().map(Result::unwrap).collect();
            let mut expect = Vec::from_iter(pairs);
            expect.sort();
            prop_assert_eq!(found, expect);
        }
    }
}
