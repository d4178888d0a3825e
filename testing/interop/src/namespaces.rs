//! Runs programs in namespaces that disappear with the process that created them.
//!
//! **Problem.** Networks, mounts and servers that a run leaves behind affect the next run, and the
//! machine. **Idea.** The command starts itself again inside new network, mount and process
//! namespaces, as their first process. When that process ends for any reason, the kernel kills
//! everything that it started, unmounts its file systems and removes its networks. It ends when its
//! standard input closes, so that it does not outlive the command that the user can interrupt.
//! **Invariant.** Outside, only files under `target/` change, and limits of block devices in
//! control groups that are named after this run.

use std::ffi::OsString;
use std::io::Read as _;
use std::process::{Command, Stdio};
use std::{fs, thread};

/// The argument for the process inside.
pub const INSIDE: &str = "--inside";
/// The exit code of the process inside when the one outside is gone.
const INTERRUPTED: i32 = 130;
/// Mounts in here are not visible outside.
const NAMESPACES: [&str; 7] = [
    "--mount",
    "--net",
    "--pid",
    "--fork",
    "--kill-child",
    "--mount-proc",
    "--propagation=private",
];
/// Each with an argument that has no effect.
const TOOLS: [(&str, &str); 3] = [("ip", "-V"), ("nft", "--version"), ("mount", "--version")];

/// Why nothing can run in namespaces on this machine; `None` if it can.
pub fn obstacle() -> Option<String> {
    let missing = TOOLS.iter().find(|(tool, argument)| !succeeds(Command::new(tool).arg(argument)));
    if let Some((tool, _)) = missing {
        return Some(format!("`{tool}` is missing; Debian has it in iproute2, nftables or mount"));
    }
    let made = succeeds(unshare().arg("true"));
    (!made).then(|| {
        "this process may not create network, mount and process namespaces; run it as root"
            .to_owned()
    })
}

/// Runs the command `trial` of this program inside, with these arguments, and returns its exit
/// code.
///
/// # Errors
/// If it could not be started.
pub fn enter(trial: &str, arguments: &[OsString]) -> Result<i32, String> {
    let own =
        std::env::current_exe().map_err(|source| format!("cannot find this program: {source}"))?;
    let mut command = unshare();
    command.arg("--").arg(own).arg(trial).arg(INSIDE).args(arguments).stdin(Stdio::piped());
    let mut inside = command.spawn().map_err(|source| format!("cannot run unshare: {source}"))?;
    // `wait` would close it.
    let held = inside.stdin.take();
    let ended = inside.wait().map_err(|source| format!("cannot wait for the run: {source}"))?;
    drop(held);
    ended.code().ok_or_else(|| format!("the run was killed: {ended}"))
}

/// Sets up the namespaces. The process inside calls this once, first.
///
/// # Errors
/// What could not be set up.
pub fn furnish() -> Result<(), String> {
    thread::spawn(|| {
        let mut ignored = Vec::new();
        // Nothing is ever written: this returns when the other end is closed.
        let _ = std::io::stdin().read_to_end(&mut ignored);
        std::process::exit(INTERRUPTED);
    });
    run(Command::new("mount").args(["-t", "tmpfs", "tmpfs", "/run"]))?;
    fs::create_dir("/run/netns").map_err(|source| format!("cannot make /run/netns: {source}"))?;
    run(Command::new("ip").args(["link", "set", "lo", "up"]))
}

/// Runs a command.
///
/// # Errors
/// The command line and its output.
pub fn run(command: &mut Command) -> Result<(), String> {
    let output =
        command.stdin(Stdio::null()).output().map_err(|source| format!("{command:?}: {source}"))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim())),
    }
}

fn succeeds(command: &mut Command) -> bool {
    let quiet = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    quiet.status().is_ok_and(|status| status.success())
}

/// Users other than root also need a user namespace.
fn unshare() -> Command {
    let mut command = Command::new("unshare");
    if !succeeds(Command::new("test").args(["-w", "/proc/sys/kernel/hostname"])) {
        command.args(["--user", "--map-root-user"]);
    }
    command.args(NAMESPACES);
    command
}
