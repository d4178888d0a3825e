//! Tests that the simulator finds every known bug. This proves that a campaign without violations
//! means something.
//!
//! Only for builds with bug injection (`--features injected-bugs`). Each bug first runs with the
//! seed that found it last.
//!
//! `cargo xtask sim --all-bugs` searches for all bugs from seed 0, minimizes and replays the
//! scenarios, and prints a table of the results. `BUGS_FROM_SEED=10000` starts at that seed instead
//! of 0: a limit that holds for several starts is not just luck. `BUG=vote-twice` searches for a
//! single bug.

#![cfg(feature = "injected-bugs")]

use quorate_sim::bugs;
use quorate_sim::draw::{DrawOptions, FaultClass, Feature, Workload, draw};
use quorate_sim::scenario::Scenario;
use quorate_sim::shrink::{self, Options};
use quorate_sim::{Invariant, run};
use quorate_types::Bug;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

/// How to search for a bug: with these faults and workloads, and with at most this many seeds.
/// Empty lists mean all faults and all workloads. Only searches for related bugs include numbered
/// writes, and changes of members or keyspaces.
struct Hunt {
    bug: Bug,
    seeds: u64,
    nodes: Option<u64>,
    new_members: u64,
    numbered: bool,
    redis: bool,
    leaderless: bool,
    sharded: bool,
    bad_leaders: bool,
    small_mtu: bool,
    broken_link: bool,
    low_disks: bool,
    feature: Option<Feature>,
    /// Adds a continuous backup to that feature.
    backup: bool,
    stale_reads: bool,
    catalog: bool,
    faults: &'static [FaultClass],
    workloads: &'static [Workload],
}

const fn anywhere(bug: Bug, seeds: u64) -> Hunt {
    Hunt {
        bug,
        seeds,
        nodes: None,
        new_members: 0,
        numbered: false,
        redis: false,
        leaderless: false,
        sharded: false,
        bad_leaders: false,
        small_mtu: false,
        broken_link: false,
        low_disks: false,
        feature: None,
        backup: false,
        stale_reads: false,
        catalog: false,
        faults: &[],
        workloads: &[],
    }
}

const fn in_splits(bug: Bug, seeds: u64) -> Hunt {
    Hunt { feature: Some(Feature::Splits), sharded: true, ..on_redis(bug, seeds) }
}

const fn in_jobs(bug: Bug, seeds: u64, workloads: &'static [Workload]) -> Hunt {
    Hunt { feature: Some(Feature::Jobs), nodes: Some(3), workloads, ..on_redis(bug, seeds) }
}

const fn on_redis(bug: Bug, seeds: u64) -> Hunt {
    Hunt { redis: true, ..anywhere(bug, seeds) }
}

/// Searches in sharded keyspaces with cross-shard transactions.
const fn cross_shard(bug: Bug, seeds: u64) -> Hunt {
    Hunt {
        sharded: true,
        workloads: &[Workload::Transactions, Workload::Transfers],
        ..on_redis(bug, seeds)
    }
}

/// Searches in sharded keyspaces whose clients end pipelines with writes to registers.
const fn in_pipelines(bug: Bug, seeds: u64) -> Hunt {
    Hunt { workloads: &[Workload::Register], ..cross_shard(bug, seeds) }
}

/// Searches in leaderless keyspaces.
const fn on_replicas(bug: Bug, seeds: u64) -> Hunt {
    Hunt { leaderless: true, ..anywhere(bug, seeds) }
}

/// Searches in leaderless keyspaces whose data moves to new members.
const fn on_moving_replicas(bug: Bug, seeds: u64) -> Hunt {
    Hunt { sharded: true, nodes: Some(3), new_members: 2, ..on_replicas(bug, seeds) }
}

/// Most membership changes do no harm even with a bug. A partition must occur at the right moment.
const fn with_new_members(bug: Bug, seeds: u64, nodes: u64) -> Hunt {
    Hunt { nodes: Some(nodes), new_members: 2, ..among(bug, seeds, PARTITIONS, READS) }
}

/// Searches in shards that are stored on only three of the nodes.
const fn on_placed_groups(bug: Bug, seeds: u64) -> Hunt {
    Hunt { sharded: true, nodes: Some(5), new_members: 2, ..on_redis(bug, seeds) }
}

const fn with_backup(bug: Bug, seeds: u64) -> Hunt {
    Hunt { backup: true, ..cross_shard(bug, seeds) }
}

const fn with_stale_reads(bug: Bug, seeds: u64) -> Hunt {
    Hunt {
        stale_reads: true,
        workloads: &[Workload::Register, Workload::Deletes],
        ..cross_shard(bug, seeds)
    }
}

const fn with_bad_leaders(bug: Bug, seeds: u64) -> Hunt {
    Hunt { bad_leaders: true, ..anywhere(bug, seeds) }
}

