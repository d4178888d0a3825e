//! A cluster of real `quorate` processes on this machine, for suites that connect to it.

use quorate_processes::{Process, free_address};
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Declares database 0 of Redis clients as a linearizable keyspace whose shards are on three nodes each.
pub const WITH_SHARDS: &str = "[[keyspace]]\nname = \"sharded\"\nlevel = \"linearizable\"\ndata = \"redis\"\nselect = 0\nreplicas = 3\n";

/// How to start the process of a node.
pub struct Launcher {
    binary: PathBuf,
    /// The file that replaces `/etc/hosts` for the nodes.
    hosts: Option<PathBuf>,
}

impl Launcher {
    /// Starts `binary` without a namespace.
    pub fn new(binary: PathBuf) -> Self {
        Launcher { binary, hosts: None }
    }

    /// Gives the nodes their own host names, in a mount namespace, if this process may create one.
    pub fn with_hosts(mut self, hosts: PathBuf) -> Self {
        self.hosts = Some(hosts);
        let tried = self.within_namespace("true").output();
        if !tried.is_ok_and(|output| output.status.success()) {
            self.hosts = None;
        }
        self
    }

    /// Whether the nodes have their own host names.
    pub fn has_own_hosts(&self) -> bool {
        self.hosts.is_some()
    }

    fn command(&self) -> Command {
        if self.hosts.is_some() { self.within_namespace(&self.binary) } else { Command::new(&self.binary) }
    }

    /// The first process of the namespace becomes the program, so that stopping it stops the program.
    fn within_namespace(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", r#"mount --bind "$0" /etc/hosts && exec "$@""#]);
        command.args(&self.hosts).arg(program);
        command
    }
}

/// Running nodes; they are stopped when this is dropped.
pub struct Cluster {
    nodes: Vec<Process>,
    /// The peer addresses of the nodes.
    peers: Vec<String>,
}

impl Cluster {
    /// Starts one node for each client address, with empty data in `dir` and these additional arguments, and waits
    /// until all are ready.
    pub fn start(
        launcher: &Launcher,
        dir: &Path,
        client_addresses: &[String],
        arguments: &[String],
    ) -> Cluster {
        let peers: Vec<String> = client_addresses.iter().map(|_| free_address()).collect();
        let named = peers.iter().enumerate().map(|(at, peer)| format!("n{}={peer}", at + 1));
        let members = named.collect::<Vec<_>>().join(",");
        let mut cluster = Cluster { nodes: Vec::new(), peers: peers.clone() };
        for (at, client) in client_addresses.iter().enumerate() {
            let name = format!("n{}", at + 1);
            let own = ["--listen-client", client, "--listen-peer", &peers[at], "--cluster", &members];
            let own = own.iter().map(|argument| (*argument).to_owned()).chain(arguments.iter().cloned());
            cluster.spawn(launcher, dir, &name, &own.collect::<Vec<_>>());
        }
        cluster.nodes.iter_mut().for_each(|node| drop(node.wait_for("ready")));
        cluster
    }

    pub fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(Process::id).collect()
    }

    /// Starts a node that joins the others, once it is added to their member list with this address.
    pub fn add(&mut self, launcher: &Launcher, dir: &Path, name: &str, address: &str, arguments: &[String]) {
        let own =
            ["--cluster".to_owned(), format!("{name}={address}"), "--join".to_owned(), self.peers.join(",")];
        self.spawn(launcher, dir, name, &[&own[..], arguments].concat());
    }

    fn spawn(&mut self, launcher: &Launcher, dir: &Path, name: &str, arguments: &[String]) {
        let mut command = launcher.command();
        command.args(["serve", "--name", name, "--cluster-token", "xtask", "--data"]).arg(dir.join(name));
        self.nodes.push(Process::start(command.args(arguments), &dir.join(format!("{name}.log"))));
    }
}

/// Creates an empty directory at `dir`, and deletes its old content.
///
/// # Errors
/// The error of the file system.
pub fn empty_dir(dir: &Path) -> Result<(), String> {
    let emptied = if dir.exists() { fs::remove_dir_all(dir) } else { Ok(()) };
    emptied
        .and_then(|()| fs::create_dir_all(dir))
        .map_err(|source| format!("cannot empty {}: {source}", dir.display()))
}

/// Sends a signal to a process, or to a process group if `target` is negative.
///
/// # Errors
/// If it does not exist.
pub fn signal(target: i64, name: &str) -> Result<(), String> {
    // The shell's `kill` needs no package, and also accepts the groups of low process IDs, as in a namespace.
    let line = format!("kill -s {name} -- {target}");
    let sent = Command::new("sh").args(["-c", &line]).stderr(Stdio::null()).status();
    match sent {
        Ok(status) if status.success() => Ok(()),
        _ => Err(format!("cannot send {name} to process {target}")),
    }
}
