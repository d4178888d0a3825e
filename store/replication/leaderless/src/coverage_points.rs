//! Rare situations that a long test run must reach.

quorate_types::coverage_points! {
    EARLIER_INCARNATION_REFUSED, "leaderless: a message of an earlier incarnation was rejected";
    EPOCH_REFUSED, "leaderless: a message was rejected because of its epoch";
    LOG_FULL, "leaderless: updates were dropped because the log is too slow";
    WAITING_FULL, "leaderless: an update was dropped because too many wait";
    STABLE_UPDATES_WAITED, "leaderless: nothing was reported as stable because updates are missing";
    CHUNK_FETCHED_AGAIN, "leaderless: a chunk of rows was requested again";
    LATE_ROWS_DROPPED, "leaderless: late rows were dropped";
    ROWS_OF_TWO_STATES, "leaderless: rows were requested again because they came from two states";
    ROWS_MERGED, "leaderless: a replica caught up by rows";
    STATE_OUTDATED, "leaderless: a replica lacked updates that were on every disk";
    READ_TIMED_OUT, "leaderless: a read timed out";
}
