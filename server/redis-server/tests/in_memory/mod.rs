//! A dataset in memory behind one lock: for tests, and to measure the front end alone.

use bytes::Bytes;
use quorate_redis_data::pubsub::{
    Broker, Message, Notifications, Pause, ScriptMonitors, Subscriber, SubscriberInterest, Topic,
    TrackedKeys,
};
use quorate_redis_data::{
    Command, DATABASES_DEFAULT, Dataset, Effect, Evaluated, Outcome, Request, Response, SLOTS,
    Transaction, UnixMs, Waiting, Watched,
};
use quorate_redis_server::{
    Address, AuthFailure, Client, CommandFailure, DatabaseInfo, DumpFile, Info, Login, Memory,
    NodeInfo, Quorum, Session, ShardInfo, Store,
};
use quorate_resp::Reply;
use quorate_types::{Lock, RequestFailure};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::oneshot;

/// Clients that may wait at a time.
const WAITING_MAX: usize = 10_000;

/// The receivers of published messages.
struct Subscribers(RwLock<Broker>, Arc<ScriptMonitors>, Arc<TrackedKeys>);

impl fmt::Debug for Subscribers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Subscribers")
    }
}

impl SubscriberInterest for Subscribers {
    fn count(&self, message: &Message) -> usize {
        let mut fanout = quorate_redis_data::pubsub::Fanout::counting();
        while !self.0.read().unwrap_or_else(PoisonError::into_inner).advance(message, &mut fanout) {
        }
        fanout.count
    }

    fn notifications(&self) -> Notifications {
        self.0.read().unwrap_or_else(PoisonError::into_inner).notifications()
    }

    fn script_monitors(&self) -> Option<&ScriptMonitors> {
        Some(&self.1)
    }

    fn tracked_keys(&self) -> Option<&Arc<TrackedKeys>> {
        Some(&self.2)
    }
}

struct Inner {
    dataset: Dataset,
    broker: Arc<Subscribers>,
    waiting: Waiting,
    /// The blocked commands, and the channels for their replies.
    waiters: BTreeMap<u64, (Command, oneshot::Sender<Reply>)>,
    evaluations: u64,
}

/// The databases. Clones share them.
#[derive(Clone)]
pub struct InMemory {
    inner: Arc<Mutex<Inner>>,
    /// The password that clients must send first, if any.
    password: Option<Bytes>,
    broker: Arc<Subscribers>,
    /// The leader, if it is another node.
    pub leader: Option<Address>,
    /// Whether it behaves like a node that reaches no other one: `INCR` fails.
    pub is_cut_off: Arc<AtomicBool>,
    /// The number of executed batches. In a node, each one with a write needs a commit.
    pub batches: Arc<AtomicUsize>,
}

