//! Stores the replica's rows in tables, for restarts, for merging, and for replicas that are far
//! behind.
//!
//! Rows are written about once a second, or after 2,000 changed rows, in one batch with their
//! version and log position. After they are durable, the log is compacted up to this position. A
//! replica that needs compacted updates gets the rows that have changed since. The receiver
//! keeps such rows until all have arrived, and then merges them in steps (`incoming.rs`).

use super::incoming::{self, DELETED_ROWS, Unmerged};
use quorate_crdt::{MergedData, TABLES, rows_since};
use quorate_leaderless::{Fetch, Leaderless, Record, Recovered, Replicas, RequestId, Rows};
use quorate_table::{
    Batch, Direction, DiskRoom, Persist, Read, Snapshot, TableError, TableId, Tables,
};
use quorate_types::codec::{self, Codec, DecodeError, Write, decode_whole};
use quorate_types::{Bytes, Dot, LogIndex, NodeId, ReplicaId, Time, VersionVector};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

/// The first row: position, clock, version, replicas, and `true` while the data is being deleted.
const STORED: TableId = TableId(29);
const STORED_KEY: &[u8] = b"stored";
/// Another row: the updates whose tombstones may be deleted.
const STABLE_KEY: &[u8] = b"stable";
/// The delay before a changed row is written, because it may change again.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// If this many rows have changed, they are written immediately, because clients wait during a
/// write. With a lower limit, keys that change often would cost more.
const CHANGED_ROWS_MAX: usize = 2_000;
/// While there are changes, rows are made durable and the log is compacted at least this often.
const PERSIST_INTERVAL: Duration = Duration::from_secs(30);
/// A snapshot for another replica is dropped if it is not read for this time, because it keeps old
/// rows on disk.
const OUTGOING_TIMEOUT: Duration = Duration::from_secs(60);
/// Rows are also made durable after this many log entries.
const PERSIST_ENTRIES: u64 = 100_000;

/// The pause between two deletions of rows that other nodes store now.
const DELETE_PAUSE: Duration = Duration::from_millis(20);
/// The pause between the merges of two chunks.
const MERGE_PAUSE: Duration = Duration::from_millis(1);
/// After a start, a merge waits this long, so that the replica knows the room of its node.
const MERGE_START_DELAY: Duration = Duration::from_secs(1);

/// The state that the rows contain.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Stored {
    pub position: LogIndex,
    /// The newest time that was used or received.
    pub clock: u64,
    pub version: VersionVector,
    /// The newest known set of replicas.
    pub replicas: Replicas,
    /// The updates that every replica had. Their tombstones may be deleted.
    pub stable: VersionVector,
    /// Other nodes store the data now. The rows of [`quorate_crdt::TABLES`] are invalid, and are
    /// being deleted.
    is_emptying: bool,
}

/// A receiver of rows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Reader {
    /// Another replica, which is far behind.
    Replica(NodeId),
    /// The backup with this number.
    Backup(u64),
}

/// A snapshot that a reader receives in chunks.
struct Outgoing {
    request: RequestId,
    snapshot: Arc<dyn Snapshot>,
    /// The updates that the receiver had.
    seen: VersionVector,
    newest: Rows,
    next: Option<Bytes>,
    read_at: Time,
}

/// Merged rows of another replica that are not durable yet.
struct Merge {
    version: VersionVector,
    /// Whether the rows have waited in a table.
    is_in_steps: bool,
    /// Invariant: the merge is not persisting while there are any.
    unmerged: Option<Unmerged>,
    is_persisting: bool,
}

impl Merge {
    fn in_steps(version: VersionVector, unmerged: Unmerged) -> Merge {
        Merge { version, is_in_steps: true, unmerged: Some(unmerged), is_persisting: false }
    }
}

/// The next step after rows have become durable.
pub enum Durable {
    Done,
    /// More rows were written in the meantime, which must also be made durable soon.
    Again(LogIndex),
    /// The rows of another replica are also durable.
    Merged,
}

pub struct RowStore {
    tables: Box<dyn Tables>,
    write_at: Option<Time>,
    /// The log position of the committed rows.
    committed: LogIndex,
    persisted: (LogIndex, Time),
    is_persisting: bool,
    /// Whether the next write must be made durable, because the log has grown.
    is_hurried: bool,
    outgoing: BTreeMap<Reader, Outgoing>,
    merge: Option<Merge>,
    /// The state to store after all rows are deleted.
    emptying: Option<Stored>,
    /// Why rows and data no longer match the version of the core. No rows are written any more.
    failure: Option<TableError>,
}

