//! The known bugs of this crate, which tests [inject](mod@quorate_types::bug) to prove that they
//! find them.

quorate_types::bugs! {
    ABORT_BY_ABSENCE, "abort-by-absence", "A sweeper rolls back because there is no decision, instead of recording one first.";
    PREPARE_BEFORE_RECORD, "prepare-before-record", "A database may prepare before the store knows the transaction.";
    SILENCE_IS_AGREEMENT, "silence-is-agreement", "A database that does not respond counts as one that has prepared.";
    FINISH_BEFORE_DECISION, "finish-before-decision", "The databases commit before the decision is saved.";
    FORGET_TOO_EARLY, "forget-too-early", "The record is deleted although a database has not finished.";
}
