//! The file `running`: it shows that a node has crashed, and at which log entries.
//!
//! The file exists while the node runs. After a crash, each shard writes the entry that it
//! [watches](quorate_node::CrashRecovery) to its own line. Nothing is synced: the operating system
//! keeps what a process has written, however that process dies. Errors are ignored, because the
//! node must also start on a full disk.
//!
//! ```text
//! first line     seconds since 1970 at the start, if the run before has crashed; otherwise empty
//! other lines    crashes at this entry | its id | who sent it, and what it contains; or empty
//! ```

use crate::config::NodeConfig;
use quorate_node::declaration::Keyspace;
use quorate_node::{EntryId, EntryRecorder, EntrySummary};
use quorate_types::{GroupId, Lock, NodeId};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};

const NAME: &str = "running";
/// The size of each line. It divides the size of a page, so a line is written completely or not at
/// all.
const LINE_LEN_BYTES: usize = 512;
/// A node keeps crashing if it starts after a crash twice within this many seconds.
const LOOP_TIME_S: u64 = 300;

/// The file `running` in the data directory.
#[derive(Debug)]
pub struct CrashFile {
    path: PathBuf,
    /// Opened at startup; empty if that failed.
    file: OnceLock<File>,
    now_s: u64,
    has_crashed: bool,
    keeps_crashing: bool,
    names: BTreeMap<NodeId, String>,
    shards: Mutex<BTreeMap<GroupId, Arc<ShardLine>>>,
}

#[derive(Debug)]
struct ShardLine {
    number: usize,
    /// The keyspace and the shard, for messages. Set when the shard is opened.
    label: OnceLock<String>,
    /// The entry at which the node has died, until it is past it.
    suspect: Mutex<Option<Suspect>>,
}

#[derive(Debug)]
struct Suspect {
    crashes: u32,
    id: EntryId,
    description: String,
}

impl ShardLine {
    fn report(&self) -> Option<String> {
        Some(report(self.suspect.hold().as_ref()?, self.label.get()?))
    }
}

impl Suspect {
    fn parse(line: &str) -> Option<Suspect> {
        let (crashes, rest) = line.split_once(' ')?;
        let (id, description) = rest.split_once(' ')?;
        let description = description.trim().to_owned();
        Some(Suspect { crashes: crashes.parse().ok()?, id: id.parse().ok()?, description })
    }

    fn line(&self) -> String {
        format!("{} {} {}", self.crashes, self.id, self.description)
    }
}

impl CrashFile {
    /// Reads what the last run has left in `dir`, and changes nothing. The node will not apply the
    /// `avoided` entries.
    pub fn read(config: &NodeConfig, dir: &Path, avoided: &[EntryId], now_s: u64) -> CrashFile {
        let path = dir.join(NAME);
        let content = std::fs::read(&path).ok();
        let text = String::from_utf8_lossy(content.as_deref().unwrap_or_default());
        // The line of a shard that has applied nothing is a hole in the file, without a line break.
        let mut lines = text.lines().map(|line| line.trim_start_matches('\0'));
        let started_s = lines.next().and_then(|line| line.trim().parse::<u64>().ok());
        let suspects =
            lines.filter_map(Suspect::parse).filter(|suspect| !avoided.contains(&suspect.id));
        let suspects: BTreeMap<_, _> =
            suspects.map(|suspect| (suspect.id.group(), suspect)).collect();
        let is_recent = started_s.is_some_and(|started_s| started_s.abs_diff(now_s) < LOOP_TIME_S);
        let keeps_crashing = is_recent || !suspects.is_empty();
        let shards = suspects.into_iter().zip(1..).map(|((group, suspect), number)| {
            (
                group,
                Arc::new(ShardLine {
                    number,
                    label: OnceLock::new(),
                    suspect: Mutex::new(Some(suspect)),
                }),
            )
        });
        CrashFile {
            path,
            file: OnceLock::new(),
            now_s,
            has_crashed: content.is_some(),
            keeps_crashing,
            names: config.members.iter().map(|member| (member.id, member.name.clone())).collect(),
            shards: Mutex::new(shards.collect()),
        }
    }

