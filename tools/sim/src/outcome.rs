//! The result of a run.

use crate::client::Histories;
use crate::trace::Trace;
use crate::violation::Violation;
use std::collections::BTreeMap;

pub struct Outcome {
    /// The first violation.
    pub violation: Option<Violation>,
    /// Why the result is unknown: the checker reached its limits before it could decide.
    pub inconclusive: Option<String>,
    pub counts: Counts,
    /// How often the run reached each coverage point.
    pub coverage: BTreeMap<&'static str, u64>,
    pub trace: Trace,
    /// The histories of the clients, with their guarantees. Empty if a violation ended the run
    /// early.
    pub histories: Histories,
}

/// Statistics of a run or a campaign.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Counts {
    /// Steps of nodes and state machines.
    pub steps: u64,
    pub messages: u64,
    pub message_bytes: u64,
    pub lost_messages: u64,
    pub simulated_ns: u64,
    /// Injected faults, by name.
    pub faults: BTreeMap<&'static str, u64>,
    /// Client calls that succeeded.
    pub done: u64,
    /// Client calls that certainly had no effect.
    pub failed: u64,
    /// Client calls that may have had an effect.
    pub unknown: u64,
    pub elections: u64,
    pub snapshots: u64,
    /// Node starts, including the first one of each node.
    pub starts: u64,
    /// Starts that a node refused because its disk was damaged.
    pub refused_starts: u64,
}

impl Counts {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Counts) {
        self.steps += other.steps;
        self.messages += other.messages;
        self.message_bytes += other.message_bytes;
        self.lost_messages += other.lost_messages;
        self.simulated_ns += other.simulated_ns;
        for (name, count) in &other.faults {
            *self.faults.entry(name).or_default() += count;
        }
        self.done += other.done;
        self.failed += other.failed;
        self.unknown += other.unknown;
        self.elections += other.elections;
        self.snapshots += other.snapshots;
        self.starts += other.starts;
        self.refused_starts += other.refused_starts;
    }

    #[must_use]
    pub fn fault_count(&self) -> u64 {
        self.faults.values().sum()
    }
}
