//! What the ports of a node share of its monitor.

use quorate_health::{Finding, Health, NodeStatus, Reader, Tracker, assess};
use quorate_types::Lock;
use std::fmt;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;
use tokio::sync::watch;

/// The health of a node and its cluster. The ports of a node share it.
#[derive(Default)]
pub struct Monitor {
    pub tracker: Mutex<Tracker>,
    /// Held by the port that observes the node.
    pub observing: tokio::sync::Mutex<()>,
    pub collected: tokio::sync::Mutex<Option<Arc<Collected>>>,
    /// Finding this out can take long, because it resolves names.
    pub is_exposed: OnceLock<bool>,
    /// Whether the node has once had the data of all its shards since its start. `/readyz`, the
    /// node's status and the notice to systemd all follow it.
    pub has_caught_up: watch::Sender<bool>,
    /// What the program that runs the node has last found in its files.
    pub start_obstacles: Mutex<Vec<String>>,
}

/// The state of the cluster at one moment.
pub struct Collected {
    pub at: Instant,
    pub own: NodeStatus,
    /// Of the other members that have responded.
    pub others: Vec<NodeStatus>,
    pub health: Health,
}

impl Collected {
    /// What this reader may see of it.
    #[must_use]
    pub fn view(self: &Arc<Self>, reader: &Reader) -> Arc<Collected> {
        if *reader == Reader::Root {
            return self.clone();
        }
        Collected::new(
            self.at,
            reader.view(&self.own),
            self.others.iter().map(|status| reader.view(status)).collect(),
        )
    }

    #[must_use]
    pub fn new(at: Instant, own: NodeStatus, mut others: Vec<NodeStatus>) -> Arc<Collected> {
        others.push(own);
        let health = assess(&others, &[]);
        let own = others.pop().expect("it was added");
        Arc::new(Collected { at, own, others, health })
    }
}

impl fmt::Debug for Monitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Monitor").finish_non_exhaustive()
    }
}

impl Monitor {
    /// Whether this node had such a finding when it last observed itself.
    pub fn has_finding(&self, is_wanted: impl Fn(&Finding) -> bool) -> bool {
        self.tracker.hold().findings().iter().any(is_wanted)
    }
}
