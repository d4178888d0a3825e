//! Known bugs that can be injected, to prove that the simulator finds them.
//!
//! A simulator that finds no bugs may be unable to find any. So known bugs are in the code next to the correct version:
//! `bug!(VoteTwice, return true)`. [`inject`] enables one of them for a thread. The compiler removes all bugs, except
//! in a build with the feature `injected-bugs`, and those of a crate in its own unit tests.

use std::any::Any;
use std::cell::Cell;
use std::panic::{UnwindSafe, catch_unwind};

macro_rules! bugs {
    ($($variant:ident, $name:literal, $about:literal;)*) => {
        crate::named! {
            /// A known bug. Its name is used on the command line and in scenario files.
            #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
            pub enum Bug (name, named) {
                $(#[doc = $about] $variant = $name,)*
            }
        }

        impl Bug {
            /// What the code does wrong.
            #[must_use]
            pub fn about(self) -> &'static str {
                match self { $(Bug::$variant => $about,)* }
            }
        }
    };
}

bugs! {
    // Raft: elections.
    VoteWithoutPersisting, "vote-without-persisting", "A node sends its vote before the vote is on disk.";
    VoteTwice, "vote-twice", "A node votes for a second candidate in the same term.";
    VoteForShorterLog, "vote-for-shorter-log", "A node votes without comparing logs.";
    QuorumOfHalf, "quorum-of-half", "Half of the voters count as a quorum.";
    LostEntriesConcealed, "lost-entries-concealed", "A member that may have lost acknowledged entries votes as if it had lost none.";
    // Raft: replication.
    CommitOldTermByCounting, "commit-old-term-by-counting", "A leader commits an entry of an earlier term as soon as a quorum \
         has it.";
    AcknowledgeBeforeSync, "acknowledge-before-sync", "A follower acknowledges entries before they are on disk.";
    AcknowledgeAfterFailure, "acknowledge-after-failure", "A follower whose disk failed acknowledges entries in memory after it \
         has installed a snapshot.";
    TruncateWithoutConflict, "truncate-without-conflict", "A late append request removes newer entries that do not conflict.";
    KeepConflictingTail, "keep-conflicting-tail", "A follower keeps entries that conflict with the leader's.";
    SkipPreviousTermCheck, "skip-previous-term-check", "A follower accepts an append request without comparing the term of the \
         previous entry.";
    CommitBeyondMatched, "commit-beyond-matched", "A follower applies the leader's commit index to entries that may not match.";
    AcceptStaleTerm, "accept-stale-term", "Messages of an earlier term are accepted.";
    ElectionsWithoutBackoff, "elections-without-backoff", "Members begin new elections at the same rate although each one takes longer than the timeout.";
    ElectionDuringVote, "election-during-vote", "A member begins a new election while its vote in the current one still waits for its disk.";
    IgnoreRejectionHint, "ignore-rejection-hint", "A leader ignores a follower's rejection and sends the same entries again.";
    DuplicateForwardAppended, "duplicate-forward-appended", "A forwarded proposal that arrives twice is appended twice.";
    // Raft: members.
    ChangeWithoutJoint, "change-without-joint", "The voters change in one step, without a joint configuration.";
    ChangeUncommitted, "change-uncommitted", "A membership change starts before the previous one is committed.";
    JointByOneHalf, "joint-by-one-half", "During a joint configuration, a majority of only the new voters counts as a quorum.";
    LeaveBeforeCommit, "leave-before-commit", "A member that is being removed no longer starts elections, even if no other \
         member knows about the removal.";
    // Raft: reads and snapshots.
    ReadWithoutTermCheck, "read-without-term-check", "A new leader serves reads before it has committed an entry of its own \
         term.";
    ReadWithoutRound, "read-without-round", "A leader serves reads without confirming its leadership with a quorum.";
    ReadConfirmedByMinority, "read-confirmed-by-minority", "A leader confirms its leadership with one follower, although the two are not a \
         quorum.";
    LeaseTooLong, "lease-too-long", "A read lease outlasts the followers' election timeout, and ignores clock drift.";
    ReadBeforeApplied, "read-before-applied", "A read is served before its index is applied.";
    SnapshotOverNewer, "snapshot-over-newer", "A snapshot is installed over a log that is ahead of it.";
    LogDroppedDuringSnapshot, "log-dropped-during-snapshot", "A leader drops the entries after a snapshot while it sends that snapshot.";
    // Leaderless replication.
    SequenceReused, "sequence-reused", "After a crash that may have lost updates, a replica numbers new ones as if nothing was lost.";
    IncarnationUnconfirmed, "incarnation-unconfirmed", "After a clean shutdown, a replica continues to number its updates without \
         asking the others, although its disk may be an old copy.";
    OutdatedStateKept, "outdated-state-kept", "A replica that has lost stable updates gets only what it lacks, and keeps data that others \
         have deleted.";
    IncarnationUnsynced, "incarnation-unsynced", "A new incarnation sends messages before it is on disk.";
    IncarnationUnlogged, "incarnation-unlogged", "A replica forgets in a restart that another one has a new incarnation.";
    EarlierIncarnationAccepted, "earlier-incarnation-accepted", "Messages of an earlier incarnation are still accepted.";
    DeliveredBeforeCauses, "delivered-before-causes", "An update is delivered as soon as it arrives.";
    OnlyOwnOrderKept, "only-own-order-kept", "An update waits for earlier ones of its own writer only.";
    CopyClaimedBeforeSync, "copy-claimed-before-sync", "A replica acknowledges updates that are not yet on its disk.";
    OwnCopyCountedTwice, "own-copy-counted-twice", "A writer's own copy counts as two.";
    LaggingReplicaAwaited, "lagging-replica-awaited", "A write waits for a replica that is reachable but takes no updates.";
    RowsClaimedBeforeStored, "rows-claimed-before-stored", "Updates that came as rows count as present before the rows are on disk.";
    LateRowsMerged, "late-rows-merged", "Rows are merged that were requested before tombstones were forgotten.";
    StableWithoutOne, "stable-without-one", "An update is called stable although one replica may lack it.";
    StableBeforeDelivered, "stable-before-delivered", "An update is called stable before everything that the others had is here.";
    StableInMemory, "stable-in-memory", "An update is called stable that one replica has only in memory.";
    StableBeforeIncarnationKnown, "stable-before-incarnation-known", "An update is called stable although a replica may still accept messages of an earlier incarnation.";
    ReadWithoutFetching, "read-without-fetching", "A read returns once other replicas have responded, without fetching their updates.";
    StableInEarlierEpoch, "stable-in-earlier-epoch", "An update is called stable by what replicas reported under an earlier set of replicas.";
    OldSetIgnored, "old-set-ignored", "While data moves, copies on the new replicas alone are enough.";
    LaterEpochCounted, "later-epoch-counted", "A replica counts what others say under a set of replicas that it does not know yet.";
    EpochUnlogged, "epoch-unlogged", "A replica forgets in a restart that the set of replicas has changed.";
    LeftReplicaAccepted, "left-replica-accepted", "Updates of a node that no longer keeps the data are still accepted.";
    NewReplicaTakesUpdates, "new-replica-takes-updates", "A new replica delivers updates before it has the data that they change.";
    ArrivedFromOne, "arrived-from-one", "A new replica takes its place once it has what one old replica had.";
    LeftDataKept, "left-data-kept", "A node that no longer keeps a shard still has the old data when it gets the shard back.";
    RequestNumbersRestarted, "request-numbers-restarted", "A replica numbers its requests from 1 after each restart.";
    ResponseBeforeDurable, "response-before-durable", "A client sees updates that are not yet on its replica's disk.";
    RowsServedHalf, "rows-served-half", "A client sees another replica's rows that are not yet on its replica's disk.";
    TokenIgnored, "token-ignored", "A client that changes replicas is served before the updates are there that it has seen.";
    LateRequestExecuted, "late-request-executed", "A replica executes a forwarded write that was held up for seconds, after its client got an error.";
    DeltaInChunks, "delta-in-chunks", "A transaction becomes several updates, so that other replicas may show half of it.";
    // Links.
    OneWayLinkTrusted, "one-way-link-trusted", "A node uses a link because it hears its peer, although the peer does not hear it.";
    LostRequestsForgotten, "lost-requests-forgotten", "Requests that a broken link has lost are not repeated through the relay.";
    RepeatedAfterRestart, "repeated-after-restart", "A node accepts a repeated request that was sent to it before its restart.";
    // Node.
    RetryWithoutProof, "retry-without-proof", "A request is proposed again although it may already be in a log.";
    RetryAfterSnapshot, "retry-after-snapshot", "After a snapshot, requests that were sent before it are proposed again.";
    ApplyTwiceAfterRestart, "apply-twice-after-restart", "After a restart, entries are applied again that are already in the \
         tables.";
    CompactBeforeDurable, "compact-before-durable", "The log is compacted up to the applied index, although the tables are not \
         durable up to there.";
    // Redis data.
    ResponseBeforeCommit, "response-before-commit", "The response to a Redis command is sent before its effects are committed.";
    LostEffectsKept, "lost-effects-kept", "A node keeps the effects of a Redis command although they are in no log.";
    EntryAfterGapApplied, "entry-after-gap-applied", "An entry with Redis effects is applied although the previous one was lost.";
    DuplicateCommandExecuted, "duplicate-command-executed", "A Redis command that arrives twice is executed twice.";
    RedisReadWithoutRound, "redis-read-without-round", "A leader serves Redis reads without confirming its leadership with a \
         quorum.";
    SoleVoterAssumed, "sole-voter-assumed", "A leader that was the only voter does not confirm its leadership after others have \
         joined.";
    FollowerReadTooEarly, "follower-read-too-early", "A follower serves Redis reads immediately, whatever it lacks.";
    StalenessUnderestimated, "staleness-underestimated", "The staleness of Redis reads is measured from when the leader's response arrived, not \
         from when it was requested.";
    RowsAheadOfLog, "rows-ahead-of-log", "Redis data is written to the tables with effects that may be in no log.";
    TimeOfEarlierLeader, "time-of-earlier-leader", "After a restart, keys of a later leader expire by the time that was stored under an earlier one.";
    WallClockOfSender, "wall-clock-of-sender", "After a restart, a node compares its wall clock with the one in a snapshot of another node.";
    // The router.
    PipelineReordered, "pipeline-reordered", "A command with keys in several shards overtakes the previous command of its pipeline.";
    ExecutedCommandsRepeated, "executed-commands-repeated", "After a shard has stopped at a script, the commands before it are sent again.";
    ValuesInShardOrder, "values-in-shard-order", "`MGET` returns its values in the order of their shards.";
    FlushFannedOut, "flush-fanned-out", "Each shard executes `FLUSHDB` by itself.";
    TransactionFannedOut, "transaction-fanned-out", "Each shard executes its commands of a transaction by itself.";
    WatchedShardLeftOut, "watched-shard-left-out", "A shard that has only watched keys of a transaction does not take part in it.";
    FirstShardCoordinates, "first-shard-coordinates", "The first shard of a transaction coordinates it, instead of the last one.";
    ScriptNotSearched, "script-not-searched", "A script that its shard lacks is not searched in the other shards.";
    ClientWatchIgnored, "client-watch-ignored", "A cross-shard script in `MULTI` runs although a key that the client watches has changed.";
    ValuesReadUnwatched, "values-read-unwatched", "A cross-shard script gets values from different moments.";
    UnknownWriteRepeated, "unknown-write-repeated", "A cross-shard script runs again although its changes may have been written.";
    TimeoutCalledNotApplied, "timeout-called-not-applied", "The router reports a write as not applied, although its outcome is unknown.";
    SessionNotAdvanced, "session-not-advanced", "A session forgets the updates that a replica without a leader has shown it.";
    RankOfOneShard, "rank-of-one-shard", "The rank in a leaderboard counts the players of only one shard.";
    // Cross-shard transactions.
    LocksIgnored, "locks-ignored", "A command uses a key that a cross-shard transaction has locked.";
    ShardPositionIgnored, "shard-position-ignored", "A stale read of a shard can show older data than its connection has seen.";
    OwnTransactionMissed, "own-transaction-missed", "A stale read can miss a cross-shard transaction of its own connection.";
    UncommittedKeyRead, "uncommitted-key-read", "A leader serves a stale read of a key that an uncommitted entry has changed.";
    ForwardedBoundIgnored, "forwarded-bound-ignored", "A replica serves the stale read of another node, however old its data is.";
    FollowerIgnoresLocks, "follower-ignores-locks", "A follower shows a key that a cross-shard transaction has locked.";
    ReadKeysUnlocked, "read-keys-unlocked", "A cross-shard transaction does not lock the keys that it only reads or watches.";
    DecisionAnnouncedEarly, "decision-announced-early", "Other shards finish a transaction before the decision is committed.";
    DecisionForgottenEarly, "decision-forgotten-early", "A decision is forgotten before all shards have carried it out.";
    UndecidedIsAborted, "undecided-is-aborted", "A shard aborts a prepared transaction although it can still be committed.";
    PrepareNeverResolved, "prepare-never-resolved", "A shard waits forever for a leader that died before it had decided.";
    ReadOnce, "read-once", "A request reads keys in several shards at different moments.";
    UndeclaredUnwatched, "undeclared-unwatched", "A script's changes are written although a key that it did not declare has changed.";
    FlushUnlocked, "flush-unlocked", "A shard that has prepared a flush does not lock its keys.";
    ChangesUnwatched, "changes-unwatched", "A cross-shard script overwrites what others have changed since it read the keys.";
    LocksNotLoaded, "locks-not-loaded", "A replica forgets its prepared transactions and decisions when it loads its rows or a snapshot.";
    DecisionsNotLoaded, "decisions-not-loaded", "A replica forgets its decisions when it loads its rows or a snapshot.";
    VoteSentEarly, "vote-sent-early", "A shard sends its vote before the prepared transaction is committed to its log.";
    WatchedKeysUnlocked, "watched-keys-unlocked", "A shard checks the watched keys of a transaction, but does not lock them.";
    WatchOutlivesLeader, "watch-outlives-leader", "A leader compares its versions of keys with those of an earlier leader.";
    LockedKeyExpires, "locked-key-expires", "Readers see a key expire although an undecided transaction has read it.";
    AbortAfterDecision, "abort-after-decision", "A leader aborts a transaction whose decision is in its log, but not committed yet.";
    LocksInAnyOrder, "locks-in-any-order", "A transaction waits for locks in several shards at the same time.";
    SecondReadIgnoresLocks, "second-read-ignores-locks", "The second round of a cross-shard read ignores locks.";
    FinishUnconfirmed, "finish-unconfirmed", "A shard that has finished a transaction does not confirm that a second time.";
    PrepareInMemory, "prepare-in-memory", "With durability in memory, a prepared transaction does not wait for the disks.";
    DecisionInMemory, "decision-in-memory", "With durability in memory, the decision of a transaction does not wait for the disks.";
    FinishInMemory, "finish-in-memory", "With durability in memory, the end of a transaction does not wait for the disks.";
    NewTermInMemory, "new-term-in-memory", "With durability in memory, the first entry of a leader does not wait for the disks.";
    BackupUnconfirmed, "backup-unconfirmed", "A backup counts although shards continued to write before the others had reached their barriers.";
    BackupIgnoresPrepared, "backup-ignores-prepared", "A backup lacks the effects that a shard had prepared for a committed transaction.";
    BackupLogDropped, "backup-log-dropped", "The log drops entries that the continuous backup does not have yet.";
    BackupWithoutCauses, "backup-without-causes", "A restore stops each shard at the moment, whatever the other shards contain.";
    BackupBeforeStored, "backup-before-stored", "A continuous backup counts changes that the bucket has refused.";
    BackupNameReused, "backup-name-reused", "After a timeout, a continuous backup stores other changes under the same name.";
    BackupExpiredEarly, "backup-expired-early", "A continuous backup deletes an old snapshot that a kept moment needs.";
    BackupTimeOfUpload, "backup-time-of-upload", "A continuous backup gives changes the time of their upload.";
    VoteBeforeMembership, "vote-before-membership", "A learner gets a vote before it knows that it is a member, so it may delete its data.";
    UnneededElsewhere, "unneeded-elsewhere", "A node without a copy of a group does not notify its removed members that they were removed.";
    FormerMemberPromoted, "former-member-promoted", "A former member gets a vote again without being a learner first, although it may have deleted its data.";
    ReadWaitsForDeletedCopy, "read-waits-for-deleted-copy", "A read keeps waiting for a copy to catch up that its node has deleted.";
    DeletedCopyServed, "deleted-copy-served", "A node serves Redis reads from a copy that it has deleted.";
    EntriesWithoutData, "entries-without-data", "A node that has deleted its copy of a group applies entries again without a snapshot.";
    EarlierOutcomeAssumed, "earlier-outcome-assumed", "A node without a copy repeats a request that an earlier leader may have executed.";
    // Client-side caching.
    MissedChangesIgnored, "missed-changes-ignored", "A node that has missed changes of a shard does not invalidate the caches of its clients.";
    SilentShardTrusted, "silent-shard-trusted", "Clients keep their cached values although their node hears from no leader of a shard.";
    // Machine, leases and watches.
    SnapshotWithoutLeases, "snapshot-without-leases", "A snapshot contains no leases.";
    SnapshotWithoutSessions, "snapshot-without-sessions", "A snapshot contains no write sessions.";
    NumberedWriteRepeated, "numbered-write-repeated", "A numbered write is applied again when it is repeated.";
    LateWriteRepeated, "late-write-repeated", "A late copy of a numbered write is applied after its client has received the response.";
    RepeatedWriteNewRevision, "repeated-write-new-revision", "The response to a repeated numbered write has the current revision instead of the \
         original one.";
    NestedTxnUnchecked, "nested-txn-unchecked", "The permissions for the operations of a nested transaction are not checked.";
    OldPermissionsAccepted, "old-permissions-accepted", "A write is applied with permissions that have changed since it was \
         checked.";
    CompactOneTooMany, "compact-one-too-many", "Compaction removes what the oldest readable revision still needs.";
    LeaseExpiryUnfenced, "lease-expiry-unfenced", "A lease expires although it was renewed after the expiry was proposed.";
    StaleTime, "stale-time", "A request that is proposed again keeps the time of the previous leader.";
    LeaseClockLocal, "lease-clock-local", "A new leader measures leases by its own clock since its start.";
    WatchProgressEarly, "watch-progress-early", "A watch stream reports progress before all events were sent.";
    WatchSkipsAtCatchUp, "watch-skips-at-catch-up", "A watcher that has caught up misses the next event.";
    // Merged data.
    TieByArrival, "tie-by-arrival", "Of two writes with one time, the one that arrives last wins.";
    ClearEndsNewer, "clear-ends-newer", "Deleting a key deletes what was written to it later, too.";
    ShareAddedTwice, "share-added-twice", "A replica's share of a counter is added to what was known of it.";
    ShareOutlivesSet, "share-outlives-set", "Increments still count after the value that they were added to was replaced.";
    TimeBehindSeen, "time-behind-seen", "A replica's clock ignores the timestamps that it has seen.";
    LateWriteUnread, "late-write-unread", "After a restart, a replica does not know what was deleted, and accepts older writes that arrive late.";
    ReleasedIsOlder, "released-is-older", "A replica forgets the stamps of elements too early: it takes every write that arrives for newer than them.";
    ReleasedBeforeSaved, "released-before-saved", "A replica frees the merge state of an element whose row is not up to date.";
    OwnClockTrusted, "own-clock-trusted", "A replica decides by its own wall clock which keys have expired.";
    FormerMemberIgnored, "former-member-ignored", "A removed member that did not get the entry about its removal never learns of it.";
    // First start.
    LostDirectoryVotes, "lost-directory-votes", "A member that lost its data directory votes under its old identity.";
    // Catalog.
    CatalogUnsynced, "catalog-unsynced", "A node puts a catalog in force before it has it on disk.";
    OldCatalogFollowed, "old-catalog-followed", "A new member serves the keyspaces of old catalogs while it replays the log.";
    LateCatalogChange, "late-catalog-change", "A change of the catalog is applied although another one came first.";
    StrongerUnawaited, "stronger-unawaited", "A change to a stronger guarantee does not wait for all members.";
    OldLevelKept, "old-level-kept", "A replica keeps serving reads at the level that its keyspace had before.";
    MemoryUnrecorded, "memory-unrecorded", "A node begins to acknowledge from memory without recording that a crash leaves a gap.";
    DeclarationIgnored, "declaration-ignored", "A node confirms a version of the catalog without passing its declarations to the shards.";
    StrictQuorumUnawaited, "strict-quorum-unawaited", "A change from causal to eventual is complete while a member still acknowledges writes with too few copies.";
    CatalogVersionUnrecorded, "catalog-version-unrecorded", "A node that has lost its tables starts, and replays catalogs before the one that it has confirmed.";
    DropUnawaited, "drop-unawaited", "A drop does not wait for all members.";
    DroppedDataDeleted, "dropped-data-deleted", "A node deletes the tables of a keyspace that can still be undropped.";
    PurgedTablesKept, "purged-tables-kept", "A node keeps the tables of a purged keyspace.";
    KeyspaceIdReused, "keyspace-id-reused", "A new keyspace gets the id of one that was purged.";
    // Repair.
    MarkedInOutage, "marked-in-outage", "A member is marked as dead although a third of the members are silent.";
    MarkedAfterOutage, "marked-after-outage", "The last member that returns from a large outage is marked as dead at once.";
    MarkedWithoutRoom, "marked-without-room", "A member is marked as dead although the others have no room for its replicas.";
    ShardsShrink, "shards-shrink", "A dead member loses replicas that no other member can take.";
    MarkNeverEnds, "mark-never-ends", "A member stays marked as dead although it responds again.";
    LeaderRemovesItself, "leader-removes-itself", "A leader leaves a moving shard without a handover, so its clients get unknown outcomes.";
    LeaverUninformed, "leaver-uninformed", "A node that has just left a shard knows no leader for up to a second.";
    HandoverToLearner, "handover-to-learner", "A leader tries to hand over to a replica without a vote, and delays the handovers of other shards.";
    RemovedNodesStay, "removed-nodes-stay", "Removed nodes never stop, because they are a majority of a shard that was purged.";
    RemovalNoticeEarly, "removal-notice-early", "A node lets a removed member stop before it knows which shards need that member.";
    // Forced recovery.
    LostNodeAccepted, "lost-node-accepted", "A node that was declared lost is treated like any removed one.";
    RecoveredBeforeFence, "recovered-before-fence", "A shard is recovered while a survivor may still accept the lost nodes.";
    RecoveredWithMajority, "recovered-with-majority", "A shard is recovered by force although it can elect a leader.";
    RecoveredFromOlderLog, "recovered-from-older-log", "A shard continues from a replica that lacks entries of another survivor.";
    PositionsReused, "positions-reused", "A recovered shard uses terms and log indexes that the lost nodes may have used.";
    LateRecoveryOrder, "late-recovery-order", "A replica obeys an order to recover although its state has changed since.";
    MissedSplitIgnored, "missed-split-ignored", "A recovered shard keeps buckets that a split has given to another one.";
    UnsplitChildEmptied, "unsplit-child-emptied", "A shard restarts empty although its parent still has its buckets.";
    EmptyBeforeLowerShards, "empty-before-lower-shards", "A shard restarts empty before the lower shards are recovered.";
    // Tables.
    TombstonesDroppedEarly, "tombstones-dropped-early", "A merge removes tombstones although older files contain their rows.";
    GarbageIgnored, "garbage-ignored", "Replaced and deleted rows start no merge, so their files stay.";
    MergeKeepsInputs, "merge-keeps-inputs", "A merge releases its input files only at its end, so it cannot finish on a full disk.";
    // Log.
    IgnoreFailedSync, "ignore-failed-sync", "A failed sync is treated as successful.";
    TornBatchAccepted, "torn-batch-accepted", "Recovery accepts a batch without verifying its checksum.";
    RollWithoutDirectorySync, "roll-without-directory-sync", "The directory is not synced after a new segment was created.";
    RollForgetsHardState, "roll-forgets-hard-state", "A new segment does not repeat terms and votes.";
    // Idempotency keys.
    LateResponseSaved, "late-response-saved", "An attempt saves its response although another one has taken its place.";
    RunningAttemptIgnored, "running-attempt-ignored", "An attempt begins although another one is running.";
    UnknownIsClaimed, "unknown-is-claimed", "An attempt begins although nobody knows whether it was saved.";
    // Rate limits.
    CountOverwritten, "count-overwritten", "A counter is saved whatever others have counted meanwhile.";
    UnknownIsCounted, "unknown-is-counted", "A request is admitted although nobody knows whether its tokens were saved.";
    SilenceLends, "silence-lends", "Tokens count as borrowed although there was no reply.";
    // Sagas.
    UndoBeforeOutcome, "undo-before-outcome", "Earlier steps are undone although the outcome of a later one is unknown.";
    SagaOverwritten, "saga-overwritten", "A change of a saga is saved whatever its record contains by now.";
    CallBeforeRecord, "call-before-record", "A step is called before the record says that it was started.";
    SilenceIsRefusal, "silence-is-refusal", "A service that does not respond counts as one that refuses.";
    AbandonAfterPivot, "abandon-after-pivot", "A saga is undone although its pivot has started.";
    OtherDriverIgnored, "other-driver-ignored", "Steps that another driver may have called count as not called.";
    KeyPerAttempt, "key-per-attempt", "Each attempt of a step has an idempotency key of its own.";
    LockIgnored, "lock-ignored", "A saga starts although another one holds its lock.";
    // Splits.
    ChildNotOpened, "child-not-opened", "A node opens a new shard only if it has a replica of it.";
    ChildWithInitialVoters, "child-with-initial-voters", "A shard that a split creates also starts as an empty group.";
    SplitWhileLocked, "split-while-locked", "A shard splits although a prepared transaction locks keys that move.";
    EvaluatesDuringSplit, "evaluates-during-split", "A leader executes requests while its split is in flight.";
    SplitInMemory, "split-in-memory", "A split is acknowledged before it is on disk.";
    ChildWithOldMembers, "child-with-old-members", "A new shard gets the members that its parent had when it last wrote rows.";
    SplitInTwoBatches, "split-in-two-batches", "The two halves of a split are stored one after the other.";
    ChildWithoutCounters, "child-without-counters", "A new shard counts versions and incarnations from the start.";
    OfferOverData, "offer-over-data", "A new shard takes the state of its split although it has a later one.";
    OfferUnsynced, "offer-unsynced", "A new shard starts its log before its first state is durable.";
    AppendsHeldForever, "appends-held-forever", "An empty replica of a new shard waits for its parent without a limit.";
    SnapshotSkipsSplit, "snapshot-skips-split", "A leader sends snapshots from after a split that is not complete.";
    SharedPageDeleted, "shared-page-deleted", "A shard deletes a page that another one needs.";
    RangeNotLoaded, "range-not-loaded", "A shard loads the keys of the other half from shared pages.";
    RangeUnchecked, "range-unchecked", "A leader executes requests for a range that it no longer has.";
    RangeCheckedEarly, "range-checked-early", "A follower does not check the range again after a read has waited.";
    RoutedByCatalog, "routed-by-catalog", "Routers use a boundary before its split has happened.";
    ExecutedWriteRefused, "executed-write-refused", "A split refuses requests that were executed, and wait for their response.";
    MovedCommandsReordered, "moved-commands-reordered", "Commands that a split has refused are sent again in another order.";
    WaitersStayAfterSplit, "waiters-stay-after-split", "Blocked clients keep waiting in a shard that no longer has their keys.";
    OwnStepUnchecked, "own-step-unchecked", "A coordinator executes its own step although its range has changed.";
    WatchSurvivesSplit, "watch-survives-split", "A transaction that is planned again after a split forgets its watched keys.";
    // Distributed transactions.
    AbortByAbsence, "abort-by-absence", "A sweeper rolls back because there is no decision, instead of recording one first.";
    PrepareBeforeRecord, "prepare-before-record", "A database may prepare before the store knows the transaction.";
    SilenceIsAgreement, "silence-is-agreement", "A database that does not respond counts as one that has prepared.";
    FinishBeforeDecision, "finish-before-decision", "The databases commit before the decision is saved.";
    ForgetTooEarly, "forget-too-early", "The record is deleted although a database has not finished.";
}

