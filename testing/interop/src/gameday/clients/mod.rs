//! The etcd clients of a game day that record each request. `applications.py` starts them, and
//! checks the histories.
//!
//! Each line on the standard input makes them hurry for some seconds, because a fault begins or
//! ends. At the end of the input, they make their last requests, write their histories, and print a
//! result for each workload as JSON.
//! **Invariant:** a request is recorded as failed only if it certainly had no effect. So every
//! violation is real.

mod leases;
mod locks;
mod register;
mod scene;
mod transactions;
mod watches;

use quorate_check::format;
use quorate_client::{Config, Identity, TlsOptions, User};
use scene::Scene;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, BufWriter};
use std::sync::Arc;
use std::thread;
use std::time::Duration;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::sleep;

/// The argument of `interop gameday` that runs these clients.
pub const FLAG: &str = "--clients";
/// After this, a workload hangs: each of its own timeouts is shorter.
const END_TIMEOUT: Duration = Duration::from_secs(150);
const POLL: Duration = Duration::from_millis(100);

quorate_types::named! {
    /// A kind of load.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Workload (name, named) {
        /// Reads, writes and compare-and-sets of single keys.
        Register = "register",
        /// Reads of and appends to several lists at once.
        Transactions = "transactions",
        /// Locks with leases and fencing tokens.
        Locks = "locks",
        /// Keys with leases that are renewed for a while.
        Leases = "leases",
        /// Watches of a range that others write to.
        Watches = "watches",
    }
}

/// Runs all workloads until the standard input ends. The histories go to the current directory.
///
/// # Errors
/// If an argument is invalid. What the cluster does wrong is part of the results.
pub fn run(arguments: &[String]) -> Result<(), String> {
    let [user, password, ca_file, lease_slack_ms, endpoints @ ..] = arguments else {
        return Err("usage: USER PASSWORD CA_FILE LEASE_SLACK_MS ENDPOINT…".to_owned());
    };
    let lease_slack =
        Duration::from_millis(lease_slack_ms.parse().map_err(|_| "the slack is no number")?);
    let mut config = Config::new(endpoints);
    config.user = Some(User { name: user.clone(), password: password.clone() });
    // In the long form, the nodes require a certificate.
    let file = |variable| std::env::var_os(variable).map(Into::into);
    let identity =
        file("QUORATE_CERT").zip(file("QUORATE_KEY")).map(|(cert, key)| Identity { cert, key });
    config.tls =
        Some(TlsOptions { trusted_ca: Some(ca_file.into()), identity, ..TlsOptions::default() });

    let scenes = Workload::ALL.map(|_| Arc::new(Scene::new(config.clone(), lease_slack)));
    let directed = scenes.clone();
    thread::spawn(move || direct(&directed));

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|source| format!("cannot start the async runtime: {source}"))?;
    LocalSet::new().block_on(&runtime, async {
        let play = |(workload, scene)| spawn_local(Workload::play(workload, scene));
        let playing: Vec<_> = Workload::ALL.into_iter().zip(scenes).map(play).collect();

        for workload in playing {
            println!(
                "{}",
                workload.await.map_err(|error| format!("a workload has failed: {error}"))??
            );
        }
        Ok(())
    })
}

/// Passes the standard input on.
fn direct(scenes: &[Arc<Scene>]) {
    for _ in io::stdin().lines().map_while(Result::ok) {
        scenes.iter().for_each(|scene| scene.hurry());
    }
    scenes.iter().for_each(|scene| scene.end());
}

impl Workload {
    /// Runs the clients, and writes their history. Returns the result.
    async fn play(self, scene: Arc<Scene>) -> Result<Value, String> {
        let hang = async {
            while !scene.is_over() {
                sleep(POLL).await;
            }
            sleep(END_TIMEOUT).await;
        };
        let ended = tokio::select! {
            ended = self.run(&scene) => ended,
            () = hang => Err(format!("it did not end within {END_TIMEOUT:?}")),
        };

        let mut violations = scene.findings();
        violations.extend(ended.err());
        if scene.write_count() == 0 {
            violations.push("no write has succeeded".to_owned());
        }

        let file = format!("{}.jsonl", self.name());
        let write =
            |created| format::write_jsonl(&scene.recorder().snapshot(), BufWriter::new(created));
        File::create(&file)
            .and_then(write)
            .map_err(|source| format!("cannot write {file}: {source}"))?;

        let (model, level) = self.demand();
        Ok(json!({ "file": file, "model": model, "level": level, "violations": violations }))
    }

    /// The model and the level for `quorate analyze history`.
    fn demand(self) -> (&'static str, &'static str) {
        match self {
            Workload::Register | Workload::Leases => ("register", "linearizable"),
            Workload::Transactions => ("list-append", "strict-serializable"),
            Workload::Locks => ("fenced-lock", "linearizable"),
            Workload::Watches => ("set-full", "invariant"),
        }
    }

    /// Runs clients until the scene is over, and then the final reads. Fails if one of those does.
    async fn run(self, scene: &Arc<Scene>) -> Result<(), String> {
        match self {
            Workload::Register => register::run(scene).await,
            Workload::Transactions => transactions::run(scene).await,
            Workload::Locks => locks::run(scene).await,
            Workload::Leases => leases::run(scene).await,
            Workload::Watches => watches::run(scene).await,
        }
    }
}

/// Waits for tasks that end by themselves.
async fn join(tasks: Vec<tokio::task::JoinHandle<()>>) -> Result<(), String> {
    for task in tasks {
        task.await.map_err(|error| format!("a client failed: {error}"))?;
    }
    Ok(())
}

/// Pseudorandom bits that depend only on these numbers; that is enough to select requests.
fn mix(client: usize, turn: u64) -> u64 {
    let mut bits = (client as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        ^ turn.wrapping_mul(0xd6e8_feb8_6659_fd93);
    bits ^= bits >> 32;
    bits = bits.wrapping_mul(0xd6e8_feb8_6659_fd93);
    bits ^ (bits >> 32)
}