    /// Whether the last run did not shut down cleanly.
    pub fn has_crashed(&self) -> bool {
        self.has_crashed
    }

    /// Whether the run before that also crashed, a short time ago.
    pub fn keeps_crashing(&self) -> bool {
        self.keeps_crashing
    }

    /// A report for the operator about each entry at which the node has died.
    pub fn reports(&self) -> Vec<String> {
        self.shards.hold().values().filter_map(|shard| shard.report()).collect()
    }

    /// The node has shut down cleanly. The file stays if the node has not got past an entry yet.
    pub fn end(&self) {
        if self.reports().is_empty() {
            drop(std::fs::remove_file(&self.path));
        }
    }

    /// Replaces a line. `text` is truncated if it is too long.
    fn write(&self, number: usize, text: &str) {
        let mut line = [b' '; LINE_LEN_BYTES];
        let len_bytes = text.len().min(LINE_LEN_BYTES - 1);
        line[..len_bytes].copy_from_slice(&text.as_bytes()[..len_bytes]);
        line[LINE_LEN_BYTES - 1] = b'\n';
        if let Some(file) = self.file.get() {
            drop(file.write_all_at(&line, (number * LINE_LEN_BYTES) as u64));
        }
    }

    /// Writes the line of a shard that is between two entries.
    fn rest(&self, shard: &ShardLine) {
        self.write(
            shard.number,
            &shard.suspect.hold().as_ref().map(Suspect::line).unwrap_or_default(),
        );
    }

    fn describe(&self, summary: &EntrySummary) -> String {
        let name = |id: &NodeId| {
            format!("node {}", self.names.get(id).cloned().unwrap_or_else(|| id.to_string()))
        };
        let leader = summary.may_be_from_leader.then(|| "the leader".to_owned());
        let nodes: Vec<String> = summary.nodes.iter().map(name).chain(leader).collect();
        let mut text = "sent".to_owned();
        if let Some(user) = &summary.user {
            let _ = write!(text, " by user {user}");
        }
        format!(
            "{text} through {}; {} bytes, {}",
            nodes.join(" or "),
            summary.len_bytes,
            summary.content
        )
    }
}

impl EntryRecorder for CrashFile {
    fn start(&self) {
        match File::create(&self.path) {
            Ok(file) => drop(self.file.set(file)),
            Err(error) => {
                tracing::warn!(%error, "cannot record at which log entry this node crashes");
            }
        }
        if self.has_crashed {
            self.write(0, &self.now_s.to_string());
            self.shards.hold().values().for_each(|shard| self.rest(shard));
        }
    }

    fn on_open(&self, keyspace: &Keyspace) {
        let mut shards = self.shards.hold();
        for (group, label) in labels(keyspace).filter(|_| self.has_crashed) {
            let number = shards.len() + 1;
            let new = || {
                Arc::new(ShardLine { number, label: OnceLock::new(), suspect: Mutex::default() })
            };
            let shard = shards.entry(group).or_insert_with(new);
            shard.label.get_or_init(|| label);
            shard.report().iter().for_each(|report| tracing::error!("{report}"));
        }
    }

    fn enter(&self, id: EntryId, summary: &dyn Fn() -> EntrySummary) {
        let Some(shard) = self.shards.hold().get(&id.group()).cloned() else { return };
        let known = shard
            .suspect
            .hold()
            .as_ref()
            .filter(|suspect| suspect.id == id)
            .map(|suspect| suspect.crashes);
        let crashes = known.unwrap_or(0).saturating_add(1);
        // The summary decodes the entry, and that may be what kills the node.
        let mut suspect = Suspect { crashes, id, description: "it cannot be decoded".to_owned() };
        self.write(shard.number, &suspect.line());
        suspect.description = self.describe(&summary());
        self.write(shard.number, &suspect.line());
    }

    fn leave(&self, id: EntryId, is_applied: bool) {
        let Some(shard) = self.shards.hold().get(&id.group()).cloned() else { return };
        if let Some(suspect) =
            shard.suspect.hold().take_if(|suspect| is_applied && id.includes(suspect.id))
        {
            tracing::warn!(entry = %suspect.id, "the node is past the log entry of its last crash: do not skip it");
        }
        self.rest(&shard);
    }
}

