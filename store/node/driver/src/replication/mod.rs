//! Runs the cores of the shards, and connects them with the log and the peers.
//!
//! | parts | task |
//! |---|---|
//! | `executor` | passes events to the core of one worker, and carries out its effects |
//! | `shared_executor`, `executor_thread`, `executors` | start the executors, and let any thread run them |
//! | `log_thread` | writes and syncs the log for all shards |
//! | `peers`, `keepalive` | choose the connection for a message; send keepalives for a stalled executor |
//! | `host` | opens, changes and closes shards as the catalog changes |
//! | `maintenance_job` | the queue to the maintenance thread |
//! | `protocol_log` | logs elections, catch-ups and repairs at the debug level |
//!
//! **Threads.** Each worker has an `executor` thread with an event loop for its sockets. A node has
//! one thread each for `log` and `catalog`, and one for `keepalive` if it has a port for peers.
//!
//! **Locks.** A thread takes them in this order:
//! 1. `SharedExecutor::running`, `SharedLog::writer`, or the `Monitors` of the keepalive thread. No
//!    thread holds two of them.
//! 2. The locks of [`crate::runtime`] below its actors, or the queue of a connection in
//!    [`crate::transport`].
//!
//! The locks in `PeerSenders` and `StallMonitor` are held only to copy or replace an `Arc`.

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
