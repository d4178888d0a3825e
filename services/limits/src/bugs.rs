//! The known bugs of this crate, which tests [inject](mod@quorate_types::bug) to prove that they
//! find them.

quorate_types::bugs! {
    COUNT_OVERWRITTEN, "count-overwritten", "A counter is saved whatever others have counted meanwhile.";
    UNKNOWN_IS_COUNTED, "unknown-is-counted", "A request is admitted although nobody knows whether its tokens were saved.";
    SILENCE_LENDS, "silence-lends", "Tokens count as borrowed although there was no reply.";
}
