//! Prepares a start that gets a node out of a crash loop.
//!
//! The file `skipped` lists the log entries that this node skips, one on each line. So it also
//! skips them when it replays its log later, and it knows that its tables do not contain them.

use crate::config::NodeConfig;
use crate::start_error::StartError;
use crate::startup::crash_file::CrashFile;
use quorate_node::declaration::{Declarations, Keyspace};
use quorate_node::{CrashRecovery, EntryId, EntryRecorder};
use quorate_storage::mirrored::{self, Content};
use quorate_storage::{DataDirError, Disk};
use std::path::Path;
use std::sync::Arc;

const SKIPPED_FILE: &str = "skipped";

/// Reads the state that earlier runs have left, and adds the operator's options. Changes nothing.
///
/// # Errors
/// [`StartError`] if the list of skipped entries cannot be read, or if an entry cannot be fetched.
pub fn prepare(
    config: &NodeConfig,
    disk: &dyn Disk,
    now_s: u64,
) -> Result<(CrashRecovery, Option<Arc<CrashFile>>), StartError> {
    let wanted = &config.crash_loop;
    if let Some(id) = wanted.fetched.iter().find(|id| matches!(id, EntryId::Update { .. })) {
        return Err(StartError::NoSnapshots { id: *id });
    }
    let dir = config.data_dir.as_deref();
    let mut skipped = dir.map_or(Ok(Vec::new()), |dir| read_skipped(disk, dir)).map_err(failed)?;
    let newly_skipped: Vec<EntryId> =
        wanted.skipped.iter().copied().filter(|id| !skipped.contains(id)).collect();
    skipped.extend(&newly_skipped);
    let avoided = [&skipped[..], &wanted.fetched].concat();
    let file = dir.map(|dir| Arc::new(CrashFile::read(config, dir, &avoided, now_s)));
    let recovery = CrashRecovery {
        recorder: file.clone().map(|file| file as Arc<dyn EntryRecorder>),
        has_crashed: file.as_ref().is_some_and(|file| file.has_crashed()),
        watches_whole_log: file.as_ref().is_some_and(|file| file.keeps_crashing()),
        skipped,
        newly_skipped,
        fetched: wanted.fetched.clone(),
        injected_bug: wanted.injected_bug.clone(),
    };
    Ok((recovery, file))
}

/// Makes the list of skipped entries durable. Call this after the data was opened, and before
/// tables can change.
///
/// # Errors
/// [`StartError::UnknownEntry`], or [`StartError::Open`]; the directory has the old or the new
/// list.
pub fn record_skipped(
    config: &NodeConfig,
    declarations: &Declarations,
    disk: &dyn Disk,
    recovery: &CrashRecovery,
) -> Result<(), StartError> {
    let is_known = |id: &&EntryId| {
        let has = |keyspace: &Keyspace| {
            keyspace.shards().contains(&id.group())
                && keyspace.level.has_leader() == matches!(id, EntryId::Raft { .. })
        };
        declarations.hosted().any(has)
    };
    if let Some(id) =
        recovery.newly_skipped.iter().chain(&recovery.fetched).find(|id| !is_known(id))
    {
        return Err(StartError::UnknownEntry { id: *id });
    }
    let Some(dir) = config.data_dir.as_ref().filter(|_| !recovery.newly_skipped.is_empty()) else {
        return Ok(());
    };
    let lines: Vec<String> = recovery.skipped.iter().map(EntryId::to_string).collect();
    mirrored::write(disk, &dir.join(SKIPPED_FILE), lines.join("\n").as_bytes())
        .map_err(|error| failed(error.into()))?;
    for entry in &recovery.newly_skipped {
        tracing::warn!(%entry, "this node skips a log entry from now on; all other members must skip it, too");
    }
    Ok(())
}

fn read_skipped(disk: &dyn Disk, dir: &Path) -> Result<Vec<EntryId>, DataDirError> {
    let file = dir.join(SKIPPED_FILE);
    let content = match mirrored::read(disk, &file)? {
        Content::Missing => return Ok(Vec::new()),
        Content::Damaged => {
            return Err(DataDirError::Damaged { file, reason: "its checksum is wrong" });
        }
        Content::Valid(content) => content,
    };
    let entries: Result<_, _> = String::from_utf8_lossy(&content).lines().map(str::parse).collect();
    entries
        .map_err(|_| DataDirError::Damaged { file, reason: "a line is not the id of a log entry" })
}

fn failed(error: DataDirError) -> StartError {
    StartError::Open(error.into())
}
