//! Loads the state from pages, the newest first. So the first row of a name is the current one.

use super::{DATASET, DATASET_KEY, FORMAT, corrupt};
use crate::collections::hash_seed::HashSeed;
use crate::collections::incarnation::{Incarnation, Incarnations};
use crate::databases::database::HIDDEN_DATABASES;
use crate::databases::entry::Position;
use crate::databases::keys::Keys;
use crate::databases::pages::{self, Kind, Pages, Row};
use crate::databases::slot::bucket;
use crate::databases::usage::Usage;
use crate::value::Body;
use bytes::Bytes;
use quorate_table::{Read, TableError};
use quorate_types::codec::{DecodeError, Reader};
use quorate_types::{BUCKETS, bug};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The highest valid incarnation.
const INCARNATIONS_MAX: u64 = 1 << 62;

/// The content of the head row.
pub(crate) struct Head {
    next: Incarnation,
    pub(super) databases: Vec<Incarnation>,
    pub(crate) pages: Pages,
    pub(crate) hash_seed: HashSeed,
}

impl Head {
    pub(crate) fn load(tables: &dyn Read) -> Result<Option<Head>, TableError> {
        tables.get(DATASET, DATASET_KEY)?.map(Head::decode).transpose()
    }

    pub(crate) fn decode(row: Bytes) -> Result<Head, TableError> {
        Head::read(row).map_err(|error| corrupt("the own row", error))
    }

    fn read(row: Bytes) -> Result<Head, DecodeError> {
        let mut input = Reader::new(row);
        if input.u8()? != FORMAT {
            return Err(DecodeError::Invalid { field: "format" });
        }
        let next = Incarnation(input.varint()?);
        let databases = input.list(|input| Ok(Incarnation(input.varint()?)))?;
        let head = Head {
            next,
            databases,
            pages: Pages::read(&mut input)?,
            hash_seed: HashSeed(input.varint()?),
        };
        input.finish()?;
        if u16::try_from(head.databases.len()).is_err() {
            return Err(DecodeError::Invalid { field: "databases" });
        }
        if head.next.0 > INCARNATIONS_MAX {
            return Err(DecodeError::Invalid { field: "next incarnation" });
        }
        Ok(head)
    }
}

/// The owner of an incarnation.
#[derive(Clone, Copy)]
enum Owner {
    Database(usize),
    /// A collection, by the number of its database and the place of its key.
    Value(usize, Position),
}

/// The state during loading.
#[derive(Clone)]
pub(crate) struct Loading {
    hash_seed: HashSeed,
    /// Rows of other buckets are from before a split.
    buckets: Range<u16>,
    databases: Vec<Keys>,
    owners: BTreeMap<Incarnation, Owner>,
    /// Names that a newer row marks as deleted.
    gone: BTreeSet<(Incarnation, Bytes)>,
}

impl Loading {
    pub(crate) fn new(Head { databases, pages, hash_seed, .. }: &Head) -> Loading {
        let owners = databases
            .iter()
            .enumerate()
            .map(|(at, incarnation)| (*incarnation, Owner::Database(at)));
        Loading {
            hash_seed: *hash_seed,
            buckets: pages.buckets(),
            owners: owners.collect(),
            databases: databases
                .iter()
                .map(|incarnation| Keys::new(*incarnation, *hash_seed))
                .collect(),
            gone: BTreeSet::new(),
        }
    }

    fn page(&mut self, page: Bytes) -> Result<(), DecodeError> {
        let mut rows = pages::read(page)?;
        rows.reverse();
        let (parts, keys): (Vec<Row>, Vec<Row>) = rows.into_iter().partition(Row::is_part);
        for row in keys {
            self.key(row)?;
        }
        parts
            .chunk_by(|previous, next| previous.incarnation == next.incarnation)
            .try_for_each(|rows| self.parts(rows))
    }

    /// Loads a single row. A key comes before its parts.
    pub(crate) fn row(&mut self, row: Row) -> Result<(), DecodeError> {
        if row.is_part() { self.parts(&[row]) } else { self.key(row) }
    }

    /// The number of the database of a key. `None` if that was flushed, or the key has moved to
    /// another shard.
    pub(crate) fn database_of(&self, key: &Row) -> Option<usize> {
        let Owner::Database(at) = *self.owners.get(&key.incarnation)? else { return None };
        let is_divided = self.buckets != (0..BUCKETS) && !self.is_hidden(at);
        let mut has_moved = is_divided && !self.buckets.contains(&bucket(&key.name).into());
        bug!(RANGE_NOT_LOADED, has_moved = false);
        (!has_moved).then_some(at)
    }

    pub(crate) fn is_hidden(&self, database: usize) -> bool {
        database + HIDDEN_DATABASES >= self.databases.len()
    }