fn now() -> UnixMs {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    UnixMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

impl InMemory {
    pub fn new(password: Option<&str>) -> InMemory {
        let broker = Broker::new(1);
        let script_monitors = broker.script_monitors().clone();
        let tracked_keys = broker.tracked_keys().clone();
        let broker = Arc::new(Subscribers(RwLock::new(broker), script_monitors, tracked_keys));
        let mut dataset = Dataset::new(DATABASES_DEFAULT);
        dataset.set_interest(Some(broker.clone()));
        let inner = Inner {
            dataset,
            broker: broker.clone(),
            waiting: Waiting::new(WAITING_MAX),
            waiters: BTreeMap::new(),
            evaluations: 0,
        };
        let password = password.map(|password| Bytes::copy_from_slice(password.as_bytes()));
        InMemory {
            inner: Arc::new(Mutex::new(inner)),
            password,
            broker,
            leader: None,
            is_cut_off: Arc::default(),
            batches: Arc::default(),
        }
    }
}

impl Inner {
    /// The seed for random choices.
    fn seed(&mut self) -> u64 {
        self.evaluations += 1;
        self.evaluations
    }

    fn evaluate(&mut self, command: &Command) -> Outcome {
        let now = now();
        let seed = self.seed();
        if command.spec().is_read() {
            return Outcome::Reply(self.dataset.read(now, seed, command));
        }
        let Evaluated { outcome, effects } = self.dataset.evaluate(now, seed, command);
        self.serve(&effects);
        outcome
    }

    fn serve(&mut self, effects: &[Effect]) {
        self.broker.2.changed(Default::default(), self.dataset.changed_keys(effects).as_deref());
        for message in self.dataset.take_published() {
            self.broker.0.read().unwrap_or_else(PoisonError::into_inner).publish(&message);
        }
        if self.waiting.is_empty() {
            return;
        }
        let seed = self.seed();
        for served in self.waiting.serve(&mut self.dataset, now(), seed, effects) {
            if let (Outcome::Reply(reply), Some((_, response))) =
                (served.evaluated.outcome, self.waiters.remove(&served.client))
            {
                // The client may be gone: then `Waiter` puts the element back.
                let _ = response.send(reply);
            }
        }
    }

    fn transaction(&mut self, watched: &[Watched], commands: Vec<Command>) -> Reply {
        if self.waiting.must_divide(&commands) {
            return Reply::NullArray;
        }
        let watched = watched
            .iter()
            .map(|watched| (watched.database, watched.key.clone(), watched.version))
            .collect();
        let seed = self.seed();
        let evaluated =
            self.dataset.evaluate_transaction(now(), seed, &Transaction { watched, commands });
        self.serve(&evaluated.effects);
        match evaluated.outcome {
            Outcome::Reply(reply) => reply,
            Outcome::WouldBlock { .. } => unreachable!("no command of a transaction waits"),
        }
    }

    fn requeue(&mut self, command: &Command, reply: &Reply) {
        let effects = self.dataset.requeue(now(), command, reply).effects;
        self.serve(&effects);
    }

    /// Unblocks a client as if it had timed out; false if it is not blocked.
    fn end_waiting(&mut self, client: u64) -> bool {
        let Some((command, response)) = self.waiters.remove(&client) else { return false };
        assert!(self.waiting.leave(client), "a blocked client is registered as waiting");
        // Commands do not block in a transaction: the reply is that of a command that found
        // nothing.
        let Reply::Array(mut replies) = self.transaction(&[], vec![command]) else {
            unreachable!("nothing is watched")
        };
        let reply = replies.pop().expect("one command has one reply");
        let _ = response.send(if reply == Reply::Null { Reply::NullArray } else { reply });
        true
    }
}

/// One client.
pub struct InMemorySession {
    store: InMemory,
    client: u64,
    is_known: bool,
    quorum: Quorum,
    max_staleness: Option<Duration>,
}

/// Removes a client from the blocked ones if it is still there, and puts back an element that it
/// has not received.
struct Waiter<'a> {
    session: &'a InMemorySession,
    waits: Waits,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut inner = self.session.store.inner.hold();
        inner.end_waiting(self.session.client);
        if let Ok(reply) = self.waits.response.try_recv() {
            inner.requeue(&self.waits.command, &reply);
        }
    }
}

impl InMemorySession {
    /// Executes the commands. If the last one blocks, also returns how it waits.
    fn commands(
        &self,
        commands: &[Command],
    ) -> Result<(Vec<Reply>, Option<Waits>), CommandFailure> {
        let mut inner = self.store.inner.hold();
        let mut replies = Vec::with_capacity(commands.len());
        for command in commands {
            // The replicated store does this after a long reply.
            if !replies.is_empty() && command.spec().may_be_costly() {
                break;
            }
            match inner.evaluate(command) {
                Outcome::Reply(reply) => replies.push(reply),
                Outcome::WouldBlock { .. } if inner.waiting.claim(now(), command) => {
                    replies.push(Reply::Null);
                }
                Outcome::WouldBlock { timeout_ms } => {
                    let Inner { dataset, waiting, .. } = &mut *inner;
                    if !waiting.wait(dataset, self.client, command.clone()) {
                        return Err(RequestFailure::Overloaded.into());
                    }
                    let (sender, response) = oneshot::channel();
                    inner.waiters.insert(self.client, (command.clone(), sender));
                    return Ok((
                        replies,
                        Some(Waits { command: command.clone(), timeout_ms, response }),
                    ));
                }
            }
        }
        Ok((replies, None))
    }

