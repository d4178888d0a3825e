//! Starts servers for Redis clients: Quorate, Valkey or Redis.

use crate::cluster::empty_dir;
use quorate_processes::{Cluster, Launcher, Process, free_address};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

const KEYSPACE: &str = "[[keyspace]]\nname = \"redis\"\ndata = \"redis\"\n";
const LINEARIZABLE: &str = "level = \"linearizable\"\n";

/// Whether a server syncs a write before it responds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    Disk,
    Memory,
}

/// Running servers; they are stopped when this is dropped.
pub struct RedisServers {
    processes: Processes,
    addresses: Vec<SocketAddr>,
}

enum Processes {
    /// Valkey or Redis.
    Peer(Process),
    Quorate(Cluster),
}

impl RedisServers {
    /// Starts Valkey or Redis, with empty data in `dir`.
    ///
    /// # Errors
    /// If `dir` cannot be emptied.
    pub fn peer(
        program: &Path,
        durability: Durability,
        dir: &Path,
    ) -> Result<RedisServers, String> {
        empty_dir(dir)?;
        let address = free_socket();
        let mut command = Command::new(program);
        command
            .args([
                "--bind",
                "127.0.0.1",
                "--port",
                &address.port().to_string(),
                "--save",
                "",
                "--dir",
            ])
            .arg(dir);
        if durability == Durability::Disk {
            command.args(["--appendonly", "yes", "--appendfsync", "always"]);
        }
        let mut process = Process::start(&mut command, &dir.join("log"));
        process.wait_for("Ready to accept connections");
        Ok(RedisServers { processes: Processes::Peer(process), addresses: vec![address] })
    }

    /// Starts one node of Quorate, with empty data in `dir`.
    ///
    /// # Errors
    /// If `dir` cannot be written.
    pub fn quorate(
        binary: &Path,
        durability: Durability,
        dir: &Path,
    ) -> Result<RedisServers, String> {
        let settings =
            if durability == Durability::Memory { "durability = \"memory\"\n" } else { "" };
        RedisServers::cluster(binary, 1, &format!("{LINEARIZABLE}{settings}"), &[], dir)
    }

    /// Starts one node of Quorate with a keyspace of this level, and empty data in `dir`.
    ///
    /// # Errors
    /// If `dir` cannot be written.
    pub fn at_level(binary: &Path, level: &str, dir: &Path) -> Result<RedisServers, String> {
        RedisServers::cluster(binary, 1, &format!("level = \"{level}\"\n"), &[], dir)
    }

    /// Starts three nodes of Quorate with this number of shards, and empty data in `dir`.
    ///
    /// # Errors
    /// If `dir` cannot be written.
    pub fn sharded(binary: &Path, shards: u32, dir: &Path) -> Result<RedisServers, String> {
        let settings = if shards > 1 { format!("shards = {shards}\n") } else { String::new() };
        // The nodes compete for the cores of one machine.
        RedisServers::cluster(
            binary,
            3,
            &format!("{LINEARIZABLE}{settings}"),
            &["--election-timeout", "1000"],
            dir,
        )
    }

    fn cluster(
        binary: &Path,
        nodes: usize,
        settings: &str,
        flags: &[&str],
        dir: &Path,
    ) -> Result<Self, String> {
        empty_dir(dir)?;
        let cluster = Launcher::new(binary)
            .without_logins()
            .nodes(nodes)
            .dir(dir)
            .config(KEYSPACE)
            .config(settings)
            .flags(flags)
            .start();
        let addresses = cluster.iter().map(|node| node.addresses.redis_socket()).collect();
        Ok(RedisServers { processes: Processes::Quorate(cluster), addresses })
    }

    /// One address for each server.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    pub fn pids(&self) -> Vec<u32> {
        match &self.processes {
            Processes::Peer(process) => vec![process.id()],
            Processes::Quorate(cluster) => cluster.pids(),
        }
    }
}

fn free_socket() -> SocketAddr {
    free_address().parse().expect("a free address has an IP address and a port")
}
