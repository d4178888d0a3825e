//! The steps of the commands.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

/// The variable with which random tests run all their seeds and cases.
pub const FULL_SCALE: (&str, &str) = ("TEST_SCALE", "1");
/// The seeds that are simulated for every change.
pub const SMOKE_SEEDS: &str = "0..3000";
/// The arguments of that simulation. All guarantees must hold, and the coverage points of all
/// features must be reached.
pub const SMOKE: [&str; 4] = ["sim", "--seeds", SMOKE_SEEDS, "--require-coverage"];

/// Injects and searches each known bug, then minimizes and replays the failure.
///
/// # Errors
/// If a bug was not found.
pub fn find_bugs(root: &Path) -> Result<(), String> {
    let test = [
        "test",
        "--quiet",
        "--locked",
        "--profile",
        "injected-bugs",
        "--features",
        "injected-bugs",
    ];
    let environment = [("RUST_BACKTRACE", "0"), ("SEARCH_BUGS", "1"), FULL_SCALE];
    let packages = ["quorate-leaderless", "quorate-crdt", "quorate-node"];
    let packages = packages.map(|package| ["--package", package]).concat();
    cargo(root, &[&test[..], &packages, &["--", "--include-ignored"]].concat(), &environment)?;
    let tests = ["injected_bugs::", "found::", "its_bug_is_found"];
    let simulator = [
        &["--package", "quorate-sim", "--test", "all", "--", "--nocapture", "--include-ignored"],
        &tests[..],
    ]
    .concat();
    cargo(root, &[&test[..], &simulator].concat(), &environment)
}

/// Applies all automatic fixes.
///
/// # Errors
/// The tool that failed.
pub fn fix(root: &Path) -> Result<(), String> {
    cargo(
        root,
        &["clippy", "--fix", "--workspace", "--all-targets", "--allow-dirty", "--allow-staged"],
        &[],
    )?;
    cargo(root, &["fmt", "--all"], &[])
}

/// Checks for the compiler that `cargo clippy` uses.
///
/// # Errors
/// If it is not installed.
pub fn require_clippy() -> Result<(), String> {
    match Command::new("clippy-driver").arg("--version").output() {
        Ok(output) if output.status.success() => Ok(()),
        _ => {
            Err("`clippy-driver` is missing: install it with `rustup component add clippy`"
                .to_owned())
        }
    }
}

/// Runs cargo in `dir` and shows its output.
///
/// # Errors
/// The command line and how it ended.
pub fn cargo<S: AsRef<OsStr>>(
    dir: &Path,
    arguments: &[S],
    environment: &[(&str, &str)],
) -> Result<(), String> {
    run(&mut cargo_command(dir, arguments, environment))
}

/// The command that [`cargo`] runs.
pub fn cargo_command<S: AsRef<OsStr>>(
    dir: &Path,
    arguments: &[S],
    environment: &[(&str, &str)],
) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(dir).args(arguments).envs(environment.iter().copied());
    without_package(&mut command);
    command
}

/// Removes the variables in which `cargo run` has described this program. The build script of
/// `ring` watches them, so cargo would rebuild it and everything above it.
pub fn without_package(command: &mut Command) -> &mut Command {
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}

/// Runs a command and shows its output.
///
/// # Errors
/// The command line and how it ended.
pub fn run(command: &mut Command) -> Result<(), String> {
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{command:?}: {status}")),
        Err(source) => Err(format!("{command:?}: {source}")),
    }
}
