//! A run in progress. It shows progress, saves the results after each step, and continues after a
//! step that fails.

use super::programs::Programs;
use super::results::{Fact, Results, readable};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// No step starts later, so that a run ends within 20 minutes.
const TIME_LIMIT: Duration = Duration::from_secs(18 * 60);
/// A load generator that takes longer is stopped.
const COMMAND_TIMEOUT_S: &str = "40";
pub const MIB: f64 = (1 << 20) as f64;

/// The size of a run.
#[derive(Clone, Copy)]
pub struct Scale {
    pub rounds: usize,
    /// The number of members of the sorted set. The other data sets are fractions of it.
    pub items: u64,
    pub etcd_load_ms: u64,
    /// If set, a load on a single Redis server ends after this many requests instead of a second.
    pub redis_requests: Option<u64>,
}

impl Scale {
    pub const FULL: Scale =
        Scale { rounds: 3, items: 1_000_000, etcd_load_ms: 1500, redis_requests: None };
    pub const QUICK: Scale =
        Scale { rounds: 1, items: 20_000, etcd_load_ms: 300, redis_requests: Some(1600) };

    /// The number of hashes, and of the keys that Redis loads use.
    pub fn redis_keys(self) -> u64 {
        self.items / 10
    }

    /// The number of keys that etcd loads use.
    pub fn etcd_keys(self) -> u64 {
        self.items / 100
    }

    /// The number of etcd keys whose memory is measured.
    pub fn stored_etcd_keys(self) -> u64 {
        self.items / 4
    }

    pub fn facts(self) -> Vec<Fact> {
        let count = |count: u64| readable(count as f64);
        let redis_load =
            self.redis_requests.map(|requests| format!("{} requests", count(requests)));
        vec![
            ("rounds", self.rounds.to_string()),
            ("items", count(self.items)),
            ("redis keys", count(self.redis_keys())),
            ("etcd keys", count(self.etcd_keys())),
            ("stored etcd keys", count(self.stored_etcd_keys())),
            ("etcd load", format!("{} s", self.etcd_load_ms as f64 / 1e3)),
            ("redis load", redis_load.unwrap_or_else(|| "1 s".to_owned())),
        ]
    }
}

/// The state of a run.
pub struct Session<'a> {
    pub programs: &'a Programs,
    pub scale: Scale,
    /// The directory for the data of servers.
    pub data: &'a Path,
    results: Results,
    save: &'a dyn Fn(&Results) -> Result<(), String>,
    round: usize,
    started: Instant,
}

impl<'a> Session<'a> {
    pub fn new(
        programs: &'a Programs,
        scale: Scale,
        data: &'a Path,
        results: Results,
        save: &'a dyn Fn(&Results) -> Result<(), String>,
    ) -> Self {
        Session { programs, scale, data, results, save, round: 0, started: Instant::now() }
    }

    pub fn next_round(&mut self) {
        self.round += 1;
    }

    /// The systems in the order of this round. Each round starts with another one.
    pub fn in_turn<T, const N: usize>(&self, mut systems: [T; N]) -> [T; N] {
        systems.rotate_left(self.round % N);
        systems
    }

    /// Runs a step. If it fails or panics, this is recorded, and the values that it has added are
    /// kept.
    ///
    /// # Errors
    /// Only if the results cannot be saved.
    pub fn step(
        &mut self,
        name: &str,
        measure: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        let name = format!("round {}, {name}", self.round + 1);
        let elapsed = self.started.elapsed();
        eprintln!("[{}:{:02}] {name}", elapsed.as_secs() / 60, elapsed.as_secs() % 60);
        if elapsed > TIME_LIMIT {
            self.results.fail(format!("{name}: skipped at the time limit"));
        } else {
            let outcome = catch_unwind(AssertUnwindSafe(|| measure(self)));
            if let Err(reason) = outcome.unwrap_or_else(|_| Err("see the panic above".to_owned())) {
                eprintln!("  failed: {reason}");
                self.results.fail(format!("{name}: failed"));
            }
        }
        (self.save)(&self.results)
    }

    /// Adds the values of metrics for a section, a load and a server.
    pub fn record(&mut self, section: &str, load: &str, server: &str, values: &[(&str, f64)]) {
        for (metric, value) in values {
            self.results.add([section, load, server, metric], *value);
        }
        if let Some((metric, value)) = values.first() {
            eprintln!("  {server}, {load}: {} {metric}", readable(*value));
        }
    }
}

/// A command that is stopped if it hangs.
pub fn limited(program: &Path) -> Command {
    let mut command = Command::new("timeout");
    command.arg(COMMAND_TIMEOUT_S).arg(program);
    command
}

/// The CPU time that these processes have used, in µs.
pub fn cpu_us(pids: &[u32]) -> Result<f64, String> {
    sum(pids, |process| Ok(process.cpu_time()?.total().as_secs_f64() * 1e6))
}

/// The mean resident memory of these processes.
pub fn resident_bytes(pids: &[u32]) -> Result<f64, String> {
    Ok(sum(pids, |process| Ok(process.memory()?.resident_bytes as f64))? / pids.len() as f64)
}

fn sum(
    pids: &[u32],
    value: fn(quorate_os::Process) -> std::io::Result<f64>,
) -> Result<f64, String> {
    let values = pids.iter().map(|pid| value(quorate_os::Process::with_id(*pid)));
    values.sum::<Result<f64, _>>().map_err(|source| format!("cannot measure a server: {source}"))
}
