//! What one node knows: facts without conclusions.
//!
//! Ids are hexadecimal strings. Nodes are named as in [`MemberStatus::name`]. "Recent" means the
//! last ten seconds. Fields that another release does not send get their defaults.

use crate::finding::Subject;
use quorate_node::declaration::{Keyspace, Level};
pub use quorate_node::{Latencies, RefusalCause};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The body of `GET /v1/status`.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NodeStatus {
    pub name: String,
    pub node_id: String,
    pub cluster_id: String,
    pub version: String,
    pub cluster_version: u32,
    /// In seconds, by the clocks of most members.
    pub unix_s: u64,
    pub uptime_ms: u64,
    /// Whether it has not caught up since its start, and so is not ready.
    pub is_starting: bool,
    /// Why it has stopped serving requests.
    pub failure: Option<String>,
    /// The initial members that it waits for, before it takes part in a new cluster.
    pub awaited_members: Vec<String>,
    /// How long it has known that it reaches no majority.
    pub cut_off_ms: Option<u64>,
    /// The time since it was last cut off, or waited for initial members. `None` if that never
    /// happened.
    pub rejoined_ms: Option<u64>,
    /// The members that were down or shut down at any time in the last 20 seconds.
    pub absent_members: Vec<String>,
    /// Its `--repair-after`. `None` if repairs are off.
    pub repair_after_ms: Option<u64>,
    /// Whether clients have to log in.
    pub access_control: bool,
    /// The users with two passwords, sorted by name.
    pub password_rotations: Vec<PasswordRotation>,
    /// Whether other machines can reach its client URLs.
    pub is_exposed: bool,
    /// The `host:port` that it advertises to Redis clients.
    pub redis_address: Option<String>,
    /// While `CLIENT PAUSE` is in effect.
    pub pause: Option<PauseStatus>,
    /// All members, including this node, sorted by name.
    pub members: Vec<MemberStatus>,
    /// Sorted by name.
    pub keyspaces: Vec<KeyspaceStatus>,
    /// What it still stores of deleted keyspaces.
    pub deleted_replicas: Vec<DeletedReplica>,
    /// The newest version of the catalog that it knows, and the jobs that run in it.
    pub catalog_version: u64,
    pub jobs: Vec<JobStatus>,
    pub disk: DiskStatus,
    pub scrub: ScrubStatus,
    pub memory: MemoryStatus,
    pub connections: ConnectionStatus,
    pub certificates: Vec<CertificateStatus>,
    pub sagas: Vec<SagaStatus>,
    /// When it last sent a backup, since its start.
    pub last_backup_unix_s: Option<u64>,
    /// `None` without a continuous backup.
    pub backup: Option<BackupStatus>,
    /// The findings that follow from this status alone.
    pub onsets: Vec<Onset>,
    /// What would make its next start fail.
    pub start_obstacles: Vec<String>,
    /// The settings that should be the same on all nodes, by their flags.
    pub settings: BTreeMap<String, String>,
    /// The share of the recent TCP segments of its machine that were sent again, in thousandths.
    pub retransmitted_permille: u64,
    /// Of the last day.
    pub events: Vec<Event>,
    /// The newest ones of its clients.
    pub slow_requests: Vec<SlowRequest>,
    /// Estimated from samples of the recent requests.
    pub busiest_clients: Vec<ClientLoad>,
    /// The users that have sent requests to this node in the last hour, sorted by name.
    pub users: Vec<UserStatus>,
}

/// What the clients of one user get from a node.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "UserRequests")]
pub struct UserStatus {
    /// `None` for the clients without a login. A wrong password counts for the user that it names.
    pub name: Option<String>,
    pub last_minute: Traffic,
    /// The last hour, without the seconds in which the user was slow or failing.
    pub usual: Traffic,
    /// The number of its recent successful requests.
    pub succeeded: u64,
    /// One for each cause of its recent errors.
    pub errors: Vec<ErrorSeries>,
    pub slowdown: Option<Slowdown>,
    /// `None` if no request has succeeded.
    pub silence: Option<Silence>,
}

