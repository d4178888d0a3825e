//! Sets up the clusters for the tests of the suite.

use super::FOURTH;
use super::secure::Certificates;
use crate::cluster::empty_dir;
use quorate_processes::{Addresses, Launcher, Node};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};
use xtask::steps;

/// The address that the tests use.
const ADDRESS: &str = "127.0.0.1:2379";
/// The user that the tests log in with.
const ROOT: &str = "root:rootpwd";
/// The tests wait until a token has expired.
const USERS: [&str; 4] = ["--auth-token-ttl", "3", "--bcrypt-cost", "4"];
/// The tests treat every election as a failure, and on a busy machine, a leader can stall for a
/// second.
const TIMEOUT: [&str; 2] = ["--election-timeout", "1200"];
const MEMBERS: usize = 3;
/// Setting up the cluster may have to wait for the first leader.
const SETUP_TIMEOUT: &str = "20s";
/// The name and the port of the member that one of the tests adds.
const FOURTH_ADDRESS: &str = "node4:2380";
/// How often to try to make the first member the leader, with pauses.
const MOVES_MAX: usize = 50;
const MOVE_PAUSE: Duration = Duration::from_millis(200);

/// A cluster for tests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Scene {
    /// Three members.
    Three,
    /// Three members, of which the one that the tests connect to is the leader.
    FirstLeads,
    /// Three members, and a fourth node that waits to be added with the name that the test uses.
    FourthComes,
}

impl Scene {
    pub(super) const ALL: [Scene; 3] = [Scene::Three, Scene::FirstLeads, Scene::FourthComes];

    /// The description in the table.
    pub(super) fn description(self) -> &'static str {
        match self {
            Scene::Three => "",
            Scene::FirstLeads => " (the tests connect to the leader)",
            Scene::FourthComes => " (a fourth node waits at `node4:2380`)",
        }
    }
}

/// Everything needed to start clusters.
pub(super) struct Stage<'a> {
    pub(super) binary: &'a Path,
    /// The file that replaces `/etc/hosts` for the nodes, if this machine allows that.
    pub(super) hosts: Option<&'a Path>,
    /// The data directory, which is emptied for each cluster.
    pub(super) data: PathBuf,
    /// The certificates, if the cluster uses TLS.
    pub(super) certificates: Option<&'a Certificates>,
}

impl Stage<'_> {
    /// Starts the cluster; it is stopped when the result is dropped.
    ///
    /// # Errors
    /// What failed.
    pub(super) fn set(&self, scene: Scene) -> Result<Vec<Node>, String> {
        empty_dir(&self.data)?;
        let launcher = Launcher::new(self.binary)
            .without_logins()
            .nodes(MEMBERS)
            .dir(&self.data)
            .flags(&["--cluster-token", "xtask"]);
        let tls = self.certificates.map(Certificates::of_a_node).unwrap_or_default();
        let mut cluster = launcher.flags(&USERS).flags(&TIMEOUT).flags(&tls).prepare();
        cluster[0].addresses.client = ADDRESS.to_owned();
        cluster.iter_mut().for_each(|node| self.give_hosts(node));
        cluster.start_all();
        self.make_root()?;
        let mut nodes = cluster.into_nodes();
        match scene {
            Scene::Three => {}
            Scene::FirstLeads => self.make_first_lead(&nodes)?,
            Scene::FourthComes => {
                let addresses = Addresses { peer: FOURTH_ADDRESS.to_owned(), ..Addresses::free() };
                let mut fourth = nodes[0].new_member(FOURTH, addresses);
                fourth.listen_peer = FOURTH_ADDRESS.replace(FOURTH, "127.0.0.1");
                self.give_hosts(&mut fourth);
                fourth.spawn();
                nodes.push(fourth);
            }
        }
        Ok(nodes)
    }

    fn give_hosts(&self, node: &mut Node) {
        if let Some(hosts) = self.hosts {
            node.wrap(&with_hosts(hosts));
        }
    }

    /// Creates the user that the suite expects.
    fn make_root(&self) -> Result<(), String> {
        for arguments in [&["user", "add", ROOT][..], &["user", "grant-role", "root", "root"]] {
            steps::run(self.etcdctl(ADDRESS).args(arguments))?;
        }
        Ok(())
    }

    fn make_first_lead(&self, nodes: &[Node]) -> Result<(), String> {
        for _ in 0..MOVES_MAX {
            let (id, leader) = self.who_leads()?;
            if id == leader {
                return Ok(());
            }
            // Only the leader can do this.
            for node in nodes {
                let moved =
                    self.etcdctl(&node.addresses.client).args(["move-leader", &id]).output();
                moved.map_err(|source| format!("cannot run etcdctl: {source}"))?;
            }
            thread::sleep(MOVE_PAUSE);
        }
        Err("the first member did not become the leader".to_owned())
    }

    /// The IDs of the first member and its leader, in the form for `etcdctl`.
    fn who_leads(&self) -> Result<(String, String), String> {
        let mut command = self.etcdctl(ADDRESS);
        let output = command.args(["endpoint", "status", "--write-out", "json"]).output();
        let output = output.map_err(|source| format!("cannot run etcdctl: {source}"))?;
        let json: serde_json::Value = serde_json::from_slice(&output.stdout).map_err(|_| {
            format!("etcdctl endpoint status: {}", String::from_utf8_lossy(&output.stderr))
        })?;
        let status = &json[0]["Status"];
        let id = |value: &serde_json::Value| value.as_u64().map(|id| format!("{id:x}"));
        let member = id(&status["header"]["member_id"]).ok_or("a status has no member ID")?;
        Ok((member, id(&status["leader"]).unwrap_or_default()))
    }

    fn etcdctl(&self, endpoint: &str) -> Command {
        let mut command = Command::new("etcdctl");
        command.env("ETCDCTL_API", "3").args([
            "--endpoints",
            endpoint,
            "--command-timeout",
            SETUP_TIMEOUT,
        ]);
        command.args(self.certificates.map(Certificates::of_etcdctl).unwrap_or_default());
        command
    }
}

/// A command that runs its arguments in a mount namespace, where `hosts` replaces `/etc/hosts`.
fn with_hosts(hosts: &Path) -> Command {
    let mut command = Command::new("unshare");
    command
        .args(["--mount", "sh", "-c", r#"mount --bind "$0" /etc/hosts && exec "$@""#])
        .arg(hosts);
    command
}

/// Writes a file with the name of the fourth node. Returns `None` if this process may not mount it.
///
/// # Errors
/// If a file could not be written.
pub(super) fn hosts_file(dir: &Path) -> Result<Option<PathBuf>, String> {
    let hosts = dir.join("hosts");
    let text = format!("127.0.0.1 localhost\n127.0.0.1 {FOURTH}\n");
    fs::write(&hosts, text)
        .map_err(|source| format!("cannot write {}: {source}", hosts.display()))?;
    let can_mount =
        with_hosts(&hosts).arg("true").output().is_ok_and(|output| output.status.success());
    Ok(can_mount.then_some(hosts))
}
