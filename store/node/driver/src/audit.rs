//! The audit log of a node: who changed what, who was refused, and from where. Each line is a JSON object.
//!
//! **Problem:** the log must be bounded, and a stranger must not be able to push out the lines that matter.
//!
//! **Idea:** each [kind](AuditKind) of event has its own file with its own limit. A full file replaces its predecessor.
//! Refusals are also limited per second.
//!
//! **Invariant:** a line reaches the operating system before the client gets its response, or it is counted in the
//! field `lost` of the next one. The log has no field for values or passwords.

use quorate_types::{Lock, SharedSort};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The default size of all files of one kind.
pub const AUDIT_LEN_BYTES: u64 = 32 << 20;
/// Further refusals within a second are only counted.
const REFUSALS_PER_S: u32 = 100;
/// Further targets of an event are only counted.
const TARGETS_MAX: usize = 128;
/// A longer name is cut.
const NAME_LEN_MAX_BYTES: usize = 512;
/// How much of each file [`AuditLog::recent`] reads.
const TAIL_LEN_BYTES: u64 = 1 << 20;

quorate_types::named! {
    /// The name of the file of an event.
    #[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "lowercase")]
    pub enum AuditKind (name, named) {
        /// Users, rights, members, keyspaces and settings.
        Change = "change",
        /// Flushes, backups, and other operations on a whole keyspace.
        Keyspace = "keyspace",
        Refusal = "refusal",
        /// Writes to a keyspace that asks for them.
        Write = "write",
    }
}

/// What happened.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct AuditEvent {
    /// `None` if the client has not logged in.
    pub user: Option<String>,
    /// The address of the client.
    pub from: String,
    /// A gRPC method, a Redis command, or an HTTP method.
    pub action: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<String>,
    /// The names of keys, users, roles, members or settings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub targets: Vec<String>,
    /// `ok`, or the error.
    pub outcome: String,
}

/// A line of the log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AuditRecord {
    /// In UTC, as in RFC 3339, with milliseconds. So the texts have the order of the times.
    pub time: String,
    pub node: String,
    pub kind: AuditKind,
    #[serde(flatten)]
    pub event: AuditEvent,
    /// The number of events of this kind that were not written since the last line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<u64>,
}

/// The files of a node.
pub struct AuditLog {
    node: String,
    /// `None`: nothing is recorded.
    dir: Option<PathBuf>,
    file_len_max_bytes: u64,
    files: [Mutex<OpenFile>; AuditKind::ALL.len()],
}

#[derive(Default)]
struct OpenFile {
    /// With its length.
    file: Option<(File, u64)>,
    lost: u64,
    /// A Unix time in seconds, and the number of events in it.
    second: (u64, u32),
}

/// A key or another name of a client as text, of limited length.
#[must_use]
pub fn audit_name(name: &[u8]) -> String {
    let cut = if name.len() > NAME_LEN_MAX_BYTES { "..." } else { "" };
    let name = &name[..name.len().min(NAME_LEN_MAX_BYTES)];
    str::from_utf8(name).map_or_else(|_| name.escape_ascii().to_string(), str::to_owned) + cut
}

impl AuditLog {
    /// The files of each kind have at most `len_max_bytes` together.
    pub(crate) fn new(node: String, dir: Option<PathBuf>, len_max_bytes: u64) -> AuditLog {
        let dir = dir.filter(|_| len_max_bytes > 0);
        AuditLog { node, dir, file_len_max_bytes: len_max_bytes / 2, files: Default::default() }
    }

    /// Appends a line. A failure is logged, and does not affect the request.
    pub fn record(&self, kind: AuditKind, event: impl FnOnce() -> AuditEvent) {
        self.record_at(SystemTime::now(), kind, event);
    }

    fn record_at(&self, now: SystemTime, kind: AuditKind, event: impl FnOnce() -> AuditEvent) {
        let Some(dir) = &self.dir else { return };
        let mut open = self.files[kind as usize].hold();
        let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        open.second =
            (now.as_secs(), if open.second.0 == now.as_secs() { open.second.1.saturating_add(1) } else { 1 });
        if kind == AuditKind::Refusal && open.second.1 > REFUSALS_PER_S {
            open.lost += 1;
            return;
        }
        self.write(dir, now, kind, &mut open, event());
    }

    fn write(&self, dir: &Path, now: Duration, kind: AuditKind, open: &mut OpenFile, mut event: AuditEvent) {
        if event.targets.len() > TARGETS_MAX {
            let more = event.targets.drain(TARGETS_MAX..).count();
            event.targets.push(format!("and {more} more"));
        }
        let lost = Some(std::mem::take(&mut open.lost)).filter(|lost| *lost > 0);
        let record = AuditRecord { time: rfc3339(now), node: self.node.clone(), kind, event, lost };
        let mut line = serde_json::to_vec(&record).expect("it has only texts and numbers");
        line.push(b'\n');
        if let Err(error) = self.append(dir, kind, open, &line) {
            open.lost = lost.unwrap_or(0) + 1;
            if open.lost.is_power_of_two() {
                tracing::warn!(%error, lost = open.lost, dir = %dir.display(), "cannot write the audit log");
            }
        }
    }

