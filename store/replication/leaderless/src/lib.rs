//! Leaderless replication with causal delivery.
//!
//! Problem: every replica accepts writes, even during a network partition. Eventually, all replicas
//! must show the same data, and no replica may show an effect without its cause.
//!
//! Idea: each replica numbers its updates, and an update names what its writer had seen. A replica
//! delivers an update only after its causes. So one [`VersionVector`] describes exactly what a
//! replica has. Everything else follows from these vectors: what to fetch, how many copies an
//! update has, whether a read is fresh, and when a tombstone can be deleted.
//!
//! The crate does not know what updates mean. The state above merges them, and this merge must be
//! commutative, associative and idempotent. Then replicas with equal versions have equal states.
//!
//! **Invariants:**
//! - A version contains an update only together with its causes.
//! - An acknowledgment contains nothing that a crash can take away, unless `durability` permits it.
//! - No [`Dot`] is used twice.
//! - Every queue has a limit.
//!
//! `docs/internals/leaderless.md` explains the protocol.

#![forbid(unsafe_code)]

mod acknowledgments;
pub mod bugs;
mod config;
mod coverage_points;
mod delivery;
mod fetch;
mod incarnation;
mod input;
mod journal;
mod membership;
mod message;
mod reads;
mod recent;
mod replicas;
mod session;
mod wire;

pub use config::{Config, Durability, InvalidConfig};
pub use coverage_points::COVERAGE_POINTS;
pub use input::{Effect, Input, NewUpdate, ReadId, Recovered};
pub use message::{Acknowledgment, Body, Fetch, Message, Record, RequestId, Rows, Update};
pub use replicas::{Epoch, Members, Placement, Replicas};

use acknowledgments::{MAX_LAG_TIMEOUTS, Peer, RecentWrites, StableUpdates};
use delivery::CausalLog;
use fetch::Fetcher;
use membership::{Arrival, has_data};
use quorate_types::{Dot, LogIndex, NodeId, ReplicaId, Rng, Time, VersionVector, bug};
use reads::Reads;
use std::collections::BTreeMap;

/// One replica of one set of data.
pub struct Leaderless {
    config: Config,
    replicas: Replicas,
    arrival: Arrival,
    /// This node with its current incarnation.
    replica: ReplicaId,
    /// The incarnation that this replica begins unless the others confirm the current one.
    next_incarnation: Option<ReplicaId>,
    /// The latest time that was passed to a step.
    now: Time,
    unix_ms: i64,
    log: CausalLog,
    /// Updates of this replica up to here have enough copies.
    replicated: u64,
    recent_writes: RecentWrites,
    stable_updates: StableUpdates,
    /// The other replicas.
    peers: BTreeMap<NodeId, Peer>,
    fetcher: Fetcher,
    reads: Reads,
    last_request: RequestId,
    announce_at: Time,
    /// See [`Leaderless::set_hurried`].
    is_hurried: bool,
    /// See [`Leaderless::set_backpressure`].
    sends_backpressure: bool,
    data: Data,
    /// The disk has failed, or this node is no longer a replica.
    is_stopped: bool,
}

/// Whether a replica has the data. If not, it must copy that of another one first.
#[derive(PartialEq)]
enum Data {
    Present,
    /// The replica is new.
    Missing,
    /// The replica lacks stable updates ([`Leaderless::is_outdated`]).
    Outdated,
}

