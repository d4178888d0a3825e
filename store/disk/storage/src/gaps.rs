//! Records which logs may lack their last entries.
//!
//! **Problem:** if entries are acknowledged before they are synced, and the node does not shut down
//! cleanly, its log lacks some of them, and nothing in the log shows that. **Idea:** a small file
//! beside it records whether the last run shut down cleanly, and from which term on each such log
//! is complete. **Invariant:** an unreadable file counts as an unclean shutdown.
//!
//! The file also has the version of the catalog, so that a node notices if its tables have lost it.
//!
//! ```text
//! gaps file   [mirrored]: `runs` or `ended`, then one line `GROUP TERM memory` or `GROUP TERM disk` for each such log,
//!             then the line `catalog VERSION`, unless the version is 0
//! ```

use crate::disk::{Disk, DiskError};
use crate::mirrored::{self, Content};
use quorate_types::{GroupId, Term};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;

const GAPS_FILE: &str = "gaps";
/// The start of the last line.
const CATALOG: &str = "\ncatalog ";
/// The words for false and true.
const ENDED: [&str; 2] = ["runs", "ended"];
const IN_MEMORY: [&str; 2] = ["disk", "memory"];

/// The known state of the logs that are, or were, acknowledged before they are synced.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Gaps {
    /// Whether the run shut down cleanly: everything that it acknowledged is on disk.
    pub ended: bool,
    pub logs: BTreeMap<GroupId, Gap>,
    /// The tables have at least this version of the catalog on disk.
    pub catalog_version: u64,
}

/// The state of one log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Gap {
    /// From which term on the log is complete; 0 if it never had a gap.
    pub complete_since: Term,
    /// Whether entries are acknowledged before they are synced, so that a crash leaves a new gap.
    pub is_in_memory: bool,
}

impl Gaps {
    /// The record in the data directory `dir`; `None` if no run has written one.
    ///
    /// # Errors
    /// [`DiskError`].
    pub fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Gaps>, DiskError> {
        // The version in a damaged file is not known. Tables without any catalog may have lost one.
        let damaged = Gaps { catalog_version: 1, ..Gaps::default() };
        Ok(match mirrored::read(disk, &dir.join(GAPS_FILE))? {
            Content::Missing => None,
            Content::Damaged => Some(damaged),
            Content::Valid(content) => {
                Some(str::from_utf8(&content).ok().and_then(parse).unwrap_or(damaged))
            }
        })
    }

    /// Replaces the record in `dir`, durably.
    ///
    /// # Errors
    /// [`DiskError`]; the directory has the old or the new record.
    pub fn write(&self, disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
        let mut text = ENDED[usize::from(self.ended)].to_owned();
        for (group, Gap { complete_since, is_in_memory }) in &self.logs {
            let _ = write!(
                text,
                "\n{} {} {}",
                group.0,
                complete_since.0,
                IN_MEMORY[usize::from(*is_in_memory)]
            );
        }
        if self.catalog_version > 0 {
            let _ = write!(text, "{CATALOG}{}", self.catalog_version);
        }
        mirrored::write(disk, &dir.join(GAPS_FILE), text.as_bytes())
    }
}

fn parse(text: &str) -> Option<Gaps> {
    let flag = |words: [&str; 2], word: &str| words.contains(&word).then(|| word == words[1]);
    let (text, version) = text.split_once(CATALOG).unwrap_or((text, "0"));
    let mut lines = text.lines();
    let ended = flag(ENDED, lines.next()?)?;
    let logs = lines.map(|line| {
        let mut words = line.split(' ');
        let group = GroupId(words.next()?.parse().ok()?);
        let complete_since = Term(words.next()?.parse().ok()?);
        Some((group, Gap { complete_since, is_in_memory: flag(IN_MEMORY, words.next()?)? }))
    });
    Some(Gaps { ended, logs: logs.collect::<Option<_>>()?, catalog_version: version.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::{GAPS_FILE, Gap, Gaps};
    use crate::{Disk, FaultyDisk};
    use quorate_types::{GroupId, Term};
    use std::collections::BTreeMap;
    use std::path::Path;

    #[test]
    fn only_a_whole_record_proves_a_clean_shutdown() {
        let disk = FaultyDisk::new(1);
        let dir = Path::new("/data");
        disk.create_dir(dir).unwrap();
        assert_eq!(Gaps::read(&disk, dir).unwrap(), None);
        for (ended, is_in_memory) in [(false, true), (true, false)] {
            let logs =
                BTreeMap::from([(GroupId(7), Gap { complete_since: Term(5), is_in_memory })]);
            let gaps = Gaps { ended, logs, catalog_version: if ended { 7 } else { 0 } };
            gaps.write(&disk, dir).unwrap();
            assert_eq!(Gaps::read(&disk, dir).unwrap(), Some(gaps));
        }
        disk.install(&dir.join(GAPS_FILE), b"ended\n7 5 mem");
        assert_eq!(
            Gaps::read(&disk, dir).unwrap().unwrap().catalog_version,
            7,
            "from the other copy"
        );
        disk.install(&dir.join(GAPS_FILE), b"");
        disk.install(&dir.join("gaps.copy"), b"");
        assert_eq!(
            Gaps::read(&disk, dir).unwrap(),
            Some(Gaps { catalog_version: 1, ..Gaps::default() })
        );
    }
}
