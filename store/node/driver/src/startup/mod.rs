//! Starts and stops a node.
//!
//! | parts | task |
//! |---|---|
//! | `node_identity` | finds the member id: in the data directory, from the cluster, or in the options |
//! | `crash_loop`, `crash_file` | notice a crash, and record the log entry at which it happens |
//! | `open` | opens, restores or forks the data directory with `quorate-recovery` |
//! | `load_threads` | loads the shards in parallel |
//! | `start` | starts all threads, and stops them in order |
//!
//! **Threads.** This runs on the thread of its caller. The threads `load` open the data, and then
//! end. The threads `disk` and `memory` measure these until the node stops.
//!
//! **Locks.** `Running::host` comes before all other locks of the node. The thread `catalog` holds
//! it while it waits for the executors and the log, so these never take it. `CrashFile::shards`
//! comes before the `suspect` of a shard, and both come after the lock of the actor that applies an
//! entry.

pub(crate) mod crash_file;
pub(crate) mod crash_loop;
pub(crate) mod load_threads;
pub(crate) mod node_identity;
pub(crate) mod open;
pub(crate) mod start;
