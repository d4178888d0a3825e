//! The nodes of one cluster, each with its own network namespace and disk, and what can be done to
//! them.
//!
//! Nodes are numbered from 0, and named from `n1`. All requests without a number go to `n1`.

use super::api::{Api, client, endpoint, pipeline};
use super::background::Background;
use super::disk::{SMALL_DISK_LEN_BYTES, SlowDisk};
use crate::bounds::nodes::{MIB, TIMING, disk_len_bytes};
use crate::bounds::values::value;
use crate::bounds::wait::until;
use crate::cluster::empty_dir;
use crate::namespaces::run;
use crate::network::{self, address};
use quorate_client::TlsOptions;
use quorate_health::{Health, NodeState};
use quorate_processes::{ClockOffsets, Cluster, Launcher, SmallDisk};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

pub type Outcome = Result<(), String>;

pub const DAY: Duration = Duration::from_secs(86_400);
/// Much more than the reserve.
pub const FREE_MIB: u64 = 384;
/// A sync takes one or two writes.
const SLOW_WRITES_PER_SECOND: u32 = 4;
/// Each client that fills a keyspace writes this many keys, one after the other.
const KEYS_PER_WRITER: u64 = 200;

/// How a cluster starts.
#[derive(Clone, Copy)]
pub struct Setup {
    pub count: usize,
    /// The end of the configuration file: settings, and then keyspaces.
    pub config: &'static str,
    /// For each node, or empty.
    pub regions: &'static [&'static str],
    /// Whether all ports have TLS, and clients have to log in.
    pub is_secure: bool,
    pub has_own_clocks: bool,
    pub reserve_mib: u64,
    /// The nodes whose data is on the disk of this machine. The others have a small file system in
    /// memory.
    pub on_disk: &'static [usize],
}

impl Setup {
    pub const THREE: Setup = Setup {
        count: 3,
        config: "",
        regions: &[],
        is_secure: false,
        has_own_clocks: false,
        reserve_mib: 32,
        on_disk: &[],
    };

    fn launcher(&self, binary: &Path, dir: &Path) -> Launcher {
        let mut launcher = Launcher::new(binary)
            .nodes(self.count)
            .dir(dir)
            .config(TIMING)
            .config(self.config)
            .small_disks(SMALL_DISK_LEN_BYTES)
            .flags(&["--cluster-token", "health", "--saga-hosts", "*"])
            .flags(&["--disk-reserve-bytes", &(self.reserve_mib * MIB).to_string()]);
        if self.on_disk.is_empty() {
            // Small disks need small files.
            launcher = launcher.flags(&["--segment-bytes", &MIB.to_string()]);
        }
        if self.has_own_clocks {
            launcher = launcher.movable_clocks();
        }
        if self.is_secure {
            launcher.flags(&["--peer-auto-tls"])
        } else {
            launcher.without_logins().flags(&["--trust-peer-network", "--trust-client-network"])
        }
    }
}

/// A running cluster. Its processes are killed when this is dropped.
pub struct Nodes {
    /// A node reads its region here whenever it starts.
    pub setup: Setup,
    pub api: Api,
    pub background: Background,
    binary: PathBuf,
    dir: PathBuf,
    /// It is mounted inside the disk of a node, so it is dropped before the cluster.
    log_disk: Option<SmallDisk>,
    cluster: Cluster,
    /// The authority, and the key of all nodes.
    keys: Option<(CertifiedIssuer<'static, KeyPair>, KeyPair)>,
    slow_disk: Option<SlowDisk>,
    runtime: Runtime,
}

fn write(file: &Path, text: &str) -> Outcome {
    fs::write(file, text).map_err(|source| format!("cannot write {}: {source}", file.display()))
}

fn resize(disk: &SmallDisk, free_mib: u64) {
    disk.resize(disk_len_bytes(disk.path()) + free_mib * MIB);
}

fn name(at: usize) -> String {
    format!("n{}", at + 1)
}

/// Whether all nodes respond, and all shards are where they belong and accept writes.
fn is_settled(health: &Health) -> bool {
    let mut shards = health.keyspaces.iter().flat_map(|keyspace| {
        let needs_leader = keyspace.level.has_leader();
        keyspace.shards.iter().map(move |shard| (shard, needs_leader))
    });
    health
        .nodes
        .iter()
        .all(|node| node.responds && node.state == NodeState::Up && node.lag == Some(0))
        && shards.all(|(shard, needs_leader)| {
            let has_leader = shard.leader.is_some() || !needs_leader;
            has_leader
                && shard.accepts_writes
                && shard.moving_to.is_empty()
                && shard.lags.is_empty()
        })
}

impl Nodes {
    /// Builds the network, starts all nodes, and waits until they have settled.
    pub fn new(setup: Setup, binary: &Path, dir: &Path) -> Result<Nodes, String> {
        network::build(setup.count)?;
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime =
            runtime.map_err(|source| format!("cannot start the async runtime: {source}"))?;
        let tls = TlsOptions { trusted_ca: Some(dir.join("ca.pem")), ..TlsOptions::default() };
        let mut nodes = Nodes {
            setup,
            api: Api::new(setup.is_secure.then_some(tls)),
            background: Background::new(runtime.handle().clone()),
            binary: binary.to_owned(),
            dir: dir.to_owned(),
            log_disk: None,
            cluster: network::prepare(setup.launcher(binary, dir)),
            keys: None,
            slow_disk: None,
            runtime,
        };
        if setup.is_secure {
            nodes.make_secrets()?;
        }
        for at in setup.on_disk {
            nodes.cluster[*at].data = nodes.file(*at, "data");
        }
        nodes.start_all()?;
        if setup.is_secure {
            nodes.log_in()?;
        }
        nodes.settle()?;
        Ok(nodes)
    }

    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    pub fn health(&self) -> Result<Health, String> {
        self.block_on(self.api.health(0))
    }

