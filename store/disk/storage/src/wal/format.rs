//! The log's bytes.
//!
//! Numbers in headers are little-endian; the records of a batch use the encoding of Raft messages
//! (`raft::wire`). Headers and batches are aligned to 4096 bytes, so that writing a batch never
//! changes a disk block with an acknowledged one. The offsets within a batch leave out the checksum
//! at the end of each of its [`sectors`].
//!
//! ```text
//! segment file   block 0   header
//!                block 1…  batches, one after another
//!
//! header    offset  bytes
//!                0      8  "QUORWAL\n"
//!                8      4  format version; its place and meaning never change
//!               12      4  CRC-32C of bytes 8 to 12 and 16 to 48
//!               16      8  cluster id
//!               24      8  node id
//!               32      8  sequence of this segment: 1, 2, 3, …
//!               40      8  number of its first batch
//!
//! batch          0      4  "BTCH"
//!                4      4  CRC-32C of: segment sequence (8), offset in the file (8), bytes 8 to the last record's end
//!                8      8  number of the batch: 1, 2, 3, … over all segments
//!               16      4  the checksum of the batch before it; 0 for the first
//!               20      4  length of the outlines and records
//!               24      4  length of its outline
//!               28      4  CRC-32C of: segment sequence (8), offset in the file (8), its outline
//!               32      4  length of the outline of the batch before it
//!               36      …  both outlines, the records, then zeros up to the next block
//!
//! record         type (1), group (varint), then by type
//!   1 hard state   term and vote
//!   2 reset        a snapshot's index, term and members: the log now starts after it
//!   3 entries      count (varint), then entries; whatever the log held from the first one's index on is replaced
//!   4 floor        as reset; entries up to its index are not needed any more, the others stay
//!   5 forget       nothing: the group no longer exists
//!   6 commit       an index: the entries up to it are committed
//!   7 runs         entries without their commands: count (varint), then the first entry and the length of each run
//!   8 loss         what the end of the log may lack
//!   9 last         term and index of the last entry
//!  10 summary      true: the earlier segments are obsolete. false: this batch has described all groups
//! ```
//!
//! The *outline* of a batch is its records without their commands. So a damaged batch loses no
//! vote, and the index and term of each of its entries stay known.
//!
//! Position and segment are part of the checksum. So a batch from an earlier use of a file, or one
//! that the disk wrote to the wrong place, is invalid where it is found. Each batch also refers to
//! the one before it, so a batch that the disk never wrote is noticed even if something valid is in
//! its place.

use super::{WalOptions, sectors};
use quorate_consensus::raft::{Entry, HardState, LogWrite, Loss, Payload, SnapshotMeta};
use quorate_types::codec::{Codec, DecodeError, Reader, Write};
use quorate_types::{Bytes, ClusterId, GroupId, LogIndex, NodeId, Term};
use std::ops::Range;

/// The alignment: the largest unit that disks write.
pub(super) const BLOCK_BYTES: u64 = 4096;
/// The version that this version of the program reads and writes.
pub(super) const FORMAT_VERSION: u32 = 1;

const SEGMENT_MAGIC: &[u8; 8] = b"QUORWAL\n";
const SEGMENT_HEADER_BYTES: usize = 48;
const BATCH_MAGIC: &[u8; 4] = b"BTCH";
pub(super) const BATCH_HEADER_BYTES: usize = 36;

/// The first batch of a segment also contains what the groups need from earlier segments.
const MAX_CLAIM_BYTES: usize = 2 * super::MAX_BATCH_BYTES;

/// An outline of more entries in one record is not used, because a few bytes could claim any
/// number.
const MAX_OUTLINED_ENTRIES: usize = 1 << 20;

const HARD_STATE: u8 = 1;
const RESET: u8 = 2;
const ENTRIES: u8 = 3;
const FLOOR: u8 = 4;
const FORGET: u8 = 5;
const COMMIT: u8 = 6;
const RUNS: u8 = 7;
const LOSS: u8 = 8;
const LAST: u8 = 9;
const SUMMARY: u8 = 10;

/// The length of the blocks that hold a batch of `len_bytes`.
pub(super) fn padded(len_bytes: usize) -> u64 {
    (sectors::stored_len(len_bytes) as u64).next_multiple_of(BLOCK_BYTES)
}

/// Turns a batch into the blocks for `offset` of a file.
pub(super) fn into_blocks(batch: &mut Vec<u8>, offset: u64) {
    let len_bytes = padded(batch.len()) as usize;
    sectors::encode(batch, offset);
    batch.resize(len_bytes, 0);
}

