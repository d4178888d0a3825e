//! Redis clients on replicated keyspaces: the store behind `quorate-redis-server`.
//!
//! **Problem.** A Redis client selects databases by number and knows one list of users. Here,
//! databases are in keyspaces with declared guarantees, and users belong to the cluster. **Idea.**
//! Each number maps to a keyspace with Redis data. A user with a home sees only that keyspace. Each
//! connection has a session that remembers its user and what it has seen. **Invariant.** Nothing is
//! decided here that replicas must agree on, and only [`quorate_redis_data::Rights`] decides about
//! permissions.

mod databases;
mod dump;
mod own_shards;
mod reach;
mod rights;
mod seen;
mod sentinel;
mod session;
mod summary;
mod waiting;

use crate::access::Principal;
use crate::connections::Connection;
use crate::failure::Failure;
use crate::outcome::{self, Outcome};
use crate::passwords::Passwords;
use quorate_consensus::raft;
use quorate_driver::{BackupFailure, Handle, Keyspace};
use quorate_node::declaration::{DATABASES_MAX, Durability, Level};
use quorate_node::{RedisStatus, ShardStatus};
use quorate_redis_data::pubsub::{Broker, Kind, Message, Notifications, Pause, Subscriber, Topic};
use quorate_redis_data::rdb::Flavor;
use quorate_redis_data::{Command, Lookups, Request, ResourceLimit, Response, Watched, slots_of};
use quorate_redis_server::{
    Address, Client, CommandFailure, Config, DatabaseInfo, DumpFile, Homes, Info, Login, Memory,
    NodeInfo, ServeError, Session, ShardInfo, SlowLog, Store, Synced,
};
use quorate_resp::Reply;
use quorate_tls::ClientListener;
use quorate_tls::HandshakeError;
use quorate_types::{Bytes, GroupId, NodeId, ShardSet};
use quorate_types::{Lock, RequestFailure};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;
use waiting::Waiting;

use databases::Databases;
pub(crate) use dump::DumpError;
pub(crate) use dump::dump;
pub use session::RedisSession;

/// The maximum number of dump files that clients read at the same time. Further ones are refused.
const DUMPS_MAX: usize = 2;

/// The keyspaces that Redis clients of a node can use.
#[derive(Clone)]
pub struct RedisStore {
    inner: Arc<Inner>,
    homes: Homes,
}

struct Inner {
    handle: Handle,
    /// The keyspace with users and roles.
    rules: Keyspace,
    /// Access it with [`Inner::databases`].
    databases: Mutex<BTreeMap<Homes, Arc<Databases>>>,
    passwords: Passwords,
    waiting: Waiting,
    slow_log: Arc<SlowLog>,
    /// For dump files, until they are sent.
    dumps: Arc<Semaphore>,
    /// How many commands this node has redirected without knowing the leader.
    redirects: AtomicUsize,
    /// The keyspaces whose notifications a client has just changed, and when.
    configured_at: Mutex<BTreeMap<GroupId, std::time::Instant>>,
}

impl Inner {
    /// As of the newest catalog on this node.
    fn databases(&self, homes: &Homes) -> Arc<Databases> {
        let mut all = self.databases.hold();
        let generation = self.handle.generation();
        if let Some(current) = all.get(homes).filter(|databases| databases.generation == generation)
        {
            return current.clone();
        }
        all.retain(|_, databases| databases.generation == generation);
        let databases = Arc::new(Databases::of(&self.handle, homes));
        all.insert(homes.clone(), databases.clone());
        databases
    }

    /// Another node's address for Redis clients, if it has one.
    fn address(&self, id: NodeId) -> Option<Address> {
        Address::parse(&self.handle.redis_address(id)?)
    }

