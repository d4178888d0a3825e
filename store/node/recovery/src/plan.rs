//! The settings for opening a node.

use crate::load_limit::LoadLimit;
use crate::load_progress::LoadProgress;
use quorate_consensus::raft::Config;
use quorate_kv::KvOptions;
use quorate_kv::watch::HubOptions;
use quorate_leaderless as leaderless;
use quorate_node::CrashRecovery;
use quorate_storage::BootstrapRecord;
use quorate_types::{ClusterId, NodeId};
use std::sync::Arc;

/// Loads one shard.
pub type LoadTask<'a> = Box<dyn FnOnce() + Send + 'a>;

/// Runs the tasks one after the other, on the calling thread.
pub fn load_in_turn(tasks: Vec<LoadTask<'_>>) {
    for task in tasks {
        task();
    }
}

/// The settings that are needed to open a node.
#[derive(Clone, Debug)]
pub struct Plan {
    /// A data directory of another cluster is rejected.
    pub cluster: ClusterId,
    /// A data directory of another node is rejected.
    pub me: NodeId,
    /// The name of the node. It is part of the data directory's identity.
    pub name: String,
    /// The initial voters of the default keyspace. Its log contains those of the other keyspaces.
    pub members: Vec<NodeId>,
    /// The initial record of a new data directory.
    pub bootstrap: BootstrapRecord,
    /// The lowest incarnation number for a replica without a leader. It must grow with each start,
    /// like the Unix time in seconds.
    pub min_incarnation: u32,
    /// A random number that identifies this [run](quorate_storage::Run).
    pub run_token: u64,
    /// The settings of the Raft cores.
    pub raft: Config,
    /// The settings of replicas without a leader, except for what their keyspaces declare.
    pub leaderless: leaderless::Config,
    /// The settings of the watch hubs.
    pub hub: HubOptions,
    /// The settings of the state machines, which must be equal on all nodes.
    pub machine: KvOptions,
    /// The maximum size of a segment of the log.
    pub segment_bytes: u64,
    /// Whether this node votes as if it had lost nothing, although a crash or its disk may have
    /// lost entries that it had acknowledged. An operator sets this if the members that may still
    /// have these entries will never return.
    pub allows_data_loss: bool,
    /// How the node handles log entries at which it may die.
    pub crash_recovery: CrashRecovery,
    /// `None`: a start loads all Redis data, however large it is.
    pub load_limit: Option<LoadLimit>,
    /// Shows other threads how far the start is.
    pub load_progress: Arc<LoadProgress>,
    /// Runs all tasks, in any order and on any threads. The opened node does not depend on that.
    pub run_load_tasks: fn(Vec<LoadTask<'_>>),
}