/// The shards of a keyspace, with their names for operators.
fn labels(keyspace: &Keyspace) -> impl Iterator<Item = (GroupId, String)> {
    keyspace.shard_set().iter().zip(keyspace.shards()).map(|(shard, group)| {
        match keyspace.is_sharded() {
            true => (group, format!("shard {shard} of keyspace {}", keyspace.name)),
            false => (group, format!("keyspace {}", keyspace.name)),
        }
    })
}

fn report(Suspect { crashes, id, description }: &Suspect, label: &str) -> String {
    // The first crash was not recorded.
    let event = if *crashes == 1 {
        "has died twice in a row, the last time at"
    } else {
        "has died again at"
    };
    let copy = match id {
        EntryId::Raft { .. } => format!("start this node with --fetch-snapshot {id}"),
        EntryId::Update { .. } => "replace this member".to_owned(),
    };
    format!(
        "this node {event} log entry {id} of {label} ({description}). It tries the entry again. If it dies again for \
         lack of memory, give it more. Otherwise, if another node still serves the keyspace, {copy}. As a last resort, \
         stop all nodes and start all with --skip-entry {id}, which discards the entry's writes. \
         See docs/operating/crash-loops.md"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_node::declaration::DEFAULT_GROUP;
    use quorate_types::{LogIndex, Term};

    fn entry(index: u64) -> EntryId {
        EntryId::Raft { group: DEFAULT_GROUP, term: Term(2), index: LogIndex(index) }
    }

    /// Starts a run that applies these entries, and is killed during the last one if there is one.
    fn run(dir: &Path, now_s: u64, applied: &[u64], last: Option<u64>) -> CrashFile {
        let file = CrashFile::read(&NodeConfig::default(), dir, &[], now_s);
        file.start();
        NodeConfig::default().declarations.iter().for_each(|keyspace| file.on_open(keyspace));
        for index in applied {
            file.enter(entry(*index), &EntrySummary::default);
            file.leave(entry(*index), true);
        }
        last.into_iter().for_each(|index| file.enter(entry(index), &EntrySummary::default));
        file
    }

    #[test]
    fn kills_between_entries_blame_none() {
        let dir = tempfile::tempdir().unwrap();
        let runs = [0, 1000, 2000, 2010].map(|now_s| run(dir.path(), now_s, &[7, 8], None));
        assert_eq!(runs.each_ref().map(CrashFile::has_crashed), [false, true, true, true]);
        assert_eq!(runs.each_ref().map(CrashFile::keeps_crashing), [false, false, false, true]);
        let last = run(dir.path(), 2020, &[], None);
        assert_eq!(last.reports(), [""; 0]);
        last.end();
        assert!(!run(dir.path(), 2030, &[], None).has_crashed());
    }

    #[test]
    fn a_line_after_one_that_was_never_written_is_read() {
        let dir = tempfile::tempdir().unwrap();
        run(dir.path(), 0, &[], None);
        let suspect = Suspect { crashes: 1, id: entry(7), description: "sent".to_owned() };
        run(dir.path(), 0, &[], None).write(3, &suspect.line());
        assert_eq!(run(dir.path(), 0, &[], None).reports().len(), 1);
    }

    #[test]
    fn an_entry_is_blamed_until_the_node_is_past_it() {
        let dir = tempfile::tempdir().unwrap();
        run(dir.path(), 0, &[], None);
        run(dir.path(), 0, &[6], Some(7));
        let without_quorum = run(dir.path(), 0, &[6], None);
        assert!(
            without_quorum.reports()[0].contains(&format!("last time at log entry {}", entry(7)))
        );
        without_quorum.end();
        run(dir.path(), 0, &[6], Some(7));
        assert!(run(dir.path(), 0, &[6], None).reports()[0].contains("has died again at"));
        assert_eq!(run(dir.path(), 0, &[6, 7], None).reports(), [""; 0]);
        assert_eq!(run(dir.path(), 0, &[], None).reports(), [""; 0]);
    }
}