    /// The members that serve Redis clients, from the perspective of one keyspace. `statuses` are
    /// those of its shards. A node that is cut off names no leader, so that clients ask another
    /// one.
    fn nodes(&self, keyspace: &Keyspace, statuses: &[ShardStatus]) -> Vec<NodeInfo> {
        let is_cut_off = self.is_cut_off(keyspace);
        let me = self.handle.node_id();
        let responding = reach::responding(&self.handle);
        let position = |status: &ShardStatus, id| {
            let known = status.followers.iter().find(|(follower, _)| *follower == id);
            if id == me { Some(status.applied.0) } else { known.map(|(_, position)| position.0) }
        };
        let node = |id: NodeId| {
            Some(NodeInfo {
                id: id.0,
                address: self.address(id)?,
                is_me: id == me,
                is_leader: !is_cut_off
                    && statuses.iter().any(|status| self.leader(status) == Some(id)),
                is_connected: responding.contains(&id),
                position: statuses.iter().map(|status| position(status, id)).sum(),
            })
        };
        self.handle.members().iter().filter_map(|member| node(member.id)).collect()
    }

    fn is_cut_off(&self, keyspace: &Keyspace) -> bool {
        self.handle.failure().borrow().is_some() || reach::is_cut_off(&self.handle, keyspace)
    }

    /// Where to redirect clients if this node is in a minority. Some of these members may be dead,
    /// so they take turns.
    fn address_beyond_minority(&self, keyspace: &Keyspace) -> Option<Address> {
        let members = reach::beyond_minority(&self.handle, keyspace)?;
        let turn = self.redirects.fetch_add(1, Ordering::Relaxed);
        self.address(*members.get(turn.checked_rem(members.len())?)?)
    }

    /// The leader of a shard. Without one, every node accepts writes.
    fn leader(&self, status: &ShardStatus) -> Option<NodeId> {
        if status.role.is_none() { Some(self.handle.node_id()) } else { status.leader }
    }

    /// As [`Store::is_stopped_by`].
    fn is_stopped_by(&self, memory: &Memory, keyspace: &Keyspace) -> bool {
        let me = self.handle.node_id();
        let has_all =
            || keyspace.shards().all(|shard| shard.status().borrow().members.contains(me));
        keyspace.declaration().needs_free_memory() && (memory.has_tiny_limit() || has_all())
    }
}

/// The shards that clients see. A keyspace without leaders looks like one shard, because every node
/// accepts all keys.
fn visible_shards(keyspace: &Keyspace) -> Vec<ShardStatus> {
    let count = if keyspace.level().has_leader() { usize::MAX } else { 1 };
    keyspace.shards().take(count).map(|shard| shard.status().borrow().clone()).collect()
}

impl RedisStore {
    /// The store of a node. Checking a password costs `bcrypt_cost`, an exponent
    /// of two.
    #[must_use]
    pub fn new(handle: &Handle, bcrypt_cost: u32) -> RedisStore {
        let rules = handle.default_keyspace();
        let databases = Mutex::default();
        let passwords = Passwords::new(bcrypt_cost, handle.meters().passwords.clone());
        let waiting = Waiting::default();
        let handle = handle.clone();
        let inner = Inner {
            handle,
            rules,
            databases,
            passwords,
            waiting,
            slow_log: Arc::default(),
            dumps: Arc::new(Semaphore::new(DUMPS_MAX)),
            redirects: AtomicUsize::new(0),
            configured_at: Mutex::default(),
        };
        RedisStore { inner: Arc::new(inner), homes: Homes::default() }
    }

    fn current(&self) -> Arc<Databases> {
        self.inner.databases(&self.homes)
    }

    /// The keyspace whose state the clients of a database see. If it has none, that is the default
    /// one.
    fn shown(&self, database: u16) -> Keyspace {
        self.current().get(database).unwrap_or(&self.inner.rules).clone()
    }

