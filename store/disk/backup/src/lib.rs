//! Backups: files in etcd's database format, written from a view and read into a new store.
//!
//! **Problem.** A backup may be the last copy of the data, and perhaps other tools must read it.
//! Saving it must not affect the store. **Idea.** A view is immutable and costs nothing. So an
//! [`Export`] can read one on any thread, and writes etcd's format: all readable revisions in
//! order, and the leases. [`Backup`] reads such a file from any tool, and fills empty tables with
//! it, optionally up to an older revision. **Invariant.** After export and import, every readable
//! revision has the same content. Memory use does not grow with the store. **Source.** etcd 3.5's
//! buckets, described in `layout`; `crate::bolt` is the underlying file format.
//!
//! Members are not part of a backup, because a restored cluster has new ones. For a keyspace with
//! Redis data, the backup is a Redis dump file ([`DumpWriter`]).

#![forbid(unsafe_code)]

mod auth;
mod backup;
pub mod bolt;
mod differences;
mod dump_reader;
mod export;
mod file;
mod hash_seed;
mod layout;
mod mirror;
mod redis;
mod restore;
mod sort;
mod sorted_shard;
mod status;
mod temporary_file;
mod temporary_tables;
mod value_file;

pub use auth::{keyspace_permission, permission, role_message};
pub use backup::{Backup, BackupError, Origin};
pub use differences::{Difference, Differences};
pub use dump_reader::{DumpReader, InvalidData};
pub use export::{Export, ExportError};
pub use file::SUM_LEN_BYTES;
pub use hash_seed::random_hash_seed;
pub use mirror::Mirror;
pub use redis::DumpWriter;
pub use restore::{FillError, Filled, LEASE_OF_UNKNOWN_TTL_S};
pub use sort::Scratch;
pub use sorted_shard::{SHARD_SORT_MEMORY_BYTES, SortedShard};
pub use status::BackupStatus;
pub use temporary_file::check_temporary_space;
pub use temporary_tables::TemporaryTables;
pub use value_file::{ValueFile, ValueFileError};
