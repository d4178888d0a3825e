//! The settings of a connection.

use crate::clients::Entry;
use crate::connected::Connected;
use crate::port::Port;
use bytes::Bytes;
use quorate_resp::Protocol;
use quorate_tls::ClientAddress;
use quorate_types::GroupId;
use std::sync::Arc;

/// Which replies the client wants (`CLIENT REPLY`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReplyMode {
    All,
    AllButNext,
    None,
}

/// Which keys a client caches.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum TrackingMode {
    /// Those that it reads.
    #[default]
    Reads,
    /// Some of these. The node tracks all of them nevertheless.
    OptIn,
    OptOut,
    /// All keys with its prefixes.
    Broadcast,
}

/// The options of `CLIENT TRACKING`.
#[derive(Default)]
pub(crate) struct TrackingOptions {
    pub(crate) mode: TrackingMode,
    /// At least one in [`TrackingMode::Broadcast`], otherwise none.
    pub(crate) prefixes: Vec<Bytes>,
    /// The keyspace of the prefixes.
    pub(crate) keyspace: GroupId,
    /// The id of the client that gets the messages instead.
    pub(crate) redirect: Option<u64>,
    pub(crate) has_noloop: bool,
}

/// A connection's settings, which only its own commands change.
pub(crate) struct ConnectionState {
    pub(crate) port: Arc<Port>,
    entry: Entry,
    pub(crate) protocol: Protocol,
    pub(crate) database: u16,
    /// The number of databases.
    pub(crate) databases: u16,
    /// [`Session::first_database`](crate::Session::first_database).
    pub(crate) first_database: u16,
    /// Whether the user sees the connections of all users. It is set before each command of the
    /// connection.
    pub(crate) is_administrator: bool,
    /// [`Session::is_tenant`](crate::Session::is_tenant), set at the same time.
    pub(crate) is_tenant: bool,
    /// [`Session::may_see_others`](crate::Session::may_see_others), set at the same time.
    pub(crate) sees_others: bool,
    pub(crate) wanted: ReplyMode,
    /// Whether its reads count for eviction (`CLIENT NO-TOUCH`).
    pub(crate) touches: bool,
    /// Whether the client reads from this node instead of the leader (`READONLY`).
    pub(crate) reads_here: bool,
    /// Whether this node forwards the client's commands instead of redirecting it (`ASKING`).
    pub(crate) is_forwarded: bool,
    /// The number of subscriptions of each kind ([`quorate_redis_data::pubsub::Kind`]).
    pub(crate) subscribed: [usize; 3],
    /// Whether the connection receives the commands of all clients.
    pub(crate) is_monitor: bool,
    /// Set if the client caches values and gets messages about their changes (`CLIENT TRACKING`).
    pub(crate) tracking: Option<Box<TrackingOptions>>,
    /// Whether the client is a Redis that wants to be a replica.
    pub(crate) is_replica: bool,
    /// Whether it accepts a dump file whose length is not known at its start.
    pub(crate) reads_marked_dumps: bool,
    /// Whether its dump file has only the functions.
    pub(crate) dumps_only_functions: bool,
    /// Whether the connection ends after all replies.
    pub(crate) is_closing: bool,
}

impl ConnectionState {
    pub(crate) fn new(port: Arc<Port>, entry: Entry, databases: u16) -> ConnectionState {
        ConnectionState {
            port,
            entry,
            protocol: Protocol::default(),
            database: 0,
            databases,
            first_database: 0,
            is_administrator: false,
            is_tenant: false,
            sees_others: false,
            wanted: ReplyMode::All,
            touches: true,
            reads_here: false,
            is_forwarded: false,
            subscribed: [0; 3],
            is_monitor: false,
            tracking: None,
            is_replica: false,
            reads_marked_dumps: false,
            dumps_only_functions: false,
            is_closing: false,
        }
    }

    /// The state that other connections see.
    pub(crate) fn connected(&self) -> &Arc<Connected> {
        &self.entry.connected
    }

    /// Whether this connection may see, unblock and close another one.
    pub(crate) fn may_see(&self, other: &Connected) -> bool {
        if self.is_administrator || self.sees_others && !other.seen().is_tenant {
            return true;
        }
        // The other one can be this one, so the two are not locked together.
        let user = other.seen().user.clone();
        user == self.connected().seen().user
    }

    /// The connection relies on messages from this keyspace, which contains `database` now.
    pub(crate) fn listen_to(&self, database: u16, keyspace: GroupId) {
        self.connected().seen().listens_to.insert((database, keyspace));
    }

    pub(crate) fn cache_from(&self, database: u16, keyspace: GroupId) {
        self.connected().seen().caches_from.insert((database, keyspace));
    }

    pub(crate) fn is_caching(&self) -> bool {
        self.tracking.is_some()
    }

    /// The client that gets the messages about the keys that this one caches, if it is another one.
    pub(crate) fn redirect(&self) -> Option<u64> {
        self.tracking.as_ref()?.redirect
    }

    /// Whether the connection receives published messages.
    pub(crate) fn is_subscriber(&self) -> bool {
        self.subscribed != [0; 3]
    }

    /// Whether the client treats the nodes as a Redis Cluster, in which each primary has only its
    /// own data.
    pub(crate) fn is_cluster_client(&self) -> bool {
        // The client of a Unix socket may reach no other node.
        self.port.config.redirects
            && !self.is_forwarded
            && matches!(self.connected().address, ClientAddress::Tcp(_))
    }

    /// Resets the connection to its initial state.
    pub(crate) fn reset(&mut self) {
        self.select(0);
        self.speak(Protocol::default());
        self.wanted = ReplyMode::All;
        self.touches = true;
        self.connected().seen().leaves_untouched = false;
        self.reads_here = false;
        self.is_forwarded = false;
        self.subscribed = [0; 3];
        self.is_monitor = false;
        self.tracking = None;
        let mut seen = self.connected().seen();
        seen.name = Bytes::new();
        seen.subscribed = self.subscribed;
        seen.accepts_stale_reads = false;
        seen.is_caching = false;
        seen.listens_to.clear();
    }

    pub(crate) fn select(&mut self, database: u16) {
        self.database = database;
        self.connected().seen().database = database;
    }

    pub(crate) fn speak(&mut self, protocol: Protocol) {
        self.protocol = protocol;
        self.connected().seen().protocol = protocol;
    }
}
