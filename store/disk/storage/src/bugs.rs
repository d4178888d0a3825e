//! The known bugs of this crate, which tests [inject](mod@quorate_types::bug) to prove that they
//! find them.

quorate_types::bugs! {
    IGNORE_FAILED_SYNC, "ignore-failed-sync", "A failed sync is treated as successful.";
    TORN_BATCH_ACCEPTED, "torn-batch-accepted", "Recovery accepts a batch without verifying its checksum.";
    ROLL_WITHOUT_DIRECTORY_SYNC, "roll-without-directory-sync", "The directory is not synced after a new segment was created.";
    ROLL_FORGETS_HARD_STATE, "roll-forgets-hard-state", "A new segment does not repeat terms and votes.";
    // Damaged disks.
    LOST_VOTES_REUSED, "lost-votes-reused", "A node whose log has lost batches stays in a term in which it may have voted.";
    DOUBTFUL_BATCH_DROPPED, "doubtful-batch-dropped", "A node takes a damaged last batch for an interrupted write, without asking its peers.";
    DAMAGED_BATCH_TAKEN_FOR_TORN, "damaged-batch-taken-for-torn", "A last batch with a damaged sector counts as torn, so no election waits for its other copy.";
}
