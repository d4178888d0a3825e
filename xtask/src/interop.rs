//! Tests with whole systems. They are a separate program (`testing/interop/`), because it takes
//! long to build.

use crate::steps;
use std::path::Path;
use std::process::{Command, ExitStatus};

/// The exit code of a test that this machine does not permit. Nothing was tested.
pub const EXIT_SKIPPED: i32 = 4;

/// A test.
pub struct Trial {
    /// Its name on the command line.
    pub name: &'static str,
    /// Its description in the help of its group.
    pub about: &'static str,
}

/// The command of the program that has a command of `cargo xtask` to itself.
pub const GAMEDAY: &str = "gameday";

/// Trials with the servers and clients of others.
pub const COMPAT: &[Trial] = &[
    Trial {
        name: "chaos-clients",
        about: "run client libraries for Toxiproxy against `quorate chaos`, and experiments with Chaos Toolkit",
    },
    Trial {
        name: "chart",
        about: "install, scale, back up and restore the Helm chart with a real API server, and run the compose file",
    },
    Trial {
        name: "etcd-diff",
        about: "send the same requests to etcd and Quorate, and show different responses",
    },
    Trial {
        name: "etcd-programs",
        about: "run Kubernetes, Vault and other programs that use etcd, unmodified, on three nodes; `--smoke` runs the small ones",
    },
    Trial {
        name: "etcd-suite",
        about: "run the tests of an etcd client library against three nodes, in plain text and over TLS",
    },
    Trial {
        name: "kafka",
        about: "send scores from a database through Kafka into a leaderboard, while all programs are killed; `--tansu` uses a real broker",
    },
    Trial {
        name: "openapi",
        about: "send generated requests to a node and to sidecars with schemathesis, and compare the responses with the description",
    },
    Trial {
        name: "redis-diff",
        about: "send the same commands to Redis and to a cluster, and compare the responses; `--shards` uses a keyspace with shards",
    },
    Trial {
        name: "redis-failover",
        about: "cut off or kill the leader, and check that clients of Redis Sentinel and Redis Cluster find the next one",
    },
    Trial {
        name: "redis-packages",
        about: "run libraries that use Redis, unmodified, on a cluster; `--shards` uses a keyspace with shards",
    },
    Trial {
        name: "redis-partition",
        about: "let Redis client libraries write to both sides of a partition, and compare all members afterwards",
    },
    Trial {
        name: "redis-smoke",
        about: "run the short forms of `redis-diff`, `redis-packages` and `redis-suite`, with and without shards",
    },
    Trial {
        name: "redis-suite",
        about: "run Redis' own tests against Redis and a cluster; `--shards` uses a keyspace with shards, `--redis-py` runs the tests of that library",
    },
    Trial {
        name: "upgrade",
        about: "upgrade three nodes of an older commit one by one, while a client writes; a COMMIT selects another one",
    },
];

/// Measurements.
pub const BENCH: &[Trial] = &[
    Trial {
        name: "instructions",
        about: "count the instructions of Redis commands, and fail above their limits",
    },
    Trial {
        name: "levels",
        about: "measure the latency and CPU time of each consistency level, in one room and over three regions",
    },
    Trial {
        name: "overload",
        about: "send three times the capacity over each protocol, and fail unless 70 % of it is answered in time; `--only REGEX`",
    },
    Trial {
        name: "partial-failures",
        about: "measure how long writes stop with each partial failure of a node, beside etcd, and write the table of the manual; with names of rows, only print these",
    },
    Trial {
        name: "performance",
        about: "measure Quorate beside etcd, Valkey and Redis, and write the page on performance; `--quick` only checks that this works",
    },
    Trial {
        name: "redis-memory",
        about: "measure the memory of each Redis type beside Valkey, and what is left after deleting",
    },
    Trial {
        name: "saga-timers",
        about: "measure what a million waiting sagas cost, and how late timers fire; `--backlog`: behind a dead service",
    },
    Trial {
        name: "snapshot-memory",
        about: "find the most data with which a node and Valkey survive a snapshot under overwrites, in a container of `--mib 1024`; needs root",
    },
    Trial {
        name: "split-speed",
        about: "measure the CPU time of one shard with `replicas`, and how long a split of `--shard-mib 1024` delays requests",
    },
    Trial {
        name: "teams",
        about: "measure the latency of one team while another one floods (`flood`), or what idle keyspaces cost (`idle`)",
    },
    Trial {
        name: "training",
        about: "run the load with which `cargo xtask release` optimizes its program",
    },
];

