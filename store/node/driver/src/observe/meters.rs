//! Measured durations on this node, for operators.

use crate::observe::client_meters::ClientMeters;
use crate::observe::password_uses::PasswordUses;
use crate::observe::peer_clock::PeerClock;
use crate::observe::publish_order::PublishOrder;
use crate::observe::responses::Responses;
use crate::observe::usage::Usage;
use crate::observe::user_meters::UserMeters;
use crate::observe::wait_times::Pressure;
use quorate_types::{Histogram, Lock, NodeId};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

/// A batch of entries that takes longer to apply is slow, as in etcd.
pub const SLOW_APPLY: Duration = Duration::from_millis(100);
/// A linearizable read that takes longer to confirm is slow. etcd repeats the request after this
/// time.
pub const SLOW_READ: Duration = Duration::from_millis(500);

/// All measurements of a node.
pub struct Meters {
    /// The time to write a batch to the log and sync it.
    pub log_sync: Histogram,
    /// The time to apply a batch of entries and commit it to the tables.
    pub commit: Histogram,
    /// The longest recent waits.
    pub pressure: Pressure,
    /// The number of batches that took longer than 100 ms to apply.
    pub slow_applies: AtomicU64,
    /// The number of linearizable reads that took longer than 500 ms to confirm, or were not
    /// confirmed.
    pub slow_reads: AtomicU64,
    /// The memory that counts for the limit of the node. A front end reports it for the history.
    pub memory_bytes: AtomicU64,
    pub clients: ClientMeters,
    pub users: UserMeters,
    pub passwords: PasswordUses,
    pub traffic: Arc<Traffic>,
    round_trips: Mutex<BTreeMap<NodeId, Arc<Histogram>>>,
}

/// Counts the requests to one shard. `responses`, `keys` and `usage` are used only in the first
/// shard, and cover the whole keyspace.
#[derive(Default)]
pub(crate) struct Activity {
    /// The number of requests from the clients of this node.
    pub requests: AtomicU64,
    /// The load of the requests that this node executes, from the clients of any node.
    pub load: crate::observe::load_meter::LoadMeter,
    pub responses: OnceLock<Box<Responses>>,
    /// A sample of the requested keys, each with the number of its shard.
    pub keys: Mutex<Vec<(u32, String)>>,
    pub usage: Usage,
}

/// The counters of the messages to and from each peer.
#[derive(Default)]
pub struct Traffic(Mutex<BTreeMap<NodeId, Arc<PeerTraffic>>>);

#[derive(Default)]
pub struct PeerTraffic {
    pub sent_len_bytes: AtomicU64,
    pub received_len_bytes: AtomicU64,
    /// Messages that were not sent, because there was no connection or its queue was full.
    pub dropped: AtomicU64,
    /// The last measured time from a message to its response, in µs. 0 if it is not known.
    pub round_trip_us: AtomicU64,
    /// A hash of the last event that was logged about a connection to this peer.
    pub(crate) logged_event: AtomicU64,
    pub(crate) clock: PeerClock,
    pub(crate) published: PublishOrder,
}

impl Traffic {
    /// The counters of one peer.
    pub(crate) fn with(&self, peer: NodeId) -> Arc<PeerTraffic> {
        self.0.hold().entry(peer).or_default().clone()
    }

    #[must_use]
    pub fn by_peer(&self) -> BTreeMap<NodeId, Arc<PeerTraffic>> {
        self.0.hold().clone()
    }
}

impl Meters {
    pub(crate) fn new() -> Self {
        let disk = || Histogram::new(Duration::from_millis(1), 14);
        Meters {
            log_sync: disk(),
            commit: disk(),
            pressure: Pressure::new(),
            slow_applies: AtomicU64::new(0),
            slow_reads: AtomicU64::new(0),
            memory_bytes: AtomicU64::new(0),
            clients: ClientMeters::default(),
            users: UserMeters::default(),
            passwords: PasswordUses::default(),
            traffic: Arc::default(),
            round_trips: Mutex::default(),
        }
    }

    /// A batch of entries was applied.
    pub(crate) fn applied(&self, took: Duration) {
        self.commit.note(took);
        self.pressure.apply.note(took);
        if took > SLOW_APPLY {
            self.slow_applies.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// A linearizable read was confirmed or has failed.
    pub(crate) fn read_confirmed(&self, took: Duration) {
        if took > SLOW_READ {
            self.slow_reads.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn round_trips_to(&self, peer: NodeId) -> Arc<Histogram> {
        let mut round_trips = self.round_trips.hold();
        let new = || Arc::new(Histogram::new(Duration::from_micros(100), 16));
        round_trips.entry(peer).or_insert_with(new).clone()
    }

    /// For each peer that this node has measured: the time from a heartbeat that confirms reads to
    /// its response.
    #[must_use]
    pub fn round_trips(&self) -> BTreeMap<NodeId, Arc<Histogram>> {
        self.round_trips.hold().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::Meters;
    use std::sync::atomic::Ordering;
    use std::time::Duration;

    #[test]
    fn slow_operations_are_counted() {
        let meters = Meters::new();
        for ms in [100, 101, 500, 501] {
            meters.applied(Duration::from_millis(ms));
            meters.read_confirmed(Duration::from_millis(ms));
        }
        assert_eq!(meters.slow_applies.load(Ordering::Relaxed), 3);
        assert_eq!(meters.slow_reads.load(Ordering::Relaxed), 1);
    }
}
