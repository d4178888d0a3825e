//! A run: files whose key ranges do not overlap, and the samples that show how much of them is
//! garbage.

use super::{Record, SortedFile};
use crate::TableError;
use quorate_types::codec::{DecodeError, Reader, Write};
use quorate_types::{Bytes, Rng};
use std::sync::Arc;

/// The number of sampled keys of a file.
const SAMPLES: u32 = u16::BITS;
/// The approximate size of a record in a file, without its key and value.
const RECORD_OVERHEAD_BYTES: u64 = 8;

/// The approximate size of a record in a file.
pub(super) fn record_len_bytes((key, value): &Record) -> u64 {
    RECORD_OVERHEAD_BYTES + (key.len() + value.as_ref().map_or(0, Bytes::len)) as u64
}

/// A file with a sample of its keys. Each sample represents the same number of bytes, so a large
/// row is noticed among many small ones.
#[derive(Clone, Debug)]
pub(super) struct Sampled<F> {
    pub(super) file: F,
    keys: Arc<[Bytes]>,
    /// A bit for each sample that is a tombstone, or has a newer record.
    garbage: u16,
}

impl<F: SortedFile> Sampled<F> {
    /// `file` contains `records`.
    pub(super) fn new(file: F, records: &[Record]) -> Self {
        let total: u64 = records.iter().map(record_len_bytes).sum();
        // Fixed offsets could always hit or always miss the rows that a regular pattern deletes.
        let mut rng = Rng::new(total ^ file.number());
        let mut keys = Vec::new();
        let mut garbage = 0;
        let mut at = 0;
        let mut end = record_len_bytes(&records[0]);
        for sample in 0..SAMPLES {
            let offset = (u64::from(sample) * total + rng.below(total)) / u64::from(SAMPLES);
            while end <= offset {
                at += 1;
                end += record_len_bytes(&records[at]);
            }
            // A copy, because the key may be a slice of a large buffer.
            keys.push(Bytes::copy_from_slice(&records[at].0));
            garbage |= u16::from(records[at].1.is_none()) << sample;
        }
        Sampled { file, keys: keys.into(), garbage }
    }

    /// Marks the samples that have a newer record.
    pub(super) fn mark_garbage(
        &mut self,
        has_newer: impl Fn(&[u8]) -> Result<bool, TableError>,
    ) -> Result<(), TableError> {
        for (sample, key) in self.keys.iter().enumerate() {
            if self.garbage & (1 << sample) == 0 && has_newer(key)? {
                self.garbage |= 1 << sample;
            }
        }
        Ok(())
    }

    /// An estimate of the space that a merge of all runs frees in this file.
    pub(super) fn garbage_len_bytes(&self) -> u64 {
        self.file.len_bytes() * u64::from(self.garbage.count_ones()) / u64::from(SAMPLES)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.put_varint(self.file.number());
        out.put_varint(self.garbage.into());
        out.put_varint(self.keys.len() as u64);
        self.keys.iter().for_each(|key| out.put_bytes(key));
    }

    fn decode(
        input: &mut Reader,
        file: &mut dyn FnMut(u64) -> Option<F>,
    ) -> Result<Self, DecodeError> {
        let invalid = DecodeError::Invalid { field: "file" };
        let file = file(input.varint()?);
        let garbage = u16::try_from(input.varint()?).ok();
        let keys = input.list(|input| Ok(Bytes::copy_from_slice(&input.bytes()?)))?;
        let (file, garbage) =
            file.zip(garbage).filter(|_| keys.len() == SAMPLES as usize).ok_or(invalid)?;
        Ok(Sampled { file, keys: keys.into(), garbage })
    }
}

/// Files in the order of their keys.
#[derive(Clone, Debug)]
pub(super) struct Run<F> {
    /// A merge has passed the records before this key. They are invalid, although the first file
    /// may contain some.
    pub(super) from: Bytes,
    pub(super) files: Arc<Vec<Sampled<F>>>,
}

impl<F: SortedFile> Run<F> {
    pub(super) fn new(files: Vec<Sampled<F>>) -> Self {
        Run { from: Bytes::new(), files: Arc::new(files) }
    }

    pub(super) fn len_bytes(&self) -> u64 {
        self.files.iter().map(|sampled| sampled.file.len_bytes()).sum()
    }

    /// The value or the tombstone of `key`; `None` if the run has neither.
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Option<Bytes>>, TableError> {
        let at = self.files.partition_point(|sampled| sampled.file.keys().1 < key);
        match self.files.get(at) {
            Some(Sampled { file, .. }) if file.keys().0 <= key && *self.from <= *key => {
                file.get(key)
            }
            _ => Ok(None),
        }
    }

    /// Whether a merge has passed the whole first file. That must never happen: the merge would
    /// need disk space for all its inputs.
    pub(super) fn keeps_merged_file(&self) -> bool {
        self.files.first().is_some_and(|first| first.file.keys().1 < &self.from[..])
    }

    /// Removes the records before `key`, and the files that contain no others.
    pub(super) fn remove_before(&mut self, key: &Bytes) {
        if *key > self.from {
            self.from = key.clone();
        }
        quorate_types::bug!(MERGE_KEEPS_INPUTS, return);
        let passed = self.files.partition_point(|sampled| sampled.file.keys().1 < &key[..]);
        if passed > 0 {
            Arc::make_mut(&mut self.files).drain(..passed);
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.put_bytes(&self.from);
        out.put_varint(self.files.len() as u64);
        self.files.iter().for_each(|sampled| sampled.encode(out));
    }

    pub(super) fn decode(
        input: &mut Reader,
        file: &mut dyn FnMut(u64) -> Option<F>,
    ) -> Result<Self, DecodeError> {
        let from = Bytes::copy_from_slice(&input.bytes()?);
        Ok(Run { from, files: Arc::new(input.list(|input| Sampled::decode(input, file))?) })
    }
}
