//! Runs other programs.

use serde_json::Value;
use std::path::Path;
use std::process::{Command, Stdio};

/// Runs a command to its end, and returns what it prints.
///
/// # Errors
/// If it failed: its error output.
pub fn output(command: &mut Command) -> Result<String, String> {
    let output = command.stdin(Stdio::null()).output();
    let output = output.map_err(|source| format!("cannot run {command:?}: {source}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(format!("{command:?}: {}\n{}", output.status, String::from_utf8_lossy(&output.stderr)))
}

/// What `quorate status --json` prints, also if a finding is critical.
///
/// # Errors
/// If it printed no JSON.
pub fn status(quorate: &Path, endpoints: &str) -> Result<Value, String> {
    let output =
        Command::new(quorate).args(["status", "--json", "--endpoints", endpoints]).output();
    let output = output.map_err(|source| format!("cannot run {}: {source}", quorate.display()))?;
    serde_json::from_slice(&output.stdout)
        .map_err(|source| format!("`quorate status`: {source}: {output:?}"))
}
