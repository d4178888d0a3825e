//! Hashes of the replicated data, with which operators compare members.
//!
//! **Problem:** members with the same state can have different rows, because each deletes compacted
//! history when it has time. So a hash of the rows would differ.
//!
//! **Idea:** hash what can be read. First come the pairs as of the oldest readable revision, in the
//! order of their keys. Then come all later changes up to the requested revision, in their order.
//! Together, these describe exactly the versions that any read of these revisions can see.
//!
//! **Invariant:** two members with the same log, and so the same compacted revision, have equal
//! hashes for the same revision, however many rows they have deleted. Rows are read one by one, so
//! memory use is limited.
//!
//! **Source:** etcd's `HashKV` has the same guarantee and the same checksum (CRC-32C). Its values
//! differ because its rows do.

use crate::requests::event::{Event, EventKind};
use crate::requests::request::{KeyRange, KeyValue};
use crate::tables::meta;
use crate::tables::old_revisions;
use crate::tables::revision_times::REVISION_TIMES_KEY;
use crate::tables::row::{self, Position};
use crate::tables::state::{Pairs, ReadError, ReadRevision};
use crate::view::View;
use quorate_table::{Direction, TableError, TableId};
use quorate_types::Revision;
use std::ops::Bound;

/// The tables in [`View::hash`]. The other ones are part of the history or follow from these.
const HASHED: [TableId; 6] =
    [row::META, row::CURRENT, row::LEASES, row::LEASE_KEYS, row::SESSIONS, row::AUTH];

/// A hash of the history of all keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HistoryHash {
    /// CRC-32C.
    pub hash: u32,
    /// The oldest revision in the hash; 0 if there was no compaction.
    pub compacted: Revision,
    pub revision: Revision,
}

/// A checksum of fields. It includes the length of each one, so that different sequences of fields
/// differ.
#[derive(Clone, Copy, Default)]
struct Checksum(u32);

impl Checksum {
    fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.0 = crc32c::crc32c_append(self.0, bytes);
    }

    fn number(&mut self, number: u64) {
        self.0 = crc32c::crc32c_append(self.0, &number.to_le_bytes());
    }

    fn pair(&mut self, pair: &KeyValue) {
        self.bytes(&pair.key);
        let lease = pair.lease.map_or(0, |id| id.0);
        for number in [pair.create_revision.0, pair.mod_revision.0, pair.version, lease] {
            self.number(number as u64);
        }
        self.bytes(&pair.value);
    }

    fn event(&mut self, event: &Event) {
        match event.kind {
            EventKind::Put => self.pair(&event.kv),
            EventKind::Delete => {
                self.bytes(&event.kv.key);
                self.number(event.kv.mod_revision.0 as u64);
            }
        }
    }
}

impl View {
    /// The hash of everything that can be read at the revisions from [`View::compacted`] to
    /// `revision` (inclusive). 0 or less means the current revision. Takes time proportional to the
    /// size of the store.
    ///
    /// # Errors
    /// [`ReadError`] if the revision is in the future or compacted, or if the tables failed.
    pub fn hash_history(&self, revision: i64) -> Result<HistoryHash, ReadError> {
        self.state().at(revision, false)?;
        let upto = if revision <= 0 { self.revision() } else { Revision(revision) };
        let mut checksum = Checksum::default();
        for pair in self.oldest_pairs()? {
            checksum.pair(&pair?);
        }
        let from = Position::start_of(self.compacted().next()).key();
        let to = Position::start_of(upto.next()).key();
        let changes = (Bound::Included(&from[..]), Bound::Excluded(&to[..]));
        for item in self.rows.range(row::HISTORY, changes, Direction::Forward) {
            let (key, value) = item?;
            checksum.event(&self.event(Position::of(&key)?.revision, row::change(&value)?)?);
        }
        Ok(HistoryHash { hash: checksum.0, compacted: self.compacted(), revision: upto })
    }

    /// The hash of the whole store: the history of the keys and all replicated rows. Two members
    /// have equal hashes if they have applied the same entries. Takes time proportional to the size
    /// of the store.
    ///
    /// # Errors
    /// [`ReadError`] if the tables failed.
    pub fn hash(&self) -> Result<u32, ReadError> {
        let history = self.hash_history(0)?;
        let mut checksum = Checksum(history.hash);
        for revision in [history.compacted, history.revision] {
            checksum.number(revision.0 as u64);
        }
        for table in HASHED {
            checksum.number(u64::from(table.0));
            for item in
                self.rows.range(table, (Bound::Unbounded, Bound::Unbounded), Direction::Forward)
            {
                let (key, value) = item?;
                // The rows of the machine also describe how many compacted rows this member has
                // deleted. The times of revisions are not data.
                if table != row::META || !(meta::is_machine_row(&key) || key == REVISION_TIMES_KEY)
                {
                    checksum.bytes(&key);
                    checksum.bytes(&value);
                }
            }
        }
        Ok(checksum.0)
    }

    /// The pairs as of the oldest readable revision. Revision 0 has none.
    fn oldest_pairs(&self) -> Result<Pairs<'_>, TableError> {
        let compacted = self.compacted();
        if compacted == Revision(0) {
            return Ok(Box::new(std::iter::empty()));
        }
        let state = self.state();
        let all = KeyRange::prefix(b"");
        if compacted == self.revision() {
            state.pairs(&all, ReadRevision::Now)
        } else {
            old_revisions::scan(&state, &all, compacted)
        }
    }
}
