//! **Undos:** an undo changes no lock, and nothing after its end. Then the keys are those of its
//! backup. etcd keys are so after its first change, because their difference fits into one
//! revision.
//!
//! Source: ADR 51 and ADR 80.

use super::broken::{Check, broken};
use crate::violation::Invariant;
use quorate_kv::{Event, KeyRange, KeyValue, RangeRequest, View};
use quorate_membership::{JobId, MergeMode};
use quorate_node::declaration::DATABASES_MAX;
use quorate_redis_data::{Command, Dataset, UnixMs};
use quorate_resp::Reply;
use quorate_types::{Bytes, LeaseId, Revision};
use std::collections::BTreeMap;

/// The keys with this prefix are in the backups of undos. No history has them.
pub const RESTORED: &str = "restored/";
/// The key of a backup with Redis data that no client writes.
pub const UNWRITTEN: &str = "restored/unwritten";
/// An undo excludes this prefix. It is between the keys of each backup, so they are in two pages.
pub const EXCLUDED: &str = "restored/excluded/";
/// The keys of clients that an undo selects, too. All of them have leases.
pub const LEASED: [&str; 2] = ["lease/", "lock/"];

/// The backup that a job gets. One lock has a former holder there, and the others are free.
#[must_use]
pub fn backup_of(job: JobId) -> [KeyValue; 3] {
    let pair = |key: String, lease| KeyValue {
        key: key.into(),
        value: job.to_string().into(),
        lease,
        create_revision: Revision(2),
        mod_revision: Revision(2),
        version: 1,
    };
    [
        pair("lock/0".to_owned(), Some(LeaseId(1))),
        pair(format!("{RESTORED}{job}"), None),
        pair(format!("{RESTORED}shared"), None),
    ]
}

fn restored_in(view: &View) -> BTreeMap<Bytes, Bytes> {
    let request =
        RangeRequest { range: KeyRange::prefix(RESTORED.as_bytes()), ..RangeRequest::default() };
    view.range(&request)
        .expect("memory")
        .kvs
        .into_iter()
        .map(|pair| (pair.key, pair.value))
        .collect()
}

/// Checks an entry of `job`, which has caused `events`.
pub(super) fn check_entry(job: JobId, before: &View, events: &[Event], after: &View) -> Check {
    let [was, is] = [before, after].map(|view| view.merge_state().expect("memory"));
    let mode = was.running.filter(|_| was.job == job).map(|merge| merge.mode);
    let present = restored_in(before);
    let may_change = |key: &Bytes| match mode {
        Some(MergeMode::Missing) if present.contains_key(key) => false,
        _ => mode.is_some() && key.starts_with(RESTORED.as_bytes()),
    };
    if let Some(event) = events.iter().find(|event| !may_change(&event.kv.key)) {
        return broken(
            Invariant::Jobs,
            format!("Job {job} changes {}, which must stay.", event.kv.key.escape_ascii()),
        );
    }
    let plain = backup_of(job).into_iter().filter(|pair| pair.lease.is_none());
    let mut expected: BTreeMap<Bytes, Bytes> = plain.map(|pair| (pair.key, pair.value)).collect();
    if mode == Some(MergeMode::Missing) {
        expected.extend(present.clone());
    }
    if !events.is_empty() && restored_in(after) != expected {
        return broken(Invariant::Jobs, format!("Job {job} shows a part of {expected:?}."));
    }
    if mode.is_some() && is.running.is_none() && present != expected {
        return broken(
            Invariant::Jobs,
            format!("Job {job} ends with {present:?} instead of {expected:?}."),
        );
    }
    Ok(())
}

fn command(line: &str) -> Command {
    let arguments = line.split(' ').map(|word| Bytes::from(word.to_owned())).collect();
    Command::parse(arguments, 0).expect("it is valid")
}

/// The Redis data that each job gets.
#[must_use]
pub fn redis_backup() -> Dataset {
    let mut dataset = Dataset::new(DATABASES_MAX);
    let strings = (0..4).map(|number| format!("SET {RESTORED}{number} old"));
    for line in
        strings.chain([format!("RPUSH {RESTORED}list a b"), format!("RPUSH {UNWRITTEN} a b")])
    {
        dataset.evaluate(UnixMs(0), 0, &command(&line));
    }
    dataset
}

fn restored_values(dataset: &Dataset) -> BTreeMap<String, [Reply; 2]> {
    let keys = dataset.keys(0, UnixMs(0)).map(String::from_utf8_lossy);
    let with_value = |key: String| {
        let lines = [format!("GET {key}"), format!("LRANGE {key} 0 -1")];
        (key, lines.map(|line| dataset.read(UnixMs(0), 0, &command(&line))))
    };
    keys.filter(|key| key.starts_with(RESTORED)).map(String::from).map(with_value).collect()
}

/// Checks a shard with Redis data whose undo has just ended. A cache may lack keys.
pub(super) fn check_restored(
    shard: &Dataset,
    owns: impl Fn(&[u8]) -> bool,
    is_cache: bool,
) -> Check {
    let found = restored_values(shard);
    let mut expected = restored_values(&redis_backup());
    expected.retain(|key, _| owns(key.as_bytes()) && (!is_cache || found.contains_key(key)));
    if found == expected {
        return Ok(());
    }
    broken(Invariant::Jobs, format!("An undo ends with {found:?} instead of {expected:?}."))
}