const fn with_broken_link(bug: Bug, seeds: u64) -> Hunt {
    Hunt { broken_link: true, ..anywhere(bug, seeds) }
}

const fn with_low_disks(bug: Bug, seeds: u64) -> Hunt {
    Hunt { low_disks: true, ..anywhere(bug, seeds) }
}

/// Searches while an operator changes the Redis keyspace.
const fn with_changes(bug: Bug, seeds: u64) -> Hunt {
    Hunt { catalog: true, ..on_redis(bug, seeds) }
}

const fn with_numbers(bug: Bug, seeds: u64) -> Hunt {
    Hunt { numbered: true, ..anywhere(bug, seeds) }
}

const fn among(
    bug: Bug,
    seeds: u64,
    faults: &'static [FaultClass],
    workloads: &'static [Workload],
) -> Hunt {
    Hunt { faults, workloads, ..anywhere(bug, seeds) }
}

use FaultClass as F;
use Workload as W;

const PARTITIONS: &[FaultClass] = &[F::Partition, F::OneWay, F::Pause];
const SLOW: &[FaultClass] = &[F::Partition, F::OneWay, F::Pause, F::SlowDisk];
const DELAYS: &[FaultClass] = &[F::Clog, F::Degrade];
const READS: &[Workload] = &[W::Register, W::CompareAndSet];

