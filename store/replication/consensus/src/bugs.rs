//! The known bugs of this crate, which tests [inject](mod@quorate_types::bug) to prove that they
//! find them.

quorate_types::bugs! {
    // Raft: elections.
    VOTE_WITHOUT_PERSISTING, "vote-without-persisting", "A node sends its vote before the vote is on disk.";
    VOTE_TWICE, "vote-twice", "A node votes for a second candidate in the same term.";
    VOTE_FOR_SHORTER_LOG, "vote-for-shorter-log", "A node votes without comparing logs.";
    QUORUM_OF_HALF, "quorum-of-half", "Half of the voters count as a quorum.";
    LOST_ENTRIES_CONCEALED, "lost-entries-concealed", "A member that may have lost acknowledged entries votes as if it had lost none.";
    // Raft: replication.
    COMMIT_OLD_TERM_BY_COUNTING, "commit-old-term-by-counting", "A leader commits an entry of an earlier term as soon as a quorum \
         has it.";
    ACKNOWLEDGE_BEFORE_SYNC, "acknowledge-before-sync", "A follower acknowledges entries before they are on disk.";
    ACKNOWLEDGE_AFTER_FAILURE, "acknowledge-after-failure", "A follower whose disk failed acknowledges entries in memory after it \
         has installed a snapshot.";
    TRUNCATE_WITHOUT_CONFLICT, "truncate-without-conflict", "A late append request removes newer entries that do not conflict.";
    KEEP_CONFLICTING_TAIL, "keep-conflicting-tail", "A follower keeps entries that conflict with the leader's.";
    SKIP_PREVIOUS_TERM_CHECK, "skip-previous-term-check", "A follower accepts an append request without comparing the term of the \
         previous entry.";
    COMMIT_BEYOND_MATCHED, "commit-beyond-matched", "A follower applies the leader's commit index to entries that may not match.";
    ACCEPT_STALE_TERM, "accept-stale-term", "Messages of an earlier term are accepted.";
    ELECTIONS_WITHOUT_BACKOFF, "elections-without-backoff", "Members begin new elections at the same rate although each one takes longer than the timeout.";
    ELECTION_DURING_VOTE, "election-during-vote", "A member begins a new election while its vote in the current one still waits for its disk.";
    IGNORE_REJECTION_HINT, "ignore-rejection-hint", "A leader ignores a follower's rejection and sends the same entries again.";
    DUPLICATE_FORWARD_APPENDED, "duplicate-forward-appended", "A forwarded proposal that arrives twice is appended twice.";
    // Raft: resignations.
    STUCK_LEADER_STAYS, "stuck-leader-stays", "A leader stays as long as a quorum responds to heartbeats, although its entries do not commit.";
    RESIGNED_LEADER_CAMPAIGNS, "resigned-leader-campaigns", "A leader that has resigned takes part in the next election, and wins with its longer log.";
    RESIGNED_LEADER_PREFERRED, "resigned-leader-preferred", "The balancing of leaders hands the leadership back to a member that has just resigned.";
    SLOW_DISKS_UNCOMPARED, "slow-disks-uncompared", "A leader resigns for its slow disk, although no other disk is faster.";
    RESIGNATIONS_WITHOUT_BACKOFF, "resignations-without-backoff", "Each leader resigns after the same time, although the one before did no better.";
    // Raft: members.
    CHANGE_WITHOUT_JOINT, "change-without-joint", "The voters change in one step, without a joint configuration.";
    CHANGE_UNCOMMITTED, "change-uncommitted", "A membership change starts before the previous one is committed.";
    JOINT_BY_ONE_HALF, "joint-by-one-half", "During a joint configuration, a majority of only the new voters counts as a quorum.";
    LEAVE_BEFORE_COMMIT, "leave-before-commit", "A member that is being removed no longer starts elections, even if no other \
         member knows about the removal.";
    // Raft: reads and snapshots.
    READ_WITHOUT_TERM_CHECK, "read-without-term-check", "A new leader serves reads before it has committed an entry of its own \
         term.";
    READ_WITHOUT_ROUND, "read-without-round", "A leader serves reads without confirming its leadership with a quorum.";
    READ_CONFIRMED_BY_MINORITY, "read-confirmed-by-minority", "A leader confirms its leadership with one follower, although the two are not a \
         quorum.";
    LEASE_TOO_LONG, "lease-too-long", "A read lease outlasts the followers' election timeout, and ignores clock drift.";
    READ_BEFORE_APPLIED, "read-before-applied", "A read is served before its index is applied.";
    SNAPSHOT_OVER_NEWER, "snapshot-over-newer", "A snapshot is installed over a log that is ahead of it.";
    LOG_DROPPED_DURING_SNAPSHOT, "log-dropped-during-snapshot", "A leader drops the entries after a snapshot while it sends that snapshot.";
    // Cross-shard transactions.
    BACKUP_LOG_DROPPED, "backup-log-dropped", "The log drops entries that the continuous backup does not have yet.";
    VOTE_BEFORE_MEMBERSHIP, "vote-before-membership", "A learner gets a vote before it knows that it is a member, so it may delete its data.";
    FORMER_MEMBER_PROMOTED, "former-member-promoted", "A former member gets a vote again without being a learner first, although it may have deleted its data.";
    ENTRIES_WITHOUT_DATA, "entries-without-data", "A node that has deleted its copy of a group applies entries again without a snapshot.";
    // Merged data.
    FORMER_MEMBER_IGNORED, "former-member-ignored", "A removed member that did not get the entry about its removal never learns of it.";
    // Repair.
    LEADER_REMOVES_ITSELF, "leader-removes-itself", "A leader leaves a moving shard without a handover, so its clients get unknown outcomes.";
    // Damaged disks.
    SHORTENED_LOG_VOTES, "shortened-log-votes", "A member whose disk has lost the end of its log votes as if it had never had it.";
    TORN_BATCH_AWAITED, "torn-batch-awaited", "After a power failure has torn a batch, an election waits for members that stay away.";
    DAMAGED_NEVER_LEADS, "damaged-never-leads", "Damaged members never pass their longer log on to the member that could repair them.";
}
