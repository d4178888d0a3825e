//! Rare situations that only the simulator can detect.

quorate_types::coverage_points! {
    ELECTED_IN_PARTITION, "sim: a leader was elected during a partition";
    SNAPSHOT_IN_PARTITION, "sim: a snapshot was installed during a partition";
    LOG_FAILED, "sim: a log stopped";
    MACHINE_FAILED, "sim: a state machine stopped";
    REPLICA_FAILED, "sim: the tables of a leaderless replica failed";
    TORN_WRITE, "sim: the power failed during a write";
    LAST_RESORT_SPARED, "sim: a crashing node first wrote data that may exist nowhere else";
    TORN_HOUSEKEEPING, "sim: the power failed during log maintenance";
    CRASH_WHILE_STARTING, "sim: the power failed while a node started";
    START_REFUSED, "sim: a node refused to start from a damaged disk";
    LOST_DISK_REFUSED, "sim: a node that had lost its disk was recognized by another one";
    HARM_SURVIVED, "sim: a node started from a damaged disk because nothing was missing";
    ALL_DOWN, "sim: all nodes were down at once";
    WATCH_CLOSED, "sim: a watch stream was closed by a crash";
    BARE_QUORUM, "sim: only a minimal quorum was healed";
    WRITE_ASTRAY, "sim: a misdirected write was followed by others";
    OLD_COPY, "sim: leaderless replicas started from an old copy of their disk";
    LOW_DISK_REPORTED, "sim: a node learned that the disk of another one is low";
    SUSPECTED, "sim: the shards of a node learned that a member is suspected";
    RELAYED, "sim: a node relayed a message between two others";
    LOST_MEMBER_REMOVED, "sim: a member that had lost its disk during a membership change was removed";
    MEMBER_LEFT, "sim: a removed node learned of its removal and stopped";
    CLUSTER_UPGRADED, "sim: the last member was upgraded, and the cluster version grew";
    CATALOG_CONFIRMED, "sim: a member confirmed the catalog";
    KEYSPACE_CREATED, "sim: a keyspace was created while the cluster ran";
    KEYSPACE_ALTERED, "sim: a node passed a new declaration to its shards";
    KEYSPACE_UNDELETED, "sim: a deleted keyspace was restored";
    KEYSPACE_PURGED, "sim: a node closed the shards of a purged keyspace";
    WRITE_DURING_DELETE, "sim: a write was not acknowledged because its keyspace was deleted meanwhile";
    REQUEST_CONTINUED, "fence: a request continued in the keyspace that had replaced its own";
    LEAVING_PUT_OFF, "sim: a node learned of its removal while a leader still contacted it";
    SEVERAL_DAMAGED, "healing: a disk was damaged while another node was not repaired yet";
    ALL_DAMAGED, "healing: all members were damaged at once";
    CATALOG_FETCHED, "healing: a node fetched its default keyspace, and started again";
    REJOINED, "healing: a node got a new member id";
    OLDER_DISK_REFUSED, "healing: a peer refused a disk that was rolled back";
    CLONE_REFUSED, "healing: a peer refused a clone";
    MOMENT_RESTORED, "backup: a moment was restored and compared with the logs";
    MAJORITY_RECOVERED, "recover: the job ended after a shard had lost its majority";
    DEFAULT_RECOVERED, "recover: the job ended after the default keyspace had lost its majority";
    MARKED_DEAD, "repair: a controller marked a silent member as dead";
}
