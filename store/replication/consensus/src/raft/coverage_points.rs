//! Rare situations that a long test run must reach.
//!
//! In a simulation, reaching a coverage point costs a map lookup. So none is on the path of every
//! message.

quorate_types::coverage_points! {
    // Elections.
    PRE_VOTE_REFUSED_FOR_LEADER, "raft: a pre-vote was refused because a leader is alive";
    PRE_VOTE_REFUSED_FOR_SHORTER_LOG, "raft: a pre-vote was refused for a shorter log";
    PRE_VOTE_FROM_EARLIER_TERM, "raft: a voter of an earlier term granted a pre-vote";
    VOTE_IGNORED_FOR_LEADER, "raft: a request for a vote was ignored because a leader is alive";
    VOTE_REFUSED_FOR_SHORTER_LOG, "raft: a vote was refused for a shorter log";
    VOTE_REFUSED_AS_GIVEN, "raft: a vote was refused because another candidate got it";
    ELECTION_TIMED_OUT, "raft: a candidate's election was split or timed out";
    VOTED_WITH_GAP, "raft: a member voted although its log may lack acknowledged entries";
    ELECTED_BY_ALL, "raft: a candidate needed the votes of all because too few logs were known to be complete";
    ELECTED_BEFORE_OWN_VOTE, "raft: a candidate won before its own vote was on disk";
    HIGHER_TERM_SEEN_BY_LEADER, "raft: a leader saw a higher term";
    STALL_DISCOUNTED, "raft: a stall was taken out of the timeouts";
    QUORUM_LOST, "raft: a leader stepped down because no quorum responded";
    // Disks.
    SLOW_DISK_KEPT_FROM_ELECTION, "raft: a member did not campaign because of its slow or failed disk";
    FAILED_DISK_STEPPED_DOWN, "raft: a leader stepped down for its failed disk";
    LOG_RESET_AT_START, "raft: a log was reset at start because a snapshot is ahead of it";
    MACHINE_AHEAD_OF_LOG, "raft: a machine was ahead of its log after a crash";
    // The log.
    CONFLICTING_TAIL_TRUNCATED, "raft: a conflicting tail was truncated";
    APPEND_REJECTED, "raft: an append did not connect to the follower's log";
    APPEND_BEHIND_COMMIT, "raft: an append started before the commit index";
    ACKNOWLEDGEMENT_OWED, "raft: an acknowledgement waited for an earlier write";
    HINT_SKIPPED_TERM, "raft: a follower's hint skipped a whole term";
    LOST_LOG_NOTICED, "raft: a follower had lost what it had acknowledged";
    SILENT_FOLLOWER_QUERIED, "raft: a silent follower was asked for its log position";
    OLD_TERM_HELD_BACK, "raft: an entry of an earlier term was on a quorum but not yet committed";
    OLD_TERM_COMMITTED, "raft: an entry of an earlier term was committed by an entry of this term";
    INFLIGHT_WINDOW_FULL, "raft: the window of unacknowledged appends of a follower was full";
    UNAPPLIED_WINDOW_FULL, "raft: committed entries waited for a slow state machine";
    APPLY_BOUND_MET, "raft: committed entries were applied in several batches";
    COMPACTION_KEPT_TAIL, "raft: compaction kept a tail for followers that are behind";
    COMPACTION_WAITED, "raft: compaction waited for entries to be committed or durable";
    LOG_READ_FROM_DISK, "raft: a follower got entries from the leader's disk";
    LOG_NOT_RETAINED, "raft: a follower got a snapshot because the disk no longer had its entries";
    ACKNOWLEDGEMENT_WITHHELD, "raft: a follower that catches up acknowledged later because its machine was behind";
    // Proposals.
    PROPOSALS_OVERLOADED, "raft: proposals were refused as overloaded";
    PROPOSALS_DURING_TRANSFER, "raft: proposals were refused during a transfer";
    FORWARD_REJECTED, "raft: a forwarded proposal was rejected";
    FORWARD_REPEATED, "raft: a forwarded proposal arrived twice and was appended once";
    FORWARD_UNKNOWN, "raft: a member that may have been the leader in this term left a forwarded proposal unanswered";
    // Reads.
    READ_BEFORE_FIRST_COMMIT, "raft: a read waited for its leader's first commit";
    READ_CONFIRMED_LATER, "raft: a read was confirmed by a later round than its own";
    READ_VOUCHED, "raft: the request of a follower replaced a round of heartbeats";
    READ_REQUESTED_AGAIN, "raft: a follower asked again for a read index";
    READ_SENT_TO_NEXT_LEADER, "raft: a read that one leader left unanswered was sent to the next";
    READ_TAKEN_BACK, "raft: a leader that stepped down had reads in progress";
    READ_REJECTED_WITHOUT_LEADER, "raft: reads were rejected because there is no leader";
    READ_OVERLOADED, "raft: a read was refused as overloaded";
    LEASE_SERVED, "raft: a leadership served its first read by its lease";
    LEASE_ENDED, "raft: a lease had ended when a read came";
    LEASE_VOID, "raft: a lease was not trusted because of a transfer";
    // Members.
    GROUP_BEGUN, "raft: a member got the initial members of its group";
    LEARNERS_CHANGED, "raft: learners were added or removed";
    CHANGE_BEGUN, "raft: a change of voters started with a joint configuration";
    CHANGE_ENDED, "raft: a committed joint configuration was ended";
    CHANGE_WITHOUT_QUORUM_HELD_BACK, "raft: a change waited because too few of the new voters responded";
    LEADER_LEFT, "raft: a leader stepped down because it no longer has a vote";
    DATA_DELETED, "raft: a former member deleted its data";
    // Snapshots.
    SNAPSHOT_STARTED, "raft: a follower needed a snapshot";
    SNAPSHOT_CHUNK_REPEATED, "raft: a chunk of a snapshot was sent again";
    SNAPSHOT_CHUNK_MISSED, "raft: a chunk of a snapshot arrived out of order";
    SNAPSHOT_OUTRUN, "raft: a snapshot was restarted because the log after it was compacted";
    SNAPSHOT_LOST, "raft: a snapshot was begun anew because the machine lost it";
    SNAPSHOT_INSTALLED, "raft: a snapshot was installed";
    SNAPSHOT_REFUSED, "raft: a snapshot was refused because the log is ahead";
    SNAPSHOT_KEPT_LOG, "raft: a snapshot was installed and the log after it was kept";
    SNAPSHOT_FOR_LOG_ONLY, "raft: a snapshot repaired the log of a machine that was ahead";
    READ_HEDGED, "raft: reads waited so long that all members got another round";
    APPEND_DEFERRED, "raft: a member that the quorum did not need got its entries in batches";
    // Transfers.
    TRANSFER_FINISHED, "raft: a leadership transfer succeeded";
    TRANSFER_GIVEN_UP, "raft: a leadership transfer was aborted";
    RESIGNED, "raft: a leader resigned because its entries were late";
    RESIGNED_WITHOUT_SUCCESSOR, "raft: a leader that had resigned stepped down without a successor";
    // Damaged disks.
    ENTRY_REPAIRED, "healing: a member replaced a damaged entry by a copy";
    REPAIRED_BY_SNAPSHOT, "healing: a leader began a snapshot for a damaged member";
    DAMAGED_LEADER_HANDED_OVER, "healing: a damaged member passed its log and its leadership on";
}
