//! `cargo xtask bench instructions`: fails if a Redis command takes more instructions than its
//! limit.
//!
//! **Problem:** times vary too much to show that a change costs a tenth more.
//!
//! **Idea:** Callgrind counts the instructions of all threads of a node, outside the kernel. That
//! count repeats on an idle machine. On a busy one, the periodic work of the node adds to it.

use crate::process::output;
use quorate_processes::{Process, free_address, free_port};
use std::path::{Path, PathBuf};
use std::process::Command;
use xtask::{conda, packages};

const KEYS: &str = "5000";
const GET: &[&str] = &["GET", "key:__rand_int__"];
const SET: &[&str] = &["SET", "key:__rand_int__", "text__rand_int__"];
const EVAL: &[&str] = &["EVAL", "return redis.call('INCR', KEYS[1])", "1", "counter:__rand_int__"];

struct Load {
    command: &'static [&'static str],
    connections: u32,
    pipeline: u32,
    commands: u64,
    /// For each command, on x86-64: a tenth above the usual count, which includes the periodic work
    /// of the node.
    instructions_max: u64,
}

const LOADS: [Load; 6] = [
    Load {
        command: SET,
        connections: 50,
        pipeline: 16,
        commands: 160_000,
        instructions_max: 7_100,
    },
    Load { command: SET, connections: 50, pipeline: 1, commands: 40_000, instructions_max: 18_000 },
    Load { command: SET, connections: 1, pipeline: 1, commands: 2_000, instructions_max: 70_000 },
    Load {
        command: GET,
        connections: 50,
        pipeline: 16,
        commands: 160_000,
        instructions_max: 3_450,
    },
    Load { command: GET, connections: 50, pipeline: 1, commands: 40_000, instructions_max: 7_900 },
    Load {
        command: EVAL,
        connections: 50,
        pipeline: 1,
        commands: 20_000,
        instructions_max: 44_000,
    },
];

/// Counts with the binary given with `--binary`, or with one that it builds with `--release`.
///
/// # Errors
/// If a program does not run, a command fails, or a count is above its limit.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let binary = match arguments {
        [] => xtask::binary::build_optimized(root, "release")?,
        [option, binary] if option == "--binary" => PathBuf::from(binary),
        _ => {
            return Err(
                "options: --binary FILE   measure this binary instead of building one".to_owned()
            );
        }
    };
    packages::need(&["valgrind"])?;
    let generator = conda::install(root, conda::VALKEY)?.join("valkey-benchmark");
    let dir = root.join("target/instructions");
    let _ = std::fs::remove_dir_all(&dir);
    std::fs::create_dir_all(&dir)
        .map_err(|error| format!("cannot make {}: {error}", dir.display()))?;
    let port = free_port().map_err(|error| format!("no port is free: {error}"))?;
    let node = start(&binary, &dir, port);
    let control =
        |flag: &str| output(Command::new("callgrind_control").args([flag, &node.id().to_string()]));
    control("--instr=on")?;
    println!(
        "{:<8}{:>12}{:>10}{:>14}{:>8}  profile",
        "command", "connections", "pipeline", "instructions", "limit"
    );
    let mut exceeded = 0;
    for (number, load) in (1..).zip(&LOADS) {
        // The first commands create keys and buffers.
        send(&generator, port, load, load.commands / 5)?;
        control("--zero")?;
        send(&generator, port, load, load.commands)?;
        control("--dump")?;
        let profile = dir.join(format!("profile.{number}"));
        let instructions = total(&profile)? / load.commands;
        let Load { command, connections, pipeline, instructions_max, .. } = load;
        let name = command[0];
        println!(
            "{name:<8}{connections:>12}{pipeline:>10}{instructions:>14}{instructions_max:>8}  {}",
            profile.display()
        );
        exceeded += usize::from(instructions > *instructions_max);
    }
    if exceeded > 0 {
        return Err(format!(
            "{exceeded} counts are above their limits. `callgrind_annotate PROFILE` lists the functions."
        ));
    }
    Ok(())
}

fn start(binary: &Path, dir: &Path, port: u16) -> Process {
    let mut command = Command::new("valgrind");
    command.args(["--tool=callgrind", "--instr-atstart=no"]);
    command.arg(format!("--callgrind-out-file={}", dir.join("profile").display()));
    command.arg(binary).args(["serve", "--data-dir"]).arg(dir.join("data"));
    command.args(["--listen-client", &free_address(), "--listen-peer", &free_address()]);
    command.args(["--listen-redis", &format!("127.0.0.1:{port}")]);
    let mut node = Process::start(&mut command, &dir.join("node.log"));
    node.wait_for("ready: node");
    node
}

/// The generator fails at the first error reply.
fn send(generator: &Path, port: u16, load: &Load, commands: u64) -> Result<(), String> {
    let mut command = Command::new(generator);
    command.args(["-q", "-p", &port.to_string(), "-r", KEYS, "-n", &commands.to_string()]);
    command.args(["-c", &load.connections.to_string(), "-P", &load.pipeline.to_string()]);
    output(command.args(load.command)).map(drop)
}

fn total(profile: &Path) -> Result<u64, String> {
    let text = std::fs::read_to_string(profile)
        .map_err(|error| format!("cannot read {}: {error}", profile.display()))?;
    let total = text.lines().find_map(|line| line.strip_prefix("totals: ")?.parse().ok());
    total.filter(|total| *total > 0).ok_or_else(|| format!("{} has no count", profile.display()))
}
