//! The known bugs of this crate, which tests [inject](mod@quorate_types::bug) to prove that they
//! find them.

quorate_types::bugs! {
    SEQUENCE_REUSED, "sequence-reused", "After a crash that may have lost updates, a replica numbers new ones as if nothing was lost.";
    INCARNATION_UNCONFIRMED, "incarnation-unconfirmed", "After a clean shutdown, a replica continues to number its updates without \
         asking the others, although its disk may be an old copy.";
    OUTDATED_STATE_KEPT, "outdated-state-kept", "A replica that has lost stable updates gets only what it lacks, and keeps data that others \
         have deleted.";
    INCARNATION_UNSYNCED, "incarnation-unsynced", "A new incarnation sends messages before it is on disk.";
    INCARNATION_UNLOGGED, "incarnation-unlogged", "A replica forgets in a restart that another one has a new incarnation.";
    EARLIER_INCARNATION_ACCEPTED, "earlier-incarnation-accepted", "Messages of an earlier incarnation are still accepted.";
    DELIVERED_BEFORE_CAUSES, "delivered-before-causes", "An update is delivered as soon as it arrives.";
    ONLY_OWN_ORDER_KEPT, "only-own-order-kept", "An update waits for earlier ones of its own writer only.";
    COPY_CLAIMED_BEFORE_SYNC, "copy-claimed-before-sync", "A replica acknowledges updates that are not yet on its disk.";
    OWN_COPY_COUNTED_TWICE, "own-copy-counted-twice", "A writer's own copy counts as two.";
    LAGGING_REPLICA_AWAITED, "lagging-replica-awaited", "A write waits for a replica that is reachable but takes no updates.";
    ROWS_CLAIMED_BEFORE_STORED, "rows-claimed-before-stored", "Updates that came as rows count as present before the rows are on disk.";
    LATE_ROWS_MERGED, "late-rows-merged", "Rows are merged that were requested before tombstones were forgotten.";
    STABLE_WITHOUT_ONE, "stable-without-one", "An update is called stable although one replica may lack it.";
    STABLE_BEFORE_DELIVERED, "stable-before-delivered", "An update is called stable before everything that the others had is here.";
    STABLE_IN_MEMORY, "stable-in-memory", "An update is called stable that one replica has only in memory.";
    STABLE_BEFORE_INCARNATION_KNOWN, "stable-before-incarnation-known", "An update is called stable although a replica may still accept messages of an earlier incarnation.";
    READ_WITHOUT_FETCHING, "read-without-fetching", "A read returns once other replicas have responded, without fetching their updates.";
    STABLE_IN_EARLIER_EPOCH, "stable-in-earlier-epoch", "An update is called stable by what replicas reported under an earlier set of replicas.";
    OLD_SET_IGNORED, "old-set-ignored", "While data moves, copies on the new replicas alone are enough.";
    LATER_EPOCH_COUNTED, "later-epoch-counted", "A replica counts what others say under a set of replicas that it does not know yet.";
    EPOCH_UNLOGGED, "epoch-unlogged", "A replica forgets in a restart that the set of replicas has changed.";
    LEFT_REPLICA_ACCEPTED, "left-replica-accepted", "Updates of a node that no longer keeps the data are still accepted.";
    NEW_REPLICA_TAKES_UPDATES, "new-replica-takes-updates", "A new replica delivers updates before it has the data that they change.";
    ARRIVED_FROM_ONE, "arrived-from-one", "A new replica takes its place once it has what one old replica had.";
    REQUEST_NUMBERS_RESTARTED, "request-numbers-restarted", "A replica numbers its requests from 1 after each restart.";
    DAMAGED_REPLICA_SERVES, "damaged-replica-serves", "A replica whose disk has lost updates serves clients without them.";
}
