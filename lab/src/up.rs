//! `quorate up`: runs a whole cluster in one process, to try it out and for development.

use crate::children::{Children, ChildrenConfig, PID_FILE, port_of, reserve, reserve_port};
use crate::interactive;
use crate::local_cluster::{self, Published};
use crate::node_log::LOG_DIR;
use crate::pace::Slowdown;
use crate::regions::{self, RegionNetwork, round_trip};
use quorate_api::{ServerOptions, start_sagas};
use quorate_command::connection::DATA_DIR;
use quorate_command::failure::Failure;
use quorate_command::logging::LogArgs;
use quorate_command::output::counted;
use quorate_driver::{
    ChangeError, Handle, Member, NodeConfig, PeerSecret, Running, Timing, node_id, start,
};
use quorate_node::declaration::{Change, DEFAULT_KEYSPACE, Declarations};
use quorate_os::ReservedPort;
use quorate_redis_server::Memory;
use quorate_saga::driver::HostPattern;
use quorate_serve::maintenance::MaintenanceArgs;
use quorate_serve::open_files::OpenFiles;
use quorate_serve::redis_port::{Followers, RedisPort};
use quorate_serve::serving::{self, Served, StopSignals, declarations};
use quorate_serve::traces::{TraceArgs, Traces};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

const CLUSTER_FILE: &str = "cluster.toml";
const DEFAULT_PORT: u16 = 2379;
const DEFAULT_REDIS_PORT: u16 = 6379;
const DEFAULT_NODES: usize = 3;
const MAX_NODES: usize = 9;
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);

/// Start a durable local cluster, or resume it.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate up                        three nodes, data in ./quorate-data
  quorate up --nodes 1 --port 5000  one node, clients on port 5000
  quorate up --ephemeral            three nodes, data in memory
  quorate up --processes            one process for each node, so that you can kill one
  quorate up --config FILE          with the [[keyspace]] declarations in FILE
  quorate up --regions eu,na,ap     one node in each region, 80 ms apart
  quorate up --lab                  a page where a click cuts a link or stops a node

Ctrl-C stops the cluster. The next `quorate up` resumes it with its data and keyspaces.")]
#[command(mut_args(add_variable))]
pub struct Args {
    /// Number of nodes [default: 3, or as many as the data directory has]
    #[arg(long, value_name = "N")]
    nodes: Option<usize>,
    /// Client port of the first node; the others use the next free ports [default: 2379, or the
    /// next free one]
    #[arg(long)]
    port: Option<u16>,
    /// Port of the first node for Redis clients; the others use the next free ports [default: 6379,
    /// or the next free one]
    #[arg(long)]
    redis_port: Option<u16>,
    /// What a follower does with Redis commands that only the leader can execute
    #[arg(long, value_enum, default_value_t)]
    redis_followers: Followers,
    /// Directory for the data of all nodes
    #[arg(long = "data-dir", value_name = "DIR", default_value = DATA_DIR)]
    data: PathBuf,
    /// Keep all data in memory
    #[arg(long, conflicts_with = "data")]
    ephemeral: bool,
    /// Run each node in its own process, and write its process ID to DATA/NODE/pid, so that you can
    /// kill one; it restarts after a few seconds. The logs are in DATA/logs
    #[arg(long, conflicts_with = "ephemeral")]
    processes: bool,
    /// A TOML file with `[[keyspace]]` declarations; see `quorate keyspace explain --help`
    /// [default: that of the last run with the same data]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Simulate regions with these names, comma-separated. Nodes are named after their regions, and
    /// you can cut a region off while the cluster runs
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', value_parser = region_name, conflicts_with = "processes")]
    regions: Vec<String>,
    /// Round-trip time between regions
    #[arg(long, value_name = "TIME", default_value = "80ms", value_parser = round_trip, requires = "regions")]
    latency: Duration,
    /// Start a temporary cluster of three nodes, and a page on which you can cut links, stop nodes,
    /// and see what the clients of each consistency level get. --port is the port of the page
    /// [default: 2370, or the next free one]
    #[arg(long, conflicts_with_all = ["nodes", "redis_port", "redis_followers", "data", "ephemeral", "processes", "config", "regions"])]
    lab: bool,
    /// TOML file with the secrets, signing keys and certificates that sagas use for each host; see
    /// docs/using/sagas.md
    #[arg(long, value_name = "FILE")]
    saga_credentials: Option<PathBuf>,
    #[command(flatten)]
    maintenance: MaintenanceArgs,
    #[command(flatten)]
    log: LogArgs,
    #[command(flatten)]
    traces: TraceArgs,
}

