//! Keeps and reads old entries for members that are behind.
//!
//! All groups share the segments, so the entries of one group are scattered over them. The first
//! read of a segment scans it, and builds an index of the records of all groups. Later reads fetch
//! only the records of their group.
//!
//! **Invariant:** each record is checked against the checksum that it had in its valid batch. So a
//! segment can be deleted or reused during a read. A read skips no entry.

use super::format::{self, BLOCK_BYTES, Record};
use super::{Wal, WalError, scan, sectors, segment};
use crate::disk::{Disk, DiskError};
use quorate_consensus::raft::{Entry, Payload, Retention};
use quorate_types::codec::Reader;
use quorate_types::{Bytes, GroupId, LogIndex, reach};
use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;

/// The indexes of all segments together have at most this many records, of 32 bytes each.
const INDEXED_RECORDS_MAX: usize = 1 << 20;

/// How large the log may become because it keeps entries for other members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RetentionLimits {
    pub progressing_bytes: u64,
    /// For members that are [stalled](quorate_consensus::raft::Need::is_stalled).
    pub stalled_bytes: u64,
}

impl RetentionLimits {
    /// The limits of a log that was just opened.
    pub const NONE: RetentionLimits =
        RetentionLimits { progressing_bytes: u64::MAX, stalled_bytes: u64::MAX };
}

/// A read visits at most this many segments. Beside busy groups, a quiet one has few entries in
/// each, and a member would need a round trip and a sync for each segment.
const SEGMENTS_PER_READ: usize = 4;

/// Where some entries of a group are.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Location(Vec<InSegment>);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct InSegment {
    group: GroupId,
    first: LogIndex,
    last: LogIndex,
    sequence: u64,
    /// The end of the durable batches in that segment.
    end: u64,
}

impl Wal {
    /// Keeps entries of `group` below its floor while other members need them, up to the limits.
    /// This is not durable.
    pub fn retain(&mut self, group: GroupId, retention: Retention) {
        self.retentions.insert(group, retention);
    }

    /// Sets the limits for [`Wal::retain`]. [`Wal::maintain`] applies them.
    pub fn set_retention_limits(&mut self, limits: RetentionLimits) {
        self.limits = limits;
    }

    /// The size of the batches in all segments.
    #[must_use]
    pub fn len_bytes(&self) -> u64 {
        self.usage.len_bytes()
    }

    /// The size of the batches that were written since the log was opened.
    #[must_use]
    pub fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// Where the synced entries from `first` up to at most `last` are. `None` if no segment can
    /// contain `first`.
    #[must_use]
    pub fn locate(&self, group: GroupId, first: LogIndex, last: LogIndex) -> Option<Location> {
        let find = |first| {
            let (sequence, last_there) = self.usage.find(group, first)?;
            Some(InSegment {
                group,
                first,
                last: last.min(last_there),
                sequence,
                end: self.usage.end_of(sequence),
            })
        };
        let parts = std::iter::successors(Some(find(first)?), |part| {
            find(part.last.next()).filter(|_| part.last < last)
        });
        Some(Location(parts.take(SEGMENTS_PER_READ).collect()))
    }

    /// A reader for another thread, so that appends do not wait for reads.
    #[must_use]
    pub fn reader(&self) -> WalReader {
        WalReader { disk: self.disk.clone(), dir: self.dir.clone(), indexes: VecDeque::new() }
    }
}

/// A record with entries.
struct Indexed {
    first: LogIndex,
    /// The offset of its first sector, and where it starts in the content of that.
    offset: u64,
    start: u16,
    len_bytes: usize,
    checksum: u32,
}

/// The records of one segment.
struct Index {
    sequence: u64,
    /// The batches before this offset are in the index.
    end: u64,
    /// By ascending `first`. A record is valid up to the first entry of the next one.
    groups: BTreeMap<GroupId, Vec<Indexed>>,
}

impl Index {
    fn len(&self) -> usize {
        self.groups.values().map(Vec::len).sum()
    }

    fn add(&mut self, offset: u64, batch: &Bytes) -> Result<(), quorate_types::codec::DecodeError> {
        for (group, record, position) in format::records(batch)? {
            match record {
                Record::Entries(entries) => {
                    let first = entries[0].index;
                    let records = self.groups.entry(group).or_default();
                    records.truncate(records.partition_point(|earlier| earlier.first < first));
                    let (sector, start) = sectors::locate(position.start);
                    records.push(Indexed {
                        first,
                        offset: offset + sector as u64,
                        start: start as u16,
                        len_bytes: position.len(),
                        checksum: crc32c::crc32c(&batch[position]),
                    });
                }
                Record::Reset(_) | Record::Forget => _ = self.groups.remove(&group),
                Record::HardState(_)
                | Record::Floor(_)
                | Record::Commit(_)
                | Record::Loss(_)
                | Record::Last(_)
                | Record::Summary { .. } => {}
            }
        }
        self.end = offset + format::padded(batch.len());
        Ok(())
    }
}

/// Reads entries from the segments of a [`Wal`].
pub struct WalReader {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The least recently used first.
    indexes: VecDeque<Index>,
}

