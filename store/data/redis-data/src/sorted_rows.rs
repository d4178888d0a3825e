//! Turns the rows of a shard into [pieces](crate::Pieces), for a backup.
//!
//! **Problem:** pages are in the order of their writes. Any page can have the current row of a key,
//! or a part of a collection. **Idea:** two sorts. The first one sorts the rows of keys by name and
//! age, so the current row of each key comes first. A key that has parts then enters the second
//! sort, right before these parts. **Invariant:** the pieces together have the keys of
//! [`Dataset::load`] after [`Dataset::finish_all`].
//!
//! A prepared transaction can rename or copy values. So the keys that such transactions change are
//! in the last piece, together with the hidden databases.
//!
//! ```text
//! key of a pair    =  group | is part bool | incarnation | name | age
//! value of a pair  =  the value of the row | kind u8
//!
//! group  in the first sort   0 for the hidden databases with their parts, 1 for the keys of clients
//!        in the second sort  the incarnation of a collection
//! age    pages after that of the row u32 | rows after it in its page u32, both big-endian
//! ```

use crate::collections::incarnation::Incarnation;
use crate::databases::effect::{Change, Effect};
use crate::databases::locks::TransactionId;
use crate::databases::pages::{self, Kind, PARTED_LEN_BYTES, Row};
use crate::databases::rows::{DATASET, DATASET_KEY, Head, Loading, corrupt};
use crate::dataset::Dataset;
use crate::pieces::{PieceError, Pieces, Sort, SortPair};
use crate::value::Body;
use bytes::Bytes;
use quorate_table::{TableError, TableId};
use quorate_types::BUCKETS;
use quorate_types::codec::{DecodeError, Reader, Write};
use std::collections::BTreeSet;
use std::ops::Range;

/// The groups of the first sort.
const HIDDEN: u64 = 0;
const CLIENTS: u64 = 1;
const AGE_LEN_BYTES: usize = 8;
/// The most that the key of a pair has besides the name.
const KEY_OVERHEAD_BYTES: usize = 40;

/// Collects the rows of a shard with a leader.
pub struct SortedRows {
    /// The head row, and the last piece. `None` if the shard has never written rows.
    head: Option<(Head, Loading)>,
    /// How many of the current pages it has.
    pages: u64,
    has_keys: bool,
    keys: Box<dyn Sort>,
    parts: Box<dyn Sort>,
}

impl SortedRows {
    /// Without `has_keys`, it keeps only the decisions of the shard, and returns no pieces.
    #[must_use]
    pub fn new(new_sort: &dyn Fn() -> Box<dyn Sort>, has_keys: bool) -> SortedRows {
        SortedRows { head: None, pages: 0, has_keys, keys: new_sort(), parts: new_sort() }
    }

    /// Adds a row of one of the [`TABLES`](crate::TABLES), and ignores others. The rows must come
    /// in the order of their tables.
    ///
    /// # Errors
    /// [`PieceError`] if the row is damaged, or a sort fails.
    pub fn add(&mut self, table: TableId, key: &[u8], value: Bytes) -> Result<(), PieceError> {
        if table == DATASET && key == DATASET_KEY {
            let head = Head::decode(value)?;
            let last = Loading::new(&head);
            self.head = Some((head, last));
            return Ok(());
        }
        let Some((head, last)) = &self.head else { return Ok(()) };
        let Some(page_age) = head.pages.age(table, key) else { return Ok(()) };
        self.pages += 1;

        let rows = pages::read(value).map_err(damaged)?;
        let mut is_hidden = false;
        for (row_age, row) in (0..rows.len() as u64).rev().zip(&rows) {
            // In each page, parts follow the row of their key.
            if !row.is_part() {
                let database = last.database_of(row);
                is_hidden = database.is_some_and(|database| last.is_hidden(database));
                // The parts of such a key can still belong to a key that it was renamed to.
                if database.is_none() {
                    continue;
                }
            }
            let (sort, group) = match (is_hidden, row.is_part()) {
                (true, _) => (&mut self.keys, HIDDEN),
                _ if !self.has_keys => continue,
                (false, false) => (&mut self.keys, CLIENTS),
                (false, true) => (&mut self.parts, row.incarnation.0),
            };
            push(&mut **sort, group, row, page_age << 32 | row_age)?;
        }
        Ok(())
    }

    /// As [`Dataset::buckets`].
    #[must_use]
    pub fn buckets(&self) -> Range<u16> {
        self.head.as_ref().map_or(0..BUCKETS, |(head, _)| head.pages.buckets())
    }

