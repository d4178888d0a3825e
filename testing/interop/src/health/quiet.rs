//! Checks that evenly spread load, splits, backups and a rolling restart give no finding above a note.

use super::api::Api;
use super::load::KEYS;
use super::nodes::{Nodes, Outcome, Setup};
use super::trial::brief;
use quorate_health::{Finding, Severity};
use quorate_types::Lock as _;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::Duration;

const KEYSPACES: &str = r#"
[[keyspace]]
name = "players"
level = "linearizable"
data = "redis"
select = 0
shards = 8
replicas = 3
[[keyspace]]
name = "visits"
level = "eventual"
data = "redis"
select = 1
[[keyspace]]
name = "carts"
level = "causal"
data = "redis"
select = 2
"#;
const SETUP: Setup = Setup { config: KEYSPACES, on_disk: &[0, 1, 2], ..Setup::THREE };
const DATABASES: u8 = 3;
/// How often a shard is split, and a backup is made.
const SPLITS: u32 = 8;
/// Each Redis client sends this many commands at once.
const BATCH: u64 = 4;
const POLL: Duration = Duration::from_secs(1);
/// A node stays away for longer than it takes to find one that is down.
const AWAY: Duration = Duration::from_secs(8);
/// Longer than nodes remember refused requests.
const AFTERWARD: Duration = Duration::from_secs(15);

/// What the polls of one phase have seen.
#[derive(Default)]
struct Seen {
    polls: u64,
    /// The first finding of each kind, severity and subject, and how many polls have seen it.
    findings: BTreeMap<String, (Finding, u64)>,
}

pub fn run(binary: &Path, dir: &Path, time: Duration) -> Outcome {
    let mut nodes = Nodes::new(SETUP, binary, dir)?;
    let seen = Arc::<Mutex<Seen>>::default();
    for at in 0..SETUP.count {
        nodes.load.etcd(at, 100);
        for database in 0..DATABASES {
            nodes.load.redis(&nodes.api, at, database, BATCH, |number| match number % 2 {
                0 => format!("SET key:{} {number}", number / 2 % KEYS),
                _ => format!("GET key:{}", number * 7 % KEYS),
            });
        }
        nodes.load.spawn(poll(nodes.api.clone(), at, Arc::clone(&seen)));
    }
    for _ in 0..SPLITS {
        nodes.split("players")?;
        nodes.back_up()?;
        sleep(time / SPLITS);
    }
    let (succeeded, failed) = nodes.load.counts();
    println!("{} s of load: {succeeded} requests succeeded, {failed} failed", time.as_secs());
    let under_load = report(&seen);
    if failed >= succeeded / 100 {
        return Err("too many requests have failed without a fault".to_owned());
    }
    for at in 0..SETUP.count {
        nodes.stop(at)?;
        sleep(AWAY);
        nodes.start(at)?;
        nodes.settle()?;
    }
    sleep(AFTERWARD);
    println!("rolling restart: {} more requests succeeded", nodes.load.counts().0 - succeeded);
    under_load.and(report(&seen))
}

/// Asks one node for the findings, whenever it runs.
async fn poll(api: Api, at: usize, seen: Arc<Mutex<Seen>>) {
    loop {
        if let Ok(health) = api.health(at).await {
            let mut seen = seen.hold();
            seen.polls += 1;
            for finding in health.findings {
                seen.findings.entry(brief(&finding)).or_insert((finding, 0)).1 += 1;
            }
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Prints and forgets what was seen.
fn report(seen: &Mutex<Seen>) -> Outcome {
    let Seen { polls, findings } = std::mem::take(&mut *seen.hold());
    for (brief, (finding, count)) in &findings {
        println!("  in {count} of {polls} polls: {brief}: {}", finding.problem);
    }
    match findings.values().filter(|(finding, _)| finding.severity > Severity::Note).count() {
        0 if polls == 0 => Err("no node has responded".to_owned()),
        0 => Ok(()),
        count => Err(format!("findings above a note: {count}")),
    }
}
