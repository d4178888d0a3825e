//! The interface to the data.
//!
//! The front end handles connections and the protocol. Data and permissions are behind two small
//! traits, so that the replicated store and an in-memory store can serve the same clients.

use crate::failure::CommandFailure;
use crate::info::{Address, Info};
use crate::memory::Memory;
use bytes::Bytes;
use quorate_redis_data::pubsub::{Broker, Message, Notifications, Pause, Subscriber, Topic};
use quorate_redis_data::{Command, Request, Response};
use quorate_resp::Reply;
use quorate_tls::{ClientAddress, HandshakeError};
use quorate_types::{GroupId, RequestFailure};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// A dump file that is written as fast as it is read.
#[derive(Debug)]
pub struct DumpFile {
    pub chunks: tokio::sync::mpsc::Receiver<Bytes>,
    /// Says after the last chunk whether the file is complete.
    pub writing: tokio::task::JoinHandle<Result<(), Reply>>,
}

/// The names among which a connection finds its keyspace. Without any, it selects keyspaces by
/// database numbers.
pub type Homes = Arc<BTreeSet<String>>;

/// The databases for the Redis clients of a node. Clones share everything.
pub trait Store: Clone + Send + Sync + 'static {
    /// The session of a connection.
    type Session: Session;

    /// Creates a session for a new client, or after `RESET`.
    fn session(&self, client: &Client) -> Self::Session;

    /// This store, with the databases that a connection with these homes sees.
    #[must_use]
    fn within(&self, _homes: &Homes) -> Self {
        self.clone()
    }

    /// The id of the keyspace that contains this database.
    fn keyspace_id(&self, _database: u16) -> Option<GroupId> {
        Some(GroupId::default())
    }

    /// The id in the topics of this database. It stays the same when a conversion replaces the
    /// keyspace.
    fn channels_id(&self, database: u16) -> Option<GroupId> {
        self.keyspace_id(database)
    }

    /// The number of databases. Clients select them by number, starting with 0.
    fn databases(&self) -> u16;

    /// Unblocks the command of this client, as if it had timed out. Returns whether one was
    /// blocked.
    fn unblock(&self, client: u64) -> impl Future<Output = bool> + Send;

    /// Subscribes a client. Returns when all nodes send it the messages for these topics.
    fn subscribe(
        &self,
        client: &Arc<dyn Subscriber>,
        topics: &[Topic],
    ) -> impl Future<Output = ()> + Send;

    /// Ends subscriptions. Topics that the client has not subscribed to are ignored.
    fn unsubscribe(&self, client: u64, topics: &[Topic]);

    /// Sends a message to the subscribers on all nodes, and returns how many there are.
    fn publish(&self, message: &Message) -> usize;

    /// Sets on all nodes which changes of keys are published. Returns when all of them know about
    /// it.
    fn set_notifications(&self, notifications: Notifications) -> impl Future<Output = ()> + Send;

    /// Pauses the commands of clients on all nodes. Returns when all of them know about it.
    fn set_pause(&self, pause: Pause) -> impl Future<Output = ()> + Send;

    /// How long commands that only read, or others, must wait because clients are paused.
    fn pause_left(&self, _is_read: bool) -> Option<Duration> {
        None
    }

    /// A command was refused, because the process has reached its memory limit.
    fn on_out_of_memory(&self, _database: u16) {}

    /// A connection was refused, because too many are open.
    fn on_too_many_clients(&self) {}

    /// A connection has ended in its TLS handshake.
    fn on_failed_handshake(&self, _error: &HandshakeError) {}

    /// Reads the subscriptions on all nodes.
    fn broker<T>(&self, read: impl FnOnce(&Broker) -> T) -> T;

    /// Returns when a client can begin to cache values.
    fn begin_tracking(&self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Whether clients of this node that cache keys of this database are informed when they change.
    fn reports_changes(&self, database: u16) -> bool;

    /// Changes with the permissions of any user.
    fn rules_revision(&self) -> u64;

    /// Completes when the permissions of any user have changed since this revision.
    fn rules_changed(&self, revision: u64) -> impl Future<Output = ()> + Send;

    /// Whether access control is enabled.
    fn needs_login(&self) -> bool {
        false
    }

    /// Whether this login is still valid. It is not if the user was deleted, or has another
    /// password now.
    fn accepts(&self, login: &Login) -> bool;

    /// Writes a dump file (RDB) of the keyspace that contains this database. The user must be
    /// allowed to read everything. With `only_led`, it lacks the shards that other nodes lead, like
    /// that of a primary of a Redis Cluster.
    ///
    /// # Errors
    /// The error reply.
    fn dump(
        &self,
        database: u16,
        only_led: bool,
        memory: Memory,
    ) -> impl Future<Output = Result<DumpFile, Reply>> + Send;

    /// Whether the full `memory` of this node stops all growth of this database. A cache evicts
    /// keys instead. If this node lacks some shards, the store checks the replicas of each.
    fn is_stopped_by(&self, memory: &Memory, database: u16) -> bool;

    /// Whether this node cannot execute writes in this database, while other nodes may: it reaches
    /// no leader of the keyspace or too few replicas, it is in a minority that lacks some shards,
    /// or its disk has failed.
    fn is_cut_off(&self, database: u16) -> bool;

    /// Whether the keyspace of this database declares reads that need no leader.
    fn reads_without_leader(&self, database: u16) -> bool;

    /// The current state of the node, and of the keyspace that contains this database.
    fn info(&self, database: u16) -> impl Future<Output = Info> + Send;
}

