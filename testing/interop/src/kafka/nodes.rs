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
}

impl Nodes {
    /// Starts them with empty data.
    ///
    /// # Errors
    /// If the directory cannot be emptied.
    pub fn start(binary: &Path, data: &Path) -> Result<Nodes, String> {
        empty_dir(data)?;
        let address = free_address();
        let port = address.rsplit(':').next().unwrap_or_default();
        let mut command = Command::new(binary);
        command.args(["up", "--processes", "--redis-port", port, "--data"]).arg(data);
        let mut process = Process::start(&mut command, &data.with_extension("log"));
        let greeting = process.wait_for(READY);
        let addresses =
            greeting.split("Redis clients ").skip(1).filter_map(|rest| rest.split_whitespace().next());
        let ports = addresses.filter_map(|address| Some(address.rsplit(':').next()?.to_owned())).collect();
        Ok(Nodes { _process: process, ports })
    }
}
