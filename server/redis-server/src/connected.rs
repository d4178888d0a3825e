//! The state of a connection that other connections can read.

use crate::accounts::{Accounts, Holder, PortKind};
use crate::store::{Homes, Login};
use bytes::Bytes;
use quorate_resp::Protocol;
use quorate_tls::ClientAddress;
use quorate_types::{GroupId, Lock};
use std::collections::BTreeSet;
use std::ops::{AddAssign, Sub};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Instant;
use tokio::sync::Notify;
use tokio::task::AbortHandle;

/// The traffic of one or more connections.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Traffic {
    pub(crate) commands: u64,
    pub(crate) received_len_bytes: u64,
    pub(crate) sent_len_bytes: u64,
}

impl AddAssign for Traffic {
    fn add_assign(&mut self, other: Traffic) {
        self.commands += other.commands;
        self.received_len_bytes += other.received_len_bytes;
        self.sent_len_bytes += other.sent_len_bytes;
    }
}

impl Sub for Traffic {
    type Output = Traffic;

    fn sub(self, other: Traffic) -> Traffic {
        Traffic {
            commands: self.commands - other.commands,
            received_len_bytes: self.received_len_bytes - other.received_len_bytes,
            sent_len_bytes: self.sent_len_bytes - other.sent_len_bytes,
        }
    }
}

/// Receives the messages about keys that another client caches (`CLIENT TRACKING` with `REDIRECT`).
pub(crate) trait RedirectTarget: Send + Sync {
    /// This key has changed, or all keys.
    fn accept(&self, key: Option<&Bytes>);

    /// Lets its connection check the permissions again.
    fn wake(&self);
}

/// The state that a connection shows to others.
#[derive(Clone, Debug)]
pub(crate) struct ClientInfo {
    /// Set by the client; otherwise empty.
    pub(crate) name: Bytes,
    /// The name and the version of its library (`CLIENT SETINFO`).
    pub(crate) library: [Bytes; 2],
    pub(crate) user: String,
    pub(crate) login: Option<Login>,
    pub(crate) is_tenant: bool,
    pub(crate) homes: Homes,
    /// The databases of its subscriptions, with the ids of their topics. It ends if one gets
    /// another id.
    pub(crate) listens_to: BTreeSet<(u16, GroupId)>,
    /// The same for its cached keys, with the ids of their keyspaces.
    pub(crate) caches_from: BTreeSet<(u16, GroupId)>,
    pub(crate) protocol: Protocol,
    pub(crate) database: u16,
    pub(crate) command: &'static str,
    pub(crate) active_at: Instant,
    pub(crate) traffic: Traffic,
    /// The number of commands since `MULTI`; `None` outside of a transaction.
    pub(crate) queued: Option<usize>,
    /// The number of subscriptions of each kind.
    pub(crate) subscribed: [usize; 3],
    /// Whether the client has set a maximum staleness (`STALENESS`).
    pub(crate) accepts_stale_reads: bool,
    /// Whether the client relies on messages about changed keys (`CLIENT TRACKING`).
    pub(crate) is_caching: bool,
    /// The number of keys that it watches.
    pub(crate) watched: usize,
    /// Whether its command waits for the end of `CLIENT PAUSE`.
    pub(crate) is_paused: bool,
    /// `CLIENT NO-TOUCH`.
    pub(crate) leaves_untouched: bool,
    /// Whether its command is blocked.
    pub(crate) is_waiting: bool,
    /// Whether the blocked command gets an error when it is unblocked.
    fails_on_unblock: bool,
    /// Its mailbox, while it has one.
    pub(crate) mailbox: Option<Weak<dyn RedirectTarget>>,
}

/// The entry of a connection in the list of all.
pub(crate) struct Connected {
    /// Never used for another connection of this port.
    pub(crate) id: u64,
    pub(crate) address: ClientAddress,
    /// The local address.
    pub(crate) local_address: ClientAddress,
    pub(crate) since: Instant,
    /// Ends the connection.
    task: OnceLock<AbortHandle>,
    /// Whether it waits for a request, with no command in progress.
    is_idle: AtomicBool,
    is_closed: AtomicBool,
    /// Whether it ends after the current command.
    is_ending: AtomicBool,
    /// Notified when `is_ending` is set.
    ending: Notify,
    /// Memory that the node uses for it.
    pub(crate) holder: Arc<Holder>,
    seen: Mutex<ClientInfo>,
}

