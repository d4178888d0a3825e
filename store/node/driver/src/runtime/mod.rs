//! The state that the threads of a node share, and the queues between them.
//!
//! | parts | task |
//! |---|---|
//! | `actors`, `inbox`, `job_queue`, `pool`, `run_state`, `sync` | decide which thread runs an actor, and wake it |
//! | `apply_thread`, `busy_leader`, `offloading` | run state machines, scripts and offloaded shards |
//! | `waiters`, `tickets`, `turns` | let requests wait for their results, and for their turn |
//! | `handle`, `registry`, `shard_handle`, `by_shard`, `shared`, `shard_status` | what all threads see of the node and its shards |
//! | `peer_directory`, `membership`, `bootstrapping` | what all threads know of the members |
//! | `pubsub`, `deliveries`, `notifications_file` | publish/subscribe |
//! | `table_sync` | lets the log wait for tables that hang |
//! | `threads` | starts threads, and fails the node if one panics |
//!
//! **Threads.** The pool has an `apply` thread for each busy state machine or offloaded shard, and
//! one for `timers`. The thread `pubsub` delivers published messages.
//!
//! **Locks.** A thread takes them in this order:
//! 1. The lock of an actor: an executor, the log, or `SharedMachine::applier`. It is held for a
//!    whole step. Only the actor's own thread waits for it, and the thread that closes a shard.
//!    Others try it, and wake the actor if that fails.
//! 2. `MembersChanged::executors`, or the status of a shard while it is published.
//! 3. `PeerDirectory::state`, and then the monitor of the peers.
//!
//! `SharedMachine::timer` comes before `Pool::timers`. The locks of `JobQueue`, `Waiters` and
//! `Pool::state` come last, in this order.
//!
//! The test `wake_ups` checks the first row of the table with a model checker.

pub(crate) mod actors;
pub(crate) mod apply_thread;
pub(crate) mod bootstrapping;
pub(crate) mod busy_leader;
pub(crate) mod by_shard;
pub(crate) mod deliveries;
pub(crate) mod handle;
pub(crate) mod inbox;
pub(crate) mod job_queue;
pub(crate) mod membership;
pub(crate) mod notifications_file;
pub(crate) mod offloading;
pub(crate) mod peer_directory;
pub(crate) mod pool;
pub(crate) mod pubsub;
pub(crate) mod registry;
pub(crate) mod run_state;
pub(crate) mod shard_handle;
pub(crate) mod shard_status;
pub(crate) mod shared;
pub(crate) mod sync;
pub(crate) mod table_sync;
#[cfg(test)]
mod tests;
pub(crate) mod threads;
pub(crate) mod tickets;
pub(crate) mod turns;
pub(crate) mod waiters;
