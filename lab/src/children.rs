//! Runs each node in its own process, so that you can kill one and watch it restart.
//!
//! A child shuts down cleanly when its standard input closes. So all children stop with their
//! parent, however the parent exits.

use crate::node_log::NodeLog;
use crate::pace::Slowdown;
use futures_util::future::try_join_all;
use quorate_command::args::flags;
use quorate_command::failure::Failure;
use quorate_command::logging::{LOG_VARIABLE, LogArgs};
use quorate_driver::{Member, PeerSecret, Timing, node_id};
use quorate_os::ReservedPort;
use quorate_serve::maintenance::MaintenanceArgs;
use quorate_serve::node::CLOCK_AHEAD;
use quorate_serve::redis_port::Followers;
use quorate_serve::traces::TraceArgs;
use rustix::process::{self, Pid};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

/// In the data directory of each node.
pub(crate) const PID_FILE: &str = "pid";
/// How often to report that a child is not ready yet. It may have much data to load.
const REASSURANCE: Duration = Duration::from_secs(20);
/// How long a child may take to stop before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a killed node stays down, so that you can watch the other nodes meanwhile.
const RESTART_PAUSE: Duration = Duration::from_secs(5);
/// A node that shuts down cleanly so soon after its start was removed from the cluster. A restart
/// would not help.
const NOTHING_TO_DO: Duration = Duration::from_secs(3);
/// How often the size of a log is checked.
const ROTATION_INTERVAL: Duration = Duration::from_secs(5);
/// Demos print their own events in this column.
const EVENT_INDENT: &str = "        ";

/// Settings that all children share.
pub(crate) struct ChildrenConfig {
    pub(crate) token: String,
    pub(crate) members: Vec<Member>,
    /// The peer address of a running cluster that they join.
    pub(crate) join: Option<String>,
    /// Where the members listen for each other, in their order. Empty: at their peer addresses.
    pub(crate) listen_peer: Vec<String>,
    /// The address for Redis clients of each member, in the order of the members.
    pub(crate) redis: Vec<String>,
    pub(crate) redis_followers: Followers,
    /// The parent of the members' data directories, which have the members' names.
    pub(crate) data: PathBuf,
    /// The file with the `[[keyspace]]` declarations.
    pub(crate) declarations: Option<PathBuf>,
    pub(crate) saga_credentials: Option<PathBuf>,
    pub(crate) maintenance: MaintenanceArgs,
    pub(crate) log: LogArgs,
    pub(crate) traces: TraceArgs,
    /// It applies to the election timeout.
    pub(crate) slowdown: Slowdown,
    /// The ports of all addresses above.
    pub(crate) ports: Arc<[ReservedPort]>,
}

impl ChildrenConfig {
    /// A new cluster on this machine with one node for each name, and its data in `dir`.
    ///
    /// # Errors
    /// A [`Failure`] if there is no free port.
    pub(crate) fn temporary(
        dir: &Path,
        names: &[&str],
        slowdown: Slowdown,
    ) -> Result<ChildrenConfig, Failure> {
        let token = "temporary".to_owned();
        let mut members = Vec::new();
        let mut redis = Vec::new();
        let mut ports = Vec::new();
        for name in names {
            let reserved = [reserve_port()?, reserve_port()?, reserve_port()?];
            let [client, peer, for_redis] =
                reserved.each_ref().map(|port| port.address().to_string());
            let client_urls = vec![format!("http://{client}")];
            members.push(Member { client_urls, ..Member::new(node_id(&token, name), name, &peer) });
            redis.push(for_redis);
            ports.extend(reserved);
        }

        Ok(ChildrenConfig {
            redis,
            slowdown,
            ports: ports.into(),
            token,
            members,
            join: None,
            listen_peer: Vec::new(),
            redis_followers: Followers::Redirect,
            data: dir.to_owned(),
            declarations: None,
            saga_credentials: None,
            maintenance: MaintenanceArgs::default(),
            log: LogArgs::default(),
            traces: TraceArgs::default(),
        })
    }
}

