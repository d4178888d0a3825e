//! Real nodes on loopback that can be stopped, restarted and added.

use super::wait::until;
use quorate_client::pb::RangeRequest;
use quorate_client::{Client, Config, Routing};
pub use quorate_processes::Addresses;
use quorate_processes::Launcher;
use std::fs;
use std::ops::{Deref, DerefMut};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

pub const MIB: u64 = 1 << 20;
/// The nodes share the cores with each other and with the clients. With the default timeouts, a
/// busy machine would cause elections.
pub const TIMING: &str = "election-timeout = 1000\n";
/// A data directory may exceed twice its data by this many log segments.
const ALLOWANCE_SEGMENTS: u64 = 16;

/// How large a data directory may be, if live data and kept history have `data_len_bytes`.
pub fn disk_bound(data_len_bytes: u64, segment_len_bytes: u64) -> u64 {
    2 * data_len_bytes + ALLOWANCE_SEGMENTS * segment_len_bytes
}

/// The disk space that a file or a directory takes. Files that are deleted meanwhile do not count.
pub fn disk_len_bytes(path: &Path) -> u64 {
    let own = fs::symlink_metadata(path).map_or(0, |metadata| metadata.blocks() * 512);
    own + fs::read_dir(path)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| disk_len_bytes(&entry.path()))
        .sum::<u64>()
}

/// A client that uses these endpoints in turn.
pub fn connect<'a>(endpoints: impl IntoIterator<Item = &'a String>) -> Client {
    let mut config = Config::new(endpoints);
    config.routing = Routing::RoundRobin;
    Client::connect(config).expect("the endpoints are free addresses")
}

/// The configuration that all nodes of a cluster share.
pub struct Setup {
    launcher: Launcher,
    /// Has the configuration and the logs, and `data/` with the data directories.
    dir: PathBuf,
}

impl Setup {
    /// A cluster in `dir` with these declarations of keyspaces.
    pub fn new(binary: &Path, dir: &Path, keyspaces: &str, flags: &[&str]) -> Setup {
        let launcher =
            Launcher::new(binary).without_logins().dir(dir).config(TIMING).config(keyspaces);
        Setup {
            launcher: launcher.flags(&["--cluster-token", "bounds"]).flags(flags),
            dir: dir.to_owned(),
        }
    }

    /// The directory that contains all data directories.
    pub fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// Starts a new cluster, and waits until all nodes serve clients.
    pub async fn start<const N: usize>(&self) -> Result<[Node; N], String> {
        let mut prepared = self.launcher.clone().nodes(N).prepare().into_nodes();
        let nodes = std::array::from_fn(|_| self.spawn(prepared.remove(0)));
        for node in &nodes {
            node.caught_up().await?;
        }
        Ok(nodes)
    }

    /// Adds a learner to the cluster of `member`, and starts it. Returns the node and its ID.
    /// The other members reach it at `advertised`.
    pub async fn add(
        &self,
        member: &Node,
        name: &str,
        addresses: Addresses,
        advertised: &str,
    ) -> Result<(Node, u64), String> {
        let client = member.client();
        let url = format!("http://{advertised}");
        let id = until("the new member is added", async || {
            // An attempt without a response can have added it.
            let added = client.member_add(vec![url.clone()], true).await;
            let members = client.member_list().await.map_err(|error| error.to_string())?.members;
            let found = members.iter().find(|member| member.peer_ur_ls.contains(&url));
            found.map(|member| member.id).ok_or_else(|| format!("{added:?}"))
        });
        let id = id.await?;
        let mut node =
            member.new_member(name, Addresses { peer: advertised.to_owned(), ..addresses });
        node.listen_peer = addresses.peer;
        Ok((self.spawn(node), id))
    }

    fn spawn(&self, mut node: quorate_processes::Node) -> Node {
        // A run that passes deletes all data, but keeps the logs.
        node.data = self.data_dir().join(&node.name);
        node.spawn();
        Node(node)
    }
}

/// A node of the launcher, with waits that do not block: the clients run on the same thread.
pub struct Node(quorate_processes::Node);

impl Deref for Node {
    type Target = quorate_processes::Node;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Node {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

impl Node {
    /// A client of this node alone.
    pub fn client(&self) -> Client {
        connect([&self.addresses.client])
    }

    /// Sends `signal`, if there is one, and waits until the process has exited.
    pub async fn stop(&mut self, signal: Option<&str>) -> Result<(), String> {
        if !self.is_started() {
            return Ok(());
        }
        if let Some(signal) = signal {
            self.check_alive()?;
            self.signal(signal);
        }
        let goal = format!("{} exits", self.name);
        until(&goal, async || self.has_exited().then_some(()).ok_or("it still runs")).await?;
        self.wait();
        Ok(())
    }

    /// Fails if the process has exited although it was not stopped.
    pub fn check_alive(&mut self) -> Result<(), String> {
        if self.has_exited() { Err(self.exit_message()) } else { Ok(()) }
    }

    /// Waits until the node serves a linearizable read. Then it has all earlier writes of the
    /// default keyspace.
    pub async fn caught_up(&self) -> Result<(), String> {
        let client = self.client();
        let caught_up =
            until(&format!("{} has caught up", self.name), async || client.get("-").await).await;
        caught_up
            .map(drop)
            .map_err(|reason| format!("{reason}; its log ends with: {}", self.last_log_line()))
    }

    /// The revision that this node has applied.
    pub async fn revision(&self) -> Result<i64, String> {
        let request = RangeRequest { key: "-".into(), serializable: true, ..Default::default() };
        let response = self.client().range(request).await.map_err(|error| error.to_string())?;
        Ok(response.header.unwrap_or_default().revision)
    }

    /// How many lines of its log contain all these parts.
    pub fn count_in_log(&self, parts: &[&str]) -> usize {
        let log = self.log();
        log.lines().filter(|line| parts.iter().all(|part| line.contains(part))).count()
    }

    /// Waits until the data directory has at most `bound_bytes`. The error lists its large parts.
    pub async fn disk_within(&self, bound_bytes: u64) -> Result<(), String> {
        let goal =
            format!("the data directory of {} has at most {} MiB", self.name, bound_bytes / MIB);
        until(&goal, async || {
            let len_bytes = disk_len_bytes(&self.data);
            if len_bytes <= bound_bytes {
                return Ok(());
            }
            let spaces = fs::read_dir(self.data.join("tables")).into_iter().flatten().flatten();
            let spaces = spaces.map(|space| format!("tables/{}", space.file_name().display()));
            let describe =
                |part: String| format!("{part}: {}", disk_len_bytes(&self.data.join(&part)) / MIB);
            let parts: Vec<String> = spaces.chain(["log".to_owned()]).map(describe).collect();
            Err(format!("it has {} MiB ({})", len_bytes / MIB, parts.join(", ")))
        })
        .await
    }

    fn exit_message(&self) -> String {
        format!("{} has exited by itself: {}", self.name, self.last_log_line())
    }

    fn last_log_line(&self) -> String {
        self.log().lines().last().unwrap_or_default().to_owned()
    }
}
