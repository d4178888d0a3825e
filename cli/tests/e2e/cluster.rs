//! Three nodes, each a process with its data in a directory.

use crate::process::{Process, Turn, free_address, start, survey, take_turn};
use quorate_client::{Client, Config, Routing};
use quorate_health::status::KeyspaceStatus;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::time::sleep;

/// How many nodes a cluster has.
pub const NODES: usize = 3;
/// In the arguments for all nodes, it stands for another free address on each one.
pub const FREE_ADDRESS: &str = "FREE_ADDRESS";
/// How long a cluster may take to reach an expected state.
const TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a node may take to report its status.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

/// A cluster. Dropping it kills its processes and deletes its data.
pub struct Cluster {
    nodes: Vec<Node>,
    _dir: TempDir,
    _turn: Turn,
}

struct Node {
    endpoint: String,
    arguments: Vec<String>,
    log: PathBuf,
    process: Option<Process>,
}

impl Cluster {
    /// Starts all nodes on empty directories, and waits until they have a leader.
    pub async fn start() -> Self {
        Cluster::with(&[]).await
    }

    /// The same, with more arguments for `quorate serve`.
    pub async fn with(arguments: &[&str]) -> Self {
        Cluster::of(NODES, arguments).await
    }

    /// The same, with another number of nodes.
    pub async fn of(count: usize, arguments: &[&str]) -> Self {
        let turn = take_turn();
        let dir = tempfile::tempdir().unwrap();
        let peers: Vec<String> = (0..count).map(|_| free_address()).collect();
        let named = peers.iter().enumerate().map(|(at, peer)| format!("{}={peer}", name(at)));
        let members = named.collect::<Vec<_>>().join(",");
        let node = |at| {
            let endpoint = free_address();
            let data = dir.path().join(name(at));
            let own = ["--name", &name(at), "--data", data.to_str().unwrap(), "--listen-client", &endpoint];
            let all = ["serve", "--cluster", &members, "--cluster-token", "e2e"];
            let filled = |text: &str| if text == FREE_ADDRESS { free_address() } else { text.to_owned() };
            let arguments = [&all[..], &own, arguments].concat().into_iter().map(filled).collect();
            Node { endpoint, arguments, log: dir.path().join(name(at) + ".log"), process: None }
        };
        let nodes = (0..count).map(node).collect();
        let mut cluster = Cluster { nodes, _dir: dir, _turn: turn };
        cluster.start_all();
        cluster.leader().await;
        cluster
    }

    /// Starts every node that does not run, and waits until they serve.
    pub fn start_all(&mut self) {
        let mut started = Vec::new();
        for node in self.nodes.iter_mut().filter(|node| node.process.is_none()) {
            node.process = Some(start(&node.arguments, &node.log));
            started.push(node);
        }
        for node in started {
            node.process.as_mut().expect("just started").wait_for("ready: ");
        }
    }

    /// Starts one node, and does not wait for it.
    pub fn launch(&mut self, at: usize) {
        self.nodes[at].process = Some(start(&self.nodes[at].arguments, &self.nodes[at].log));
    }

    /// Kills a process without warning.
    pub fn kill(&mut self, at: usize) {
        self.nodes[at].process = None;
    }

    /// Kills all processes at once.
    pub fn kill_all(&mut self) {
        self.nodes.iter().for_each(|node| node.running().signal("KILL"));
        self.nodes.iter_mut().for_each(|node| node.process = None);
    }

    /// Suspends a process.
    pub fn pause(&self, at: usize) {
        self.nodes[at].running().signal("STOP");
    }

    /// Resumes a suspended process.
    pub fn resume(&self, at: usize) {
        self.nodes[at].running().signal("CONT");
    }

    /// Where one node serves clients.
    pub fn endpoint(&self, at: usize) -> &str {
        &self.nodes[at].endpoint
    }

    /// The value of a flag of one node.
    pub fn option(&self, at: usize, flag: &str) -> &str {
        self.nodes[at].arguments.iter().skip_while(|argument| *argument != flag).nth(1).unwrap()
    }

    /// All client endpoints, as a command-line argument.
    pub fn endpoints(&self) -> String {
        self.nodes.iter().map(|node| node.endpoint.as_str()).collect::<Vec<_>>().join(",")
    }

    /// What a node has written to its log.
    pub fn log(&self, at: usize) -> String {
        std::fs::read_to_string(&self.nodes[at].log).unwrap()
    }

    /// A client that takes turns among some nodes.
    pub fn client(&self, nodes: &[usize], timeout: Duration) -> Client {
        let mut config = Config::new(nodes.iter().map(|at| self.endpoint(*at)));
        config.routing = Routing::RoundRobin;
        config.timeout = timeout;
        Client::connect(config).unwrap()
    }

    /// The leader's position, once all running nodes agree on it.
    pub async fn leader(&self) -> usize {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            if let Some(leader) = self.agreed_leader().await {
                return leader;
            }
            assert!(Instant::now() < deadline, "the nodes do not agree on a leader");
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn agreed_leader(&self) -> Option<usize> {
        let mut leader = None;
        let mut own = None;
        for at in (0..self.nodes.len()).filter(|at| self.nodes[*at].process.is_some()) {
            let status = self.client(&[at], STATUS_TIMEOUT).status().await.ok()?;
            let member = status.header.as_ref()?.member_id;
            if status.leader == 0 || leader.is_some_and(|leader| leader != status.leader) {
                return None;
            }
            leader = Some(status.leader);
            if member == status.leader {
                own = Some(at);
            }
        }
        own
    }

    /// Waits until all nodes have applied the same entries, and returns each node's status of the default keyspace.
    pub async fn settled(&self) -> Vec<KeyspaceStatus> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let accounts = self.accounts();
            let replicas: Vec<_> = accounts.iter().filter_map(|of| of.shards[0].replica.as_ref()).collect();
            if replicas.len() == NODES
                && replicas.iter().all(|of| of.applied_index == replicas[0].commit_index)
            {
                return accounts;
            }
            assert!(Instant::now() < deadline, "the nodes do not catch up: {accounts:#?}");
            sleep(POLL_INTERVAL).await;
        }
    }

    /// What `quorate status` reports about the default keyspace on each node that responds.
    fn accounts(&self) -> Vec<KeyspaceStatus> {
        let statuses = survey(&self.endpoints()).endpoints.into_iter().filter_map(|endpoint| endpoint.status);
        statuses.filter_map(|status| status.keyspace("default").cloned()).collect()
    }
}

impl Node {
    fn running(&self) -> &Process {
        self.process.as_ref().expect("the test has started this node")
    }
}

/// All positions but one.
pub fn others(at: usize) -> Vec<usize> {
    (0..NODES).filter(|other| *other != at).collect()
}

fn name(at: usize) -> String {
    format!("n{}", at + 1)
}