fn number_at<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes[at..at + N].try_into().expect("a slice of N bytes")
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(number_at(bytes, at))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(number_at(bytes, at))
}

/// The header of a segment file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct SegmentHeader {
    pub(super) cluster: ClusterId,
    pub(super) node: NodeId,
    pub(super) sequence: u64,
    pub(super) first_batch: u64,
}

/// Why a block is not a valid segment header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum HeaderError {
    Damaged,
    Newer { found: u32 },
}

impl SegmentHeader {
    pub(super) fn new(options: &WalOptions, sequence: u64, first: BatchId) -> Self {
        SegmentHeader {
            cluster: options.cluster,
            node: options.node,
            sequence,
            first_batch: first.number,
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut block = Vec::with_capacity(BLOCK_BYTES as usize);
        block.extend_from_slice(SEGMENT_MAGIC);
        block.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
        block.extend_from_slice(&[0; 4]);
        for field in [self.cluster.0, self.node.0, self.sequence, self.first_batch] {
            block.extend_from_slice(&field.to_le_bytes());
        }
        let crc = header_crc(&block);
        block[12..16].copy_from_slice(&crc.to_le_bytes());
        block.resize(BLOCK_BYTES as usize, 0);
        block
    }

    pub(super) fn decode(block: &[u8]) -> Result<Self, HeaderError> {
        if block.len() < SEGMENT_HEADER_BYTES || &block[..8] != SEGMENT_MAGIC {
            return Err(HeaderError::Damaged);
        }
        if u32_at(block, 12) != header_crc(block) {
            return Err(HeaderError::Damaged);
        }
        let found = u32_at(block, 8);
        if found != FORMAT_VERSION {
            return Err(HeaderError::Newer { found });
        }
        let cluster = ClusterId(u64_at(block, 16));
        let node = NodeId(u64_at(block, 24));
        Ok(SegmentHeader {
            cluster,
            node,
            sequence: u64_at(block, 32),
            first_batch: u64_at(block, 40),
        })
    }
}

fn header_crc(block: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&block[8..12]), &block[16..SEGMENT_HEADER_BYTES])
}

/// Identifies a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct BatchId {
    pub(super) number: u64,
    /// The checksum of the batch before it.
    pub(super) previous: u32,
}

impl BatchId {
    /// The very first batch.
    pub(super) const FIRST: BatchId = BatchId { number: 1, previous: 0 };

    /// The batch after this one, which has the given checksum.
    pub(super) fn next(self, checksum: u32) -> Self {
        BatchId { number: self.number + 1, previous: checksum }
    }
}

/// The next batch, as far as it was appended.
#[derive(Default)]
pub(super) struct Batch {
    /// The records; after [`Batch::finish`], the whole batch.
    bytes: Vec<u8>,
    outline: Vec<u8>,
    previous_outline: Vec<u8>,
}

impl Batch {
    /// An empty batch after the one with this outline.
    pub(super) fn after(outline: &[u8]) -> Batch {
        Batch { previous_outline: outline.to_vec(), ..Batch::default() }
    }

