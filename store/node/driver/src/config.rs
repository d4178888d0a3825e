//! The settings of a node.

use crate::peer_auth::{PeerSecret, PeerTransition};
use quorate_membership::Member;
use quorate_membership::failure_detector::PhiThreshold;
use quorate_node::declaration::Declarations;
use quorate_node::{EntryId, MaintenanceOptions};
use quorate_recovery::LoadProgress;
use quorate_redis_data::MemoryMeter;
use quorate_storage::DataDir;
use quorate_tls::TlsOptions;
use quorate_trace::Tracer;
use quorate_types::{Bytes, ClusterId, NodeId, RowHash, StateHash};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of handshakes on the ports for peers. Anybody who reaches a port can begin one.
const HANDSHAKES_MAX: usize = 64;

/// The settings of one node. The default has no name and no members; both are required.
#[derive(Clone, Debug, Default)]
pub struct NodeConfig {
    /// The name of this node, which must be in `members`.
    pub name: String,
    /// Distinguishes clusters whose members have the same names.
    pub cluster_token: String,
    /// The initial members of the cluster, including this node. If the node has data, it uses the
    /// stored list of members instead. With `peer_tls`, peer URLs get the scheme `https`.
    pub members: Vec<Member>,
    /// To join a running cluster and not start a new one: the addresses of members, as `host:port`
    /// of their peer listeners. The cluster must already have this node in its list of members,
    /// with the address in `members`. Restarts can use the same value; the node then contacts
    /// nobody for it.
    pub join: Vec<String>,
    /// Whether the cluster is known to exist. Then the node never founds one.
    pub cluster_exists: bool,
    /// A file that the node writes once it belongs to a cluster. If it exists, that counts like
    /// `cluster_exists`. It must not be on the disk of the data directory.
    pub members_file: Option<PathBuf>,
    /// Whether the node refuses to start at a new peer address, unless the cluster lists it there
    /// or [`crate::allow_move`] has allowed that. Without it, a copy of the data directory can take
    /// the place of the member.
    pub guards_address: bool,
    /// The data directory. `None` keeps all data in memory, and it is lost when the node stops.
    pub data_dir: Option<PathBuf>,
    /// The addresses on which the node listens for peers, as comma-separated `host:port`. `None` in
    /// a cluster of one.
    pub listen_peer: Option<String>,
    /// The `host:port` on which Redis clients reach this node, for its peers. Empty if it does not
    /// serve them.
    pub redis_address: String,
    /// TLS for connections with peers, in both directions. Without it, connections are not
    /// encrypted. Must be the same kind on all members.
    pub peer_tls: Option<TlsOptions>,
    /// The secret with which members prove their membership to each other. Must be the same on all
    /// members.
    pub peer_secret: Option<PeerSecret>,
    /// Which of these two some members may lack.
    pub peer_transition: PeerTransition,
    /// Allows listening for peers on addresses other than loopback without certificates or a
    /// secret. Then anyone who can reach the address has full access to all data.
    pub trusts_peer_network: bool,
    /// The keyspaces of a new cluster. Only those of its first leader count. A running cluster has
    /// them in its catalog.
    pub declarations: Declarations,
    pub storage: StorageOptions,
    pub timing: Timing,
    /// A member also becomes a suspect when its φ exceeds this. `None`: only failed probes cause
    /// suspicions.
    pub phi_threshold: Option<PhiThreshold>,
    /// How many instructions a Redis script may execute. `None`: [`quorate_redis_data::STEPS_MAX`].
    pub script_instructions_max: Option<u64>,
    /// How long a watcher without events waits for a progress report, if it requested them.
    /// Default: 10 minutes.
    pub watch_progress_interval: Option<Duration>,
    /// Tasks that a leader does automatically. Should be equal on all members, because each leader
    /// uses its own setting.
    pub maintenance: MaintenanceOptions,
    /// Lets the node vote as if it had lost nothing, although a crash may have lost writes that it
    /// had acknowledged from memory. For clusters whose members with these writes will never
    /// return.
    pub allows_data_loss: bool,
    /// How the node gets past log entries at which it dies.
    pub crash_loop: CrashLoopOptions,
    /// Refuses Redis commands that create more data than there is memory for. `None`: there is no
    /// limit.
    pub memory_meter: Option<Arc<dyn MemoryMeter>>,
    /// The memory of the machine or container, in bytes. A start does not load more data than fits
    /// into it. `None`: it is unknown.
    pub available_memory_bytes: Option<u64>,
    /// Shows other threads how much data the start has loaded.
    pub load_progress: Arc<LoadProgress>,
    /// How many files and sockets the node may open, without those of its clients. `None`: as many
    /// as it needs.
    pub open_files_max: Option<usize>,
    /// Records traces of requests; `None` records nothing.
    pub tracer: Option<Tracer>,
    /// The directory of the audit log. `None`: `audit` in the data directory.
    pub audit_dir: Option<PathBuf>,
    /// The size of the audit log for each user and kind of event. `None`: 8 MiB. With 0, nothing is
    /// recorded.
    pub audit_len_bytes: Option<u64>,
}