    /// Serves Redis clients on `listener` until `shutdown` completes.
    ///
    /// # Errors
    /// [`ServeError`]; all connections are closed.
    pub fn serve(
        self,
        listener: impl Into<ClientListener>,
        config: Config,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> Pin<Box<dyn Future<Output = Result<(), ServeError>> + Send>> {
        self.serve_boxed(listener.into(), config, Box::pin(shutdown))
    }

    /// Has no type parameters, so that all that serves requests is compiled in this crate, with its
    /// optimization.
    fn serve_boxed(
        self,
        listener: ClientListener,
        config: Config,
        shutdown: Pin<Box<dyn Future<Output = ()> + Send>>,
    ) -> Pin<Box<dyn Future<Output = Result<(), ServeError>> + Send>> {
        Box::pin(async move {
            let config = Config {
                outage_timeout: self.inner.handle.timing().request_timeout(),
                slow_log: self.inner.slow_log.clone(),
                ..config
            };
            // Until then, connections wait in the backlog.
            self.inner.handle.pubsub().informed().await;

            let announce = sentinel::announce_leaders(self.inner.clone());
            tokio::select! {
                served = quorate_redis_server::serve(listener, self, config, shutdown) => served,
                () = announce => unreachable!("it runs until it is dropped"),
            }
        })
    }
}

impl RedisStore {
    /// A session for an authenticated user who has no Redis connection. The quotas of keyspaces
    /// count `connection` instead.
    pub fn session_of(&self, principal: &Principal, connection: &Connection) -> RedisSession {
        RedisSession::of(self.inner.clone(), principal.clone()).within(connection)
    }

    /// A session with all rights in the keyspaces of a user. Only the node chooses its commands.
    pub fn service_session(&self, principal: &Principal, connection: &Connection) -> RedisSession {
        self.session_of(principal, connection).for_service()
    }
}

impl RedisSession {
    /// Executes a command that did not come over a Redis connection. The reply can be an error.
    pub async fn run(&mut self, memory: &Memory, args: Vec<Bytes>, database: u16) -> Reply {
        self.run_as(memory, vec![args], database, Request::Commands).await
    }

    /// Starts to watch keys, as `WATCH` does. Later reads of this session are not stale.
    ///
    /// # Errors
    /// The error reply.
    pub async fn watch(&mut self, keys: Vec<(u16, Bytes)>) -> Result<Vec<Watched>, Reply> {
        *self.max_staleness() = None;
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        match self.execute(Request::Watch(keys)).await.map_err(|failure| failure.reply())? {
            Response::Watching(watched) => Ok(watched),
            Response::Replies(mut refusal) => Err(refusal.pop().expect("a refusal has a reply")),
        }
    }

    /// Executes commands that take effect together. Returns an array of their replies, an error, or
    /// null if a watched key has changed.
    pub async fn run_together(
        &mut self,
        memory: &Memory,
        watched: Vec<Watched>,
        commands: Vec<Vec<Bytes>>,
        database: u16,
    ) -> Reply {
        let transaction = |commands| Request::Transaction { watched, commands, is_strict: false };
        self.run_as(memory, commands, database, transaction).await
    }

    async fn run_as(
        &mut self,
        memory: &Memory,
        commands: Vec<Vec<Bytes>>,
        database: u16,
        request: impl FnOnce(Vec<Command>) -> Request,
    ) -> Reply {
        let parse = |args| Command::parse(args, database);
        let commands =
            match commands.into_iter().map(parse).collect::<Result<Vec<Command>, Reply>>() {
                Ok(commands) => commands,
                Err(refusal) => {
                    self.on_invalid_command(None, database);
                    return refusal;
                }
            };
        let takes_memory = commands.iter().any(|command| command.spec().may_take_memory());
        if takes_memory
            && memory.is_full()
            && let Some(keyspace) = self
                .databases
                .get(database)
                .filter(|keyspace| self.store.is_stopped_by(memory, keyspace))
        {
            record_out_of_memory(&self.store.handle, keyspace);
            return ResourceLimit::Memory.refusal();
        }
        match self.execute(request(commands)).await {
            Ok(Response::Replies(mut replies)) => replies.pop().unwrap_or(Reply::Null),
            Ok(_) => Reply::Null,
            Err(failure) => failure.reply(),
        }
    }
}

/// Records a command that was refused before it reached its session.
fn record_out_of_memory(handle: &Handle, keyspace: &Keyspace) {
    let request = outcome::Request::new(handle, "other", Some(keyspace));
    outcome::record(request, Outcome::Failed(&Failure::out_of_memory()));
}

impl Store for RedisStore {
    type Session = RedisSession;

