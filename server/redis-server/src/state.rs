//! The settings of a connection.

use crate::clients::Entry;
use crate::connected::Connected;
use crate::port::Port;
use bytes::Bytes;
use quorate_resp::Protocol;
use std::sync::Arc;

/// Which replies the client wants (`CLIENT REPLY`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReplyMode {
    All,
    AllButNext,
    None,
}

/// A connection's settings, which only its own commands change.
pub(crate) struct ConnectionState {
    pub(crate) port: Arc<Port>,
    entry: Entry,
    pub(crate) protocol: Protocol,
    pub(crate) database: u16,
    /// The number of databases.
    pub(crate) databases: u16,
    pub(crate) wanted: ReplyMode,
    /// Whether the client reads from this node instead of the leader (`READONLY`).
    pub(crate) reads_here: bool,
    /// Whether this node forwards the client's commands instead of redirecting it (`ASKING`).
    pub(crate) is_forwarded: bool,
    /// The number of subscriptions of each kind ([`quorate_redis_data::pubsub::Kind`]).
    pub(crate) subscribed: [usize; 3],
    /// Whether the connection receives the commands of all clients.
    pub(crate) is_monitor: bool,
    /// Whether the client caches values and gets messages about their changes (`CLIENT TRACKING`).
    pub(crate) is_caching: bool,
    /// Whether the client is a Redis that wants to be a replica.
    pub(crate) is_replica: bool,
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
            wanted: ReplyMode::All,
            reads_here: false,
            is_forwarded: false,
            subscribed: [0; 3],
            is_monitor: false,
            is_caching: false,
            is_replica: false,
            is_closing: false,
        }
    }

    /// The state that other connections see.
    pub(crate) fn connected(&self) -> &Arc<Connected> {
        &self.entry.connected
    }

    /// Whether the connection receives published messages.
    pub(crate) fn is_subscriber(&self) -> bool {
        self.subscribed != [0; 3]
    }

    /// Resets the connection to its initial state.
    pub(crate) fn reset(&mut self) {
        self.select(0);
        self.speak(Protocol::default());
        self.wanted = ReplyMode::All;
        self.reads_here = false;
        self.is_forwarded = false;
        self.subscribed = [0; 3];
        self.is_monitor = false;
        self.is_caching = false;
        let mut seen = self.connected().seen();
        seen.name = Bytes::new();
        seen.subscribed = self.subscribed;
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
