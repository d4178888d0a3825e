//! The rare situations of a node that a simulation campaign must cover.

quorate_types::coverage_points! {
    // Requests.
    PROVED_LOST, "node: a request was proposed again because no log contains it";
    REJECTED_AND_RETRIED, "node: a request was tried again after a rejection";
    READ_RETRIED, "node: a rejected read was retried";
    STALE_READ_SERVED, "node: a read was served at once because it may be stale";
    GIVEN_UP_FOR_SNAPSHOT, "node: the outcome of a request was unknown after a snapshot";
    EXPIRED_UNSENT, "node: a request timed out before it was sent";
    EXPIRED_MAYBE_DONE, "node: a request timed out and may have been executed";
    REFUSED_NO_LEADER, "node: a request was refused while no leader was known";
    REFUSED_DISK_FAILED, "node: a request was refused after the disk had failed";
    REFUSED_OVERLOADED, "node: requests were refused because a queue was full";
    ACKNOWLEDGED_FROM_MEMORY, "node: entries were acknowledged before they were on disk";
    // Replicas.
    CHECKPOINT_EQUAL, "node: a replica compared its state with the leader's";
    LOG_RESET, "node: a log was reset because the tables were ahead of it";
    TERM_ONLY_IN_TABLES, "node: only the tables knew the newest term";
    // Links.
    DETOUR_BEGUN, "node: messages took a detour around a broken link";
    DETOUR_ENDED, "node: a detour ended because the link worked again";
    REPEATED_ON_NEW_ROUTE, "node: a request or response was repeated because its route had changed";
    REFUSED_NO_MAJORITY, "node: a request was refused because no majority could be reached";
    // Snapshots.
    SNAPSHOT_BEGUN_OVER, "node: a snapshot began while an earlier one was unfinished";
    SNAPSHOT_FROM_KEPT_VIEW, "node: a snapshot that began again was read from the view that was kept";
    // Leases.
    LEASES_TAKEN_OVER, "node: a new leader took over leases that had not expired";
    EXPIRY_PROPOSED_AGAIN, "node: the expiry of leases was proposed again";
    CLOCK_WRITTEN, "node: the group's clock was written to an idle log";
    // Redis data.
    IN_FLIGHT_LOST, "node: Redis effects were undone because a later leader's log does not have them";
    ENTRY_REJECTED, "node: Redis effects were undone because the core rejected them";
    KEYS_EVICTED, "node: keys were evicted";
    ENTRY_TOO_LONG, "node: the effects of Redis commands did not fit into one entry";
    SHARD_SPLIT, "split: a replica divided its data";
    SPLIT_WAITED_FOR_LOCKS, "split: it waited for a prepared transaction";
    CHILD_NEEDS_SNAPSHOT, "split: a replica of the new shard got nothing from its parent";
    VOID_ENTRY, "node: an entry with Redis effects was void because an earlier one was lost";
    READ_ON_FOLLOWER, "node: a follower served a Redis read";
    STALE_READ_OVERTOOK, "node: a leader served a stale Redis read while other requests waited for a quorum";
    ALLOWANCE_EXCEEDED, "node: a Redis request was undone because it exceeded the allowance of its thread";
    ROWS_UNDONE, "node: rows were encoded with an entry that was lost";
    FOLLOWER_BEHIND, "node: Redis reads went to the leader because the follower had not caught up in time";
    REQUESTS_FORWARDED, "node: Redis requests were forwarded to the leader";
    REQUEST_REPEATED, "node: a forwarded Redis request arrived twice";
    REQUEST_LATE, "node: a forwarded request arrived so late that it was not executed";
    CANCELED_BEFORE_REQUEST, "node: the cancellation of a Redis request arrived before the request";
    TAKEN_REQUEUED, "node: an element was put back because its client had disconnected";
    READ_FORWARDED_AGAIN, "node: a Redis read was forwarded again because its leader was gone";
    FORWARDED_AGAIN, "node: a Redis request was forwarded again because the lost leader had not executed it";
    RESPONSE_FROM_LOG, "node: the log had the response to a Redis request whose leader was lost";
    FORWARDED_OUTCOME_UNKNOWN, "node: the outcome of a Redis request was unknown because its leader was gone";
    WAIT_RENEWED, "node: a follower renewed a blocking Redis command";
    WAITS_OF_LOST_MEMBER_ENDED, "node: clients stopped waiting at the leader because their node did not respond";
    TRANSACTION_LOCKED, "node: a cross-shard transaction began again because a key was locked";
    PREPARE_RESOLVED, "node: a shard queried the outcome of a transaction that it had prepared";
    BARRIER_READ, "node: a backup read the rows of a shard as they were at its barrier";
    BARRIER_TOO_OLD, "node: a shard had continued before the others reached the moment of a backup";
    SCRIPT_MET_LOCK, "node: a script was undone because it used a locked key";
    // Without a leader.
    FORWARDED_TO_REPLICA, "node: requests went to another replica because this node does not keep the data";
    SHARD_LEFT, "node: a replica deleted its data because other nodes keep it now";
    REFUSED_BY_FENCE, "fence: a leader refused a request";
    WRITE_HELD, "fence: a leader refused a write to a key that a job was restoring";
    FENCE_AHEAD_OF_CATALOG, "fence: a replica had a fence before the catalog that it names";
    GROUP_QUIESCED, "worker: an idle group stopped its heartbeats";
    GROUP_WOKEN, "worker: a partner of a quiescent group changed or became silent";
    CLAIMS_REQUESTED, "worker: a heartbeat had the hash of unknown claims";
    ROUND_SHARED, "worker: several inputs waited for the same round";
}
