//! The behavior of nodes, disks and network without faults.

use super::Keyspace;
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Settings {
    /// The heartbeat interval of a leader.
    pub heartbeat_ms: u64,
    /// Minimum election timeout.
    pub election_min_ms: u64,
    /// Maximum election timeout.
    pub election_max_ms: u64,
    /// Enables lease reads, which assume that clocks drift by at most this much. The clocks of the
    /// scenario must comply. If absent, every read contacts a quorum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_reads_ppm: Option<u32>,
    pub network: NetworkSettings,
    pub disk: DiskSettings,
    /// Maximum time in which a state machine applies a batch of entries.
    pub apply_max_us: u64,
    /// Whether this time counts as work, and not as waiting for a disk. Then nodes hold back and
    /// refuse writes of keys, and some clients leave before their response.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub overload: bool,
    pub bounds: Bounds,
    /// In order of node ids.
    pub clocks: Vec<ClockSettings>,
    /// The log index at which the run starts. If it is close to a multiple of the checkpoint
    /// interval, even a short run reaches a checkpoint.
    pub first_index: u64,
    pub snapshot_chunk_bytes: u64,
    /// Maximum number of unread bytes in a watch stream.
    pub watch_window_bytes: u64,
    /// Maximum number of write sessions in a state machine.
    pub sessions_max: u64,
    /// Values of registers are padded with spaces, some to nearly this size. Large values span
    /// several sectors of the log.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub value_bytes: u64,
    /// Whether a pause stops only the executors, as on a busy machine. Then the node sends
    /// keepalives, and notices the stall afterwards.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stalls: bool,
    /// Whether the nodes run the failure detector. The repair and sharded keyspaces without a
    /// leader use it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub failure_detector: bool,
    /// Whether the nodes route around broken links, and refuse requests while they are cut off, as
    /// in production.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub detours: bool,
    /// Whether messages wait for a shard that their node has not opened yet. Otherwise they are
    /// lost, as with a full queue in production.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub early_messages: bool,
    /// The allowance of connections that execute their own Redis requests, in steps. 0: all
    /// requests take the queue.
    pub inline_steps: u64,
    /// The number of workers of each node, in order of node ids. Replicas without a leader get as
    /// many again. If absent, all shards of a node share one worker.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub workers: Vec<u64>,
    /// Whether the cluster has a continuous backup, in a bucket that fails from time to time.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub backup: bool,
    /// Whether damage stays within the fault model of repairs, and new hosts rejoin in place of
    /// those without votes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub healing: bool,
    /// A member that is silent for this long is marked as dead. 0: never. It needs the failure
    /// detector.
    #[serde(skip_serializing_if = "is_zero")]
    pub repair_after_ms: u64,
    /// The nodes that have no room for the shards of a dead member.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub full_nodes: Vec<u64>,
    /// These nodes are lost together in the second half of phase one, and an operator runs
    /// `quorate member recover`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lost_nodes: Vec<u64>,
    /// In phase one, controllers see each byte of a shard as this many, so that shards split and
    /// move by themselves. 0: controllers do not observe their shards.
    #[serde(skip_serializing_if = "is_zero")]
    pub size_factor: u64,
    /// The capacity of each disk in phase one, in order of node ids. If absent, there is no limit.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub disk_kib: Vec<u64>,
    /// The memory limit of each node in phase one, in order of node ids. If absent, there is none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub memory_kib: Vec<u64>,
    /// A client fills this keyspace with large values, and deletes them later. It needs `disk_kib`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bulk_load: Option<Keyspace>,
}

/// The network. A message takes `base_us`, plus up to `jitter_us`, plus up to `tail_ms` if it is a
/// slow one.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NetworkSettings {
    pub base_us: u64,
    pub jitter_us: u64,
    /// Slow messages per thousand.
    pub tail_per_mille: u64,
    /// Maximum extra delay of a slow message.
    pub tail_ms: u64,
    /// Lost messages per thousand.
    pub loss_per_mille: u64,
    /// Duplicated messages per thousand.
    pub duplicate_per_mille: u64,
    /// The region of each node, in order of node ids. If absent, there is one region.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<u64>,
    /// Extra delay of a message from region a to region b, times |a - b|. The other direction takes
    /// half as much again, so delays are asymmetric.
    #[serde(default)]
    pub region_us: u64,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DiskSettings {
    /// Maximum duration of a sync.
    pub sync_max_us: u64,
    /// The size of a log segment.
    pub segment_kib: u64,
    /// The approximate interval at which the tables are persisted.
    pub persist_every_ms: u64,
    /// Maximum number of jobs that one sync of the log covers, until the healing.
    pub max_batch: u64,
}

/// Limits of the Raft core; [`quorate_consensus::raft::Config`] explains them. They are small, so
/// that runs reach them.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Bounds {
    pub append_bytes: u64,
    pub inflight_appends: u64,
    pub inflight_bytes: u64,
    pub uncommitted_bytes: u64,
    pub pending_reads: u64,
    pub apply_bytes: u64,
    pub apply_entries: u64,
    pub unapplied_bytes: u64,
    pub log_tail_bytes: u64,
    pub log_tail_entries: u64,
    /// How large the log may become for members that are behind. 0: they never get entries from the
    /// disk.
    #[serde(skip_serializing_if = "is_zero")]
    pub log_retention_kib: u64,
    pub snapshot_retry_ms: u64,
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClockSettings {
    /// The time that the clock shows at the start.
    pub offset_ms: u64,
    /// How much faster than real time the clock runs. Negative: slower.
    pub drift_ppm: i64,
}

pub(super) fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl DiskSettings {
    /// On a disk with a capacity, a byte stands for this many. So a run fills it within seconds.
    pub const SCALE: u64 = 128;
    /// The reserve of production, at that scale.
    pub const RESERVE_KIB: u64 = 2 << 10;
    /// The largest segment for which that reserve is enough.
    pub const SEGMENT_MAX_KIB: u64 = 64;
}

impl Bounds {
    /// No run writes a log of this size.
    pub const AMPLE_LOG_KIB: u64 = 1 << 20;
}
