//! Limits the number of client connections.
//!
//! Each connection uses a file descriptor, like the log, the tables and the connections to other
//! members. A process without a free descriptor can neither write nor accept connections. So all
//! ports of a process share one limit, which is lower than the limit on open files. Further
//! connections are closed immediately, so that their clients can try another member.
//!
//! Responses that a client does not read remain in memory. Its connection is closed when others
//! need the memory (`budget`).

use crate::flag::Flag;
use crate::observe::slow_log::Limit;
use crate::unread_input::UnreadInput;
use quorate_driver::ConnectionPermits;
use quorate_redis_server::{Accounts, ConnectionLimit, Holder, Owner, PortKind};
use quorate_tls::Incomplete;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;
use tokio::sync::watch;

const DEFAULT_MAX: usize = 16_384;
/// How many connections can exceed the limit, because they replace those of anonymous clients.
const CLOSING_MAX: usize = 16;

/// A limit on connections. Clones share it.
#[derive(Clone, Debug)]
pub struct Connections(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    max: usize,
    open: AtomicUsize,
    stalled: AtomicU64,
    warnings: Limit,
    silent: Arc<Incomplete>,
}

/// An open connection. It counts until this is dropped.
#[derive(Debug)]
pub struct Connection {
    shared: Arc<Shared>,
    stalled: watch::Sender<bool>,
    /// Its part of the account of its user.
    pub holder: Arc<Holder>,
    pub unread: Arc<UnreadInput>,
    pub(crate) responses: PendingResponses,
    /// The number of login attempts that have not succeeded, for
    /// [`Claim`](crate::passwords::Claim).
    pub(crate) login_attempts: AtomicU64,
    pub(crate) permits: Arc<Mutex<ConnectionPermits>>,
}

/// The responses on a connection that count against a budget.
#[derive(Debug, Default)]
pub(crate) struct PendingResponses {
    pub sent_len_bytes: AtomicU64,
    pub(crate) read_len_bytes: AtomicU64,
}

impl Connections {
    /// Allows at most `max` connections.
    #[must_use]
    pub fn new(max: usize) -> Self {
        Connections(Arc::new(Shared {
            max,
            open: AtomicUsize::new(0),
            stalled: AtomicU64::new(0),
            warnings: Limit::new(Instant::now()),
            silent: Arc::new(Incomplete::new(max.div_ceil(2))),
        }))
    }

    /// The connections of all ports that have not sent a byte yet. They may use half of the limit.
    /// Beyond that, the oldest one is closed, so that active clients can connect.
    pub fn silent(&self) -> Arc<Incomplete> {
        self.0.silent.clone()
    }

    /// Adds a connection. `None` if there are too many and all have logged in, which is logged.
    pub fn enter(&self, accounts: &Arc<Accounts>, needs_login: bool) -> Option<Connection> {
        let shared = &self.0;
        let more = |open| (open < shared.max).then_some(open + 1);
        let has_room = shared.open.try_update(Ordering::Relaxed, Ordering::Relaxed, more).is_ok();
        // A connection that is closed counts for another moment.
        if has_room
            || self.open() < shared.max + CLOSING_MAX && accounts.close_anonymous(PortKind::Http)
        {
            shared.open.fetch_add(usize::from(!has_room), Ordering::Relaxed);
            let shared = shared.clone();
            let stalled = watch::Sender::new(false);
            let closed = stalled.clone();
            let holder =
                accounts.open(PortKind::Http, needs_login, move || _ = closed.send_replace(true));
            return Some(Connection {
                shared,
                stalled,
                unread: UnreadInput::new(holder.clone()),
                holder,
                responses: PendingResponses::default(),
                login_attempts: AtomicU64::new(0),
                permits: Arc::default(),
            });
        }
        if let Some(suppressed) = shared.warnings.take() {
            let max = shared.max;
            tracing::warn!(max, suppressed, "refused a client connection: too many are open");
        }
        None
    }

    /// Checks that the pool has memory for another connection. False is logged.
    pub fn has_memory(&self, accounts: &Accounts) -> bool {
        let Err(limit) = accounts.make_room(PortKind::Http) else { return true };
        if let Some(suppressed) = self.0.warnings.take() {
            tracing::warn!(suppressed, "refused a client connection: {limit}");
        }
        false
    }

    pub fn open(&self) -> usize {
        self.0.open.load(Ordering::Relaxed)
    }

    pub fn max(&self) -> usize {
        self.0.max
    }

    pub fn stalled(&self) -> u64 {
        self.0.stalled.load(Ordering::Relaxed)
    }
}

impl Connection {
    /// For calls without a connection.
    pub fn none() -> Self {
        Connections::new(1).enter(&Accounts::new(1 << 30), false).expect("the limit allows one")
    }

    /// Closes the connection, because its client does not read and others need the memory.
    pub(crate) fn close_stalled(&self) {
        if self.stalled.send_replace(true) {
            return;
        }
        self.shared.stalled.fetch_add(1, Ordering::Relaxed);
        if let Some(suppressed) = self.shared.warnings.take() {
            tracing::warn!(
                suppressed,
                "closing a client connection: the client does not read its responses, or does not finish its requests"
            );
        }
    }

    /// As [`Holder::assign`].
    pub(crate) fn assign(&self, owner: Owner<'_>) -> Result<(), ConnectionLimit> {
        self.holder.assign(owner, self.shared.max)
    }

    /// Raised when the connection must be closed.
    pub fn stalled(&self) -> Flag {
        Flag::of(&self.stalled)
    }
}

impl Default for Connections {
    fn default() -> Self {
        Connections::new(DEFAULT_MAX)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.shared.open.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::Connections;
    use quorate_redis_server::Accounts;

    #[test]
    fn a_closed_connection_frees_its_slot() {
        let connections = Connections::new(2);
        let permits = [
            connections.enter(&Accounts::new(1 << 30), false),
            connections.enter(&Accounts::new(1 << 30), false),
        ];
        assert!(
            permits.iter().all(Option::is_some)
                && connections.enter(&Accounts::new(1 << 30), false).is_none()
        );
        assert_eq!(connections.open(), 2);
        drop(permits);
        assert!(connections.enter(&Accounts::new(1 << 30), false).is_some());
        assert_eq!(connections.open(), 0);
    }
}