/// The requests of some period. Refused connections, handshakes and logins count as failures.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Traffic {
    pub period_s: u64,
    /// Including the failures.
    pub requests: u64,
    pub failures: u64,
    /// Of the successful requests, except those that wait on purpose.
    pub latencies: Latencies,
}

/// Fewer requests say nothing about what is usual.
pub(crate) const USUAL_REQUESTS_MIN: u64 = 20;

impl Traffic {
    /// Adds the period that follows.
    pub(crate) fn append(&mut self, next: &Traffic) {
        self.period_s += next.period_s;
        self.requests += next.requests;
        self.failures += next.failures;
        self.latencies.merge(&next.latencies);
    }

    /// Whether at least a fifth of its requests fail, and twice as many as usual. False while too
    /// little is known of that.
    pub(crate) fn fails_more_than(&self, usual: &Traffic) -> bool {
        let percent = |traffic: &Traffic| traffic.failures * 100 / traffic.requests.max(1);
        usual.requests >= USUAL_REQUESTS_MIN && percent(self) >= (2 * percent(usual)).max(20)
    }

    /// The sum of periods that end at the same time.
    pub(crate) fn of_nodes<'a>(all: impl IntoIterator<Item = &'a Traffic>) -> Traffic {
        let mut sum = Traffic::default();
        for traffic in all {
            let period_s = sum.period_s.max(traffic.period_s);
            sum.append(traffic);
            sum.period_s = period_s;
        }
        sum
    }
}

/// Errors with one cause, without a pause of ten seconds between them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ErrorSeries {
    pub cause: RefusalCause,
    /// One of the newest errors with its command, without keys and values.
    pub error: String,
    pub requests: u64,
    /// The part of those that is recent.
    pub recent: u64,
    pub began_s_ago: u64,
    /// From the first error to the last one.
    pub lasted_s: u64,
}

/// A period in which the latency of a user has stayed far above its usual one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Slowdown {
    pub began_s_ago: u64,
    /// From its first request to the last one.
    pub lasted_s: u64,
    pub requests: u64,
    /// The 90th percentiles of the last seconds, and of the usual requests.
    pub latency_us: u64,
    pub usual_us: u64,
}

/// The time since the last successful request of a user.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Silence {
    pub lasted_s: u64,
    /// The longest time between two successful requests in the last hour.
    pub longest_pause_s: u64,
}

/// A request that took long.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SlowRequest {
    pub unix_s: u64,
    /// The gRPC method, the Redis command, or the HTTP service.
    pub command: String,
    /// Its first key, shortened. Only root and the tenant that has sent it see it.
    pub key: Option<String>,
    #[serde(flatten)]
    pub client: ClientName,
    pub took_us: u64,
    /// The part of that in which shards have executed a Redis request. The rest was waiting.
    pub executed_us: u64,
    /// Where the time went: `execution`, `disk`, `network`, `CPU`, `client` or `elsewhere`.
    pub cause: String,
    pub len_bytes: u64,
}

/// A client in a keyspace.
#[derive(
    Clone, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize, JsonSchema,
)]
#[serde(default)]
pub struct ClientName {
    pub address: String,
    /// `null` while access control is disabled.
    pub user: Option<String>,
    pub keyspace: String,
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClientLoad {
    #[serde(flatten)]
    pub client: ClientName,
    pub requests_per_s: u64,
}

/// Something that has happened in a cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ClusterEvent")]
pub struct Event {
    pub unix_s: u64,
    pub kind: EventKind,
    /// The same for all nodes that see this event.
    pub topic: String,
    /// One sentence.
    pub text: String,
    /// The keyspaces that it is about, if it is not about a node.
    pub keyspaces: Vec<String>,
}

quorate_types::named! {
    /// What has happened.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "lowercase")]
    #[schemars(rename = "ClusterEventKind")]
    pub enum EventKind (name) {
        Start = "start",
        /// A start after a run that did not shut down cleanly.
        Crash = "crash",
        /// A node has lost its data, and has got a new member id.
        Rejoin = "rejoin",
        Election = "election",
        /// A finding above a note has begun.
        Problem = "problem",
        Resolved = "resolved",
        Job = "job",
    }
}

/// A user with an old and a new password, and how long the clients of a node have not used each.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PasswordRotation {
    pub user: String,
    /// 0 while a Redis connection or a stream that logged in with the password is open. `null` if
    /// nobody has used it since the start of the node.
    pub old_idle_ms: Option<u64>,
    pub new_idle_ms: Option<u64>,
}

