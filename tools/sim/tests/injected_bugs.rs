//! Tests that the simulator finds every known bug. This proves that a campaign without violations means something.
//!
//! Only for builds with bug injection (`--features injected-bugs`). By default, each bug runs with the seed that found
//! it last (`tests/injected_bugs.txt`). If the code has changed so much that this seed no longer finds it, the test
//! searches for another one.
//!
//! `cargo xtask sim --all-bugs` searches for all bugs from seed 0, minimizes and replays the scenarios, prints a
//! table of the results, and writes the seeds if `UPDATE=1` is set. `BUGS_FROM_SEED=10000` starts at
//! that seed instead of 0: a limit that holds for several starts is not just luck. `BUG=vote-twice` searches for a
//! single bug.

#![cfg(feature = "injected-bugs")]

use quorate_sim::draw::{DrawOptions, FaultClass, Workload, draw};
use quorate_sim::scenario::Scenario;
use quorate_sim::shrink::{self, Options};
use quorate_sim::{Invariant, run};
use quorate_types::Bug;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

/// How to search for a bug: with these faults and workloads, and with at most this many seeds. Empty lists mean all
/// faults and all workloads. Only searches for related bugs include numbered writes, and changes of members or
/// keyspaces.
struct Hunt {
    bug: Bug,
    seeds: u64,
    nodes: Option<u64>,
    new_members: u64,
    numbered: bool,
    redis: bool,
    leaderless: bool,
    sharded: bool,
    broken_link: bool,
    backup: bool,
    splits: bool,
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
        broken_link: false,
        backup: false,
        splits: false,
        stale_reads: false,
        catalog: false,
        faults: &[],
        workloads: &[],
    }
}

const fn in_splits(bug: Bug, seeds: u64) -> Hunt {
    Hunt { splits: true, sharded: true, ..on_redis(bug, seeds) }
}

const fn on_redis(bug: Bug, seeds: u64) -> Hunt {
    Hunt { redis: true, ..anywhere(bug, seeds) }
}

/// Searches in sharded keyspaces with cross-shard transactions.
const fn cross_shard(bug: Bug, seeds: u64) -> Hunt {
    Hunt { sharded: true, workloads: &[Workload::Transactions, Workload::Transfers], ..on_redis(bug, seeds) }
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
    Hunt { stale_reads: true, workloads: &[Workload::Register, Workload::Deletes], ..cross_shard(bug, seeds) }
}

const fn with_broken_link(bug: Bug, seeds: u64) -> Hunt {
    Hunt { broken_link: true, ..anywhere(bug, seeds) }
}

/// Searches while an operator changes the Redis keyspace.
const fn with_changes(bug: Bug, seeds: u64) -> Hunt {
    Hunt { catalog: true, ..on_redis(bug, seeds) }
}

const fn with_numbers(bug: Bug, seeds: u64) -> Hunt {
    Hunt { numbered: true, ..anywhere(bug, seeds) }
}

const fn among(bug: Bug, seeds: u64, faults: &'static [FaultClass], workloads: &'static [Workload]) -> Hunt {
    Hunt { faults, workloads, ..anywhere(bug, seeds) }
}

use FaultClass as F;
use Workload as W;

const PARTITIONS: &[FaultClass] = &[F::Partition, F::OneWay, F::Pause];
const SLOW: &[FaultClass] = &[F::Partition, F::OneWay, F::Pause, F::SlowDisk];
const DELAYS: &[FaultClass] = &[F::Clog, F::Degrade];
const READS: &[Workload] = &[W::Register, W::CompareAndSet];

