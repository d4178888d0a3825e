//! Frees old pages on a disk that has no space for a whole new generation.
//!
//! **Problem:** rows are usually written again in the order of memory, so no old page is free
//! before the last row is written. **Idea:** read the oldest pages, write again what they name, and
//! remove them in the same commit.
//! **Invariant:** a page is removed only after all older ones, and only with a commit after which
//! nothing that it names has its current row in the older generation.

use super::corrupt;
use crate::collections::incarnation::Incarnation;
use crate::databases::database::Database;
use crate::databases::entry::Position;
use crate::databases::pages::{self, Kind, Pages, Row, Sizes};
use quorate_table::{Read, TableError};
use std::collections::BTreeMap;

/// One call reads this many bytes of pages, but at most the free space divided by [`SPARE_SHARE`].
const READ_LEN_BYTES: u64 = 4 << 20;
const SPARE_SHARE: u64 = 4;
/// One call writes this many parts of large collections.
const PARTS_MAX: usize = 16_384;

/// The number of a database, and the place of a key in it.
type KeyPosition = (usize, Position);

struct Sweep<'a> {
    databases: &'a mut [Database],
    generation: u64,
    spare_bytes: u64,
    /// How many more parts this call may write.
    capacity: usize,
    /// All large collections. Only needed for those that were deleted, renamed or moved.
    collections: Option<BTreeMap<Incarnation, KeyPosition>>,
}

/// The result of sweeping a page.
enum Swept {
    Free,
    /// The next call continues with its collection.
    Unfinished,
    /// The disk has no space for its collection.
    Blocked,
}

/// Includes what the oldest pages name in the next [`stage`](super::stage), which then removes
/// them.
pub(crate) fn sweep(
    databases: &mut [Database],
    pages: &mut Pages,
    sizes: Sizes,
    tables: &dyn Read,
) -> Result<(), TableError> {
    let generation = pages.generation();
    let spare_bytes = sizes.spare_bytes;
    let mut sweep =
        Sweep { databases, generation, spare_bytes, capacity: PARTS_MAX, collections: None };
    let mut unread = READ_LEN_BYTES.min(spare_bytes / SPARE_SHARE);
    let mut free = 0;
    let mut is_blocked = false;
    for (table, number) in pages.to_sweep(sizes) {
        let damaged = |what: &dyn std::fmt::Display| {
            corrupt("a page", format_args!("number {number}: {what}"))
        };
        let page =
            tables.get(table, &pages::key(number))?.ok_or_else(|| damaged(&"it is missing"))?;
        unread = unread.saturating_sub(page.len() as u64);
        match sweep.page(&pages::read(page).map_err(|error| damaged(&error))?) {
            Swept::Free => free += 1,
            swept => {
                is_blocked = matches!(swept, Swept::Blocked);
                break;
            }
        }
        if unread == 0 {
            break;
        }
    }
    pages.on_swept(free, is_blocked);
    Ok(())
}

impl Sweep<'_> {
    fn page(&mut self, rows: &[Row]) -> Swept {
        // The key of the parts that follow, and the collection of the last part.
        let mut key = None;
        let mut seen = None;
        for row in rows {
            match row.kind {
                Kind::KeyGone | Kind::PartGone => {}
                Kind::Key => {
                    key = self.find_key(row);
                    key.into_iter().for_each(|(at, position)| {
                        self.databases[at].keys_mut().carry_key(position);
                    });
                }
                Kind::Part if seen.replace(row.incarnation) == Some(row.incarnation) => {}
                Kind::Part => match self.collection(row.incarnation, key) {
                    Swept::Free => {}
                    swept => return swept,
                },
            }
        }
        Swept::Free
    }

    fn find_key(&self, row: &Row) -> Option<KeyPosition> {
        let at = self
            .databases
            .iter()
            .position(|database| database.keys().incarnation() == row.incarnation)?;
        Some((at, self.databases[at].keys().find(&row.name).ok()?))
    }

    /// Writes parts of a collection again. It usually still has the `key` that its page names.
    fn collection(&mut self, incarnation: Incarnation, key: Option<KeyPosition>) -> Swept {
        let databases = &*self.databases;
        let of = |(at, position): KeyPosition| {
            Some(databases[at].keys().at(position).body.open().content.parts()?.incarnation())
        };
        let all = || {
            let positions = databases.iter().enumerate().flat_map(|(at, database)| {
                database.keys().iter().map(move |(position, _)| (at, position))
            });
            positions.filter_map(|position| Some((of(position)?, position))).collect()
        };
        let named = key.filter(|key| of(*key) == Some(incarnation));
        let found =
            named.or_else(|| self.collections.get_or_insert_with(all).get(&incarnation).copied());
        let Some((at, position)) = found else { return Swept::Free };
        let keys = self.databases[at].keys_mut();
        let fits = keys.at(position).body.memory_bytes() as u64 <= self.spare_bytes;
        let mut no_capacity = 0;
        match keys.carry_parts(
            position,
            self.generation,
            if fits { &mut self.capacity } else { &mut no_capacity },
        ) {
            0 => Swept::Free,
            _ if fits => Swept::Unfinished,
            _ => Swept::Blocked,
        }
    }
}
