//! `quorate serve`: runs one node of a cluster.

use crate::exposure::Exposure;
use crate::limits::LimitArgs;
use crate::listening::{Endpoints, ListenArgs, reachable};
use crate::maintenance::MaintenanceArgs;
use crate::open_files::OpenFiles;
use crate::ready::{announce, notify_systemd, unless_paused};
use crate::redis_port::RedisArgs;
use crate::server_auth::ServerAuthArgs;
use crate::server_tls::ServerTlsArgs;
use crate::serving::{self, Served, StopSignals, with_redis};
use crate::start_report::report;
use crate::traces::{TraceArgs, Traces};
use crate::{restart, variables};
use quorate_api::{InitialRoot, PortProtocol, ServerOptions, StartingPort, start_sagas};
use quorate_command::args::{Period, or, parse_file};
use quorate_command::failure::Failure;
use quorate_command::logging::LogArgs;
use quorate_driver::{
    EntryId, Handle, Member, NodeConfig, PhiThreshold, Running, Timing, is_exposed, node_id,
};
use quorate_health::StartPhase;
use quorate_node::declaration::{DEFAULT_KEYSPACE, Declarations};
use quorate_saga::driver::HostPattern;
use quorate_tls::{Acceptor, HTTP, TlsOptions, warn_before_expiry};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;

/// A line on standard input with this prefix and a number sets the node's clock ahead by that many
/// milliseconds.
pub const CLOCK_AHEAD: &str = "clock-ahead-ms ";
const DEFAULT_NAME: &str = "n1";
const NO_PEER_URLS: &str = "use HOST:PORT without a scheme. Members need TCP, and use TLS with --peer-cert-file or \
                            --peer-auto-tls";

/// Run one node of a cluster.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate serve --name n1 --data-dir /var/lib/quorate \\
      --listen-client 10.0.0.1:2379 --listen-peer 10.0.0.1:2380 \\
      --cluster n1=10.0.0.1:2380,n2=10.0.0.2:2380,n3=10.0.0.3:2380 \\
      --cluster-token prod --peer-secret-file peer-secret \\
      --initial-root-password-file root-password
  quorate serve --config node.toml
  quorate serve --name n4 --listen-client 10.0.0.4:2379 \\
      --cluster n4=10.0.0.4:2380 --join 10.0.0.1:2380,10.0.0.2:2380 \\
      --peer-secret-file peer-secret

Each flag is also a variable, and a setting in the file. Flags override variables, and variables override the file:
  name = \"n1\"
  data-dir = \"/var/lib/quorate\"
  listen-client = \"10.0.0.1:2379\"
  listen-peer = \"10.0.0.1:2380\"
  cluster-token = \"prod\"
  peer-secret-file = \"/etc/quorate/peer-secret\"
  initial-root-password-file = \"/etc/quorate/root-password\"
  [cluster]
  n1 = \"10.0.0.1:2380\"
  n2 = \"10.0.0.2:2380\"
  n3 = \"10.0.0.3:2380\"
  [[keyspace]]
  name = \"catalog\"
  level = \"sequential\"

Start all initial members with the same cluster, token and keyspaces. Later, change the members with `quorate member`: add a new member there before it joins. The keyspaces in the file count only for a new cluster: change them with `quorate keyspace`.")]
pub struct Args {
    /// A TOML file with any of these settings, and the `[[keyspace]]` declarations of a new cluster
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    options: Options,
    /// Continue without writes that this node has lost: by a crash with durability = "memory", by a
    /// damaged log, or because its disk is an old copy. Use this for one start, and only if no
    /// member with these writes will return
    #[arg(long, help_heading = "Recovery")]
    accept_lost_writes: bool,
    /// Do not apply this log entry, at which the node crashes, but fetch a snapshot from a leader
    /// that has applied it. Nothing is lost. The node's log names the entry; see
    /// docs/operating/crash-loops.md
    #[arg(long, value_name = "ENTRY", value_delimiter = ',', help_heading = "Recovery")]
    fetch_snapshot: Vec<EntryId>,
    /// Skip this log entry, at which the nodes crash, and discard its writes. First stop all
    /// members, and then start all with this flag; see docs/operating/crash-loops.md
    #[arg(long, value_name = "ENTRY", value_delimiter = ',', help_heading = "Recovery")]
    skip_entry: Vec<EntryId>,
    /// Shut down cleanly when standard input closes
    #[arg(long, hide = true)]
    until_stdin_closes: bool,
}

