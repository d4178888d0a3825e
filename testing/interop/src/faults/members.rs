//! The members of one cluster: real processes, each in its own network namespace.

use super::network::{self, within};
use super::system::Programs;
use crate::etcd::System;
use crate::process::{output, status};
use quorate_client::{Client, Config};
use quorate_processes::{Cluster, Launcher};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const READY_TIMEOUT: Duration = Duration::from_secs(40);
const READY_POLL: Duration = Duration::from_millis(100);
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

/// A running cluster. Its processes are killed when this is dropped.
pub struct Members {
    pub nodes: Cluster,
    quorate: PathBuf,
    dir: PathBuf,
}

/// A launcher for [`Members::start`].
pub fn launcher(system: System, programs: &Programs) -> Launcher {
    let launcher = system.launcher(&programs.etcd, &programs.quorate, "faults");
    // Outside of loopback, the members would need a secret.
    if system == System::Quorate { launcher.flags(&["--trust-peer-network"]) } else { launcher }
}

impl Members {
    /// Starts the members with data and logs in `dir`, and does not wait for them.
    pub fn start(launcher: Launcher, programs: &Programs, dir: &Path) -> Members {
        let mut nodes = network::prepare(launcher.dir(dir));
        nodes.spawn_all();
        Members { nodes, quorate: programs.quorate.clone(), dir: dir.to_owned() }
    }

    /// Adds a member to a cluster of Quorate, and starts it.
    ///
    /// # Errors
    /// If the cluster refuses it.
    pub fn add(&mut self) -> Result<(), String> {
        let at = self.count();
        let url = format!("http://{}", self.nodes.add().addresses.peer);
        self.run(&["member", "add", &url])?;
        self.nodes[at].wrap(&within(at));
        self.nodes[at].spawn();
        Ok(())
    }

    /// Runs a command of `quorate` with the running members as its endpoints, and returns what it prints.
    ///
    /// # Errors
    /// If it failed.
    pub fn run(&self, arguments: &[&str]) -> Result<String, String> {
        let endpoints = self.nodes.started_endpoints();
        output(Command::new(&self.quorate).args(arguments).args(["--endpoints", &endpoints]))
    }

    /// What `quorate status --json` prints.
    ///
    /// # Errors
    /// If it printed no JSON.
    pub fn status(&self) -> Result<serde_json::Value, String> {
        status(&self.quorate, &self.nodes.started_endpoints())
    }

    /// The members that were not killed.
    pub fn running(&self) -> Vec<usize> {
        (0..self.count()).filter(|at| self.nodes[*at].is_started()).collect()
    }

    /// The number of members, running or not.
    pub fn count(&self) -> usize {
        self.nodes.len()
    }

    /// The client addresses.
    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.addresses.client.clone()).collect()
    }

    /// The members that exited without being killed.
    pub fn lost(&mut self) -> Vec<String> {
        self.nodes.iter_mut().filter_map(|node| node.has_exited().then(|| node.name.clone())).collect()
    }

    /// The leader. Waits until there is one and all members respond.
    ///
    /// # Errors
    /// If this takes too long.
    pub async fn leader(&self) -> Result<usize, String> {
        let begun = Instant::now();
        while begun.elapsed() < READY_TIMEOUT {
            let mut leader = None;
            let mut responded = 0;
            for (at, endpoint) in self.endpoints().iter().enumerate() {
                let mut config = Config::new([endpoint]);
                config.timeout = STATUS_TIMEOUT;
                config.connect_timeout = STATUS_TIMEOUT;
                let client = Client::connect(config).map_err(|error| error.to_string())?;
                let Ok(status) = client.status().await else { continue };
                responded += 1;
                if status.leader != 0 && status.header.is_some_and(|header| header.member_id == status.leader)
                {
                    leader = Some(at);
                }
            }
            if let Some(leader) = leader.filter(|_| responded == self.count()) {
                return Ok(leader);
            }
            sleep(READY_POLL).await;
        }
        Err(format!("no leader within {READY_TIMEOUT:?}; the members' logs are in {}", self.dir.display()))
    }
}