/// The limits are about four times what is needed today, so that harmless changes of the random
/// choices do not break the test.
const HUNTS: &[Hunt] = &[
    anywhere(bugs::GROUP_NEVER_WAKES, 1_000),
    anywhere(bugs::OLD_CLAIMS_KEPT, 2_000),
    in_jobs(bugs::READS_PASS_FENCE, 200, &[W::Register]),
    in_jobs(bugs::FENCE_NEVER_LIFTED, 50, &[W::Register]),
    in_jobs(bugs::ATTEMPT_NEVER_TAKEN_OVER, 50, &[W::Register]),
    in_jobs(bugs::SWITCH_WITHOUT_FENCE, 50, &[W::Register, W::Counters]),
    in_jobs(bugs::LAST_CHANGES_SKIPPED, 50, &[W::Register, W::Counters]),
    in_jobs(bugs::EXPORT_SKIPS_DELETES, 50, &[W::Register, W::Deletes]),
    in_jobs(bugs::EXPORT_IGNORES_FLUSH, 200, &[W::Transfers]),
    in_jobs(bugs::LOADED_VALUE_MERGED, 50, &[W::Transactions, W::Queues]),
    Hunt { sharded: true, ..in_jobs(bugs::EXPORT_NOTES_DRY_RUN, 50, &[W::Transfers]) },
    Hunt { sharded: true, ..in_jobs(bugs::PIPELINE_REPEATED_WHOLE, 50, &[W::Register]) },
    Hunt {
        leaderless: true,
        ..in_jobs(bugs::SWITCH_WITHOUT_MEMBERS, 400, &[W::Register, W::Counters])
    },
    Hunt {
        leaderless: true,
        ..in_jobs(bugs::LAST_READ_FROM_ONE, 400, &[W::Register, W::Counters])
    },
    in_splits(bugs::CHILD_NOT_OPENED, 1000),
    in_splits(bugs::CHILD_WITH_INITIAL_VOTERS, 1000),
    in_splits(bugs::SPLIT_WHILE_LOCKED, 1000),
    in_splits(bugs::EVALUATES_DURING_SPLIT, 1000),
    in_splits(bugs::SPLIT_IN_MEMORY, 1000),
    in_splits(bugs::CHILD_WITH_OLD_MEMBERS, 1000),
    Hunt {
        faults: &[F::Crash, F::SlowDisk],
        workloads: &[W::Register],
        ..in_splits(bugs::SPLIT_IN_TWO_BATCHES, 1600)
    },
    in_splits(bugs::CHILD_WITHOUT_COUNTERS, 1000),
    in_splits(bugs::OFFER_OVER_DATA, 1000),
    in_splits(bugs::OFFER_UNSYNCED, 1000),
    in_splits(bugs::APPENDS_HELD_FOREVER, 1000),
    in_splits(bugs::SNAPSHOT_SKIPS_SPLIT, 1000),
    in_splits(bugs::SHARED_PAGE_DELETED, 1000),
    in_splits(bugs::RANGE_NOT_LOADED, 1000),
    in_splits(bugs::RANGE_UNCHECKED, 1000),
    in_splits(bugs::RANGE_CHECKED_EARLY, 1000),
    in_splits(bugs::ROUTED_BY_CATALOG, 1000),
    in_splits(bugs::EXECUTED_WRITE_REFUSED, 1000),
    in_splits(bugs::MOVED_COMMANDS_REORDERED, 1000),
    in_splits(bugs::WAITERS_STAY_AFTER_SPLIT, 1000),
    in_splits(bugs::OWN_STEP_UNCHECKED, 1000),
    in_splits(bugs::WATCH_SURVIVES_SPLIT, 1000),
    anywhere(bugs::VOTE_WITHOUT_PERSISTING, 20),
    anywhere(bugs::VOTE_TWICE, 200),
    anywhere(bugs::VOTE_FOR_SHORTER_LOG, 200),
    anywhere(bugs::QUORUM_OF_HALF, 20),
    anywhere(bugs::COMMIT_OLD_TERM_BY_COUNTING, 50),
    anywhere(bugs::ACKNOWLEDGE_BEFORE_SYNC, 20),
    anywhere(bugs::TRUNCATE_WITHOUT_CONFLICT, 100),
    anywhere(bugs::KEEP_CONFLICTING_TAIL, 200),
    among(bugs::SKIP_PREVIOUS_TERM_CHECK, 1600, PARTITIONS, READS),
    among(bugs::COMMIT_BEYOND_MATCHED, 800, PARTITIONS, READS),
    among(bugs::ACCEPT_STALE_TERM, 1600, PARTITIONS, READS),
    anywhere(bugs::IGNORE_REJECTION_HINT, 20),
    Hunt {
        nodes: Some(3),
        new_members: 2,
        ..among(bugs::LOG_DROPPED_DURING_SNAPSHOT, 2000, DELAYS, &[])
    },
    anywhere(bugs::TOMBSTONES_DROPPED_EARLY, 400),
    anywhere(bugs::GARBAGE_IGNORED, 400),
    anywhere(bugs::MERGE_KEEPS_INPUTS, 400),
    anywhere(bugs::DUPLICATE_FORWARD_APPENDED, 200),
    with_new_members(bugs::CHANGE_WITHOUT_JOINT, 1600, 3),
    with_new_members(bugs::CHANGE_UNCOMMITTED, 1600, 3),
    with_new_members(bugs::JOINT_BY_ONE_HALF, 200, 3),
    // With two initial members, each is needed until the other knows that it is not.
    with_new_members(bugs::LEAVE_BEFORE_COMMIT, 1600, 2),
    Hunt {
        nodes: Some(3),
        ..among(bugs::READ_WITHOUT_TERM_CHECK, 50, &[F::Crash, F::Transfer], &[W::Register])
    },
    among(bugs::READ_WITHOUT_ROUND, 400, PARTITIONS, READS),
    among(bugs::READ_CONFIRMED_BY_MINORITY, 1600, PARTITIONS, READS),
    among(bugs::LEASE_TOO_LONG, 1600, PARTITIONS, READS),
    anywhere(bugs::READ_BEFORE_APPLIED, 20),
    // New members get snapshots, and a bad link repeats their chunks.
    Hunt {
        nodes: Some(3),
        new_members: 2,
        ..among(bugs::SNAPSHOT_OVER_NEWER, 2000, &[F::Degrade], &[W::Register])
    },
    anywhere(bugs::RETRY_WITHOUT_PROOF, 20),
    anywhere(bugs::RETRY_AFTER_SNAPSHOT, 100),
    anywhere(bugs::APPLY_TWICE_AFTER_RESTART, 20),
    anywhere(bugs::COMPACT_BEFORE_DURABLE, 200),
    anywhere(bugs::SNAPSHOT_WITHOUT_LEASES, 200),
    with_numbers(bugs::SNAPSHOT_WITHOUT_SESSIONS, 20),
    with_numbers(bugs::NUMBERED_WRITE_REPEATED, 20),
    Hunt {
        numbered: true,
        nodes: Some(3),
        ..among(bugs::LATE_WRITE_REPEATED, 400, DELAYS, &[W::Counters])
    },
    with_numbers(bugs::REPEATED_WRITE_NEW_REVISION, 20),
    anywhere(bugs::COMPACT_ONE_TOO_MANY, 200),
    among(bugs::LEASE_EXPIRY_UNFENCED, 800, &[], &[W::Leases]),
    anywhere(bugs::LEASE_CLOCK_LOCAL, 100),
    among(bugs::WATCH_PROGRESS_EARLY, 400, &[], &[W::Watches]),
    anywhere(bugs::WATCH_SKIPS_AT_CATCH_UP, 50),
    among(bugs::IGNORE_FAILED_SYNC, 400, &[F::FailSync, F::Crash], READS),
    among(bugs::TORN_BATCH_ACCEPTED, 1600, &[F::Crash], READS),
    anywhere(bugs::ROLL_WITHOUT_DIRECTORY_SYNC, 50),
    anywhere(bugs::ROLL_FORGETS_HARD_STATE, 50),
    among(bugs::LOST_DIRECTORY_VOTES, 100, &[F::Wipe, F::Crash], READS),
    Hunt { faults: &[F::Crash, F::Partition], ..on_redis(bugs::LOST_ENTRIES_CONCEALED, 6400) },
    on_redis(bugs::RESPONSE_BEFORE_COMMIT, 20),
    on_redis(bugs::TICKET_BEFORE_COMMIT, 200),
    on_redis(bugs::TICKET_SURVIVES_UNDO, 1000),
    on_redis(bugs::TICKET_REPEATED_EARLY, 1000),
    on_redis(bugs::UNDONE_ROWS_DROPPED, 3000),
    on_redis(bugs::LOST_EFFECTS_KEPT, 50),
    on_redis(bugs::ENTRY_AFTER_GAP_APPLIED, 400),
    on_redis(bugs::DUPLICATE_COMMAND_EXECUTED, 50),
    on_redis(bugs::REDIS_READ_WITHOUT_ROUND, 1600),
    // Needs an initial member that was alone and has lost the others.
    Hunt { redis: true, ..with_new_members(bugs::SOLE_VOTER_ASSUMED, 3200, 1) },
    on_redis(bugs::FOLLOWER_READ_TOO_EARLY, 100),
    on_redis(bugs::ROWS_AHEAD_OF_LOG, 20),
    on_redis(bugs::STALENESS_UNDERESTIMATED, 1600),
    cross_shard(bugs::LOCKS_IGNORED, 200),
    Hunt { workloads: &[W::Deletes], ..cross_shard(bugs::FOLLOWER_IGNORES_LOCKS, 400) },
    with_stale_reads(bugs::SHARD_POSITION_IGNORED, 200),
    with_stale_reads(bugs::FORWARDED_BOUND_IGNORED, 200),
    with_stale_reads(bugs::UNCOMMITTED_KEY_READ, 200),
    cross_shard(bugs::READ_KEYS_UNLOCKED, 200),
    cross_shard(bugs::DECISION_ANNOUNCED_EARLY, 400),
    Hunt { faults: SLOW, ..cross_shard(bugs::DECISION_FORGOTTEN_EARLY, 1600) },
    Hunt { faults: SLOW, ..cross_shard(bugs::UNDECIDED_IS_ABORTED, 1600) },
    cross_shard(bugs::PREPARE_NEVER_RESOLVED, 200),
    cross_shard(bugs::READ_ONCE, 200),
    cross_shard(bugs::CHANGES_UNWATCHED, 400),
    cross_shard(bugs::UNDECLARED_UNWATCHED, 800),
    cross_shard(bugs::GUESS_COUNTS, 200),
    cross_shard(bugs::FLUSH_UNLOCKED, 200),
    cross_shard(bugs::LOCKS_NOT_LOADED, 100),
    cross_shard(bugs::DECISIONS_NOT_LOADED, 100),
    cross_shard(bugs::VOTE_SENT_EARLY, 800),
    // Only these transactions watch keys that they do not write.
    Hunt { workloads: &[Workload::Transactions], ..cross_shard(bugs::WATCHED_KEYS_UNLOCKED, 800) },
    cross_shard(bugs::ABORT_AFTER_DECISION, 100),
    cross_shard(bugs::LOCKS_IN_ANY_ORDER, 200),
    cross_shard(bugs::FINISH_UNCONFIRMED, 100),
    cross_shard(bugs::PREPARE_IN_MEMORY, 100),
    cross_shard(bugs::DECISION_IN_MEMORY, 100),
    cross_shard(bugs::FINISH_IN_MEMORY, 100),
    cross_shard(bugs::NEW_TERM_IN_MEMORY, 100),
    Hunt {
        nodes: Some(3),
        faults: &[F::Degrade],
        workloads: &[W::Transfers],
        ..cross_shard(bugs::BACKUP_UNCONFIRMED, 1600)
    },
    cross_shard(bugs::BACKUP_IGNORES_PREPARED, 100),
    in_pipelines(bugs::PIPELINE_REORDERED, 50),
    in_pipelines(bugs::EXECUTED_COMMANDS_REPEATED, 50),
    in_pipelines(bugs::VALUES_IN_SHARD_ORDER, 50),
    in_pipelines(bugs::RANK_OF_ONE_SHARD, 50),
    cross_shard(bugs::FLUSH_FANNED_OUT, 400),
    cross_shard(bugs::TRANSACTION_FANNED_OUT, 100),
    Hunt { workloads: &[W::Transactions], ..cross_shard(bugs::STRICT_IGNORES_ERRORS, 50) },
    Hunt { workloads: &[W::Transactions], ..cross_shard(bugs::WATCHED_SHARD_LEFT_OUT, 400) },
    cross_shard(bugs::FIRST_SHARD_COORDINATES, 400),
    cross_shard(bugs::SCRIPT_NOT_SEARCHED, 100),
    Hunt { workloads: &[W::Transfers], ..cross_shard(bugs::CLIENT_WATCH_IGNORED, 200) },
    Hunt { workloads: &[W::Transfers], ..cross_shard(bugs::VALUES_READ_UNWATCHED, 400) },
    Hunt {
        nodes: Some(3),
        faults: &[F::Degrade, F::Crash],
        ..in_pipelines(bugs::UNKNOWN_WRITE_REPEATED, 1600)
    },
    on_redis(bugs::TIMEOUT_CALLED_NOT_APPLIED, 100),
    on_replicas(bugs::SESSION_NOT_ADVANCED, 100),
    on_placed_groups(bugs::DELETED_COPY_SERVED, 400),
    on_placed_groups(bugs::ENTRIES_WITHOUT_DATA, 400),
    on_redis(bugs::MISSED_CHANGES_IGNORED, 800),
    on_redis(bugs::SILENT_SHARD_TRUSTED, 100),
    on_replicas(bugs::SEQUENCE_REUSED, 100),
    on_replicas(bugs::OUTDATED_STATE_KEPT, 200),
    on_replicas(bugs::DELIVERED_BEFORE_CAUSES, 20),
    on_replicas(bugs::ONLY_OWN_ORDER_KEPT, 20),
    on_replicas(bugs::COPY_CLAIMED_BEFORE_SYNC, 20),
    on_replicas(bugs::OWN_COPY_COUNTED_TWICE, 20),
    on_replicas(bugs::ROWS_CLAIMED_BEFORE_STORED, 50),
    on_replicas(bugs::STABLE_WITHOUT_ONE, 6400),
    on_replicas(bugs::TIE_BY_ARRIVAL, 120),
    on_replicas(bugs::BEST_SCORE_REPLACED, 120),
    on_replicas(bugs::CLEAR_ENDS_NEWER, 20),
    on_replicas(bugs::SHARE_ADDED_TWICE, 20),
    on_replicas(bugs::SHARE_OUTLIVES_SET, 100),
    Hunt { faults: &[F::Clock], ..on_replicas(bugs::TIME_BEHIND_SEEN, 200) },
    on_replicas(bugs::RESPONSE_BEFORE_DURABLE, 20),
    on_replicas(bugs::ROWS_SERVED_HALF, 50),
    on_replicas(bugs::TOKEN_IGNORED, 20),
    Hunt { workloads: &[W::Pipelines], ..on_replicas(bugs::DELTA_IN_CHUNKS, 20) },
    on_replicas(bugs::OWN_CLOCK_TRUSTED, 50),
    Hunt { sharded: true, faults: &[F::Clog], ..on_replicas(bugs::LATE_REQUEST_EXECUTED, 400) },
    on_moving_replicas(bugs::LEFT_DATA_KEPT, 200),
    with_backup(bugs::BACKUP_LOG_DROPPED, 200),
    with_backup(bugs::BACKUP_WITHOUT_CAUSES, 200),
    with_backup(bugs::BACKUP_BEFORE_STORED, 200),
    with_backup(bugs::BACKUP_NAME_REUSED, 200),
    with_backup(bugs::BACKUP_EXPIRED_EARLY, 200),
    with_backup(bugs::BACKUP_TIME_OF_UPLOAD, 200),
    with_backup(bugs::FOLLOWER_WAITS_FOR_FINISH, 200),
    with_backup(bugs::LEADER_TRUSTS_OWN_CLOCK, 200),
    Hunt { backup: true, ..in_jobs(bugs::REPLACED_SHARDS_IGNORED, 100, &[Workload::Register]) },
    // An undo of a few etcd keys is one revision, so only Redis data has moments within one.
    Hunt {
        backup: true,
        sharded: true,
        ..in_jobs(bugs::HALF_A_JOB_RESTORED, 400, &[Workload::Register])
    },
    with_bad_leaders(bugs::STUCK_LEADER_STAYS, 50),
    with_bad_leaders(bugs::RESIGNED_LEADER_CAMPAIGNS, 100),
    with_bad_leaders(bugs::RESIGNED_LEADER_PREFERRED, 400),
    with_bad_leaders(bugs::SLOW_DISKS_UNCOMPARED, 100),
    with_bad_leaders(bugs::RESIGNATIONS_WITHOUT_BACKOFF, 100),
    Hunt { small_mtu: true, ..anywhere(bugs::PINGS_UNPADDED, 50) },
    with_broken_link(bugs::ONE_WAY_LINK_TRUSTED, 50),
    with_broken_link(bugs::LOST_REQUESTS_FORGOTTEN, 50),
    with_low_disks(bugs::ANY_FULL_NODE_COUNTS, 200),
    with_low_disks(bugs::FULL_REPLICA_IGNORED, 50),
    with_low_disks(bugs::FULL_REPLICA_NEVER_PAUSES, 50),
    with_low_disks(bugs::FULL_REPLICA_TAKES_UPDATES, 100),
    with_low_disks(bugs::TOMBSTONES_STAY_IN_MEMORY, 200),
    with_low_disks(bugs::EXHAUSTED_REPLICA_CATCHES_UP, 400),
    with_low_disks(bugs::FULL_MEMORY_IGNORED, 200),
    with_low_disks(bugs::BUFFERS_COUNT_AS_DATA, 200),
    with_low_disks(bugs::FULL_LEADER_STAYS, 100),
    with_low_disks(bugs::SILENT_REPLICA_STANDS_IN, 200),
    with_changes(bugs::CATALOG_UNSYNCED, 400),
    Hunt { new_members: 2, nodes: Some(3), ..with_changes(bugs::OLD_CATALOG_FOLLOWED, 200) },
    with_changes(bugs::LATE_CATALOG_CHANGE, 400),
    with_changes(bugs::STRONGER_UNAWAITED, 200),
    with_changes(bugs::OLD_LEVEL_KEPT, 50),
    with_changes(bugs::DECLARATION_IGNORED, 50),
    Hunt { catalog: true, faults: PARTITIONS, ..on_replicas(bugs::STRICT_QUORUM_UNAWAITED, 800) },
    with_changes(bugs::DELETE_UNAWAITED, 50),
    with_changes(bugs::DATA_PURGED_EARLY, 50),
    with_changes(bugs::PURGED_TABLES_KEPT, 50),
    with_changes(bugs::KEYSPACE_ID_REUSED, 50),
];