impl RowStore {
    /// Opens the rows in `tables`, and returns their state.
    ///
    /// # Errors
    /// [`TableError`] if they cannot be read.
    pub fn open(tables: Box<dyn Tables>, now: Time) -> Result<(RowStore, Stored), TableError> {
        let mut tables = tables;
        let mut stored = Stored::read(&*tables)?;
        if stored.is_emptying {
            while !delete_rows(&mut *tables)? {}
            stored.is_emptying = false;
            write_stored(&mut *tables, Batch::new(), &stored)?;
        }

        let unmerged = Unmerged::recover(&mut *tables, now + MERGE_START_DELAY)?;
        let store = RowStore {
            tables,
            write_at: None,
            committed: stored.position,
            persisted: (stored.position, now),
            is_persisting: false,
            is_hurried: false,
            outgoing: BTreeMap::new(),
            merge: unmerged.map(|unmerged| Merge::in_steps(stored.version.clone(), unmerged)),
            emptying: None,
            failure: None,
        };
        Ok((store, stored))
    }

    pub fn tables(&self) -> &dyn Read {
        &*self.tables
    }

    pub fn disk_room(&self) -> Option<DiskRoom> {
        self.tables.disk_room()
    }

    pub fn persist_handle(&self) -> Arc<dyn Persist> {
        self.tables.persist_handle()
    }

    pub fn next_deadline(&self) -> Option<Time> {
        self.write_at.filter(|_| self.failure.is_none())
    }

    pub fn is_due(&self, now: Time) -> bool {
        self.next_deadline().is_some_and(|at| at <= now)
    }

    /// A row could not be read or written. Later rows would claim updates that they contain only in
    /// part.
    pub fn stop(&mut self, error: TableError) {
        self.failure = Some(error);
    }

    pub fn is_stopped(&self) -> bool {
        self.failure.is_some()
    }

    /// The data has changed, and this number of rows must be written.
    pub fn on_changed(&mut self, now: Time, rows: usize) {
        let soon = if rows >= CHANGED_ROWS_MAX { now } else { now + WRITE_INTERVAL };
        self.write_at = Some(self.write_at.map_or(soon, |at| at.min(soon)));
    }

    /// The shared log has grown. Its segments stay until the rows of their entries are durable.
    pub fn hurry(&mut self, now: Time) {
        if self.write_at.is_some() && !self.is_emptying() {
            self.is_hurried = true;
            self.write_at = Some(now);
        }
    }

    /// Whether there are merged rows of another replica that are not durable yet.
    pub fn is_merging(&self) -> bool {
        self.merge.is_some()
    }

    /// Whether their merge takes several steps. The data lacks a part of them in between. So no
    /// update may be logged until they are durable: a start would merge it before its causes.
    pub fn is_merging_in_steps(&self) -> bool {
        self.merge.as_ref().is_some_and(|merge| merge.is_in_steps)
    }

    /// When [`RowStore::merge_chunk`] is due. `None` if there is nothing to merge.
    pub fn merge_deadline(&self) -> Option<Time> {
        Some(self.merge.as_ref()?.unmerged.as_ref()?.due)
    }

    /// The version of these rows.
    pub fn merging_version(&self) -> Option<&VersionVector> {
        self.merge.as_ref().map(|merge| &merge.version)
    }

    /// Writes all changed rows. Returns a position if they must be made durable now.
    pub fn write(
        &mut self,
        now: Time,
        data: &mut MergedData,
        core: &Leaderless,
    ) -> Result<Option<LogIndex>, TableError> {
        self.outgoing.retain(|_, outgoing| now.since(outgoing.read_at) < OUTGOING_TIMEOUT);
        self.commit(Batch::new(), data, core)?;

        // A reader can stop while there are no other changes.
        let check_again = (!self.outgoing.is_empty()).then_some(now + OUTGOING_TIMEOUT);
        let (persisted, at) = self.persisted;
        let is_due =
            now.since(at) >= PERSIST_INTERVAL || self.committed.0 - persisted.0 >= PERSIST_ENTRIES;
        let has_merged = self.is_merging() && self.merge_deadline().is_none();
        if self.is_persisting || !(is_due || self.is_hurried || has_merged) {
            // The log can be compacted later, even if there are no more changes.
            let later = (at + PERSIST_INTERVAL).max(now + WRITE_INTERVAL);
            self.write_at = (self.committed > persisted).then_some(later).or(check_again);
            return Ok(None);
        }

        self.persisted = (self.committed, now);
        self.write_at = check_again;
        Ok(Some(self.persist()))
    }

