//! Divides the rows of a state among slices, so that each slice can be loaded alone.
//!
//! **Problem:** the parts of a renamed collection follow its old name in old pages.
//!
//! **Idea:** pages are read newest first. So the first row with an incarnation has the present name
//! of that collection, and decides the slice of all its parts.
//!
//! **Invariant:** all rows of a name are in one slice, in their order.

use super::corrupt;
use super::load::Head;
use crate::collections::incarnation::Incarnation;
use crate::databases::database::HIDDEN_DATABASES;
use crate::databases::pages::{self, Kind, Row};
use crate::value::Form;
use bytes::Bytes;
use quorate_table::{Read, TableError};
use quorate_types::codec::{DecodeError, Reader};
use std::collections::BTreeMap;

/// Gets a page of a slice. `None` is the slice with the functions, scripts and transactions.
pub type PageSink<'a> = &'a mut dyn FnMut(Option<u16>, &[u8]) -> Result<(), TableError>;

struct Divider<'a> {
    databases: &'a [Incarnation],
    slice_of: &'a dyn Fn(&[u8]) -> u16,
    /// The slice of each value that has parts.
    collections: BTreeMap<Incarnation, Option<u16>>,
}

/// Passes the pages of all slices to `sink`, the newest first.
pub(crate) fn divide(
    tables: &dyn Read,
    slice_of: &dyn Fn(&[u8]) -> u16,
    sink: PageSink<'_>,
) -> Result<(), TableError> {
    let Some(head) = Head::load(tables)? else { return Ok(()) };
    let mut divider =
        Divider { databases: &head.databases, slice_of, collections: BTreeMap::new() };
    for (table, number) in head.pages.counting() {
        let Some(page) = tables.get(table, &pages::key(number))? else {
            return Err(corrupt("a page", format_args!("number {number} is missing")));
        };
        let divided = divider
            .page(page)
            .map_err(|error| corrupt("a page", format_args!("number {number}: {error}")))?;
        divided.into_iter().try_for_each(|(slice, page)| sink(slice, &page))?;
    }
    Ok(())
}

impl Divider<'_> {
    fn page(&mut self, page: Bytes) -> Result<BTreeMap<Option<u16>, Vec<u8>>, DecodeError> {
        let mut divided: BTreeMap<Option<u16>, Vec<u8>> = BTreeMap::new();
        for row in pages::read(page)? {
            let slice = if matches!(row.kind, Kind::Key | Kind::KeyGone) {
                // The rows of a flushed database have an incarnation that no longer exists.
                let Some(at) =
                    self.databases.iter().position(|database| *database == row.incarnation)
                else {
                    continue;
                };
                self.key(at, &row)?
            } else {
                // The row of the key precedes its parts in each page.
                let Some(slice) = self.collections.get(&row.incarnation) else { continue };
                *slice
            };
            row.put(divided.entry(slice).or_default());
        }
        Ok(divided)
    }

    /// The slice of a key in this database.
    fn key(&mut self, database: usize, row: &Row) -> Result<Option<u16>, DecodeError> {
        let is_selectable = database + HIDDEN_DATABASES < self.databases.len();
        let slice = is_selectable.then(|| (self.slice_of)(&row.name));
        if row.kind == Kind::Key {
            let mut value = Reader::new(row.value.clone());
            let _expires_at_ms: Option<i64> = value.read()?;
            if Form::of(value.u8()?).is_none() {
                self.collections.entry(Incarnation(value.varint()?)).or_insert(slice);
            }
        }
        Ok(slice)
    }
}