    /// Loads a key, if this row is the current one.
    fn key(&mut self, row: Row) -> Result<(), DecodeError> {
        let Some(at) = self.database_of(&row) else { return Ok(()) };
        let Row { kind, incarnation, name, value } = row;
        let Err(absent) = self.databases[at].find(&name) else { return Ok(()) };
        if self.gone.contains(&(incarnation, name.clone())) {
            return Ok(());
        }
        if kind == Kind::KeyGone {
            // Copy it, so that it does not keep the page in memory.
            self.gone.insert((incarnation, Bytes::copy_from_slice(&name)));
            return Ok(());
        }
        let mut input = Reader::new(value);
        let body = Body::read_row(&name, input.read()?, self.hash_seed, input)?;
        let parts_incarnation = body.open().content.parts().map(|parts| parts.incarnation());
        let position = self.databases[at].push(absent, body, 0, Usage::default());
        if let Some(incarnation) = parts_incarnation
            && self.owners.insert(incarnation, Owner::Value(at, position)).is_some()
        {
            return Err(DecodeError::Invalid { field: "incarnation" });
        }
        Ok(())
    }

    /// Parts of one collection.
    fn parts(&mut self, rows: &[Row]) -> Result<(), DecodeError> {
        let incarnation = rows[0].incarnation;
        let Some(Owner::Value(at, position)) = self.owners.get(&incarnation).copied() else {
            return Ok(());
        };
        let gone = &mut self.gone;
        self.databases[at].change(position, |record| {
            let parts = record.body.parts_mut().expect("it had parts when it was read");
            let mut new = Vec::with_capacity(rows.len());
            for Row { kind, name, value, .. } in rows {
                if *kind != Kind::PartGone {
                    if gone.is_empty() || !gone.contains(&(incarnation, name.clone())) {
                        new.push((name, value));
                    }
                } else if !parts.has(name) {
                    gone.insert((incarnation, Bytes::copy_from_slice(name)));
                }
            }
            parts.load(&new)
        })
    }

    /// Everything was read.
    pub(crate) fn end(mut self, head: &Head) -> Result<Stored, TableError> {
        let generation = head.pages.generation();
        let are_old = head.pages.needs_older();
        for (incarnation, owner) in &self.owners {
            let is_empty = match *owner {
                Owner::Database(_) => false,
                Owner::Value(at, position) => {
                    let ended = self.databases[at].change(position, |record| {
                        let parts = record.body.parts_mut().expect("it had parts when it was read");
                        parts.end_load(generation, are_old).map(|()| record.body.value().is_empty())
                    });
                    ended.map_err(|error| corrupt("a collection", error))?
                }
            };
            if is_empty || *incarnation >= head.next {
                return Err(corrupt(
                    "a collection",
                    format_args!("incarnation {} has no parts, or no beginning", incarnation.0),
                ));
            }
        }
        self.databases.iter_mut().for_each(|keys| keys.settle(generation, are_old));
        Ok(Stored {
            keys: self.databases,
            incarnations: Incarnations::since(head.next),
            pages: head.pages.clone(),
            hash_seed: head.hash_seed,
        })
    }
}

/// The size of the pages that [`load`] reads.
pub(crate) fn stored_len_bytes(tables: &dyn Read) -> Result<u64, TableError> {
    Ok(Head::load(tables)?.map_or(0, |head| head.pages.len_bytes()))
}

/// The content of the tables. The default is that of empty tables.
#[derive(Default)]
pub(crate) struct Stored {
    /// The keys of each database.
    pub(crate) keys: Vec<Keys>,
    pub(crate) incarnations: Incarnations,
    pub(crate) pages: Pages,
    pub(crate) hash_seed: HashSeed,
}

/// Without a `hash_seed`, the data gets that of the replica which wrote the rows.
pub(crate) fn load(tables: &dyn Read, hash_seed: Option<HashSeed>) -> Result<Stored, TableError> {
    let Some(mut head) = Head::load(tables)? else {
        return Ok(Stored { hash_seed: hash_seed.unwrap_or_default(), ..Stored::default() });
    };
    head.hash_seed = hash_seed.unwrap_or(head.hash_seed);
    let pages = head.pages.counting().map(|(table, number)| {
        let page = tables.get(table, &pages::key(number))?;
        page.ok_or_else(|| corrupt("a page", format_args!("number {number} is missing")))
    });
    load_with_head(&head, pages)
}

/// As [`load`], but with `pages` in place of those in the tables.
pub(crate) fn load_pages(
    tables: &dyn Read,
    pages: impl Iterator<Item = Result<Bytes, TableError>>,
) -> Result<Stored, TableError> {
    let Some(head) = Head::load(tables)? else { return Ok(Stored::default()) };
    load_with_head(&head, pages)
}

fn load_with_head(
    head: &Head,
    pages: impl Iterator<Item = Result<Bytes, TableError>>,
) -> Result<Stored, TableError> {
    let mut loading = Loading::new(head);
    if loading.owners.len() < head.databases.len() {
        return Err(corrupt("the databases", "two have one incarnation"));
    }
    for page in pages {
        loading.page(page?).map_err(|error| corrupt("a page", error))?;
    }
    loading.end(head)
}
