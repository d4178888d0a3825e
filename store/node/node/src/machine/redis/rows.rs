//! Writes Redis data to tables.
//!
//! The log makes data durable. The tables only follow it, so that the log can be compacted and a
//! restart has little to apply again. Changes are collected and written together: ten updates of
//! one member are one row.
//!
//! A busy leader always has entries in flight. So it encodes rows *ahead*, and stores them when
//! their last entry is committed. If that entry is lost, they are stored together with the rows
//! that undo it.

use super::causes::Causes;
use super::entry::{EntryKind, EntrySequence};
use super::replicated_clock::Moment;
use super::split::Split;
use crate::stored_configuration::{keep, kept_configuration};
use quorate_consensus::raft::SnapshotMeta;
use quorate_redis_data::{Dataset, UnixMs};
use quorate_table::{Batch, Read, TableError, TableId};
use quorate_types::codec::{Codec, DecodeError, Reader, Write};
use quorate_types::{Bytes, LogIndex, Term, Time};
use std::time::Duration;

/// The table of the row that [`Position`] describes.
const TABLE: TableId = TableId(27);
const POSITION: &[u8] = b"standing";
/// The row that says that the data was deleted, because other nodes keep the group.
const DELETED: &[u8] = b"deleted";
/// Rows are written after this many effects. Writing them delays everything else for a millisecond
/// or two.
const EFFECTS_MAX: usize = 16_384;
/// Rows are also written when the changed strings have this size, because their rows are copies.
pub(super) const UNWRITTEN_LEN_BYTES: usize = 8 << 20;
/// Rows are written at the latest after this time.
const INTERVAL: Duration = Duration::from_secs(1);
/// The interval while old pages are being freed, and clients write little.
const CLEANUP_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct Rows {
    /// Since rows were written last.
    effects: usize,
    due_at: Option<Time>,
    /// The value for [`Position::is_deleted`].
    is_deleted: bool,
    /// The last valid entry that was applied, if it is the barrier of a backup.
    barrier: Option<LogIndex>,
    ahead: Option<(Batch, Ahead)>,
}

/// The state of rows that were encoded with entries in flight.
#[derive(Debug)]
enum Ahead {
    /// The number of their last entry, and the fence as of then.
    InFlight {
        entry: u64,
        fence: u64,
    },
    Committed(SnapshotMeta),
    Undone,
}

impl Rows {
    pub fn new(is_deleted: bool) -> Rows {
        Rows { is_deleted, ..Rows::default() }
    }

    pub fn is_deleted(&self) -> bool {
        self.is_deleted
    }

    pub fn barrier(&self) -> Option<LogIndex> {
        self.barrier
    }

    /// A valid entry is applied.
    pub fn on_entry(&mut self, index: LogIndex, kind: EntryKind) {
        self.barrier = matches!(kind, EntryKind::Barrier(_)).then_some(index);
    }

    /// Counts effects that were applied.
    pub fn note(&mut self, effects: usize) {
        self.effects += effects;
    }

    /// There is something to write, at least a new log position.
    pub fn wake(&mut self, now: Time) {
        self.due_at.get_or_insert(now + INTERVAL);
    }

    pub fn is_ahead(&self) -> bool {
        self.ahead.is_some()
    }

    pub fn has_undone(&self) -> bool {
        matches!(self.ahead, Some((_, Ahead::Undone)))
    }

    pub fn has_committed(&self) -> bool {
        matches!(self.ahead, Some((_, Ahead::Committed(_))))
    }

    /// Whether rows wait for the commit of the entry with this number.
    pub fn await_entry(&self, number: u64) -> bool {
        matches!(self.ahead, Some((_, Ahead::InFlight { entry, .. })) if entry == number)
    }

    /// Encodes everything that has changed, up to the `entry` in flight.
    pub fn stage_ahead(
        &mut self,
        now: Time,
        dataset: &mut Dataset,
        entry: u64,
        fence: u64,
        spare_bytes: u64,
    ) {
        assert!(self.ahead.is_none(), "rows reach the tables in order");
        self.ahead =
            Some((self.encode(now, dataset, spare_bytes), Ahead::InFlight { entry, fence }));
    }

