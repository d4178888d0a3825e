//! All integration tests of this crate. One program is built faster than one for each file.

mod backups;
mod bolt_files;
mod redis_data;
mod sorted_shard;
