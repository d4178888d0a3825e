//! Rare situations in the log that simulations must reach.

quorate_types::coverage_points! {
    ROLLED, "wal: a segment was full and the next one began";
    RETIRED, "wal: a segment that nobody needs was given back";
    IDLE_MOVED, "wal: entries of an idle group were moved";
    RESET, "wal: a group's log was restarted";
    TAIL_TRUNCATED, "wal: recovery cut off a torn tail";
    LAST_BATCH_REWRITTEN, "wal: recovery wrote the last batch again";
    OUTLINE_USED, "healing: recovery used the outline of a damaged batch";
    ENTRIES_LOST, "healing: recovery found that acknowledged entries are lost";
    STOPPED_FULL, "wal: the log stopped because the disk was full";
    STOPPED_FAILED, "wal: the log stopped because a write or sync failed";
}
