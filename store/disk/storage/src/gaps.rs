//! Records which logs may lack their last entries.
//!
//! **Problem:** if entries are acknowledged before they are synced, and the node does not shut down cleanly, its log
//! lacks some of them, and nothing in the log shows that. **Idea:** a small file beside it records whether the last run
//! shut down cleanly, and from which term on each such log is complete. **Invariant:** an unreadable file counts as an
//! unclean shutdown.
//!
//! ```text
//! gaps file   `runs` or `ended`, then one line `GROUP TERM` for each such log
//! ```

use crate::disk::{Disk, DiskError, read_file, replace_file};
use quorate_types::{GroupId, Term};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;

const GAPS_FILE: &str = "gaps";
const RUNS: &str = "runs";
const ENDED: &str = "ended";

/// The known state of the logs that are acknowledged before they are synced.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Gaps {
    ended: bool,
    /// From which term on each log is complete; 0 if it never had a gap.
    complete_since: BTreeMap<GroupId, Term>,
}

impl Gaps {
    /// Whether the log of `group` was acknowledged before it was synced when the last run started, or may have had a
    /// gap then.
    #[must_use]
    pub fn has(&self, group: GroupId) -> bool {
        self.complete_since.contains_key(&group)
    }

    /// Whether the last run shut down cleanly.
    #[must_use]
    pub fn ended(&self) -> bool {
        self.ended
    }

    /// From which term on the log of `group` was complete when the last run started; 0 if unknown.
    #[must_use]
    pub fn noted(&self, group: GroupId) -> Term {
        self.complete_since.get(&group).copied().unwrap_or_default()
    }

    /// From which term on the log of `group`, whose current term is `term`, is complete: a later term if entries may be
    /// missing now.
    #[must_use]
    pub fn complete_since(&self, group: GroupId, term: Term) -> Term {
        if self.ended { self.noted(group) } else { term.next() }
    }

    pub(crate) fn running(complete_since: BTreeMap<GroupId, Term>) -> Gaps {
        Gaps { ended: false, complete_since }
    }

    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Gaps, DiskError> {
        let content = read_file(disk, &dir.join(GAPS_FILE))?.unwrap_or_default();
        Ok(String::from_utf8(content).ok().and_then(|text| parse(&text)).unwrap_or_default())
    }

    pub(crate) fn write(&self, disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
        let mut text = if self.ended { ENDED } else { RUNS }.to_owned();
        for (group, term) in &self.complete_since {
            let _ = write!(text, "\n{} {}", group.0, term.0);
        }
        replace_file(disk, &dir.join(GAPS_FILE), text.as_bytes())
    }

    pub(crate) fn after_end(&self) -> Gaps {
        Gaps { ended: true, complete_since: self.complete_since.clone() }
    }
}

fn parse(text: &str) -> Option<Gaps> {
    let mut lines = text.lines();
    let ended = match lines.next()? {
        ENDED => true,
        RUNS => false,
        _ => return None,
    };
    let complete_since = lines.map(|line| {
        let (group, term) = line.split_once(' ')?;
        Some((GroupId(group.parse().ok()?), Term(term.parse().ok()?)))
    });
    Some(Gaps { ended, complete_since: complete_since.collect::<Option<_>>()? })
}

#[cfg(test)]
mod tests {
    use super::{GAPS_FILE, Gaps};
    use crate::disk::{Disk, FaultyDisk};
    use quorate_types::{GroupId, Term};
    use std::collections::BTreeMap;
    use std::path::Path;

    #[test]
    fn only_a_run_that_shut_down_cleanly_left_no_new_gap() {
        let (disk, dir) = (FaultyDisk::new(1), Path::new("/data"));
        disk.create_dir(dir).unwrap();
        let found = || Gaps::read(&disk, dir).unwrap().complete_since(GroupId(7), Term(9));
        assert_eq!(found(), Term(10), "nobody knows how it ended");
        let gaps = Gaps { ended: false, complete_since: BTreeMap::from([(GroupId(7), Term(5))]) };
        gaps.write(&disk, dir).unwrap();
        assert_eq!(found(), Term(10));
        gaps.after_end().write(&disk, dir).unwrap();
        assert_eq!(found(), Term(5), "an older gap is still reported");
        disk.create(&dir.join(GAPS_FILE)).unwrap().write_at(0, b"ended\n7 x").unwrap();
        assert_eq!(found(), Term(10));
    }
}
