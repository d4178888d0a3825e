//! The known bugs of this crate, which tests [inject](mod@quorate_types::bug) to prove that they
//! find them.

quorate_types::bugs! {
    // First start.
    LOST_DIRECTORY_VOTES, "lost-directory-votes", "A member that lost its data directory votes under its old identity.";
    // Catalog.
    CATALOG_UNSYNCED, "catalog-unsynced", "A node puts a catalog in force before it has it on disk.";
    MEMORY_UNRECORDED, "memory-unrecorded", "A node begins to acknowledge from memory without recording that a crash leaves a gap.";
    DECLARATION_IGNORED, "declaration-ignored", "A node confirms a version of the catalog without passing its declarations to the shards.";
    CATALOG_VERSION_UNRECORDED, "catalog-version-unrecorded", "A node that has lost its tables starts, and replays catalogs before the one that it has confirmed.";
    PURGED_TABLES_KEPT, "purged-tables-kept", "A node keeps the tables of a purged keyspace.";
    // Splits.
    CHILD_NOT_OPENED, "child-not-opened", "A node opens a new shard only if it has a replica of it.";
    // Copies and damaged disks.
    LOST_LOG_REPLACED, "lost-log-replaced", "A node that has lost its log creates an empty one, which a later start repairs under the old identity.";
    SECOND_PROCESS_ACCEPTED, "second-process-accepted", "Peers accept a copy of a member that is still connected.";
    OLDER_DISK_ACCEPTED, "older-disk-accepted", "Peers accept an old copy of a member's disk, although they know a later state of it.";
}
