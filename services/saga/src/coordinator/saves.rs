//! Which records are saved next, and which of them share a commit.

use super::current::CurrentSaga;
use super::live::ActiveSaga;
use quorate_record_store::Commit;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// A commit has no more conditions or writes than this, which is what etcd allows by default.
const OPERATIONS_MAX: usize = 128;
/// A commit with several records is not longer than this. etcd allows 1.5 MiB.
const LEN_MAX_BYTES: usize = 1 << 20;

/// The sagas whose records have changed. There is one commit at a time.
#[derive(Default)]
pub(super) struct Saves {
    /// Sagas with a change to save, in order.
    changed: VecDeque<String>,
    /// Sagas in the current commit.
    committing: Vec<String>,
    /// Remaining commits limited to one record.
    single_commits: usize,
}

impl Saves {
    pub(super) fn add(&mut self, id: String) {
        self.changed.push_back(id);
    }

    /// The current commit has a result. Returns its sagas.
    pub(super) fn end(&mut self) -> Vec<String> {
        std::mem::take(&mut self.committing)
    }

    /// The store may have rejected a commit because of one of its records. So each one is saved
    /// alone once, and holds up no others.
    pub(super) fn split(&mut self, sagas: Vec<String>) {
        self.single_commits = sagas.len();
        sagas.into_iter().rev().for_each(|id| self.changed.push_front(id));
    }

    /// The next commit, if none is under way and there is something to save. `retention` contains
    /// the leases for the records of ended sagas.
    pub(super) fn begin(
        &mut self,
        sagas: &BTreeMap<String, ActiveSaga>,
        retention: &BTreeMap<Duration, i64>,
        current: &mut CurrentSaga,
    ) -> Option<Commit> {
        if !self.committing.is_empty() {
            return None;
        }

        let mut commit = Commit::default();
        let mut len_bytes = 0;
        let mut locks = BTreeSet::new();
        let mut later = Vec::new();
        let is_single = self.single_commits > 0;
        while !(is_single && self.committing.len() == 1) {
            let Some(id) = self.changed.pop_front() else { break };
            let Some(live) = sagas.get(&id) else { continue };
            // A commit changes each key once.
            if live.saga.locks.iter().any(|lock| locks.contains(lock)) {
                later.push(id);
                continue;
            }
            locks.extend(live.saga.locks.iter());

            // Until there is a lease for this time, the longest one is good enough.
            let lease = retention.get(&live.definition.retention());
            let lease = lease.or_else(|| retention.values().next_back()).copied();
            let conditions = commit.conditions.len();
            let writes = commit.writes.len();
            current.set_if_taken_over(&live.saga);
            len_bytes += live.write(lease, &mut commit);

            // A record that does not fit waits for the next commit, unless it is the first one.
            let operations = commit.conditions.len().max(commit.writes.len());
            if (len_bytes > LEN_MAX_BYTES || operations > OPERATIONS_MAX)
                && !self.committing.is_empty()
            {
                commit.conditions.truncate(conditions);
                commit.writes.truncate(writes);
                self.changed.push_front(id);
                break;
            }
            self.committing.push(id);
        }
        self.changed.extend(later);

        if self.committing.is_empty() {
            return None;
        }
        self.single_commits = self.single_commits.saturating_sub(1);
        Some(commit)
    }

    /// How many changes wait for a commit.
    pub(super) fn queued(&self) -> usize {
        self.changed.len()
    }

    /// All sagas with a change that is not saved yet.
    pub(super) fn unsaved(&self) -> impl Iterator<Item = &String> {
        self.changed.iter().chain(&self.committing)
    }
}
