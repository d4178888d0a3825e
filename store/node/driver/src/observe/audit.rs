//! The audit log of a node: who changed what, who was refused, and from where. Each line is a JSON
//! object.
//!
//! **Problem:** the log must be bounded, and nobody must be able to push out the lines of somebody
//! else.
//!
//! **Idea:** each user has its own file for each [kind](AuditKind) of event, with its own limit.
//! Clients without a login share one. A full file replaces its predecessor. Refusals are also
//! limited per second.
//!
//! **Invariant:** a line reaches the operating system before the client gets its response, or it is
//! counted in the field `lost` of the next one. The log has no field for values or passwords.

use quorate_types::Lock;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The default size of the files of one user and kind.
pub const AUDIT_LEN_BYTES: u64 = 8 << 20;
/// Further refusals within a second are only counted.
const REFUSALS_PER_S: u32 = 100;
/// Further targets of an event are only counted.
const TARGETS_MAX: usize = 128;
const TARGETS_LEN_MAX_BYTES: usize = 4 << 10;
/// How many files of one kind stay open.
const OPEN_FILES_MAX: usize = 4;
/// A longer name is cut.
const NAME_LEN_MAX_BYTES: usize = 512;
/// How much [`AuditLog::recent`] reads: of all files together, and at least of each.
const TAILS_LEN_BYTES: u64 = 8 << 20;
const TAIL_LEN_MIN_BYTES: u64 = 32 << 10;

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
    /// Whether the client has only named that user, without its password.
    #[serde(skip)]
    pub is_unproven: bool,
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
#[derive(Debug)]
pub struct AuditLog {
    node: String,
    /// `None`: nothing is recorded.
    dir: Option<PathBuf>,
    file_len_max_bytes: u64,
    /// By kind and user.
    files: [Mutex<BTreeMap<Option<String>, OpenFile>>; AuditKind::ALL.len()],
}

#[derive(Default, Debug)]
struct OpenFile {
    /// The name of the file, without its extension.
    stem: String,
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
    /// The files of each user and kind have at most `len_max_bytes` together.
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
        let event = event();
        let mut files = self.files[kind as usize].hold();
        let user = event.user.clone().filter(|_| !event.is_unproven);
        if files.get(&user).is_none_or(|open| open.file.is_none()) {
            files
                .values_mut()
                .filter(|open| open.file.is_some())
                .skip(OPEN_FILES_MAX - 1)
                .for_each(|open| open.file = None);
        }
        let open = files.entry(user).or_insert_with_key(|user| OpenFile {
            stem: stem(kind, user.as_deref()),
            ..OpenFile::default()
        });
        let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        open.second = (
            now.as_secs(),
            if open.second.0 == now.as_secs() { open.second.1.saturating_add(1) } else { 1 },
        );
        if kind == AuditKind::Refusal && open.second.1 > REFUSALS_PER_S {
            open.lost += 1;
            return;
        }
        self.write(dir, now, kind, open, event);
    }

    fn write(
        &self,
        dir: &Path,
        now: Duration,
        kind: AuditKind,
        open: &mut OpenFile,
        mut event: AuditEvent,
    ) {
        let mut len_bytes = 0;
        let fits = |target: &&String| {
            len_bytes += target.len();
            len_bytes <= TARGETS_LEN_MAX_BYTES
        };
        let kept = event.targets.iter().take(TARGETS_MAX).take_while(fits).count();
        if event.targets.len() > kept {
            let more = event.targets.drain(kept..).count();
            event.targets.push(format!("and {more} more"));
        }
        let lost = Some(std::mem::take(&mut open.lost)).filter(|lost| *lost > 0);
        let record = AuditRecord { time: rfc3339(now), node: self.node.clone(), kind, event, lost };
        let mut line = serde_json::to_vec(&record).expect("it has only texts and numbers");
        line.push(b'\n');
        if let Err(error) = self.append(dir, open, &line) {
            open.lost = lost.unwrap_or(0) + 1;
            if open.lost.is_power_of_two() {
                tracing::warn!(%error, lost = open.lost, dir = %dir.display(), "cannot write the audit log");
            }
        }
    }

    /// Writes a line to the newer file, on the caller's thread and without a sync. If the line does
    /// not fit, that file first replaces the older one. After an error, the file is closed, and the
    /// next call opens it again.
    fn append(&self, dir: &Path, open: &mut OpenFile, line: &[u8]) -> io::Result<()> {
        let [older, newer] = [".1", ""].map(|age| dir.join(format!("{}{age}.jsonl", open.stem)));
        let create = || {
            fs::create_dir_all(dir)?;
            let file = OpenOptions::new().append(true).create(true).mode(0o600).open(&newer)?;
            file.metadata().map(|metadata| (file, metadata.len()))
        };
        let (mut file, mut len_bytes) = open.file.take().map_or_else(create, Ok)?;
        // An empty file takes a line of any length. Renaming it would only lose the older lines.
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
        let Some(dir) = self.dir.as_ref().filter(|dir| dir.exists()) else { return Ok(records) };
        let mut paths =
            fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "jsonl"));
        // The older file of each pair comes first.
        paths.sort_by(Ord::cmp);
        let tail_len_bytes = (TAILS_LEN_BYTES / paths.len().max(8) as u64).max(TAIL_LEN_MIN_BYTES);
        for path in paths {
            let mut file = match File::open(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                file => file?,
            };
            file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(tail_len_bytes)))?;
            let mut tail = Vec::new();
            file.take(tail_len_bytes).read_to_end(&mut tail)?;
            // The first and the last line can be incomplete.
            let lines = tail.split(|byte| *byte == b'\n');
            records
                .extend(lines.filter_map(|line| serde_json::from_slice::<AuditRecord>(line).ok()));
        }
        records.sort_by(|left, right| left.time.cmp(&right.time));
        Ok(records)
    }
}

