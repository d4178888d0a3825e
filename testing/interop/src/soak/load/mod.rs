//! The clients of a long run. Each load works at a fixed rate, keeps its live data constant, and checks its data.

mod kubernetes;
mod redis_data;
mod sagas;
mod visitors;

use super::nodes::{Addresses, MIB, connect};
use super::redis::Redis;
use super::wait::until;
use quorate_client::Client;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{MissedTickBehavior, interval};

pub use redis_data::KEYSPACES;

/// The live data of all loads. The loads that are not listed here have little.
const LIVE_LEN_BYTES: u64 = kubernetes::LIVE_LEN_BYTES + redis_data::LIVE_LEN_BYTES + MIB;
/// A load may lose this share of its time to failed requests. This counts quick refusals and long timeouts alike.
const LOST_SHARE_MAX: f64 = 0.1;

/// Why a step of a load did not succeed.
enum Fault {
    /// A request failed. This can happen while members change.
    Failed(String),
    /// A response is wrong. This must never happen.
    Wrong(String),
}

impl<E: std::fmt::Display> From<E> for Fault {
    fn from(error: E) -> Fault {
        Fault::Failed(error.to_string())
    }
}

trait Load: 'static {
    /// Sends the next requests. Returns their number.
    async fn step(&mut self) -> Result<u64, Fault>;

    /// Checks the data at one node, after the last step. It is repeated while it returns [`Fault::Failed`].
    async fn verify(&mut self, _node: &Addresses) -> Result<(), Fault> {
        Ok(())
    }
}

/// A running load. It ends with the checks that have failed.
pub type Running = JoinHandle<Vec<String>>;

/// Starts all loads.
pub async fn start(clients: &Rc<Clients>) -> Result<Vec<Running>, String> {
    let others = [sagas::start(clients).await?, visitors::start(clients)];
    Ok(kubernetes::start(clients).into_iter().chain(redis_data::start(clients)).chain(others).collect())
}

#[derive(Default)]
struct Tally {
    requests: u64,
    failures: u64,
    last_error: String,
}

/// The state that all loads share.
#[derive(Default)]
pub struct Clients {
    nodes: Vec<Addresses>,
    is_stopped: Cell<bool>,
    tallies: RefCell<BTreeMap<&'static str, Tally>>,
    /// The size of the history in the default keyspace: now, and just before the last compaction.
    history_len_bytes: Cell<u64>,
    compacted_history_len_bytes: Cell<u64>,
}

impl Clients {
    pub fn new(nodes: Vec<Addresses>) -> Rc<Clients> {
        Rc::new(Clients { nodes, ..Clients::default() })
    }

    /// Lets all loads end and check their data.
    pub fn stop(&self) {
        self.is_stopped.set(true);
    }

    /// The successful requests so far.
    pub fn requests(&self) -> u64 {
        self.tallies.borrow().values().map(|tally| tally.requests).sum()
    }

    /// The size of live data and kept history. The history that the last compaction has dropped still counts, because a
    /// node needs some time to free it.
    pub fn data_len_bytes(&self) -> u64 {
        LIVE_LEN_BYTES + self.history_len_bytes.get().max(self.compacted_history_len_bytes.get())
    }

    /// One line for each load.
    pub fn table(&self) -> String {
        let line = |(name, Tally { requests, failures, last_error }): (&&str, &Tally)| {
            format!("{name:<18} {requests:>9} {failures:>8}  {last_error}\n")
        };
        let header = format!("{:<18} {:>9} {:>8}  last error\n", "load", "requests", "failures");
        [header].into_iter().chain(self.tallies.borrow().iter().map(line)).collect()
    }

    fn etcd(&self) -> Client {
        connect(self.nodes.iter().map(|node| &node.client))
    }

    fn redis(&self, database: u8) -> Redis {
        Redis::new(self.nodes.iter().map(|node| node.redis.clone()).collect(), database)
    }

    /// Runs one step of `load` in each `period`.
    fn spawn(self: &Rc<Self>, name: &'static str, period: Duration, mut load: impl Load) -> Running {
        let clients = Rc::clone(self);
        spawn_local(async move {
            let worked = clients.work(name, period, &mut load).await;
            let verified = clients.verify(&mut load).await;
            [worked, verified]
                .into_iter()
                .filter_map(|outcome| Some(format!("{name}: {}", outcome.err()?)))
                .collect()
        })
    }

    async fn work(&self, name: &'static str, period: Duration, load: &mut impl Load) -> Result<(), String> {
        let begun = Instant::now();
        let mut lost = Duration::ZERO;
        let mut wrong = None;
        let mut ticks = interval(period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            let due = ticks.tick().await;
            if self.is_stopped.get() {
                break;
            }
            let outcome = load.step().await;
            let mut tallies = self.tallies.borrow_mut();
            let tally = tallies.entry(name).or_default();
            match outcome {
                Ok(requests) => tally.requests += requests,
                Err(Fault::Failed(error)) => {
                    tally.failures += 1;
                    tally.last_error = error;
                    lost += due.elapsed().max(period);
                }
                Err(Fault::Wrong(what)) if wrong.is_none() => {
                    println!("{name}: {what}");
                    wrong = Some(what);
                }
                Err(Fault::Wrong(_)) => {}
            }
        }
        // A load with few steps may lose two of them.
        let is_available = lost <= begun.elapsed().mul_f64(LOST_SHARE_MAX).max(2 * period);
        match wrong {
            Some(what) => Err(what),
            None if is_available => Ok(()),
            None => {
                Err(format!("requests failed for {lost:.0?}: {}", self.tallies.borrow()[name].last_error))
            }
        }
    }

    async fn verify(&self, load: &mut impl Load) -> Result<(), String> {
        for node in &self.nodes {
            let goal = format!("the data at {} is right", node.client);
            let verified = until(&goal, async || match load.verify(node).await {
                Ok(()) => Ok(Ok(())),
                Err(Fault::Wrong(what)) => Ok(Err(format!("at {}: {what}", node.client))),
                Err(Fault::Failed(error)) => Err(error),
            });
            verified.await??;
        }
        Ok(())
    }
}