/// How a node gets past log entries at which it dies; see `docs/operating/crash-loops.md`.
#[derive(Clone, Debug, Default)]
pub struct CrashLoopOptions {
    /// Entries that change nothing, in this run and all later ones. All members must skip the same
    /// entries.
    pub skipped: Vec<EntryId>,
    /// Entries whose result the node gets with a snapshot of the leader, instead of applying them.
    pub fetched: Vec<EntryId>,
    /// For tests: the node panics at each entry that contains these bytes. Not empty.
    pub injected_bug: Option<Bytes>,
}

/// How a node uses its disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StorageOptions {
    /// Writes that add data are rejected if the disk has less free space than this. `None`: 256
    /// MiB, or less on a smaller disk.
    pub reserve_bytes: Option<u64>,
    /// The size of a log segment, of a write buffer, and of the log in memory. A table file has
    /// half this size. Not 0.
    pub segment_bytes: u64,
    /// How large the log may become while it keeps entries for a member that catches up.
    pub log_retention_bytes: u64,
    /// The time between two passes over all data. `None`: only on request.
    pub scrub_interval: Option<Duration>,
}

impl Default for StorageOptions {
    fn default() -> Self {
        StorageOptions {
            reserve_bytes: None,
            segment_bytes: 16 << 20,
            log_retention_bytes: 4 << 30,
            scrub_interval: Some(Duration::from_secs(24 * 3600)),
        }
    }
}

/// The timing of Raft. Shorter times detect failures faster, but mistake slow moments for failures
/// more often.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timing {
    /// The interval of a leader's heartbeats.
    pub heartbeat: Duration,
    /// The minimum of the random time that a follower waits for a heartbeat.
    pub election_min: Duration,
    /// The maximum of that time.
    pub election_max: Duration,
    /// Lets the leader serve reads without contacting a quorum. This relies on no clock running
    /// faster than another one by more than this many parts per million. `None`: always contact a
    /// quorum.
    pub lease_read_drift_ppm: Option<u32>,
}

impl Default for Timing {
    fn default() -> Self {
        Timing {
            heartbeat: Duration::from_millis(50),
            election_min: Duration::from_millis(150),
            election_max: Duration::from_millis(300),
            lease_read_drift_ppm: None,
        }
    }
}

impl Timing {
    /// The default time limit of requests: five seconds and two elections, as in etcd.
    #[must_use]
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.election_max
    }
}

impl NodeConfig {
    /// Whether the node has no data, and its settings show no cluster that exists already.
    #[must_use]
    pub fn starts_new_cluster(&self) -> bool {
        let data_files = self.data_dir.iter().flat_map(|dir| DataDir::mirrored_files(dir));
        let has_run = data_files.chain(self.members_file.clone()).any(|file| file.exists());
        !has_run && !self.cluster_exists && self.join.is_empty()
    }

    /// Adds the scheme of the members' peer URLs.
    pub(crate) fn with_schemes(mut self) -> NodeConfig {
        if self.peer_tls.is_some() {
            let urls = self.members.iter_mut().flat_map(|member| &mut member.peer_urls);
            urls.for_each(|url| *url = url.replacen("http://", "https://", 1));
        }
        self
    }

    /// The maximum number of concurrent handshakes on each peer port, if there are `ports` of them.
    pub(crate) fn handshakes_max(&self, ports: usize) -> usize {
        let all = self.open_files_max.map_or(HANDSHAKES_MAX, |files| HANDSHAKES_MAX.min(files / 8));
        (all / ports.max(1)).max(4)
    }

    /// The number of files that the tables may keep open: `wanted`, adjusted to the limit of open
    /// files.
    pub(crate) fn table_files_max(&self, wanted: usize) -> usize {
        self.open_files_max.map_or(wanted, |files| wanted.min(files * 2 / 5).max(8))
    }

    #[must_use]
    pub fn me(&self) -> Option<&Member> {
        self.members.iter().find(|member| member.name == self.name)
    }

    /// The id of the cluster: a hash of its token and the names of its members. Nodes with
    /// different settings never communicate.
    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        let mut names: Vec<&str> = self.members.iter().map(|member| member.name.as_str()).collect();
        names.sort_unstable();
        let row =
            names.iter().fold(RowHash::new().part(self.cluster_token.as_bytes()), |row, name| {
                row.part(name.as_bytes())
            });
        ClusterId(hash(&row))
    }
}

/// The id of the member `name` in the cluster with this token.
#[must_use]
pub fn node_id(cluster_token: &str, name: &str) -> NodeId {
    NodeId(hash(
        &RowHash::new().part(cluster_token.as_bytes()).part(b"member").part(name.as_bytes()),
    ))
}

/// Never 0, and below 2^63, because some clients read ids as signed numbers.
fn hash(row: &RowHash) -> u64 {
    let mut hash = StateHash::default();
    hash.add(row);
    (hash.0 as u64 >> 1).max(1)
}

#[cfg(test)]
mod tests {
    use super::node_id;

    #[test]
    fn ids_depend_on_token_and_name() {
        assert_eq!(node_id("t", "a"), node_id("t", "a"));
        assert_ne!(node_id("t", "a"), node_id("t", "b"));
        assert_ne!(node_id("t", "a"), node_id("u", "a"));
    }
}