    /// Waits until the cluster is settled.
    pub fn settle(&self) -> Outcome {
        self.block_on(until("all nodes and shards are ready", async || {
            let health = self.api.health(0).await?;
            if is_settled(&health) { Ok(()) } else { Err(format!("{health:?}")) }
        }))
    }

    pub fn log_in(&mut self) -> Outcome {
        self.api =
            self.block_on(until("root has logged in", async || self.api.logged_in("root").await))?;
        Ok(())
    }

    /// Calls etcd's JSON API.
    pub fn post(&self, path: &str, body: Value) -> Outcome {
        self.block_on(self.api.post(0, path, body)).map(drop)
    }

    /// Sends a Redis command that can be repeated, until it succeeds.
    pub fn redis(&self, at: usize, line: &str) -> Outcome {
        let send = async || pipeline(&mut self.api.redis(at).await?, &[line.to_owned()]).await;
        self.block_on(until(&format!("{line} succeeds"), send))
    }

    /// Writes `count` etcd keys below `key/`.
    pub fn put(&self, count: u64, len_bytes: usize) -> Outcome {
        self.block_on(async {
            let client = client(0);
            let mut writers = JoinSet::new();
            for first in (0..count).step_by(KEYS_PER_WRITER as usize) {
                let client = client.clone();
                writers.spawn(async move {
                    for number in first..count.min(first + KEYS_PER_WRITER) {
                        let put =
                            client.put(format!("key/{number}"), value(number, len_bytes)).await;
                        put.map_err(|error| error.to_string())?;
                    }
                    Outcome::Ok(())
                });
            }
            writers.join_all().await.into_iter().collect()
        })
    }

    /// The ID of the first member in this state, as etcd's JSON API writes it.
    pub fn id_of(&self, state: NodeState) -> Result<String, String> {
        let node = self.health()?.nodes.into_iter().find(|node| node.state == state);
        let id = node.and_then(|node| u64::from_str_radix(&node.id, 16).ok());
        id.map(|id| id.to_string()).ok_or_else(|| format!("no member is {}", state.name()))
    }

    /// Makes `n1` the leader of the default keyspace.
    pub fn lead_from_first(&self) -> Outcome {
        let target = json!({ "targetID": self.id_of(NodeState::Up)? });
        self.block_on(until("n1 is the leader", async || {
            let health = self.api.health(0).await?;
            let default = health.keyspaces.iter().find(|keyspace| keyspace.name == "default");
            let leader = default.and_then(|default| default.shards.first()?.leader.clone());
            match (0..self.setup.count).find(|at| leader == Some(name(*at))) {
                Some(0) => Ok(()),
                Some(at) => {
                    self.api
                        .post(at, "/v3/maintenance/transfer-leadership", target.clone())
                        .await?;
                    Err(format!("{} leads", name(at)))
                }
                None => Err("there is no leader".to_owned()),
            }
        }))
    }

    pub fn start(&mut self, at: usize) -> Outcome {
        let certificate = self.file(at, "pem");
        let node = &mut self.cluster[at];
        node.flags =
            Vec::from_iter(self.setup.regions.get(at).map(|region| format!("--region={region}")));
        if self.setup.is_secure {
            // A trial chooses when a certificate expires, so it cannot use that of the launcher.
            node.flag("--cert-file", certificate).flag("--key-file", self.dir.join("key.pem"));
            node.flag("--peer-secret-file", self.dir.join("peer-secret"));
        }
        node.spawn();
        Ok(())
    }

