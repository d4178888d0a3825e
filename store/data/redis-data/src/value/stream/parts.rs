//! The rows of a stream.
//!
//! ```text
//! name                      value
//! "c"                       last id | last deleted id | how many entries were added | number of the next group
//! "e" | id                  a block of entries from this id on, see `entries.rs`
//! "g" | number              a group, see `group.rs`
//! "m" | producer            the producer's last messages, see `producers.rs`
//! "p" | number | id         a block of the group's pending entries from this id on, see `pending.rs`
//! ```
//!
//! Ids have 16 bytes, numbers 8; both are big endian.

use super::entries::Entries;
use super::groups::{GROUP, PENDING};
use super::producers::PRODUCER;
use super::{Stream, StreamId, Totals, change};
use crate::collections::incarnation::Incarnation;
use crate::value::{Parts, PutRow};
use bytes::Bytes;
use quorate_types::codec::{Codec, DecodeError, decode_whole};

const COUNTERS: &[u8] = b"c";
const ENTRIES: &[u8] = b"e";

/// The name of a part.
enum Name<'a> {
    Counters,
    Entries(StreamId),
    Group,
    Producer(&'a [u8]),
}

fn parse(name: &[u8]) -> Option<Name<'_>> {
    if name == COUNTERS {
        return Some(Name::Counters);
    }
    if matches!(name.first(), Some(&(GROUP | PENDING))) {
        return Some(Name::Group);
    }
    if let [PRODUCER, producer @ ..] = name {
        return Some(Name::Producer(producer));
    }
    name.strip_prefix(ENTRIES).and_then(StreamId::from_bytes).map(Name::Entries)
}

impl Stream {
    /// An empty stream whose entries will be loaded from their own rows.
    pub(crate) fn in_parts(incarnation: Incarnation) -> Stream {
        Stream { incarnation: Some(incarnation), ..Stream::new() }
    }

    /// Starts a generation, if it is new.
    fn turn(&mut self, generation: u64) {
        if self.generation != generation {
            self.generation = generation;
            self.entries.turn();
            self.groups.turn();
            self.producers.turn();
        }
    }
}

impl Parts for Stream {
    fn incarnation(&self) -> Incarnation {
        self.incarnation.expect("a stream has changed before it has rows")
    }

    fn renew(&mut self, incarnation: Incarnation) {
        self.incarnation = Some(incarnation);
        self.entries.renew();
        self.groups.renew();
        self.producers.renew();
    }

    fn left(&self) -> usize {
        self.entries.left() + self.groups.left() + self.producers.left()
    }

    fn carry(&mut self, generation: u64, capacity: &mut usize) {
        self.turn(generation);
        self.entries.carry(capacity);
        self.groups.carry(capacity);
        self.producers.carry(capacity);
    }

    fn save(&mut self, generation: u64, row: &mut PutRow<'_>) {
        self.turn(generation);
        let counters = (self.totals.counters, self.groups.next()).encoded();
        // It is short, and changes with each entry.
        row(COUNTERS, Some(&counters));
        self.entries.save(ENTRIES, row);
        self.groups.save(row);
        self.producers.save(row);
    }

    fn has(&self, name: &[u8]) -> bool {
        match parse(name) {
            Some(Name::Counters) => self.totals.len > 0,
            Some(Name::Entries(first)) => self.entries.has(first),
            Some(Name::Group) => self.groups.has(name),
            Some(Name::Producer(producer)) => self.producers.has(producer),
            None => false,
        }
    }

    fn load(&mut self, rows: &[(&Bytes, &Bytes)]) -> Result<(), DecodeError> {
        for (name, row) in rows {
            match parse(name).ok_or(DecodeError::Invalid { field: "part of a stream" })? {
                // Until everything is read, the length says whether there were counters.
                Name::Counters if self.totals.len > 0 => {}
                Name::Counters => {
                    let (counters, next) = decode_whole(Bytes::clone(row))?;
                    if !change::is_countable(&next) {
                        return Err(DecodeError::Invalid { field: "number of groups" });
                    }
                    self.groups.set_next(next);
                    self.totals = Totals { counters, len: 1, ..Totals::default() };
                }
                Name::Entries(first) => self.entries.load(first, row)?,
                Name::Group => self.groups.load(name, row)?,
                Name::Producer(producer) => self.producers.load(producer, row)?,
            }
        }
        Ok(())
    }

    fn end_load(&mut self, generation: u64, are_old: bool) -> Result<(), DecodeError> {
        // There are always counters.
        if self.totals.len == 0 {
            return Err(DecodeError::Truncated);
        }
        self.generation = generation;
        self.entries.end_load(are_old);
        self.producers.end_load(are_old);
        let ids = self.entries.iter().flat_map(Entries::iter).map(|entry| entry.id);
        if !ids.chain(self.totals.counters.last.next()).is_sorted_by(|id, next| id < next) {
            return Err(DecodeError::Invalid { field: "entries" });
        }
        self.totals.len = self.entries.iter().map(|block| block.len as usize).sum();
        self.totals.len_bytes = self.count_len_bytes();
        self.totals.digest = self.sum();
        self.groups.end_load(are_old)
    }
}