/// The limits are about four times what is needed today, so that harmless changes of the random choices do not break
/// the test.
const HUNTS: &[Hunt] = &[
    in_splits(Bug::ChildNotOpened, 1000),
    in_splits(Bug::ChildWithInitialVoters, 1000),
    in_splits(Bug::SplitWhileLocked, 1000),
    in_splits(Bug::EvaluatesDuringSplit, 1000),
    in_splits(Bug::SplitInMemory, 1000),
    in_splits(Bug::ChildWithOldMembers, 1000),
    Hunt {
        faults: &[F::Crash, F::SlowDisk],
        workloads: &[W::Register],
        ..in_splits(Bug::SplitInTwoBatches, 1600)
    },
    in_splits(Bug::ChildWithoutCounters, 1000),
    in_splits(Bug::OfferOverData, 1000),
    in_splits(Bug::OfferUnsynced, 1000),
    in_splits(Bug::AppendsHeldForever, 1000),
    in_splits(Bug::SnapshotSkipsSplit, 1000),
    in_splits(Bug::SharedPageDeleted, 1000),
    in_splits(Bug::RangeNotLoaded, 1000),
    in_splits(Bug::RangeUnchecked, 1000),
    in_splits(Bug::RangeCheckedEarly, 1000),
    in_splits(Bug::RoutedByCatalog, 1000),
    in_splits(Bug::ExecutedWriteRefused, 1000),
    in_splits(Bug::MovedCommandsReordered, 1000),
    in_splits(Bug::WaitersStayAfterSplit, 1000),
    in_splits(Bug::OwnStepUnchecked, 1000),
    in_splits(Bug::WatchSurvivesSplit, 1000),
    anywhere(Bug::VoteWithoutPersisting, 20),
    anywhere(Bug::VoteTwice, 200),
    anywhere(Bug::VoteForShorterLog, 200),
    anywhere(Bug::QuorumOfHalf, 20),
    anywhere(Bug::CommitOldTermByCounting, 50),
    anywhere(Bug::AcknowledgeBeforeSync, 20),
    anywhere(Bug::TruncateWithoutConflict, 100),
    anywhere(Bug::KeepConflictingTail, 200),
    among(Bug::SkipPreviousTermCheck, 1600, PARTITIONS, READS),
    among(Bug::CommitBeyondMatched, 800, PARTITIONS, READS),
    among(Bug::AcceptStaleTerm, 1600, PARTITIONS, READS),
    anywhere(Bug::IgnoreRejectionHint, 20),
    Hunt { nodes: Some(3), new_members: 2, ..among(Bug::LogDroppedDuringSnapshot, 2000, DELAYS, &[]) },
    anywhere(Bug::TombstonesDroppedEarly, 400),
    anywhere(Bug::GarbageIgnored, 400),
    anywhere(Bug::MergeKeepsInputs, 400),
    anywhere(Bug::DuplicateForwardAppended, 200),
    with_new_members(Bug::ChangeWithoutJoint, 1600, 3),
    with_new_members(Bug::ChangeUncommitted, 1600, 3),
    with_new_members(Bug::JointByOneHalf, 200, 3),
    // With two initial members, each is needed until the other knows that it is not.
    with_new_members(Bug::LeaveBeforeCommit, 1600, 2),
    anywhere(Bug::ReadWithoutTermCheck, 50),
    among(Bug::ReadWithoutRound, 400, PARTITIONS, READS),
    among(Bug::ReadConfirmedByMinority, 1600, PARTITIONS, READS),
    among(Bug::LeaseTooLong, 1600, PARTITIONS, READS),
    anywhere(Bug::ReadBeforeApplied, 20),
    among(Bug::SnapshotOverNewer, 6400, &[F::Degrade, F::Clog], READS),
    anywhere(Bug::RetryWithoutProof, 20),
    anywhere(Bug::RetryAfterSnapshot, 100),
    anywhere(Bug::ApplyTwiceAfterRestart, 20),
    anywhere(Bug::CompactBeforeDurable, 200),
    anywhere(Bug::SnapshotWithoutLeases, 200),
    with_numbers(Bug::SnapshotWithoutSessions, 20),
    with_numbers(Bug::NumberedWriteRepeated, 20),
    Hunt { numbered: true, nodes: Some(3), ..among(Bug::LateWriteRepeated, 400, DELAYS, &[W::Counters]) },
    with_numbers(Bug::RepeatedWriteNewRevision, 20),
    anywhere(Bug::CompactOneTooMany, 200),
    among(Bug::LeaseExpiryUnfenced, 800, &[], &[W::Leases]),
    anywhere(Bug::LeaseClockLocal, 100),
    among(Bug::WatchProgressEarly, 400, &[], &[W::Watches]),
    anywhere(Bug::WatchSkipsAtCatchUp, 50),
    among(Bug::IgnoreFailedSync, 400, &[F::FailSync, F::Crash], READS),
    among(Bug::TornBatchAccepted, 1600, &[F::Crash], READS),
    anywhere(Bug::RollWithoutDirectorySync, 50),
    anywhere(Bug::RollForgetsHardState, 50),
    among(Bug::LostDirectoryVotes, 100, &[F::Wipe, F::Crash], READS),
    Hunt { faults: &[F::Crash, F::Partition], ..on_redis(Bug::LostEntriesConcealed, 6400) },
    on_redis(Bug::ResponseBeforeCommit, 20),
    on_redis(Bug::LostEffectsKept, 50),
    on_redis(Bug::EntryAfterGapApplied, 400),
    on_redis(Bug::DuplicateCommandExecuted, 50),
    on_redis(Bug::RedisReadWithoutRound, 1600),
    // Needs an initial member that was alone and has lost the others.
    Hunt { redis: true, ..with_new_members(Bug::SoleVoterAssumed, 3200, 1) },
    on_redis(Bug::FollowerReadTooEarly, 100),
    on_redis(Bug::RowsAheadOfLog, 20),
    on_redis(Bug::StalenessUnderestimated, 1600),
    cross_shard(Bug::LocksIgnored, 200),
    Hunt { workloads: &[W::Deletes], ..cross_shard(Bug::FollowerIgnoresLocks, 400) },
    with_stale_reads(Bug::ShardPositionIgnored, 200),
    with_stale_reads(Bug::ForwardedBoundIgnored, 200),
    with_stale_reads(Bug::UncommittedKeyRead, 200),
    cross_shard(Bug::ReadKeysUnlocked, 200),
    cross_shard(Bug::DecisionAnnouncedEarly, 400),
    Hunt { faults: SLOW, ..cross_shard(Bug::DecisionForgottenEarly, 1600) },
    Hunt { faults: SLOW, ..cross_shard(Bug::UndecidedIsAborted, 1600) },
    cross_shard(Bug::PrepareNeverResolved, 200),
    cross_shard(Bug::ReadOnce, 200),
    cross_shard(Bug::ChangesUnwatched, 400),
    cross_shard(Bug::UndeclaredUnwatched, 800),
    cross_shard(Bug::FlushUnlocked, 200),
    cross_shard(Bug::LocksNotLoaded, 100),
    cross_shard(Bug::DecisionsNotLoaded, 100),
    cross_shard(Bug::VoteSentEarly, 800),
    // Only these transactions watch keys that they do not write.
    Hunt { workloads: &[Workload::Transactions], ..cross_shard(Bug::WatchedKeysUnlocked, 800) },
    cross_shard(Bug::AbortAfterDecision, 100),
    cross_shard(Bug::LocksInAnyOrder, 200),
    cross_shard(Bug::FinishUnconfirmed, 100),
    cross_shard(Bug::PrepareInMemory, 100),
    cross_shard(Bug::DecisionInMemory, 100),
    cross_shard(Bug::FinishInMemory, 100),
    cross_shard(Bug::NewTermInMemory, 100),
    Hunt {
        nodes: Some(3),
        faults: &[F::Degrade],
        workloads: &[W::Transfers],
        ..cross_shard(Bug::BackupUnconfirmed, 400)
    },
    cross_shard(Bug::BackupIgnoresPrepared, 100),
    in_pipelines(Bug::PipelineReordered, 50),
    in_pipelines(Bug::ExecutedCommandsRepeated, 50),
    in_pipelines(Bug::ValuesInShardOrder, 50),
    in_pipelines(Bug::RankOfOneShard, 50),
    cross_shard(Bug::FlushFannedOut, 400),
    cross_shard(Bug::TransactionFannedOut, 100),
    Hunt { workloads: &[W::Transactions], ..cross_shard(Bug::WatchedShardLeftOut, 400) },
    cross_shard(Bug::FirstShardCoordinates, 400),
    cross_shard(Bug::ScriptNotSearched, 100),
    Hunt { workloads: &[W::Transfers], ..cross_shard(Bug::ClientWatchIgnored, 200) },
    Hunt { workloads: &[W::Transfers], ..cross_shard(Bug::ValuesReadUnwatched, 400) },
    Hunt { nodes: Some(3), faults: &[F::Degrade, F::Crash], ..in_pipelines(Bug::UnknownWriteRepeated, 1600) },
    on_redis(Bug::TimeoutCalledNotApplied, 100),
    on_replicas(Bug::SessionNotAdvanced, 100),
    on_placed_groups(Bug::DeletedCopyServed, 400),
    on_placed_groups(Bug::EntriesWithoutData, 400),
    on_redis(Bug::MissedChangesIgnored, 800),
    on_redis(Bug::SilentShardTrusted, 100),
    on_replicas(Bug::SequenceReused, 100),
    on_replicas(Bug::OutdatedStateKept, 200),
    on_replicas(Bug::DeliveredBeforeCauses, 20),
    on_replicas(Bug::OnlyOwnOrderKept, 20),
    on_replicas(Bug::CopyClaimedBeforeSync, 20),
    on_replicas(Bug::OwnCopyCountedTwice, 20),
    on_replicas(Bug::RowsClaimedBeforeStored, 50),
    on_replicas(Bug::StableWithoutOne, 6400),
    on_replicas(Bug::TieByArrival, 120),
    on_replicas(Bug::ClearEndsNewer, 20),
    on_replicas(Bug::ShareAddedTwice, 20),
    on_replicas(Bug::ShareOutlivesSet, 100),
    on_replicas(Bug::TimeBehindSeen, 200),
    on_replicas(Bug::ResponseBeforeDurable, 20),
    on_replicas(Bug::RowsServedHalf, 50),
    on_replicas(Bug::TokenIgnored, 20),
    Hunt { workloads: &[W::Pipelines], ..on_replicas(Bug::DeltaInChunks, 20) },
    on_replicas(Bug::OwnClockTrusted, 50),
    Hunt { sharded: true, faults: &[F::Clog], ..on_replicas(Bug::LateRequestExecuted, 400) },
    on_moving_replicas(Bug::LeftDataKept, 200),
    with_backup(Bug::BackupLogDropped, 200),
    with_backup(Bug::BackupWithoutCauses, 200),
    with_backup(Bug::BackupBeforeStored, 200),
    with_backup(Bug::BackupNameReused, 200),
    with_backup(Bug::BackupExpiredEarly, 200),
    with_backup(Bug::BackupTimeOfUpload, 200),
    with_broken_link(Bug::OneWayLinkTrusted, 50),
    with_broken_link(Bug::LostRequestsForgotten, 50),
    with_changes(Bug::CatalogUnsynced, 400),
    Hunt { new_members: 2, nodes: Some(3), ..with_changes(Bug::OldCatalogFollowed, 200) },
    with_changes(Bug::LateCatalogChange, 400),
    with_changes(Bug::StrongerUnawaited, 200),
    with_changes(Bug::OldLevelKept, 50),
    with_changes(Bug::DeclarationIgnored, 50),
    Hunt { catalog: true, faults: PARTITIONS, ..on_replicas(Bug::StrictQuorumUnawaited, 800) },
    with_changes(Bug::DropUnawaited, 50),
    with_changes(Bug::DroppedDataDeleted, 50),
    with_changes(Bug::PurgedTablesKept, 50),
    with_changes(Bug::KeyspaceIdReused, 50),
];

