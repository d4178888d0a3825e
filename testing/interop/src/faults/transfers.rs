//! Redis clients that increment counters and transfer money between accounts in different shards.
//!
//! **Idea.** Each counter has one writer, which therefore knows what the next reply must be. Each transfer increments
//! such a counter in the same transaction. So a write that is lost or applied twice shows in the next reply, and half a
//! transfer shows in the sum of all accounts. **Invariant.** A counter is at least its last acknowledged value. It is
//! at most the number of increments that were not refused.

use super::connection::{Connection, number};
use super::network::REDIS_PORT;
use super::network::address;
use quorate_resp::Reply;
use quorate_types::{Lock, Rng};
use std::collections::BTreeMap;
use std::mem::take;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// The header of the rows of [`Load::report`].
pub const HEADER: &str = "\
| step | took | increments | refused | waited | transactions | refused | waited | failed attempts |
|---|---:|---:|---:|---:|---:|---:|---:|---|";
/// The job of each client, and its pause after each request in ms. The pauses limit the load.
const CLIENTS: [(Job, u64); 8] = [
    (Job::Increment, 100),
    (Job::Increment, 100),
    (Job::Increment, 100),
    (Job::Increment, 100),
    (Job::Transfer, 200),
    (Job::Transfer, 200),
    (Job::Transfer, 200),
    (Job::Sum, 500),
];
/// The number of counters of each client, enough for the increments to reach nearly all shards.
const COUNTERS: usize = 128;
const ACCOUNTS: u64 = 12;
/// The pause after a failed attempt.
const PAUSE: Duration = Duration::from_millis(40);
/// A client switches to the next node after about this many requests, and after each failure.
const REQUESTS_PER_NODE: u64 = 20;
/// Longer than the timeout of the nodes, so that clients see their errors.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a client repeats a request.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The errors that guarantee that the request had no effect.
const REFUSALS: [&str; 5] = ["CLUSTERDOWN", "LOADING", "TRYAGAIN", "MISCONF", "EXECABORT"];

#[derive(Clone, Copy)]
enum Job {
    Increment,
    Transfer,
    Sum,
}

/// Running clients.
pub struct Load {
    runtime: Runtime,
    clients: Vec<JoinHandle<()>>,
    shared: Arc<Shared>,
}

struct Shared {
    node_count: usize,
    is_over: AtomicBool,
    /// When the step began.
    begun: Mutex<Instant>,
    tally: Mutex<Tally>,
}

/// The results of the clients during a step.
#[derive(Default)]
struct Tally {
    /// These need one shard, and never wait for a lock.
    increments: Waits,
    transactions: Waits,
    /// The number of failed attempts for each error code.
    failures: BTreeMap<String, u64>,
    violation: Option<String>,
}

/// Successful requests of one kind.
#[derive(Default)]
struct Waits {
    count: u64,
    /// The longest time from the first error reply to a request until its success.
    refused: Duration,
    /// The longest time from the first attempt until the success.
    waited: Duration,
}

impl Load {
    /// Starts clients that use the first `node_count` nodes in turn, if they run.
    ///
    /// # Errors
    /// If no thread can be started.
    pub fn start(node_count: usize) -> Result<Load, String> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(|source| format!("cannot start the async runtime: {source}"))?;
        let is_over = AtomicBool::new(false);
        let begun = Mutex::new(Instant::now());
        let shared = Arc::new(Shared { node_count, is_over, begun, tally: Mutex::default() });
        let start = |(id, (job, pause_ms))| {
            let shared = Arc::clone(&shared);
            let counters = vec![Counter::default(); COUNTERS];
            let mut client = Client { id, job, shared, node: id, connection: None, counters };
            runtime.spawn(async move {
                if let Err(violation) = client.run(Duration::from_millis(pause_ms)).await {
                    client.shared.tally.hold().violation.get_or_insert(violation);
                }
            })
        };
        let clients = CLIENTS.into_iter().enumerate().map(start).collect();
        Ok(Load { runtime, clients, shared })
    }

    /// Prints a row of a Markdown table about the time since the last one.
    ///
    /// # Errors
    /// If a client got a wrong reply, or had to give up.
    pub fn report(&self, title: &str) -> Result<(), String> {
        let tally = take(&mut *self.shared.tally.hold());
        let took = std::mem::replace(&mut *self.shared.begun.hold(), Instant::now()).elapsed().as_secs();
        let failures = tally.failures.iter().map(|(code, count)| format!("{count} {code}"));
        let failures = failures.collect::<Vec<_>>().join(", ");
        let cells = [tally.increments, tally.transactions].map(|Waits { count, refused, waited }| {
            format!("{count} | {} ms | {} ms", refused.as_millis(), waited.as_millis())
        });
        println!("| {title} | {took} s | {} | {failures} |", cells.join(" | "));
        tally.violation.map_or(Ok(()), Err)
    }

    /// Lets the clients check all counters and the sum a last time.
    ///
    /// # Errors
    /// As [`Load::report`].
    pub fn finish(mut self) -> Result<(), String> {
        self.shared.is_over.store(true, Ordering::SeqCst);
        for client in take(&mut self.clients) {
            self.runtime.block_on(client).map_err(|error| format!("a client failed: {error}"))?;
        }
        self.report("last check")
    }
}

