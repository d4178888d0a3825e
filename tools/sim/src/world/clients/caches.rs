//! Clients that cache values (`CLIENT TRACKING`), and the check that they keep no outdated one.
//!
//! Each node runs its production broker, and has two such clients. One is informed about the keys
//! that it has read, and the other one about all keys. They start at any time, and read keys that
//! they do not have. Like the front end, a client handles invalidations only after the reply to its
//! read.
//!
//! **Invariants.** Once a cached value differs from the committed data, it is invalidated within
//! [`limit_ns`]. This also holds during faults, and for nodes that stay cut off. And no client
//! keeps a value that is older than the last entry whose keys its node has reported.

use crate::scenario::{Keyspace, Scenario};
use crate::violation::Invariant;
use crate::world::MS;
use crate::world::environment::Environment;
use crate::world::environment::timing_seed::Topic;
use quorate_node::{Origin, RedisRequest, RedisResponse};
use quorate_redis_data::pubsub::{
    Broker, CachingClient, FeedMessage, Message, Notifications, PeerMessage, SILENCE,
    SubscriberInterest, TrackedKeys,
};
use quorate_redis_data::{Command, Dataset, ShardRequest, ShardResponse, UnixMs};
use quorate_resp::Reply;
use quorate_types::{Bytes, GroupId, Lock, LogIndex, NodeId, Rng, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

/// The numbers of the reads. Those of all other requests are lower.
const FIRST_READ: u64 = 1 << 50;
/// The interval of ticks, as in the driver.
pub(crate) const TICK_NS: u64 = 100 * MS;
/// A client gives up a read after this time.
const READ_TIMEOUT: Duration = Duration::from_millis(400);
/// Half of the reads may be this stale.
const STALENESS: Duration = Duration::from_secs(60);
/// At each tick, a client starts with a chance of 1 in this many.
const START_ONE_IN: u64 = 8;
/// Clients read for this long after the faults have ended.
const READS_AFTER_FAULTS_MS: u64 = 1_000;
/// Reads at this time ignore expiry.
const BEFORE_ALL: UnixMs = UnixMs(i64::MIN);

/// Whether this is the number of a read of a client that caches.
pub(crate) fn is_read(sequence: u64) -> bool {
    sequence >= FIRST_READ
}

/// How long a client may keep an outdated value. A leader that was replaced needs two election
/// timeouts to notice it.
fn limit_ns(scenario: &Scenario) -> u64 {
    (SILENCE + READ_TIMEOUT).as_nanos() as u64
        + 2 * scenario.settings.election_max_ms * MS
        + 4 * TICK_NS
}

/// The command that reads a key. The dump of a stream depends on the wall clock of the node.
fn reading(key: &Bytes) -> Command {
    let name = if key.starts_with(b"stream/") { "XLEN" } else { "DUMP" };
    Command::parse(vec![name.into(), key.clone()], 0).expect("the command is valid")
}

/// What the state machines of a node know about its clients.
#[derive(Debug)]
struct Interest {
    tracked: Arc<TrackedKeys>,
    unsent: Mutex<Vec<(NodeId, FeedMessage)>>,
}

impl SubscriberInterest for Interest {
    fn count(&self, _: &Message) -> usize {
        0
    }

    fn notifications(&self) -> Notifications {
        Notifications::NONE
    }

    fn tracked_keys(&self) -> Option<&Arc<TrackedKeys>> {
        Some(&self.tracked)
    }

    fn send_changes(&self, messages: Vec<(NodeId, FeedMessage)>) {
        self.unsent.hold().extend(messages);
    }
}

#[derive(Default)]
struct Mailbox(Mutex<Vec<Option<Bytes>>>);

impl CachingClient for Mailbox {
    fn invalidate(&self, key: Option<&Bytes>) {
        self.0.hold().push(key.cloned());
    }
}

struct Cached {
    group: GroupId,
    value: Reply,
    /// When it first differed from the data.
    outdated_at: Option<Time>,
}

struct Read {
    sequence: u64,
    group: GroupId,
    key: Bytes,
    sent_at: Time,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Phase {
    #[default]
    Off,
    Starting,
    Tracking,
}

#[derive(Default)]
struct Client {
    phase: Phase,
    mailbox: Arc<Mailbox>,
    values: BTreeMap<Bytes, Cached>,
    read: Option<Read>,
}

impl Client {
    fn take_invalidations(&mut self) {
        if self.read.is_none() {
            for key in std::mem::take(&mut *self.mailbox.0.hold()) {
                self.values.retain(|cached, _| key.as_ref().is_some_and(|key| key != cached));
            }
        }
    }
}

/// The broker of a running node, and its clients. The second one tracks all keys.
pub struct Caches {
    broker: Broker,
    interest: Arc<Interest>,
    clients: [Client; 2],
    /// The keys that have existed. Clients also read them after they are gone.
    keys: BTreeSet<(GroupId, Bytes)>,
    /// When any node was last seen paused. A leader that resumes does not know yet that it was
    /// replaced.
    paused_at: Time,
    /// When the values were last checked. A longer interval than usual shows a pause of this node.
    checked_at: Time,
}

/// Messages for other nodes.
pub(crate) type Outbox = Vec<(NodeId, PeerMessage)>;

impl Caches {
    /// `incarnation` differs after each start of the node.
    pub(crate) fn new(incarnation: u64) -> Caches {
        let broker = Broker::new(incarnation);
        let interest =
            Arc::new(Interest { tracked: broker.tracked_keys().clone(), unsent: Mutex::default() });
        Caches {
            broker,
            interest,
            clients: Default::default(),
            keys: BTreeSet::new(),
            paused_at: Time::default(),
            checked_at: Time::default(),
        }
    }

    pub(crate) fn interest(&self) -> Arc<dyn SubscriberInterest> {
        self.interest.clone()
    }

    pub(crate) fn on_message(&mut self, local: Time, from: NodeId, message: PeerMessage) -> Outbox {
        let mut out = Vec::new();
        self.broker.on_message(local, from, message, &mut out);
        out
    }

    /// The messages that steps of the state machines have caused.
    pub(crate) fn take_unsent(&self) -> Outbox {
        let unsent = std::mem::take(&mut *self.interest.unsent.hold());
        unsent.into_iter().map(|(to, message)| (to, PeerMessage::Feed(message))).collect()
    }

    /// Handles the result of a read.
    pub(crate) fn on_response(&mut self, sequence: u64, response: Option<&RedisResponse>) {
        for client in &mut self.clients {
            let Some(Read { group, key, .. }) =
                client.read.take_if(|read| read.sequence == sequence)
            else {
                continue;
            };
            if let Some(RedisResponse { body: ShardResponse::Replies(replies), .. }) = response
                && let [value @ (Reply::Bulk(_) | Reply::Integer(_) | Reply::Null)] = &replies[..]
            {
                client
                    .values
                    .insert(key, Cached { group, value: value.clone(), outdated_at: None });
            }
            client.take_invalidations();
        }
    }

    /// Returns the messages for `peers`, and the reads for the state machines of `id`.
    pub(crate) fn tick(
        &mut self,
        id: NodeId,
        local: Time,
        peers: &BTreeSet<NodeId>,
        env: &mut Environment,
    ) -> (Outbox, Vec<(GroupId, RedisRequest)>) {
        let now = env.now();
        let mut rng = env.timeline.decide(Topic::Cache, id);
        let mut out = Vec::new();
        self.broker.set_connected(local, peers);
        self.broker.tick(local, &mut out);
        for client in self.clients.iter_mut().filter(|client| client.phase == Phase::Off) {
            if rng.chance(1, START_ONE_IN) {
                self.broker.begin_tracking(local, &mut out);
                client.phase = Phase::Starting;
            }
        }
        let may_read = now < Time::from_millis(env.scenario.faulty_ms + READS_AFTER_FAULTS_MS);
        // The scenario may create the keyspace later.
        let Some(first) = env.keyspaces.shards(Keyspace::Redis).first() else {
            return (out, Vec::new());
        };
        let keyspace = first.keyspace();
        (out, self.step_clients(now, local, may_read, keyspace, &mut rng))
    }

    /// Compares the cached values with the committed data. Call this after each tick.
    pub(crate) fn check(&mut self, id: NodeId, is_any_paused: bool, env: &mut Environment) {
        let now = env.now();
        let limit_ns = limit_ns(&env.scenario);
        let mut violation = None;

        if is_any_paused || now.0 > self.checked_at.0 + TICK_NS {
            self.paused_at = now;
        }
        self.checked_at = now;

        // Nodes measure the limit with their own clocks.
        let has_limit = !env.scenario.faults.iter().any(|fault| fault.kind.moves_clock());
        let is_overdue = |at: Time| has_limit && now.0 > self.paused_at.max(at).0 + limit_ns;

        for group in env.keyspaces.shards(Keyspace::Redis) {
            let Some(oracle) = env.checks.group(*group) else { continue };
            let Some(data) = oracle.redis_dataset() else { continue };
            self.keys
                .extend(data.keys(0, BEFORE_ALL).map(|key| (*group, Bytes::copy_from_slice(key))));

            let heard = self.interest.tracked.heard(*group);
            for client in &mut self.clients {
                let is_informed = client.mailbox.0.hold().is_empty();
                for (key, cached) in
                    client.values.iter_mut().filter(|(_, cached)| cached.group == *group)
                {
                    let is_in =
                        |data: &Dataset| data.read(BEFORE_ALL, 0, &reading(key)) == cached.value;
                    if cached.outdated_at.is_none() && is_in(data) {
                        continue;
                    }
                    let is_missed = is_informed && !oracle.has_held_since(heard, is_in);
                    let at = *cached.outdated_at.get_or_insert(now);
                    if is_missed || is_overdue(at) {
                        let key = key.escape_ascii();
                        violation = Some(format!(
                            "A client of node {id} still caches the value of {key} from before {at}. The node has \
                             reported the keys up to log index {heard}."
                        ));
                    }
                }
            }
        }

        if let Some(description) = violation {
            env.report_violation(Invariant::Caches, description);
        }
    }

    /// Lets each client take its next step. Returns the reads for the state machines.
    fn step_clients(
        &mut self,
        now: Time,
        local: Time,
        may_read: bool,
        keyspace: GroupId,
        rng: &mut Rng,
    ) -> Vec<(GroupId, RedisRequest)> {
        let mut reads = Vec::new();
        let tracked = &self.interest.tracked;
        for (id, client) in (0..).zip(&mut self.clients) {
            client.read.take_if(|read| now.since(read.sent_at) >= READ_TIMEOUT);
            client.take_invalidations();
            if client.phase == Phase::Starting && tracked.is_ready(local) {
                let mailbox: Weak<Mailbox> = Arc::downgrade(&client.mailbox);
                tracked.add(id, mailbox, keyspace, &vec![Bytes::new(); id as usize]);
                client.phase = Phase::Tracking;
            }

            let lacking: Vec<_> =
                self.keys.iter().filter(|(_, key)| !client.values.contains_key(key)).collect();
            if !may_read
                || client.phase != Phase::Tracking
                || client.read.is_some()
                || lacking.is_empty()
            {
                continue;
            }

            let (group, key) = lacking[rng.below(lacking.len() as u64) as usize].clone();
            if id == 0 {
                tracked.read(id, group.keyspace(), [&key].into_iter());
            }

            let sequence = FIRST_READ + rng.below(FIRST_READ);
            let request = RedisRequest {
                origin: Origin::Here(sequence),
                body: ShardRequest::Commands(vec![reading(&key)]),
                range_end: None,
                deadline: local + READ_TIMEOUT,
                seen: LogIndex(0),
                max_staleness: rng.chance(1, 2).then_some(STALENESS),
                is_repeated: false,
            };
            reads.push((group, request));
            client.read = Some(Read { sequence, group, key, sent_at: now });
        }
        reads
    }
}