/// Fewer than 1 in 10,000 seeds find these. Long campaigns found them before they were known, for example with seeds
/// 959 and 28,916. `tests/found.rs` replays the minimized scenarios.
const TOO_RARE: [Bug; 12] = [
    Bug::RemovalNoticeEarly,
    Bug::TimeOfEarlierLeader,
    Bug::HandoverToLearner,
    Bug::RemovedNodesStay,
    Bug::LeaverUninformed,
    Bug::ElectionDuringVote,
    Bug::UnneededElsewhere,
    Bug::ElectionsWithoutBackoff,
    Bug::StaleTime,
    Bug::AcknowledgeAfterFailure,
    Bug::FormerMemberIgnored,
    Bug::CatalogVersionUnrecorded,
];
/// No seed is known that finds these, so their scenarios were written by hand. `tests/found.rs` replays them, too.
const STAGED: [Bug; 4] = [
    Bug::OwnTransactionMissed,
    Bug::EarlierOutcomeAssumed,
    Bug::SecondReadIgnoresLocks,
    Bug::MemoryUnrecorded,
];
/// Found by the tests of other crates. The first two by `quorate-kv`, because simulated clients do not authenticate.
/// Three by `quorate-crdt`, because simulated runs are too short to read many rows. The next one by
/// `quorate-redis-data`, four by `quorate-node`, two by `quorate-consensus`, then by `quorate-leaderless`, and from
/// `LateResponseSaved` on by the services.
const ELSEWHERE: [Bug; 49] = [
    Bug::NestedTxnUnchecked,
    Bug::OldPermissionsAccepted,
    Bug::LateWriteUnread,
    Bug::ReleasedIsOlder,
    Bug::ReleasedBeforeSaved,
    Bug::LockedKeyExpires,
    Bug::WatchOutlivesLeader,
    Bug::ReadWaitsForDeletedCopy,
    Bug::RepeatedAfterRestart,
    Bug::WallClockOfSender,
    Bug::FormerMemberPromoted,
    Bug::VoteBeforeMembership,
    Bug::IncarnationUnconfirmed,
    Bug::IncarnationUnsynced,
    Bug::IncarnationUnlogged,
    Bug::EarlierIncarnationAccepted,
    Bug::LaggingReplicaAwaited,
    Bug::LateRowsMerged,
    Bug::StableBeforeDelivered,
    Bug::StableInMemory,
    Bug::StableBeforeIncarnationKnown,
    Bug::ReadWithoutFetching,
    Bug::RequestNumbersRestarted,
    Bug::StableInEarlierEpoch,
    Bug::OldSetIgnored,
    Bug::LaterEpochCounted,
    Bug::EpochUnlogged,
    Bug::LeftReplicaAccepted,
    Bug::NewReplicaTakesUpdates,
    Bug::ArrivedFromOne,
    Bug::LateResponseSaved,
    Bug::RunningAttemptIgnored,
    Bug::UnknownIsClaimed,
    Bug::CountOverwritten,
    Bug::UnknownIsCounted,
    Bug::SilenceLends,
    Bug::UndoBeforeOutcome,
    Bug::SagaOverwritten,
    Bug::CallBeforeRecord,
    Bug::SilenceIsRefusal,
    Bug::AbandonAfterPivot,
    Bug::OtherDriverIgnored,
    Bug::KeyPerAttempt,
    Bug::LockIgnored,
    Bug::AbortByAbsence,
    Bug::PrepareBeforeRecord,
    Bug::SilenceIsAgreement,
    Bug::FinishBeforeDecision,
    Bug::ForgetTooEarly,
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

/// The seeds that found the bugs last. Each line contains a name and a seed.
const SEEDS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/injected_bugs.txt");

fn known_seed(bug: Bug) -> Option<u64> {
    let text = std::fs::read_to_string(SEEDS).expect("the known seeds");
    let line = text.lines().find_map(|line| line.strip_prefix(bug.name())?.strip_prefix(' '));
    line.map(|seed| seed.parse().expect("a seed"))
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
        broken_link: Some(hunt.broken_link),
        backup: hunt.backup,
        splits: hunt.splits,
        stale_reads: hunt.stale_reads,
        catalog: Some(hunt.catalog),
        ..DrawOptions::default()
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
    assert_eq!(without_bug, None, "seed {seed} for `{}` fails without the bug, too", hunt.bug.name());
    Some((scenario, violation.invariant))
}

/// The first seed from `first` on that finds the bug.
fn search(hunt: &Hunt, first: u64) -> Result<(u64, Scenario, Invariant), String> {
    let mut seeds = first..first + hunt.seeds;
    let found =
        seeds.find_map(|seed| broken_by(hunt, seed).map(|(scenario, broken)| (seed, scenario, broken)));
    found.ok_or_else(|| format!("`{}` was not found in {} seeds", hunt.bug.name(), hunt.seeds))
}

/// Searches for a bug, and minimizes and replays the scenario.
fn hunt(hunt: &Hunt) -> Result<Found, String> {
    let first: u64 = std::env::var("BUGS_FROM_SEED").map_or(0, |seed| seed.parse().expect("a seed"));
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
    if texts[0] == texts[1] { Ok(()) } else { Err(format!("{:?} replays differently", scenario.bug)) }
}

/// Runs `work` for each selected hunt, on all cores.
fn for_each_hunt<T: Send>(work: impl Fn(&Hunt) -> T + Sync) -> Vec<T> {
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
                    done.lock().expect("no holder panics").push(result);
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
            || crate::repair::CASES.iter().chain(&crate::recovery::CASES).any(|(found, _)| found == bug)
            || ELSEWHERE.contains(bug)
    };
    assert_eq!(Bug::ALL.iter().copied().filter(|bug| !is_hunted(bug)).collect::<Vec<_>>(), []);
}