/// On the command line or in the file.
#[derive(clap::Args, Serialize, Deserialize, Clone, Debug, Default)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Options {
    /// Name of this node in the cluster [default: n1]
    #[arg(long)]
    name: Option<String>,
    /// Data directory [default: quorate-data/NAME]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    #[serde(flatten)]
    listen: ListenArgs,
    #[command(flatten)]
    #[serde(flatten)]
    redis: RedisArgs,
    /// URL that clients use to reach this node [default: http:// or https:// and the listening
    /// address, or the peer host if it listens on all interfaces]
    #[arg(long, value_name = "URL")]
    advertise_client: Option<String>,
    /// Addresses to listen on for peers, comma-separated [default: this node's address in
    /// --cluster]
    #[arg(long, value_name = "HOST:PORT,…")]
    listen_peer: Option<String>,
    /// All initial members with their peer addresses, comma-separated; list a member with several
    /// addresses several times [default: this node alone]
    #[arg(long, value_name = "NAME=HOST:PORT,…", value_parser = parse_cluster)]
    cluster: Option<BTreeMap<String, String>>,
    /// Peer addresses of a running cluster to join; first run `quorate member add` there
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    join: Vec<String>,
    /// Region of this node, such as a data center: the copies of a keyspace with `replicas` are
    /// spread over the regions
    #[arg(long, value_name = "NAME")]
    region: Option<String>,
    /// This node's share of the data in keyspaces with `replicas`, relative to other nodes
    /// [default: 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=100))]
    weight: Option<u16>,
    /// Name of the cluster; nodes with different tokens never connect to each other [default:
    /// quorate]
    #[arg(long)]
    cluster_token: Option<String>,
    /// With `existing`, a node without data joins the other members, and never founds a cluster
    /// [default: new]
    #[arg(long, value_name = "new|existing", value_parser = ["new", "existing"])]
    cluster_state: Option<String>,
    /// File in which the node records that its cluster exists, so that an empty data directory
    /// never founds another. It must not be on the disk of that directory [default: none]
    #[arg(long, value_name = "FILE")]
    members_file: Option<PathBuf>,
    /// Log requests that take at least this long, with the likely cause [default: 300ms]
    #[arg(long, value_name = "TIME")]
    slow_request: Option<Period<1>>,
    /// Start threads for this many cores. It does not limit the CPU time [default: the cores that
    /// the process may use]
    #[arg(long, value_name = "N")]
    cores: Option<NonZero<u8>>,
    #[command(flatten)]
    #[serde(flatten)]
    limits: LimitArgs,
    /// A follower starts an election after one to two times this long without a heartbeat [default:
    /// 150ms]
    #[arg(long, value_name = "TIME")]
    election_timeout: Option<Period<1>>,
    /// Serve linearizable reads from the leader without contacting other members, assuming that
    /// clocks drift by less than this number of millionths [default: off]
    #[arg(long, value_name = "PPM")]
    lease_read_drift_ppm: Option<u32>,
    /// Also suspect a member when its φ, a measure of its silence, exceeds this number from 1 to
    /// 16; only failed probes declare it dead [default: off]
    #[arg(long, value_name = "N")]
    phi_threshold: Option<f64>,
    /// Origins of web pages that may use the HTTP API, comma-separated; `*` stands for all
    /// [default: none]
    #[arg(long, value_name = "ORIGIN,…")]
    cors: Option<String>,
    /// Do not serve the console, the web page that shows the cluster
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    no_console: Option<bool>,
    /// Host names that HTTP clients without TLS may use for this node, comma-separated; `*` stands
    /// for all [default: all; on the same machine, data is shown only for localhost]
    #[arg(long, value_name = "HOST,…")]
    host_whitelist: Option<String>,
    /// Hosts that sagas may call, comma-separated. Without a port, they may call all its ports; `*`
    /// stands for all hosts [default: all if only this machine can reach the client ports,
    /// otherwise none]
    #[arg(long, value_name = "HOST:PORT,…")]
    saga_hosts: Option<String>,
    /// TOML file with the secrets, signing keys and certificates that sagas use for each host; see
    /// docs/using/sagas.md
    #[arg(long, value_name = "FILE")]
    saga_credentials: Option<PathBuf>,
    #[command(flatten)]
    #[serde(flatten)]
    maintenance: MaintenanceArgs,
    #[command(flatten)]
    #[serde(flatten)]
    tls: ServerTlsArgs,
    #[command(flatten)]
    #[serde(flatten)]
    log: LogArgs,
    #[command(flatten)]
    #[serde(flatten)]
    traces: TraceArgs,
    #[command(flatten)]
    #[serde(flatten)]
    auth: ServerAuthArgs,
    /// Only in the file. Parsed by [`Declarations::parse`].
    #[arg(skip)]
    #[serde(default, skip_serializing)]
    keyspace: Vec<toml::Table>,
}

struct Settings {
    endpoints: Endpoints,
    redis: RedisArgs,
    client_tls: Option<TlsOptions>,
    serving: ServerOptions,
    initial_root: Option<InitialRoot>,
    trusts_client_network: bool,
    node: NodeConfig,
}

