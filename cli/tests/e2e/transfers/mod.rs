//! Data enters and leaves a cluster: backups, undos, imports and other jobs.

pub(crate) mod backups;
pub(crate) mod buckets;
pub(crate) mod differences;
pub(crate) mod followers;
pub(crate) mod imports;
pub(crate) mod jobs;
pub(crate) mod large_restores;
pub(crate) mod loads;
pub(crate) mod moments;
pub(crate) mod owners;
pub(crate) mod redis_files;
pub(crate) mod releases;
pub(crate) mod selections;