/// `KIND` or `KIND-USER`. A name that is unsafe in a path is replaced by its digest.
fn stem(kind: AuditKind, user: Option<&str>) -> String {
    let Some(user) = user else { return kind.name().to_owned() };
    let is_safe = user.len() <= 64
        && user.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_'));
    if is_safe {
        format!("{}-{user}", kind.name())
    } else {
        format!("{}={:032x}", kind.name(), quorate_redis_data::key_digest(user.as_bytes(), 0))
    }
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
        assert_eq!(
            (records[0].kind, &*records[0].time),
            (AuditKind::Change, "2026-12-27T12:34:56.007Z")
        );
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
        assert_eq!(
            log.recent().unwrap().iter().map(|record| record.lost).collect::<Vec<_>>(),
            [Some(3)]
        );
    }

    #[test]
    fn nobody_pushes_out_the_lines_of_another_user() {
        let dir = tempfile::tempdir().unwrap();
        let log = AuditLog::new("n1".to_owned(), Some(dir.path().to_owned()), 20_000);
        let event = |user: &str, is_unproven| AuditEvent {
            user: Some(user.to_owned()),
            is_unproven,
            ..AuditEvent::default()
        };
        log.record(AuditKind::Keyspace, || event("b", false));
        for (user, is_unproven) in
            [("a", false), ("b", true), ("B", false), ("b.1", false), ("../b", false)].repeat(20)
        {
            log.record(AuditKind::Keyspace, || AuditEvent {
                targets: vec!["x".repeat(500); 128],
                ..event(user, is_unproven)
            });
        }
        assert!(log.recent().unwrap().iter().any(|record| record.event == event("b", false)));
        let sizes: Vec<_> = std::fs::read_dir(dir.path())
            .unwrap()
            .map(|file| file.unwrap().metadata().unwrap().len())
            .collect();
        assert!(sizes.len() == 11 && sizes.iter().all(|size| *size <= 10_000), "{sizes:?}");
    }
}