impl Settings {
    /// The client port that only the users of the cluster can protect, if there is one.
    fn exposure(&self) -> Option<Exposure> {
        if self.initial_root.is_some() {
            return None;
        }
        if self.client_tls.as_ref().is_some_and(|tls| tls.trusted_ca.is_some()) {
            return Exposure::find(self.endpoints.without_tls(), self.trusts_client_network);
        }
        let addresses = self.endpoints.with_data().chain(self.redis.tcp_address());
        Exposure::find(addresses, self.trusts_client_network)
    }
}

/// The hosts that sagas may call. Any client can define a saga, so a node that other machines can
/// reach calls only listed hosts.
fn callable_hosts(
    listed: Option<String>,
    endpoints: &Endpoints,
) -> Result<Vec<HostPattern>, Failure> {
    let parse = |host: &String| {
        host.parse().map_err(|error| Failure::Usage(format!("--saga-hosts: {error}")))
    };
    match listed {
        Some(hosts) => list(&hosts).iter().map(parse).collect(),
        None if endpoints.with_data().any(is_exposed) => Ok(Vec::new()),
        None => Ok(vec![HostPattern::ALL]),
    }
}

impl Args {
    /// Runs the node with flags that a command of `program` has read with [`variables::add`].
    pub fn run(self, program: &clap::Command) -> Result<(), Failure> {
        self.serve(variables::unknown(program)).map_err(|failure| match failure {
            Failure::Usage(error) => {
                Failure::Usage(format!("{error}{}", variables::notes(program, &error)))
            }
            Failure::Stopped(error) => {
                Failure::Stopped(format!("{error}{}", variables::notes(program, &error)))
            }
            other => other,
        })
    }

    /// Runs until it receives a signal to stop. Fails if the node cannot start or has to stop.
    pub(crate) fn serve(mut self, unknown_variables: Vec<String>) -> Result<(), Failure> {
        // The file comes before the runtime, whose threads depend on a setting.
        let check_settings = self.settings_check();
        let declarations = self.read_file()?;
        if let Some(cores) = self.options.cores {
            quorate_os::set_cores(cores.into());
        }

        serving::run(self.go(declarations, check_settings, unknown_variables))
    }

    async fn go(
        mut self,
        declarations: Declarations,
        check_settings: impl Fn() -> Result<(), String> + Send + 'static,
        unknown_variables: Vec<String>,
    ) -> Result<(), Failure> {
        self.options.log.start("info")?;
        log_notices(&unknown_variables);
        let traces = self.options.traces.start()?;

        let saga_hosts = self.options.saga_hosts.clone();
        let saga_credentials = self.options.saga_credentials.take();
        let mut stop = StopSignals::of_service()?;
        let socket_mode = self.options.listen.socket_mode()?;
        let settings = self.options.settings(declarations, self.accept_lost_writes)?;
        let exposure = settings.exposure();
        let Settings {
            endpoints,
            redis,
            client_tls,
            mut serving,
            initial_root,
            node: mut config,
            ..
        } = settings;
        exposure.iter().try_for_each(|exposure| exposure.check_before_start(&config))?;
        config.crash_loop.skipped = self.skip_entry;
        config.crash_loop.fetched = self.fetch_snapshot;
        config.tracer = traces.tracer(&config.name)?;

        let tls = load_certificates(client_tls.as_ref(), config.peer_tls.as_ref(), &mut serving)?;
        let mut ports = endpoints.bind(socket_mode)?;
        let me = config.members.iter().find(|member| member.name == config.name);
        let mut redis =
            redis.bind(&serving.memory, me.map_or("", Member::peer_address), socket_mode)?;

        let files = OpenFiles::raise(1, redis.iter().len());
        serving.connections = files.connections();
        serving.metrics_connections = files.metrics_connections();
        config.open_files_max = Some(files.node_files_max());
        if let Some(port) = &mut redis {
            files.limit_redis(&mut port.config);
        }

        config.redis_address = redis.as_ref().map(|port| port.address.clone()).unwrap_or_default();
        if let Some(me) = config.members.iter_mut().find(|member| member.name == config.name)
            && me.client_urls.is_empty()
        {
            me.client_urls = ports.client_urls(tls.is_some(), me.peer_address());
        }
        config.memory_meter = Some(Arc::new(serving.memory.clone()));
        config.available_memory_bytes = quorate_os::available_memory_bytes();
        // The nodes of `quorate up` get other peer ports at each start.
        config.guards_address &= !self.until_stdin_closes;

        let mut redis = redis.map(|port| port.listen(tls.clone())).transpose()?;
        let mut starting = ports.starting(tls.as_ref());
        starting.extend(redis.as_mut().map(|(listener, _)| StartingPort {
            listener,
            protocol: PortProtocol::Redis,
            tls: tls.clone(),
        }));
        let Some(running) = restart::start(config, &mut starting, &mut stop).await? else {
            return Ok(());
        };
        let handle = running.handle().clone();
        if let Some(outcome) = hold_back(&running, exposure, &mut starting, &mut stop).await {
            return end(running, outcome, async {}, traces).await;
        }

        crate::file_checks::start(&handle, serving.monitor.clone(), check_settings);
        let sagas = start_sagas(&handle, callable_hosts(saga_hosts, &endpoints)?, saga_credentials);
        serving.sagas = Some(sagas.map_err(serving::no_sagas)?);

        let fronts = ports.fronts(tls.as_ref(), &serving, handle.data_dir());
        let fronts = fronts.map(|(listener, options)| (handle.clone(), listener, options));
        let (open, is_open) = watch::channel(false);
        let mut served = Served::start_when(is_open, fronts);
        if let Some((listener, config)) = redis {
            served.serve_redis_on(&handle, listener, config);
        }
        let addresses = endpoints.urls(client_tls.is_some());
        let has_caught_up = serving.monitor.has_caught_up.subscribe();
        let opening = open_ports(&handle, initial_root, open, &addresses, has_caught_up);
        let opening = tokio::spawn(opening);

        let nodes = [handle];
        let outcome = tokio::select! {
            outcome = served.until_stopped(&mut stop, &nodes) => outcome,
            () = stdin_closed(), if self.until_stdin_closes => Ok(()),
        };
        opening.abort();
        end(running, outcome, served.stop(), traces).await
    }

