//! The state that all connections of a front end share.

use crate::access::{Tokens, rights};
use crate::budget::{Inbox, Outbox, Stages};
use crate::client::{Client, ClientId, Clients, Origin};
use crate::connections::Connection;
use crate::flag::Flag;
use crate::grpc::CallError;
use crate::limits::NodeLimits;
use crate::observe::counters::{Counters, Method};
use crate::observe::leadership::Leadership;
use crate::observe::overviews::Overviews;
use crate::options::ServerOptions;
use crate::outcome;
use crate::passwords::{Claim, Passwords};
use crate::redis::RedisStore;
use crate::renewals::Renewals;
use crate::services::command_keys::CommandKeys;
use crate::services::record_store::NodeRecordStore;
use crate::tls::PeerIdentity;
use http::HeaderMap;
use quorate_archive::driver::{Bucket, Settings};
use quorate_driver::{Handle, Keyspace, RequestOptions, Timing};
use quorate_kv::{Command, Envelope};
use quorate_membership::ClusterVersion;
use quorate_node::declaration::{DEFAULT_KEYSPACE, Data};
use quorate_node::{RefusalCause, ShardStatus};
use quorate_redis_server::{Charge, Owner, Purpose, run_fairly};
use quorate_tls::ClientAddress;
use quorate_types::{Lock, LogIndex, Term};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::{Semaphore, watch};
use tokio::task::AbortHandle;

/// Maximum number of concurrent backups. Further ones are rejected.
const SNAPSHOTS_MAX: usize = 2;
/// Maximum number of concurrent reads of the continuous backup for owners of keyspaces.
pub const OWNER_TURNS: u32 = 4;
/// The memory of the tasks and buffers of an open request.
pub const REQUEST_BYTES: usize = 10 << 10;
/// The memory of a request that has only arrived or was refused, and of each header without its
/// text.
const ARRIVED_BYTES: usize = 2 << 10;
const HEADER_BYTES: usize = 128;

/// Each connection has a copy with its own client.
#[derive(Clone)]
pub struct Server {
    pub handle: Handle,
    pub options: Arc<ServerOptions>,
    pub counters: Arc<Counters>,
    /// Where requests wait for memory.
    pub stages: Stages,
    /// The client. Before there is a connection, this is a placeholder.
    pub client: Arc<Client>,
    clients: Arc<Clients>,
    /// The client's connection. It counts as long as this exists.
    pub connection: Arc<Connection>,
    /// The client's address.
    pub address: IpAddr,
    /// The same with its port.
    pub(crate) client_address: Option<ClientAddress>,
    pub tokens: Arc<Tokens>,
    pub(crate) passwords: Arc<Passwords>,
    /// A permit for each concurrent backup.
    pub(crate) snapshots: Arc<Semaphore>,
    pub command_keys: Arc<CommandKeys>,
    pub overviews: Arc<Overviews>,
    /// The bucket that restores read, with its connections.
    pub bucket: Arc<Mutex<Option<OpenBucket>>>,
    /// The restores of owners take turns. A read needs one permit, and a page with data all.
    pub owner_turns: Arc<Semaphore>,
    /// The keyspaces with Redis data.
    pub redis: RedisStore,
    default: Arc<Served>,
    /// Access it with [`Server::keyspaces`].
    keyspaces: Arc<Mutex<Keyspaces>>,
    stopping: watch::Sender<bool>,
}

type OpenBucket = (Settings, Arc<Bucket>);

/// A [generation](Handle::generation), and its keyspaces with etcd keys by name.
type Keyspaces = (u64, Arc<BTreeMap<String, Arc<Served>>>);

/// A keyspace with the state of this front end.
pub struct Served {
    pub keyspace: Keyspace,
    pub leadership: Arc<Leadership>,
    pub idempotency: quorate_idempotency::Keys,
    pub limits: NodeLimits,
    pub(crate) renewals: Renewals,
    status: watch::Receiver<ShardStatus>,
    /// Whether this front end is raising an alarm.
    is_raising: AtomicBool,
    /// The task that updates `leadership`.
    observer: AbortHandle,
}

impl Drop for Served {
    fn drop(&mut self) {
        self.observer.abort();
    }
}

/// Dropped when the alarm is active or could not be raised.
struct AlarmGuard<'a>(&'a AtomicBool);

impl Drop for AlarmGuard<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

