//! The state that the threads of a node share, and the queues between them.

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
pub(crate) mod script_memory;
pub(crate) mod shard_handle;
pub(crate) mod shard_status;
pub(crate) mod shared;
pub(crate) mod sync;
#[cfg(test)]
mod tests;
pub(crate) mod threads;
pub(crate) mod tickets;
pub(crate) mod turns;
pub(crate) mod waiters;