/// Fewer than 1 in 10,000 seeds find these. Long campaigns found them before they were known, for
/// example with seeds 959 and 28,916. `tests/found.rs` replays the minimized scenarios.
const TOO_RARE: [Bug; 15] = [
    bugs::LOST_LOG_REPLACED,
    bugs::EARLY_MESSAGE_DROPPED,
    bugs::DUPLICATE_AFTER_RESTART,
    bugs::REMOVAL_NOTICE_EARLY,
    bugs::TIME_OF_EARLIER_LEADER,
    bugs::HANDOVER_TO_LEARNER,
    bugs::REMOVED_NODES_STAY,
    bugs::LEAVER_UNINFORMED,
    bugs::ELECTION_DURING_VOTE,
    bugs::UNNEEDED_ELSEWHERE,
    bugs::ELECTIONS_WITHOUT_BACKOFF,
    bugs::STALE_TIME,
    bugs::ACKNOWLEDGE_AFTER_FAILURE,
    bugs::FORMER_MEMBER_IGNORED,
    bugs::CATALOG_VERSION_UNRECORDED,
];
/// No seed is known that finds these, so their scenarios were written by hand. `tests/found.rs`
/// replays them, too.
const STAGED: [Bug; 6] = [
    bugs::TORN_BATCH_AWAITED,
    bugs::CONFIRMATION_HIDES_TERM,
    bugs::OWN_TRANSACTION_MISSED,
    bugs::EARLIER_OUTCOME_ASSUMED,
    bugs::SECOND_READ_IGNORES_LOCKS,
    bugs::MEMORY_UNRECORDED,
];
/// Found by the tests of other crates. The first two by `quorate-kv`, because simulated clients do
/// not authenticate. Seven by `quorate-crdt`, because simulated runs are too short to read many
/// rows. The next five by `quorate-redis-data`, nine by `quorate-node`, two by `quorate-consensus`,
/// two by `quorate-control`, then by `quorate-leaderless`, and from `LateResponseSaved` on by the
/// services.
const ELSEWHERE: [Bug; 45] = [
    bugs::NESTED_TXN_UNCHECKED,
    bugs::OLD_PERMISSIONS_ACCEPTED,
    bugs::LATE_WRITE_UNREAD,
    bugs::RELEASED_IS_OLDER,
    bugs::DIRECT_WRITE_IS_OLDER,
    bugs::EXPIRY_DELETES_UNSEEN,
    bugs::RELEASED_BEFORE_SAVED,
    bugs::SPILLED_TOMBSTONE_UNREAD,
    bugs::FLUSH_SKIPS_SPILLED,
    bugs::LOCKED_KEY_EXPIRES,
    bugs::REPLICA_MISSES_CHANGE,
    bugs::UNDO_LOCKS_NOTHING,
    bugs::UNDO_IGNORES_PREPARED,
    bugs::UNDO_WRITE_REPEATED,
    bugs::WATCH_OUTLIVES_LEADER,
    bugs::READ_WAITS_FOR_DELETED_COPY,
    bugs::REPEATED_AFTER_RESTART,
    bugs::DELETED_WRITE_ACKNOWLEDGED,
    bugs::WALL_CLOCK_OF_SENDER,
    bugs::LATE_ENTRY_SETS_TIME,
    bugs::LEADERS_SHARE_TIME,
    bugs::STABLE_DURING_MERGE,
    bugs::BACKPRESSURE_IGNORED,
    bugs::FORMER_MEMBER_PROMOTED,
    bugs::VOTE_BEFORE_MEMBERSHIP,
    bugs::LOST_WRITES_DELETED,
    bugs::LONE_WRITES_QUARANTINED,
    bugs::INCARNATION_UNCONFIRMED,
    bugs::INCARNATION_UNSYNCED,
    bugs::INCARNATION_UNLOGGED,
    bugs::EARLIER_INCARNATION_ACCEPTED,
    bugs::LAGGING_REPLICA_AWAITED,
    bugs::LATE_ROWS_MERGED,
    bugs::STABLE_BEFORE_DELIVERED,
    bugs::STABLE_IN_MEMORY,
    bugs::STABLE_BEFORE_INCARNATION_KNOWN,
    bugs::READ_WITHOUT_FETCHING,
    bugs::REQUEST_NUMBERS_RESTARTED,
    bugs::STABLE_IN_EARLIER_EPOCH,
    bugs::OLD_SET_IGNORED,
    bugs::LATER_EPOCH_COUNTED,
    bugs::EPOCH_UNLOGGED,
    bugs::LEFT_REPLICA_ACCEPTED,
    bugs::NEW_REPLICA_TAKES_UPDATES,
    bugs::ARRIVED_FROM_ONE,
];

