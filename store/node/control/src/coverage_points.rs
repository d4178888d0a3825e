//! Rare paths that the simulator must reach.

quorate_types::coverage_points! {
    JOB_TAKEN_OVER, "job: a controller found the attempt of another runner";
    JOB_BEGUN_AGAIN, "job: an attempt was undone";
    JOB_CANCELED, "job: an operator canceled one that had a hidden keyspace";
    KEYSPACE_CONVERTED, "job: a conversion proposed its switch";
    KEYSPACE_COPIED, "job: a copy proposed to serve";
    KEYSPACE_RESTORED, "job: keys were restored in place";
    KEYSPACE_SWITCHED, "job: loaded keys replaced a keyspace";
    RESTORE_LOCKED, "job: a restore locked the keys that it changes";
    RESTORE_IN_PARTS, "job: a restore was too large to appear at once";
    RESTORE_TAKEN_OVER, "job: a runner continued the restore of another one";
}
