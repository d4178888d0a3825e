//! What several trials with real nodes share. [`quorate_processes::Launcher`] starts the nodes.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

/// Creates an empty directory at `dir`, and deletes its old content.
///
/// # Errors
/// The error of the file system.
pub fn empty_dir(dir: &Path) -> Result<(), String> {
    let emptied = if dir.exists() { fs::remove_dir_all(dir) } else { Ok(()) };
    emptied
        .and_then(|()| fs::create_dir_all(dir))
        .map_err(|source| format!("cannot empty {}: {source}", dir.display()))
}

/// Sends a signal to a process, or to a process group if `target` is negative.
///
/// # Errors
/// If it does not exist.
pub fn signal(target: i64, name: &str) -> Result<(), String> {
    // The shell's `kill` needs no package, and also accepts the groups of low process IDs, as in a
    // namespace.
    let line = format!("kill -s {name} -- {target}");
    let sent = Command::new("sh").args(["-c", &line]).stderr(Stdio::null()).status();
    match sent {
        Ok(status) if status.success() => Ok(()),
        _ => Err(format!("cannot send {name} to process {target}")),
    }
}