/// Maximum number of runs for minimizing the scenario of a bug.
const SHRINK_RUNS: u64 = 1_500;

struct Found {
    bug: Bug,
    seed: u64,
    /// The first seed of the search.
    first: u64,
    invariant: Invariant,
    before: Size,
    after: Size,
}

/// Number of nodes, faults and operations, and the duration of the phase with faults in ms.
#[derive(Clone, Copy)]
struct Size([u64; 4]);

impl Size {
    fn of(scenario: &Scenario) -> Size {
        let counts = [scenario.faults.len() as u64, scenario.operations.len() as u64];
        Size([scenario.hosts(), counts[0], counts[1], scenario.faulty_ms])
    }
}

fn options(hunt: &Hunt) -> DrawOptions {
    let new_members = Some(hunt.new_members);
    let numbered = Some(hunt.numbered);
    let nodes = hunt.nodes;
    let exchange = Some(hunt.new_members > 0);
    let redis = Some(hunt.redis);
    let learners = Some(false);
    let leaderless = Some(hunt.leaderless);
    let mut options = DrawOptions {
        nodes,
        new_members,
        exchange,
        numbered,
        redis,
        leaderless,
        sharded: Some(hunt.sharded),
        learners,
        detours: Some(false),
        bad_leaders: hunt.bad_leaders,
        small_mtu: hunt.small_mtu,
        broken_link: Some(hunt.broken_link),
        stale_reads: hunt.stale_reads,
        low_disks: hunt.low_disks,
        catalog: Some(hunt.catalog),
        ..DrawOptions::with(hunt.feature.into_iter().chain(hunt.backup.then_some(Feature::Backup)))
    };
    if !hunt.faults.is_empty() {
        options.faults = hunt.faults.iter().copied().collect();
    }
    if !hunt.workloads.is_empty() {
        options.workloads = hunt.workloads.iter().copied().collect();
    }
    options
}