    /// A function that reads the settings and the keys again, as the next start would.
    fn settings_check(&self) -> impl Fn() -> Result<(), String> + Send + use<> {
        let flags = self.options.clone();
        let file = self.config.clone();
        // Further lines can quote a secret from the file.
        move || {
            flags.check(file.as_deref()).map_err(|failure| {
                failure.to_string().lines().next().unwrap_or_default().to_owned()
            })
        }
    }

    /// Adds what is only in the file to the options. Returns the declared keyspaces.
    fn read_file(&mut self) -> Result<Declarations, Failure> {
        let Some(path) = &self.config else { return with_redis(Declarations::default()) };
        let (file, declarations) = Options::read(path)?;
        self.options = or(&self.options, &file)?;
        with_redis(declarations)
    }
}

fn log_notices(unknown_variables: &[String]) {
    if let Some(notice) = quorate_command::SLOW_BUILD {
        tracing::info!("{notice}");
    }
    for variable in unknown_variables {
        tracing::warn!(
            variable,
            "ignoring an unknown variable: `quorate serve --help` lists all names"
        );
    }
}

/// Keeps clients from a node that may not serve them. Returns `None` once it may, or else how the
/// process ends.
async fn hold_back(
    running: &Running,
    exposure: Option<Exposure>,
    ports: &mut [StartingPort<'_>],
    stop: &mut StopSignals,
) -> Option<Result<(), Failure>> {
    let node = running.handle();
    let stopped = stop.wait(std::slice::from_ref(node));
    if !running.may_serve() {
        return tokio::select! {
            outcome = stopped => Some(outcome),
            never = report(ports, || StartPhase::Repairing) => match never {},
        };
    }

    let exposure = exposure?;
    tokio::select! {
        outcome = stopped => Some(outcome),
        checked = exposure.check_users(node) => checked.err().map(Err),
    }
}

/// Stops the front ends and the node. Starts the program again if that repairs the failure in
/// `outcome`.
async fn end(
    running: Running,
    outcome: Result<(), Failure>,
    front_ends: impl Future<Output = ()>,
    traces: Traces,
) -> Result<(), Failure> {
    tracing::info!("stopping");
    let restarts = outcome.is_err() && running.handle().prepare_restart();
    if !restarts {
        notify_systemd("STOPPING=1");
    }
    front_ends.await;
    running.shut_down().await;
    traces.finish().await;
    if restarts { Err(restart::execute_again()) } else { outcome }
}

/// Admits clients, after access control is on if the node has an initial user. Then reports that
/// the node is ready.
fn open_ports(
    node: &Handle,
    initial_root: Option<InitialRoot>,
    open: watch::Sender<bool>,
    addresses: &str,
    has_caught_up: watch::Receiver<bool>,
) -> impl Future<Output = ()> + use<> {
    let default = node.keyspace(DEFAULT_KEYSPACE).expect("every node has the default keyspace");
    let name = node.name();
    let id = node.node_id();
    let cluster = node.cluster_id();
    let line =
        format!("ready: node {name} ({id}) of cluster {cluster} serves clients on {addresses}");
    let status = default.first_shard().status();
    let enabling = initial_root.map(|root| root.enable_access_control(default));
    let node = node.clone();
    let opening = async move {
        if let Some(enabling) = enabling {
            enabling.await;
        }
        open.send_replace(true);
        // A new cluster gets its keyspaces from its first leader.
        let _ = node.generations().wait_for(|_| node.declarations().version() > 0).await;
    };
    unless_paused(status.clone(), announce(status, opening, line, has_caught_up))
}

/// The parts of a node's configuration that other commands need.
pub struct NodeFiles {
    pub data: PathBuf,
    /// Files that only the node may read.
    pub secrets: Vec<PathBuf>,
    /// Where programs on this machine reach the node.
    pub endpoint: Option<String>,
}

impl NodeFiles {
    /// # Errors
    /// A [`Failure`] that says what is wrong with the configuration.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        let (options, _) = Options::read(path)?;
        Ok(NodeFiles {
            secrets: options
                .tls
                .secrets()
                .chain(options.auth.secret())
                .map(Path::to_owned)
                .collect(),
            data: options.data_dir(),
            endpoint: options.endpoint(),
        })
    }
}

