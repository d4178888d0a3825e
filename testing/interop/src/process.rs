//! Runs other programs.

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
