//! Three nodes under `quorate up --processes`, which restarts a node that was killed.

use crate::cluster::empty_dir;
use quorate_processes::{Process, free_address};
use std::path::Path;
use std::process::Command;

/// The text that the cluster prints when it is ready.
const READY: &str = "redis-cli";

/// The nodes are stopped when this is dropped.
pub struct Nodes {
    _process: Process,
    /// For Redis clients, one for each node.
    pub ports: Vec<String>,
    /// For other clients, comma-separated.
    pub endpoints: String,
}

impl Nodes {
    /// Starts them with empty data.
    ///
    /// # Errors
    /// If the directory cannot be emptied.
    pub fn start(binary: &Path, data: &Path, flags: &[&str]) -> Result<Nodes, String> {
        empty_dir(data)?;
        let address = free_address();
        let port = address.rsplit(':').next().unwrap_or_default();
        let mut command = Command::new(binary);
        command.args(["up", "--processes", "--redis-port", port, "--data"]).arg(data).args(flags);
        let mut process = Process::start(&mut command, &data.with_extension("log"));
        let greeting = process.wait_for(READY);
        let after = |label| greeting.split(label).skip(1).filter_map(|rest| rest.split_whitespace().next());
        let ports = after("Redis clients 127.0.0.1:").map(str::to_owned).collect();
        Ok(Nodes { _process: process, ports, endpoints: after("  clients ").collect::<Vec<_>>().join(",") })
    }
}