    async fn wait(&self, waits: Waits) -> Reply {
        let mut waiter = Waiter { session: self, waits };
        if let Some(ms) = waiter.waits.timeout_ms {
            let in_time =
                tokio::time::timeout(Duration::from_millis(ms), &mut waiter.waits.response).await;
            if let Ok(reply) = in_time {
                return reply.expect("a blocked client gets a reply");
            }
            // The client may have been served at the last moment; then that is its reply.
            self.store.inner.hold().end_waiting(self.client);
        }
        (&mut waiter.waits.response).await.expect("a blocked client gets a reply")
    }
}

/// How long a client waits, and for what.
struct Waits {
    command: Command,
    timeout_ms: Option<u64>,
    response: oneshot::Receiver<Reply>,
}

impl Session for InMemorySession {
    fn user(&self) -> Option<&str> {
        self.is_known.then_some("default")
    }

    fn permit(&self, _command: &Command) -> Result<(), CommandFailure> {
        Ok(())
    }

    fn login(&self) -> Option<Login> {
        None
    }

    fn may_administer(&self) -> bool {
        self.is_known
    }

    fn may_subscribe(&self, _topic: &Topic) -> bool {
        true
    }

    fn may_publish(&self, _message: &Message) -> bool {
        true
    }

    fn leader_elsewhere(&self, _database: u16, key: &Bytes, _is_read: bool) -> Option<Address> {
        self.store.leader.clone().filter(|_| key != "led-here")
    }

    fn list_only_own_shards(&mut self, _is_limited: bool) {}

    async fn authenticate(&mut self, user: &Bytes, password: &Bytes) -> Result<(), AuthFailure> {
        let Some(expected) = &self.store.password else { return Err(AuthFailure::NotRequired) };
        if &user[..] == b"queued" {
            return std::future::pending().await;
        }
        if &user[..] != b"default" || password != expected {
            return Err(AuthFailure::Wrong);
        }
        self.is_known = true;
        Ok(())
    }

    async fn wait_for_replicas(
        &mut self,
        _database: u16,
        _copies: usize,
        _timeout: Option<Duration>,
    ) -> usize {
        0
    }

    fn quorum(&mut self) -> &mut Quorum {
        &mut self.quorum
    }

    fn max_staleness(&mut self) -> &mut Option<Duration> {
        &mut self.max_staleness
    }

    async fn token(&mut self) -> Result<Bytes, CommandFailure> {
        Ok(Bytes::from_static(b"token"))
    }

    fn resume(&mut self, _token: &[u8]) -> Result<(), Reply> {
        Ok(())
    }

    async fn execute(&mut self, request: Request) -> Result<Response, CommandFailure> {
        match request {
            Request::Commands(commands)
                if self.store.is_cut_off(0) && commands[0].spec().name == "incr" =>
            {
                Err(RequestFailure::NoLeader.into())
            }
            Request::Commands(commands) => {
                self.store.batches.fetch_add(1, Ordering::SeqCst);
                let (mut replies, waits) = self.commands(&commands)?;
                if let Some(waits) = waits {
                    replies.push(self.wait(waits).await);
                }
                Ok(Response::Replies(replies))
            }
            Request::Watch(keys) => {
                let inner = self.store.inner.hold();
                let watch = |(database, key): (u16, Bytes)| {
                    let version = inner.dataset.version(database, &key, now());
                    Watched { epoch: 0, database, key, version }
                };
                Ok(Response::Watching(keys.into_iter().map(watch).collect()))
            }
            Request::Transaction { watched, commands, .. } => {
                let [is_refused, is_unknown] = ["refused", "unknown"]
                    .map(|name| commands.iter().flat_map(Command::keys).any(|key| key == name));
                let reply = if is_refused {
                    Reply::error("NOPERM")
                } else {
                    self.store.inner.hold().transaction(&watched, commands)
                };
                if is_unknown {
                    Err(RequestFailure::TimedOut.into())
                } else {
                    Ok(Response::Replies(vec![reply]))
                }
            }
            Request::Requeue { command, reply } => {
                self.store.inner.hold().requeue(&command, &reply);
                Ok(Response::Replies(Vec::new()))
            }
        }
    }
}

