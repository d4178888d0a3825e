//! The numbers of the state machine, in one row that every batch rewrites.
//!
//! ```text
//! format u8 = 2 | applied index | applied term | revision | compacted | purged | log time ns
//! | live bytes | recorded bytes | purged bytes | hash u128 LE
//! ```

use crate::tables::row;
use quorate_table::{Read, TableError};
use quorate_types::codec::{DecodeError, Reader, Write};
use quorate_types::{Bytes, LogIndex, Revision, StateHash, Term};

/// The version of the row layouts here and in `row`. A machine opens only tables with its own
/// format.
pub(crate) const FORMAT: u8 = 2;
const MACHINE_KEY: &[u8] = b"machine";
const CONFIGURATION_KEY: &[u8] = b"configuration";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Meta {
    pub(crate) applied: LogIndex,
    pub(crate) term: Term,
    pub(crate) revision: Revision,
    /// The oldest readable revision; 0 if there was no compaction. At most `revision`.
    pub(crate) compacted: Revision,
    /// All history rows with lower revisions are deleted. At most `compacted`.
    pub(crate) purged: Revision,
    pub(crate) log_time_ns: u64,
    /// The size of the keys and rows in `current`.
    pub(crate) live_len_bytes: u64,
    /// The size of all history rows that were ever added. It is the same on all replicas.
    pub(crate) recorded_len_bytes: u64,
    /// The part of that which this replica has deleted.
    pub(crate) purged_len_bytes: u64,
}

/// Why the row cannot be used.
pub(crate) enum MetaError {
    Format(u8),
    Tables(TableError),
}

impl From<TableError> for MetaError {
    fn from(source: TableError) -> Self {
        MetaError::Tables(source)
    }
}

impl Meta {
    /// The numbers of an empty store.
    pub(crate) fn new() -> Self {
        Meta {
            applied: LogIndex(0),
            term: Term(0),
            revision: Revision(1),
            compacted: Revision(0),
            purged: Revision(0),
            log_time_ns: 0,
            live_len_bytes: 0,
            recorded_len_bytes: 0,
            purged_len_bytes: 0,
        }
    }

    /// Reads the row, which also contains the state hash: it covers the rows of `current`,
    /// `leases`, `sessions` and `auth`, and in `meta` the alarms and members. Without a row, the
    /// store is empty.
    pub(crate) fn open(rows: &dyn Read) -> Result<(Self, StateHash), MetaError> {
        let Some(row) = rows.get(row::META, MACHINE_KEY)? else {
            return Ok((Meta::new(), StateHash::default()));
        };
        match row.first() {
            Some(&FORMAT) => {
                Meta::decode(&row).map_err(|_| row::corrupt("meta row", MACHINE_KEY).into())
            }
            Some(other) => Err(MetaError::Format(*other)),
            None => Err(row::corrupt("meta row", MACHINE_KEY).into()),
        }
    }

    pub(crate) fn row(&self, hash: StateHash) -> (Bytes, Bytes) {
        let mut out = Vec::with_capacity(96);
        out.put_u8(FORMAT);
        out.put_varint(self.applied.0);
        out.put_varint(self.term.0);
        for revision in [self.revision, self.compacted, self.purged] {
            out.put_signed(revision.0);
        }
        out.put_varint(self.log_time_ns);
        out.put_varint(self.live_len_bytes);
        out.put_varint(self.recorded_len_bytes);
        out.put_varint(self.purged_len_bytes);
        out.extend_from_slice(&hash.0.to_le_bytes());
        (Bytes::from_static(MACHINE_KEY), Bytes::from(out))
    }

    fn decode(row: &Bytes) -> Result<(Self, StateHash), DecodeError> {
        let hash_start = row.len().checked_sub(16).ok_or(DecodeError::Truncated)?;
        let hash: [u8; 16] = row[hash_start..].try_into().map_err(|_| DecodeError::Truncated)?;
        let mut reader = Reader::new(row.slice(1..hash_start));
        let meta = Meta {
            applied: LogIndex(reader.varint()?),
            term: Term(reader.varint()?),
            revision: Revision(reader.signed()?),
            compacted: Revision(reader.signed()?),
            purged: Revision(reader.signed()?),
            log_time_ns: reader.varint()?,
            live_len_bytes: reader.varint()?,
            recorded_len_bytes: reader.varint()?,
            purged_len_bytes: reader.varint()?,
        };
        reader.finish()?;
        Ok((meta, StateHash(u128::from_le_bytes(hash))))
    }
}

/// Whether `key` is the key of this row in the table `meta`.
pub(crate) fn is_machine_row(key: &[u8]) -> bool {
    key == MACHINE_KEY
}

pub(crate) fn configuration_row(configuration: &Bytes) -> (Bytes, Bytes) {
    (Bytes::from_static(CONFIGURATION_KEY), configuration.clone())
}

/// The stored configuration; empty if there is none.
pub(crate) fn configuration(rows: &dyn Read) -> Result<Bytes, TableError> {
    Ok(rows.get(row::META, CONFIGURATION_KEY)?.unwrap_or_default())
}

/// The row of [`crate::View::backup_settings`].
pub(crate) const BACKUP_KEY: &[u8] = b"backup";