/// The settings that all nodes share have the variables of `quorate serve`. The other flags
/// describe the cluster.
fn add_variable(flag: clap::Arg) -> clap::Arg {
    let of_cluster = [
        "nodes",
        "port",
        "redis-port",
        "data-dir",
        "ephemeral",
        "processes",
        "config",
        "regions",
        "latency",
        "lab",
    ];
    if flag.get_long().is_some_and(|long| of_cluster.contains(&long)) {
        flag
    } else {
        quorate_serve::variables::add(flag)
    }
}

fn region_name(text: &str) -> Result<String, &'static str> {
    let is_name =
        !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-');
    if is_name { Ok(text.to_owned()) } else { Err("use lowercase letters, such as eu,na,ap") }
}

/// The description of the cluster in a data directory.
#[derive(Serialize, Deserialize)]
struct ClusterFile {
    token: String,
    nodes: usize,
    /// The nodes belong to them in turn.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    regions: Vec<String>,
}

impl ClusterFile {
    /// The name of the node at `position`, which starts with its region, if there are any.
    fn name(&self, position: usize) -> String {
        match self.regions.get(position % self.regions.len().max(1)) {
            Some(region) => format!("{region}{}", position / self.regions.len() + 1),
            None => format!("n{}", position + 1),
        }
    }
}

/// The ports of the nodes, in their order.
struct Ports {
    clients: Vec<ReservedPort>,
    redis: Vec<ReservedPort>,
    peers: Vec<ReservedPort>,
}

impl Args {
    pub fn run(self) -> Result<(), Failure> {
        if self.lab {
            return serving::run(interactive::run(self.port));
        }
        // Two first starts at the same time would each create a cluster.
        let _lock = (!self.ephemeral).then(|| local_cluster::lock(&self.data)).transpose()?;
        serving::run(self.go())
    }

    /// Runs until it receives a signal to stop. Fails if the cluster cannot start or has to stop.
    async fn go(self) -> Result<(), Failure> {
        self.log.start("warn")?;
        let mut stop = StopSignals::listen()?;

        let config = match self.ephemeral {
            true => self.config.clone(),
            false => local_cluster::declaration_file(&self.data, self.config.as_deref()),
        };
        let declarations = declarations(config.as_deref())?;
        let cluster = self.cluster()?;

        let ports = Ports {
            clients: reserve("--port", self.port, DEFAULT_PORT, cluster.nodes)?,
            redis: reserve("--redis-port", self.redis_port, DEFAULT_REDIS_PORT, cluster.nodes)?,
            peers: (0..cluster.nodes).map(|_| reserve_port()).collect::<Result<_, _>>()?,
        };
        let mut members = members(&cluster, &ports);

        if self.processes {
            return self.run_processes(cluster, config, members, ports, stop).await;
        }

        let traces = self.traces.start()?;
        let redis_ports: Vec<u16> = ports.redis.iter().map(port_of).collect();
        let files = OpenFiles::raise(members.len(), redis_ports.len());
        let regions: Vec<&str> = cluster.regions.iter().map(String::as_str).collect();
        let network = match regions[..] {
            [] => None,
            _ => Some(RegionNetwork::start(self.latency, &regions, &mut members).await?),
        };

        let memory = Memory::default();
        let nodes = self.start_nodes(
            &cluster,
            &members,
            &redis_ports,
            &declarations,
            &traces,
            &memory,
            files,
            network.as_ref(),
        )?;
        let handles: Vec<Handle> = nodes.iter().map(|node| node.handle().clone()).collect();
        let mut served = self.start_front_ends(&handles, &ports, &memory, files)?;

        let started = Instant::now();
        let leader = wait_for_leader(&handles).await?;
        if let Some(file) = &self.config {
            apply(&handles[0], &declarations)
                .await
                .map_err(|error| Failure::new(format!("{}: {error}", file.display())))?;
        }

        let _published = self.publish(&members, config.as_deref())?;
        self.greet(&members, &redis_ports, &leader, started.elapsed());
        if let Some(network) = &network {
            println!(
                "Type `cut {}` to cut this region off, and `heal` to connect it again.",
                cluster.regions[0]
            );
            network.read_commands(cluster.regions.clone());
        }

        let outcome = served.until_stopped(&mut stop, &handles).await;

        eprintln!("stopping: transferring the leadership and writing the tables to disk …");
        served.stop().await;
        for node in nodes {
            node.shut_down().await;
        }
        drop(handles);
        traces.finish().await;
        outcome
    }

