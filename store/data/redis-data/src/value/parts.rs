//! Collections that are too large for a single row.
//!
//! Each part has its own row, so that a change only writes the rows of the changed parts. The name
//! of a part is that of an element, or a number.

use crate::collections::incarnation::Incarnation;
use bytes::Bytes;
use quorate_types::codec::DecodeError;

/// Receives a part's name and content; `None` for a deleted part.
pub(crate) type PutRow<'a> = dyn FnMut(&[u8], Option<&[u8]>) + 'a;

/// A collection whose parts have their own rows.
pub(crate) trait Parts {
    /// The incarnation in the keys of the rows.
    fn incarnation(&self) -> Incarnation;

    /// This is a copy without rows.
    fn renew(&mut self, incarnation: Incarnation);

    /// How many parts [`Parts::carry`] still has to include.
    fn left(&self) -> usize;

    /// Includes parts whose row is in the previous generation in the next [`Parts::save`], as long
    /// as `capacity` lasts. They reduce it.
    fn carry(&mut self, generation: u64, capacity: &mut usize);

    /// Calls `row` with the name and content of each part that differs from its row, deleted ones
    /// first. They count as written in this generation, which is the last or the next one.
    fn save(&mut self, generation: u64, row: &mut PutRow<'_>);

    /// Whether a part with this name exists.
    fn has(&self, name: &[u8]) -> bool;

    /// Adds parts from their rows in any order; existing ones are kept. Until [`Parts::end_load`],
    /// only [`Parts::has`] may be called.
    fn load(&mut self, rows: &[(&Bytes, &Bytes)]) -> Result<(), DecodeError>;

    /// All rows were read. They are in this generation, or partly in the previous one. Fails if
    /// they contradict each other.
    fn end_load(&mut self, generation: u64, are_old: bool) -> Result<(), DecodeError>;
}