    fn persist(&mut self) -> LogIndex {
        self.is_persisting = true;
        self.is_hurried = false;
        if let Some(merge) = &mut self.merge {
            merge.is_persisting = merge.unmerged.is_none();
        }
        self.committed
    }

    /// Commits the changed rows together with `batch`.
    fn commit(
        &mut self,
        mut batch: Batch,
        data: &mut MergedData,
        core: &Leaderless,
    ) -> Result<(), TableError> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }

        let mut version = core.version().clone();
        if let Some(merge) = &self.merge {
            version.merge(&merge.version);
        }
        let stored = Stored {
            position: core.position(),
            clock: data.clock().last(),
            version,
            replicas: core.replicas().clone(),
            stable: core.stable().clone(),
            is_emptying: false,
        };

        data.stage(&mut batch);
        write_stored(&mut *self.tables, batch, &stored)
            .inspect_err(|error| self.stop(error.clone()))?;
        data.release();
        self.committed = stored.position;
        self.write_at = None;
        Ok(())
    }

    /// The rows of the last [`Effect::Persist`](crate::Effect::Persist) are durable.
    pub fn on_durable(&mut self) -> Durable {
        self.is_persisting = false;
        match &self.merge {
            Some(merge) if merge.is_persisting => {
                self.merge = None;
                Durable::Merged
            }
            Some(merge) if merge.unmerged.is_none() => Durable::Again(self.persist()),
            _ => Durable::Done,
        }
    }

    /// A snapshot of all current data.
    fn snapshot(
        &mut self,
        data: &mut MergedData,
        core: &Leaderless,
    ) -> Result<Arc<dyn Snapshot>, TableError> {
        self.commit(Batch::new(), data, core)?;
        Ok(self.tables.snapshot())
    }

    /// A chunk of the rows that the reader needs. `None` if their state no longer exists, or while
    /// the rows are ahead of the core's version. `state` identifies the state, and is only used for
    /// the first chunk.
    pub fn read(
        &mut self,
        now: Time,
        data: &mut MergedData,
        core: &Leaderless,
        to: Reader,
        fetch: &Fetch,
        state: u64,
    ) -> Result<Option<Rows>, TableError> {
        // A new request gets a snapshot. A repeated one gets its chunk again.
        let is_repeated =
            self.outgoing.get(&to).is_some_and(|outgoing| outgoing.request == fetch.request);
        if fetch.sequence == 0 && !is_repeated {
            if self.is_merging() {
                return Ok(None);
            }
            let snapshot = self.snapshot(data, core)?;
            let version = core.version().clone();
            let chunk = rows_since(&*snapshot, &fetch.version, None)?;
            let is_last = chunk.next.is_none();
            let newest = Rows {
                request: fetch.request,
                sequence: 0,
                state,
                version,
                data: chunk.rows,
                is_last,
            };
            let request = fetch.request;
            let seen = fetch.version.clone();
            self.outgoing.insert(
                to,
                Outgoing { request, snapshot, seen, newest, next: chunk.next, read_at: now },
            );
        }

        let Some(outgoing) =
            self.outgoing.get_mut(&to).filter(|outgoing| outgoing.request == fetch.request)
        else {
            return Ok(None);
        };
        outgoing.read_at = now;
        self.write_at.get_or_insert(now + OUTGOING_TIMEOUT);

        if fetch.sequence == outgoing.newest.sequence + 1
            && let Some(from) = outgoing.next.take()
        {
            let chunk = rows_since(&*outgoing.snapshot, &outgoing.seen, Some(&from))?;
            outgoing.newest.sequence += 1;
            outgoing.newest.data = chunk.rows;
            outgoing.newest.is_last = chunk.next.is_none();
            outgoing.next = chunk.next;
        }
        Ok((fetch.sequence == outgoing.newest.sequence).then(|| outgoing.newest.clone()))
    }

    /// Receives a chunk of another replica's rows. With the last one, begins their merge. An
    /// outdated replica drops its data first. After an error, the data must not be used.
    pub fn receive(
        &mut self,
        now: Time,
        rows: Rows,
        unix_ms: i64,
        data: &mut MergedData,
        core: &Leaderless,
    ) -> Result<(), TableError> {
        if rows.sequence == 0 && rows.is_last && !core.is_outdated() {
            incoming::discard(&mut *self.tables)?;
            self.begin_merge(rows.version);
            return data.merge_rows(self.tables(), &rows.data);
        }

        incoming::keep(&mut *self.tables, rows.sequence, rows.data)?;
        if !rows.is_last {
            return Ok(());
        }

        let mut batch = Batch::new();
        if core.is_outdated() {
            // The writes that only this replica has become further chunks.
            let stored = self.tables.snapshot();
            let mut sequence = rows.sequence;
            data.rows_without(&*stored, &rows.version, &mut |chunk| {
                sequence += 1;
                incoming::keep(&mut *self.tables, sequence, chunk)
            })?;
            *data = data.emptied();
            incoming::mark_replaced(&mut batch);
        }

        assert!(!self.is_merging_in_steps(), "no rows arrive during such a merge");
        let unmerged = Unmerged::begin(&mut batch, now, unix_ms);
        self.merge = Some(Merge::in_steps(rows.version, unmerged));
        self.commit(batch, data, core)?;
        incoming::delete_replaced(&mut *self.tables)
    }

    /// Merges and spills the next chunk of another replica. Returns whether the merge is complete.
    /// After an error, the data must not be used.
    pub fn merge_chunk(
        &mut self,
        now: Time,
        data: &mut MergedData,
        core: &Leaderless,
    ) -> Result<bool, TableError> {
        let merge = self.merge.as_mut().expect("a merge is due");
        let unmerged = merge.unmerged.as_mut().expect("a merge is due");
        let unix_ms = unmerged.unix_ms;
        unmerged.due = now + MERGE_PAUSE;

        let mut batch = Batch::new();
        let is_complete = !unmerged.merge_next(&*self.tables, data, &mut batch)?;
        if is_complete {
            merge.unmerged = None;
        }
        self.commit(batch, data, core)?;
        if !is_complete {
            data.spill(unix_ms);
        }

        // The log must be compacted even if the replica pauses now.
        self.on_changed(now, 0);
        Ok(is_complete)
    }

    pub fn delete_all(&mut self) -> Result<(), TableError> {
        while !delete_rows(&mut *self.tables)? {}
        Ok(())
    }

    /// Other nodes store the data now. The replica continues without data, in the state `from`.
    pub fn begin_emptying(&mut self, now: Time, clock: u64, from: &Recovered) {
        let version = from.version.clone();
        let replicas = from.replicas.clone();
        let stable = from.stable.clone();
        let stored =
            Stored { position: from.position, clock, version, replicas, stable, is_emptying: true };
        self.emptying = Some(stored);
        self.write_at = Some(now);
        self.merge = None;
        self.outgoing.clear();
    }

    /// Whether there are still rows that other nodes store now. The replica must not write new ones
    /// during this time.
    pub fn is_emptying(&self) -> bool {
        self.emptying.is_some()
    }

    /// Deletes some of these rows. After the last one, returns a position, and the tables must be
    /// made durable.
    pub fn delete_some(&mut self, now: Time) -> Result<Option<LogIndex>, TableError> {
        let Some(mut stored) = self.emptying.take() else { return Ok(None) };
        // After a restart, the remaining rows must not be used as data.
        write_stored(&mut *self.tables, Batch::new(), &stored)?;
        if !delete_rows(&mut *self.tables)? {
            self.emptying = Some(stored);
            self.write_at = Some(now + DELETE_PAUSE);
            return Ok(None);
        }

        stored.is_emptying = false;
        write_stored(&mut *self.tables, Batch::new(), &stored)?;
        self.committed = stored.position;
        self.persisted = (stored.position, now);
        self.write_at = None;
        Ok(Some(self.persist()))
    }

    /// The data now contains the rows of another replica with this `version`.
    pub fn begin_merge(&mut self, version: VersionVector) {
        assert!(!self.is_merging_in_steps(), "no rows arrive during such a merge");
        let merge = Merge { version, is_in_steps: false, unmerged: None, is_persisting: false };
        self.merge = Some(merge);
    }
}