    /// The entry that the rows wait for is committed, at this position.
    pub fn on_committed(&mut self, position: Position) {
        let Some((mut batch, Ahead::InFlight { fence, .. })) = self.ahead.take() else {
            unreachable!("rows wait for it")
        };
        let position = Position { fence, ..position };
        batch.put(TABLE, Bytes::from_static(POSITION), position.encode());
        self.ahead = Some((batch, Ahead::Committed(position.at)));
    }

    /// This entry and all later ones were undone.
    pub fn on_undone(&mut self, first: u64) {
        if let Some((_, ahead)) = &mut self.ahead
            && matches!(ahead, Ahead::InFlight { entry, .. } if *entry >= first)
        {
            crate::coverage_points::ROWS_UNDONE.reach();
            *ahead = Ahead::Undone;
            quorate_types::bug!(UNDONE_ROWS_DROPPED, self.ahead = None);
        }
    }

    pub fn take_committed(&mut self) -> Option<(SnapshotMeta, Batch)> {
        match self.ahead.take() {
            Some((batch, Ahead::Committed(at))) => Some((at, batch)),
            other => {
                self.ahead = other;
                None
            }
        }
    }

    pub fn next_deadline(&self) -> Option<Time> {
        self.due_at
    }

    pub fn is_due(&self, now: Time) -> bool {
        self.has_undone() || self.effects >= EFFECTS_MAX || self.due_at.is_some_and(|at| at <= now)
    }

    /// Everything that changed, and its position. The disk has space for a cleanup of
    /// `spare_bytes`.
    pub fn stage(
        &mut self,
        now: Time,
        dataset: &mut Dataset,
        position: &Position,
        spare_bytes: u64,
    ) -> Batch {
        let mut batch = self.encode(now, dataset, spare_bytes);
        batch.put(TABLE, Bytes::from_static(POSITION), position.encode());
        batch
    }

    fn encode(&mut self, now: Time, dataset: &mut Dataset, spare_bytes: u64) -> Batch {
        // Rows that were encoded ahead and then undone are stored with the rows that undo them.
        let mut batch = self.ahead.take().map(|(batch, _)| batch).unwrap_or_default();
        let has_work = dataset.stage(&mut batch, spare_bytes);

        let interval = if self.effects < EFFECTS_MAX / 64 { CLEANUP_INTERVAL } else { INTERVAL };
        self.effects = 0;
        self.due_at = has_work.then_some(now + interval);
        batch
    }
}

/// The metadata that is stored beside the data, in one row.
pub(super) struct Position {
    /// The last entry that the rows contain, and the members as of then. No members if no entry has
    /// ever changed them.
    pub at: SnapshotMeta,
    /// The last valid entry with effects.
    pub last: EntrySequence,
    pub moment: Moment,
    /// How far the common time was ahead of the time of `last`, by the leader that made it. This
    /// node's own view would not do: after a start, it may know only its own clock.
    pub ahead_ms: i64,
    pub causes: Causes,
    /// The split that has created this shard, if one has, and its own.
    pub splits: Vec<Split>,
    /// The highest version of the catalog that a fence has named.
    pub fence: u64,
    /// Whether the data was deleted here, because other nodes keep the group. A snapshot of the
    /// leader brings it back.
    pub is_deleted: bool,
}

impl Position {
    fn initial(at: SnapshotMeta) -> Position {
        Position {
            at,
            last: EntrySequence::default(),
            moment: Moment::NONE,
            ahead_ms: 0,
            causes: Causes::default(),
            splits: Vec::new(),
            fence: 0,
            is_deleted: false,
        }
    }