/// A running job.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct JobStatus {
    pub id: u64,
    /// What it does, in a few words.
    pub summary: String,
    /// What it waits for, or why it began again.
    pub note: Option<String>,
    /// Whether it waits for a decision.
    pub needs_operator: bool,
    /// Whether it writes into a keyspace that serves clients, so that they see a part of its
    /// result.
    pub is_partial: bool,
    /// Whether it loads keys for a keyspace that serves clients.
    pub is_load: bool,
    /// When it last made progress, in Unix seconds.
    pub advanced_s: u64,
}

/// A replica of a keyspace that is deleted, but not purged.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, Debug, JsonSchema)]
pub struct DeletedReplica {
    pub keyspace_id: u32,
    pub shard: u32,
    pub keys: u64,
    pub len_bytes: u64,
}

impl MemoryStatus {
    /// The memory that counts for `maxmemory`, in bytes.
    #[must_use]
    pub fn counted_bytes(&self) -> u64 {
        self.footprint_bytes.or(self.resident_bytes).unwrap_or(0)
    }
}

impl NodeStatus {
    /// Whether one of its replicas pauses, because the node is full.
    pub(crate) fn is_paused(&self) -> bool {
        let mut shards = self.keyspaces.iter().flat_map(|keyspace| &keyspace.shards);
        shards.any(|shard| shard.replica.as_ref().is_some_and(|replica| replica.is_paused))
    }

    #[must_use]
    pub fn keyspace(&self, name: &str) -> Option<&KeyspaceStatus> {
        self.keyspaces.iter().find(|keyspace| keyspace.name == name)
    }

    pub(crate) fn evictable_bytes(&self) -> u64 {
        let replicas = self
            .keyspaces
            .iter()
            .flat_map(|keyspace| &keyspace.shards)
            .filter_map(|shard| shard.replica.as_ref());
        replicas.filter(|replica| replica.can_evict).map(|replica| replica.len_bytes).sum()
    }

    pub(crate) fn started_unix_s(&self) -> u64 {
        self.unix_s.saturating_sub(self.uptime_ms / 1000)
    }
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PauseStatus {
    pub left_ms: u64,
    /// Whether reads wait, too.
    pub has_reads: bool,
}

/// A member, as the reporting node sees it.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MemberStatus {
    pub id: String,
    /// Its peer address, until it has started.
    pub name: String,
    /// False if it was added, and has not published its name yet.
    pub has_started: bool,
    pub peer_address: String,
    pub client_urls: Vec<String>,
    pub region: Option<String>,
    pub weight: u16,
    pub is_learner: bool,
    pub supported_cluster_version: u32,
    /// Whether the failure detector reaches it neither directly nor through others.
    pub is_suspected: bool,
    /// Whether it is marked as dead, so that other members get its shards.
    pub is_dead: bool,
    /// Its disk is lost, and a new member has taken its place.
    pub is_replaced: bool,
    /// It is replaced, and stays a member because it may have had the only copy of a write. Only
    /// the leader of the default keyspace knows it.
    pub needs_removal: bool,
    /// Only the leader of the default keyspace knows it.
    pub repair_withheld: Option<RepairWithheld>,
    /// The time since its last message arrived directly, or since the start. 0 for the reporting
    /// node.
    pub silent_ms: u64,
    /// The node that relays messages to it.
    pub via: Option<String>,
    /// The time since it announced a clean shutdown, unless it has been back for some seconds.
    pub shut_down_ms: Option<u64>,
    pub round_trip_us: Option<u64>,
    /// In how many of the last 60 seconds the round trip was much longer than usual.
    pub late_round_trips: u64,
    /// How often it has become suspected in the last 60 seconds, without a clean shutdown.
    pub suspicions: u64,
    /// Compared with the clocks of most members.
    pub clock_ahead_ms: Option<i64>,
}

