//! The file of the driver that shares an executor among threads, and an executor without shards.

pub mod executor;
#[path = "../../../src/replication/shared_executor.rs"]
pub mod shared_executor;