impl Store for InMemory {
    type Session = InMemorySession;

    fn session(&self, client: &Client) -> InMemorySession {
        InMemorySession {
            store: self.clone(),
            client: client.id,
            is_known: self.password.is_none(),
            quorum: Quorum::default(),
            max_staleness: None,
        }
    }

    fn databases(&self) -> u16 {
        DATABASES_DEFAULT
    }

    async fn unblock(&self, client: u64) -> bool {
        self.inner.hold().end_waiting(client)
    }

    async fn subscribe(&self, client: &Arc<dyn Subscriber>, topics: &[Topic]) {
        let mut broker = self.broker.0.write().unwrap_or_else(PoisonError::into_inner);
        for topic in topics {
            broker.subscribe(client, topic);
        }
    }

    fn unsubscribe(&self, client: u64, topics: &[Topic]) {
        let mut broker = self.broker.0.write().unwrap_or_else(PoisonError::into_inner);
        topics.iter().for_each(|topic| broker.unsubscribe(client, topic));
    }

    fn publish(&self, message: &Message) -> usize {
        self.broker(|broker| broker.publish(message).1)
    }

    async fn set_notifications(&self, notifications: Notifications) {
        self.broker
            .0
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .set_notifications(notifications);
    }

    async fn set_pause(&self, _: Pause) {}

    fn broker<T>(&self, read: impl FnOnce(&Broker) -> T) -> T {
        read(&self.broker.0.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// As if the last database had no leader.
    fn reports_changes(&self, database: u16) -> bool {
        database + 1 < DATABASES_DEFAULT
    }

    fn rules_revision(&self) -> u64 {
        0
    }

    async fn rules_changed(&self, _revision: u64) {
        std::future::pending::<()>().await;
    }

    fn accepts(&self, _login: &Login) -> bool {
        true
    }

    async fn dump(&self, _database: u16, _only_led: bool, _: Memory) -> Result<DumpFile, Reply> {
        let (sender, chunks) = tokio::sync::mpsc::channel(1);
        sender.try_send("REDIS".into()).expect("it has room");
        Ok(DumpFile { chunks, writing: tokio::spawn(async { Ok(()) }) })
    }

    fn is_stopped_by(&self, _: &Memory, _database: u16) -> bool {
        true
    }

    fn is_cut_off(&self, database: u16) -> bool {
        self.reports_changes(database) && self.is_cut_off.load(Ordering::Relaxed)
    }

    /// As if database 1 were sequential.
    fn reads_without_leader(&self, database: u16) -> bool {
        database == 1 || !self.reports_changes(database)
    }

    async fn info(&self, _database: u16) -> Info {
        let inner = self.inner.hold();
        let databases = (0..DATABASES_DEFAULT).map(|number| {
            let keys = inner.dataset.keys(number, now()).count() as u64;
            DatabaseInfo { number, keys, expiring: 0 }
        });
        let leader = self.leader.clone().map(|address| NodeInfo {
            id: 10,
            address,
            is_me: false,
            is_leader: true,
            is_connected: true,
            position: None,
        });
        Info {
            node: "in-memory".to_owned(),
            is_leader: leader.is_none(),
            is_in_minority: self.is_cut_off(0),
            bootstrap_id: 0,
            client_urls: Vec::new(),
            shards: vec![ShardInfo {
                slots: 0..=SLOTS - 1,
                leader: leader.as_ref().map(|node| node.id),
                replicas: Vec::new(),
            }],
            nodes: leader.into_iter().collect(),
            databases: databases.filter(|database| database.keys > 0).collect(),
            notifications: self.broker(Broker::notifications),
            ..Info::default()
        }
    }
}
