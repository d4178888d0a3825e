//! The rare situations of the router that a simulation campaign must cover.

quorate_types::coverage_points! {
    TRANSACTION_COMMITTED, "router: a cross-shard transaction was committed";
    TRANSACTION_ABORTED, "router: a cross-shard transaction was aborted";
    SHARDS_READ, "router: keys in several shards were read at one moment";
    KEYS_LOCKED, "router: an optimistic attempt failed, and the next one locked its keys";
    UNDECLARED_KEYS, "router: a script used keys of other shards that it did not declare";
    SCRIPT_FOUND, "router: a script was found in another shard";
    RANGE_MOVED, "split: a shard had another range than a request assumed";
    PIPELINE_CONTINUED, "router: a pipeline continued after a command that its shard could not execute";
    LEADERBOARD_MERGED, "router: the replies of the shards of a leaderboard were merged";
    BACKUP_READ, "router: a backup read all shards";
}
