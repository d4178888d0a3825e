//! Decides about one transaction.

use crate::record::{Database, Decision, Record};
use quorate_types::bug;

/// How often the decision is saved or read again, if the store does not respond.
const ATTEMPTS_MAX: u32 = 20;

/// The vote of a database.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Prepared {
    Yes,
    /// It has rolled back.
    No,
    /// It did not respond. It may have prepared, or may do so later.
    Unknown,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Input {
    /// The record was saved, at this revision.
    Saved(i64),
    /// Nothing was saved, because the record has changed.
    Conflict,
    /// Nothing was saved. The driver has waited a moment.
    NotSaved,
    /// Nothing was saved, and the store will never accept this record.
    Refused,
    /// The record may have been saved, or may be later.
    SaveUnknown,
    /// The record and its revision, or `None` if there is none. The driver has waited a moment if
    /// it could not be read.
    Loaded(Result<Option<(Record, i64)>, ()>),
    Prepared {
        number: usize,
        response: Prepared,
    },
    /// A database has carried out the decision, or (if not `is_certain`) may still have to.
    Finished {
        number: usize,
        is_certain: bool,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Save the record if it is still at this revision; 0 means that it must not exist.
    Save {
        record: Record,
        revision: i64,
    },
    Load,
    Prepare {
        number: usize,
    },
    Finish {
        number: usize,
        decision: Decision,
    },
    /// Delete the record. Nobody waits for this.
    Forget {
        revision: i64,
    },
    /// This is the last effect, except for [`Effect::Forget`].
    End(Outcome),
}

/// What has become of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// All databases have committed, or will.
    Committed,
    /// All databases have rolled back, or will.
    Aborted,
    /// The decision may or may not have been saved. All databases will do the same.
    Unknown,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Opening,
    Preparing,
    Deciding(Decision),
    Finishing(Decision),
    Ended,
}

/// Two-phase commit with presumed abort, for one transaction.
///
/// The store holds the decision, so others can finish the transaction if this coordinator is lost.
#[derive(Debug)]
pub struct Coordinator {
    record: Record,
    revision: i64,
    phase: Phase,
    responses: Vec<Option<Prepared>>,
    /// Whether each database has certainly finished.
    finished: Vec<Option<bool>>,
    attempts: u32,
}

impl Coordinator {
    /// Begins with a record of the databases.
    pub fn start(databases: Vec<Database>, out: &mut Vec<Effect>) -> Coordinator {
        let count = databases.len();
        let record = Record { databases, decision: None };
        out.push(Effect::Save { record: record.clone(), revision: 0 });
        let mut coordinator = Coordinator {
            record,
            revision: 0,
            phase: Phase::Opening,
            responses: vec![None; count],
            finished: vec![None; count],
            attempts: 0,
        };
        bug!(PREPARE_BEFORE_RECORD, coordinator.prepare(out));
        coordinator
    }

    /// Handles one input.
    pub fn step(&mut self, input: Input, out: &mut Vec<Effect>) {
        match (self.phase, input) {
            (Phase::Opening, Input::Saved(revision)) => {
                self.revision = revision;
                self.prepare(out);
            }
            // Nothing was prepared yet.
            (
                Phase::Opening,
                Input::Conflict | Input::NotSaved | Input::Refused | Input::SaveUnknown,
            ) => {
                self.end(Outcome::Aborted, out);
            }
            (Phase::Preparing, Input::Saved(revision)) => self.revision = revision,
            (Phase::Preparing, Input::Prepared { number, response }) => {
                self.on_prepared(number, response, out);
            }
            (Phase::Deciding(decision), Input::Saved(revision)) => {
                self.revision = revision;
                self.finish(decision, out);
            }
            (Phase::Deciding(_), Input::Refused) => self.give_up(out),
            (Phase::Deciding(_), Input::NotSaved) => self.retry(out, Self::save),
            (Phase::Deciding(_), Input::SaveUnknown | Input::Conflict | Input::Loaded(Err(()))) => {
                self.retry(out, |_| Effect::Load);
            }
            (Phase::Deciding(_), Input::Loaded(Ok(found))) => self.on_loaded(found.as_ref(), out),
            (Phase::Finishing(decision), Input::Finished { number, is_certain }) => {
                self.finished[number] = Some(is_certain);
                self.on_finished(decision, out);
            }
            _ => {}
        }
    }

    fn prepare(&mut self, out: &mut Vec<Effect>) {
        self.phase = Phase::Preparing;
        out.extend((0..self.responses.len()).map(|number| Effect::Prepare { number }));
    }

    fn on_prepared(&mut self, number: usize, response: Prepared, out: &mut Vec<Effect>) {
        self.responses[number] = Some(response);
        if self.responses.contains(&None) {
            return;
        }
        let agrees = |response: &Option<Prepared>| {
            bug!(SILENCE_IS_AGREEMENT, return *response != Some(Prepared::No));
            *response == Some(Prepared::Yes)
        };
        let decision =
            if self.responses.iter().all(agrees) { Decision::Commit } else { Decision::Abort };
        self.record.decision = Some(decision);
        self.phase = Phase::Deciding(decision);
        out.push(self.save());
        bug!(FINISH_BEFORE_DECISION, self.finish(decision, out));
    }

    fn save(&self) -> Effect {
        Effect::Save { record: self.record.clone(), revision: self.revision }
    }

    fn retry(&mut self, out: &mut Vec<Effect>, effect: impl FnOnce(&Self) -> Effect) {
        self.attempts += 1;
        if self.attempts <= ATTEMPTS_MAX {
            return out.push(effect(self));
        }
        self.give_up(out);
    }

    /// Leaves the transaction to the sweepers.
    fn give_up(&mut self, out: &mut Vec<Effect>) {
        // Nobody else decides to commit, so a transaction that failed to prepare is certainly
        // aborted.
        let is_aborted = self.phase == Phase::Deciding(Decision::Abort);
        self.end(if is_aborted { Outcome::Aborted } else { Outcome::Unknown }, out);
    }

    fn on_loaded(&mut self, found: Option<&(Record, i64)>, out: &mut Vec<Effect>) {
        match found {
            // Another process has decided, or the response to this coordinator's own attempt was
            // lost.
            Some((Record { decision: Some(decision), .. }, revision)) => {
                self.revision = *revision;
                self.finish(*decision, out);
            }
            Some(_) => self.retry(out, Self::save),
            // It was finished by others, and the record is already deleted.
            None => self.end(Outcome::Unknown, out),
        }
    }

    fn finish(&mut self, decision: Decision, out: &mut Vec<Effect>) {
        self.phase = Phase::Finishing(decision);
        for (number, response) in self.responses.iter().enumerate() {
            if *response == Some(Prepared::No) {
                self.finished[number] = Some(true);
            } else {
                out.push(Effect::Finish { number, decision });
            }
        }
        self.on_finished(decision, out);
    }

    fn on_finished(&mut self, decision: Decision, out: &mut Vec<Effect>) {
        let mut has_all = !self.finished.contains(&None);
        let mut is_clean = !self.finished.contains(&Some(false));
        bug!(FORGET_TOO_EARLY, (has_all, is_clean) = (true, true));
        if !has_all {
            return;
        }
        self.end(
            if decision == Decision::Commit { Outcome::Committed } else { Outcome::Aborted },
            out,
        );
        // Otherwise, a sweeper still needs it.
        if is_clean {
            out.push(Effect::Forget { revision: self.revision });
        }
    }

    fn end(&mut self, outcome: Outcome, out: &mut Vec<Effect>) {
        self.phase = Phase::Ended;
        out.push(Effect::End(outcome));
    }
}
