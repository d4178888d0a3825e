//! The keys that the last log entries of a shard have changed.
//!
//! **Invariant:** a journal has no gap. It contains every entry between its start and its end.

use quorate_types::{Bytes, LogIndex, Term, Time, layout};
use std::collections::VecDeque;

/// The memory that a key or an entry needs besides the names.
const OVERHEAD_BYTES: usize = 48;
/// An entry with more keys counts as a change of all keys.
const KEYS_LEN_MAX_BYTES: usize = 1 << 20;

/// Identifies an applied log entry. Later ones are larger, even if the log has lost entries that
/// were only in memory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Position {
    pub term: Term,
    pub index: LogIndex,
}

/// The keys that a log entry has changed. `None` stands for all keys.
pub type ChangedKeys = Option<Vec<Bytes>>;

/// A log entry in a journal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Changed {
    pub(crate) term: Term,
    pub(crate) keys: ChangedKeys,
}

layout! {
    struct Position { term, index }
    struct Changed { term, keys }
}

impl Changed {
    /// Copies the names, because they would keep the whole log entry in memory.
    pub(crate) fn new(term: Term, keys: ChangedKeys) -> Changed {
        let keys = keys.filter(|keys| len_bytes(keys) <= KEYS_LEN_MAX_BYTES);
        Changed {
            term,
            keys: keys.map(|keys| keys.iter().map(|key| Bytes::copy_from_slice(key)).collect()),
        }
    }

    pub(crate) fn len_bytes(&self) -> usize {
        OVERHEAD_BYTES + self.keys.as_deref().map_or(0, len_bytes)
    }
}

fn len_bytes(keys: &[Bytes]) -> usize {
    keys.iter().map(|key| OVERHEAD_BYTES + key.len()).sum()
}

#[derive(Default)]
pub(crate) struct Journal {
    /// The entry before the first one.
    start: Position,
    /// With the time at which each one was added.
    entries: VecDeque<(Changed, Time)>,
    len_bytes: usize,
}

impl Journal {
    /// An empty journal that continues after `start`.
    pub(crate) fn new(start: Position) -> Journal {
        Journal { start, ..Journal::default() }
    }

    /// The last entry.
    pub(crate) fn end(&self) -> Position {
        self.position(self.entries.len())
    }

    /// The last one of the first `count` entries.
    fn position(&self, count: usize) -> Position {
        let term = count.checked_sub(1).map_or(self.start.term, |last| self.entries[last].0.term);
        Position { term, index: LogIndex(self.start.index.0 + count as u64) }
    }

    pub(crate) fn len_bytes(&self) -> usize {
        self.len_bytes
    }

    /// Adds the entry after the last one.
    pub(crate) fn push(&mut self, now: Time, changed: Changed) {
        self.len_bytes += changed.len_bytes();
        self.entries.push_back((changed, now));
    }

    /// When the first entry was added.
    pub(crate) fn oldest(&self) -> Option<Time> {
        self.entries.front().map(|(_, at)| *at)
    }

    /// Removes the first entry.
    pub(crate) fn pop(&mut self) {
        self.start = self.position(self.entries.len().min(1));
        self.len_bytes -= self.entries.pop_front().map_or(0, |(changed, _)| changed.len_bytes());
    }

    /// The position of the entry at `index`, and the entries after it. If the journal lacks some of
    /// these: its end, and no entries.
    pub(crate) fn after(
        &self,
        index: Option<LogIndex>,
    ) -> (Position, impl Iterator<Item = &Changed>) {
        let count =
            index.and_then(|index| usize::try_from(index.0.checked_sub(self.start.index.0)?).ok());
        let count = count.unwrap_or(usize::MAX).min(self.entries.len());
        (self.position(count), self.entries.range(count..).map(|(changed, _)| changed))
    }
}