impl Bug {
    /// Runs `run` with this bug, and returns its panic if it finds the bug.
    ///
    /// # Errors
    /// The panic.
    pub fn inject_into<T>(self, run: impl FnOnce() -> T + UnwindSafe) -> Result<T, Box<dyn Any + Send>> {
        inject(Some(self));
        let outcome = catch_unwind(run);
        inject(None);
        outcome
    }
}

/// Does `$wrong` if a bug is injected. **Invariant:** it is a statement and has no value, so that the correct condition
/// stands alone.
#[macro_export]
macro_rules! bug {
    ($bug:ident, $wrong:expr) => {
        if (cfg!(test) || $crate::bug::ARE_BUILT_IN) && $crate::bug::is_injected($crate::Bug::$bug) {
            $wrong;
        }
    };
}

/// Whether this build contains the bugs of all crates.
pub const ARE_BUILT_IN: bool = cfg!(feature = "injected-bugs");

thread_local! {
    static INJECTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Enables a bug on this thread, or none.
pub fn inject(bug: Option<Bug>) {
    INJECTED.set(bug);
}

#[doc(hidden)]
#[must_use]
pub fn is_injected(bug: Bug) -> bool {
    INJECTED.get() == Some(bug)
}

/// The `bugs` that `simulate` does not find with the first seeds. `simulate` panics if it finds one.
#[must_use]
pub fn missed(bugs: &[Bug], seeds: u64, simulate: fn(u64)) -> Vec<Bug> {
    let is_missed = |bug: &Bug| (0..seeds).all(|seed| bug.inject_into(|| simulate(seed)).is_ok());
    bugs.iter().copied().filter(is_missed).collect()
}

#[cfg(test)]
mod tests {
    use super::{Bug, missed};

    #[test]
    fn a_bug_is_found_by_its_name() {
        for bug in Bug::ALL {
            assert_eq!(Bug::named(bug.name()), Some(bug));
        }
        assert_eq!(Bug::named("none"), None);
    }

    #[test]
    fn only_the_injected_bug_does_harm() {
        let simulate = |seed| {
            let mut is_right = true;
            bug!(VoteTwice, is_right = seed < 3);
            assert!(is_right);
        };
        (0..5).for_each(simulate);
        assert_eq!(missed(&[Bug::VoteTwice, Bug::QuorumOfHalf], 5, simulate), [Bug::QuorumOfHalf]);
        assert_eq!(missed(&[Bug::VoteTwice], 3, simulate), [Bug::VoteTwice]);
    }
}
