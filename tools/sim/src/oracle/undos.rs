//! **Undos of etcd keys:** an undo changes no lock, and nothing after its end. Then the keys are
//! those of its backup.
//!
//! Source: ADR 51.

use super::broken::{Check, broken};
use crate::violation::Invariant;
use quorate_kv::{Event, KeyRange, KeyValue, RangeRequest, View};
use quorate_membership::{JobId, MergeMode};
use quorate_types::{Bytes, LeaseId, Revision};
use std::collections::BTreeMap;

/// Only undos write the keys with this prefix.
pub const RESTORED: &str = "restored/";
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
    if mode.is_some() && is.running.is_none() && present != expected {
        return broken(
            Invariant::Jobs,
            format!("Job {job} ends with {present:?} instead of {expected:?}."),
        );
    }
    Ok(())
}