    fn session(&self, client: &Client) -> RedisSession {
        RedisSession::new(self.inner.clone(), client)
    }

    fn within(&self, homes: &Homes) -> RedisStore {
        RedisStore { inner: self.inner.clone(), homes: homes.clone() }
    }

    fn keyspace_id(&self, database: u16) -> Option<GroupId> {
        self.current().get(database).map(Keyspace::id)
    }

    fn channels_id(&self, database: u16) -> Option<GroupId> {
        self.current().get(database).map(Keyspace::lineage)
    }

    fn databases(&self) -> u16 {
        DATABASES_MAX
    }

    async fn unblock(&self, client: u64) -> bool {
        self.inner.waiting.unblock(client)
    }

    async fn subscribe(&self, client: &Arc<dyn Subscriber>, topics: &[Topic]) {
        self.inner.handle.pubsub().subscribe(client, topics).await;
    }

    fn unsubscribe(&self, client: u64, topics: &[Topic]) {
        self.inner.handle.pubsub().unsubscribe(client, topics);
    }

    fn publish(&self, message: &Message) -> usize {
        self.inner.handle.pubsub().publish(message)
    }

    async fn set_notifications(&self, notifications: Notifications) {
        self.inner.handle.pubsub().set_notifications(notifications).await;
    }

    async fn set_pause(&self, pause: Pause) {
        self.inner.handle.pubsub().set_pause(pause).await;
    }

    fn pause_left(&self, is_read: bool) -> Option<Duration> {
        self.inner.handle.pubsub().pause_left(is_read)
    }

    fn on_out_of_memory(&self, database: u16) {
        record_out_of_memory(&self.inner.handle, &self.shown(database));
    }

    fn on_too_many_clients(&self) {
        let quote = "ERR max number of clients reached";
        outcome::record_refused_connection(&self.inner.handle, &self.shown(0), quote);
    }

    fn on_failed_handshake(&self, error: &HandshakeError) {
        outcome::record_failed_handshake(&self.inner.handle, error);
    }

    fn broker<T>(&self, read: impl FnOnce(&Broker) -> T) -> T {
        self.inner.handle.pubsub().broker(read)
    }

    async fn begin_tracking(&self) {
        self.inner.handle.pubsub().begin_tracking().await;
    }

    fn reports_changes(&self, database: u16) -> bool {
        self.shown(database).level().has_leader()
    }

    fn rules_revision(&self) -> u64 {
        // Sessions check with these users. The view can be ahead of them.
        self.inner.rules.users().borrow().revision()
    }

    async fn rules_changed(&self, revision: u64) {
        if self.inner.rules.users().wait_for(|auth| auth.revision() != revision).await.is_err() {
            // The node has stopped.
            std::future::pending::<()>().await;
        }
    }

    fn needs_login(&self) -> bool {
        self.inner.rules.users().borrow().is_enabled()
    }

    fn accepts(&self, login: &Login) -> bool {
        rights::accepts(self.inner.rules.local_view().auth(), login)
    }

    async fn dump(&self, database: u16, only_led: bool, memory: Memory) -> Result<DumpFile, Reply> {
        let busy = |_| {
            Reply::error("TRYAGAIN this node is already sending other dump files: try again later")
        };
        let permit = self.inner.dumps.clone().try_acquire_owned().map_err(busy)?;
        let keyspace = self.current().get(database).cloned();
        let keyspace =
            keyspace.ok_or_else(|| CommandFailure::from(RequestFailure::NoKeyspace).reply())?;
        let led = if only_led { keyspace.led_shards().await } else { Ok(None) };
        let led = led.map_err(|failure| CommandFailure::from(failure).reply())?;
        let (out, chunks) = crate::pipe::pipe();
        let node = self.inner.handle.clone();
        let writing = tokio::spawn(async move {
            let _permit = permit;
            let dumped = dump(&node, &memory, &keyspace, [].into(), led, Flavor::Redis, out).await;
            dumped.map_err(|error| match error {
                DumpError::Backup(BackupFailure::Request(failure)) => {
                    CommandFailure::from(failure).reply()
                }
                error => Reply::error(format!("ERR {error}")),
            })
        });
        Ok(DumpFile { chunks, writing })
    }

