//! The known bugs of this crate, which tests [inject](mod@quorate_types::bug) to prove that they
//! find them.

quorate_types::bugs! {
    // Catalog.
    OLD_CATALOG_FOLLOWED, "old-catalog-followed", "A new member serves the keyspaces of old catalogs while it replays the log.";
    LATE_CATALOG_CHANGE, "late-catalog-change", "A change of the catalog is applied although another one came first.";
    DATA_PURGED_EARLY, "data-purged-early", "A node deletes the tables of a keyspace that can still be undeleted.";
    KEYSPACE_ID_REUSED, "keyspace-id-reused", "A new keyspace gets the id of one that was purged.";
    // Repair.
    MARKED_IN_OUTAGE, "marked-in-outage", "A member is marked as dead although a third of the members are silent.";
    MARKED_AFTER_OUTAGE, "marked-after-outage", "The last member that returns from a large outage is marked as dead at once.";
    MARKED_WITHOUT_ROOM, "marked-without-room", "A member is marked as dead although the others have no room for its replicas.";
    SHARDS_SHRINK, "shards-shrink", "A dead member loses replicas that no other member can take.";
    MARK_NEVER_ENDS, "mark-never-ends", "A member stays marked as dead although it responds again.";
    HANDOVER_TO_LEARNER, "handover-to-learner", "A leader tries to hand over to a replica without a vote, and delays the handovers of other shards.";
    REMOVED_NODES_STAY, "removed-nodes-stay", "Removed nodes never stop, because they are a majority of a shard that was purged.";
    REMOVAL_NOTICE_EARLY, "removal-notice-early", "A node lets a removed member stop before it knows which shards need that member.";
    // Forced recovery.
    LOST_NODE_ACCEPTED, "lost-node-accepted", "A node that was declared lost is treated like any removed one.";
    // Splits.
    CHILD_WITH_INITIAL_VOTERS, "child-with-initial-voters", "A shard that a split creates also starts as an empty group.";
}
