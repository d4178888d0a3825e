//! Compares the Redis data of two servers, key by key, with little memory.
//!
//! The servers are read at different times, and keys expire in between. So a key may be missing on
//! one side if it is about to expire on the other one.

use crate::sort::Sorter;
use crate::value_file::{BEFORE_ALL, ValueFile, ValueFileError};
use quorate_redis_data::transfer::Summary;
use quorate_redis_data::value::Value;
use quorate_redis_data::{DATABASES_DEFAULT, UnixMs};
use quorate_types::Bytes;
use quorate_types::codec::{Codec, decode_whole};
use std::io;

/// Deadlines that differ by this much count as equal: each side converts them with its own clock.
const SAME_DEADLINE_MS: i64 = 2_000;
/// This many keys are named.
const EXAMPLES_MAX: usize = 10;

/// How a key of a copy differs from the original.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Difference {
    Missing,
    Extra,
    Value,
    Deadline,
}

/// The result of a comparison. A library of functions differs as a key of the database 16.
#[derive(Default, PartialEq, Eq, Debug)]
pub struct Differences {
    /// The keys of either side, without libraries.
    pub compared: u64,
    pub count: u64,
    /// The first ones, with their databases.
    pub examples: Vec<(u16, Bytes, Difference)>,
}

impl Differences {
    /// Compares all but cached scripts. Both sides were read before `now`.
    ///
    /// # Errors
    /// [`ValueFileError`] if the temporary files fail.
    pub fn between(
        original: ValueFile,
        copy: ValueFile,
        now: UnixMs,
    ) -> Result<Differences, ValueFileError> {
        let cutoff = UnixMs(now.0 + SAME_DEADLINE_MS);
        let mut sorter = Sorter::new(std::env::temp_dir());
        for (is_copy, file) in [(false, original), (true, copy)] {
            let file = file.without_expired_fields(cutoff)?;
            for page in file.checks() {
                for check in page?.checks.iter().filter(|it| it.database <= DATABASES_DEFAULT) {
                    let name = sort_key(check.database, &check.key, None);
                    sorter.push(name, (is_copy, check.summary).encoded())?;
                }
            }
            for_each_field_deadline(&file, |name, at_ms| {
                let summary = Summary { len: 0, digest: None, left_ms: Some(at_ms) };
                sorter.push(name, (is_copy, Some(summary)).encoded())
            })?;
        }

        let mut differences = Differences::default();
        // A key is followed by its fields, and counts as different only once.
        let mut is_key_equal = true;
        let mut pairs = sorter.finish()?.peekable();
        while let Some(pair) = pairs.next() {
            let (name, first) = pair?;
            let second = pairs.next_if(|next| next.as_ref().is_ok_and(|(next, _)| *next == name));

            let mut sides = [None; 2];
            for side in [first].into_iter().chain(second.transpose()?.map(|(_, side)| side)) {
                let (is_copy, summary): (bool, _) =
                    decode_whole(side.into()).map_err(io::Error::other)?;
                sides[usize::from(is_copy)] = summary;
            }

            let (database, key, field): SortKey =
                decode_whole(name.into()).map_err(io::Error::other)?;
            if field.is_none() {
                differences.compared += u64::from(database < DATABASES_DEFAULT);
                is_key_equal = true;
            }
            if let Some(difference) = difference(sides, cutoff).filter(|_| is_key_equal) {
                differences.add(database, key, difference);
                is_key_equal = false;
            }
        }
        Ok(differences)
    }

    fn add(&mut self, database: u16, key: Bytes, difference: Difference) {
        self.count += 1;
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push((database, key, difference));
        }
    }
}

/// A database, a key, and possibly a field of that key.
type SortKey = (u16, Bytes, Option<Bytes>);

fn sort_key(database: u16, key: &[u8], field: Option<&[u8]>) -> Vec<u8> {
    let name: SortKey = (database, Bytes::copy_from_slice(key), field.map(Bytes::copy_from_slice));
    name.encoded()
}