    /// Serves etcd clients and Redis clients of each node on its two ports.
    fn start_front_ends(
        &self,
        handles: &[Handle],
        ports: &Ports,
        memory: &Memory,
        files: OpenFiles,
    ) -> Result<Served, Failure> {
        let clients =
            ports.clients.iter().map(ReservedPort::listen).collect::<Result<Vec<_>, _>>()?;
        let fronts = handles.iter().cloned().zip(clients);
        let connections = files.connections();
        let front = |(handle, listener)| {
            let sagas = start_sagas(&handle, vec![HostPattern::ALL], self.saga_credentials.clone())
                .map_err(serving::no_sagas)?;
            let connections = connections.clone();
            let sagas = Some(sagas);
            let memory = memory.clone();
            Ok((
                handle,
                listener,
                ServerOptions { connections, sagas, memory, ..ServerOptions::default() },
            ))
        };
        let mut served = Served::start(fronts.map(front).collect::<Result<Vec<_>, Failure>>()?)?;
        for (handle, reserved) in handles.iter().zip(&ports.redis) {
            let address = reserved.address().to_string();
            let mut port =
                RedisPort::new(reserved.listen()?, address, self.redis_followers, memory.clone());
            files.limit_redis(&mut port.config);
            served.serve_redis(handle, port, None)?;
        }
        Ok(served)
    }

    /// Runs one process for each node, until it receives a signal to stop.
    async fn run_processes(
        &self,
        cluster: ClusterFile,
        declarations: Option<PathBuf>,
        members: Vec<Member>,
        ports: Ports,
        mut stop: StopSignals,
    ) -> Result<(), Failure> {
        let started = Instant::now();
        let redis_ports: Vec<u16> = ports.redis.iter().map(port_of).collect();
        let config = ChildrenConfig {
            token: cluster.token,
            members,
            join: None,
            slowdown: Slowdown::NONE,
            listen_peer: Vec::new(),
            redis: redis_ports.iter().copied().map(redis_address).collect(),
            ports: [ports.clients, ports.redis, ports.peers].into_iter().flatten().collect(),
            redis_followers: self.redis_followers,
            data: self.data.clone(),
            declarations,
            saga_credentials: self.saga_credentials.clone(),
            maintenance: self.maintenance.clone(),
            log: self.log.clone(),
            traces: self.traces.clone(),
        };
        let children = tokio::select! {
            children = Children::start(&config) => children?,
            // The children exit with this process, whatever they are doing.
            stopped = stop.wait(&[]) => return stopped,
        };
        let _published = self.publish(&config.members, config.declarations.as_deref())?;
        self.greet(&config.members, &redis_ports, "", started.elapsed());
        let pid_file = self.data.join(&config.members[0].name).join(PID_FILE);
        println!("To kill a node: kill -9 $(cat {})", pid_file.display());
        let outcome = stop.wait(&[]).await;
        eprintln!("stopping …");
        children.stop().await;
        outcome
    }

    fn start_nodes(
        &self,
        cluster: &ClusterFile,
        members: &[Member],
        redis_ports: &[u16],
        declarations: &Declarations,
        traces: &Traces,
        memory: &Memory,
        files: OpenFiles,
        network: Option<&RegionNetwork>,
    ) -> Result<Vec<Running>, Failure> {
        let maintenance = self.maintenance.options()?;
        let secret = PeerSecret::generate()?;
        let config = |member: &Member, redis_port, tracer| NodeConfig {
            name: member.name.clone(),
            cluster_token: cluster.token.clone(),
            members: members.to_vec(),
            join: Vec::new(),
            data_dir: (!self.ephemeral).then(|| self.data.join(&member.name)),
            listen_peer: network
                .and_then(|network| network.node_address(member))
                .or_else(|| Some(member.peer_address().to_owned())),
            peer_secret: Some(secret.clone()),
            redis_address: redis_address(redis_port),
            declarations: declarations.clone(),
            timing: network.map_or_else(Timing::default, |_| regions::timing(self.latency)),
            watch_progress_interval: None,
            maintenance: maintenance.clone(),
            memory_meter: Some(Arc::new(memory.clone())),
            open_files_max: Some(files.node_files_max()),
            tracer,
            ..NodeConfig::default()
        };

        members
            .iter()
            .zip(redis_ports)
            .map(|(member, redis_port)| {
                let tracer = traces.tracer(&member.name)?;
                start(&config(member, *redis_port, tracer))
                    .map_err(|error| Failure::new(format!("{}: {error}", member.name)))
            })
            .collect()
    }