#[test]
fn every_known_bug_is_found() {
    let found = for_each_hunt(|hunt| {
        if known_seed(hunt.bug).is_some_and(|seed| broken_by(hunt, seed).is_some()) {
            return Ok(());
        }
        let (seed, ..) = search(hunt, 0)?;
        println!("{} is found by another seed now: write `{0} {seed}` into {SEEDS}", hunt.bug.name());
        Ok(())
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
    let found = for_each_hunt(hunt);
    let missed: Vec<&String> = found.iter().filter_map(|result| result.as_ref().err()).collect();
    print(found.iter().flatten());
    assert!(missed.is_empty(), "{missed:?}");
    if std::env::var_os("UPDATE").is_some() {
        let mut lines: Vec<String> =
            found.iter().flatten().map(|found| format!("{} {}\n", found.bug.name(), found.seed)).collect();
        lines.sort();
        std::fs::write(SEEDS, lines.concat()).expect("the seeds are written");
    }
}

fn print<'a>(found: impl Iterator<Item = &'a Found>) {
    let mut found: Vec<&Found> = found.collect();
    found.sort_by_key(|one| one.bug);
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
    let mut sizes: Vec<u64> = found.iter().map(|one| one.after.0[1] + one.after.0[2]).collect();
    sizes.sort_unstable();
    println!("median of faults and calls left: {:?}", sizes.get(sizes.len() / 2));
}

fn describe_size(Size([nodes, faults, operations, ms]): Size) -> String {
    format!("{nodes} nodes, {faults} faults, {operations} calls, {ms} ms")
}
