//! Stops the writes of nodes that do not know yet that the keyspace is read-only.
//!
//! **Invariant:** after a fence, no entry changes data unless its node has checked it against the
//! catalog that the fence names, or a later one.
//!
//! Source: ADR 50.

use crate::operations::envelope::Envelope;
use crate::requests::request::{Command, Outcome, Refusal};
use crate::tables::row;
use crate::tables::staged_rows::StagedRows;
use quorate_table::{Read, TableError};
use quorate_types::Bytes;
use quorate_types::codec::{Codec, decode_whole};

const FENCE_KEY: &[u8] = b"fence";

/// The highest version of the catalog that a fence has named.
pub(crate) struct Fence(Option<u64>);

impl Fence {
    pub(crate) fn open(rows: &dyn Read) -> Result<Fence, TableError> {
        let version = rows.get(row::META, FENCE_KEY)?.map(decode_whole).transpose();
        version.map(Fence).map_err(|_| row::corrupt("meta row", FENCE_KEY))
    }

    pub(crate) fn raise(&mut self, rows: &mut StagedRows, version: u64) -> Outcome {
        if self.0 < Some(version) {
            self.0 = Some(version);
            rows.put_unhashed(row::META, Bytes::from_static(FENCE_KEY), version.encoded().into());
        }
        Outcome::Done
    }

    pub(crate) fn admit(&self, envelope: &Envelope) -> Result<(), Refusal> {
        let is_behind = envelope.catalog_version.unwrap_or(0) < self.0.unwrap_or(0);
        if is_behind && envelope.command.changes_data() { Err(Refusal::Fenced) } else { Ok(()) }
    }
}

impl Command {
    /// Whether a read-only keyspace refuses it. Leases are still renewed there, and expire.
    #[must_use]
    pub fn changes_data(&self) -> bool {
        match self {
            Command::Put(_)
            | Command::Delete(_)
            | Command::Txn(_)
            | Command::Copy(_)
            | Command::LeaseGrant { .. }
            | Command::LeaseRevoke { .. } => true,
            Command::Compact { .. }
            | Command::LeaseRenew { .. }
            | Command::LeaseExpire { .. }
            | Command::Tick
            | Command::BackupSettings(_)
            | Command::Fence { .. }
            | Command::Merge { .. }
            | Command::SessionOpen
            | Command::SessionClose { .. }
            | Command::Alarm(_)
            | Command::Members(_)
            | Command::Auth(_) => false,
        }
    }
}
