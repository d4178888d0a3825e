//! The known bugs of this crate, which tests [inject](mod@quorate_types::bug) to prove that they
//! find them.

quorate_types::bugs! {
    // Jobs.
    SWITCH_WITHOUT_FENCE, "switch-without-fence", "A conversion switches as soon as the catalog has its fence.";
    SWITCH_WITHOUT_MEMBERS, "switch-without-members", "A conversion does not wait for members that serve the old keyspace alone.";
    LAST_CHANGES_SKIPPED, "last-changes-skipped", "A conversion does not read what has changed just before the fence.";
    LAST_READ_FROM_ONE, "last-read-from-one", "A conversion reads its last changes from one replica of a keyspace without a leader.";
    ATTEMPT_NEVER_TAKEN_OVER, "attempt-never-taken-over", "A new controller leaves the jobs of the last one as they are.";
    UNDO_WRITES_EACH_PAGE, "undo-writes-each-page", "An undo of etcd keys writes a small difference in several revisions.";
    UNDO_REVIVES_LOCKS, "undo-revives-locks", "An undo writes the keys that had a lease.";
    UNDO_IGNORES_SELECTION, "undo-ignores-selection", "An undo of some keys deletes all others.";
    // Room.
    PAUSED_MEMBER_AWAITED, "paused-member-awaited", "A full member that pauses counts as up, so its shards are never repaired.";
    BUFFERS_COUNT_AS_DATA, "buffers-count-as-data", "A node reports its memory as full because of buffers, although its data fits.";
    // Damaged disks.
    NEEDED_MEMBER_RETIRED, "needed-member-retired", "The id of a replaced disk is retired, although a Raft group has no majority without it.";
    RETURNED_DISK_IGNORED, "returned-disk-ignored", "A replaced member whose disk has returned stays replaced, and shards wait for its successor.";
    LOST_WRITES_DELETED, "lost-writes-deleted", "A node deletes the files that it has set aside, although it lacks writes that were in them.";
    LONE_WRITES_QUARANTINED, "lone-writes-quarantined", "A replaced disk that has returned sets its data aside before other replicas have its writes.";
}