impl Server {
    /// A front end of `handle`'s node.
    pub fn new(handle: Handle, options: ServerOptions) -> Arc<Self> {
        let default = Arc::new(Served::new(handle.default_keyspace(), handle.timing()));
        let keyspaces = BTreeMap::from([(DEFAULT_KEYSPACE.to_owned(), default.clone())]);

        let stages = Stages::new(options.memory.accounts(), options.write_budget_len_bytes);
        let snapshots = Arc::new(Semaphore::new(SNAPSHOTS_MAX));
        let stopping = watch::Sender::new(false);
        let counters = options.counters.clone();
        handle.meters().clients.set_slow_call(options.slow_call);
        let clients = Arc::new(Clients::new(&options));
        let address = Ipv4Addr::UNSPECIFIED.into();
        let client = clients.of(&PeerIdentity(None), address);

        let uses = &handle.meters().passwords;
        let tokens = Arc::new(Tokens::new(handle.cluster_id(), &options.auth, uses.clone()));
        let passwords = Arc::new(Passwords::new(options.auth.bcrypt_cost, uses.clone()));
        let command_keys = Arc::new(CommandKeys::new(&handle));
        let redis = RedisStore::new(&handle, options.auth.bcrypt_cost);

        Arc::new(Server {
            handle,
            options: Arc::new(options),
            counters,
            stages,
            client_address: None,
            client,
            clients,
            connection: Arc::new(Connection::none()),
            address,
            tokens,
            passwords,
            snapshots,
            command_keys,
            overviews: Arc::default(),
            bucket: Arc::default(),
            owner_turns: Arc::new(Semaphore::new(OWNER_TURNS as usize)),
            redis,
            default,
            keyspaces: Arc::new(Mutex::new((0, Arc::new(keyspaces)))),
            stopping,
        })
    }

    /// This server for a connection from an address.
    pub fn at(&self, address: &ClientAddress) -> Arc<Self> {
        Arc::new(Server {
            address: address.ip(),
            client_address: Some(address.clone()),
            ..self.clone()
        })
    }

    /// This server for the client of a new connection.
    pub fn for_peer(&self, peer: &PeerIdentity, connection: Connection) -> Arc<Self> {
        let client = self.clients.of(peer, self.address);
        Arc::new(Server { client, connection: Arc::new(connection), ..self.clone() })
    }

    /// The client as budgets see it. The connections of a user share one part, whichever addresses
    /// they have.
    #[must_use]
    pub fn client_id(&self) -> ClientId {
        let origin = self.connection.holder.user_id().map_or(self.client.id.origin, Origin::User);
        ClientId { origin, ..self.client.id }
    }

    /// Counts the memory of a request that has arrived. It needs [`REQUEST_BYTES`] more to begin.
    #[must_use]
    pub fn charge_arrival(&self, headers: &HeaderMap) -> Charge {
        let header_bytes: usize = headers
            .iter()
            .map(|(name, value)| HEADER_BYTES + name.as_str().len() + value.len())
            .sum();
        self.connection.holder.charge_for(Purpose::Messages, ARRIVED_BYTES + header_bytes)
    }

    /// The connection belongs to this user from now on. Returns the id of its account.
    pub(crate) fn assign(&self, user: &str) -> Result<Option<u64>, CallError> {
        if let Err(limit) = self.connection.assign(Owner::User(user)) {
            outcome::record_refused_user(&self.handle, user);
            return Err(CallError::resource_exhausted(limit.to_string())
                .caused_by(RefusalCause::Connections));
        }
        Ok(self.connection.holder.user_id())
    }

