//! Clusters of the tested binary, with the parts that need a client.

use crate::harness::process::{
    POLL_INTERVAL, TIMEOUT, Turn, quorate, survey, take_turn, wait_until, without_login,
};
use quorate_client::{Client, Config, Routing, User};
use quorate_health::status::KeyspaceStatus;
use quorate_processes::{Launcher, ROOT_PASSWORD};
use quorate_redis_oracle::Connection;
use quorate_resp::{Protocol, Reply};
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How many nodes a cluster has by default.
pub const NODES: usize = 3;
/// How long a node may take to report its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// Three nodes with default settings.
pub fn launcher() -> Launcher {
    // The IDs of the nodes, and thus the places of shards, follow from the token.
    Launcher::new(env!("CARGO_BIN_EXE_quorate")).nodes(NODES).flags(&["--cluster-token", "e2e"])
}

/// Three nodes for a test that expects no failover. A busy machine stalls a leader for longer than
/// the default timeout.
pub fn steady() -> Launcher {
    launcher().flags(&["--election-timeout", "1000"])
}

/// One node with TLS.
pub fn secured() -> Launcher {
    launcher().nodes(1).tls()
}

/// The settings of a client that logs in as `root`, if its cluster requires that.
pub fn config_as_root(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Config {
    let mut config = Config::new(endpoints);
    config.user = Some(User { name: "root".to_owned(), password: ROOT_PASSWORD.to_owned() });
    config
}

/// A Redis client that has logged in as `root`, if its node requires that.
pub fn redis_as_root(address: SocketAddr) -> Connection {
    let mut connection = Connection::open(address, Protocol::Resp2);
    let needs_login = |reply| matches!(reply, Reply::Error(text) if text.starts_with(b"NOAUTH"));

    // The node may need a moment to learn of the user.
    wait_until("root has logged in", || {
        connection.send_request(&["AUTH".into(), "root".into(), ROOT_PASSWORD.into()]) == Reply::OK
            || !needs_login(connection.send_request(&["PING".into()]))
    });
    connection
}

/// A cluster that never runs beside a test that measures. Dropping it kills its processes and
/// deletes its data.
pub struct Cluster {
    nodes: quorate_processes::Cluster,
    _turn: Turn,
}

impl Deref for Cluster {
    type Target = quorate_processes::Cluster;

    fn deref(&self) -> &Self::Target {
        &self.nodes
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.nodes
    }
}

impl Cluster {
    /// Starts all nodes, and waits until they serve clients.
    pub fn start(launcher: &Launcher) -> Self {
        Cluster { _turn: take_turn(), nodes: launcher.start() }
    }

    /// Starts no node yet, so that the test can change single ones.
    pub fn prepare(launcher: &Launcher) -> Self {
        Cluster { _turn: take_turn(), nodes: launcher.prepare() }
    }

    /// Where one node serves clients.
    pub fn endpoint(&self, at: usize) -> &str {
        &self[at].addresses.client
    }

    /// The binary. It logs in as `root` only if this cluster has logins.
    pub fn command(&self) -> Command {
        if self.has_logins() { quorate() } else { without_login() }
    }

    /// A client that takes turns among some nodes.
    pub fn client(&self, nodes: &[usize], timeout: Duration) -> Client {
        let mut config = config_as_root(nodes.iter().map(|at| self.endpoint(*at)));
        config.user = config.user.filter(|_| self.has_logins());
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
        for at in (0..self.nodes.len()).filter(|at| self.nodes[*at].is_started()) {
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

    /// Waits until all nodes have applied the same entries, and returns each node's status of the
    /// default keyspace.
    pub async fn settled(&self) -> Vec<KeyspaceStatus> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let accounts = self.accounts();
            let replicas: Vec<_> = accounts
                .iter()
                .filter_map(|keyspace| keyspace.shards[0].replica.as_ref())
                .collect();
            if replicas.len() == NODES
                && replicas.iter().all(|replica| replica.applied_index == replicas[0].commit_index)
            {
                return accounts;
            }
            assert!(Instant::now() < deadline, "the nodes do not catch up: {accounts:#?}");
            sleep(POLL_INTERVAL).await;
        }
    }

    /// What `quorate status` reports about the default keyspace on each node that responds.
    fn accounts(&self) -> Vec<KeyspaceStatus> {
        let statuses =
            survey(&self.endpoints()).endpoints.into_iter().filter_map(|endpoint| endpoint.status);
        statuses.filter_map(|status| status.keyspace("default").cloned()).collect()
    }
}

/// All positions but one.
pub fn others(at: usize) -> Vec<usize> {
    (0..NODES).filter(|other| *other != at).collect()
}