    /// The cluster in the data directory, or a new one.
    fn cluster(&self) -> Result<ClusterFile, Failure> {
        let requested = self.nodes;
        if requested.is_some_and(|nodes| nodes == 0 || nodes > MAX_NODES) {
            return Err(Failure::Usage(format!("--nodes must be from 1 to {MAX_NODES}")));
        }

        let new = || {
            if requested.is_some_and(|nodes| nodes < self.regions.len()) {
                return Err(Failure::Usage(
                    "--nodes is less than the number of regions: each one needs a node".to_owned(),
                ));
            }
            let token = format!(
                "up-{:016x}",
                getrandom::u64().map_err(|error| Failure::new(error.to_string()))?
            );
            let nodes = requested.unwrap_or(DEFAULT_NODES.max(self.regions.len()));
            Ok(ClusterFile { token, nodes, regions: self.regions.clone() })
        };

        if self.ephemeral {
            return new();
        }

        let path = self.data.join(CLUSTER_FILE);
        let failed = |what: &str, error: &dyn std::fmt::Display| {
            Failure::new(format!("cannot {what} {}: {error}", path.display()))
        };
        match std::fs::read_to_string(&path) {
            Ok(text) => {
                let file: ClusterFile =
                    toml::from_str(&text).map_err(|error| failed("understand", &error))?;
                match requested {
                    Some(nodes) if nodes != file.nodes => Err(Failure::new(format!(
                        "{} contains a cluster of {} nodes, not {nodes}: remove --nodes, or choose another directory with --data-dir",
                        self.data.display(),
                        file.nodes
                    ))),
                    _ if !self.regions.is_empty() && self.regions != file.regions => {
                        Err(Failure::new(format!(
                            "{} contains a cluster with other regions: remove --regions, or choose another directory with --data-dir",
                            self.data.display()
                        )))
                    }
                    _ => Ok(file),
                }
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                let file = new()?;
                write_new(&path, &file).map_err(|error| failed("write", &error))?;
                Ok(file)
            }
            Err(error) => Err(failed("read", &error)),
        }
    }

    /// Saves the endpoints for other commands, and the keyspaces for the next run. An ephemeral
    /// cluster saves nothing.
    fn publish(
        &self,
        members: &[Member],
        declarations: Option<&Path>,
    ) -> Result<Option<Published>, Failure> {
        if self.ephemeral {
            return Ok(None);
        }
        let published = Published::new(&self.data, &endpoints(members), declarations);
        published.map(Some).map_err(|source| Failure::File { path: self.data.clone(), source })
    }

    fn greet(&self, members: &[Member], redis_ports: &[u16], leader: &str, took: Duration) {
        let endpoints = endpoints(members);
        println!(
            "A cluster of {} is ready ({} ms).",
            counted(members.len(), "node", "nodes"),
            took.as_millis()
        );
        println!();

        for (member, redis_port) in members.iter().zip(redis_ports) {
            let role = if member.name == leader { "  leader" } else { "" };
            println!(
                "  {}  clients {}  Redis clients 127.0.0.1:{redis_port}  peers {}{role}",
                member.name,
                member.client_urls.join(","),
                member.peer_address()
            );
        }

        match self.ephemeral {
            true => println!("\n  data in memory: it is lost when the cluster stops"),
            false => println!("\n  data in {}", self.data.display()),
        }
        if self.processes && !self.log.has_output() {
            println!("  logs in {}", self.data.join(LOG_DIR).display());
        }
        self.warn_of_other_servers(&endpoints, redis_ports);

        // The greeting may suggest killing the first node.
        if let Some(endpoint) = endpoints.get(usize::from(self.processes)).or(endpoints.first()) {
            println!("\nSee the cluster in a browser: http://{endpoint}/");
        }

        println!("\nTry, in another terminal in this directory:\n");
        let is_found = !self.ephemeral && self.data == Path::new(DATA_DIR);
        let flag =
            if is_found { String::new() } else { format!(" --endpoints {}", endpoints.join(",")) };
        for command in ["kv put greeting hello", "redis incr visits", "status"] {
            println!("  {} {command}{flag}", quorate_command::program());
        }

        if let Some(notice) = quorate_command::SLOW_BUILD {
            println!("\n{notice}");
        }
        let resumes = if self.ephemeral { "" } else { "; the same command resumes it" };
        println!("\nCtrl-C stops the cluster{resumes}.");
    }