    /// An empty batch for the place of this one.
    pub(super) fn mark(&self) -> Batch {
        Batch::after(&self.previous_outline)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The length of the batch, without its padding.
    pub(super) fn len_bytes(&self) -> usize {
        BATCH_HEADER_BYTES + self.outline.len() + self.previous_outline.len() + self.bytes.len()
    }

    /// Adds the header and pads to whole blocks. The batch is then valid only at `offset` of that
    /// segment. Returns it with its checksum.
    pub(super) fn finish(&mut self, segment: u64, offset: u64, id: BatchId) -> (&[u8], u32) {
        let length =
            |len_bytes| u32::try_from(len_bytes).expect("a batch is limited to less").to_le_bytes();
        let head = [
            &BATCH_MAGIC[..],
            &[0; 4],
            &id.number.to_le_bytes(),
            &id.previous.to_le_bytes(),
            &length(self.len_bytes() - BATCH_HEADER_BYTES),
            &length(self.outline.len()),
            &batch_crc(segment, offset, &self.outline).to_le_bytes(),
            &length(self.previous_outline.len()),
            &self.outline,
            &self.previous_outline,
        ];
        self.bytes.splice(0..0, head.concat());
        let crc = batch_crc(segment, offset, &self.bytes[8..]);
        self.bytes[4..8].copy_from_slice(&crc.to_le_bytes());
        into_blocks(&mut self.bytes, offset);
        (&self.bytes, crc)
    }

    /// Begins the batch after this one, and keeps at most `kept_bytes` of its memory.
    pub(super) fn advance(&mut self, kept_bytes: usize) {
        std::mem::swap(&mut self.outline, &mut self.previous_outline);
        self.outline.clear();
        self.bytes.clear();
        self.bytes.shrink_to(kept_bytes);
    }

    /// Adds the records of a write, in the order of its parts.
    pub(super) fn put_write(&mut self, group: GroupId, write: &LogWrite) {
        write.reset.iter().for_each(|meta| self.put(RESET, group, meta));
        write.hard_state.iter().for_each(|hard_state| self.put(HARD_STATE, group, hard_state));
        write.loss.iter().for_each(|loss| self.put(LOSS, group, loss));
        if write.entries.is_empty() {
            return;
        }
        put_kind(&mut self.bytes, ENTRIES, group);
        write.entries.encode(&mut self.bytes);
        let is_command =
            |entry: &Entry| matches!(entry.payload, Payload::Command(_) | Payload::Damaged);
        let runs = || {
            write
                .entries
                .chunk_by(|one, next| one.term == next.term && is_command(one) && is_command(next))
        };
        put_kind(&mut self.outline, RUNS, group);
        self.outline.put_varint(runs().count() as u64);
        for run in runs() {
            let payload =
                if is_command(&run[0]) { Payload::Damaged } else { run[0].payload.clone() };
            (Entry { payload, ..run[0] }, run.len() as u64).encode(&mut self.outline);
        }
    }

    pub(super) fn put_floor(&mut self, group: GroupId, floor: &SnapshotMeta) {
        self.put(FLOOR, group, floor);
    }

    pub(super) fn put_commit(&mut self, group: GroupId, index: LogIndex) {
        self.put(COMMIT, group, &index);
    }

    pub(super) fn put_last(&mut self, group: GroupId, last: (Term, LogIndex)) {
        self.put(LAST, group, &last);
    }

    pub(super) fn put_summary(&mut self, is_first: bool) {
        self.put(SUMMARY, GroupId(0), &is_first);
    }

    pub(super) fn put_forget(&mut self, group: GroupId) {
        put_kind(&mut self.bytes, FORGET, group);
        put_kind(&mut self.outline, FORGET, group);
    }

    fn put(&mut self, kind: u8, group: GroupId, value: &impl Codec) {
        for out in [&mut self.bytes, &mut self.outline] {
            put_kind(out, kind, group);
            value.encode(out);
        }
    }
}

fn batch_crc(segment: u64, offset: u64, covered: &[u8]) -> u32 {
    let crc = crc32c::crc32c(&segment.to_le_bytes());
    let crc = crc32c::crc32c_append(crc, &offset.to_le_bytes());
    crc32c::crc32c_append(crc, covered)
}

/// The header of a batch, before its checksum is verified.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct BatchClaim {
    pub(super) id: BatchId,
    pub(super) checksum: u32,
    /// Length of header and records, without padding.
    pub(super) len_bytes: usize,
}

/// The header, if a batch can start here.
pub(super) fn claim(block: &[u8]) -> Option<BatchClaim> {
    if block.len() < BATCH_HEADER_BYTES || &block[..4] != BATCH_MAGIC {
        return None;
    }
    let len_bytes = BATCH_HEADER_BYTES + u32_at(block, 20) as usize;
    let id = BatchId { number: u64_at(block, 8), previous: u32_at(block, 16) };
    (len_bytes <= MAX_CLAIM_BYTES).then_some(BatchClaim {
        id,
        checksum: u32_at(block, 4),
        len_bytes,
    })
}

/// Whether `batch`, header and records, was written at `offset` of that segment.
pub(super) fn is_valid(batch: &[u8], segment: u64, offset: u64) -> bool {
    u32_at(batch, 4) == batch_crc(segment, offset, &batch[8..])
        && outlines(batch)[1].end <= batch.len()
}

/// Whether this is the header of batch `id`, even if one of its fields is damaged.
pub(super) fn resembles(header: &[u8], id: BatchId) -> bool {
    header.len() == BATCH_HEADER_BYTES && {
        let matches = [
            &header[..4] == BATCH_MAGIC,
            u64_at(header, 8) == id.number,
            u32_at(header, 16) == id.previous,
        ];
        matches.into_iter().filter(|matches| *matches).count() >= 2
    }
}