impl Leaderless {
    /// A replica after a start. `seed` must be different for each start.
    ///
    /// # Panics
    /// If `config` is invalid.
    #[must_use]
    pub fn new(config: Config, recovered: Recovered, now: Time, seed: u64) -> Self {
        assert_eq!(config.validate(), Ok(()), "the configuration was checked by the caller");
        let Recovered {
            version,
            position,
            mut replicas,
            stable,
            records,
            may_lack_records,
            min_incarnation,
        } = recovered;

        // The log can have a newer set of replicas than the rows.
        for record in &records {
            if let Record::Replicas(newer) = record {
                replicas = newer.clone();
            }
        }

        let mut log = CausalLog::recover(version, position, records, &config);
        let node = config.node;
        let data =
            if has_data(&replicas, log.version(), node) { Data::Present } else { Data::Missing };
        let (replica, next_incarnation) =
            incarnation::at_start(node, log.version(), may_lack_records, min_incarnation);
        // Otherwise, the other replicas must first confirm the current incarnation.
        if next_incarnation.is_none() {
            log.begin(replica);
        }

        let others = replicas.nodes().filter(|other| *other != node);
        Leaderless {
            peers: others.map(|other| (other, Peer::new(now))).collect(),
            replicated: log.version().get(replica).unwrap_or(0),
            last_request: RequestId(first_request(seed)),
            recent_writes: RecentWrites::default(),
            stable_updates: StableUpdates::new(stable),
            unix_ms: i64::MIN,
            fetcher: Fetcher::default(),
            reads: Reads::default(),
            announce_at: now,
            is_hurried: false,
            sends_backpressure: false,
            is_stopped: false,
            arrival: Arrival::new(now, [].into()),
            data,
            config,
            replicas,
            replica,
            next_incarnation,
            now,
            log,
        }
    }

    /// Uses other quorums or another durability from the next step on. The other settings must stay
    /// the same.
    pub fn reconfigure(&mut self, config: Config) {
        self.config = config;
    }

    /// Sets whether stable updates are needed without delay, because tombstones take much memory.
    /// Then the replica acknowledges each sync to all others, and checks each acknowledgment. So it
    /// learns of them as soon as their writer, which goes on to accept more.
    pub fn set_hurried(&mut self, is_hurried: bool) {
        self.is_hurried = is_hurried;
    }

    /// Processes one input and appends the effects to `out`.
    ///
    /// # Panics
    /// If the driver breaks the contract of an input, or on a bug.
    pub fn step(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        self.now = self.now.max(now);
        self.recent_writes.on_time(self.now, MAX_LAG_TIMEOUTS * self.config.response_timeout);
        let is_sync = matches!(input, Input::Persisted { .. });
        let is_acknowledgment = matches!(
            input,
            Input::Message { message: Message { body: Body::Acknowledge(_), .. }, .. }
        );

        match input {
            // A stopped replica still ends each read, as unavailable.
            Input::Read { id, quorum } => self.reads.push(id, quorum),
            _ if self.is_stopped => return,
            Input::Message { from, message } => self.on_message(from, message, out),
            Input::Write { updates } => self.on_write(updates, out),
            Input::Persisted { position } => self.log.journal.on_persisted(position),
            Input::DiskFailed => self.is_stopped = true,
            Input::Replicas(replicas) => self.on_replicas(replicas),
            Input::RowsRead { to, rows } => self.send(to, Body::Rows(rows), out),
            Input::RowsStored => self.on_rows_stored(out),
            Input::Tick { unix_ms } => self.on_tick(unix_ms, out),
        }

        if !self.is_stopped {
            self.choose_incarnation();
            self.flush(out);
            self.fetch_missing(out);
            self.report_replicated(out);
            if self.is_hurried && self.has_data() && (is_sync || is_acknowledgment) {
                if is_sync {
                    self.acknowledge_to_all(out);
                }
                self.report_stable(out);
            }
        }

        self.finish_reads(out);
    }

