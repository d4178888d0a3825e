//! The quotas of a keyspace for requests and connections. Each node counts its own clients, on all
//! ports together.
//!
//! **Problem:** a refusal costs a node almost as much as a small request. A client that repeats
//! refused requests at once would still slow down the others.
//!
//! **Idea:** refusals are paced, too. The client waits for its refusal, so it sends less.
//!
//! **Source:** the generic cell rate algorithm (ITU-T I.371). A batch is admitted as a whole and
//! delays later requests by its size, so a pipeline can be longer than the quota.

use crate::observe::connected_users::ConnectedUser;
use crate::observe::usage::{NS_PER_S, Usage};
use crate::requests::keyspace::Keyspace;
use quorate_types::{GroupId, Lock, OverQuota};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

/// The time between two refused requests of a keyspace.
const REFUSAL_INTERVAL_NS: u64 = 2_000_000;
/// No refusal waits longer, so that clients get it before their own timeouts.
const REFUSAL_WAIT_MAX_NS: u64 = NS_PER_S;

/// A connection counts for a keyspace until this is dropped.
#[derive(Debug)]
struct Permit {
    keyspace: GroupId,
    connections: Arc<AtomicU32>,
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The keyspaces that one connection has used. It counts for their quotas until this is dropped.
#[derive(Debug, Default)]
pub struct ConnectionPermits {
    own: Vec<Permit>,
    /// The permits that count instead, as long as they exist.
    outer: Weak<Mutex<ConnectionPermits>>,
    /// The newest user of the connection, and its entries in [`Keyspace::connected_users`].
    user: Option<String>,
    listed: Vec<ConnectedUser>,
}

impl ConnectionPermits {
    /// For a part of a connection, such as one HTTP request. Each keyspace that the part uses
    /// counts the whole connection, once and until it closes.
    #[must_use]
    pub fn within(connection: &Arc<Mutex<ConnectionPermits>>) -> ConnectionPermits {
        ConnectionPermits { outer: Arc::downgrade(connection), ..ConnectionPermits::default() }
    }

    /// The connection belongs to this user from now on. `None` stands for no login.
    #[inline]
    pub fn set_user(&mut self, user: Option<&str>) {
        if self.user.as_deref() != user {
            self.change_user(user);
        }
    }

    #[cold]
    fn change_user(&mut self, user: Option<&str>) {
        self.user = user.map(str::to_owned);
        for listed in &mut self.listed {
            listed.set_user(self.user.clone());
        }
    }

    /// Whether the connection counts for this keyspace already.
    #[must_use]
    #[inline]
    pub fn contains(&self, keyspace: GroupId) -> bool {
        self.own.iter().any(|permit| permit.keyspace == keyspace)
    }
}

impl Keyspace {
    /// The counters of the whole keyspace, which its first shard holds.
    fn usage(&self) -> &Usage {
        &self.first_shard().group.activity.usage
    }

    /// Counts requests of a client, and its connection if that is new to this keyspace.
    ///
    /// # Errors
    /// [`OverQuota`]. Await [`Keyspace::pace_refusal`] before the client gets it.
    pub fn admit(
        &self,
        connection: &mut ConnectionPermits,
        requests: usize,
    ) -> Result<(), OverQuota> {
        self.admit_as_declared(&self.first_shard().group.declaration.load(), connection, requests)
    }

    /// Like [`Keyspace::admit`], for a caller that has the current declaration of this keyspace.
    ///
    /// # Errors
    /// As [`Keyspace::admit`].
    #[inline]
    pub fn admit_as_declared(
        &self,
        declared: &quorate_node::declaration::Keyspace,
        connection: &mut ConnectionPermits,
        requests: usize,
    ) -> Result<(), OverQuota> {
        if !connection.contains(self.id()) {
            self.admit_connection(connection)?;
        }

        let Some(rate) = declared.quota_requests_per_s.filter(|_| requests > 0).map(u32::from)
        else {
            return Ok(());
        };
        self.usage().add_requests(self.node.clock.now(), rate, requests)
    }

    /// Counts a connection that has no permit for this keyspace.
    #[cold]
    fn admit_connection(&self, connection: &mut ConnectionPermits) -> Result<(), OverQuota> {
        if let Some(outer) = connection.outer.upgrade() {
            let mut outer = outer.hold();
            outer.set_user(connection.user.as_deref());
            return self.admit(&mut outer, 0);
        }

        let quota = self.first_shard().group.declaration.load().quota_connections;
        let max = quota.map_or(u32::MAX, u32::from);
        let one_more = |open| (open < max).then_some(open + 1);
        let connections = &self.usage().connections;
        if connections.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more).is_err() {
            return Err(OverQuota::Connections(max));
        }
        connection.own.push(Permit { keyspace: self.id(), connections: connections.clone() });

        let lineage = self.lineage();
        if connection.listed.iter().all(|listed| listed.lineage() != lineage) {
            let connected = &self.node.shared.meters.clients.connected;
            connection.listed.push(connected.add(lineage, connection.user.clone()));
        }
        Ok(())
    }

    /// The users of the open connections to this node that have used the keyspace, each with their
    /// number. `None` stands for no login.
    #[must_use]
    pub fn connected_users(&self) -> Vec<(Option<String>, u64)> {
        self.node.shared.meters.clients.connected.of(self.lineage())
    }

    /// Counts a request that opens or closes a session for numbered writes. These have a separate
    /// quota, which allows as many sessions as the normal one allows requests. With a shared quota,
    /// opening a session could use up what its only write needs.
    ///
    /// # Errors
    /// As [`Keyspace::admit`].
    pub fn admit_session_request(
        &self,
        connection: &mut ConnectionPermits,
        closes: bool,
    ) -> Result<(), OverQuota> {
        self.admit(connection, 0)?;
        let Some(rate) =
            self.first_shard().group.declaration.load().quota_requests_per_s.map(u32::from)
        else {
            return Ok(());
        };
        self.usage().add_session_request(self.node.clock.now(), rate, closes)
    }

    /// Delays the refusal of requests that were over a quota, for at most a second.
    pub async fn pace_refusal(&self, requests: usize) {
        // The commands of a pipeline are much cheaper to refuse than single ones.
        let cost_ns = REFUSAL_INTERVAL_NS * (1 + requests as u64 / 16);
        let wait_ns =
            self.usage().refusals.add(self.node.clock.now().0, cost_ns, REFUSAL_WAIT_MAX_NS);
        tokio::time::sleep(Duration::from_nanos(wait_ns.unwrap_or(REFUSAL_WAIT_MAX_NS))).await;
    }
}