/// Why shards stay on a member that has been silent for longer than `--repair-after`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "reason", rename_all = "kebab-case")]
pub enum RepairWithheld {
    Outage,
    AfterOutage,
    TooFewNodes,
    NoRoom { node: String },
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct KeyspaceStatus {
    pub name: String,
    pub level: Level,
    pub declaration: Keyspace,
    /// In the shards that this node keeps.
    pub keys: u64,
    /// The size of these keys and their current values.
    pub live_len_bytes: u64,
    pub tables_len_bytes: u64,
    /// Only with etcd keys.
    pub history: Option<HistoryStatus>,
    /// Only with Redis data.
    pub lookups: Option<LookupStatus>,
    /// One entry if the keyspace is not sharded.
    pub shards: Vec<ShardStatus>,
    pub split: Option<SplitStatus>,
    /// The recent refusals of requests of this node's clients.
    pub refusals: Vec<RefusalStatus>,
    /// The key that this node's clients have used most recently, estimated from samples.
    pub busiest_key: Option<KeyLoad>,
    /// The recent successful requests of this node's clients.
    pub reads: u64,
    pub writes: u64,
    /// The most elections in one shard in the last minute, without those around restarts.
    pub elections: u64,
    /// The open connections to this node that have used it, for the users that have most.
    #[serde(default)]
    pub connections: Vec<UserConnections>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UserConnections {
    /// `None` without a login. A tenant sees only its own name.
    pub user: Option<String>,
    pub count: u64,
}

impl KeyspaceStatus {
    /// A keyspace without data and shards.
    #[must_use]
    pub fn new(declaration: Keyspace) -> KeyspaceStatus {
        KeyspaceStatus {
            name: declaration.name.clone(),
            level: declaration.level,
            declaration,
            keys: 0,
            live_len_bytes: 0,
            tables_len_bytes: 0,
            history: None,
            lookups: None,
            shards: Vec::new(),
            split: None,
            refusals: Vec::new(),
            busiest_key: None,
            reads: 0,
            writes: 0,
            elections: 0,
            connections: Vec::new(),
        }
    }
}

/// A split that is not complete.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SplitStatus {
    pub new_shard: u32,
    /// How long this node has known of it.
    pub lasted_s: u64,
}

/// The revisions, limits and leases of a keyspace with etcd keys.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HistoryStatus {
    pub revision: i64,
    pub compacted_revision: i64,
    /// The size of the old values and the leases. The quota counts it, too.
    pub len_bytes: u64,
    pub is_compacted_automatically: bool,
    pub quota_bytes: Option<u64>,
    /// etcd's alarm `NOSPACE`.
    pub has_space_alarm: bool,
    /// etcd's alarm `CORRUPT`.
    pub has_corruption_alarm: bool,
    /// How long ago the most overdue lease should have expired.
    pub lease_overdue_ms: u64,
}

/// Counters since the start of the node.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LookupStatus {
    pub hits: u64,
    pub misses: u64,
    pub evicted_keys: u64,
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ShardStatus {
    /// Numbers rise, and have gaps.
    pub number: u32,
    pub leader: Option<String>,
    /// How long `leader` has been unchanged.
    pub leader_for_s: u64,
    /// The nodes that count for a quorum.
    pub voters: Vec<String>,
    /// During a change of the voters, the old ones. A write also needs a quorum of these.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outgoing_voters: Vec<String>,
    /// The nodes that get the data, but do not count yet.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub learners: Vec<String>,
    /// The nodes that will keep it after a move. Empty if it is not moving.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub moving_to: Vec<String>,
    /// The recent load from this node's clients.
    pub requests_per_s: u64,
    /// The bucket with most of its requests, if its leader is too busy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hot_bucket: Option<u8>,
    /// Whether its leader is too busy.
    pub is_overloaded: bool,
    /// Until then, its scripts prevent automatic splits. 0 if they never have.
    pub whole_until_unix_s: u64,
    /// Its size, if it should move to this node, but does not fit into the memory yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub awaited_memory_bytes: Option<u64>,
    /// `None` if this node does not keep the shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replica: Option<ReplicaStatus>,
}