pub(crate) fn reserve_port() -> Result<ReservedPort, Failure> {
    ReservedPort::any().map_err(|error| Failure::new(format!("no port is free: {error}")))
}

/// Reserves `port`, or else the next free port from `default` on, and the next free ones after it.
pub(crate) fn reserve(
    flag: &str,
    port: Option<u16>,
    default: u16,
    count: usize,
) -> Result<Vec<ReservedPort>, Failure> {
    let first = port.unwrap_or(default);
    let mut next = first;
    let mut ports = Vec::new();
    for _ in 0..count {
        let reserved = ReservedPort::at_or_after(next).map_err(|error| {
            Failure::new(format!(
                "no free port from {next} on: {error}; choose another one with {flag}"
            ))
        })?;
        next = port_of(&reserved).saturating_add(1);
        ports.push(reserved);
    }
    if port.is_some_and(|port| port != port_of(&ports[0])) {
        return Err(Failure::new(format!(
            "port {first} is in use; choose another one with {flag}"
        )));
    }
    Ok(ports)
}

pub(crate) fn port_of(reserved: &ReservedPort) -> u16 {
    reserved.address().port()
}

/// What a signal does to a child.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Signal {
    /// It stops at once, as if it had crashed, and is restarted after a moment. Then its clock is
    /// right.
    Kill,
    /// It does nothing until [`Signal::Resume`].
    Pause,
    Resume,
    /// Its wall clock becomes wrong.
    ClockAhead(Duration),
}

impl Signal {
    /// `input` is that of the process.
    async fn send(self, process: &Child, input: Option<&mut ChildStdin>) {
        let signal = match self {
            Signal::ClockAhead(ahead) => {
                let line = format!("{CLOCK_AHEAD}{}\n", ahead.as_millis());
                if let Some(input) = input
                    && let Err(error) = input.write_all(line.as_bytes()).await
                {
                    eprintln!("cannot change the clock of a node: {error}");
                }
                return;
            }
            Signal::Kill => process::Signal::KILL,
            Signal::Pause => process::Signal::STOP,
            Signal::Resume => process::Signal::CONT,
        };
        // Until the child was waited for, no other process gets its id.
        let id = process.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        if let Some(Err(error)) = id.map(|id| process::kill_process(id, signal)) {
            eprintln!("cannot send a signal to a node: {error}");
        }
    }
}

/// To the task of each child, in the order of the members.
#[derive(Clone, Default)]
pub(crate) struct Signals(Vec<mpsc::UnboundedSender<Signal>>);

impl Signals {
    /// Sends a signal to a child, by its member's position.
    pub(crate) fn send(&self, position: usize, signal: Signal) {
        // A child that was removed from the cluster gets no signals.
        let _ = self.0[position].send(signal);
    }
}

/// Running children. A task for each one restarts it when it exits.
pub(crate) struct Children {
    stop: watch::Sender<bool>,
    tasks: JoinSet<()>,
    pub(crate) signals: Signals,
    /// Their process ids at the start, in the order of the members.
    pub(crate) pids: Vec<u32>,
    /// A killed node needs its ports again.
    _ports: Arc<[ReservedPort]>,
}

impl Children {
    /// Starts all children and waits until each one is ready.
    pub(crate) async fn start(config: &ChildrenConfig) -> Result<Self, Failure> {
        let program = std::env::current_exe()?;
        PeerSecret::create_file(&secret_file(config))?;
        let (stop, stopped) = watch::channel(false);
        let mut children = Children {
            stop,
            tasks: JoinSet::new(),
            signals: Signals::default(),
            pids: Vec::new(),
            _ports: config.ports.clone(),
        };
        let mut starting = Vec::new();
        for (position, (member, redis)) in config.members.iter().zip(&config.redis).enumerate() {
            let mut arguments = arguments(config, member, redis)?;
            if let Some(address) = config.listen_peer.get(position) {
                arguments.extend(["--listen-peer".to_owned(), address.clone()]);
            }
            let node = Supervisor {
                name: member.name.clone(),
                program: program.clone(),
                arguments,
                pid_file: PidFile(config.data.join(&member.name).join(PID_FILE)),
                log: (!config.log.has_output()).then(|| NodeLog::new(&config.data, &member.name)),
            };
            node.pid_file.remove();
            starting.push((node.spawn()?, node));
        }

        // If one fails, the others may wait for it forever.
        try_join_all(starting.iter_mut().map(|(process, node)| node.wait_until_ready(process)))
            .await?;

        for (process, node) in starting {
            let (sender, signals) = mpsc::unbounded_channel();
            children.pids.push(process.id().unwrap_or_default());
            children.signals.0.push(sender);
            children.tasks.spawn(node.supervise(process, stopped.clone(), signals));
        }
        Ok(children)
    }