    /// Passes on all data. Prepared transactions and `decided` are as in [`Dataset::finish_all`].
    ///
    /// # Errors
    /// [`PieceError`]. Some pieces may have been passed on.
    pub fn finish(
        self,
        decided: &mut BTreeSet<TransactionId>,
        pieces: &mut Pieces<'_>,
    ) -> Result<(), PieceError> {
        let SortedRows { head, pages, has_keys, keys, mut parts } = self;
        let Some((head, mut last)) = head else { return Ok(()) };
        if pages != head.pages.counting().count() as u64 {
            return Err(corrupt("a page", "it is missing").into());
        }

        // The hidden databases come first. They say what the prepared transactions change.
        let mut keys = current_rows(keys)?.peekable();
        while let Some(next) = keys.next_if(|next| !matches!(next, Ok((CLIENTS, _)))) {
            last.row(next?.1).map_err(damaged)?;
        }
        let committed = Dataset::of_stored(last.clone().end(&head)?).committed_effects(decided);
        if !has_keys {
            return Ok(());
        }

        let mut loader = Loader::new(&head, last, &committed, pieces);
        for next in keys {
            let (_, row) = next?;
            match parts_incarnation(&head, &row).map_err(damaged)? {
                Some(incarnation) => push(&mut *parts, incarnation.0, &row, 0)?,
                None => loader.key(row)?,
            }
        }

        // The parts of a deleted collection have no key before them.
        let mut owner = None;
        for next in current_rows(parts)? {
            let (group, row) = next?;
            if !row.is_part() {
                owner = Some((group, row.name.clone()));
                loader.key(row)?;
            } else if let Some((_, key)) = owner.as_ref().filter(|(owner, _)| *owner == group) {
                loader.part(key, row)?;
            }
        }
        loader.finish(decided)
    }
}

/// Loads current rows into pieces.
struct Loader<'a, 'b> {
    head: &'a Head,
    pieces: &'a mut Pieces<'b>,
    current: Loading,
    last: Loading,
    /// The keys that prepared transactions change, which belong in the last piece.
    changed: BTreeSet<&'a Bytes>,
    /// The only effects of these transactions on other keys.
    flushes: Vec<&'a Effect>,
}

impl<'a, 'b> Loader<'a, 'b> {
    fn new(
        head: &'a Head,
        last: Loading,
        committed: &'a [Effect],
        pieces: &'a mut Pieces<'b>,
    ) -> Self {
        Loader {
            head,
            pieces,
            current: Loading::new(head),
            last,
            changed: committed.iter().flat_map(|effect| effect.change.keys()).flatten().collect(),
            flushes: committed.iter().filter(|effect| effect.change == Change::Flush).collect(),
        }
    }

    fn key(&mut self, row: Row) -> Result<(), PieceError> {
        if self.pieces.begin_value() {
            self.end_piece()?;
        }
        self.part(&row.name.clone(), row)
    }

    /// Loads a row of the value of `key`.
    fn part(&mut self, key: &Bytes, row: Row) -> Result<(), PieceError> {
        self.pieces.count_row(key, row.name.len() + row.value.len())?;
        let piece = if self.changed.contains(key) { &mut self.last } else { &mut self.current };
        Ok(piece.row(row).map_err(damaged)?)
    }

    fn end_piece(&mut self) -> Result<(), PieceError> {
        let loaded = std::mem::replace(&mut self.current, Loading::new(self.head));
        let mut piece = Dataset::of_stored(loaded.end(self.head)?);
        for flush in &self.flushes {
            piece.apply(flush);
        }
        Ok(self.pieces.end(piece)?)
    }

    fn finish(mut self, decided: &mut BTreeSet<TransactionId>) -> Result<(), PieceError> {
        self.end_piece()?;

        let mut last = Dataset::of_stored(self.last.end(self.head)?);
        last.finish_all(decided);
        Ok(self.pieces.end(last)?)
    }
}

fn damaged(error: DecodeError) -> TableError {
    corrupt("a page", error)
}

/// The incarnation of the parts of a key, if they have their own rows.
fn parts_incarnation(head: &Head, row: &Row) -> Result<Option<Incarnation>, DecodeError> {
    if row.value.len() > PARTED_LEN_BYTES {
        return Ok(None);
    }
    let mut input = Reader::new(row.value.clone());
    let body = Body::read_row(&row.name, input.read()?, head.hash_seed, input)?;
    Ok(body.open().content.parts().map(|parts| parts.incarnation()))
}

fn push(sort: &mut dyn Sort, group: u64, row: &Row, age: u64) -> std::io::Result<()> {
    let mut key = Vec::with_capacity(KEY_OVERHEAD_BYTES + row.name.len());
    key.put_varint(group);
    key.put_bool(row.is_part());
    key.put_varint(row.incarnation.0);
    key.put_bytes(&row.name);
    key.extend_from_slice(&age.to_be_bytes());
    sort.push(key, [&row.value[..], &[row.kind as u8]].concat())
}

/// The group and the row of a pair.
fn decode((key, mut value): SortPair) -> Result<(u64, Row), DecodeError> {
    let mut key = Reader::new(key.into());
    let group = key.varint()?;
    let _is_part = key.bool()?;
    let incarnation = Incarnation(key.varint()?);
    let kind = Kind::of(value.pop().ok_or(DecodeError::Truncated)?)?;
    Ok((group, Row { kind, incarnation, name: key.bytes()?, value: value.into() }))
}

/// The newest row of each name, with its group. Deleted names are left out.
fn current_rows(
    sort: Box<dyn Sort>,
) -> std::io::Result<impl Iterator<Item = Result<(u64, Row), PieceError>>> {
    let mut previous = Vec::new();
    let is_newest = move |pair: &std::io::Result<SortPair>| {
        let Ok((key, _)) = pair else { return true };
        let name = &key[..key.len().saturating_sub(AGE_LEN_BYTES)];
        let is_newest = previous != name;
        name.clone_into(&mut previous);
        is_newest
    };
    let rows = sort.finish()?.filter(is_newest).map(|pair| Ok(decode(pair?).map_err(damaged)?));
    Ok(rows.filter(|row: &Result<(u64, Row), PieceError>| {
        !row.as_ref().is_ok_and(|(_, row)| row.is_gone())
    }))
}