/// Trials of one feature, which need a cluster of their own.
pub const TRIAL: &[Trial] = &[
    Trial {
        name: "backup",
        about: "back up transfers to an S3 server while it and the nodes are killed, and restore them; `--only speed` measures the cost",
    },
    Trial {
        name: "bounds",
        about: "check with small files and buffers that disk space is freed, caches evict, and members catch up",
    },
    Trial {
        name: "console",
        about: "use the console and the lab in Chromium, and check the types of their scripts",
    },
    Trial {
        name: "doc-commands",
        about: "run all commands in README and docs, or only those in the given documents",
    },
    Trial {
        name: "growth",
        about: "grow from three nodes and one shard to `--nodes 9` with `--split-mib 16`, kill one for good, and check the history",
    },
    Trial {
        name: "healing",
        about: "damage each kind of file (`disks`), leave no good copy (`stuck`), run the manual's commands on several machines (`manual`), or measure scrubbing (`scrub`)",
    },
    Trial {
        name: "health",
        about: "cause each finding on a cluster that is made for it, and measure how soon it appears and ends",
    },
    Trial {
        name: "jobs",
        about: "interrupt each kind of job in each phase, measure conversions, imports and restores, and move Kubernetes in from etcd; `--only` runs one part",
    },
    Trial {
        name: "neighbor",
        about: "send every command, RPC and route in harmful shapes while another tenant works; `--minutes 60`, `--only REGEX`, `--smoke`",
    },
    Trial {
        name: "shop",
        about: "run the example shop in both styles while services and a node are killed, and after a restore; then audit it",
    },
];

/// All other commands of the program.
pub fn trials() -> impl Iterator<Item = &'static Trial> {
    COMPAT.iter().chain(BENCH).chain(TRIAL)
}

/// Runs the trial of this group that the first argument names. Without a name, or with `--help`, it
/// describes them.
///
/// # Errors
/// If the group has no such trial, or as [`run`].
pub fn run_named(root: &Path, group: &[Trial], arguments: &[String]) -> Result<(), String> {
    let name = arguments.first().filter(|name| !is_help(name));
    let trial = group.iter().find(|trial| name.is_some_and(|name| name == trial.name));

    match trial {
        Some(trial) if arguments.iter().any(|argument| is_help(argument)) => {
            println!("{}", trial.about);
        }
        Some(trial) => return run(root, trial.name, &arguments[1..]),
        None => {
            group.iter().for_each(|trial| println!("{:<16} {}", trial.name, trial.about));
            if let Some(name) = name {
                return Err(format!("`{name}` is none of these"));
            }
        }
    }
    Ok(())
}

pub(crate) fn is_help(argument: &str) -> bool {
    argument == "--help" || argument == "-h"
}

/// Builds the program and runs a test.
///
/// # Errors
/// As [`steps::cargo`].
pub fn run(root: &Path, name: &str, arguments: &[String]) -> Result<(), String> {
    steps::run(&mut command(root, name, arguments))
}

/// The command that [`run`] runs.
pub(crate) fn command(root: &Path, name: &str, arguments: &[impl AsRef<str>]) -> Command {
    let start = ["run", "--quiet", "--locked", "--bin", "interop", "--", name];
    let arguments = arguments.iter().map(AsRef::as_ref);

    // Otherwise, the launcher gives the nodes unequal numbers of cores.
    let cores = std::thread::available_parallelism().map_or(1, usize::from).to_string();
    let is_measurement = BENCH.iter().any(|trial| trial.name == name);
    let environment = is_measurement.then_some(("QUORATE_CORES", cores.as_str()));

    steps::cargo_command(
        root,
        &start.into_iter().chain(arguments).collect::<Vec<_>>(),
        environment.as_slice(),
    )
}

/// The command for a test with the servers under test. Both programs are in the directory
/// `programs`, where `cargo test` has built them.
pub fn built(programs: &Path, name: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(programs.join("interop"));
    command.arg(name).arg("--binary").arg(programs.join("quorate")).args(arguments);
    command
}

/// Runs the command of a test.
///
/// # Errors
/// If it failed. A test that this machine does not permit is skipped with a message.
pub fn run_built(mut command: Command) -> Result<(), String> {
    let ended = command.status().map_err(|source| format!("{command:?}: {source}"))?;
    if has_not_failed(&ended) {
        return Ok(());
    }
    Err(format!("{command:?}: {ended}"))
}

/// Whether a test has passed or was skipped. For other programs, [`EXIT_SKIPPED`] is a failure.
pub fn has_not_failed(ended: &ExitStatus) -> bool {
    ended.success() || ended.code() == Some(EXIT_SKIPPED)
}

#[cfg(test)]
mod tests {
    use super::trials;

    #[test]
    fn the_scheduled_workflow_runs_each_trial() {
        let workflow = include_str!("../../.github/workflows/scheduled.yml");
        let commands =
            workflow.lines().filter_map(|line| line.trim().strip_prefix("- ")?.split(' ').nth(1));
        let commands: Vec<&str> = commands.collect();
        for trial in trials() {
            assert!(commands.contains(&trial.name), "add `{}` to scheduled.yml", trial.name);
        }
    }
}