    /// When to send the next [`Input::Tick`]; `None` if the replica has stopped.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        let read = self.reads.deadline();
        let next =
            [Some(self.announce_at), self.fetcher.deadline(), read].into_iter().flatten().min();
        next.filter(|_| !self.is_stopped)
    }

    fn on_tick(&mut self, unix_ms: i64, out: &mut Vec<Effect>) {
        self.unix_ms = unix_ms;
        if self.announce_at <= self.now {
            self.announce(out);
        }
    }

    fn on_message(&mut self, from: NodeId, message: Message, out: &mut Vec<Effect>) {
        let Message { incarnation, epoch, body } = message;
        if !self.admits(from, epoch, &body) {
            return coverage_points::EPOCH_REFUSED.reach();
        }

        // This message is from before a later incarnation of its sender began.
        let mut is_earlier = self.log.version().newest_incarnation(from) > Some(incarnation);
        bug!(EARLIER_INCARNATION_ACCEPTED, is_earlier = false);
        if is_earlier {
            return coverage_points::EARLIER_INCARNATION_REFUSED.reach();
        }

        if let Some(peer) = self.peers.get_mut(&from) {
            peer.last_contact = self.now;
        }

        if !self.has_data() {
            // It needs the rows of another replica first, and has nothing to send to others.
            match body {
                Body::Rows(rows) => self.on_rows(rows, out),
                Body::Acknowledge(has) if self.fetcher.is_open(has.request) => {
                    self.stable_updates.raise(&has.version);
                }
                // Others ignore this replica if they know a later incarnation, which its disk has
                // lost.
                Body::Acknowledge(has) if self.is_outdated() => {
                    self.has_lost_data(&has.version, out);
                }
                _ => {}
            }
            return;
        }

        self.learn(ReplicaId { node: from, incarnation });
        match body {
            Body::Updates { request, updates } => self.on_updates(from, request, updates),
            Body::Acknowledge(has) => self.on_acknowledge(from, epoch, &has, out),
            Body::Query { request } => {
                self.log.drop_waiting_of(from);
                self.acknowledge(from, Some(request), out);
            }
            Body::Fetch(fetch) => self.on_fetch(from, fetch, out),
            Body::Rows(rows) => self.on_rows(rows, out),
            Body::Backpressure => self.on_backpressure(from),
        }
    }

    fn message(&self, body: Body) -> Message {
        Message { incarnation: self.replica.incarnation, epoch: self.replicas.epoch, body }
    }

    /// Sends a message, unless a crash could still make this replica forget its incarnation or the
    /// newest epoch. After such a crash it would use dots twice.
    fn send(&self, to: NodeId, body: Body, out: &mut Vec<Effect>) {
        let mut may_send = !self.log.journal.is_silent();
        bug!(INCARNATION_UNSYNCED, may_send = true);
        if may_send {
            out.push(Effect::Send { to, message: self.message(body) });
        }
    }

    fn others(&self) -> impl Iterator<Item = NodeId> + Clone + '_ {
        self.peers.keys().copied()
    }

    fn new_request(&mut self) -> RequestId {
        self.last_request = RequestId(self.last_request.0 + 1);
        self.last_request
    }

    /// How many updates this incarnation has made.
    fn own_sequence(&self) -> u64 {
        self.log.version().get(self.replica).unwrap_or(0)
    }
}

/// Where the request numbers start. They must be new after each start, so that late responses to
/// old requests do not count.
fn first_request(seed: u64) -> u64 {
    bug!(REQUEST_NUMBERS_RESTARTED, return 0);
    Rng::new(seed).next_u64() >> 1
}

/// Getters.
impl Leaderless {
    /// This node with its current incarnation.
    #[must_use]
    pub fn replica(&self) -> ReplicaId {
        self.replica
    }

    /// The dot of this replica's next update.
    #[must_use]
    pub fn next_dot(&self) -> Dot {
        Dot { replica: self.replica, sequence: self.own_sequence() + 1 }
    }

    /// The delivered updates and the known incarnations. The driver stores this with the rows: see
    /// [`Recovered`].
    #[must_use]
    pub fn version(&self) -> &VersionVector {
        self.log.version()
    }

    /// The updates that were reported as stable. The driver stores this with the rows: see
    /// [`Recovered`].
    #[must_use]
    pub fn stable(&self) -> &VersionVector {
        self.stable_updates.version()
    }

    /// The part of [`Leaderless::version`] that is on disk.
    #[must_use]
    pub fn durable_version(&self) -> &VersionVector {
        self.log.journal.durable()
    }

    /// The last position of the log. The driver stores this with the rows, and can then delete the
    /// log up to here.
    #[must_use]
    pub fn position(&self) -> LogIndex {
        self.log.journal.last()
    }

    /// Whether this replica can serve clients. A new one cannot until it has copied the data of
    /// another.
    #[must_use]
    pub fn has_data(&self) -> bool {
        self.data == Data::Present
    }

    /// The newest set of replicas that this one knows. The driver stores it with the rows.
    #[must_use]
    pub fn replicas(&self) -> &Replicas {
        &self.replicas
    }

    /// Checks the invariants that hold between steps. For tests and simulators.
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub fn check_invariants(&self) {
        if self.is_stopped {
            return;
        }
        self.log.check_invariants(self.config.max_waiting_bytes);
        self.reads.check_invariants();
        self.check_overdue();
        assert!(self.replicated <= self.own_sequence(), "only what exists is replicated");
    }
}
