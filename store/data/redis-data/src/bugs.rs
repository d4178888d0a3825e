//! The known bugs of this crate, which tests [inject](mod@quorate_types::bug) to prove that they
//! find them.

quorate_types::bugs! {
    GUESS_COUNTS, "guess-counts", "A script across shards ends with a guessed reply for a large key.";
    // Cross-shard transactions.
    READ_KEYS_UNLOCKED, "read-keys-unlocked", "A cross-shard transaction does not lock the keys that it only reads or watches.";
    FLUSH_UNLOCKED, "flush-unlocked", "A shard that has prepared a flush does not lock its keys.";
    LOCKS_NOT_LOADED, "locks-not-loaded", "A replica forgets its prepared transactions and decisions when it loads its rows or a snapshot.";
    DECISIONS_NOT_LOADED, "decisions-not-loaded", "A replica forgets its decisions when it loads its rows or a snapshot.";
    WATCHED_KEYS_UNLOCKED, "watched-keys-unlocked", "A shard checks the watched keys of a transaction, but does not lock them.";
    LOCKED_KEY_EXPIRES, "locked-key-expires", "Readers see a key expire although an undecided transaction has read it.";
    BACKUP_IGNORES_PREPARED, "backup-ignores-prepared", "A backup lacks the effects that a shard had prepared for a committed transaction.";
    // Client-side caching.
    MISSED_CHANGES_IGNORED, "missed-changes-ignored", "A node that has missed changes of a shard does not invalidate the caches of its clients.";
    SILENT_SHARD_TRUSTED, "silent-shard-trusted", "Clients keep their cached values although their node hears from no leader of a shard.";
    // Splits.
    CHILD_WITHOUT_COUNTERS, "child-without-counters", "A new shard counts versions and incarnations from the start.";
    RANGE_NOT_LOADED, "range-not-loaded", "A shard loads the keys of the other half from shared pages.";
    // Exports.
    EXPORT_NOTES_DRY_RUN, "export-notes-dry-run", "An export deletes the keys of other shards that a script has tried out.";
    EXPORT_SKIPS_DELETES, "export-skips-deletes", "A key that is deleted during a conversion stays in the destination.";
    EXPORT_IGNORES_FLUSH, "export-ignores-flush", "An export continues after its database was flushed.";
    LOADED_VALUE_MERGED, "loaded-value-merged", "A collection that is sent again is added to the one that the destination has.";
    // Merges.
    UNDO_HOLDS_NOTHING, "undo-holds-nothing", "Clients can write the keys that an undo has already compared.";
    UNDO_LOCKS_NOTHING, "undo-locks-nothing", "Clients can read the keys of a small undo between its writes.";
    UNDO_IGNORES_PREPARED, "undo-ignores-prepared", "An undo compares keys that a prepared transaction is about to write.";
    UNDO_WRITE_REPEATED, "undo-write-repeated", "A shard executes a repeated write of an undo again.";
    REPLICA_MISSES_CHANGE, "replica-misses-change", "A follower sends no command for the members that were removed from a set.";
}
