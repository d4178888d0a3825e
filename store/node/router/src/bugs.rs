//! The known bugs of this crate, which tests [inject](mod@quorate_types::bug) to prove that they
//! find them.

quorate_types::bugs! {
    // The router.
    PIPELINE_REPEATED_WHOLE, "pipeline-repeated-whole", "After a fence has refused a part of a pipeline, all of it is sent again.";
    PIPELINE_REORDERED, "pipeline-reordered", "A command with keys in several shards overtakes the previous command of its pipeline.";
    EXECUTED_COMMANDS_REPEATED, "executed-commands-repeated", "After a shard has stopped at a script, the commands before it are sent again.";
    VALUES_IN_SHARD_ORDER, "values-in-shard-order", "`MGET` returns its values in the order of their shards.";
    FLUSH_FANNED_OUT, "flush-fanned-out", "Each shard executes `FLUSHDB` by itself.";
    TRANSACTION_FANNED_OUT, "transaction-fanned-out", "Each shard executes its commands of a transaction by itself.";
    STRICT_IGNORES_ERRORS, "strict-ignores-errors", "`EXEC.STRICT` commits although one of its commands has failed.";
    WATCHED_SHARD_LEFT_OUT, "watched-shard-left-out", "A shard that has only watched keys of a transaction does not take part in it.";
    FIRST_SHARD_COORDINATES, "first-shard-coordinates", "The first shard of a transaction coordinates it, instead of the last one.";
    SCRIPT_NOT_SEARCHED, "script-not-searched", "A script that its shard lacks is not searched in the other shards.";
    CLIENT_WATCH_IGNORED, "client-watch-ignored", "A cross-shard script in `MULTI` runs although a key that the client watches has changed.";
    VALUES_READ_UNWATCHED, "values-read-unwatched", "A cross-shard script gets values from different moments.";
    UNKNOWN_WRITE_REPEATED, "unknown-write-repeated", "A cross-shard script runs again although its changes may have been written.";
    TIMEOUT_CALLED_NOT_APPLIED, "timeout-called-not-applied", "The router reports a write as not applied, although its outcome is unknown.";
    SESSION_NOT_ADVANCED, "session-not-advanced", "A session forgets the updates that a replica without a leader has shown it.";
    RANK_OF_ONE_SHARD, "rank-of-one-shard", "The rank in a leaderboard counts the players of only one shard.";
    // Cross-shard transactions.
    SHARD_POSITION_IGNORED, "shard-position-ignored", "A stale read of a shard can show older data than its connection has seen.";
    OWN_TRANSACTION_MISSED, "own-transaction-missed", "A stale read can miss a cross-shard transaction of its own connection.";
    READ_ONCE, "read-once", "A request reads keys in several shards at different moments.";
    UNDECLARED_UNWATCHED, "undeclared-unwatched", "A script's changes are written although a key that it did not declare has changed.";
    CHANGES_UNWATCHED, "changes-unwatched", "A cross-shard script overwrites what others have changed since it read the keys.";
    // Splits.
    MOVED_COMMANDS_REORDERED, "moved-commands-reordered", "Commands that a split has refused are sent again in another order.";
    WATCH_SURVIVES_SPLIT, "watch-survives-split", "A transaction that is planned again after a split forgets its watched keys.";
}