/// The session of a connection.
pub trait Session: Send + 'static {
    /// The authenticated user; `None` if the client must authenticate first.
    fn user(&self) -> Option<&str>;

    /// The last login. It can be invalid by now.
    fn login(&self) -> Option<Login>;

    /// Checks whether the user may run this command now.
    ///
    /// # Errors
    /// The reason, if not.
    fn permit(&self, command: &Command) -> Result<(), CommandFailure>;

    /// Whether the rules of the user permit a connection or server command.
    fn may_run(&self, _database: u16, _name: &str) -> bool {
        true
    }

    /// Executes `SETUSER`, `GETUSER`, `DELUSER`, `LIST` or `USERS` of `ACL` for an administrator.
    /// The arguments begin with that name.
    fn manage_users(
        &mut self,
        _database: u16,
        _arguments: &[Bytes],
    ) -> impl Future<Output = Reply> + Send {
        async { Reply::error("ERR this store has no users") }
    }

    /// Whether the client may change server settings, and see and close the connections of other
    /// users.
    fn may_administer(&self) -> bool;

    /// Whether this command also concerns the connections and slow commands of other users, except
    /// those of tenants.
    fn may_see_others(&self, _command: &str) -> bool {
        false
    }

    /// Whether `CONFIG SET notify-keyspace-events` of this user changes the setting of the keyspace
    /// with this database.
    fn has_own_notifications(&self, _database: u16) -> bool {
        false
    }

    /// Makes that change.
    ///
    /// # Errors
    /// The reply. It says whether the change may have been made.
    fn set_own_notifications(
        &mut self,
        _database: u16,
        _notifications: Notifications,
    ) -> impl Future<Output = Result<(), Reply>> + Send {
        async { Err(Reply::error("ERR all databases have the same notifications")) }
    }

    /// Whether the user may get a dump file of the keyspace that contains this database.
    fn may_dump(&self, _database: u16) -> bool {
        self.may_administer()
    }

    /// Whether the user must learn nothing about the clients of other keyspaces.
    fn is_tenant(&self) -> bool {
        false
    }

    /// They change with a login, and with [`Session::enter`].
    fn homes(&self) -> Homes {
        Homes::default()
    }

    /// The number that database 0 stands for. A keyspace with one number has its keys under that
    /// one.
    fn first_database(&self) -> u16 {
        0
    }

    /// Uses only the keyspace with this name from now on. After an error, nothing has changed.
    fn enter(
        &mut self,
        _keyspace: &str,
    ) -> impl Future<Output = Result<(), CommandFailure>> + Send {
        async { Err(RequestFailure::NoKeyspace.into()) }
    }

    /// Admits a request for the channels of the keyspace that contains this database, and returns
    /// its id.
    fn use_channels(
        &mut self,
        _database: u16,
    ) -> impl Future<Output = Result<GroupId, CommandFailure>> + Send {
        async { Ok(GroupId::default()) }
    }

    /// A command is refused, because it is unknown or has invalid arguments. `name` is `None` for
    /// an unknown one.
    fn on_invalid_command(&self, _name: Option<&'static str>, _database: u16) {}

    /// The connection is refused, because its user has its share of the connections.
    fn on_too_many_connections(&self) {}

    /// The client gets published messages.
    fn on_messages(&self) {}

    /// Counts a command, and records it in the audit log if it belongs there. [`Session::execute`]
    /// records data commands itself.
    fn audit(&self, _name: &str, _database: u16, _arguments: &[Bytes], _reply: Option<&Reply>) {}

    /// Whether the user may receive the messages of a topic.
    fn may_subscribe(&self, topic: &Topic) -> bool;

    /// Whether the user may learn of the changes of all keys with this prefix.
    fn may_track(&self, _keyspace: GroupId, _prefix: &[u8]) -> bool {
        self.may_administer()
    }

    /// Whether the user may send this message.
    fn may_publish(&self, message: &Message) -> bool;

    /// The leader's address for a key in this database, if it is another node that serves Redis
    /// clients. `None` if this node can execute the read or write without the leader. A node that
    /// is cut off names a member that it does not reach, because the leader must be among those.
    fn leader_elsewhere(&self, database: u16, key: &Bytes, is_read: bool) -> Option<Address>;

    /// Whether [merged](Command::begin_merged) transactions are worth trying in this database.
    fn merges_transactions(&self, _database: u16) -> bool {
        true
    }

    /// The memory that each argument needs in this database, outside of the budget of its request.
    fn argument_bytes(&self, _database: u16) -> usize {
        0
    }

    /// Whether `DBSIZE`, `KEYS`, `SCAN` and `RANDOMKEY` see only the shards that this node leads.
    /// Clients of Redis Cluster send them to every primary, and merge the replies. A new session
    /// sees all shards.
    fn list_only_own_shards(&mut self, is_limited: bool);

    /// Logs in, if the password is correct. Otherwise, nothing changes.
    fn authenticate(
        &mut self,
        user: &Bytes,
        password: &Bytes,
    ) -> impl Future<Output = Result<(), AuthFailure>> + Send;

    /// Waits until `copies` other nodes have everything that this session wrote to the database, at
    /// most for `timeout`. Returns how many have it.
    fn wait_for_replicas(
        &mut self,
        database: u16,
        copies: usize,
        timeout: Option<Duration>,
    ) -> impl Future<Output = usize> + Send;

    /// How many nodes the reads and writes of this session need, in databases without a leader.
    /// `None`: as declared.
    fn quorum(&mut self) -> &mut Quorum;

    /// The maximum staleness of this session's reads, in databases with a leader. `None`: as
    /// declared.
    fn max_staleness(&mut self) -> &mut Option<Duration>;

    /// A token for everything that this session has seen. With it, another session sees at least as
    /// much.
    fn token(&mut self) -> impl Future<Output = Result<Bytes, CommandFailure>> + Send;

    /// From now on, this session sees at least what the token stands for.
    ///
    /// # Errors
    /// The error reply, if the token is invalid.
    fn resume(&mut self, token: &[u8]) -> Result<(), Reply>;

    /// Begins a request without a blocking command. Returns its response and its duration, if it
    /// needs no wait. Otherwise, it may have been executed, and must be the next one for
    /// [`Session::execute`]. The request keeps its commands, which may get restrictions.
    fn begin(
        &mut self,
        _now: std::time::Instant,
        _request: &mut Request,
    ) -> Option<(Response, Duration)> {
        None
    }

    /// Executes a request after all previous ones. A blocking command must be the only one in a
    /// request. If its future is dropped, it is unblocked, and an element that was taken for it is
    /// put back. Other commands may still be executed after their future was dropped.
    ///
    /// If a single command is rejected, its reply is an error ([`CommandFailure::reply`]). An error
    /// of this function concerns all commands.
    fn execute(
        &mut self,
        request: Request,
    ) -> impl Future<Output = Result<Response, CommandFailure>> + Send;
}

/// A user who has logged in.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Login {
    pub user: String,
    /// It changes when all logins of the user end, and is never used again if the user is deleted.
    pub since: u64,
    /// Identifies the password of the login, if it had one.
    pub password: Option<u32>,
}

/// How many nodes a request needs. `None`: as the keyspace declares.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Quorum {
    pub reads: Option<u8>,
    pub writes: Option<u8>,
}

/// A new client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Client {
    /// Never used for another client of this front end.
    pub id: u64,
    /// The client's address.
    pub address: ClientAddress,
    /// The common name in its verified certificate, if certificates are required.
    pub certificate_name: Option<String>,
}

/// Why authentication failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AuthFailure {
    /// Unknown user or wrong password.
    Wrong,
    /// Access control is disabled, and the default user has no password.
    NotRequired,
    /// The user exists, but access control is disabled.
    NotEnabled,
    /// It could not be checked.
    CommandFailure(CommandFailure),
}
