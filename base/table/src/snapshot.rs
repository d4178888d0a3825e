//! All tables of a machine as a sequence of chunks, for a replica that fell behind the log.
//!
//! A chunk contains the next rows of all tables in order. It has its sequence number and its own
//! checksum. The last one also has the number of rows and their hash, so that only a complete state
//! is promoted.
//!
//! ```text
//! chunk  =  format u8 = 1 | sequence | (table u8 | key | value)* | 0 u8 | is last bool | [rows | hash u128 LE] | checksum u128 LE
//! ```

use crate::{Batch, Direction, Snapshot, TableError, TableId, Tables};
use quorate_types::bug;
use quorate_types::codec::{DecodeError, Reader, Write};
use quorate_types::{Bytes, RowHash, StateHash};
use std::fmt;
use std::ops::Bound;

const FORMAT: u8 = 1;
const CHECKSUM_LEN_BYTES: usize = 16;

/// Where the next chunk begins; the default is the start of the first one.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct SnapshotCursor {
    /// Which chunk is next.
    sequence: u64,
    /// Position in [`Snapshot::tables`] of the table that is next.
    table: usize,
    /// The last key that was returned from this table.
    after: Option<Bytes>,
    sent: Totals,
}

impl SnapshotCursor {
    /// The position of the next chunk: 0, 1, 2, …
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.sequence
    }
}

/// The totals of the rows so far, which both ends compute.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
struct Totals {
    rows: u64,
    hash: StateHash,
}

impl Totals {
    fn add(&mut self, table: TableId, key: &[u8], value: &[u8]) {
        self.rows += 1;
        self.hash.add(&RowHash::new().part(&[table.0]).part(key).part(value));
    }
}

fn checksum(body: &[u8]) -> [u8; CHECKSUM_LEN_BYTES] {
    let mut hash = StateHash::default();
    hash.add(&RowHash::new().part(body));
    hash.0.to_le_bytes()
}

/// Whether an injected bug leaves out this table: one of `quorate_kv`'s leases or sessions.
fn is_left_out(table: TableId) -> bool {
    bug!(SNAPSHOT_WITHOUT_LEASES, return table == TableId(5));
    bug!(SNAPSHOT_WITHOUT_SESSIONS, return table == TableId(10));
    false
}

impl dyn Snapshot {
    /// The rows from `cursor` on, until the chunk has `max_len_bytes` or more; at least one row.
    /// Returns the chunk and where to continue, `None` after the last one. The same cursor on the
    /// same snapshot gives the same chunk.
    ///
    /// # Errors
    /// [`TableError`] if the tables failed.
    pub fn chunk(
        &self,
        cursor: &SnapshotCursor,
        max_len_bytes: usize,
    ) -> Result<(Bytes, Option<SnapshotCursor>), TableError> {
        let mut next = SnapshotCursor { sequence: cursor.sequence + 1, ..cursor.clone() };
        let mut out = Vec::new();
        out.put_u8(FORMAT);
        out.put_varint(cursor.sequence);
        let rows_before = next.sent.rows;
        let tables = self.tables();
        while let Some(table) = tables.get(next.table)
            && (out.len() < max_len_bytes || next.sent.rows == rows_before)
        {
            self.put_rows(*table, &mut next, max_len_bytes, &mut out)?;
        }
        let is_last = next.table == tables.len();
        out.put_u8(0);
        out.put_bool(is_last);
        if is_last {
            out.put_varint(next.sent.rows);
            out.extend_from_slice(&next.sent.hash.0.to_le_bytes());
        }
        let checksum = checksum(&out);
        out.extend_from_slice(&checksum);
        Ok((Bytes::from(out), (!is_last).then_some(next)))
    }

    /// Writes rows of the cursor's table and moves the cursor past them.
    fn put_rows(
        &self,
        table: TableId,
        cursor: &mut SnapshotCursor,
        max_len_bytes: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), TableError> {
        let after = cursor.after.clone();
        let from = after.as_ref().map_or(Bound::Unbounded, |key| Bound::Excluded(&key[..]));
        for item in self.range(table, (from, Bound::Unbounded), Direction::Forward) {
            if is_left_out(table) {
                break;
            }
            let (key, value) = item?;
            out.put_u8(table.0);
            out.put_bytes(&key);
            out.put_bytes(&value);
            cursor.sent.add(table, &key, &value);
            cursor.after = Some(key);
            if out.len() >= max_len_bytes {
                return Ok(());
            }
        }
        cursor.table += 1;
        cursor.after = None;
        Ok(())
    }
}

