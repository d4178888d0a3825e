//! Reads the batches of one segment file.

use super::error::WalError;
use super::format::{self, BLOCK_BYTES, BatchClaim, HeaderError, SegmentHeader};
use super::{sectors, segment};
use crate::disk::{Disk, DiskError, DiskFile};
use quorate_types::codec::DecodeError;
use quorate_types::{Bytes, bug};
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// How much to read at a time.
const WINDOW_BYTES: usize = 1 << 20;

/// Calls `each` with the offset and the bytes of the batches that begin in `offsets` of a segment.
pub(super) fn for_each_batch(
    disk: &dyn Disk,
    dir: &Path,
    sequence: u64,
    mut offsets: Range<u64>,
    mut each: impl FnMut(u64, &Bytes) -> Result<(), DecodeError>,
) -> Result<(), WalError> {
    let reader = SegmentReader::open(disk, dir, sequence)?;
    let mut window = reader.window();
    while !offsets.is_empty() {
        let damaged = || reader.corrupt(offsets.start, "an acknowledged batch is damaged");
        let (_, batch) = reader.batch_at(&mut window, offsets.start)?.ok_or_else(damaged)?;
        each(offsets.start, &batch).map_err(|_| damaged())?;
        offsets.start += format::padded(batch.len());
    }
    Ok(())
}

/// Reads one segment file.
pub(super) struct SegmentReader {
    file: Box<dyn DiskFile>,
    pub(super) path: PathBuf,
    pub(super) sequence: u64,
    pub(super) len_bytes: u64,
}

impl SegmentReader {
    pub(super) fn open(disk: &dyn Disk, dir: &Path, sequence: u64) -> Result<Self, DiskError> {
        let path = segment::path(dir, sequence);
        let file = disk.open(&path)?;
        let len_bytes = file.len_bytes()?;
        Ok(SegmentReader { file, path, sequence, len_bytes })
    }

    pub(super) fn corrupt(&self, offset: u64, reason: &'static str) -> WalError {
        WalError::Corrupt { file: self.path.clone(), offset, reason }
    }

    pub(super) fn window(&self) -> Window<'_> {
        Window {
            file: self.file.as_ref(),
            len_bytes: self.len_bytes,
            start: 0,
            bytes: Vec::new(),
            unreadable: BTreeSet::new(),
        }
    }

    /// `None` if the header is damaged.
    pub(super) fn header(&self) -> Result<Option<SegmentHeader>, WalError> {
        match SegmentHeader::decode(self.window().bytes(0, BLOCK_BYTES as usize)?) {
            Ok(header) => Ok(Some(header).filter(|header| header.sequence == self.sequence)),
            Err(HeaderError::Damaged) => Ok(None),
            Err(HeaderError::Newer { found }) => {
                Err(WalError::Newer { file: self.path.clone(), found })
            }
        }
    }

    /// The valid batch at `offset`, in its own memory.
    pub(super) fn batch_at(
        &self,
        window: &mut Window<'_>,
        offset: u64,
    ) -> Result<Option<(BatchClaim, Bytes)>, DiskError> {
        let Some(claim) = format::claim(window.bytes(offset, format::BATCH_HEADER_BYTES)?) else {
            return Ok(None);
        };
        if offset + sectors::stored_len(claim.len_bytes) as u64 > self.len_bytes {
            return Ok(None);
        }
        let batch = window.content(offset, claim.len_bytes)?;
        let mut is_valid = format::is_valid(&batch, self.sequence, offset);
        bug!(TORN_BATCH_ACCEPTED, is_valid = true);
        let whole = batch.len() == claim.len_bytes && is_valid;
        Ok(whole.then(|| (claim, Bytes::from(batch))))
    }
}

/// A part of a file that advances with the reader.
pub(super) struct Window<'a> {
    file: &'a dyn DiskFile,
    /// The length of the file.
    len_bytes: u64,
    start: u64,
    bytes: Vec<u8>,
    /// The offsets of the blocks that the device could not return. They read as zeros.
    pub(super) unreadable: BTreeSet<u64>,
}

impl Window<'_> {
    /// Returns `len` bytes from `offset` on, or fewer at the end of the file.
    pub(super) fn bytes(&mut self, offset: u64, len: usize) -> Result<&[u8], DiskError> {
        let held =
            offset >= self.start && offset + len as u64 <= self.start + self.bytes.len() as u64;
        if !held {
            let left = self.len_bytes.saturating_sub(offset) as usize;
            self.bytes.resize(len.max(WINDOW_BYTES).min(left), 0);
            match self.file.read_at(offset, &mut self.bytes) {
                Err(error) if error.is_unreadable() => self.read_by_block(offset),
                read => self.bytes.truncate(read?),
            }
            self.start = offset;
        }
        let from = (offset - self.start) as usize;
        let to = (from + len).min(self.bytes.len());
        Ok(&self.bytes[from..to])
    }

    /// The first `len` bytes of the batch at `offset`, or fewer at the end of the file.
    pub(super) fn content(&mut self, offset: u64, len: usize) -> Result<Vec<u8>, DiskError> {
        Ok(sectors::decode(self.bytes(offset, sectors::stored_len(len))?, len))
    }

    fn read_by_block(&mut self, offset: u64) {
        for (block, at) in self
            .bytes
            .chunks_mut(BLOCK_BYTES as usize)
            .zip((offset..).step_by(BLOCK_BYTES as usize))
        {
            if self.file.read_at(at, block).is_err() {
                block.fill(0);
                self.unreadable.insert(at);
            }
        }
    }
}
