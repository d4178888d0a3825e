//! The known bugs of this crate, which tests [inject](mod@quorate_types::bug) to prove that they
//! find them.

quorate_types::bugs! {
    // Node.
    APPLY_TWICE_AFTER_RESTART, "apply-twice-after-restart", "After a restart, entries are applied again that are already in the \
         tables.";
    // Machine, leases and watches.
    NUMBERED_WRITE_REPEATED, "numbered-write-repeated", "A numbered write is applied again when it is repeated.";
    LATE_WRITE_REPEATED, "late-write-repeated", "A late copy of a numbered write is applied after its client has received the response.";
    REPEATED_WRITE_NEW_REVISION, "repeated-write-new-revision", "The response to a repeated numbered write has the current revision instead of the \
         original one.";
    NESTED_TXN_UNCHECKED, "nested-txn-unchecked", "The permissions for the operations of a nested transaction are not checked.";
    OLD_PERMISSIONS_ACCEPTED, "old-permissions-accepted", "A write is applied with permissions that have changed since it was \
         checked.";
    COMPACT_ONE_TOO_MANY, "compact-one-too-many", "Compaction removes what the oldest readable revision still needs.";
    LEASE_EXPIRY_UNFENCED, "lease-expiry-unfenced", "A lease expires although it was renewed after the expiry was proposed.";
    WATCH_PROGRESS_EARLY, "watch-progress-early", "A watch stream reports progress before all events were sent.";
    WATCH_SKIPS_AT_CATCH_UP, "watch-skips-at-catch-up", "A watcher that has caught up misses the next event.";
}