    /// Runs a task that works for this connection, on other threads while its user is busy.
    pub fn fairly<F: Future<Output = ()> + Send + 'static>(
        &self,
        task: F,
    ) -> impl Future<Output = ()> + use<F> {
        run_fairly(
            self.connection.holder.clone(),
            quorate_driver::help_before_sleep,
            Box::pin(task),
        )
    }

    /// The memory budget for streams to this client.
    pub(crate) fn outbox(&self) -> Outbox {
        self.stages.streams.outbox(self.client_id(), self.connection.clone())
    }

    /// The maximum length of a message for this method.
    pub fn message_len_max_bytes(&self, method: Method) -> usize {
        self.options.receive_limit_len_bytes().min(rights::message_len_max_bytes(method))
    }

    /// The memory budget for requests of this client.
    pub fn inbox(&self) -> Inbox {
        self.stages.requests.inbox(self.client_id(), self.connection.clone())
    }

    /// The keyspace of requests that do not select one.
    pub fn default_keyspace(&self) -> &Arc<Served> {
        &self.default
    }

    /// Whether this node learns about changes of users. A leader is not enough for that: a node
    /// whose log has failed still hears its heartbeats.
    pub(crate) fn follows_users(&self) -> bool {
        self.default.has_leader() && !self.handle.has_log_failed()
    }

    /// The number of members, as far as this node has applied the log.
    pub fn member_count(&self) -> usize {
        self.default.keyspace.local_view().members().present.len()
    }

    /// The active cluster version, as far as this node has applied the log.
    pub fn cluster_version(&self) -> ClusterVersion {
        self.default_keyspace().keyspace.local_view().members().version
    }

    /// The keyspaces with etcd keys by name, as of the newest catalog on this node.
    pub fn keyspaces(&self) -> Arc<BTreeMap<String, Arc<Served>>> {
        let mut known = self.keyspaces.hold();
        let generation = self.handle.generation();
        if known.0 != generation {
            let served = |keyspace: Keyspace| {
                let name = keyspace.name().to_owned();
                let kept = known.1.get(&name).filter(|served| {
                    served.keyspace.id() == keyspace.id() && !served.keyspace.is_retired()
                });
                (
                    name,
                    kept.cloned()
                        .unwrap_or_else(|| Arc::new(Served::new(keyspace, self.handle.timing()))),
                )
            };
            let all = self
                .handle
                .keyspaces()
                .filter(|keyspace| keyspace.data() == Data::Keys)
                .map(served)
                .collect();
            *known = (generation, Arc::new(all));
        }
        known.1.clone()
    }

    /// The client of this connection tries to log in as `user`.
    pub(crate) fn claim<'a>(&'a self, user: &'a str) -> Claim<'a> {
        Claim { user, address: self.address, attempts: &self.connection.login_attempts }
    }

    /// Raised when the server must stop.
    pub fn stopping(&self) -> Flag {
        Flag::of(&self.stopping)
    }

    /// Stops connections and streams.
    pub fn stop(&self) {
        self.stopping.send_replace(true);
    }
}

impl Served {
    /// Starts its tasks. They end when it is dropped.
    fn new(keyspace: Keyspace, timing: Timing) -> Self {
        let leadership = Arc::new(Leadership::new());
        let status = keyspace.first_shard().status();
        let (renewals, gathering) = Renewals::new(keyspace.clone());
        tokio::spawn(gathering);
        let following = leadership.clone();
        let seen = status.clone();
        let observer =
            tokio::spawn(async move { following.follow(seen, &timing).await }).abort_handle();
        let idempotency =
            quorate_idempotency::Keys::new(Arc::new(NodeRecordStore::new(keyspace.clone())));
        let limits = NodeLimits::new(keyspace.clone());
        Served {
            keyspace,
            leadership,
            idempotency,
            limits,
            renewals,
            status,
            is_raising: AtomicBool::new(false),
            observer,
        }
    }

    /// Raises an alarm and waits until it is active, unless another call is doing this. If it
    /// fails, the next rejected write tries again.
    pub(crate) async fn raise_once(&self, alarm: Command, options: RequestOptions) {
        if self.is_raising.swap(true, Ordering::Acquire) {
            return;
        }
        let _raising = AlarmGuard(&self.is_raising);
        if let Err(failure) = self.keyspace.execute(Envelope::by_node(alarm), options).await {
            tracing::warn!(
                keyspace = self.keyspace.name(),
                error = %failure, "cannot raise the NOSPACE alarm yet"
            );
        }
    }

    /// Role, leader and indexes.
    pub fn status(&self) -> ShardStatus {
        self.status.borrow().clone()
    }

    /// The newest term that this node knows.
    pub fn term(&self) -> Term {
        self.status.borrow().term
    }

    /// Whether the group has or ever had a leader.
    pub fn has_begun(&self) -> bool {
        self.has_leader() || self.status.borrow().applied > LogIndex(0)
    }

    pub fn has_leader(&self) -> bool {
        self.status.borrow().leader.is_some()
    }

    /// Waits for a leader. False if there has been none for too long.
    pub(crate) async fn leader_is_known(&self) -> bool {
        let mut status = self.status.clone();
        let mut leaderless = self.leadership.leaderless();
        tokio::select! {
            biased;
            found = status.wait_for(|status| status.leader.is_some()) => found.is_ok(),
            () = leaderless.raised() => false,
        }
    }
}
