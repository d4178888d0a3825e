//! The storage of Redis data in tables: rows are written from time to time, together with the index
//! of the last applied log entry.
//!
//! The data is in memory, and the log contains what has changed since the last write. The owner
//! calls [`stage`] when that is enough, and commits the result together with the log index. The
//! cost depends on the changes, because each table tracks which items differ from their rows.
//!
//! **Problem:** a normal table must sort, merge and index its rows again and again, so that it can
//! find each one quickly. But nobody reads single rows while the data is in memory. **Idea:** rows
//! are stored in *pages*, in the order in which they were written, and a newer row replaces an
//! older one. When much of the data is obsolete, a new *generation* of pages begins. All current
//! rows are gradually written to it from memory, and then the older pages are removed.
//! **Invariant:** the current row of each name is in the newest generation or, while that is
//! incomplete, in the previous one.
//!
//! ```text
//! table            key          value
//! DATASET          "board"      format u8 = 3 | next incarnation | count, incarnation of each database | `Pages` | seed
//! PAGES, 2 tables  number u64   row to the end
//!
//! row   kind u8 | incarnation | name | value                 kind
//!                                                     0, 1  a key of a database that is gone; one with its value: expires u8 (0, 1) | [ms] | kind u8 | content
//!                                                     2, 3  a part of a collection that is gone; one with its value, see below
//!
//! kind of value               content                                    part             its value
//! 1 to 3 string               bytes to the end
//! 4 string from 128 KiB on    incarnation | kind 1 to 3 | length         number u16       16 KiB of it
//! 10, 11, 13, 14 small hash   as in memory, see `value/hash.rs`
//! 12 large hash               incarnation                                field            expires u8 | [ms] | value
//! 20, 21, 23 small set        as in memory, see `value/set.rs`
//! 22 large set                incarnation                                member           0
//! 30 short list               element to the end
//! 31 long list                incarnation                                number u64       element to the end
//! 40 small sorted set         as in memory, see `value/sorted_set/packed.rs`
//! 41 large sorted set         incarnation                                member           score
//! 50 stream                   incarnation                                see `value/stream/parts.rs`
//! ```
//!
//! Numbers in keys and the names of a list's parts are big endian. Other numbers are varints; `ms`
//! and integers are zigzag varints. The layout of a type never changes after its release, and
//! numbers are never reused.
//!
//! An *incarnation* identifies a database or a large collection. `RENAME` changes only the rows of
//! two keys, whatever the size of the value, because the rows of the parts contain the incarnation.
//! After a deletion, the rows of the parts remain, but nothing has their incarnation anymore.
//! **Invariant:** a page with parts of a collection also contains the row of its key.

mod divide;
mod load;
mod sweep;

pub use divide::PageSink;
pub(crate) use divide::divide;
pub(crate) use load::{Head, Loading, Stored, load, load_pages, stored_len_bytes};
pub(crate) use sweep::sweep;

use crate::collections::hash_seed::HashSeed;
use crate::databases::database::Database;

use crate::collections::incarnation::Incarnation;
use crate::databases::pages::{self, Kind, Pages, Sizes, Writer};
use crate::value::Opened;
use bytes::Bytes;
use quorate_table::{Batch, TableError, TableId};
use quorate_types::codec::{Codec, Write};
use quorate_types::coverage_point::CoveragePoint;

/// The format, the incarnations of the databases, and the existing pages.
pub(crate) const DATASET: TableId = TableId(20);
/// The tables of the Redis data.
pub const TABLES: [TableId; 3] = [DATASET, pages::TABLES[0], pages::TABLES[1]];

/// The coverage points of this crate.
pub const COVERAGE_POINTS: &[CoveragePoint] = &[pages::GENERATION_COMPLETE];

const FORMAT: u8 = 3;
pub(crate) const DATASET_KEY: &[u8] = b"board";

/// An error for invalid data.
pub(crate) fn corrupt(what: &str, detail: impl std::fmt::Display) -> TableError {
    TableError::Corrupt { detail: format!("{what} of the Redis data: {detail}").into() }
}

fn put_entry(Opened { expires_at_ms, content, .. }: Opened<'_>, out: &mut Vec<u8>) {
    expires_at_ms.encode(out);
    content.put_row(out);
}

/// Adds the rows of everything that has changed since the last call to `batch`. `next` is the first
/// unused incarnation. Returns whether another call would free space.
pub(crate) fn stage(
    databases: &mut [Database],
    pages: &mut Pages,
    next: Incarnation,
    hash_seed: HashSeed,
    sizes: Sizes,
    batch: &mut Batch,
) -> bool {
    let granted = pages.begin(sizes);
    let mut capacity = granted;
    let generation = pages.generation();
    for database in databases.iter_mut() {
        database.keys_mut().carry(generation, &mut capacity);
    }

    // A generation begins after many deletes, and visits all keys. So it also defragments the
    // memory. After a split, that would only allocate all values again on other threads.
    let defragments = pages.needs_older() && !pages.are_shared();
    let mut writer = Writer::new(pages, batch);
    for database in databases.iter_mut() {
        let incarnation = database.keys().incarnation();
        for key in database.keys_mut().take_gone() {
            writer.put(Kind::KeyGone, incarnation, &key, None);
        }
        database.keys_mut().save(generation, |body| {
            if defragments {
                body.reallocate();
            }
            let opened = body.open();
            writer.put_key(incarnation, opened.name, |out| put_entry(opened, out));

            let Some(parts) = body.parts_mut() else { return true };
            let incarnation = parts.incarnation();
            // Otherwise, the parts of a collection that changes all the time would never be written
            // again.
            parts.carry(generation, &mut capacity);
            parts.save(generation, &mut |name, row| writer.put_part(incarnation, name, row));
            parts.left() == 0
        });
    }
    writer.end();

    let is_complete = databases.iter().all(|database| database.keys().left() == 0);
    pages.end(is_complete, granted - capacity, sizes.memory_bytes, batch);

    let mut row = vec![FORMAT];
    row.put_varint(next.0);
    row.put_varint(databases.len() as u64);
    for database in databases.iter() {
        row.put_varint(database.keys().incarnation().0);
    }
    pages.put(&mut row);
    row.put_varint(hash_seed.0);
    batch.put(DATASET, Bytes::from_static(DATASET_KEY), row.into());
    pages.has_work(sizes)
}
