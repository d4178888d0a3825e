//! Limits for each client.
//!
//! **Problem.** The node's limits apply to all clients together, so a single one could use them up.
//! **Idea.** A client is a connection or, with a named certificate, all connections with that name.
//! Each client can have a limited number of open calls, streams and watchers, much lower than the
//! node's limits. **Invariant.** A client's counts go down when a call, stream or watcher ends,
//! however it ends.

use crate::options::ServerOptions;
use crate::tls::PeerIdentity;
use quorate_types::Lock;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};

/// Identifies a client as long as the process runs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ClientId {
    pub(crate) origin: Origin,
    pub number: u64,
}

impl ClientId {
    /// A client from 10.0.0.`address`, for tests.
    pub const fn at(address: u8, number: u64) -> Self {
        ClientId {
            origin: Origin::Address(IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, address))),
            number,
        }
    }
}

/// The source of a client. Unlike connections, a client cannot have many of these.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Origin {
    /// An IP address. For IPv6, only the [`NETWORK`] bits are kept, because the owner of one
    /// address has the whole network.
    Address(IpAddr),
    /// A certificate with a name.
    Certificate(u64),
    /// The account of a user.
    User(u64),
}

/// The part of an IPv6 address that identifies a network.
const NETWORK: u128 = !0 << 64;

impl From<IpAddr> for Origin {
    fn from(address: IpAddr) -> Self {
        Origin::Address(match address.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & NETWORK).into(),
            address => address,
        })
    }
}

pub struct Client {
    pub id: ClientId,
    calls: Bound,
    streams: Bound,
    watchers: Bound,
}

/// A counter with a limit.
struct Bound {
    taken: AtomicUsize,
    max: usize,
}

impl Bound {
    fn new(max: usize) -> Self {
        Bound { taken: AtomicUsize::new(0), max }
    }

    fn take(&self) -> bool {
        let more = |taken| (taken < self.max).then_some(taken + 1);
        self.taken.try_update(Ordering::Relaxed, Ordering::Relaxed, more).is_ok()
    }

    fn give_back(&self, count: usize) {
        let before = self.taken.fetch_sub(count, Ordering::Relaxed);
        assert!(before >= count, "nobody gives back more than it took");
    }
}

/// An open call or stream.
pub(crate) struct Open {
    client: Arc<Client>,
    is_stream: bool,
}

impl Client {
    fn new(id: ClientId, options: &ServerOptions) -> Self {
        Client {
            id,
            calls: Bound::new(options.client_calls_max),
            streams: Bound::new(options.client_streams_max),
            watchers: Bound::new(options.client_watchers_max),
        }
    }

    /// Starts a call; `None` if too many are open.
    pub(crate) fn open_call(self: &Arc<Self>) -> Option<Open> {
        self.calls.take().then(|| Open { client: self.clone(), is_stream: false })
    }

    /// Whether a call is open. Streams do not count.
    pub fn has_open_calls(&self) -> bool {
        self.calls.taken.load(Ordering::Relaxed) > 0
    }

    /// Starts a stream; `None` if too many are open.
    pub(crate) fn open_stream(self: &Arc<Self>) -> Option<Open> {
        self.streams.take().then(|| Open { client: self.clone(), is_stream: true })
    }

    /// Adds a watcher; false if there are too many.
    pub(crate) fn take_watcher(&self) -> bool {
        self.watchers.take()
    }

    /// Removes watchers.
    pub(crate) fn give_back_watchers(&self, count: usize) {
        self.watchers.give_back(count);
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        let bound = if self.is_stream { &self.client.streams } else { &self.client.calls };
        bound.give_back(1);
    }
}

/// The clients of a port.
pub(crate) struct Clients {
    options: ServerOptions,
    next: AtomicU64,
    /// Clients with a name. The number of issued certificates bounds their number.
    named: Mutex<HashMap<String, Weak<Client>>>,
}

impl Clients {
    pub fn new(options: &ServerOptions) -> Self {
        Clients { options: options.clone(), next: AtomicU64::new(1), named: Mutex::default() }
    }

    /// The client of a new connection from this address.
    pub fn of(&self, peer: &PeerIdentity, address: IpAddr) -> Arc<Client> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let new = |origin| Arc::new(Client::new(ClientId { origin, number }, &self.options));
        let Some(name) = &peer.0 else { return new(address.into()) };
        let mut named = self.named.hold();
        if let Some(client) = named.get(name).and_then(Weak::upgrade) {
            return client;
        }
        let client = new(Origin::Certificate(number));
        named.retain(|_, client| client.strong_count() > 0);
        named.insert(name.clone(), Arc::downgrade(&client));
        client
    }
}

#[cfg(test)]
mod tests {
    use super::{Clients, Origin};
    use crate::options::ServerOptions;
    use crate::tls::PeerIdentity;
    use std::net::{IpAddr, Ipv4Addr};

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    #[test]
    fn an_ipv6_network_is_one_origin() {
        let origin = |address: &str| Origin::from(address.parse::<IpAddr>().expect("an address"));
        assert_ne!(origin("10.0.0.1"), origin("10.0.0.2"));
        assert_eq!(origin("::ffff:10.0.0.1"), origin("10.0.0.1"));
        assert_eq!(origin("2001:db8:0:1::1"), origin("2001:db8:0:1:2::"));
        assert_ne!(origin("2001:db8:0:1::1"), origin("2001:db8:0:2::1"));
    }

    #[test]
    fn a_client_is_a_connection_or_a_name() {
        let clients = Clients::new(&ServerOptions::default());
        let of = |name: Option<&str>| clients.of(&PeerIdentity(name.map(str::to_owned)), HERE);
        assert_ne!(of(None).id, of(None).id);
        let first = of(Some("a"));
        assert_eq!(first.id, of(Some("a")).id);
        let id = first.id;
        drop(first);
        assert_ne!(of(Some("b")).id, id);
        assert_ne!(of(Some("a")).id, id, "it had gone");
        assert!(clients.named.lock().expect("nobody panics inside").len() <= 2);
    }

    #[test]
    fn what_is_taken_is_bounded_and_comes_back() {
        let options = ServerOptions {
            client_calls_max: 2,
            client_streams_max: 1,
            client_watchers_max: 3,
            ..ServerOptions::default()
        };
        let clients = Clients::new(&options);
        let client = clients.of(&PeerIdentity(None), HERE);
        let open = (client.open_call().expect("one"), client.open_call().expect("two"));
        assert!(
            client.open_call().is_none()
                && clients.of(&PeerIdentity(None), HERE).open_call().is_some()
        );
        drop(open.0);
        assert!(client.open_call().is_some());
        let stream = client.open_stream().expect("one");
        assert!(client.open_stream().is_none());
        drop(stream);
        assert!(client.open_stream().is_some());
        assert!((0..3).all(|_| client.take_watcher()) && !client.take_watcher());
        client.give_back_watchers(2);
        assert!(client.take_watcher());
    }
}