/// The copy of a shard on the reporting node. Without a leader, the indexes are the number of
/// updates that it has.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReplicaStatus {
    /// `leader`, `follower`, `learner` or a state of an election. Without a leader, `replica` or
    /// `copying`.
    pub role: String,
    pub term: u64,
    pub commit_index: u64,
    pub applied_index: u64,
    /// Up to here, it is known to have the same data as the leader.
    pub verified_index: u64,
    /// The commit index of eight seconds ago. Statuses are taken at different moments, so lag is
    /// measured against this.
    pub earlier_index: u64,
    pub pending_requests: u64,
    pub keys: u64,
    pub len_bytes: u64,
    /// Whether it is a cache with keys that it may evict.
    pub can_evict: bool,
    /// The memory limit that the keyspace needs if this shard splits. 0 without a limit, or if the
    /// halves are even.
    pub split_needs_bytes: u64,
    /// The last command since the start of the node that shards would have refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unshardable: Option<RecentCommand>,
    /// The last script since then whose keys a split would separate, or has separated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spanning_script: Option<RecentScript>,
    /// Whether its data differs from the leader's.
    pub has_diverged: bool,
    /// Whether it takes no entries or updates, because its node is full.
    pub is_paused: bool,
    /// What the disk has damaged, until that is repaired.
    pub damage: Option<ReplicaDamage>,
    /// Without a leader: while it copies rows from other replicas.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub catching_up: Option<CatchUp>,
    /// Only on the leader.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub followers: Vec<FollowerStatus>,
}

