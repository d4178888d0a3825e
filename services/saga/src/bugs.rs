//! The known bugs of this crate, which tests [inject](mod@quorate_types::bug) to prove that they
//! find them.

quorate_types::bugs! {
    UNDO_BEFORE_OUTCOME, "undo-before-outcome", "Earlier steps are undone although the outcome of a later one is unknown.";
    SAGA_OVERWRITTEN, "saga-overwritten", "A change of a saga is saved whatever its record contains by now.";
    CALL_BEFORE_RECORD, "call-before-record", "A step is called before the record says that it was started.";
    SILENCE_IS_REFUSAL, "silence-is-refusal", "A service that does not respond counts as one that refuses.";
    ABANDON_AFTER_PIVOT, "abandon-after-pivot", "A saga is undone although its pivot has started.";
    OTHER_DRIVER_IGNORED, "other-driver-ignored", "Steps that another driver may have called count as not called.";
    KEY_PER_ATTEMPT, "key-per-attempt", "Each attempt of a step has an idempotency key of its own.";
    RETRY_IS_FIRST_ATTEMPT, "retry-is-first-attempt", "Each retry of a saga counts for the breaker of all sagas.";
    STORED_AS_UNREACHED, "stored-as-unreached", "A saga that waits in the store forgets that its service may have got a call.";
    FAILED_STEP_NOT_UNDONE, "failed-step-not-undone", "A step that has used up its attempts counts as never called.";
    LOCK_IGNORED, "lock-ignored", "A saga starts although another one holds its lock.";
}
