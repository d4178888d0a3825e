//! `cargo xtask broken-link`: measures how long clients wait when one link between two nodes breaks.
//!
//! **Idea.** Four nodes run in network namespaces, with a keyspace whose shards have three copies. Each node has a
//! client that writes to all shards in one transaction, and one that writes an etcd key. Each link is cut in turn, in
//! both directions and in one. The longest time between two successes of a client counts, also after the repair.

use super::connection::Connection;
use super::members::{Members, launcher};
use super::network::{self, Link, REDIS_PORT, address};
use super::system::Programs;
use crate::cluster::{WITH_SHARDS, empty_dir};
use crate::etcd::System;
use crate::namespaces::{self, INSIDE};
use quorate_client::{Client, Config};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::time::sleep;
use xtask::binary;
use xtask::interop::EXIT_SKIPPED;

const NODES: usize = 4;
/// Enough keys to reach the shards of every leader.
const KEYS: usize = 24;
const LIMIT: Duration = Duration::from_secs(3);
/// Longer than TCP keeps a dead connection.
const BROKEN_FOR: Duration = Duration::from_secs(5);
/// Longer than a detour lasts after the repair.
const REPAIRED_FOR: Duration = Duration::from_secs(6);
/// How long the clients work before the first cut, while the leaders of the shards move to their nodes.
const WARM_UP: Duration = Duration::from_secs(10);
/// The pause after each request limits the load.
const PAUSE: Duration = Duration::from_millis(100);
/// Longer than the timeout of the nodes, so that clients see their errors.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// What clients have seen.
#[derive(Clone, Copy, Default)]
struct Waits {
    /// The longest time between two successes of one client.
    longest: Duration,
    failures: u64,
}

/// Runs the test.
///
/// # Errors
/// If a client waited for too long. Exits with [`EXIT_SKIPPED`] if this machine does not support the test.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let quorate = match arguments {
        [inside, binary] if inside == INSIDE => return test(&root.join("target/broken-link"), binary.into()),
        [option, binary] if option == "--binary" => PathBuf::from(binary),
        [] => binary::build_optimized(root, "release")?,
        _ => return Err("options: --binary FILE   test this binary instead of building one".to_owned()),
    };
    if let Some(reason) = namespaces::obstacle() {
        quorate_processes::skip(reason);
        std::process::exit(EXIT_SKIPPED);
    }
    match namespaces::enter("broken-link", &[OsString::from(quorate)])? {
        0 => Ok(()),
        _ => Err("the test failed; the logs of the nodes are in target/broken-link".to_owned()),
    }
}

fn test(dir: &Path, quorate: PathBuf) -> Result<(), String> {
    namespaces::furnish()?;
    network::build(NODES)?;
    empty_dir(dir)?;
    let programs = Programs { quorate, etcd: PathBuf::new(), run_name: String::new() };
    let launcher =
        launcher(System::Quorate, &programs).nodes(NODES).config(WITH_SHARDS).config("shards = 16\n");
    let members = Members::start(launcher, &programs, dir);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|source| format!("cannot start the async runtime: {source}"))?;
    tokio::task::LocalSet::new().block_on(&runtime, cut_all(&members))
}

async fn cut_all(members: &Members) -> Result<(), String> {
    members.leader().await?;
    load(members, WARM_UP).await?;
    println!(
        "| link | etcd waited | Redis waited | failed requests | waited after the repair |\n|---|---:|---:|---:|---:|"
    );
    let pairs = || (0..NODES).flat_map(|from| (from + 1..NODES).map(move |to| (from, to)));
    let cuts = pairs().map(|(from, to)| vec![(from, to), (to, from)]).chain(pairs().map(|link| vec![link]));
    let mut longest = Duration::ZERO;
    for links in cuts.collect::<Vec<Vec<Link>>>() {
        network::partition(&links, NODES)?;
        let [etcd, redis] = load(members, BROKEN_FOR).await?;
        network::partition(&[], NODES)?;
        let [one, other] = load(members, REPAIRED_FOR).await?;
        let after = one.and(other);
        let failures = etcd.and(redis).and(one).and(other).failures;
        let arrow = if links.len() == 1 { "→" } else { "↔" };
        let (from, to) = links[0];
        let [etcd, redis, after] = [etcd, redis, after].map(|waits| waits.longest);
        println!(
            "| n{} {arrow} n{} | {etcd:.1?} | {redis:.1?} | {failures} | {after:.1?} |",
            from + 1,
            to + 1
        );
        longest = longest.max(etcd).max(redis).max(after);
    }
    if longest > LIMIT {
        Err(format!("a client waited for {longest:.1?}, more than {LIMIT:?}"))
    } else {
        Ok(())
    }
}

/// Runs the clients of all nodes. Returns the results of the etcd clients and of the Redis clients.
async fn load(members: &Members, duration: Duration) -> Result<[Waits; 2], String> {
    let until = Instant::now() + duration;
    let mut clients = Vec::new();
    for (at, endpoint) in members.endpoints().into_iter().enumerate() {
        let etcd = Client::connect(Config::new([endpoint])).map_err(|error| error.to_string())?;
        let mut redis = Connection::open(&format!("{}:{REDIS_PORT}", address(at)), CALL_TIMEOUT).await?;
        let pairs: Vec<String> = (0..KEYS).map(|key| format!("{at}/{key} 1")).collect();
        let transaction = format!("MSET {}", pairs.join(" "));
        clients.push(tokio::task::spawn_local(async move {
            let put = repeat(until, async || etcd.put("key", "value").await.is_ok());
            let set = repeat(until, async || redis.send_request(&transaction).await.is_ok());
            tokio::join!(put, set)
        }));
    }
    let mut all = [Waits::default(); 2];
    for client in clients {
        let (etcd, redis) = client.await.map_err(|error| error.to_string())?;
        all = [all[0].and(etcd), all[1].and(redis)];
    }
    Ok(all)
}

async fn repeat(until: Instant, mut request: impl AsyncFnMut() -> bool) -> Waits {
    let mut waits = Waits::default();
    let mut since = Instant::now();
    while Instant::now() < until {
        let is_ok = request().await;
        waits = waits.and(Waits { longest: since.elapsed(), failures: u64::from(!is_ok) });
        sleep(PAUSE).await;
        if is_ok {
            since = Instant::now();
        }
    }
    waits
}

impl Waits {
    fn and(self, other: Waits) -> Waits {
        Waits { longest: self.longest.max(other.longest), failures: self.failures + other.failures }
    }
}
