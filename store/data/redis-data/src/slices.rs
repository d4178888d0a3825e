//! Reads a state that is larger than the memory, as several datasets with different keys.

use crate::databases::effect::{Change, Effect, Expiry};
use crate::databases::rows::{self, PageSink};
use crate::databases::state::{ReplicatedState, database_row};
use crate::dataset::Dataset;
use crate::value::Value;
use bytes::Bytes;
use quorate_table::{Read, TableError};
use quorate_types::StateHash;
use std::collections::BTreeMap;

/// Reads the rows in `tables` once, and passes the pages of each slice to `sink`. `slice_of` gets
/// the name of a key.
///
/// # Errors
/// [`TableError`] if the rows cannot be read or are damaged, or from `sink`.
pub fn divide_rows(
    tables: &dyn Read,
    slice_of: &dyn Fn(&[u8]) -> u16,
    sink: PageSink<'_>,
) -> Result<(), TableError> {
    rows::divide(tables, slice_of, sink)
}

/// As [`Dataset::load`], but loads only one slice of `tables`. `pages` are its pages from
/// [`divide_rows`], in the same order. The result must not be staged.
///
/// # Errors
/// As [`Dataset::load`].
pub fn load_slice(
    tables: &dyn Read,
    databases: u16,
    pages: &mut dyn Iterator<Item = Result<Bytes, TableError>>,
) -> Result<Dataset, TableError> {
    Ok(Dataset::of(ReplicatedState::new(rows::load_pages(tables, pages)?, databases)))
}

/// Adds the functions, scripts and transactions in `hidden` to the slice with all other keys.
#[must_use]
pub fn join_slices(hidden: &Dataset, mut keys: Dataset) -> Dataset {
    for (database, entries) in (0..).zip(hidden.state().all()) {
        for entry in entries.iter() {
            let Value::String(text) = entry.value else { unreachable!("these are all strings") };
            let change = Change::PutString {
                key: Bytes::copy_from_slice(entry.name),
                value: text.to_bytes(),
                encoding: text.string_encoding(),
                expiry: Expiry::Never,
            };
            keys.apply(&Effect { database, change });
        }
    }
    keys
}

/// The state hash of several slices together. It does not depend on how the keys are divided.
#[derive(Clone, Default, Debug)]
pub struct SlicesHash {
    /// The sum over the keys of each database that has any.
    databases: BTreeMap<u16, StateHash>,
}

impl SlicesHash {
    pub fn add(&mut self, slice: &Dataset) {
        for (number, database) in (0..).zip(slice.state().all()) {
            if database.len() > 0 {
                let sum = self.databases.entry(number).or_default();
                sum.0 = sum.0.wrapping_add(database.keys().hash().0);
            }
        }
    }

    /// The [`Dataset::state_hash`] of one dataset with the keys of all slices.
    #[must_use]
    pub fn state_hash(&self) -> StateHash {
        let mut hash = StateHash::default();
        for (number, of_keys) in &self.databases {
            hash.add(&database_row(*number, *of_keys));
        }
        hash
    }
}
