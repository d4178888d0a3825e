//! Changes that are not committed yet, and reading through them.
//!
//! A state machine applies many log entries before it commits their changes as one batch, and each
//! entry must see the previous ones. The overlay keeps the newest pending change of each row in
//! order. Reads merge it with the tables below. Finally, everything becomes a [`Batch`] with one
//! change for each row, sorted by table and key.

use crate::memory::is_empty;
use crate::{Batch, Bounds, Change, Direction, Read, Row, Rows, TableError, TableId};
use quorate_types::Bytes;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::iter::Peekable;

/// Pending changes of one table: the new value, or `None` for a deletion.
type Pending = BTreeMap<Bytes, Option<Bytes>>;
/// Changes of a table's rows, walked in either direction.
type Changes<'a> = Box<dyn Iterator<Item = (Bytes, Option<Bytes>)> + 'a>;

/// The pending changes of a machine's tables.
#[derive(Clone, Default, Debug)]
pub struct Overlay {
    tables: BTreeMap<TableId, Pending>,
    /// The total size of the keys and values of all pending changes.
    len_bytes: usize,
}

impl Overlay {
    /// An overlay that changes nothing.
    #[must_use]
    pub fn new() -> Self {
        Overlay::default()
    }

    /// Adds a row or replaces its value.
    pub fn put(&mut self, table: TableId, key: Bytes, value: Bytes) {
        self.set(table, key, Some(value));
    }

    /// Deletes a row; it need not exist.
    pub fn delete(&mut self, table: TableId, key: Bytes) {
        self.set(table, key, None);
    }

    fn set(&mut self, table: TableId, key: Bytes, value: Option<Bytes>) {
        debug_assert!(!key.is_empty(), "a row's key is never empty");
        let key_len_bytes = key.len();
        self.len_bytes += key_len_bytes + value.as_ref().map_or(0, Bytes::len);
        if let Some(replaced) = self.tables.entry(table).or_default().insert(key, value) {
            self.len_bytes -= key_len_bytes + replaced.map_or(0, |value| value.len());
        }
    }

    /// Whether nothing is pending.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tables.is_empty()
    }

    /// The total size of the pending keys and values.
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        self.len_bytes
    }

    /// The state that committing this overlay to `base` would give.
    pub fn on<'a>(&'a self, base: &'a (dyn Read + 'a)) -> impl Read + 'a {
        Merged { overlay: self, base }
    }

    /// Moves all pending changes into a batch.
    pub fn take(&mut self) -> Batch {
        self.len_bytes = 0;
        let mut batch = Batch::new();
        for (table, pending) in std::mem::take(&mut self.tables) {
            for (key, value) in pending {
                batch.push(Change { table, key, value });
            }
        }
        batch
    }
}

/// A state with an overlay on top.
struct Merged<'a> {
    overlay: &'a Overlay,
    base: &'a (dyn Read + 'a),
}

impl Read for Merged<'_> {
    fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        match self.overlay.tables.get(&table).and_then(|pending| pending.get(key)) {
            Some(pending) => Ok(pending.clone()),
            None => self.base.get(table, key),
        }
    }

    fn range(&self, table: TableId, (from, to): Bounds<'_>, direction: Direction) -> Rows<'_> {
        if is_empty((from, to)) {
            return Box::new(std::iter::empty());
        }
        let base = self.base.range(table, (from, to), direction);
        let Some(pending) = self.overlay.tables.get(&table) else { return base };
        let pending =
            pending.range::<[u8], _>((from, to)).map(|(key, value)| (key.clone(), value.clone()));
        let pending: Changes<'_> = match direction {
            Direction::Forward => Box::new(pending),
            Direction::Backward => Box::new(pending.rev()),
        };
        changed(base, pending, direction)
    }
}

/// The rows of `base` after `changes` (`None` deletes a row). Both are walked in `direction`.
pub fn changed<'a>(base: Rows<'a>, changes: Changes<'a>, direction: Direction) -> Rows<'a> {
    Box::new(ChangedRows { base: base.peekable(), changes: changes.peekable(), direction })
}

/// Rows and changes, walked side by side. Of equal keys, the change counts.
struct ChangedRows<'a> {
    base: Peekable<Rows<'a>>,
    changes: Peekable<Changes<'a>>,
    direction: Direction,
}

impl Iterator for ChangedRows<'_> {
    type Item = Result<Row, TableError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let order = match (self.base.peek(), self.changes.peek()) {
                (None, None) => return None,
                (Some(Err(_)), _) | (Some(_), None) => Ordering::Less,
                (Some(Ok((below, _))), Some((above, _)))
                    if self.direction == Direction::Forward =>
                {
                    below.cmp(above)
                }
                (Some(Ok((below, _))), Some((above, _))) => above.cmp(below),
                (None, Some(_)) => Ordering::Greater,
            };
            if order == Ordering::Less {
                return self.base.next();
            }
            if order == Ordering::Equal {
                self.base.next();
            }
            if let Some((key, Some(value))) = self.changes.next() {
                return Some(Ok((key, value)));
            }
        }
    }
}