impl Options {
    /// The settings and the keyspaces in a file.
    fn read(path: &Path) -> Result<(Self, Declarations), Failure> {
        let in_file =
            |error: &dyn std::fmt::Display| Failure::new(format!("{}: {error}", path.display()));
        let text = std::fs::read_to_string(path).map_err(|error| in_file(&error))?;
        let file: Options = parse_file(&text).map_err(|error| in_file(&error))?;
        let keyspaces = toml::to_string(&BTreeMap::from([("keyspace", &file.keyspace)]))
            .map_err(|error| in_file(&error))?;
        let declarations = Declarations::parse(&keyspaces).map_err(|error| in_file(&error))?;
        Ok((file, declarations))
    }

    /// Checks these flags together with a file. Changes nothing.
    fn check(&self, file: Option<&Path>) -> Result<(), Failure> {
        let options = match file {
            Some(path) => or(self, &Options::read(path)?.0)?,
            None => self.clone(),
        };
        options.check_peer_addresses()?;
        options.tls.peer_secret()?;
        options.auth.options()?;
        options.limits.storage()?;
        options.maintenance.options()?;
        options.redis.memory().map(drop)
    }

    fn data_dir(&self) -> PathBuf {
        let name = self.name.as_deref().unwrap_or(DEFAULT_NAME);
        self.data_dir.clone().unwrap_or_else(|| Path::new("quorate-data").join(name))
    }

    fn endpoint(&self) -> Option<String> {
        let endpoints = self.listen.endpoints();
        let address = endpoints.of_clients().next()?;
        let address =
            address.parse().map_or(address.to_owned(), |port| reachable(port, "localhost:"));
        Some(if self.tls.is_on_for_clients() { format!("https://{address}") } else { address })
    }

    /// Refuses URLs, because their schemes would have no effect.
    fn check_peer_addresses(&self) -> Result<(), Failure> {
        let listening = self.listen_peer.iter().map(|addresses| ("--listen-peer", addresses));
        let members = self
            .cluster
            .iter()
            .flat_map(BTreeMap::values)
            .map(|addresses| ("--cluster", addresses));
        let mut all =
            listening.chain(members).chain(self.join.iter().map(|address| ("--join", address)));
        match all.find(|(_, addresses)| addresses.contains("://")) {
            None => Ok(()),
            Some((flag, addresses)) => {
                Err(Failure::Usage(format!("{flag}: {addresses:?}: {NO_PEER_URLS}")))
            }
        }
    }