impl Connected {
    pub(crate) fn open(
        id: u64,
        address: ClientAddress,
        local_address: ClientAddress,
        accounts: &Arc<Accounts>,
    ) -> Arc<Connected> {
        Arc::new_cyclic(|this: &Weak<Connected>| {
            let this = this.clone();
            let holder = accounts.open(PortKind::Redis, false, move || {
                this.upgrade().iter().for_each(|connected| connected.close());
            });
            holder.set_address(address.ip());
            Connected::new(id, address, local_address, holder)
        })
    }

    fn new(
        id: u64,
        address: ClientAddress,
        local_address: ClientAddress,
        holder: Arc<Holder>,
    ) -> Connected {
        let now = Instant::now();
        let seen = ClientInfo {
            name: Bytes::new(),
            library: Default::default(),
            user: String::new(),
            login: None,
            is_tenant: false,
            homes: Homes::default(),
            listens_to: BTreeSet::new(),
            caches_from: BTreeSet::new(),
            protocol: Protocol::default(),
            database: 0,
            command: "NULL",
            active_at: now,
            traffic: Traffic::default(),
            queued: None,
            subscribed: [0; 3],
            accepts_stale_reads: false,
            is_caching: false,
            watched: 0,
            is_paused: false,
            leaves_untouched: false,
            is_waiting: false,
            fails_on_unblock: false,
            mailbox: None,
        };

        Connected {
            id,
            address,
            local_address,
            since: now,
            task: OnceLock::new(),
            is_idle: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            is_ending: AtomicBool::new(false),
            ending: Notify::new(),
            holder,
            seen: Mutex::new(seen),
        }
    }

    pub(crate) fn seen(&self) -> MutexGuard<'_, ClientInfo> {
        // The content is consistent after each change, even if a thread panicked.
        self.seen.hold()
    }

    /// Sets the task that serves the connection.
    pub(crate) fn served_by(&self, task: AbortHandle) {
        self.task.set(task).expect("a connection is served by one task");
        if self.is_closed() {
            self.close();
        }
    }

    pub(crate) fn set_idle(&self, is_idle: bool) {
        self.is_idle.store(is_idle, Ordering::SeqCst);
    }

    /// Ends the connection after its current command. If the command blocks, it is unblocked, and
    /// loses no element.
    pub(crate) fn end(&self) {
        self.is_ending.store(true, Ordering::SeqCst);
        self.ending.notify_waiters();
        // A connection that becomes idle a moment later sees that it must end.
        if self.is_idle.load(Ordering::SeqCst) {
            self.close();
        }
    }

    pub(crate) fn is_ending(&self) -> bool {
        self.is_ending.load(Ordering::SeqCst)
    }

    /// Returns when the connection must end.
    pub(crate) async fn ending(&self) {
        let mut ending = pin!(self.ending.notified());
        ending.as_mut().enable();
        if !self.is_ending() {
            ending.await;
        }
    }

    pub(crate) fn begin_waiting(&self) {
        let mut seen = self.seen();
        seen.is_waiting = true;
        seen.fails_on_unblock = false;
    }

    /// Ends the blocked state. Returns whether the client gets an error.
    pub(crate) fn end_waiting(&self) -> bool {
        let mut seen = self.seen();
        seen.is_waiting = false;
        seen.fails_on_unblock
    }

    /// Sets how the command is unblocked; false if it is not blocked.
    pub(crate) fn unblock(&self, fails_on_unblock: bool) -> bool {
        let mut seen = self.seen();
        seen.fails_on_unblock = fails_on_unblock;
        seen.is_waiting
    }

    /// Whether another client closed it. Its task may still be running.
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Closes the connection, whatever it is doing.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        if let Some(task) = self.task.get() {
            task.abort();
        }
    }
}
