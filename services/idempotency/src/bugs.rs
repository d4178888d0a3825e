//! The known bugs of this crate, which tests [inject](mod@quorate_types::bug) to prove that they
//! find them.

quorate_types::bugs! {
    LATE_RESPONSE_SAVED, "late-response-saved", "An attempt saves its response although another one has taken its place.";
    RUNNING_ATTEMPT_IGNORED, "running-attempt-ignored", "An attempt begins although another one is running.";
    UNKNOWN_IS_CLAIMED, "unknown-is-claimed", "An attempt begins although nobody knows whether it was saved.";
}
