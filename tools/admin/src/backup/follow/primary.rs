//! What the thread that follows the backup shares with the connections of its port.

use super::backlog::Backlog;
use crate::import::standby::{FOLLOWER_FIELD, Order, StandbyState};
use bytes::Bytes;
use quorate_redis_data::rdb::Flavor;
use quorate_types::{GroupId, Lock};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs::File;
use std::sync::{Mutex, MutexGuard, mpsc};
use tokio::sync::{oneshot, watch};

/// Identifies a connection.
pub(super) type ConnectionId = u64;

/// The port has at most this many connections, and remembers as many standbys.
pub(super) const CONNECTIONS_MAX: usize = 64;

/// What the port asks of the thread that has the copy.
pub(super) enum Request {
    /// It is answered when the copy is whole.
    Dump(Flavor, oneshot::Sender<Dump>),
    Stop,
}

/// The data at an offset of the backlog.
pub(super) struct Dump {
    pub file: File,
    pub history: String,
    pub offset: u64,
}

pub(super) struct Primary {
    pub keyspace: String,
    /// Each connection has one request at a time.
    pub requests: mpsc::Sender<Request>,
    state: Mutex<Replication>,
    /// Wakes the connections when the backlog has changed.
    changed: watch::Sender<()>,
}

pub(super) struct Replication {
    pub backlog: Backlog,
    /// The shards that the backlog is from.
    pub id: Option<GroupId>,
    /// Whether a dump can be taken now.
    pub is_whole: bool,
    /// Why the copy does not advance.
    pub problem: Option<String>,
    pub replicas: BTreeMap<ConnectionId, Replica>,
    /// By name, with the connection that has last asked for its order.
    standbys: BTreeMap<String, (ConnectionId, StandbyState)>,
}

pub(super) struct Replica {
    pub address: String,
    /// The offset of the next byte to send.
    pub sent: u64,
    /// `None` until it has loaded its dump.
    pub acknowledged: Option<u64>,
}

impl Primary {
    pub fn new(keyspace: String, backlog: Backlog, requests: mpsc::Sender<Request>) -> Primary {
        let state = Replication {
            backlog,
            id: None,
            is_whole: false,
            problem: None,
            replicas: BTreeMap::new(),
            standbys: BTreeMap::new(),
        };
        Primary { keyspace, requests, state: Mutex::new(state), changed: watch::Sender::new(()) }
    }

    pub fn state(&self) -> MutexGuard<'_, Replication> {
        self.state.hold()
    }

    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Adds commands for all replicas. Without `at_ms`, their moment stays.
    pub fn send(&self, commands: Bytes, at_ms: Option<i64>) {
        let Replication { backlog, replicas, .. } = &mut *self.state();
        let needed = replicas.values().map(|replica| replica.sent).min();
        backlog.push(commands, at_ms.or(backlog.at_ms()), needed);
        self.changed.send_replace(());
    }

    /// Disconnects all replicas, so that they load a dump of the new copy.
    pub fn restart(&self, history: String, id: GroupId, at_ms: i64) {
        let mut state = self.state();
        state.backlog.restart(history, at_ms);
        state.id = Some(id);
        state.replicas.values_mut().for_each(|replica| replica.acknowledged = None);
        self.changed.send_replace(());
    }

    /// The reply to `INFO`. The fields up to `connected_slaves` are those of Redis.
    pub fn info(&self, now_ms: i64) -> String {
        let state = self.state();
        let Replication { backlog, replicas, .. } = &*state;
        let lag_ms = |at_ms: Option<i64>| at_ms.map_or(-1, |at_ms| (now_ms - at_ms).max(0));

        let mut info = "# Replication\r\n".to_owned();
        let mut field = |name: &str, value: &dyn std::fmt::Display| {
            let _ = write!(info, "{name}:{value}\r\n");
        };
        field("role", &"master");
        field("master_replid", &backlog.history());
        field("master_repl_offset", &backlog.end());
        field("connected_slaves", &replicas.len());

        field(FOLLOWER_FIELD, &self.keyspace);
        field("keyspace_id", &state.id.map_or(-1, |id| i64::from(id.0)));
        field("moment_ms", &backlog.at_ms().unwrap_or(-1));
        field("lag_ms", &lag_ms(backlog.at_ms()));
        field("problem", &state.problem.as_deref().unwrap_or("").replace(['\r', '\n'], " "));

        for (number, Replica { address, acknowledged, .. }) in replicas.values().enumerate() {
            let lag_ms = lag_ms(acknowledged.and_then(|offset| backlog.moment_at(offset)));
            field(&format!("replica{number}"), &format!("address={address},lag_ms={lag_ms}"));
        }
        for (number, (name, (_, standby))) in state.standbys.iter().enumerate() {
            field(&format!("standby{number}"), &format!("{name},{}", standby.name()));
        }
        info
    }
}

impl Replication {
    /// What a standby must do. An order holds only for the connection that had the name then, so no
    /// later run of the import gets it.
    pub fn order_for(&mut self, name: &str, connection: ConnectionId) -> Order {
        self.standbys.retain(|other, (by, _)| (other == name) == (*by == connection));
        if self.standbys.len() >= CONNECTIONS_MAX {
            self.standbys.retain(|_, (_, state)| *state != StandbyState::Promoted);
        }

        let following = (connection, StandbyState::Following);
        match self.standbys.entry(name.to_owned()).or_insert(following) {
            (_, StandbyState::Following) => Order::Follow,
            _ if self.is_whole => Order::Promote,
            _ => Order::PromoteWithoutDump,
        }
    }

    /// Returns whether there is such a standby.
    pub fn order_promotion(&mut self, name: &str) -> bool {
        let Some((_, state)) = self.standbys.get_mut(name) else { return false };
        *state = StandbyState::Promoting.max(*state);
        true
    }

    pub fn on_promoted(&mut self, name: &str, connection: ConnectionId) {
        if let Some((by, state)) = self.standbys.get_mut(name) {
            (*by, *state) = (connection, StandbyState::Promoted);
        }
    }

    /// A promoted standby stays, because `quorate backup promote` waits for it.
    pub fn on_closed(&mut self, connection: ConnectionId) -> Option<Replica> {
        self.standbys
            .retain(|_, (by, state)| *by != connection || *state == StandbyState::Promoted);
        self.replicas.remove(&connection)
    }
}

#[cfg(test)]
mod tests {
    use super::{Backlog, Order, Primary, mpsc};

    #[test]
    fn an_order_reaches_only_the_import_that_was_running() {
        let primary = Primary::new("redis".to_owned(), Backlog::new(0), mpsc::channel().0);
        let mut state = primary.state();
        state.is_whole = true;
        assert!(!state.order_promotion("west"));

        assert_eq!([state.order_for("west", 1), state.order_for("east", 2)], [Order::Follow; 2]);
        assert!(state.order_promotion("west"));
        assert_eq!(state.order_for("west", 1), Order::Promote);
        assert_eq!(state.order_for("east", 2), Order::Follow);

        // Its machine has rebooted, and the old connection is not closed yet.
        assert_eq!(state.order_for("west", 3), Order::Follow);
    }
}
