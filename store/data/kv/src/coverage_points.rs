//! Rare situations in the state machine and the watch hub that a long test run must reach.

quorate_types::coverage_points! {
    LEASE_EXPIRED, "kv: a lease expired";
    EXPIRY_CAME_TOO_LATE, "kv: an expiry had no effect because the lease was renewed";
    TXN_ELSE, "kv: a transaction executed its else branch";
    COMPACTED_IN_SLICES, "kv: a compaction took several slices";
    COMPACTED_DELETION, "kv: a compaction removed a deletion";
    READ_COMPACTED, "kv: a read was refused because its revision is compacted";
    SESSION_RESPONSE_REPEATED, "kv: a repeated write in a session got its first response";
    SESSION_EVICTED, "kv: a new session replaced an idle one";
    WATCH_CAUGHT_UP, "watch: a watcher caught up from the history";
    WATCH_FELL_BEHIND, "watch: a watcher had to read events that a snapshot skipped";
    WATCH_COMPACTED, "watch: a watcher was ended because its revision is compacted";
    WATCH_STARTS_AHEAD, "watch: a watcher waits for a future revision";
    WATCH_WINDOW_FULL, "watch: a watcher fell behind because its stream was full";
    WATCH_PROGRESS_WAITS, "watch: progress was requested while watchers lagged";
    WATCH_FRAGMENT, "watch: events were split into fragments";
}
