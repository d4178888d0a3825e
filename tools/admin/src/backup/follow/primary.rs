//! What the thread that follows the backup shares with the connections of its port.

use super::backlog::Backlog;
use crate::import::standby::{FOLLOWER_FIELD, Promotion, StandbyState};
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

/// The port has at most this many connections of each kind, and remembers as many standbys.
pub(super) const CONNECTIONS_MAX: usize = 64;

/// With a smaller lag, the cluster is writing its backup.
pub(crate) const LAG_USUAL_MAX_MS: i64 = 15_000;
const STALLED: &str = "no later moment has arrived: a shard has no leader, the cluster is down, or \
                       its backup was disabled or moved. See `quorate backup status`";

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
    /// The newest snapshot of the first one. It tells this backup from that of another cluster.
    pub snapshot_id: Option<u64>,
    /// Whether a dump can be taken now.
    pub is_whole: bool,
    /// Why the last step has failed or paused.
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
            snapshot_id: None,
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
        field("snapshot_id", &state.snapshot_id.unwrap_or(0));
        field("moment_ms", &backlog.at_ms().unwrap_or(-1));
        field("lag_ms", &lag_ms(backlog.at_ms()));
        field("problem", &one_line(state.problem(now_ms).unwrap_or("")));

        for (number, Replica { address, acknowledged, .. }) in replicas.values().enumerate() {
            let lag_ms = lag_ms(acknowledged.and_then(|offset| backlog.moment_at(offset)));
            field(&format!("replica{number}"), &format!("address={address},lag_ms={lag_ms}"));
        }
        for (number, (name, (_, standby))) in state.standbys.iter().enumerate() {
            field(&format!("standby{number}"), &format!("{name},{standby}"));
        }
        info
    }
}

fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}

impl Replication {
    /// Why the copy does not advance. A backup that has stopped gives no error.
    pub fn problem(&self, now_ms: i64) -> Option<&str> {
        let is_stalled =
            self.backlog.at_ms().is_some_and(|at_ms| now_ms - at_ms > LAG_USUAL_MAX_MS);
        self.problem.as_deref().or(is_stalled.then_some(STALLED))
    }

    /// What a standby must do. An order holds only for the connection that had the name then, so no
    /// later run of the import gets it.
    pub fn order_for(&mut self, name: &str, connection: ConnectionId) -> Option<Promotion> {
        self.standbys.retain(|other, (by, _)| (other == name) == (*by == connection));
        if self.standbys.len() >= CONNECTIONS_MAX {
            self.standbys.retain(|_, (_, state)| *state != StandbyState::Promoted);
        }

        let following = (connection, StandbyState::Following { refusal: String::new() });
        let (_, state) = self.standbys.entry(name.to_owned()).or_insert(following);
        let StandbyState::Promoting(promotion) = *state else { return None };
        let skips_comparison = promotion.skips_comparison || !self.is_whole;
        Some(Promotion { skips_comparison, ..promotion })
    }

    /// Returns whether there is such a standby.
    pub fn order_promotion(&mut self, name: &str, promotion: Promotion) -> bool {
        let Some((_, state)) = self.standbys.get_mut(name) else { return false };
        if matches!(state, StandbyState::Following { .. }) {
            *state = StandbyState::Promoting(promotion);
        }
        true
    }

    pub fn on_refused(&mut self, name: &str, connection: ConnectionId, reason: &str) {
        if let Some((by, state)) = self.standbys.get_mut(name) {
            *by = connection;
            *state = StandbyState::Following { refusal: one_line(reason) };
        }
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
    use super::{Backlog, GroupId, Primary, Promotion, mpsc};

    fn primary() -> Primary {
        let primary = Primary::new("redis".to_owned(), Backlog::new(0), mpsc::channel().0);
        primary.state().is_whole = true;
        primary
    }

    #[test]
    fn an_order_reaches_only_the_import_that_was_running() {
        let primary = primary();
        let mut state = primary.state();
        let promotion = Promotion::default();
        assert!(!state.order_promotion("west", promotion));

        assert_eq!([state.order_for("west", 1), state.order_for("east", 2)], [None; 2]);
        assert!(state.order_promotion("west", promotion));
        assert_eq!(state.order_for("west", 1), Some(promotion));
        assert_eq!(state.order_for("east", 2), None);

        // Its machine has rebooted, and the old connection is not closed yet.
        assert_eq!(state.order_for("west", 3), None);
    }

    #[test]
    fn a_refusal_ends_the_order() {
        let primary = primary();
        primary.state().order_for("west", 1);
        primary.state().order_promotion("west", Promotion::default());
        primary.state().on_refused("west", 1, "it has\nkeys");

        assert_eq!(primary.state().order_for("west", 1), None);
        assert!(primary.info(0).contains("standby0:west,following,it has keys\r\n"));
    }

    #[test]
    fn a_backup_that_has_stopped_is_a_problem() {
        let primary = primary();
        primary.restart("history".to_owned(), GroupId(256), 100_000);
        assert!(primary.info(105_000).contains("problem:\r\n"));
        assert!(primary.info(120_000).contains("problem:no later moment"));
    }
}
