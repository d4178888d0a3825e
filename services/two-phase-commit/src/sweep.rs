//! Decides what happens to transactions whose coordinator was lost.
//!
//! **Invariant.** A prepared transaction is finished only as its record says. If the record has no
//! decision, the sweeper first saves one, so that the coordinator cannot decide otherwise. If there
//! is no record, only people can decide.

use crate::record::{Branch, Decision, Record};
use quorate_types::{Time, bug};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A program that was interrupted for this long could still prepare. Records of aborted
/// transactions are kept until then.
const LATE: Duration = Duration::from_secs(3600);

/// What a sweeper has read. The records must be read before the databases.
#[derive(Clone, Default, Debug)]
pub struct Snapshot {
    /// All records with their revisions, by the transaction's id.
    pub records: BTreeMap<String, (Record, i64)>,
    /// The prepared transactions and their ages, by the id of their database. Databases that do not
    /// respond are missing.
    pub databases: BTreeMap<String, Vec<(Branch, Duration)>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Save this record with the decision to abort, if it is still at this revision.
    Abort { id: String, record: Record, revision: i64 },
    /// Carry out a decision in this database.
    Finish { database: String, branch: Branch, decision: Decision },
    /// Delete a record that nobody needs anymore, if it is still at this revision.
    Forget { id: String, revision: i64 },
    /// There is no record: it belongs to another cluster, or the store has lost data.
    Report { database: String, branch: Branch },
}

/// Finishes what coordinators have left behind. Several sweepers can run at once.
#[derive(Debug)]
pub struct Sweeper {
    timeout: Duration,
    /// When this sweeper first saw a record at this revision.
    seen: BTreeMap<String, (i64, Time)>,
}

impl Sweeper {
    /// A coordinator that has not decided after this time is lost. Too short a time only aborts
    /// slow transactions.
    #[must_use]
    pub fn new(timeout: Duration) -> Sweeper {
        Sweeper { timeout, seen: BTreeMap::new() }
    }

    /// What to do now.
    pub fn step(&mut self, now: Time, snapshot: &Snapshot) -> Vec<Action> {
        let mut actions = Vec::new();
        let mut overdue = BTreeSet::new();

        for (database, branches) in &snapshot.databases {
            for (branch, _) in branches.iter().filter(|(_, age)| *age >= self.timeout) {
                let database = database.clone();
                let branch = branch.clone();
                match snapshot.records.get(&branch.id).map(|(record, _)| record.decision) {
                    None => actions.push(Action::Report { database, branch }),
                    Some(Some(decision)) => {
                        actions.push(Action::Finish { database, branch, decision });
                    }
                    Some(None) => {
                        bug!(ABORT_BY_ABSENCE, {
                            actions.push(Action::Finish {
                                database,
                                branch,
                                decision: Decision::Abort,
                            });
                            continue;
                        });
                        // The decision to abort must be saved first, or the coordinator could still
                        // commit.
                        overdue.insert(branch.id);
                    }
                }
            }
        }

        self.seen.retain(|id, _| snapshot.records.contains_key(id));
        for (id, (record, revision)) in &snapshot.records {
            let seen = self.seen.entry(id.clone()).or_insert((*revision, now));
            if seen.0 != *revision {
                *seen = (*revision, now);
            }
            let unchanged = now.since(seen.1);

            let id = id.clone();
            let revision = *revision;
            let is_overdue = overdue.contains(&id) || unchanged >= self.timeout;
            match record.decision {
                None if is_overdue => {
                    let record = Record { decision: Some(Decision::Abort), ..record.clone() };
                    actions.push(Action::Abort { id, record, revision });
                }
                Some(Decision::Commit) if snapshot.has_finished(&id, record) => {
                    actions.push(Action::Forget { id, revision });
                }
                // An interrupted coordinator could still prepare, so this record stays longer.
                Some(Decision::Abort)
                    if unchanged >= LATE && snapshot.has_finished(&id, record) =>
                {
                    actions.push(Action::Forget { id, revision });
                }
                _ => {}
            }
        }

        actions
    }
}

impl Snapshot {
    /// Whether no database holds a branch of this transaction anymore.
    fn has_finished(&self, id: &str, record: &Record) -> bool {
        record.databases.iter().all(|database| {
            let prepared = self.databases.get(&database.id);
            prepared.is_some_and(|branches| branches.iter().all(|(branch, _)| branch.id != id))
        })
    }
}
