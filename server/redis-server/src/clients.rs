//! The connected clients: for `CLIENT` and `INFO`, and to close connections.
//!
//! **Problem.** Any client can list all others, but that is rare. **Idea.** Each connection records
//! its own state, once for each batch of commands. A client that lists the others reads their
//! states one by one. The list of connections is locked only when a client connects or disconnects,
//! never by a command that accesses data.

use crate::accounts::{Accounts, PortKind};
use crate::connected::{Connected, Traffic};
use quorate_tls::ClientAddress;
use quorate_types::Lock;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// If there are too many clients, a new one replaces a client that has sent nothing for this long.
const SILENCE: Duration = Duration::from_secs(5);

/// All connections of one port.
#[derive(Default)]
pub(crate) struct Clients {
    list: Mutex<List>,
    /// Notified when the last client disconnects.
    emptied: Notify,
}

#[derive(Default)]
struct List {
    last_id: u64,
    open: BTreeMap<u64, Arc<Connected>>,
    refused: u64,
    /// Traffic of disconnected clients.
    past: Traffic,
    /// The counters at the time of the last `CONFIG RESETSTAT`.
    forgotten: Counts,
    /// The number of commands at the last measurement of their rate.
    measured: u64,
    commands_per_second: u64,
}

/// Counters of a port.
#[derive(Clone, Copy, Default)]
pub(crate) struct Counts {
    pub(crate) open: usize,
    /// Connections with a blocked command.
    pub(crate) waiting: usize,
    pub(crate) caching: usize,
    pub(crate) subscribed: usize,
    pub(crate) watching: usize,
    pub(crate) accepted: u64,
    pub(crate) refused: u64,
    pub(crate) commands_per_second: u64,
    pub(crate) traffic: Traffic,
}

/// Removes the connection from the list when it is dropped.
pub(crate) struct Entry {
    clients: Arc<Clients>,
    pub(crate) connected: Arc<Connected>,
}

impl Drop for Entry {
    fn drop(&mut self) {
        let mut list = self.clients.list.hold();
        list.open.remove(&self.connected.id);
        list.past += self.connected.seen().traffic;
        if list.open.is_empty() {
            self.clients.emptied.notify_waiters();
        }
    }
}

impl Counts {
    /// The counters of some open connections.
    pub(crate) fn of<'a>(open: impl Iterator<Item = &'a Arc<Connected>>) -> Counts {
        let mut counts = Counts::default();
        for connected in open {
            let seen = connected.seen();
            counts.open += 1;
            counts.waiting += usize::from(seen.is_waiting || seen.is_paused);
            counts.caching += usize::from(seen.is_caching);
            counts.subscribed += usize::from(seen.subscribed != [0; 3]);
            counts.watching += usize::from(seen.watched > 0);
            counts.traffic += seen.traffic;
        }
        counts
    }
}

impl List {
    /// Since the start.
    fn counts(&self) -> Counts {
        let mut counts = Counts::of(self.open.values());
        counts.traffic += self.past;
        Counts {
            accepted: self.last_id,
            refused: self.refused,
            commands_per_second: self.commands_per_second,
            ..counts
        }
    }
}

impl Clients {
    /// Adds a connection, unless `max` others are open. Then the oldest one without a login or a
    /// request is closed. Otherwise, anybody who can reach the port could block all clients without
    /// sending a byte.
    pub(crate) fn enter(
        self: &Arc<Self>,
        address: ClientAddress,
        local_address: ClientAddress,
        max: usize,
        now: Instant,
        accounts: &Arc<Accounts>,
    ) -> Option<Entry> {
        let mut list = self.list.hold();
        if list.open.len() >= max && !accounts.close_anonymous(PortKind::Redis) {
            let is_silent = |connected: &&Arc<Connected>| {
                let is_old = now.saturating_duration_since(connected.since) > SILENCE;
                is_old && !connected.is_closed() && connected.seen().traffic.received_len_bytes == 0
            };
            let Some(silent) = list.open.values().find(is_silent) else {
                list.refused += 1;
                return None;
            };
            silent.close();
        }
        list.last_id += 1;
        let connected = Connected::open(list.last_id, address, local_address, accounts);
        list.open.insert(connected.id, connected.clone());
        Some(Entry { clients: self.clone(), connected })
    }

    pub(crate) fn get(&self, id: u64) -> Option<Arc<Connected>> {
        self.list.hold().open.get(&id).cloned()
    }

    /// All open connections, in the order of their arrival.
    pub(crate) fn all(&self) -> Vec<Arc<Connected>> {
        self.list.hold().open.values().filter(|connected| !connected.is_closed()).cloned().collect()
    }

    /// Since the last reset.
    pub(crate) fn counts(&self) -> Counts {
        let list = self.list.hold();
        let counts = list.counts();
        let forgotten = list.forgotten;
        Counts {
            accepted: counts.accepted - forgotten.accepted,
            refused: counts.refused - forgotten.refused,
            traffic: counts.traffic - forgotten.traffic,
            ..counts
        }
    }

    pub(crate) fn forget_counts(&self) {
        let mut list = self.list.hold();
        list.forgotten = list.counts();
    }

    /// Measures the command rate since the last call.
    pub(crate) fn measure(&self, elapsed: Duration) {
        let mut list = self.list.hold();
        let commands = list.counts().traffic.commands;
        let per_second =
            (commands - list.measured) as f64 / elapsed.as_secs_f64().max(f64::EPSILON);
        list.commands_per_second = per_second.round() as u64;
        list.measured = commands;
    }

    /// Closes connections that have been idle for this long.
    pub(crate) fn close_silent(&self, timeout: Duration) {
        let now = Instant::now();
        for connected in self.all() {
            let is_silent = {
                let seen = connected.seen();
                let waits = seen.is_waiting || seen.is_paused || seen.subscribed != [0; 3];
                !waits && now.saturating_duration_since(seen.active_at) > timeout
            };
            if is_silent {
                connected.close();
            }
        }
    }

    /// Ends some connections after their current commands.
    pub(crate) fn end(&self, must_end: impl Fn(&Connected) -> bool) {
        self.all()
            .iter()
            .filter(|connected| must_end(connected))
            .for_each(|connected| connected.end());
    }

    /// Returns when no client is connected.
    pub(crate) async fn emptied(&self) {
        loop {
            let mut emptied = pin!(self.emptied.notified());
            emptied.as_mut().enable();
            if self.list.hold().open.is_empty() {
                return;
            }
            emptied.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientAddress, Clients, SILENCE};
    use std::net::{Ipv4Addr, SocketAddr};
    use std::sync::Arc;
    use std::time::{Duration, Instant};

    #[test]
    fn silent_connections_are_evicted() {
        let clients = Arc::new(Clients::default());
        let address = ClientAddress::Tcp(SocketAddr::from((Ipv4Addr::LOCALHOST, 1)));
        let enter = |now| {
            clients.enter(address.clone(), address.clone(), 2, now, &crate::Accounts::new(1 << 30))
        };
        let soon = Instant::now();
        let later = Instant::now() + SILENCE + Duration::from_secs(1);
        let speaking = enter(soon).expect("below the limit");
        let silent = enter(soon).expect("below the limit");
        speaking.connected.seen().traffic.received_len_bytes = 1;
        assert!(enter(soon).is_none(), "a new client gets time to speak");
        let newest = enter(later);
        assert!(
            newest.is_some() && silent.connected.is_closed() && !speaking.connected.is_closed()
        );
        assert!(enter(soon).is_none(), "each one is evicted only once");
    }
}
