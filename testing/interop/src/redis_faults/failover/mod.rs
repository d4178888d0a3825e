//! `cargo xtask compat redis-failover`: client libraries must leave a leader that is cut off or
//! killed.
//!
//! **Idea.** Three members run in network namespaces. Clients of Redis Sentinel or Redis Cluster
//! increment counters, wait for list elements and subscribe (`clients.py`, `clients.js`). Then the
//! leader is cut off from the other members, but not from the clients, or it is killed. Each client
//! must work again, without help from the application.

use super::MEMBERS;
use crate::cluster::empty_dir;
use crate::libraries::Libraries;
use crate::namespaces::{self, INSIDE};
use crate::network::{self, address};
use crate::process::output;
use crate::redis_cluster::Target;
use quorate_processes::Process;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use xtask::interop::EXIT_SKIPPED;
use xtask::packages;

const PYTHON: [&str; 2] = ["redis==8.2.1", "valkey-glide-sync==2.7.0"];
const JAVASCRIPT: [&str; 2] = ["ioredis@6.2.0", "redis@6.4.0"];
const DIR: &str = "target/redis-failover";
const TIMING: &str = "election-timeout = 1000\n";
const KEYSPACE: &str =
    "[[keyspace]]\nname = \"redis\"\nlevel = \"linearizable\"\ndata = \"redis\"\n";

#[derive(Clone, Copy, Debug)]
enum Fault {
    CutOff,
    Killed,
}

/// Runs the test.
///
/// # Errors
/// If a client does not recover, or the test could not be run. Exits with [`EXIT_SKIPPED`] if this
/// machine does not support it.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let (target, others) = Target::take(arguments);
    match &others[..] {
        [] => {}
        [inside] if inside == INSIDE => return test_all(root, &target.binary(root)?),
        _ => return Err("options: --binary FILE   test this binary (a new build)".to_owned()),
    }
    if let Some(reason) = namespaces::obstacle() {
        quorate_processes::skip(reason);
        std::process::exit(EXIT_SKIPPED);
    }
    packages::need(&["redis-tools"])?;
    Libraries::install(&root.join(DIR), &PYTHON, &JAVASCRIPT)?;
    match namespaces::enter(
        "redis-failover",
        &[OsString::from("--binary"), target.binary(root)?.into()],
    )? {
        0 => Ok(()),
        _ => Err("a client did not recover; see above".to_owned()),
    }
}

fn test_all(root: &Path, quorate: &Path) -> Result<(), String> {
    namespaces::furnish()?;
    network::build(MEMBERS)?;
    let mut outcome = Ok(());
    for followers in ["forward", "redirect"] {
        for fault in [Fault::CutOff, Fault::Killed] {
            println!("--redis-followers {followers}, {fault:?}:");
            outcome = outcome.and(test(root, quorate, followers, fault));
        }
    }
    outcome
}

fn test(root: &Path, quorate: &Path, followers: &str, fault: Fault) -> Result<(), String> {
    let dir = root.join(DIR).join("members");
    empty_dir(&dir)?;
    let settings = format!("redis-followers = \"{followers}\"\n{TIMING}{KEYSPACE}");
    network::partition(&[], MEMBERS)?;
    let mut nodes = super::start(quorate, &dir, &settings)?;
    let leader = redis_leader()?;
    // Clients ask the first address first, which is the worst case.
    let hosts = (0..MEMBERS).map(|offset| address((leader + offset) % MEMBERS));
    let arguments: Vec<String> = [followers.to_owned()].into_iter().chain(hosts).collect();
    let libraries = root.join(DIR);
    let start = |interpreter: PathBuf, program: &str| {
        let mut command = Command::new(interpreter);
        command
            .arg(root.join("testing/interop/src/redis_faults/failover").join(program))
            .args(&arguments);
        let log = dir.join(format!("{program}.log"));
        let mut process =
            Process::start(command.env("NODE_PATH", libraries.join("node_modules")), &log);
        process.wait_for("all clients work");
        process
    };
    let clients = [
        start(libraries.join("environment/bin/python"), "clients.py"),
        start("node".into(), "clients.js"),
    ];
    match fault {
        Fault::Killed => nodes[leader].kill(),
        Fault::CutOff => {
            let others = (0..MEMBERS).filter(|other| *other != leader);
            network::partition(
                &others.flat_map(|other| [(leader, other), (other, leader)]).collect::<Vec<_>>(),
                MEMBERS,
            )?;
        }
    }
    clients.iter().for_each(|client| client.signal("USR2"));
    let reports = clients.map(|mut client| client.wait_for("finished")).concat();
    reports.lines().filter(|line| line.starts_with("  ")).for_each(|line| println!("{line}"));
    if reports.contains("does not recover") {
        Err("a client did not recover".to_owned())
    } else {
        Ok(())
    }
}

/// The member that leads the keyspace for Redis clients.
fn redis_leader() -> Result<usize, String> {
    let ask = |at, command| output(Command::new("redis-cli").args(["-h", &address(at), command]));
    // This waits for a leader.
    ask(0, "DBSIZE")?;
    let leader =
        (0..MEMBERS).find(|at| ask(*at, "ROLE").is_ok_and(|role| role.starts_with("master")));
    leader.ok_or_else(|| "the keyspace has no leader".to_owned())
}
