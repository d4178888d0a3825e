//! The known bugs of this crate, which tests [inject](mod@quorate_types::bug) to prove that they
//! find them.

quorate_types::bugs! {
    BACKUP_WITHOUT_CAUSES, "backup-without-causes", "A restore stops each shard at the moment, whatever the other shards contain.";
    BACKUP_BEFORE_STORED, "backup-before-stored", "A continuous backup counts changes that the bucket has refused.";
    BACKUP_NAME_REUSED, "backup-name-reused", "After a timeout, a continuous backup stores other changes under the same name.";
    BACKUP_EXPIRED_EARLY, "backup-expired-early", "A continuous backup deletes an old snapshot that a kept moment needs.";
    HALF_A_JOB_RESTORED, "half-a-job-restored", "A restore shows a moment at which an undo has written a part of its keys.";
    REPLACED_SHARDS_IGNORED, "replaced-shards-ignored", "A restore finds no data until the new shards of a converted keyspace have a snapshot.";
    BACKUP_TIME_OF_UPLOAD, "backup-time-of-upload", "A continuous backup gives changes the time of their upload.";
    FOLLOWER_WAITS_FOR_FINISH, "follower-waits-for-finish", "A follower sends the part of a decided transaction in another shard only when that shard has finished it.";
}
