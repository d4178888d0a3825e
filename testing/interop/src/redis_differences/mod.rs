//! Sorts the differences between Quorate and Redis into documented ones and unexpected ones.
//!
//! `known.txt` says how each documented difference shows in the tests. **Invariant:** each of its
//! headings is a row of the table of differences in `docs/reference/redis.md`.

use crate::redis_cluster::Kind;
use std::collections::BTreeMap;

const KNOWN: &str = include_str!("known.txt");
/// The start of the rows that hold only for keyspaces with shards.
const WITH_SHARDS: &str = "with shards: ";

/// The differences that a run has found.
pub struct Differences {
    kind: Kind,
    /// How often each row of the table was the reason.
    documented: BTreeMap<&'static str, usize>,
    unexpected: Vec<String>,
}

impl Differences {
    pub fn new(kind: Kind) -> Differences {
        Differences { kind, documented: BTreeMap::new(), unexpected: Vec::new() }
    }

    /// Notes a difference. Its first line is a command or the name of a test, and the others
    /// describe the replies. `context` is shown before an unexpected one.
    pub fn note(&mut self, difference: &str, context: &str) {
        match row(KNOWN, self.kind, difference) {
            Some(row) => *self.documented.entry(row).or_default() += 1,
            None => self.unexpected.push(format!("{context}{difference}")),
        }
    }

    /// Whether a row of the table explains a difference.
    pub fn is_known(&self, difference: &str) -> bool {
        row(KNOWN, self.kind, difference).is_some()
    }

    /// The tests and units in Redis' suite that would wait forever because of a documented
    /// difference.
    pub fn skipped_tests(&self) -> Vec<&'static str> {
        let signs = rows(KNOWN, self.kind).flat_map(|(_, signs)| signs.lines());
        signs.filter_map(|sign| sign.strip_prefix("skip: ")).collect()
    }

    /// Prints the documented differences.
    ///
    /// # Errors
    /// The others.
    pub fn report(self) -> Result<(), String> {
        self.documented
            .iter()
            .for_each(|(row, count)| println!("  documented {count:>5} times: {row}"));
        match self.unexpected.len() {
            0 => Ok(()),
            count => Err(format!(
                "{count} differences are not documented:\n\n{}",
                self.unexpected.join("\n\n")
            )),
        }
    }
}

/// The row of the table that explains a difference.
fn row<'a>(known: &'a str, kind: Kind, difference: &str) -> Option<&'a str> {
    let (name, replies) = difference.split_once('\n').unwrap_or((difference, ""));
    let is_sign = |line: &str| match line.split_once(": ") {
        Some(("name", start)) => name.trim_start().starts_with(start),
        Some(("skip", test)) => name == test,
        Some(("reply", part)) => replies.contains(part),
        _ => false,
    };
    rows(known, kind).find(|(_, signs)| signs.lines().any(is_sign)).map(|(row, _)| row)
}

/// Each heading that holds for this kind of keyspace, with the lines below it.
fn rows(known: &str, kind: Kind) -> impl Iterator<Item = (&str, &str)> {
    let all = known.split("\n## ").skip(1).filter_map(|section| section.split_once('\n'));
    all.filter(move |(row, _)| kind == Kind::Sharded || !row.starts_with(WITH_SHARDS))
}

#[cfg(test)]
mod tests {
    use super::{KNOWN, Kind, row, rows};

    #[test]
    fn each_known_difference_is_a_row_of_the_documented_table() {
        let page =
            std::fs::read_to_string(xtask::repository().join("docs/reference/redis.md")).unwrap();
        let table =
            page.split("\n## ").find(|section| section.starts_with("Differences\n")).unwrap();
        for (row, signs) in rows(KNOWN, Kind::Sharded) {
            assert!(table.contains(&format!("\n| {row} |")), "{row}");
            let is_valid = |line: &str| {
                line.is_empty()
                    || ["name: ", "reply: ", "skip: ", "# "]
                        .iter()
                        .any(|start| line.starts_with(start))
            };
            assert!(signs.lines().all(is_valid), "{row}");
        }
    }

    #[test]
    fn a_difference_is_found_by_its_name_or_its_reply() {
        let known = "\n## roles\nname: ROLE\n\n## with shards: sorting\nreply: other shards\n";
        let check = |kind, difference, expect| {
            assert_eq!(row(known, kind, difference), expect, "{difference}");
        };
        check(Kind::OneShard, "ROLE\nslave", Some("roles"));
        check(Kind::OneShard, "GET ROLE\nROLE", None);
        check(Kind::Sharded, "SORT a\nERR other shards", Some("with shards: sorting"));
        check(Kind::Sharded, "GET other shards\nERR", None);
        check(Kind::OneShard, "SORT a\nERR other shards", None);
    }
}
