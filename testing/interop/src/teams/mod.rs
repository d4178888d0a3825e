//! `cargo xtask trial teams`: several teams on one cluster of three nodes. `trials.py` has the trials.

use crate::cluster::empty_dir;
use crate::etcd_programs::kubernetes;
use crate::launcher;
use crate::libraries::Libraries;
use crate::redis_packages::jobs;
use std::path::{Path, PathBuf};
use xtask::{binary, conda, packages, steps};

const USAGE: &str = "usage: cargo xtask trial teams programs|flood|idle [--binary FILE]
  programs  two Kubernetes API servers and two BullMQ applications, each with a keyspace and a user of its own
  flood     the latency of one team while another one sends as much as it can
  idle      the time to create a keyspace, and the cost of 500 idle ones";

/// Runs one trial.
///
/// # Errors
/// What has failed, or an invalid argument.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let (trial, quorate) = match arguments[..] {
        [trial @ ("programs" | "flood" | "idle")] => (trial, binary::build_optimized(root, "release")?),
        [trial @ ("programs" | "flood" | "idle"), "--binary", file] => (trial, PathBuf::from(file)),
        _ => return Err(USAGE.to_owned()),
    };
    let dir = root.join("target/teams/run");
    let libraries = root.join("target/teams/libraries");
    empty_dir(&dir)?;
    packages::need(&["redis-server", "redis-tools", "ca-certificates"])?;
    let mut python = launcher::python(root, "python3");
    python.arg(root.join("testing/interop/src/teams/trials.py")).arg(trial);
    python.arg(quorate.canonicalize().map_err(|error| format!("{}: {error}", quorate.display()))?);
    if trial == "programs" {
        Libraries::install(&libraries, &[], &jobs::PACKAGES)?;
        python
            .arg(conda::install(root, kubernetes::PACKAGE)?)
            .env("NODE_PATH", libraries.join("node_modules"));
    }
    steps::run(python.current_dir(dir))
}