    /// # Errors
    /// [`TableError`] if the row cannot be read or is damaged.
    pub fn read(tables: &dyn Read) -> Result<Position, TableError> {
        let Some(row) = tables.get(TABLE, POSITION)? else {
            return Ok(Position::initial(SnapshotMeta::default()));
        };
        let position = Position::decode(row).map_err(|error| TableError::Corrupt {
            detail: format!("the position of Redis data: {error}").into(),
        })?;
        Ok(Position { is_deleted: tables.get(TABLE, DELETED)?.is_some(), ..position })
    }

    /// The rows of a group whose data was deleted here.
    pub fn without_data(&self) -> Batch {
        let mut batch = Batch::new();
        batch.put(TABLE, Bytes::from_static(POSITION), self.encode());
        batch.put(TABLE, Bytes::from_static(DELETED), Bytes::new());
        batch
    }

    /// Lets the tables count as a copy again.
    pub fn undelete(batch: &mut Batch) {
        batch.delete(TABLE, Bytes::from_static(DELETED));
    }

    fn encode(&self) -> Bytes {
        let Position { at, last, moment, .. } = self;
        let mut row = Vec::new();
        for number in [at.index.0, at.term.0, last.epoch, last.number] {
            row.put_varint(number);
        }
        row.put_signed(moment.at.0);
        row.put_signed(moment.unix.0);
        row.put_signed(self.ahead_ms);
        moment.term.encode(&mut row);
        moment.node.encode(&mut row);
        self.causes.encode(&mut row);
        self.splits.encode(&mut row);
        self.fence.encode(&mut row);
        row.extend_from_slice(&keep(&at.configuration));
        row.into()
    }

    fn decode(row: Bytes) -> Result<Position, DecodeError> {
        let mut row = Reader::new(row);
        let index = LogIndex(row.varint()?);
        let term = Term(row.varint()?);
        let last = EntrySequence { epoch: row.varint()?, number: row.varint()? };
        let at = UnixMs(row.signed()?);
        let unix = UnixMs(row.signed()?);
        let ahead_ms = row.signed()?;
        let moment = Moment { at, unix, term: row.read()?, node: row.read()? };
        let (causes, splits, fence) = row.read()?;
        let configuration = kept_configuration(&row.rest()).unwrap_or_default();
        Ok(Position {
            at: SnapshotMeta { index, term, configuration },
            last,
            moment,
            ahead_ms,
            causes,
            splits,
            fence,
            is_deleted: false,
        })
    }
}

/// Whether the data was deleted on this node, because other nodes keep the group.
///
/// # Errors
/// [`TableError`] if the rows cannot be read or are damaged.
pub fn is_deleted(tables: &dyn Read) -> Result<bool, TableError> {
    Ok(Position::read(tables)?.is_deleted)
}

/// How far the common time of the members was ahead of the time that commands were executed with,
/// at the last entry that these rows contain. Exported expiry times need this correction.
///
/// # Errors
/// [`TableError`] if the rows cannot be read or are damaged.
pub fn wall_clock_ahead_ms(tables: &dyn Read) -> Result<i64, TableError> {
    Ok(Position::read(tables)?.ahead_ms)
}

/// The last valid entry that these rows contain, and the causes of all of them.
///
/// # Errors
/// [`TableError`] if the rows cannot be read or are damaged.
pub fn last_entry(tables: &dyn Read) -> Result<(EntrySequence, Causes), TableError> {
    Position::read(tables).map(|position| (position.last, position.causes))
}

/// The splits that these rows have taken part in.
///
/// # Errors
/// [`TableError`] if the rows cannot be read or are damaged.
pub fn splits(tables: &dyn Read) -> Result<Vec<Split>, TableError> {
    Ok(Position::read(tables)?.splits)
}

/// The changed rows of data that has no log yet, as the state after the entry with this index and
/// term.
pub(crate) fn restored_rows(dataset: &mut Dataset, index: LogIndex, term: Term) -> Batch {
    let position = Position::initial(SnapshotMeta { index, term, ..SnapshotMeta::default() });
    Rows::default().stage(Time(0), dataset, &position, u64::MAX)
}
