//! One real node: its command line, its process, and its faults.

use crate::clock::{self, ClockOffsets};
use crate::disk::SmallDisk;
use crate::links::Proxy;
use crate::ports::{Addresses, free_address};
use crate::process::Process;
use crate::setup::Setup;
use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, ExitStatus};
use std::sync::Arc;

/// A measurement sets it, so that all nodes use the cores that they really have.
const CORES_VARIABLE: &str = "QUORATE_CORES";

/// A node. Its process is killed when this is dropped.
///
/// A change of a public field takes effect at the next start.
pub struct Node {
    pub name: String,
    pub addresses: Addresses,
    /// It differs from the peer address if a proxy is in front of the node.
    pub listen_peer: String,
    /// The value of `--cluster`: the initial members, or only this node if it joins.
    pub members: String,
    /// The data directory.
    pub data: PathBuf,
    pub program: PathBuf,
    /// The flags that only this node has.
    pub flags: Vec<String>,
    /// The peer addresses through which it joins. An initial member has none.
    pub(crate) join: Vec<String>,
    cores: usize,
    wrapper: Vec<OsString>,
    // Fields are dropped in this order: the process before its disk, and the disk before the
    // directory.
    process: Option<Process>,
    _proxy: Option<Proxy>,
    disk: Option<SmallDisk>,
    setup: Arc<Setup>,
}

impl Node {
    pub(crate) fn new(setup: &Arc<Setup>, name: &str, addresses: Addresses) -> Node {
        let options = &setup.options;
        let dir = setup.dir.join(name);
        let hidden = options.has_cuttable_links.then(free_address);
        Node {
            name: name.to_owned(),
            listen_peer: hidden.clone().unwrap_or_else(|| addresses.peer.clone()),
            members: format!("{name}={}", addresses.peer),
            data: dir.join("data"),
            program: options.program.clone(),
            flags: Vec::new(),
            join: Vec::new(),
            cores: setup.next_cores(),
            wrapper: Vec::new(),
            process: None,
            _proxy: hidden.map(|hidden| Proxy::start(setup.links.clone(), &addresses.peer, hidden)),
            disk: options.disk_len_bytes.map(|len_bytes| SmallDisk::mount(&dir, len_bytes)),
            setup: setup.clone(),
            addresses,
        }
    }

    /// Creates a node that joins through this one. The test starts it, and runs
    /// `quorate member add`.
    #[must_use]
    pub fn new_member(&self, name: &str, addresses: Addresses) -> Node {
        Node { join: vec![self.addresses.peer.clone()], ..Node::new(&self.setup, name, addresses) }
    }

    /// Adds a flag with a value, only for this node.
    pub fn flag(&mut self, name: &str, value: impl Into<OsString>) -> &mut Node {
        self.flags
            .extend([name.to_owned(), value.into().into_string().expect("the value is text")]);
        self
    }

    /// Runs the node under a command such as `ip netns exec NAME`. That must replace itself with
    /// its last arguments, so that signals reach the node.
    pub fn wrap(&mut self, wrapper: &Command) {
        self.wrapper =
            [wrapper.get_program()].into_iter().chain(wrapper.get_args()).map(Into::into).collect();
    }

    /// Starts it, and waits until it serves clients.
    pub fn start(&mut self) {
        self.spawn();
        self.wait_until_ready();
    }

    /// Starts it, and does not wait. Kills it first if it runs.
    pub fn spawn(&mut self) {
        self.kill();
        self.process = Some(Process::start(&mut self.command(), &self.log_file()));
    }

    pub(crate) fn wait_until_ready(&mut self) {
        self.process.as_mut().expect("the node is started").wait_for("ready: node");
    }

    /// Kills it without warning, if it runs.
    pub fn kill(&mut self) {
        self.process = None;
    }

    pub(crate) fn send_kill(&mut self) {
        self.process.iter_mut().for_each(Process::send_kill);
    }

    /// Sends `SIGTERM`, and waits until it has exited.
    pub fn terminate(&mut self) -> ExitStatus {
        self.signal("TERM");
        self.wait()
    }

    /// Waits until it exits by itself.
    pub fn wait(&mut self) -> ExitStatus {
        self.process.take().expect("the node is started").wait()
    }

    /// Suspends its process.
    pub fn pause(&self) {
        self.signal("STOP");
    }

    /// Ends a pause.
    pub fn resume(&self) {
        self.signal("CONT");
    }

    /// Sends a signal, named without its `SIG`.
    pub fn signal(&self, name: &str) {
        self.process.as_ref().expect("the node is started").signal(name);
    }

    /// Makes its clocks wrong, until its next start.
    pub fn set_clocks(&self, offsets: ClockOffsets) {
        assert!(self.setup.options.has_movable_clocks, "this needs `Launcher::movable_clocks`");
        offsets.write(&self.file("clock"));
    }

    /// The file system with its data directory.
    pub fn disk(&self) -> &SmallDisk {
        self.disk.as_ref().expect("this needs `Launcher::small_disks`")
    }

    /// Runs a command of `quorate` against this node, such as `kv get key`. Returns what it prints.
    /// The command uses TLS and logs in as root if the cluster needs that.
    ///
    /// # Panics
    /// If the command fails.
    pub fn run(&self, line: &str) -> String {
        self.setup.run(line, &self.addresses.client)
    }

    /// Whether the test has started it, and has not ended it since.
    pub fn is_started(&self) -> bool {
        self.process.is_some()
    }

    /// Whether it is started, but its process has exited.
    pub fn has_exited(&mut self) -> bool {
        self.process.as_mut().is_some_and(Process::has_exited)
    }

    /// Its process ID, if it is started.
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Process::id)
    }

    /// What it has printed since its first start.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.log_file()).unwrap_or_default()).into_owned()
    }

    pub fn log_file(&self) -> PathBuf {
        self.file("log")
    }

    fn file(&self, extension: &str) -> PathBuf {
        self.setup.dir.join(&self.name).with_extension(extension)
    }

    fn command(&self) -> Command {
        let words = [&self.wrapper[..], &[self.program.clone().into()]].concat();
        let mut command = Command::new(&words[0]);
        // Tests read the log, so it must have the default level.
        command.args(&words[1..]).env_remove("QUORATE_LOG");
        if self.setup.options.is_etcd {
            self.add_etcd_flags(&mut command);
        } else {
            self.add_quorate_flags(&mut command);
        }
        self.setup.add_flags(&mut command);
        command.args(&self.flags);
        if self.setup.options.has_movable_clocks {
            clock::preload(&mut command, &self.setup.dir, &self.file("clock"));
        }
        command
    }

    fn add_quorate_flags(&self, command: &mut Command) {
        command.args(["serve", "--name", &self.name, "--data-dir"]).arg(&self.data);
        command.args([
            "--listen-client",
            &self.addresses.client,
            "--listen-redis",
            &self.addresses.redis,
        ]);
        command.args(["--listen-peer", &self.listen_peer, "--cluster", &self.members]);
        if std::env::var_os(CORES_VARIABLE).is_none() {
            command.env(CORES_VARIABLE, self.cores.to_string());
        }
        if !self.join.is_empty() {
            command.args(["--join", &self.join.join(",")]);
        }
    }

    fn add_etcd_flags(&self, command: &mut Command) {
        let client = format!("http://{}", self.addresses.client);
        let peer = format!("http://{}", self.addresses.peer);
        command.args(["--name", &self.name, "--log-level", "error", "--data-dir"]).arg(&self.data);
        command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        command.args(["--initial-cluster", &self.members.replace('=', "=http://")]);
    }
}
