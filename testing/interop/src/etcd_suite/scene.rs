//! Sets up the clusters for the tests of the suite.

use super::FOURTH;
use super::secure::Certificates;
use crate::cluster::{Cluster, Launcher, empty_dir};
use quorate_processes::free_address;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, iter, thread};
use xtask::steps;

/// The address that the tests use.
const ADDRESS: &str = "127.0.0.1:2379";
/// The user that the tests log in with.
const ROOT: &str = "root:rootpwd";
/// The tests wait until a token has expired.
const USERS: [&str; 4] = ["--auth-token-ttl", "3", "--bcrypt-cost", "4"];
/// The tests treat every election as a failure, and on a busy machine, a leader can stall for a second.
const TIMEOUT: [&str; 2] = ["--election-ms", "1200"];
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
    pub(super) launcher: &'a Launcher,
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
    pub(super) fn set(&self, scene: Scene) -> Result<Cluster, String> {
        empty_dir(&self.data)?;
        let others = (1..MEMBERS).map(|_| free_address());
        let addresses: Vec<String> = iter::once(ADDRESS.to_owned()).chain(others).collect();
        let arguments = self.arguments();
        let mut cluster = Cluster::start(self.launcher, &self.data, &addresses, &arguments);
        self.make_root()?;
        match scene {
            Scene::Three => {}
            Scene::FirstLeads => self.make_first_lead(&addresses)?,
            Scene::FourthComes => {
                let client = free_address();
                let listen = FOURTH_ADDRESS.replace(FOURTH, "127.0.0.1");
                let own = ["--listen-client", &client, "--listen-peer", &listen];
                let own = own.iter().map(|argument| (*argument).to_owned()).chain(arguments);
                cluster.add(self.launcher, &self.data, FOURTH, FOURTH_ADDRESS, &own.collect::<Vec<_>>());
            }
        }
        Ok(cluster)
    }

    fn arguments(&self) -> Vec<String> {
        let all = USERS.iter().chain(&TIMEOUT).map(|argument| (*argument).to_owned());
        all.chain(self.certificates.map(Certificates::of_a_node).unwrap_or_default()).collect()
    }

    /// Creates the user that the suite expects.
    fn make_root(&self) -> Result<(), String> {
        for arguments in [&["user", "add", ROOT][..], &["user", "grant-role", "root", "root"]] {
            steps::run(self.etcdctl(ADDRESS).args(arguments))?;
        }
        Ok(())
    }

    fn make_first_lead(&self, addresses: &[String]) -> Result<(), String> {
        for _ in 0..MOVES_MAX {
            let (id, leader) = self.who_leads()?;
            if id == leader {
                return Ok(());
            }
            // Only the leader can do this.
            for address in addresses {
                let moved = self.etcdctl(address).args(["move-leader", &id]).output();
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
        let json: serde_json::Value = serde_json::from_slice(&output.stdout)
            .map_err(|_| format!("etcdctl endpoint status: {}", String::from_utf8_lossy(&output.stderr)))?;
        let status = &json[0]["Status"];
        let id = |value: &serde_json::Value| value.as_u64().map(|id| format!("{id:x}"));
        let member = id(&status["header"]["member_id"]).ok_or("a status has no member ID")?;
        Ok((member, id(&status["leader"]).unwrap_or_default()))
    }

    fn etcdctl(&self, endpoint: &str) -> Command {
        let mut command = Command::new("etcdctl");
        command.env("ETCDCTL_API", "3").args(["--endpoints", endpoint, "--command-timeout", SETUP_TIMEOUT]);
        command.args(self.certificates.map(Certificates::of_etcdctl).unwrap_or_default());
        command
    }
}

/// Creates a launcher for nodes that can resolve the name of the fourth one.
///
/// # Errors
/// If a file could not be written.
pub(super) fn launcher(binary: PathBuf, dir: &Path) -> Result<Launcher, String> {
    let hosts = dir.join("hosts");
    let text = format!("127.0.0.1 localhost\n127.0.0.1 {FOURTH}\n");
    fs::write(&hosts, text).map_err(|source| format!("cannot write {}: {source}", hosts.display()))?;
    Ok(Launcher::new(binary).with_hosts(hosts))
}
