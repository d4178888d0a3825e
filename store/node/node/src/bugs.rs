//! The known bugs of this crate, which tests [inject](mod@quorate_types::bug) to prove that they
//! find them.

// These also have a part in this crate.
pub(crate) use quorate_consensus::bugs::LEADER_REMOVES_ITSELF;
pub(crate) use quorate_kv::bugs::APPLY_TWICE_AFTER_RESTART;
pub(crate) use quorate_membership::bugs::HANDOVER_TO_LEARNER;

quorate_types::bugs! {
    // Fences.
    READS_PASS_FENCE, "reads-pass-fence", "A keyspace that a conversion has replaced still serves reads to nodes with an old catalog.";
    FENCE_UNLOGGED, "fence-unlogged", "A replica ignores the fences in its log, and relies on the catalog of its node.";
    FENCE_OF_OLD_VERSION, "fence-of-old-version", "A fence names a version of the catalog in which the keyspace still served.";
    FENCE_NEVER_LIFTED, "fence-never-lifted", "A keyspace stays in its job after that was canceled.";
    // Leaderless replication.
    LEFT_DATA_KEPT, "left-data-kept", "A node that no longer keeps a shard still has the old data when it gets the shard back.";
    RESPONSE_BEFORE_DURABLE, "response-before-durable", "A client sees updates that are not yet on its replica's disk.";
    ROWS_SERVED_HALF, "rows-served-half", "A client sees another replica's rows that are not yet on its replica's disk.";
    STABLE_DURING_MERGE, "stable-during-merge", "A replica deletes tombstones while a merge from before its start has chunks left.";
    TOKEN_IGNORED, "token-ignored", "A client that changes replicas is served before the updates are there that it has seen.";
    LATE_REQUEST_EXECUTED, "late-request-executed", "A replica executes a forwarded write that was held up for seconds, after its client got an error.";
    DELTA_IN_CHUNKS, "delta-in-chunks", "A transaction becomes several updates, so that other replicas may show half of it.";
    // Links.
    ONE_WAY_LINK_TRUSTED, "one-way-link-trusted", "A node uses a link because it hears its peer, although the peer does not hear it.";
    LOST_REQUESTS_FORGOTTEN, "lost-requests-forgotten", "Requests that a broken link has lost are not repeated through the relay.";
    PINGS_UNPADDED, "pings-unpadded", "Heartbeats still pass a link that drops large packets.";
    EARLY_MESSAGE_DROPPED, "early-message-dropped", "A node drops the messages for a shard that it has not opened yet.";
    DUPLICATE_AFTER_RESTART, "duplicate-after-restart", "A replica executes a forwarded write again if a duplicate arrives after its restart.";
    REPEATED_AFTER_RESTART, "repeated-after-restart", "A node accepts a repeated request that was sent to it before its restart.";
    // Node.
    RETRY_WITHOUT_PROOF, "retry-without-proof", "A request is proposed again although it may already be in a log.";
    RETRY_AFTER_SNAPSHOT, "retry-after-snapshot", "After a snapshot, requests that were sent before it are proposed again.";
    COMPACT_BEFORE_DURABLE, "compact-before-durable", "The log is compacted up to the applied index, although the tables are not \
         durable up to there.";
    // Redis data.
    RESPONSE_BEFORE_COMMIT, "response-before-commit", "The response to a Redis command is sent before its effects are committed.";
    TICKET_BEFORE_COMMIT, "ticket-before-commit", "A connection may send its replies as soon as their entry is proposed.";
    TICKET_SURVIVES_UNDO, "ticket-survives-undo", "A later commit releases replies whose effects were undone.";
    TICKET_REPEATED_EARLY, "ticket-repeated-early", "A deposed leader repeats writes whose entry can still commit.";
    DELETED_WRITE_ACKNOWLEDGED, "deleted-write-acknowledged", "A node acknowledges a Redis write although its keyspace was deleted meanwhile.";
    UNDONE_ROWS_DROPPED, "undone-rows-dropped", "Rows that were encoded with a lost entry never reach the tables.";
    LOST_EFFECTS_KEPT, "lost-effects-kept", "A node keeps the effects of a Redis command although they are in no log.";
    ENTRY_AFTER_GAP_APPLIED, "entry-after-gap-applied", "An entry with Redis effects is applied although the previous one was lost.";
    DUPLICATE_COMMAND_EXECUTED, "duplicate-command-executed", "A Redis command that arrives twice is executed twice.";
    REDIS_READ_WITHOUT_ROUND, "redis-read-without-round", "A leader serves Redis reads without confirming its leadership with a \
         quorum.";
    SOLE_VOTER_ASSUMED, "sole-voter-assumed", "A leader that was the only voter does not confirm its leadership after others have \
         joined.";
    FOLLOWER_READ_TOO_EARLY, "follower-read-too-early", "A follower serves Redis reads immediately, whatever it lacks.";
    STALENESS_UNDERESTIMATED, "staleness-underestimated", "The staleness of Redis reads is measured from when the leader's response arrived, not \
         from when it was requested.";
    ROWS_AHEAD_OF_LOG, "rows-ahead-of-log", "Redis data is written to the tables with effects that may be in no log.";
    TIME_OF_EARLIER_LEADER, "time-of-earlier-leader", "After a restart, keys of a later leader expire by the time that was stored under an earlier one.";
    WALL_CLOCK_OF_SENDER, "wall-clock-of-sender", "After a restart, a node compares its wall clock with the one in a snapshot of another node.";
    LATE_ENTRY_SETS_TIME, "late-entry-sets-time", "A follower counts from when it applies an entry, so keys do not age during an outage that delays one.";
    LEADERS_SHARE_TIME, "leaders-share-time", "A follower takes the entries of a new leader for late ones, although that leader's time is behind.";
    // Cross-shard transactions.
    LOCKS_IGNORED, "locks-ignored", "A command uses a key that a cross-shard transaction has locked.";
    UNCOMMITTED_KEY_READ, "uncommitted-key-read", "A leader serves a read of a key that an uncommitted entry has changed.";
    FORWARDED_BOUND_IGNORED, "forwarded-bound-ignored", "A replica serves the stale read of another node, however old its data is.";
    FOLLOWER_IGNORES_LOCKS, "follower-ignores-locks", "A follower shows a key that a cross-shard transaction has locked.";
    DECISION_ANNOUNCED_EARLY, "decision-announced-early", "Other shards finish a transaction before the decision is committed.";
    DECISION_FORGOTTEN_EARLY, "decision-forgotten-early", "A decision is forgotten before all shards have carried it out.";
    UNDECIDED_IS_ABORTED, "undecided-is-aborted", "A shard aborts a prepared transaction although it can still be committed.";
    PREPARE_NEVER_RESOLVED, "prepare-never-resolved", "A shard waits forever for a leader that died before it had decided.";
    VOTE_SENT_EARLY, "vote-sent-early", "A shard sends its vote before the prepared transaction is committed to its log.";
    WATCH_OUTLIVES_LEADER, "watch-outlives-leader", "A leader compares its versions of keys with those of an earlier leader.";
    ABORT_AFTER_DECISION, "abort-after-decision", "A leader aborts a transaction whose decision is in its log, but not committed yet.";
    LOCKS_IN_ANY_ORDER, "locks-in-any-order", "A transaction waits for locks in several shards at the same time.";
    SECOND_READ_IGNORES_LOCKS, "second-read-ignores-locks", "The second round of a cross-shard read ignores locks.";
    FINISH_UNCONFIRMED, "finish-unconfirmed", "A shard that has finished a transaction does not confirm that a second time.";
    PREPARE_IN_MEMORY, "prepare-in-memory", "With durability in memory, a prepared transaction does not wait for the disks.";
    DECISION_IN_MEMORY, "decision-in-memory", "With durability in memory, the decision of a transaction does not wait for the disks.";
    FINISH_IN_MEMORY, "finish-in-memory", "With durability in memory, the end of a transaction does not wait for the disks.";
    NEW_TERM_IN_MEMORY, "new-term-in-memory", "With durability in memory, the first entry of a leader does not wait for the disks.";
    BACKUP_UNCONFIRMED, "backup-unconfirmed", "A backup counts although shards continued to write before the others had reached their barriers.";
    UNNEEDED_ELSEWHERE, "unneeded-elsewhere", "A node without a copy of a group does not notify its removed members that they were removed.";
    READ_WAITS_FOR_DELETED_COPY, "read-waits-for-deleted-copy", "A read keeps waiting for a copy to catch up that its node has deleted.";
    DELETED_COPY_SERVED, "deleted-copy-served", "A node serves Redis reads from a copy that it has deleted.";
    EARLIER_OUTCOME_ASSUMED, "earlier-outcome-assumed", "A node without a copy repeats a request that an earlier leader may have executed.";
    // Machine, leases and watches.
    STALE_TIME, "stale-time", "A request that is proposed again keeps the time of the previous leader.";
    LEASE_CLOCK_LOCAL, "lease-clock-local", "A new leader measures leases by its own clock since its start.";
    // Merged data.
    LEADER_TRUSTS_OWN_CLOCK, "leader-trusts-own-clock", "A leader gives entries and backups the time of its own wall clock.";
    OWN_CLOCK_TRUSTED, "own-clock-trusted", "A replica decides by its own wall clock which keys have expired.";
    // Catalog.
    STRONGER_UNAWAITED, "stronger-unawaited", "A change to a stronger guarantee does not wait for all members.";
    OLD_LEVEL_KEPT, "old-level-kept", "A replica keeps serving reads at the level that its keyspace had before.";
    STRICT_QUORUM_UNAWAITED, "strict-quorum-unawaited", "A change from causal to eventual is complete while a member still acknowledges writes with too few copies.";
    DELETE_UNAWAITED, "delete-unawaited", "A deletion does not wait for all members.";
    // Repair.
    LEAVER_UNINFORMED, "leaver-uninformed", "A node that has just left a shard knows no leader for up to a second.";
    // Forced recovery.
    RECOVERED_BEFORE_FENCE, "recovered-before-fence", "A shard is recovered while a survivor may still accept the lost nodes.";
    RECOVERED_WITH_MAJORITY, "recovered-with-majority", "A shard is recovered by force although it can elect a leader.";
    RECOVERED_FROM_OLDER_LOG, "recovered-from-older-log", "A shard continues from a replica that lacks entries of another survivor.";
    POSITIONS_REUSED, "positions-reused", "A recovered shard uses terms and log indexes that the lost nodes may have used.";
    LATE_RECOVERY_ORDER, "late-recovery-order", "A replica obeys an order to recover although its state has changed since.";
    MISSED_SPLIT_IGNORED, "missed-split-ignored", "A recovered shard keeps buckets that a split has given to another one.";
    UNSPLIT_CHILD_EMPTIED, "unsplit-child-emptied", "A shard restarts empty although its parent still has its buckets.";
    EMPTY_BEFORE_LOWER_SHARDS, "empty-before-lower-shards", "A shard restarts empty before the lower shards are recovered.";
    LEARNER_COPY_IGNORED, "learner-copy-ignored", "A group continues from a voter although a learner has a newer log.";
    RECOVERED_BY_MINORITY, "recovered-by-minority", "A minority of the cluster recovers the default keyspace.";
    DEFAULT_RECOVERED_TWICE, "default-recovered-twice", "A node that has the recovered default keyspace recovers it again.";
    LOSS_UNRECORDED, "loss-unrecorded", "The recovered default keyspace still lists the lost voters.";
    REVISIONS_REUSED, "revisions-reused", "A recovered keyspace uses revisions that the lost nodes may have used.";
    // Splits.
    SPLIT_WHILE_LOCKED, "split-while-locked", "A shard splits although a prepared transaction locks keys that move.";
    EVALUATES_DURING_SPLIT, "evaluates-during-split", "A leader executes requests while its split is in flight.";
    SPLIT_IN_MEMORY, "split-in-memory", "A split is acknowledged before it is on disk.";
    CHILD_WITH_OLD_MEMBERS, "child-with-old-members", "A new shard gets the members that its parent had when it last wrote rows.";
    APPENDS_HELD_FOREVER, "appends-held-forever", "An empty replica of a new shard waits for its parent without a limit.";
    SNAPSHOT_SKIPS_SPLIT, "snapshot-skips-split", "A leader sends snapshots from after a split that is not complete.";
    RANGE_UNCHECKED, "range-unchecked", "A leader executes requests for a range that it no longer has.";
    RANGE_CHECKED_EARLY, "range-checked-early", "A follower does not check the range again after a read has waited.";
    ROUTED_BY_CATALOG, "routed-by-catalog", "Routers use a boundary before its split has happened.";
    EXECUTED_WRITE_REFUSED, "executed-write-refused", "A split refuses requests that were executed, and wait for their response.";
    WAITERS_STAY_AFTER_SPLIT, "waiters-stay-after-split", "Blocked clients keep waiting in a shard that no longer has their keys.";
    OWN_STEP_UNCHECKED, "own-step-unchecked", "A coordinator executes its own step although its range has changed.";
    // Room.
    TOMBSTONES_STAY_IN_MEMORY, "tombstones-stay-in-memory", "Tombstones and expired values stay in memory while a replica is away.";
    BACKPRESSURE_IGNORED, "backpressure-ignored", "A replica accepts writes although another one has no room to spill them.";
    FULL_REPLICA_TAKES_UPDATES, "full-replica-takes-updates", "A full replica without a leader takes the updates of a shard that continues to grow.";
    ANY_FULL_NODE_COUNTS, "any-full-node-counts", "A full node stops the growth of shards that it does not keep.";
    FULL_REPLICA_IGNORED, "full-replica-ignored", "A shard grows although its replicas are full.";
    FULL_MEMORY_IGNORED, "full-memory-ignored", "A shard grows although the memory of its replicas is full.";
    FULL_REPLICA_NEVER_PAUSES, "full-replica-never-pauses", "A full replica takes the entries of a shard that continues to grow.";
    EXHAUSTED_REPLICA_CATCHES_UP, "exhausted-replica-catches-up", "A replica that its group needs catches up until its disk has no space left.";
    FULL_LEADER_STAYS, "full-leader-stays", "A full leader does not hand over, although its shard continues to grow.";
    SILENT_REPLICA_STANDS_IN, "silent-replica-stands-in", "A full replica pauses although the others have no quorum that responds.";
    // Workers.
    CONFIRMATION_HIDES_TERM, "confirmation-hides-term", "A shared confirmation of reads includes a group that has a newer term.";
    GROUP_NEVER_WAKES, "group-never-wakes", "Quiescent groups do not notice that the heartbeats of a peer have stopped.";
    OLD_CLAIMS_KEPT, "old-claims-kept", "Any heartbeat of a peer keeps its groups quiescent, even after its restart.";
}