/// Checks that the merged rows of another replica still exist, because the log does not contain
/// their updates.
pub fn check_merged(record: &Record, stored: &Stored) -> Result<(), TableError> {
    match record {
        Record::RowsMerged(version) if !stored.version.includes(version) => {
            let detail = "rows are missing that this node got from another one".into();
            Err(TableError::Corrupt { detail })
        }
        _ => Ok(()),
    }
}

/// Precedes the updates that a restore writes. No node has their origin.
pub(crate) const RESTORED_DOT: Dot =
    Dot { replica: ReplicaId { node: NodeId(u64::MAX), incarnation: 1 }, sequence: 0 };

/// Writes the changed rows of restored data, which has the updates up to `last`.
pub(crate) fn write_restored(
    tables: &mut dyn Tables,
    data: &mut MergedData,
    last: Dot,
) -> Result<(), TableError> {
    let mut batch = Batch::new();
    let mut stored = Stored { clock: data.clock().last(), ..Stored::default() };
    stored.version.raise(last.replica, last.sequence);
    data.stage(&mut batch);
    write_stored(tables, batch, &stored)?;
    data.release();
    Ok(())
}

fn write_stored(
    tables: &mut dyn Tables,
    mut batch: Batch,
    stored: &Stored,
) -> Result<(), TableError> {
    batch.put(STORED, Bytes::from_static(STORED_KEY), stored.encode());
    let mut stable = Vec::new();
    stored.stable.encode(&mut stable);
    batch.put(STORED, Bytes::from_static(STABLE_KEY), stable.into());
    tables.commit(batch)
}