    /// Starts all nodes that were stopped or killed.
    pub fn start_all(&mut self) -> Outcome {
        (0..self.setup.count)
            .try_for_each(|at| if self.cluster[at].is_started() { Ok(()) } else { self.start(at) })
    }

    pub fn kill(&mut self, nodes: &[usize]) -> Outcome {
        nodes.iter().try_for_each(|at| self.pid(*at).map(|_| self.cluster[*at].kill()))
    }

    /// Shuts a node down cleanly.
    pub fn stop(&mut self, at: usize) -> Outcome {
        let status = self.cluster[at].terminate();
        if status.success() { Ok(()) } else { Err(format!("{} has ended with {status}", name(at))) }
    }

    pub fn restart(&mut self, at: usize) -> Outcome {
        self.stop(at)?;
        self.start(at)
    }

    /// Kills all nodes, and deletes their data.
    pub fn wipe(&mut self) -> Outcome {
        self.cluster.kill_all();
        self.cluster.iter().try_for_each(|node| empty_dir(&node.data))
    }

    /// Resizes the file system of a node, so that this much is free.
    pub fn leave_free(&self, at: usize, mib: u64) -> Outcome {
        resize(self.cluster[at].disk(), mib);
        Ok(())
    }

    /// Moves the log of a node to a file system of its own.
    pub fn separate_log(&mut self, at: usize) -> Outcome {
        self.stop(at)?;
        let log = self.cluster[at].data.join("log");
        let copy = self.cluster[at].disk().path().join("copy");
        run(Command::new("cp").arg("-a").arg(&log).arg(&copy))?;
        self.log_disk = Some(SmallDisk::mount(&log, SMALL_DISK_LEN_BYTES));
        run(Command::new("cp").arg("-aT").arg(&copy).arg(&log))?;
        self.start(at)?;
        self.settle()
    }

    /// Resizes the file system of [`Nodes::separate_log`].
    pub fn leave_free_for_log(&self, mib: u64) -> Outcome {
        resize(self.log_disk.as_ref().ok_or("no log has a disk of its own")?, mib);
        Ok(())
    }

    /// Slows down the disk of one node, or of none.
    pub fn slow_down(&mut self, at: Option<usize>) -> Outcome {
        let begin =
            |at| SlowDisk::begin(&self.dir, self.pid(at)?, "health", SLOW_WRITES_PER_SECOND);
        self.slow_disk = at.map(begin).transpose()?;
        Ok(())
    }

    pub fn limit_open_files(&self, at: usize, limit: u64) -> Outcome {
        run(Command::new("prlimit")
            .args([format!("--pid={}", self.pid(at)?), format!("--nofile={limit}:")]))
    }

    pub fn set_clock_ahead(&self, at: usize, ahead: Duration) -> Outcome {
        self.cluster[at]
            .set_clocks(ClockOffsets { wall_ns: ahead.as_nanos() as i64, monotonic_ns: 0 });
        Ok(())
    }

    pub fn back_up(&self) -> Outcome {
        let mut command = Command::new(&self.binary);
        run(command
            .args(["snapshot", "save", "--yes", "--endpoints", &endpoint(0)])
            .arg(self.dir.join("backup")))?;
        fs::remove_file(self.dir.join("backup"))
            .map_err(|source| format!("cannot delete the backup: {source}"))
    }

    /// Replaces the certificate of a node with one that is valid for this long.
    pub fn certify(&self, at: usize, valid_for: Duration) -> Outcome {
        let (authority, key) = self.keys.as_ref().ok_or("the cluster has no TLS")?;
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let certificate = CertificateParams::new([address(at)]).and_then(|mut params| {
            params.not_after = rcgen::date_time_ymd(1970, 1, 1) + now + valid_for;
            params.signed_by(key, authority)
        });
        write(&self.file(at, "pem"), &certificate.map_err(|error| error.to_string())?.pem())
    }

    fn make_secrets(&mut self) -> Outcome {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let keys = KeyPair::generate()
            .and_then(|key| Ok((CertifiedIssuer::self_signed(params, key)?, KeyPair::generate()?)));
        let (authority, key) = keys.map_err(|error| error.to_string())?;
        write(&self.dir.join("ca.pem"), &authority.pem())?;
        write(&self.dir.join("key.pem"), &key.serialize_pem())?;
        write(&self.dir.join("peer-secret"), &"0123456789abcdef".repeat(4))?;
        self.keys = Some((authority, key));
        (0..self.setup.count).try_for_each(|at| self.certify(at, 365 * DAY))
    }

    fn pid(&self, at: usize) -> Result<u32, String> {
        self.cluster[at].pid().ok_or_else(|| format!("{} is not running", name(at)))
    }

    fn file(&self, at: usize, extension: &str) -> PathBuf {
        self.dir.join(name(at)).with_extension(extension)
    }
}