    fn settings(
        self,
        declarations: Declarations,
        allows_data_loss: bool,
    ) -> Result<Settings, Failure> {
        self.check_peer_addresses()?;
        let data = self.data_dir();
        let name = self.name.unwrap_or_else(|| DEFAULT_NAME.to_owned());
        let cluster_token = self.cluster_token.unwrap_or_else(|| "quorate".to_owned());
        let cluster =
            self.cluster.unwrap_or_else(|| BTreeMap::from([(name.clone(), String::new())]));

        let client_urls: Vec<String> = self.advertise_client.into_iter().collect();
        let member = |(member, address): (&String, &String)| {
            Member::new(node_id(&cluster_token, member), member, address)
        };
        let mut members: Vec<Member> = cluster.iter().map(member).collect();
        if let Some(me) = members.iter_mut().find(|member| member.name == name) {
            me.client_urls.clone_from(&client_urls);
            me.region = region(self.region)?;
            me.weight = self.weight.unwrap_or_default();
        }

        let own_address = cluster.get(&name).filter(|address| !address.is_empty()).cloned();
        let endpoints = self.listen.endpoints();
        let addresses: Vec<&str> =
            endpoints.of_clients().chain(client_urls.iter().map(String::as_str)).collect();
        let state = self.cluster_state;
        let join = joined(state.as_deref(), self.join, &cluster, &name);

        let client_tls = self.tls.for_clients(&data, &addresses)?;
        endpoints.check_tls(client_tls.is_some())?;

        let listen_peer = self.listen_peer.or_else(|| own_address.clone());
        let addresses: Vec<&str> = listen_peer
            .iter()
            .chain(&own_address)
            .flat_map(|addresses| addresses.split(','))
            .collect();
        let peer_tls = self.tls.for_peers(&data, &addresses)?;

        let node = NodeConfig {
            data_dir: Some(data),
            listen_peer,
            peer_tls,
            peer_secret: self.tls.peer_secret()?,
            peer_transition: self.tls.peer_transition(),
            trusts_peer_network: self.tls.trusts_peer_network(),
            name,
            cluster_token,
            members,
            join,
            cluster_exists: state.as_deref() == Some("existing"),
            members_file: self.members_file,
            guards_address: true,
            declarations,
            storage: self.limits.storage()?,
            timing: timing(self.election_timeout, self.lease_read_drift_ppm),
            phi_threshold: self.phi_threshold.map(phi_threshold).transpose()?,
            watch_progress_interval: self.limits.watch_progress_interval()?,
            maintenance: self.maintenance.options()?,
            allows_data_loss,
            audit_dir: self.limits.audit_dir.clone(),
            audit_len_bytes: self.limits.audit_bytes.map(|size| size.0),
            ..NodeConfig::default()
        };

        let mut serving = ServerOptions { auth: self.auth.options()?, ..ServerOptions::default() };
        serving.slow_call = self.slow_request.map_or(serving.slow_call, |Period(time)| time);
        serving.cors = self.cors.as_deref().map(list);
        serving.saga_hosts.extend(self.saga_hosts.as_deref().into_iter().flat_map(list));
        serving.console = self.no_console != Some(true);
        serving.host_whitelist = self.host_whitelist.as_deref().map(list);
        self.limits.apply(&mut serving);
        serving.memory = self.redis.memory()?;

        let initial_root = self.auth.initial_root(&serving.auth)?;
        let serving =
            ServerOptions { barrier: initial_root.as_ref().map(InitialRoot::barrier), ..serving };
        let trusts_client_network = self.auth.trusts_client_network();
        let redis = self.redis;
        Ok(Settings {
            endpoints,
            redis,
            client_tls,
            serving,
            initial_root,
            trusts_client_network,
            node,
        })
    }
}

/// Lets `serving` report the certificates of both ports, and warns before they expire. Returns the
/// acceptor for clients.
fn load_certificates(
    for_clients: Option<&TlsOptions>,
    for_peers: Option<&TlsOptions>,
    serving: &mut ServerOptions,
) -> Result<Option<Acceptor>, Failure> {
    let of_clients = acceptor("clients", for_clients, HTTP)?;
    let of_peers = acceptor("peers", for_peers, &[])?;
    serving.certificates.extend(of_clients.clone().map(|acceptor| ("clients", acceptor)));
    serving.certificates.extend(of_peers.map(|acceptor| ("peers", acceptor)));
    tokio::spawn(warn_before_expiry(for_clients.into_iter().chain(for_peers).cloned().collect()));
    Ok(of_clients)
}

fn acceptor(
    port: &str,
    tls: Option<&TlsOptions>,
    alpn: &'static [&'static str],
) -> Result<Option<Acceptor>, Failure> {
    let acceptor = tls.map(|options| Acceptor::new(options, alpn)).transpose();
    acceptor.map_err(|error| Failure::new(format!("TLS for {port}: {error}")))
}

/// The given region, if it is valid.
fn region(name: Option<String>) -> Result<String, Failure> {
    let name = name.unwrap_or_default();
    // These are the values that a label of Kubernetes can have.
    if name.len() <= 63 && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)) {
        return Ok(name);
    }
    Err(Failure::Usage(format!(
        "--region: {name:?} is invalid: use up to 63 letters, digits, '-', '_' and '.'"
    )))
}

/// The given threshold, if it is valid.
fn phi_threshold(phi: f64) -> Result<PhiThreshold, Failure> {
    // The cast saturates, and turns NaN into 0. So no invalid number ends up in the valid range.
    let threshold = PhiThreshold::from_thousandths((phi * 1e3).round() as u32);
    threshold.ok_or_else(|| {
        Failure::Usage(format!("--phi-threshold: {phi} is invalid: use a number from 1 to 16"))
    })
}

