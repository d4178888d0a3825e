//! What clients do during a fault, and how the result is checked.

pub mod carts;
mod leases;
mod locks;
mod register;
mod transactions;
mod watches;

use super::scene::Scene;
use std::sync::Arc;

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
        /// Redis sets and counters in a causal keyspace, written at every member.
        Carts = "carts",
    }
}

impl Workload {
    /// The model and the level for `quorate analyze history`.
    pub fn demand(self) -> (&'static str, &'static str) {
        match self {
            Workload::Register | Workload::Leases => ("register", "linearizable"),
            Workload::Transactions => ("list-append", "strict-serializable"),
            Workload::Locks => ("fenced-lock", "linearizable"),
            Workload::Watches | Workload::Carts => ("set-full", "invariant"),
        }
    }

    /// Runs clients until the time is over, and then the final reads.
    ///
    /// # Errors
    /// If something failed that must succeed after the fault.
    pub async fn run(self, scene: &Arc<Scene>) -> Result<(), String> {
        match self {
            Workload::Register => register::run(scene).await,
            Workload::Transactions => transactions::run(scene).await,
            Workload::Locks => locks::run(scene).await,
            Workload::Leases => leases::run(scene).await,
            Workload::Watches => watches::run(scene).await,
            Workload::Carts => carts::run(scene).await,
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
    let mut bits =
        (client as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ turn.wrapping_mul(0xd6e8_feb8_6659_fd93);
    bits ^= bits >> 32;
    bits = bits.wrapping_mul(0xd6e8_feb8_6659_fd93);
    bits ^ (bits >> 32)
}