/// Whether a header names the same previous batch as `id`, apart from one flipped bit.
pub(super) fn continues(header: &[u8], id: BatchId) -> bool {
    header.len() == BATCH_HEADER_BYTES && (u32_at(header, 16) ^ id.previous).count_ones() <= 1
}

/// Where the outline of a batch is, and that of the batch before it.
pub(super) fn outlines(header: &[u8]) -> [Range<usize>; 2] {
    let middle = BATCH_HEADER_BYTES + u32_at(header, 24) as usize;
    [BATCH_HEADER_BYTES..middle, middle..middle + u32_at(header, 32) as usize]
}

/// The outline of a damaged batch, if that is intact.
pub(super) fn own_outline(start: &[u8], segment: u64, offset: u64) -> Option<Bytes> {
    let [own, _] = outlines(start);
    // Three fields show that a batch is a mark, so one damaged field does not make it doubtful.
    let signs = [
        own.is_empty(),
        u32_at(start, 28) == batch_crc(segment, offset, &[]),
        u32_at(start, 20) == u32_at(start, 32),
    ];
    if signs.into_iter().filter(|sign| *sign).count() >= 2 {
        return Some(Bytes::new());
    }
    start
        .get(own)
        .filter(|outline| u32_at(start, 28) == batch_crc(segment, offset, outline))
        .map(Bytes::copy_from_slice)
}

fn put_kind(batch: &mut Vec<u8>, kind: u8, group: GroupId) {
    batch.put_u8(kind);
    batch.put_varint(u64::from(group.0));
}

/// One record of a batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Record {
    HardState(HardState),
    Reset(SnapshotMeta),
    Entries(Vec<Entry>),
    Floor(SnapshotMeta),
    Forget,
    Commit(LogIndex),
    Loss(Loss),
    Last((Term, LogIndex)),
    Summary { is_first: bool },
}

/// Records, each with its place.
pub(super) type Records = Vec<(GroupId, Record, Range<usize>)>;

/// The records of a valid batch, each with its place in the batch. Payloads share the memory of
/// `batch`.
pub(super) fn records(batch: &Bytes) -> Result<Records, DecodeError> {
    records_from(batch, outlines(batch)[1].end.min(batch.len()))
}

/// The records from `start` to the end of a batch or of an outline.
pub(super) fn records_from(batch: &Bytes, start: usize) -> Result<Records, DecodeError> {
    let mut reader = Reader::new(batch.slice(start..));
    let mut records = Vec::new();
    while reader.remaining() > 0 {
        let start = batch.len() - reader.remaining();
        let (group, record) = record(&mut reader)?;
        records.push((group, record, start..batch.len() - reader.remaining()));
    }
    Ok(records)
}

pub(super) fn record(reader: &mut Reader) -> Result<(GroupId, Record), DecodeError> {
    let kind = reader.u8()?;
    let group = reader.read()?;
    let record = match kind {
        HARD_STATE => Record::HardState(reader.read()?),
        RESET => Record::Reset(reader.read()?),
        ENTRIES => Record::Entries(contiguous(reader.read()?)?),
        RUNS => Record::Entries(contiguous(expand(&reader.read::<Vec<_>>()?)?)?),
        LOSS => Record::Loss(reader.read()?),
        LAST => Record::Last(reader.read()?),
        SUMMARY => Record::Summary { is_first: reader.read()? },
        FLOOR => Record::Floor(reader.read()?),
        FORGET => Record::Forget,
        COMMIT => Record::Commit(reader.read()?),
        _ => return Err(DecodeError::Invalid { field: "record type" }),
    };
    Ok((group, record))
}

fn expand(runs: &[(Entry, u64)]) -> Result<Vec<Entry>, DecodeError> {
    let mut entries = Vec::new();
    for (first, count) in runs {
        if *count > (MAX_OUTLINED_ENTRIES - entries.len()) as u64 {
            return Err(DecodeError::Invalid { field: "runs" });
        }
        entries.extend(
            (0..*count).map(|at| Entry { index: LogIndex(first.index.0 + at), ..first.clone() }),
        );
    }
    Ok(entries)
}

fn contiguous(entries: Vec<Entry>) -> Result<Vec<Entry>, DecodeError> {
    let are_contiguous = entries.windows(2).all(|pair| pair[1].index == pair[0].index.next());
    if are_contiguous && !entries.is_empty() {
        Ok(entries)
    } else {
        Err(DecodeError::Invalid { field: "entries" })
    }
}