    /// Shuts down all children cleanly.
    pub(crate) async fn stop(mut self) {
        self.stop.send_replace(true);
        while self.tasks.join_next().await.is_some() {}
    }
}

/// The file with the process id of a running node.
struct PidFile(PathBuf);

impl PidFile {
    /// The node must be ready: it accepts no unknown files in a new data directory.
    fn write(&self, process: &Child) -> Result<(), Failure> {
        let id = process.id().unwrap_or_default();
        fs::write(&self.0, format!("{id}\n"))
            .map_err(|source| Failure::File { path: self.0.clone(), source })
    }

    /// Another process can get the same id once the node has exited.
    fn remove(&self) {
        let _ = fs::remove_file(&self.0);
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        self.remove();
    }
}

/// The file with the peer secret, so that other users of this host cannot act as a member.
fn secret_file(config: &ChildrenConfig) -> PathBuf {
    config.data.join("peer-secret")
}

fn arguments(
    config: &ChildrenConfig,
    member: &Member,
    redis: &str,
) -> Result<Vec<String>, Failure> {
    let cluster: Vec<String> = config
        .members
        .iter()
        .map(|member| format!("{}={}", member.name, member.peer_address()))
        .collect();
    let client = member.client_urls.first().map_or("", |url| url.trim_start_matches("http://"));
    let mut arguments: Vec<String> = ["serve", "--until-stdin-closes"].map(str::to_owned).to_vec();
    let mut flag = |name: &str, value: String| arguments.extend([name.to_owned(), value]);
    flag("--name", member.name.clone());
    flag("--data-dir", config.data.join(&member.name).display().to_string());
    flag("--listen-client", client.to_owned());
    flag("--listen-redis", redis.to_owned());
    flag("--redis-followers", config.redis_followers.name().to_owned());
    flag("--cluster", cluster.join(","));
    flag("--cluster-token", config.token.clone());
    flag("--peer-secret-file", secret_file(config).display().to_string());
    let election_timeout = config.slowdown.stretch(Timing::default().election_min);
    flag("--election-timeout", format!("{}ms", election_timeout.as_millis()));
    if let Some(address) = &config.join {
        flag("--join", address.clone());
    }
    if let Some(file) = &config.declarations {
        flag("--config", file.display().to_string());
    }
    if let Some(file) = &config.saga_credentials {
        flag("--saga-credentials", file.display().to_string());
    }
    arguments.extend(flags(&config.maintenance)?);
    arguments.extend(flags(&config.log)?);
    arguments.extend(flags(&config.traces)?);
    Ok(arguments)
}

/// Starts the process of one node, and restarts it when it exits.
struct Supervisor {
    name: String,
    program: PathBuf,
    arguments: Vec<String>,
    pid_file: PidFile,
    /// `None` with `--log-output`.
    log: Option<NodeLog>,
}

impl Supervisor {
    fn spawn(&self) -> Result<Child, Failure> {
        let mut command = Command::new(&self.program);
        // Variables that are meant for another node must not change the settings of these.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with(quorate_serve::variables::PREFIX)
                && name != LOG_VARIABLE
            {
                command.env_remove(name);
            }
        }
        if let Some(log) = &self.log {
            command.stderr(log.open()?);
        }