impl ReplicaStatus {
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.role == "leader"
    }
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FollowerStatus {
    pub name: String,
    /// The last log entry that it has acknowledged.
    pub index: u64,
    /// While it gets a snapshot, or entries from the leader's disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub catching_up: Option<CatchUp>,
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CatchUp {
    pub is_from_snapshot: bool,
    pub received_bytes: u64,
    /// `None` before the first measurement.
    pub received_bytes_per_s: Option<u64>,
    /// Whether clients write faster than it receives.
    pub is_outrun: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RefusalStatus {
    pub cause: RefusalCause,
    pub requests: u64,
    /// The number of seconds in which there were any.
    pub seconds: u64,
    /// One of the errors, without keys and values.
    pub error: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct KeyLoad {
    /// With escapes, and shortened if it is long. `None` if the [reader](crate::Reader) may not see
    /// it.
    pub key: Option<String>,
    pub shard: u32,
    pub requests_per_s: u64,
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DiskStatus {
    /// The absolute path of its data directory. `None` if the node has no disk.
    pub data_dir: Option<String>,
    /// `None` if the node has no disk.
    pub free_bytes: Option<u64>,
    /// With less free space, this node pauses, or its shards refuse writes that add data.
    pub reserve_bytes: u64,
    /// The time until it reaches its reserve, at the present growth. `None` unless that is soon.
    pub full_in_s: Option<u64>,
    pub log_len_bytes: u64,
    /// The number of recent syncs of the log.
    pub syncs: u64,
    /// Their mean duration.
    pub sync_us: u64,
    /// How long the current sync has taken so far.
    pub syncing_ms: u64,
}

impl DiskStatus {
    pub(crate) const HANGING_MS: u64 = 2_000;

    /// Whether a sync takes so long that the node confirms no write.
    #[must_use]
    pub fn is_hanging(&self) -> bool {
        self.syncing_ms >= Self::HANGING_MS
    }
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MemoryStatus {
    pub resident_bytes: Option<u64>,
    /// The part of that which is due to the data. This counts for `maxmemory`.
    pub footprint_bytes: Option<u64>,
    /// Whether the process was far above `maxmemory` in the last minute, although its data fitted.
    pub was_unaccounted: bool,
    /// What the machine or the container allows.
    pub limit_bytes: Option<u64>,
    /// The node's `maxmemory`.
    pub max_bytes: Option<u64>,
    /// Whether it refuses Redis writes because of `maxmemory`.
    pub is_full: bool,
    /// The time until it reaches `maxmemory`, at the present growth. `None` unless that is soon.
    pub full_in_s: Option<u64>,
    /// The Redis data of all keyspaces, including deleted ones.
    pub data_bytes: u64,
    /// The newest log entries, the write buffers and the block cache.
    pub storage_bytes: u64,
    /// The pages of the program and its libraries.
    pub program_bytes: Option<u64>,
    /// The size of a keyspace that a conversion or restore can still copy to this node.
    pub copy_room_bytes: u64,
    /// The size of the pool, from which clients and work get their memory.
    pub pool_bytes: u64,
    /// What commands, scripts and bulk work have reserved of it.
    pub work_bytes: u64,
    /// What connections, requests, streams and unread responses hold of it.
    pub client_bytes: u64,
    /// The ten users with the largest parts of that.
    pub users: Vec<UserUsage>,
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UserUsage {
    /// `null` for clients without a login.
    pub name: Option<String>,
    pub connections: u64,
    pub memory_bytes: u64,
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConnectionStatus {
    /// Of etcd and HTTP clients.
    pub open: u64,
    pub max: u64,
    /// The limit of the process on open files.
    pub open_files_max: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CertificateStatus {
    /// `clients` or `peers`.
    pub port: String,
    pub expires_unix_s: u64,
    /// The hosts in the client URLs of the node, if it is valid for none of them.
    pub missing_hosts: Vec<String>,
}

/// The sagas of a keyspace that this node drives.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "SagaDriverStatus")]
pub struct SagaStatus {
    pub keyspace: String,
    pub driven: u64,
    /// Their current call has been failing or waiting for several seconds.
    pub late: u64,
    pub needing_operator: u64,
    /// Those of them that are parked because of a restore.
    pub restored: u64,
    /// Instances of choreographies with an event that is late.
    pub late_instances: u64,
    /// Recent replies that were deleted before they were read, or that their saga cannot use.
    pub lost_replies: u64,
    /// Recent attempts to read replies that have failed.
    pub failed_reads: u64,
}

/// When a finding began.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Onset {
    /// The name of a [`Kind`](crate::Kind), which another release may not know.
    pub kind: String,
    #[serde(flatten)]
    pub subject: Subject,
    pub unix_s: u64,
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BackupStatus {
    /// What fails at the moment.
    pub error: Option<String>,
    /// Says that a copy of the cluster writes to the bucket, if one does.
    pub fork: Option<String>,
    pub keyspaces: Vec<KeyspaceBackup>,
}

/// The shards of a keyspace that a node backs up.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KeyspaceBackup {
    pub name: String,
    /// Their number; 1 without a leader.
    pub shards: usize,
    pub restorable: Option<Restorable>,
    /// Since when this node should have stored later moments.
    pub due_unix_s: u64,
}

/// The moments that the continuous backup has.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Restorable {
    pub from_unix_s: u64,
    pub until_unix_s: u64,
    /// The end of the last gap between them. Without a leader, there is one between any two
    /// snapshots.
    pub gap_end_unix_s: Option<u64>,
}

#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum ReplicaDamage {
    /// The last batch of the log is damaged, and may have been acknowledged.
    LastBatch,
    /// A file of the keyspace is damaged. The replica still serves what it can read, or has in
    /// memory.
    File,
    /// Acknowledged entries of the log are lost, or writes of a keyspace without a leader.
    Entries,
    /// The tables are lost.
    Tables,
}

/// The passes in which a node reads all its data, and the damage that it has found in any way.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ScrubStatus {
    /// When the last complete pass has ended, and how much it has read.
    pub last_unix_s: Option<u64>,
    pub last_bytes: u64,
    /// How much the current pass has read, if there is one.
    pub read_bytes: Option<u64>,
    /// Why the last pass is not complete.
    pub error: Option<String>,
    /// The last 16 findings, oldest first.
    pub damage: Vec<FoundDamage>,
    /// The causal and eventual keyspaces in which damage has destroyed writes that no other replica
    /// has sent since.
    pub missing_writes: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FoundDamage {
    pub unix_s: u64,
    pub description: String,
}

/// When a Redis command was executed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RecentCommand {
    /// In uppercase.
    pub name: String,
    pub unix_s: u64,
}

/// A run of a script.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RecentScript {
    pub unix_s: u64,
    /// Whether it has run across shards.
    pub is_separated: bool,
    /// The last command for all keys in this script or an earlier one.
    pub command: Option<RecentCommand>,
    /// The text with which all its keys begin. Only `root` gets it.
    pub prefix: Option<String>,
}
