//! The known bugs of this crate, which tests [inject](mod@quorate_types::bug) to prove that they
//! find them.

quorate_types::bugs! {
    // Machine, leases and watches.
    SNAPSHOT_WITHOUT_LEASES, "snapshot-without-leases", "A snapshot contains no leases.";
    SNAPSHOT_WITHOUT_SESSIONS, "snapshot-without-sessions", "A snapshot contains no write sessions.";
    // Tables.
    TOMBSTONES_DROPPED_EARLY, "tombstones-dropped-early", "A merge removes tombstones although older files contain their rows.";
    GARBAGE_IGNORED, "garbage-ignored", "Replaced and deleted rows start no merge, so their files stay.";
    MERGE_KEEPS_INPUTS, "merge-keeps-inputs", "A merge releases its input files only at its end, so it cannot finish on a full disk.";
    // Splits.
    SPLIT_IN_TWO_BATCHES, "split-in-two-batches", "The two halves of a split are stored one after the other.";
    OFFER_OVER_DATA, "offer-over-data", "A new shard takes the state of its split although it has a later one.";
    OFFER_UNSYNCED, "offer-unsynced", "A new shard starts its log before its first state is durable.";
    SHARED_PAGE_DELETED, "shared-page-deleted", "A shard deletes a page that another one needs.";
}