        command.args(&self.arguments).stdin(Stdio::piped()).stdout(Stdio::piped());
        let process = command.process_group(0).kill_on_drop(true).spawn();
        process.map_err(|error| {
            Failure::new(format!("cannot start {}: {error}", self.program.display()))
        })
    }

    /// Waits until the child reports that it is ready, or exits.
    async fn wait_until_ready(&self, process: &mut Child) -> Result<(), Failure> {
        let name = &self.name;
        let mut lines = BufReader::new(process.stdout.take().expect("it is piped")).lines();
        loop {
            match tokio::time::timeout(REASSURANCE, lines.next_line()).await {
                Ok(Ok(Some(line))) if line.starts_with("ready") => {
                    return self.pid_file.write(process);
                }
                Ok(_) => {
                    return Err(Failure::new(format!(
                        "{name} did not start: {}",
                        self.last_error()
                    )));
                }
                Err(_) => eprintln!("{name} is still loading its data …"),
            }
        }
    }

    fn last_error(&self) -> String {
        let error = self.log.as_ref().and_then(|log| log.last_error().ok());
        error.unwrap_or_else(|| "see its message above".to_owned())
    }

    async fn supervise(
        self,
        mut process: Child,
        mut stopped: watch::Receiver<bool>,
        mut signals: mpsc::UnboundedReceiver<Signal>,
    ) {
        let name = &self.name;
        let mut started_at = Instant::now();
        while let Some(status) = self.wait_for_exit(&mut process, &mut stopped, &mut signals).await
        {
            self.pid_file.remove();

            let how = match status {
                Ok(status) if status.success() && started_at.elapsed() < NOTHING_TO_DO => {
                    eprintln!(
                        "{name} exited soon after its start, as removed members do; it is not restarted"
                    );
                    return;
                }
                Ok(status) if status.success() => "has shut down".to_owned(),
                Ok(status) if status.signal() == Some(process::Signal::KILL.as_raw()) => {
                    "was killed".to_owned()
                }
                Ok(status) => format!("has failed ({status}): {}", self.last_error()),
                Err(error) => format!("has failed: {error}"),
            };
            eprintln!("{EVENT_INDENT}{name} {how}; it restarts in {} s", RESTART_PAUSE.as_secs());

            tokio::select! {
                () = tokio::time::sleep(RESTART_PAUSE) => {}
                () = stop_requested(&mut stopped) => return,
            }
            process = match self.spawn() {
                Ok(next) => next,
                Err(failure) => return eprintln!("{name}: {failure}"),
            };
            started_at = Instant::now();

            tokio::select! {
                ready = self.wait_until_ready(&mut process) => match ready {
                    Ok(()) => eprintln!("{EVENT_INDENT}{name} is running again"),
                    Err(failure) => eprintln!("{failure}"),
                },
                () = stop_requested(&mut stopped) => {}
            }
        }
    }

    /// Passes signals on until the process exits. `None` if it was shut down on request.
    async fn wait_for_exit(
        &self,
        process: &mut Child,
        stopped: &mut watch::Receiver<bool>,
        signals: &mut mpsc::UnboundedReceiver<Signal>,
    ) -> Option<io::Result<ExitStatus>> {
        // `Child::wait` closes the child's input, so the input is kept here.
        let mut input = process.stdin.take();
        let mut rotation = tokio::time::interval(ROTATION_INTERVAL);
        loop {
            tokio::select! {
                status = process.wait() => return Some(status),
                Some(signal) = signals.recv() => signal.send(process, input.as_mut()).await,
                // The node works without its log, so an error is no reason to stop.
                _ = rotation.tick() => drop(self.log.as_ref().map(NodeLog::rotate)),
                () = stop_requested(stopped) => break,
            }
        }

        Signal::Resume.send(process, None).await;
        drop(input);
        if tokio::time::timeout(STOP_TIMEOUT, process.wait()).await.is_err() {
            eprintln!("{} did not stop within {STOP_TIMEOUT:?}; killing it", self.name);
            let _ = process.kill().await;
        }
        None
    }
}

/// Waits until the flag is set, or its sender is dropped.
async fn stop_requested(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}