/// The scenario of `seed` with the bug, and the violated invariant, if there is a violation.
fn broken_by(hunt: &Hunt, seed: u64) -> Option<(Scenario, Invariant)> {
    let mut scenario = draw(seed, &options(hunt));
    scenario.bug = Some(hunt.bug.name().to_owned());
    let violation = run(&scenario, false).violation?;
    let without_bug = run(&Scenario { bug: None, ..scenario.clone() }, false).violation;
    assert_eq!(
        without_bug,
        None,
        "seed {seed} for `{}` fails without the bug, too",
        hunt.bug.name()
    );
    Some((scenario, violation.invariant))
}

/// The first seed from `first` on that finds the bug.
fn search(hunt: &Hunt, first: u64) -> Result<(u64, Scenario, Invariant), String> {
    let mut seeds = first..first + hunt.seeds;
    let found = seeds
        .find_map(|seed| broken_by(hunt, seed).map(|(scenario, broken)| (seed, scenario, broken)));
    found.ok_or_else(|| format!("`{}` was not found in {} seeds", hunt.bug.name(), hunt.seeds))
}

/// Searches for a bug, and minimizes and replays the scenario.
fn hunt(hunt: &Hunt) -> Result<Found, String> {
    let first: u64 =
        std::env::var("BUGS_FROM_SEED").map_or(0, |seed| seed.parse().expect("a seed"));
    let (seed, scenario, invariant) = search(hunt, first)?;
    let before = Size::of(&scenario);
    let small = smallest(scenario, invariant);
    check_replays(&small)?;
    Ok(Found { bug: hunt.bug, seed, first, invariant, before, after: Size::of(&small) })
}

