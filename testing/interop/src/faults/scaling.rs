//! `cargo xtask scaling`: a cluster of twelve nodes grows, shrinks and loses nodes while clients work.
//!
//! **Problem.** The simulator moves shards between a few nodes. It does not show how long real clients wait in a large
//! cluster. **Idea.** The nodes run in network namespaces, with a linearizable keyspace whose shards have three copies.
//! Three nodes are added, two are removed, and then each one is killed and restarted. A step ends when all shards have
//! a leader and none is moving. The clients check their replies all the time, and measure how long they wait.

use super::members::{Members, launcher};
use super::network;
use super::system::Programs;
use super::transfers::{self, Load};
use crate::cluster::{WITH_SHARDS, empty_dir};
use crate::etcd::System;
use crate::namespaces::{self, INSIDE};
use serde_json::Value;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};
use xtask::binary;
use xtask::interop::EXIT_SKIPPED;

/// The name in [`WITH_SHARDS`].
const KEYSPACE: &str = "sharded";
/// All nodes share the cores of one machine. With the default timeouts, the elections of their shards can take so much
/// processor time that no vote arrives in time.
const TIMING: &str = "election-timeout = 1000\n";
/// With 128 shards, each node has several to move.
const MANY_SHARDS: &str = "shards = 128\n";
const INITIAL: usize = 12;
const ADDED: usize = 3;
const REMOVED: [usize; 2] = [0, INITIAL - 1];
/// How long a killed node stays down.
const DOWNTIME: Duration = Duration::from_secs(2);
/// How long the clients work before the first change.
const UNDISTURBED: Duration = Duration::from_secs(5);
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_secs(1);

/// Runs the test.
///
/// # Errors
/// If a client got a wrong reply, or a step did not end. Exits with [`EXIT_SKIPPED`] if this machine does not support
/// it.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let quorate = match arguments {
        [inside, binary] if inside == INSIDE => return test(&root.join("target/scaling"), binary.into()),
        [option, binary] if option == "--binary" => PathBuf::from(binary),
        [] => binary::build_optimized(root, "release")?,
        _ => return Err("options: --binary FILE   test this binary instead of building one".to_owned()),
    };
    if let Some(reason) = namespaces::obstacle() {
        quorate_processes::skip(reason);
        std::process::exit(EXIT_SKIPPED);
    }
    match namespaces::enter("scaling", &[OsString::from(quorate)])? {
        0 => Ok(()),
        _ => Err("the test failed; the logs of the nodes are in target/scaling".to_owned()),
    }
}

fn test(dir: &Path, quorate: PathBuf) -> Result<(), String> {
    namespaces::furnish()?;
    network::build(INITIAL + ADDED)?;
    empty_dir(dir)?;
    let programs = Programs { quorate, etcd: PathBuf::new(), run_name: String::new() };
    let launcher = launcher(System::Quorate, &programs)
        .nodes(INITIAL)
        .config(&[TIMING, WITH_SHARDS, MANY_SHARDS].concat());
    let mut members = Members::start(launcher, &programs, dir);
    settle(&members)?;

    let load = Load::start(INITIAL + ADDED)?;
    println!("{}", transfers::HEADER);
    let mut step = |title: &str, change: &dyn Fn(&mut Members) -> Result<(), String>| {
        change(&mut members).and_then(|()| settle(&members)).and(load.report(title))
    };
    step("no change", &|_| {
        sleep(UNDISTURBED);
        Ok(())
    })?;
    for at in INITIAL..INITIAL + ADDED {
        step(&format!("add n{}", at + 1), &Members::add)?;
    }
    for at in REMOVED {
        step(&format!("remove n{}", at + 1), &|members| remove(members, at))?;
    }
    for at in (0..INITIAL + ADDED).filter(|at| !REMOVED.contains(at)) {
        step(&format!("kill n{}", at + 1), &|members| {
            members.nodes[at].kill();
            sleep(DOWNTIME);
            members.nodes[at].spawn();
            Ok(())
        })?;
    }
    load.finish()?;
    println!("\nNo acknowledged write was lost or applied twice, and the sum of the accounts never changed.");
    Ok(())
}

/// Removes a member, and waits until its node has stopped by itself.
fn remove(members: &mut Members, at: usize) -> Result<(), String> {
    let name = format!("n{}", at + 1);
    members.run(&["member", "remove", "--yes", &name])?;
    wait(|| if members.lost().contains(&name) { Ok(()) } else { Err(format!("{name} still runs")) })?;
    members.nodes[at].kill();
    Ok(())
}

/// Waits until all nodes report that each of them keeps shards, that all shards have a leader, and that none is moving.
fn settle(members: &Members) -> Result<(), String> {
    let count = members.running().len();
    let check = |node: &Value| {
        let mut keyspaces = node["status"]["keyspaces"].as_array().into_iter().flatten();
        let keyspace = keyspaces.find(|keyspace| keyspace["name"] == KEYSPACE);
        let shards = keyspace.and_then(|keyspace| keyspace["shards"].as_array());
        let shards = shards.ok_or_else(|| node.to_string())?;
        let voters = shards.iter().filter_map(|shard| shard["voters"].as_array()).flatten();
        let voters: std::collections::BTreeSet<&str> = voters.filter_map(Value::as_str).collect();
        match shards.iter().find(|shard| shard["leader"].is_null() || shard["moving_to"].is_array()) {
            None if voters.len() == count => Ok(()),
            unsettled => {
                Err(format!("{} reports the voters {voters:?}, and {unsettled:?}", node["endpoint"]))
            }
        }
    };
    wait(|| {
        members.status()?["endpoints"].as_array().ok_or("there are no endpoints")?.iter().try_for_each(check)
    })
}

fn wait(mut check: impl FnMut() -> Result<(), String>) -> Result<(), String> {
    let begun = Instant::now();
    loop {
        sleep(POLL);
        match check() {
            Err(reason) if begun.elapsed() > STEP_TIMEOUT => {
                return Err(format!("a step did not end within {STEP_TIMEOUT:?}: {reason}"));
            }
            Err(_) => {}
            Ok(()) => return Ok(()),
        }
    }
}