impl WalReader {
    /// The first entry of `location`, and the following ones up to `max_bytes`. Empty if the log no
    /// longer has it.
    ///
    /// # Errors
    /// [`WalError`] if the segment cannot be read or is damaged. The log is unchanged.
    pub fn read(&mut self, location: Location, max_bytes: usize) -> Result<Vec<Entry>, WalError> {
        let mut found: Vec<Entry> = Vec::new();
        let mut len_bytes = 0;
        for part in location.0 {
            let entries = match self.read_segment(part, max_bytes - len_bytes) {
                // The next read reports it.
                Err(_) if !found.is_empty() => break,
                read => read?,
            };
            len_bytes += entries.iter().map(Entry::len_bytes).sum::<usize>();
            let follows = entries.first().is_some_and(|entry| entry.index == part.first);
            if found.is_empty() || follows && len_bytes <= max_bytes {
                found.extend(entries);
            }
            if len_bytes >= max_bytes || found.last().is_none_or(|entry| entry.index != part.last) {
                break;
            }
        }
        Ok(found)
    }

    fn read_segment(
        &mut self,
        location: InSegment,
        max_bytes: usize,
    ) -> Result<Vec<Entry>, WalError> {
        let path = segment::path(&self.dir, location.sequence);
        match self.update_index(location).and_then(|()| self.read_indexed(location, max_bytes)) {
            Err(_) if matches!(self.disk.open(&path), Err(DiskError::NotFound { .. })) => {
                Ok(Vec::new())
            }
            read => read,
        }
    }

    /// Checks all checksums of one of the [`Wal::segments`].
    ///
    /// # Errors
    /// [`WalError`] if it is damaged, or if the log has deleted it meanwhile.
    pub fn verify(&self, (sequence, end): (u64, u64)) -> Result<(), WalError> {
        let segment = scan::SegmentReader::open(self.disk.as_ref(), &self.dir, sequence)?;
        segment
            .header()?
            .ok_or_else(|| segment.corrupt(0, "the header of a segment is damaged"))?;
        scan::for_each_batch(self.disk.as_ref(), &self.dir, sequence, BLOCK_BYTES..end, |_, _| {
            Ok(())
        })
    }

    /// Frees the memory of the indexes.
    pub fn clear(&mut self) {
        self.indexes.clear();
    }

    /// The same for a reader that follows the end of the log.
    pub fn keep_last_index(&mut self) {
        self.indexes.drain(..self.indexes.len().saturating_sub(1));
    }

    /// Makes the last index that of the segment of `location`.
    fn update_index(&mut self, InSegment { sequence, end, .. }: InSegment) -> Result<(), WalError> {
        let known = self.indexes.iter().position(|index| index.sequence == sequence);
        let new = || Index { sequence, end: BLOCK_BYTES, groups: BTreeMap::new() };
        let mut index = known.and_then(|at| self.indexes.remove(at)).unwrap_or_else(new);
        if index.end < end {
            let offsets = index.end..end;
            scan::for_each_batch(
                self.disk.as_ref(),
                &self.dir,
                sequence,
                offsets,
                |offset, batch| index.add(offset, batch),
            )?;
            let mut records: usize = self.indexes.iter().chain([&index]).map(Index::len).sum();
            while records > INDEXED_RECORDS_MAX
                && let Some(oldest) = self.indexes.pop_front()
            {
                records -= oldest.len();
            }
        }
        self.indexes.push_back(index);
        Ok(())
    }

    fn read_indexed(&self, location: InSegment, max_bytes: usize) -> Result<Vec<Entry>, WalError> {
        let InSegment { group, first, last, sequence, .. } = location;
        let index = self.indexes.back().expect("the index was just updated");
        let records = index.groups.get(&group).map_or(&[][..], Vec::as_slice);
        let Some(start) = records.partition_point(|record| record.first <= first).checked_sub(1)
        else {
            return Ok(Vec::new());
        };
        let path = segment::path(&self.dir, sequence);
        let file = self.disk.open(&path)?;
        let mut found = Vec::new();
        let mut len_bytes = 0;
        for (at, record) in
            records.iter().enumerate().skip(start).take_while(|(_, record)| record.first <= last)
        {
            let skipped = usize::from(record.start);
            let end = skipped + record.len_bytes;
            let mut stored = vec![0; sectors::stored_len(end)];
            file.read_at(record.offset, &mut stored)?;
            let bytes = Bytes::from(sectors::decode(&stored, end)).slice(skipped..);

            let is_intact = crc32c::crc32c(&bytes) == record.checksum;
            let (true, Ok((_, Record::Entries(entries)))) =
                (is_intact, format::record(&mut Reader::new(bytes)))
            else {
                return Err(WalError::Corrupt {
                    file: path,
                    offset: record.offset,
                    reason: "a record is damaged",
                });
            };
            let last = records.get(at + 1).map_or(last, |next| last.min(next.first.previous()));
            for entry in entries.into_iter().filter(|entry| (first..=last).contains(&entry.index)) {
                len_bytes += entry.len_bytes();
                // A write that the disk has lost can leave a valid batch without its entries.
                let follows = entry.index.0 == first.0 + found.len() as u64;
                reach!("wal: a read stopped at a missing entry", if !follows);
                let is_usable = follows && entry.payload != Payload::Damaged;
                if len_bytes > max_bytes && !found.is_empty() || !is_usable {
                    return Ok(found);
                }
                found.push(entry);
            }
        }
        Ok(found)
    }
}
