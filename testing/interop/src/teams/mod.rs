//! `cargo xtask bench teams`: several teams on one cluster of three nodes. `trials.py` has the
//! measurements.

use crate::cluster::empty_dir;
use crate::launcher;
use std::path::{Path, PathBuf};
use xtask::{binary, packages, steps};

const USAGE: &str = "usage: cargo xtask bench teams flood|idle [--binary FILE]
  flood     the latency of one team while another one sends as much as it can
  idle      the time to create a keyspace, and the cost of 500 idle ones";

/// Runs one measurement.
///
/// # Errors
/// What has failed, or an invalid argument.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let (trial, quorate) = match arguments[..] {
        [trial @ ("flood" | "idle")] => (trial, binary::build_optimized(root, "release")?),
        [trial @ ("flood" | "idle"), "--binary", file] => (trial, PathBuf::from(file)),
        _ => return Err(USAGE.to_owned()),
    };
    let dir = root.join("target/teams/run");
    empty_dir(&dir)?;
    packages::need(&["redis-server", "redis-tools"])?;
    let mut python = launcher::python(root, "python3");
    python.arg(root.join("testing/interop/src/teams/trials.py")).arg(trial);
    python.arg(quorate.canonicalize().map_err(|error| format!("{}: {error}", quorate.display()))?);
    steps::run(python.current_dir(dir))
}