/// The given values, and defaults for the others.
fn timing(election_timeout: Option<Period<1>>, lease_read_drift_ppm: Option<u32>) -> Timing {
    let mut timing = Timing { lease_read_drift_ppm, ..Timing::default() };
    if let Some(Period(timeout)) = election_timeout {
        // One lost heartbeat must not cause an election.
        timing.heartbeat = timing.heartbeat.min(timeout / 3);
        timing.election_min = timeout;
        timing.election_max = timeout * 2;
    }
    timing
}

/// The members to contact in order to join a cluster. With `--cluster-state existing` and without
/// `--join`, these are all other members, as in etcd.
fn joined(
    state: Option<&str>,
    join: Vec<String>,
    cluster: &BTreeMap<String, String>,
    name: &str,
) -> Vec<String> {
    if state != Some("existing") || !join.is_empty() {
        return join;
    }
    let others = cluster.iter().filter(|(member, _)| *member != name);
    others.flat_map(|(_, addresses)| list(addresses)).collect()
}

/// Splits a comma-separated list.
fn list(text: &str) -> Vec<String> {
    text.split(',').map(|item| item.trim().to_owned()).filter(|item| !item.is_empty()).collect()
}

/// Waits until standard input is closed. Before that, the parent process can make the clock wrong,
/// to inject a fault.
async fn stdin_closed() {
    let (closed, waiting) = tokio::sync::oneshot::channel::<()>();
    // This needs its own thread, so that the process does not wait for it when it exits for another
    // reason.
    std::thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            if let Some(Ok(ahead_ms)) = line.strip_prefix(CLOCK_AHEAD).map(str::parse) {
                quorate_driver::set_clock_ahead(ahead_ms);
            }
        }
        drop(closed);
    });
    let _ = waiting.await;
}

/// The members' names and peer addresses. A member that is listed several times has several
/// addresses, comma-separated.
pub fn parse_cluster(text: &str) -> Result<BTreeMap<String, String>, String> {
    let mut cluster: BTreeMap<String, String> = BTreeMap::new();
    for member in text.split(',') {
        let parts = member
            .split_once('=')
            .filter(|(name, address)| !name.is_empty() && address.contains(':'));
        let Some((name, address)) = parts else {
            return Err(format!("{member:?} does not have the form NAME=HOST:PORT"));
        };
        if address.contains("://") {
            return Err(format!("{member:?}: {NO_PEER_URLS}"));
        }
        let addresses = cluster.entry(name.to_owned()).or_default();
        if !addresses.is_empty() {
            addresses.push(',');
        }
        addresses.push_str(address);
    }
    Ok(cluster)
}

#[cfg(test)]
mod tests {
    use super::{Options, parse_cluster};
    use quorate_command::args::{or, parse_file};
    use quorate_node::declaration::Declarations;

    #[test]
    fn an_address_that_asks_for_tls_never_serves_plain_text() {
        let refusal = |text: &str| {
            let options: Options = parse_file(text).expect("valid settings");
            options
                .settings(Declarations::default(), false)
                .err()
                .map(|failure| failure.to_string())
        };
        for (settings, advice) in [
            ("listen-client = 'a:1,https://b:2'", "set --cert-file"),
            ("listen-client = 'unixs://a'", "set --cert-file"),
            ("listen-client-http = 'https://a:1'", "set --cert-file"),
            ("listen-metrics = 'https://a:1'", "set --cert-file"),
            ("listen-peer = 'https://a:1'", "--peer-cert-file"),
            ("listen-peer = 'unix://a'", "need TCP"),
            ("join = 'https://a:1'", "--peer-cert-file"),
            ("cluster = { n1 = 'https://a:1' }", "--peer-cert-file"),
        ] {
            assert!(refusal(settings).is_some_and(|error| error.contains(advice)), "{settings}");
        }
        assert_eq!(
            refusal("listen-client = 'https://a:1,unixs://b'\ncert-file = 'c'\nkey-file = 'k'"),
            None
        );
    }

    #[test]
    fn each_client_port_beyond_loopback_needs_protection() {
        let is_exposed = |text: &str| {
            let options: Options = parse_file(text).expect("valid settings");
            options.settings(Declarations::default(), false).expect("valid").exposure().is_some()
        };
        let tls = "cert-file = 'c'\nkey-file = 'k'";
        let mutual = &format!("{tls}\ntrusted-ca-file = 'a'");
        for (ports, more, expect) in [
            ("listen-client = '127.0.0.1:1,[::1]:1,unix://a'", "listen-redis = 'unix://b'", false),
            ("listen-metrics = '0.0.0.0:1'", "", false),
            ("listen-client = '127.0.0.1:1,10.0.0.1:1'", "", true),
            ("listen-client-http = '[::]:1'", "", true),
            ("listen-redis = 'unix://b,0.0.0.0:1'", "", true),
            ("listen-client = '0.0.0.0:1'", tls, true),
            ("listen-client = '0.0.0.0:1'\nlisten-redis = '0.0.0.0:2'", mutual, false),
            ("listen-client = '0.0.0.0:1,http://0.0.0.0:2'", mutual, true),
        ] {
            assert_eq!(is_exposed(&format!("{ports}\n{more}")), expect, "{ports} {more}");
        }
    }