/// Why a chunk was rejected. Discard the staged tables, except after
/// [`SnapshotError::OutOfSequence`].
#[derive(Debug)]
pub enum SnapshotError {
    /// It is not the next one; nothing changed.
    OutOfSequence { expected: u64 },
    /// Its checksum is wrong, it does not decode, or the received rows do not match the sender's
    /// totals.
    Corrupt,
    /// It was written in a format that this program does not know.
    UnknownFormat { found: u8 },
    /// The staged tables failed.
    Tables(TableError),
}

impl fmt::Display for SnapshotError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SnapshotError::OutOfSequence { expected } => {
                write!(f, "the next snapshot chunk is {expected}")
            }
            SnapshotError::Corrupt => write!(f, "the snapshot is damaged or incomplete"),
            SnapshotError::UnknownFormat { found } => {
                write!(f, "the snapshot has unknown format {found}")
            }
            SnapshotError::Tables(source) => source.fmt(f),
        }
    }
}

impl std::error::Error for SnapshotError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            SnapshotError::Tables(source) => Some(source),
            _ => None,
        }
    }
}

impl From<TableError> for SnapshotError {
    fn from(source: TableError) -> Self {
        SnapshotError::Tables(source)
    }
}

impl From<DecodeError> for SnapshotError {
    fn from(_: DecodeError) -> Self {
        SnapshotError::Corrupt
    }
}

/// Checks the chunks of one snapshot, from the first one on, and returns their rows.
#[derive(Default, Debug)]
pub struct ChunkReader {
    next: u64,
    received: Totals,
    is_complete: bool,
}

impl ChunkReader {
    /// Whether it has read the last chunk.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Returns the rows of the next chunk, in order.
    ///
    /// # Errors
    /// [`SnapshotError`].
    pub fn read(&mut self, chunk: &Bytes) -> Result<Batch, SnapshotError> {
        let body_len = chunk.len().checked_sub(CHECKSUM_LEN_BYTES).ok_or(SnapshotError::Corrupt)?;
        let body = chunk.slice(..body_len);
        if checksum(&body) != chunk[body_len..] {
            return Err(SnapshotError::Corrupt);
        }
        let mut reader = Reader::new(body);
        match reader.u8()? {
            FORMAT => {}
            found => return Err(SnapshotError::UnknownFormat { found }),
        }
        if self.is_complete || reader.varint()? != self.next {
            return Err(SnapshotError::OutOfSequence { expected: self.next });
        }
        let mut batch = Batch::new();
        loop {
            let table = match reader.u8()? {
                0 => break,
                number => TableId(number),
            };
            let key = reader.bytes()?;
            let value = reader.bytes()?;
            if key.is_empty() {
                return Err(SnapshotError::Corrupt);
            }
            self.received.add(table, &key, &value);
            batch.put(table, key, value);
        }
        self.is_complete = reader.bool()?;
        if self.is_complete {
            self.check_sums(&mut reader)?;
        }
        reader.finish()?;
        self.next += 1;
        Ok(batch)
    }

    /// Compares the received rows with the totals in the last chunk.
    fn check_sums(&self, reader: &mut Reader) -> Result<(), SnapshotError> {
        let rows = reader.varint()?;
        let mut hash = [0; 16];
        for byte in &mut hash {
            *byte = reader.u8()?;
        }
        let sent = Totals { rows, hash: StateHash(u128::from_le_bytes(hash)) };
        if sent == self.received { Ok(()) } else { Err(SnapshotError::Corrupt) }
    }
}

/// Writes chunks into staged, empty tables.
pub struct SnapshotWriter {
    tables: Box<dyn Tables>,
    chunks: ChunkReader,
}

impl fmt::Debug for SnapshotWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotWriter").field("next", &self.chunks.next).finish_non_exhaustive()
    }
}

impl SnapshotWriter {
    /// Begins with the first chunk. `tables` are empty.
    #[must_use]
    pub fn new(tables: Box<dyn Tables>) -> Self {
        SnapshotWriter { tables, chunks: ChunkReader::default() }
    }

    /// The sequence number of the next expected chunk.
    #[must_use]
    pub fn next_sequence(&self) -> u64 {
        self.chunks.next
    }

    /// Stores the next chunk. Returns whether it was the last one.
    ///
    /// # Errors
    /// [`SnapshotError`].
    pub fn store(&mut self, chunk: &Bytes) -> Result<bool, SnapshotError> {
        self.tables.commit(self.chunks.read(chunk)?)?;
        Ok(self.chunks.is_complete)
    }

    /// The tables with the whole state in them, to be promoted.
    ///
    /// # Errors
    /// [`SnapshotError::Corrupt`] if the last chunk was not stored.
    pub fn finish(self) -> Result<Box<dyn Tables>, SnapshotError> {
        if self.chunks.is_complete { Ok(self.tables) } else { Err(SnapshotError::Corrupt) }
    }
}
