//! The clusters on which Quorate is compared with Redis: `redis-diff`, `redis-suite` and
//! `redis-packages` share them.
//!
//! **Problem.** A keyspace must behave like one Redis, however it is stored. **Idea.** The same
//! tests run on the simplest keyspace, and on the one where a request travels furthest: it has
//! shards, and the client's node has no replica of any. Nodes are killed in between, and start
//! again with their data.

use crate::cluster::empty_dir;
use crate::process::status;
use quorate_processes::{Launcher, Supervisor};
use serde_json::Value;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};
use xtask::binary;

/// The options that [`Target::take`] knows.
pub const TARGET_USAGE: &str = "  --shards               use 16 shards on six nodes, through a node without a replica (one shard on three nodes)
  --binary FILE          test this binary (a new build)";

const KEYSPACE: &str =
    "[[keyspace]]\nname = \"redis\"\nlevel = \"linearizable\"\ndata = \"redis\"\n";
const SHARDS: &str = "shards = 16\nreplicas = 3\n";
/// The weight of all nodes but the first, which has 1. Then its share is much less than one
/// replica.
const HEAVY: &str = "100";
/// All nodes share the cores of one machine, which may be busy.
const TIMING: [&str; 2] = ["--election-timeout", "1500"];
/// How long a node that a test has killed by its process ID stays down.
const DOWNTIME: Duration = Duration::from_secs(3);
const READY_TIMEOUT: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(250);

/// How the keyspace is stored.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Kind {
    /// One shard on three nodes.
    #[default]
    OneShard,
    /// 16 shards with three replicas each, on six nodes. The first node has no replica.
    Sharded,
}

/// The cluster that the command line selects.
#[derive(Default)]
pub struct Target {
    pub kind: Kind,
    binary: Option<PathBuf>,
}

impl Target {
    /// Removes its options from the arguments, and returns the others.
    pub fn take(arguments: &[String]) -> (Target, Vec<String>) {
        let mut target = Target::default();
        let mut others = Vec::new();
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            match argument.as_str() {
                "--shards" => target.kind = Kind::Sharded,
                "--binary" if arguments.len() > 0 => {
                    target.binary = arguments.next().map(PathBuf::from);
                }
                _ => others.push(argument.clone()),
            }
        }
        (target, others)
    }

    /// The given binary, or a new build.
    ///
    /// # Errors
    /// If it does not build.
    pub fn binary(&self, root: &Path) -> Result<PathBuf, String> {
        self.binary.clone().map_or_else(|| binary::build(root), Ok)
    }
}

/// A server to compare with Redis.
pub enum Endpoint {
    /// Somebody else has started it, so it is not restarted.
    Given(SocketAddr, Kind),
    Started(RedisCluster),
}

impl Endpoint {
    /// The server at `HOST:PORT`, or a new cluster with its data in `dir`.
    ///
    /// # Errors
    /// If the address is invalid, or the cluster does not start.
    pub fn open(
        root: &Path,
        target: &Target,
        address: Option<&str>,
        dir: &Path,
    ) -> Result<Endpoint, String> {
        let Some(text) = address else {
            return RedisCluster::start(&target.binary(root)?, dir, target.kind, &[])
                .map(Endpoint::Started);
        };
        let found = text.to_socket_addrs().ok().and_then(|mut all| all.next());
        Ok(Endpoint::Given(
            found.ok_or_else(|| format!("{text:?} is not a valid address"))?,
            target.kind,
        ))
    }

    pub fn address(&self) -> SocketAddr {
        match self {
            Endpoint::Given(address, _) => *address,
            Endpoint::Started(cluster) => cluster.addresses[0],
        }
    }

    pub fn kind(&self) -> Kind {
        match self {
            Endpoint::Given(_, kind) => *kind,
            Endpoint::Started(cluster) => cluster.kind,
        }
    }

    /// Kills nodes and starts them again: all of them in even rounds, and otherwise one, in turn.
    ///
    /// # Errors
    /// If the cluster does not serve clients again, or a node has panicked.
    pub fn restart(&self, round: usize) -> Result<(), String> {
        let Endpoint::Started(cluster) = self else { return Ok(()) };
        let count = cluster.addresses.len();
        let is_chosen = |position| round.is_multiple_of(2) || position == (round / 2 + 1) % count;
        let mut nodes = cluster.nodes.cluster();
        let mut chosen: Vec<_> =
            nodes.iter_mut().enumerate().filter(|(at, _)| is_chosen(*at)).collect();
        chosen.iter_mut().for_each(|(_, node)| node.kill());
        chosen.iter_mut().for_each(|(_, node)| node.spawn());
        drop(nodes);
        cluster.wait_until_ready()
    }

    /// Changes the shards: converts the keyspace in every fourth round, beginning with the first,
    /// and otherwise splits one.
    ///
    /// # Errors
    /// The output of the command that failed.
    pub fn reshard(&self, round: u64) -> Result<(), String> {
        let Endpoint::Started(cluster) = self else { return Ok(()) };
        let convert =
            format!("keyspace alter redis --replicas 3 --shards {} --yes", 1 + round / 4 % 3);
        let line = if round.is_multiple_of(4) { &convert } else { "keyspace split redis --yes" };
        cluster.run(line)
    }