/// The values that a counter can have.
#[derive(Clone, Copy, Default)]
struct Counter {
    least: i64,
    most: i64,
}

struct Client {
    id: usize,
    job: Job,
    shared: Arc<Shared>,
    node: usize,
    connection: Option<Connection>,
    counters: Vec<Counter>,
}

impl Client {
    async fn run(&mut self, pause: Duration) -> Result<(), String> {
        let mut rng = Rng::new(self.id as u64);
        while !self.shared.is_over.load(Ordering::SeqCst) {
            let counter = rng.below(COUNTERS as u64) as usize;
            match self.job {
                Job::Increment => self.increment(counter, None).await?,
                Job::Transfer => {
                    let from = rng.below(ACCOUNTS);
                    let amount = 1 + rng.below(100);
                    let to = (from + 1 + rng.below(ACCOUNTS - 1)) % ACCOUNTS;
                    let transfer = format!("DECRBY account:{from} {amount}\nINCRBY account:{to} {amount}");
                    self.increment(counter, Some(&transfer)).await?;
                }
                Job::Sum => self.check_sum().await?,
            }
            if rng.chance(1, REQUESTS_PER_NODE) {
                self.connection = None;
            }
            sleep(pause).await;
        }
        for counter in 0..COUNTERS {
            self.increment(counter, None).await?;
        }
        self.check_sum().await
    }

    /// Increments a counter, alone or in a transaction with other commands.
    async fn increment(&mut self, counter: usize, others: Option<&str>) -> Result<(), String> {
        let alone = format!("INCR counter:{}:{counter}", self.id);
        let commands =
            others.map_or_else(|| alone.clone(), |others| format!("MULTI\n{alone}\n{others}\nEXEC"));
        let (reply, unknown) = self.insist(&commands).await?;
        let Counter { least, most } = &mut self.counters[counter];
        *most += unknown + 1;
        let first = if let Reply::Array(all) = &reply { all.first() } else { Some(&reply) };
        match first {
            Some(Reply::Integer(value)) if (*least + 1..=*most).contains(value) => *least = *value,
            _ => return Err(format!("{commands:?} returned {reply:?}, not {} to {most}", *least + 1)),
        }
        Ok(())
    }

    async fn check_sum(&mut self) -> Result<(), String> {
        let accounts: Vec<_> = (0..ACCOUNTS).map(|account| format!("account:{account}")).collect();
        match self.insist(&format!("MGET {}", accounts.join(" "))).await?.0 {
            Reply::Array(balances) if balances.iter().filter_map(number).sum::<i64>() == 0 => Ok(()),
            reply => Err(format!("the sum of the accounts is not 0: {reply:?}")),
        }
    }

    /// Repeats a request until it succeeds. Returns the reply, and how many other attempts may have taken effect.
    async fn insist(&mut self, commands: &str) -> Result<(Reply, i64), String> {
        let begun = Instant::now();
        let mut refused = None;
        let mut unknown = 0;
        while begun.elapsed() < TIMEOUT {
            let Some(connection) = &mut self.connection else {
                self.connect_to_next().await;
                continue;
            };
            let code = match connection.pipeline(commands).await {
                Ok(Reply::Error(text)) => {
                    refused.get_or_insert_with(Instant::now);
                    let text = String::from_utf8_lossy(&text);
                    text.split(' ').next().unwrap_or_default().to_owned()
                }
                Ok(reply) => {
                    let Tally { increments, transactions, .. } = &mut *self.shared.tally.hold();
                    let waits = if commands.starts_with("INCR") { increments } else { transactions };
                    waits.count += 1;
                    waits.refused = waits.refused.max(refused.map_or(Duration::ZERO, |at| at.elapsed()));
                    waits.waited = waits.waited.max(begun.elapsed());
                    return Ok((reply, unknown));
                }
                Err(_) => "without a reply".to_owned(),
            };
            unknown += i64::from(!REFUSALS.contains(&code.as_str()));
            *self.shared.tally.hold().failures.entry(code).or_default() += 1;
            self.connection = None;
            sleep(PAUSE).await;
        }
        Err(format!("{commands:?} did not succeed within {TIMEOUT:?}"))
    }

    async fn connect_to_next(&mut self) {
        self.node = (self.node + 1) % self.shared.node_count;
        let address = format!("{}:{REDIS_PORT}", address(self.node));
        self.connection = Connection::open(&address, CALL_TIMEOUT).await.ok();
    }
}