fn smallest(scenario: Scenario, invariant: Invariant) -> Scenario {
    let mut again = |scenario: &Scenario| run(scenario, false).violation;
    let options = Options { max_runs: SHRINK_RUNS };
    shrink::shrink(scenario, invariant, &mut again, &options, &mut |_| {})
        .map(|shrunk| shrunk.scenario)
        .unwrap_or_else(|_| panic!("runs are deterministic"))
}

/// Checks that the saved file gives the same run, byte for byte.
fn check_replays(scenario: &Scenario) -> Result<(), String> {
    let read = Scenario::from_toml(&scenario.to_toml()).map_err(|bad| bad.to_string())?;
    let texts = [scenario, &read].map(|scenario| run(scenario, true).trace.text());
    if texts[0] == texts[1] {
        Ok(())
    } else {
        Err(format!("{:?} replays differently", scenario.bug))
    }
}

/// Runs `work` for each selected hunt, on all cores. Prints a line that begins with `verb` after
/// each.
fn for_each_hunt<T: Send>(verb: &str, work: impl Fn(&Hunt) -> T + Sync) -> Vec<T> {
    let only = std::env::var("BUG").ok();
    let is_wanted = |hunt: &&Hunt| only.as_ref().is_none_or(|name| name == hunt.bug.name());
    let hunts: Vec<&Hunt> = HUNTS.iter().filter(is_wanted).collect();
    let next = AtomicUsize::new(0);
    let done = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, std::num::NonZero::get) {
            scope.spawn(|| {
                while let Some(one) = hunts.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let result = work(one);
                    let mut done = done.lock().expect("no holder panics");
                    done.push(result);
                    println!("{verb} {} of {}: {}", done.len(), hunts.len(), one.bug.name());
                }
            });
        }
    });
    done.into_inner().expect("no holder panics")
}