    fn is_stopped_by(&self, memory: &Memory, database: u16) -> bool {
        self.current()
            .get(database)
            .is_none_or(|keyspace| self.inner.is_stopped_by(memory, keyspace))
    }

    fn is_cut_off(&self, database: u16) -> bool {
        self.inner.is_cut_off(&self.shown(database))
    }

    fn reads_without_leader(&self, database: u16) -> bool {
        self.shown(database).level() != Level::Linearizable
    }

    async fn info(&self, database: u16) -> Info {
        if self.current().keyspaces.is_empty() {
            // A new cluster gets its keyspaces right after its first leader.
            let _ = tokio::time::timeout(
                self.inner.handle.timing().election_max,
                self.inner.handle.sync_catalog(),
            )
            .await;
        }

        let keyspace = &self.shown(database);
        let all = self.current();
        let has_leader = keyspace.level().has_leader();
        let shards = visible_shards(keyspace);
        let numbers: ShardSet =
            shards.iter().map(|status| (status.group.0 - keyspace.id().0) as usize).collect();
        let shard = |(shard, status): (usize, &ShardStatus)| ShardInfo {
            slots: slots_of(numbers.buckets(shard)),
            leader: self.inner.leader(status).map(|id| id.0),
            replicas: status.members.members().filter(|_| has_leader).map(|id| id.0).collect(),
        };

        let synced = match keyspace.durability() {
            _ if self.inner.handle.data_dir().is_none() => Synced::Never,
            Durability::Disk => Synced::First,
            Durability::Memory => Synced::Soon,
        };

        let sizes: Vec<_> = all.keyspaces.iter().map(Keyspace::database_sizes).collect();
        let size = |number: u16| {
            let size = sizes
                .get(all.index(number))?
                .get(usize::from(number))
                .filter(|size| size.keys > 0)?;
            Some(DatabaseInfo { number, keys: size.keys as u64, expiring: size.expiring as u64 })
        };
        let databases = (0..DATABASES_MAX).filter_map(size).collect();

        let statuses: Vec<RedisStatus> = all.keyspaces.iter().map(Keyspace::redis_status).collect();
        let total = |count: fn(&RedisStatus) -> u64| statuses.iter().map(count).sum();
        let hits = total(|status| status.lookups.hits);
        let expired = total(|status| status.lookups.expired);
        let lookups = Lookups { hits, expired, misses: total(|status| status.lookups.misses) };

        let evictions = (0..DATABASES_MAX).map(|number| all.get(number)?.declaration().eviction());
        let topics = |kind| self.broker(|broker| broker.topics(keyspace.lineage(), kind).count());
        let metadata = self.inner.handle.metadata();
        let me = metadata.present.get(&self.inner.handle.node_id());

        Info {
            node: self.inner.handle.name().to_owned(),
            bootstrap_id: metadata.bootstrap_id,
            client_urls: me.map(|me| me.client_urls.clone()).unwrap_or_default(),
            synced,
            // Without a leader, every node accepts writes.
            is_leader: shards
                .iter()
                .any(|status| status.role.is_none_or(|role| role == raft::Role::Leader)),
            is_in_minority: reach::beyond_minority(&self.inner.handle, keyspace).is_some(),
            position: shards.iter().map(|status| status.applied.0).sum(),
            term: shards.iter().map(|status| status.term.0).max().unwrap_or(0),
            nodes: self.inner.nodes(keyspace, &shards),
            shards: numbers.iter().zip(&shards).map(shard).collect(),
            databases,
            lookups,
            evicted: total(|status| status.evicted),
            data_memory_bytes: total(|status| status.memory_bytes),
            evictions: evictions.collect(),
            channels: topics(Kind::Channel),
            patterns: topics(Kind::Pattern),
            notifications: keyspace
                .declaration()
                .notifications()
                .unwrap_or_else(|| self.broker(Broker::notifications)),
        }
    }
}