    /// Warns if another server uses a default port: commands without a port connect to that server.
    fn warn_of_other_servers(&self, endpoints: &[&str], redis_ports: &[u16]) {
        let is_usual = |endpoint: &&str| endpoint.ends_with(&format!(":{DEFAULT_PORT}"));
        let others = [
            (
                self.port.is_none() && !endpoints.first().is_some_and(is_usual),
                DEFAULT_PORT,
                "etcdctl",
            ),
            (
                self.redis_port.is_none() && redis_ports.first() != Some(&DEFAULT_REDIS_PORT),
                DEFAULT_REDIS_PORT,
                "redis-cli",
            ),
        ];
        for (_, port, client) in others.iter().filter(|(is_taken, ..)| *is_taken) {
            println!(
                "\n  Port {port} is used by another server: `{client}` without a port connects to that server, not to this \
                 cluster."
            );
        }
    }
}

/// The nodes' client addresses.
fn endpoints(members: &[Member]) -> Vec<&str> {
    let urls = members.iter().flat_map(|member| &member.client_urls);
    urls.map(|url| url.trim_start_matches("http://")).collect()
}

fn redis_address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

fn write_new(path: &Path, file: &ClusterFile) -> std::io::Result<()> {
    let text = toml::to_string(file).map_err(std::io::Error::other)?;
    let temporary = path.with_extension("toml.new");
    std::fs::write(&temporary, text)?;
    std::fs::File::open(&temporary)?.sync_all()?;
    std::fs::rename(&temporary, path)?;
    std::fs::File::open(path.parent().expect("a file in a directory"))?.sync_all()
}

fn members(cluster: &ClusterFile, ports: &Ports) -> Vec<Member> {
    let member = |position: usize| {
        let name = cluster.name(position);
        Member {
            client_urls: vec![format!("http://{}", ports.clients[position].address())],
            ..Member::new(
                node_id(&cluster.token, &name),
                &name,
                &ports.peers[position].address().to_string(),
            )
        }
    };
    (0..cluster.nodes).map(member).collect()
}

/// Creates or alters the keyspaces that differ from those of an earlier run.
async fn apply(node: &Handle, declarations: &Declarations) -> Result<(), ChangeError> {
    for keyspace in declarations.iter() {
        if node.keyspace(&keyspace.name).is_some() {
            node.change_keyspace(|_| Ok(Change::Alter { keyspace: keyspace.clone() })).await?;
        } else {
            node.create_keyspace(keyspace).await?;
        }
    }
    Ok(())
}

/// Waits until all nodes agree on a leader of the default keyspace, and returns its name.
async fn wait_for_leader(nodes: &[Handle]) -> Result<String, Failure> {
    let deadline = tokio::time::Instant::now() + LEADER_TIMEOUT;
    let mut leader = None;
    for node in nodes {
        let keyspace = node.keyspace(DEFAULT_KEYSPACE).expect("the default keyspace always exists");
        let mut status = keyspace.first_shard().status();
        let known = status.wait_for(|status| status.leader.is_some());
        match tokio::time::timeout_at(deadline, known).await {
            Ok(Ok(status)) => leader = status.leader,
            _ => {
                return Err(Failure::new(format!(
                    "no leader was elected within {LEADER_TIMEOUT:?}"
                )));
            }
        }
        node.sync_catalog()
            .await
            .map_err(|failure| Failure::new(format!("the keyspaces are not ready: {failure}")))?;
    }
    let name = |id| {
        nodes[0].members().iter().find(|member| member.id == id).map(|member| member.name.clone())
    };
    Ok(leader.and_then(name).unwrap_or_default())
}