/// Deletes some rows of data. Returns whether none are left.
fn delete_rows(tables: &mut dyn Tables) -> Result<bool, TableError> {
    let mut batch = Batch::new();
    for table in TABLES.into_iter().chain([incoming::TABLE]) {
        let rows = tables.range(table, (Bound::Unbounded, Bound::Unbounded), Direction::Forward);
        for row in rows.take(DELETED_ROWS - batch.len()) {
            batch.delete(table, row?.0);
        }
    }
    let is_last = batch.len() < DELETED_ROWS;
    tables.commit(batch)?;
    Ok(is_last)
}

impl Stored {
    pub fn read(tables: &(impl Read + ?Sized)) -> Result<Stored, TableError> {
        let row = tables.get(STORED, STORED_KEY)?;
        let stable = tables.get(STORED, STABLE_KEY)?;
        let stored = row.map_or(Ok(Stored::default()), |row| Stored::decode(row, stable));
        stored.map_err(|error| TableError::Corrupt {
            detail: format!("cannot read the state of the rows: {error}").into(),
        })
    }

    fn encode(&self) -> Bytes {
        let mut out = (self.position, self.clock).encoded();
        self.version.encode(&mut out);
        self.replicas.encode(&mut out);
        if self.is_emptying {
            out.put_bool(true);
        }
        out.into()
    }

    fn decode(row: Bytes, stable: Option<Bytes>) -> Result<Stored, DecodeError> {
        let mut reader = codec::Reader::new(row);
        let position = reader.read()?;
        let clock = reader.read()?;
        let version = reader.read()?;
        let replicas = reader.read()?;
        let is_emptying = reader.remaining() > 0 && reader.bool()?;
        reader.finish()?;
        let stable = stable.map(decode_whole).transpose()?;
        Ok(Stored {
            position,
            clock,
            version,
            replicas,
            stable: stable.unwrap_or_default(),
            is_emptying,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{CHANGED_ROWS_MAX, RowStore, WRITE_INTERVAL};
    use quorate_table::{Engine, MemoryEngine};
    use quorate_types::Time;

    #[test]
    fn many_changed_rows_are_written_immediately() {
        let tables = MemoryEngine::default().open("carts").expect("memory");
        let (mut rows, _) = RowStore::open(tables, Time(0)).expect("readable");
        rows.on_changed(Time(0), CHANGED_ROWS_MAX - 1);
        assert!(!rows.is_due(Time(0)) && rows.is_due(Time(0) + WRITE_INTERVAL));
        rows.on_changed(Time(1), CHANGED_ROWS_MAX);
        assert!(rows.is_due(Time(1)));
    }
}
