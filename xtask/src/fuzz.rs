//! Coverage-guided fuzzing. The targets are in `testing/fuzz`.

use crate::steps::{self, cargo};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The name of each target, and what it reads.
pub const TARGETS: [(&str, &str); 8] = [
    ("resp", "requests of Redis clients, which are executed"),
    ("lua", "scripts and libraries of functions"),
    ("grpc", "gRPC frames, gzip, JSON and messages of the etcd API"),
    ("rdb", "Redis dump files and values for RESTORE"),
    ("bolt", "etcd snapshots"),
    ("peer", "handshakes, messages and log entries from other nodes"),
    ("log", "files of the write-ahead log"),
    ("saga", "saga definitions with inputs and responses"),
];
const SECONDS_DEFAULT: u32 = 300;
const RUNNER: &str = "testing/fuzz/runner";
/// The flags that `cargo fuzz` passes without a sanitizer. Stable Rust accepts them.
const COVERAGE_FLAGS: &str = "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares";
/// An input that needs more memory or time is a finding.
const LIMITS: [&str; 3] = ["-rss_limit_mb=2048", "-timeout=30", "-max_len=16384"];

const HELP: &str = "\
Usage: cargo xtask fuzz [TARGET] [--seconds N]

Fuzzes one target, or all in turn, for 300 seconds each. It needs a C++ compiler.
The next run continues with the inputs in target/fuzz/TARGET/corpus.

Examples:
  cargo xtask fuzz
  cargo xtask fuzz lua --seconds 60

Targets:";

/// Builds the fuzzer and runs it.
///
/// # Errors
/// If an argument is wrong, the build fails, or a target has found a bug.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    if arguments.iter().any(|argument| argument == "--help" || argument == "-h") {
        println!("{HELP}");
        TARGETS.iter().for_each(|(name, about)| println!("  {name:<6} {about}"));
        return Ok(());
    }
    let (targets, seconds) =
        parse(arguments).map_err(|why| format!("{why}; see `cargo xtask fuzz --help`"))?;
    let runner = build(root)?;
    let mut failed = Vec::new();
    for target in targets {
        let directory = root.join("target/fuzz").join(target);
        std::fs::create_dir_all(&directory)
            .map_err(|error| format!("{}: {error}", directory.display()))?;
        let mut command = Command::new(&runner);
        command.current_dir(&directory).env("FUZZ_TARGET", target).args(LIMITS);
        command
            .args([format!("-max_total_time={seconds}"), format!("-artifact_prefix=../{target}-")]);
        if steps::run(command.args(["-dict=dictionary", "-print_final_stats=1", "corpus"])).is_err()
        {
            failed.push(format!("target/fuzz/{target}-*"));
        }
    }
    if failed.is_empty() {
        return Ok(());
    }
    Err(format!(
        "these inputs fail: {}. Move them to testing/fuzz/found; then `cargo test -p quorate-fuzz` repeats them",
        failed.join(", ")
    ))
}

/// The targets, and the seconds for each.
fn parse(arguments: &[String]) -> Result<(Vec<&'static str>, u32), String> {
    let mut targets = Vec::new();
    let mut seconds = SECONDS_DEFAULT;
    let mut rest = arguments.iter();
    let all = TARGETS.map(|(name, _)| name);
    while let Some(argument) = rest.next() {
        if argument == "--seconds" {
            let number = rest.next().and_then(|number| number.parse().ok());
            seconds =
                number.filter(|number| *number > 0).ok_or("--seconds needs a positive number")?;
        } else {
            let target = all.into_iter().find(|name| name == argument);
            targets.push(target.ok_or_else(|| format!("there is no target {argument:?}"))?);
        }
    }
    Ok((if targets.is_empty() { all.to_vec() } else { targets }, seconds))
}

/// Returns the program.
fn build(root: &Path) -> Result<PathBuf, String> {
    let compiler = std::env::var("CXX").unwrap_or_else(|_| "c++".to_owned());
    if Command::new(compiler.split(' ').next().unwrap_or_default())
        .arg("--version")
        .output()
        .is_err()
    {
        return Err(format!(
            "libFuzzer needs a C++ compiler, but `{compiler}` does not run: install g++, or set CXX"
        ));
    }
    let host = Command::new("rustc").args(["--print", "host-tuple"]).output();
    let host = host.map_err(|error| format!("rustc does not run: {error}"))?;
    let host = String::from_utf8_lossy(&host.stdout).trim().to_owned();
    let runner = root.join(RUNNER);
    std::fs::copy(root.join("Cargo.lock"), runner.join("Cargo.lock"))
        .map_err(|error| format!("Cargo.lock cannot be copied to {RUNNER}: {error}"))?;
    // With `--target`, build scripts do not get the flags.
    let output = root.join("target/fuzz");
    let arguments = ["build", "--target", &host, "--target-dir", &output.to_string_lossy()];
    cargo(&runner, &arguments, &[("RUSTFLAGS", COVERAGE_FLAGS)])?;
    Ok(output.join(host).join("debug/quorate-fuzz-runner"))
}

#[cfg(test)]
mod tests {
    use super::{TARGETS, parse};

    #[test]
    fn arguments_select_targets_and_time() {
        let parse =
            |line: &str| parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
        assert_eq!(parse(""), Ok((TARGETS.map(|(name, _)| name).to_vec(), 300)));
        assert_eq!(parse("--seconds 5 lua"), Ok((vec!["lua"], 5)));
        for wrong in ["luna", "--seconds", "--seconds 0", "--seconds lua"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