    fn append(&self, dir: &Path, kind: AuditKind, open: &mut OpenFile, line: &[u8]) -> io::Result<()> {
        let [older, newer] = paths(dir, kind);
        let create = || {
            fs::create_dir_all(dir)?;
            let file = OpenOptions::new().append(true).create(true).mode(0o600).open(&newer)?;
            file.metadata().map(|metadata| (file, metadata.len()))
        };
        let (mut file, mut len_bytes) = open.file.take().map_or_else(create, Ok)?;
        if len_bytes > 0 && len_bytes + line.len() as u64 > self.file_len_max_bytes {
            fs::rename(&newer, older)?;
            (file, len_bytes) = create()?;
        }
        // A full disk must not leave half a line.
        file.write_all(line).inspect_err(|_| drop(file.set_len(len_bytes)))?;
        open.file = Some((file, len_bytes + line.len() as u64));
        Ok(())
    }

    /// The lines at the end of each file, oldest first. This waits for the disk.
    ///
    /// # Errors
    /// If a file exists and cannot be read.
    pub fn recent(&self) -> io::Result<Vec<AuditRecord>> {
        let mut records = Vec::<AuditRecord>::new();
        for path in self.dir.iter().flat_map(|dir| AuditKind::ALL.map(|kind| paths(dir, kind))).flatten() {
            let mut file = match File::open(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                file => file?,
            };
            file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(TAIL_LEN_BYTES)))?;
            let mut tail = Vec::new();
            file.take(TAIL_LEN_BYTES).read_to_end(&mut tail)?;
            // The first and the last line can be incomplete.
            let lines = tail.split(|byte| *byte == b'\n');
            records.extend(lines.filter_map(|line| serde_json::from_slice::<AuditRecord>(line).ok()));
        }
        records.shared_sort_by(|left, right| left.time.cmp(&right.time));
        Ok(records)
    }
}

/// The older file of a kind, and the one that gets new lines.
fn paths(dir: &Path, kind: AuditKind) -> [PathBuf; 2] {
    [".1", ""].map(|age| dir.join(format!("{}{age}.jsonl", kind.name())))
}

fn rfc3339(unix: Duration) -> String {
    let at = time::OffsetDateTime::UNIX_EPOCH + unix;
    let (year, month, day) = at.to_calendar_date();
    let (hour, minute, second, ms) = at.to_hms_milli();
    format!("{year}-{:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z", u8::from(month))
}

#[cfg(test)]
mod tests {
    use super::{AuditEvent, AuditKind, AuditLog, REFUSALS_PER_S};
    use std::time::{Duration, UNIX_EPOCH};

    fn record(log: &AuditLog, unix_ms: u64, kind: AuditKind) {
        log.record_at(UNIX_EPOCH + Duration::from_millis(unix_ms), kind, AuditEvent::default);
    }

    #[test]
    fn a_flood_of_refusals_is_bounded_and_counted_and_pushes_out_no_change() {
        let dir = tempfile::tempdir().unwrap();
        let log = AuditLog::new("n1".into(), Some(dir.path().join("audit")), 4096);
        record(&log, 1_798_374_896_007, AuditKind::Change);
        (0..1000).for_each(|_| record(&log, 1_798_374_897_000, AuditKind::Refusal));
        record(&log, 1_798_374_898_000, AuditKind::Refusal);
        let records = log.recent().unwrap();
        assert_eq!((records[0].kind, &*records[0].time), (AuditKind::Change, "2026-12-27T12:34:56.007Z"));
        assert_eq!(records.last().unwrap().lost, Some(1000 - u64::from(REFUSALS_PER_S)));
        let len_bytes = |name| dir.path().join("audit").join(name).metadata().unwrap().len();
        assert!(len_bytes("refusal.jsonl") + len_bytes("refusal.1.jsonl") <= 4096);
    }

    #[test]
    fn events_that_cannot_be_written_are_counted_in_the_next_line() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit");
        let log = AuditLog::new("n1".into(), Some(path.clone()), 4096);
        std::fs::write(&path, "not a directory").unwrap();
        (0..3).for_each(|_| record(&log, 0, AuditKind::Change));
        std::fs::remove_file(path).unwrap();
        record(&log, 0, AuditKind::Change);
        assert_eq!(log.recent().unwrap().iter().map(|record| record.lost).collect::<Vec<_>>(), [Some(3)]);
    }
}