#[test]
fn every_known_bug_is_hunted() {
    let is_hunted = |bug: &Bug| {
        HUNTS.iter().any(|hunt| hunt.bug == *bug)
            || TOO_RARE.contains(bug)
            || STAGED.contains(bug)
            || [&crate::repair::CASES[..], &crate::recovery::CASES, &crate::jobs::CASES]
                .concat()
                .iter()
                .any(|(found, _)| found == bug)
            || crate::healing::BUGS.contains(bug)
            || crate::healing::VOLUME_BUGS.contains(bug)
            || ELSEWHERE.contains(bug)
    };
    assert_eq!(bugs::all().filter(|bug| !is_hunted(bug)).collect::<Vec<_>>(), []);
}

#[test]
fn every_known_bug_is_found() {
    let found = for_each_hunt("tried", |hunt| {
        let found =
            crate::search::find_seed(hunt.bug.name(), 0..hunt.seeds, |seed| broken_by(hunt, seed));
        found
            .map(drop)
            .ok_or_else(|| format!("`{}` was not found in {} seeds", hunt.bug.name(), hunt.seeds))
    });
    let missed: Vec<String> = found.into_iter().filter_map(Result::err).collect();
    assert!(missed.is_empty(), "{missed:?}");
}

/// Takes minutes, so it runs only on request.
#[test]
fn every_known_bug_is_searched_for_minimized_and_replayed() {
    if std::env::var_os("SEARCH_BUGS").is_none() {
        return;
    }
    let found = for_each_hunt("searched", hunt);
    let missed: Vec<&String> = found.iter().filter_map(|result| result.as_ref().err()).collect();
    print(found.iter().flatten());
    assert!(missed.is_empty(), "{missed:?}");
}

fn print<'a>(found: impl Iterator<Item = &'a Found>) {
    let mut found: Vec<&Found> = found.collect();
    found.sort_by_key(|found| found.bug);
    for Found { bug, seed, first, invariant, before, after } in &found {
        let bound = HUNTS.iter().find(|hunt| hunt.bug == *bug).map_or(0, |hunt| hunt.seeds);
        println!(
            "| `{}` | {} | {bound} | {invariant:?} | {} | {} |",
            bug.name(),
            seed - first + 1,
            describe_size(*before),
            describe_size(*after)
        );
    }
    let mut sizes: Vec<u64> =
        found.iter().map(|found| found.after.0[1] + found.after.0[2]).collect();
    sizes.sort_unstable();
    println!("median of faults and calls left: {:?}", sizes.get(sizes.len() / 2));
}

fn describe_size(Size([nodes, faults, operations, ms]): Size) -> String {
    format!("{nodes} nodes, {faults} faults, {operations} calls, {ms} ms")
}