/// The digest of a hash says only which fields expire, because the clocks of two servers differ.
fn for_each_field_deadline(
    file: &ValueFile,
    mut visit: impl FnMut(Vec<u8>, i64) -> io::Result<()>,
) -> Result<(), ValueFileError> {
    if !file.has_expiring_fields() {
        return Ok(());
    }

    for part in file.datasets() {
        let part = part?;
        for database in 0..part.databases() {
            for held in part.entries(database, BEFORE_ALL) {
                let Value::Hash(hash) = held.value else { continue };
                for field in hash.fields() {
                    let Some(at_ms) = field.expires_at_ms else { continue };
                    visit(sort_key(database, held.key, Some(&field.name)), at_ms)?;
                }
            }
        }
    }
    Ok(())
}

/// The times in the summaries are deadlines.
fn difference([original, copy]: [Option<Summary>; 2], cutoff: UnixMs) -> Option<Difference> {
    let stays = |summary: Summary| summary.left_ms.is_none_or(|at_ms| at_ms >= cutoff.0);
    let (original, copy) = match (original, copy) {
        (Some(original), Some(copy)) => (original, copy),
        (Some(original), None) => return stays(original).then_some(Difference::Missing),
        (None, copy) => return copy.is_some_and(stays).then_some(Difference::Extra),
    };

    let has_same_deadline = match (original.left_ms, copy.left_ms) {
        (Some(one_ms), Some(other_ms)) => one_ms.abs_diff(other_ms) <= SAME_DEADLINE_MS as u64,
        (one, other) => one == other,
    };
    if (original.len, original.digest) != (copy.len, copy.digest) {
        Some(Difference::Value)
    } else {
        (!has_same_deadline).then_some(Difference::Deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::{Bytes, Difference, Differences, UnixMs, ValueFile};
    use crate::Mirror;

    /// The data of a server that has executed these comma-separated commands.
    fn data(commands: &str) -> ValueFile {
        let mut server = Mirror::default();
        for line in commands.split(", ") {
            let words = line.split(' ').map(|word| Bytes::from(word.to_owned())).collect();
            server.execute(0, words, UnixMs(0)).unwrap();
        }
        let mut file = ValueFile::new().unwrap();
        file.add(server.dataset, UnixMs(0), &|_, _| true).unwrap();
        file
    }

    #[test]
    fn only_what_is_about_to_expire_may_differ() {
        let expiring = "HSET b x 1 y 1, HPEXPIREAT b 60000 FIELDS 2 x y";
        for (original, copy, expected) in [
            ("SET a 1, SADD b x y", "SADD b y x, SET a 1", None),
            ("SET a 1, SET b 1", "SET a 1", Some(Difference::Missing)),
            ("SET a 1", "SET a 1, SET b 1 PXAT 60000", Some(Difference::Extra)),
            ("SET a 1", "SET a 1, SET b 1 PXAT 9000", None),
            ("RPUSH b x y", "RPUSH b y x", Some(Difference::Value)),
            ("SET b 1 PXAT 60000", "SET b 1 PXAT 61000", None),
            ("SET b 1 PXAT 60000", "SET b 1 PXAT 70000", Some(Difference::Deadline)),
            ("SET b 1", "SET b 1 PXAT 9000", Some(Difference::Deadline)),
            ("HSET b x 1", "HSET b x 1 y 2, HPEXPIREAT b 9000 FIELDS 1 y", None),
            ("HSET b x 1", "HSET b x 1, HPEXPIREAT b 60000 FIELDS 1 x", Some(Difference::Value)),
            (expiring, "HSET b x 1 y 1, HPEXPIREAT b 61000 FIELDS 2 x y", None),
            (
                expiring,
                "HSET b x 1 y 1, HPEXPIREAT b 70000 FIELDS 2 x y",
                Some(Difference::Deadline),
            ),
        ] {
            let found = Differences::between(data(original), data(copy), UnixMs(10_000)).unwrap();
            let expected = Vec::from_iter(expected.map(|kind| (0, Bytes::from("b"), kind)));
            assert_eq!(found.examples, expected, "{original}; {copy}");
        }
    }
}
