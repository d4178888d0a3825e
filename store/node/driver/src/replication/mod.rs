//! Runs the cores of the shards, and connects them with the log and the peers.

pub(crate) mod executor;
pub(crate) mod executor_thread;
pub(crate) mod executors;
pub(crate) mod host;
pub(crate) mod keepalive;
pub(crate) mod log_thread;
pub(crate) mod maintenance_job;
pub(crate) mod peers;
pub(crate) mod protocol_log;
pub(crate) mod shared_executor;