    /// Checks that no node has panicked.
    ///
    /// # Errors
    /// The log of such a node.
    pub fn check_logs(&self) -> Result<(), String> {
        if let Endpoint::Started(cluster) = self { cluster.check_logs() } else { Ok(()) }
    }
}

/// Nodes in separate processes. One that is killed starts again. All are stopped when this is
/// dropped.
pub struct RedisCluster {
    binary: PathBuf,
    kind: Kind,
    /// For Redis clients, one for each node.
    addresses: Vec<SocketAddr>,
    /// The first node's address for `quorate status`.
    client_address: String,
    nodes: Supervisor,
}

impl RedisCluster {
    /// Starts a cluster with empty data in `dir`, and more `flags` for each node. Returns when it
    /// serves clients.
    ///
    /// # Errors
    /// If it does not.
    pub fn start(
        binary: &Path,
        dir: &Path,
        kind: Kind,
        flags: &[&str],
    ) -> Result<RedisCluster, String> {
        let (count, shards) = if kind == Kind::Sharded { (6, SHARDS) } else { (3, "") };
        empty_dir(dir)?;
        let launcher = Launcher::new(binary)
            .without_logins()
            .nodes(count)
            .dir(dir)
            .config(KEYSPACE)
            .config(shards);
        let mut nodes = launcher.flags(&TIMING).flags(flags).prepare();
        for (at, node) in nodes.iter_mut().enumerate() {
            node.flag("--weight", if at == 0 { "1" } else { HEAVY }).spawn();
        }
        let cluster = RedisCluster {
            binary: binary.to_owned(),
            kind,
            addresses: nodes.iter().map(|node| node.addresses.redis_socket()).collect(),
            client_address: nodes[0].addresses.client.clone(),
            nodes: Supervisor::start(nodes, DOWNTIME),
        };
        cluster.wait_until_ready()?;
        Ok(cluster)
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The program with these arguments, which are separated by spaces, for this cluster.
    pub fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(line.split(' ')).args(["--endpoints", &self.client_address]);
        command
    }

    /// Runs such a command.
    ///
    /// # Errors
    /// What it has printed, if it fails.
    pub fn run(&self, line: &str) -> Result<(), String> {
        let output = self.command(line).output().map_err(|error| error.to_string())?;
        if output.status.success() {
            Ok(())
        } else {
            Err(format!("{line}: {}", String::from_utf8_lossy(&output.stderr)))
        }
    }

    /// The ports for Redis clients, one for each node.
    pub fn ports(&self) -> Vec<String> {
        self.addresses.iter().map(|address| address.port().to_string()).collect()
    }

    /// Waits until each node gets a reply from all shards, and the first one has no replica.
    fn wait_until_ready(&self) -> Result<(), String> {
        let begun = Instant::now();
        while !(self.addresses.iter().all(|address| reaches_all_shards(*address))
            && self.is_placed())
        {
            self.check_logs()?;
            if begun.elapsed() > READY_TIMEOUT {
                let status = status(&self.binary, &self.client_address)?;
                let findings = &status["findings"];
                let keyspaces = &status["keyspaces"];
                return Err(format!(
                    "the cluster is not ready after {READY_TIMEOUT:?}:\n{findings}\n{keyspaces}"
                ));
            }
            thread::sleep(POLL);
        }
        Ok(())
    }

    fn is_placed(&self) -> bool {
        let is_elsewhere = |shard: &Value| {
            shard["moving_to"].as_array().is_some_and(Vec::is_empty)
                && shard["replicas"]
                    .as_array()
                    .is_some_and(|nodes| nodes.iter().all(|node| node != "n1"))
        };
        self.kind == Kind::OneShard
            || status(&self.binary, &self.client_address).is_ok_and(|status| {
                let mut keyspaces = status["keyspaces"].as_array().into_iter().flatten();
                let shards = keyspaces
                    .find(|keyspace| keyspace["name"] == "redis")
                    .and_then(|keyspace| keyspace["shards"].as_array());
                shards.is_some_and(|shards| shards.iter().all(is_elsewhere))
            })
    }

    /// Checks that no node has panicked. Its restart would hide that.
    ///
    /// # Errors
    /// The log of such a node.
    pub fn check_logs(&self) -> Result<(), String> {
        let nodes = self.nodes.cluster();
        let panicked = nodes.iter().find(|node| node.log().contains("panicked"));
        panicked.map_or(Ok(()), |node| {
            Err(format!("a node has panicked: see {}", node.log_file().display()))
        })
    }
}

fn reaches_all_shards(address: SocketAddr) -> bool {
    let reply = || {
        let mut stream = TcpStream::connect(address).ok()?;
        stream.set_read_timeout(Some(READY_TIMEOUT)).ok()?;
        // After `ASKING`, a node that redirects clients also counts the keys of all shards.
        stream.write_all(b"ASKING\r\nDBSIZE\r\n").ok()?;
        BufReader::new(stream).lines().nth(1)?.ok()
    };
    reply().is_some_and(|reply| reply.starts_with(':'))
}

#[cfg(test)]
mod tests {
    use super::{Kind, Target};

    #[test]
    fn the_target_takes_only_its_own_options() {
        let arguments = ["--seed", "1", "--shards", "--binary", "q", "--binary"].map(str::to_owned);
        let (target, others) = Target::take(&arguments);
        assert_eq!((target.kind, target.binary), (Kind::Sharded, Some("q".into())));
        assert_eq!(others, ["--seed", "1", "--binary"]);
    }
}
