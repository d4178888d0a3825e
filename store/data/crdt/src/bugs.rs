//! The known bugs of this crate, which tests [inject](mod@quorate_types::bug) to prove that they
//! find them.

quorate_types::bugs! {
    EXPIRY_DELETES_UNSEEN, "expiry-deletes-unseen", "A replica that finds a key expired also deletes writes that it has not seen.";
    BEST_SCORE_REPLACED, "best-score-replaced", "Of two scores that ZADD GT has written, the later one wins.";
    TIE_BY_ARRIVAL, "tie-by-arrival", "Of two writes with one time, the one that arrives last wins.";
    CLEAR_ENDS_NEWER, "clear-ends-newer", "Deleting a key deletes what was written to it later, too.";
    SHARE_ADDED_TWICE, "share-added-twice", "A replica's share of a counter is added to what was known of it.";
    SHARE_OUTLIVES_SET, "share-outlives-set", "Increments still count after the value that they were added to was replaced.";
    TIME_BEHIND_SEEN, "time-behind-seen", "A replica's clock ignores the timestamps that it has seen.";
    LATE_WRITE_UNREAD, "late-write-unread", "After a restart, a replica does not know what was deleted, and accepts older writes that arrive late.";
    RELEASED_IS_OLDER, "released-is-older", "A replica forgets the stamps of elements too early: it takes every write that arrives for newer than them.";
    DIRECT_WRITE_IS_OLDER, "direct-write-is-older", "A replica takes every write that arrives for newer than the plain SETs that it has not cached.";
    RELEASED_BEFORE_SAVED, "released-before-saved", "A replica frees the merge state of an element whose row is not up to date.";
    SPILLED_TOMBSTONE_UNREAD, "spilled-tombstone-unread", "A replica merges a write without reading the tombstone that is only in its tables.";
    FLUSH_SKIPS_SPILLED, "flush-skips-spilled", "A flush leaves the expired values that are only in the tables.";
}
