//! `cargo xtask compat upgrade`: upgrades the members of a cluster one by one, while a client
//! writes.
//!
//! **Problem.** Tests of one build cannot show that two releases understand each other. **Idea.**
//! The oldest commit that a node can be upgraded from is built from the repository's history, and
//! three of its nodes are replaced one by one. The new build supports one more version than the
//! current source, so that there is always a version to upgrade to. **Invariants.** No acknowledged
//! write is lost. The version in force grows only when the last member is new. After that, the old
//! release refuses to start.

use crate::cluster::empty_dir;
use crate::etcd::{Binaries, Servers, System};
use quorate_client::{Client, Config};
use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};
use xtask::{binary, steps};

/// The protocol between peers. The last commit that changed its version is the oldest one to
/// upgrade from.
const PROTOCOL: &str = "store/node/driver/src/transport/handshake.rs";
/// For programs and data.
const DIR: &str = "target/upgrade";
const NODES: usize = 3;
const PREFIX: &str = "upgrade/";
/// How long members of two releases work together at each step.
const STEP: Duration = Duration::from_secs(3);
/// How long a published version may take until all nodes have it in force.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(20);

/// Upgrades from the oldest commit that supports this, from the given commit, or from one given
/// program to another.
///
/// # Errors
/// The violated invariant, or the program that could not be built.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let data = root.join(DIR).join("data");
    empty_dir(&data)?;
    let (old, new) = match arguments {
        [] => build_both(root, &first_commit(root)?)?,
        [commit] => build_both(root, commit)?,
        [old, new] => (root.join(old), root.join(new)),
        _ => return Err("give no argument, a commit, or an old and a new program".to_owned()),
    };
    let binaries = Binaries { etcd: PathBuf::new(), quorate: old.clone() };
    let mut servers = Servers::start(System::Quorate, &binaries, &data, NODES)?;
    let endpoints = servers.endpoints();
    let before = wait_for_version(&endpoints, |version| version > 0)?;
    println!("{NODES} nodes of the old release use cluster version {before}");
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let writing = scope.spawn(|| write(&endpoints, &is_over));
        let upgraded = upgrade(&mut servers, &new, &endpoints, before);
        is_over.store(true, Ordering::Relaxed);
        let written = writing.join().map_err(|_| "the client panicked")?;
        upgraded?;
        check(&endpoints, &written?)
    })?;
    servers.check_refusal(0, &old, "start a newer release")?;
    println!("the old release refuses to start");
    Ok(())
}

fn first_commit(root: &Path) -> Result<String, String> {
    let arguments =
        ["log", "--follow", "--format=%H", "-G", "^pub const PROTOCOL_VERSION", "--", PROTOCOL];
    let output = Command::new("git").current_dir(root).args(arguments).output();
    let output = output.map_err(|source| format!("cannot run git: {source}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines()
        .next()
        .map(str::to_owned)
        .ok_or_else(|| format!("no commit has changed {PROTOCOL}"))
}

/// Builds a commit, and this source with one more cluster version.
fn build_both(root: &Path, commit: &str) -> Result<(PathBuf, PathBuf), String> {
    let source = root.join(DIR).join("source");
    let git = |dir: &Path, arguments: &[&str]| {
        steps::run(Command::new("git").current_dir(dir).args(arguments))
    };
    if source.exists() {
        git(&source, &["checkout", "--quiet", "--detach", commit])?;
    } else {
        let path = source.display().to_string();
        git(root, &["worktree", "add", "--quiet", "--force", "--detach", &path, commit])?;
    }
    let old = build(root, &source, "old", &[])?;
    let more = ["--features", "quorate-membership/next-version"];
    Ok((old, build(root, root, "new", &more)?))
}

/// Builds `quorate` from `source`, and keeps it under `name`.
fn build(root: &Path, source: &Path, name: &str, more: &[&str]) -> Result<PathBuf, String> {
    let built = binary::build_from(root, source, more)?;
    let kept = root.join(DIR).join(name);
    let copied = fs::copy(built, &kept);
    copied.map(|_| kept).map_err(|error| format!("cannot keep the {name} program: {error}"))
}

/// Replaces one node after the other.
fn upgrade(servers: &mut Servers, new: &Path, endpoints: &str, before: u64) -> Result<(), String> {
    for at in 0..NODES {
        thread::sleep(STEP);
        let versions = versions(endpoints);
        if versions != BTreeSet::from([before]) {
            return Err(format!(
                "with {at} new nodes, the versions in force are {versions:?}, not {before}"
            ));
        }
        servers.replace(at, new)?;
        println!("node {} is new", at + 1);
    }
    let after = wait_for_version(endpoints, |version| version > before)?;
    println!("all nodes are new and use cluster version {after}");
    thread::sleep(STEP);
    Ok(())
}

/// The cluster versions that the nodes report. Nodes that do not respond are omitted.
fn versions(endpoints: &str) -> BTreeSet<u64> {
    // All releases have this page in the same form.
    let version = |endpoint: &str| {
        let mut socket = TcpStream::connect(endpoint.trim_start_matches("http://")).ok()?;
        socket.set_read_timeout(Some(PUBLISH_TIMEOUT)).ok()?;
        socket.write_all(b"GET /version HTTP/1.0\r\nHost: localhost\r\n\r\n").ok()?;
        let mut response = String::new();
        socket.read_to_string(&mut response).ok()?;
        let page: serde_json::Value =
            serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()?;
        page["cluster_version"].as_u64()
    };
    endpoints.split(',').filter_map(version).collect()
}

/// Waits until all nodes have the same version in force, which is one of the `wanted` ones.
fn wait_for_version(endpoints: &str, wanted: impl Fn(u64) -> bool) -> Result<u64, String> {
    let begun = Instant::now();
    loop {
        let versions = versions(endpoints);
        match versions.iter().collect::<Vec<_>>()[..] {
            [version] if wanted(*version) => return Ok(*version),
            _ if begun.elapsed() > PUBLISH_TIMEOUT => {
                return Err(format!("the versions in force stay {versions:?}"));
            }
            _ => thread::sleep(Duration::from_millis(100)),
        }
    }
}

fn within_runtime<T>(work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|source| source.to_string())?.block_on(work)
}

fn connect(endpoints: &str) -> Result<Client, String> {
    Client::connect(Config::new(endpoints.split(','))).map_err(|error| error.to_string())
}

/// Writes one key after the other until it is over. Returns the numbers of those that were
/// acknowledged.
fn write(endpoints: &str, is_over: &AtomicBool) -> Result<Vec<u64>, String> {
    within_runtime(async {
        let client = connect(endpoints)?;
        let mut acknowledged = Vec::new();
        for number in 0.. {
            if is_over.load(Ordering::Relaxed) {
                break;
            }
            match client.put(format!("{PREFIX}{number}"), number.to_string()).await {
                Ok(_) => acknowledged.push(number),
                Err(error) => println!("write {number} failed: {error}"),
            }
        }
        Ok(acknowledged)
    })
}

/// Checks that everything acknowledged is there.
fn check(endpoints: &str, acknowledged: &[u64]) -> Result<(), String> {
    within_runtime(async {
        let client = connect(endpoints)?;
        for number in acknowledged {
            let found =
                client.get(format!("{PREFIX}{number}")).await.map_err(|error| error.to_string())?;
            if found.is_none_or(|pair| pair.value != number.to_string().as_bytes()) {
                return Err(format!("the acknowledged write {number} is lost"));
            }
        }
        println!("all {} acknowledged writes are there", acknowledged.len());
        Ok(())
    })
}