    #[test]
    fn the_phi_threshold_is_off_or_between_1_and_16() {
        let thousandths = |text: &str| {
            let options: Options = parse_file(text).expect("a number");
            let options = or(&Options::default(), &options).expect("the settings merge");
            let settings = options
                .settings(Declarations::default(), false)
                .map_err(|error| error.to_string())?;
            Ok::<_, String>(settings.node.phi_threshold.map(|threshold| threshold.thousandths()))
        };
        assert_eq!(thousandths(""), Ok(None));
        for (value, expected) in [("1", 1_000), ("2.5", 2_500), ("16", 16_000)] {
            assert_eq!(thousandths(&format!("phi-threshold = {value}")), Ok(Some(expected)));
        }
        for value in ["0", "0.9", "-3", "16.1", "1e30", "inf", "nan"] {
            let found = thousandths(&format!("phi-threshold = {value}"));
            assert!(found.is_err_and(|error| error.contains("from 1 to 16")), "{value}");
        }
    }

    #[test]
    fn a_value_of_the_wrong_type_is_named() {
        for key in ["unix-socket-mode", "cert-file", "name"] {
            let error =
                parse_file::<Options>(&format!("weight = 1\n{key} = 660")).expect_err("no string");
            assert!(error.to_string().starts_with(&format!("{key}: invalid type")), "{error}");
        }
    }

    #[test]
    fn the_helm_chart_has_the_schema_of_a_keyspace() {
        const START: &str = "\n    \"keyspace\": ";
        let path =
            concat!(env!("CARGO_MANIFEST_DIR"), "/../../packaging/helm/quorate/values.schema.json");
        let found = std::fs::read_to_string(path).expect("the chart has a schema");
        let (before, rest) = found.split_once(START).expect("it defines a keyspace");
        let (_, after) = rest.split_once("\n    }").expect("the definition ends");
        let schema =
            format!("{:#}", quorate_node::declaration::Keyspace::schema()).replace('\n', "\n    ");
        let generated = [before, START, &schema, after].concat();
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(path, generated).expect("it can be written");
        } else {
            assert!(found == generated, "run: UPDATE=1 cargo test -p quorate-serve helm_chart");
        }
    }

    #[test]
    fn a_list_in_the_file_is_text_or_an_array() {
        let read = |text: &str| {
            let options = parse_file::<Options>(text).map_err(|error| error.to_string())?;
            let options = or(&Options::default(), &options).map_err(|error| error.to_string())?;
            toml::to_string(&options).map_err(|error| error.to_string())
        };
        let lists = ["join", "listen-client", "listen-peer", "saga-hosts", "peer-cert-allowed-cn"];
        for name in lists {
            let text = read(&format!("{name} = \"a:1,b:2\""));
            assert_eq!(text, read(&format!("{name} = [\"a:1\", \"b:2\"]")), "{name}");
            assert!(text.is_ok_and(|text| text.contains("b:2")), "{name}");
        }
        let wrong = read("join = 5").expect_err("no list");
        assert!(wrong.contains("join"), "{wrong}");
    }

    #[test]
    fn the_packaged_settings_and_their_suggestions_are_valid() {
        let text = include_str!("../../../packaging/quorate.toml");
        parse_file::<Options>(text).expect("the settings are valid");
        let is_setting = |line: &&str| line.starts_with('[') || line.contains(" = ");
        let suggested: Vec<_> =
            text.lines().filter_map(|line| line.strip_prefix("# ")).filter(is_setting).collect();
        let suggested: Options =
            parse_file(&suggested.join("\n")).expect("the suggestions are valid");
        assert_eq!(suggested.cluster.map(|cluster| cluster.len()), Some(3));
    }

    #[test]
    fn clusters_are_understood_or_refused() {
        let cluster = parse_cluster("a=h:1,b=h:2,a=i:1").expect("two members");
        assert_eq!(
            cluster.into_iter().collect::<Vec<_>>(),
            [("a".into(), "h:1,i:1".into()), ("b".into(), "h:2".into())]
        );
        assert!(parse_cluster("a").is_err());
        assert!(parse_cluster("a=h").is_err());
        assert!(parse_cluster("a=https://h:1").is_err());
        assert!(parse_cluster("").is_err());
    }
}
