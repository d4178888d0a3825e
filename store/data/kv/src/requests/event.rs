//! The changes that watchers receive.

use crate::requests::request::KeyValue;
use quorate_table::TableError;
use quorate_types::{Bytes, Revision};

/// The kind of a change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EventKind {
    Put,
    Delete,
}

/// One change of one key. Events with the same `kv.mod_revision` are atomic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Event {
    pub kind: EventKind,
    /// The pair after the change. For a deletion, only the key and `mod_revision` are set.
    pub kv: KeyValue,
    /// The pair before the change; `None` if there was none.
    pub prev_kv: Option<KeyValue>,
}

impl Event {
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.kv.mod_revision
    }

    #[must_use]
    pub fn key(&self) -> &Bytes {
        &self.kv.key
    }
}

/// Past events, as seen by an immutable view.
pub trait History {
    /// The newest revision in this view.
    fn revision(&self) -> Revision;

    /// The oldest revision whose events can still be read; 0 if there was no compaction.
    fn compacted(&self) -> Revision;

    /// Appends events to `out` in order, starting with revision `from`. Stops after `max_revisions`
    /// revisions with changes, or when the keys and values exceed `max_len_bytes`. A revision is
    /// always complete. Returns the revision to continue from; after the last event, this is larger
    /// than [`History::revision`].
    ///
    /// # Errors
    /// [`HistoryError`]; `out` may have a part of the events.
    fn events(
        &self,
        from: Revision,
        max_revisions: usize,
        max_len_bytes: usize,
        out: &mut Vec<Event>,
    ) -> Result<Revision, HistoryError>;
}

/// Why past events could not be read.
#[derive(Debug)]
pub enum HistoryError {
    /// `from` is before [`History::compacted`].
    Compacted { at: Revision },
    /// The tables failed.
    Tables(TableError),
}

impl From<TableError> for HistoryError {
    fn from(source: TableError) -> Self {
        HistoryError::Tables(source)
    }
}
