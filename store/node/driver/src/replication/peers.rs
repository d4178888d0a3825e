//! The connections with the peers, in both directions.

use crate::config::NodeConfig;
use crate::requests::keyspace::Keyspace;
use crate::runtime::handle::HandleInner;
use crate::runtime::membership::MembersChanged;
use crate::runtime::peer_directory::REDIS_SCHEME;
use crate::start_error::StartError;
use crate::transport::workers::Workers;
use crate::transport::{
    Accepted, Hello, Outgoing, PROTOCOL_VERSION, PeerSecurity, PeerSender, accept_peers,
    put_message, register_with_all,
};
use quorate_membership::ClusterVersion;
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::links::{Connection, Detours, Report, Route};
use quorate_node::{Input, PeerMessage, Priority};
use quorate_types::{Bytes, GroupId, Lock, NodeId, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::sync::{Arc, Mutex};

/// Creates the protection of the peer port.
///
/// # Errors
/// [`StartError::Exposed`] if the port needs protection and has none, or [`StartError::Tls`].
pub fn protect(config: &NodeConfig) -> Result<PeerSecurity, StartError> {
    let security = PeerSecurity::new(
        config.peer_tls.as_ref(),
        config.peer_secret.clone(),
        config.peer_transition,
    )?;
    if let Some(address) = config.listen_peer.as_ref().filter(|address| is_exposed(address))
        && !security.demands_proof()
    {
        if !config.trusts_peer_network {
            return Err(StartError::Exposed { address: address.clone() });
        }
        tracing::warn!(
            address,
            "the peer port is not protected: anyone who can reach this address can read and write all data"
        );
    }
    Ok(security)
}

/// Whether other hosts can reach any of these comma-separated addresses. An address that cannot be
/// resolved is not exposed, because the node cannot listen on it.
#[must_use]
pub fn is_exposed(addresses: &str) -> bool {
    let is_loopback = |address: SocketAddr| address.ip().to_canonical().is_loopback();
    let mut addresses = addresses.split(',').filter_map(|address| address.to_socket_addrs().ok());
    addresses.any(|mut resolved| !resolved.all(is_loopback))
}

/// The introduction of this node for its peers. Each connection fills in the remaining fields.
pub fn introduction(node: &HandleInner) -> Hello {
    let me = node.config.me().cloned().unwrap_or_default();
    let members = node.peer_directory.members();
    let listed = members.into_iter().find(|member| member.id == node.me).unwrap_or_default();
    let own = if me.peer_urls.is_empty() { &listed } else { &me };
    let redis = &node.config.redis_address;
    let redis_url = (!redis.is_empty()).then(|| [REDIS_SCHEME, redis].concat());
    Hello {
        version: PROTOCOL_VERSION,
        cluster: node.cluster,
        from: node.me,
        to: node.me,
        bootstrap_id: 0,
        cluster_version: ClusterVersion(0),
        connection: 0,
        runs: node.peer_directory.own_runs.clone(),
        peer_address: own.peer_address().to_owned(),
        client_urls: me.client_urls.into_iter().chain(redis_url).collect::<Vec<_>>().join(","),
    }
}

/// Lets other threads send urgent messages through an executor's connections. Clones share these.
#[derive(Clone, Default)]
pub struct PeerSenders(Arc<Mutex<Option<Arc<UrgentConnections>>>>);

struct UrgentConnections {
    senders: BTreeMap<NodeId, PeerSender>,
    detours: Detours,
}

impl PeerSenders {
    /// Sends a short, urgent message at once. Returns whether it did; otherwise, the executor must
    /// send it.
    pub fn send_now(&self, to: NodeId, group: GroupId, message: &PeerMessage) -> bool {
        message.priority() == Priority::Urgent && self.send(to, [(group, message)].into_iter())
    }

    /// Sends short, urgent messages at once, or drops them.
    pub fn send_all_now(&self, to: NodeId, messages: &[(GroupId, PeerMessage)]) {
        self.send(to, messages.iter().map(|(group, message)| (*group, message)));
    }

    fn send<'a>(
        &self,
        to: NodeId,
        messages: impl Iterator<Item = (GroupId, &'a PeerMessage)>,
    ) -> bool {
        let Some(connections) = self.0.hold().clone() else { return false };
        let Some(direct) = connections.senders.get(&to) else { return false };
        let Some(via) = connections.detours.via(to) else { return direct.send_now(messages) };

        // The link is broken, so each message travels in an envelope through the relay.
        let wrap = |(group, message)| {
            let mut body = Vec::new();
            put_message(group, message, direct.stamp(), &mut body);
            connections.detours.wrap(to, message, body.into())
        };
        let envelopes: Vec<PeerMessage> = messages.map(wrap).collect();
        let envelopes = envelopes.iter().map(|envelope| (DEFAULT_GROUP, envelope));
        connections.senders.get(&via).is_some_and(|relay| relay.send_now(envelopes))
    }
}

/// The connections of one executor to all other members. Runs on one thread, inside a `LocalSet`.
pub struct Peers {
    /// The introduction of this node. Each connection fills in the remaining fields.
    hello: Hello,
    security: PeerSecurity,
    node: Arc<HandleInner>,
    /// The urgent and the bulk connection to each peer.
    links: BTreeMap<NodeId, [Outgoing; 2]>,
    detours: Detours,
    /// The encoding of the last message that `detours` needed.
    body: Vec<u8>,
    senders: PeerSenders,
    /// The last value of [`PeerDirectory::bootstrap_id`] that was sent to all peers.
    bootstrap_id: u64,
    /// Responses to requests that could not be sent. They look as if they came from the receivers.
    unsent: Vec<Input>,
}

impl Peers {
    /// The connections, for other threads.
    pub fn senders(&self) -> PeerSenders {
        self.senders.clone()
    }

    pub fn new(
        node: Arc<HandleInner>,
        hello: Hello,
        security: PeerSecurity,
        senders: PeerSenders,
    ) -> Self {
        let links = BTreeMap::new();
        let detours = Detours::new(node.me);
        Peers {
            hello,
            security,
            node,
            links,
            detours,
            body: Vec::new(),
            senders,
            bootstrap_id: 0,
            unsent: Vec::new(),
        }
    }

    /// Connects with the members at `addresses`, and again with those that have moved. Closes
    /// connections to other nodes that are not `needed`. If `needed` is `None`, any node may be
    /// needed.
    pub fn keep_to(
        &mut self,
        addresses: &BTreeMap<NodeId, Vec<String>>,
        needed: Option<&BTreeSet<NodeId>>,
    ) {
        self.links.retain(|id, links| match addresses.get(id) {
            Some(addresses) => links[0].addresses() == addresses,
            None => needed.is_none_or(|needed| needed.contains(id)),
        });

        for (to, addresses) in addresses {
            if !self.links.contains_key(to) {
                let urgent = self.dial(*to, addresses, Priority::Urgent);
                let bulk = self.dial(*to, addresses, Priority::Bulk);
                self.links.insert(*to, [urgent, bulk]);
            }
        }

        let bootstrap_id = self.node.peer_directory.bootstrap_id();
        if self.bootstrap_id != bootstrap_id {
            self.bootstrap_id = bootstrap_id;
            for link in self.links.values().flatten() {
                link.send_bootstrap_id(bootstrap_id);
            }
        }
    }

    /// Publishes which connections of the executor at `position` are closed. Returns the state of
    /// all connections.
    pub fn share_connections(&self, position: usize) -> BTreeMap<NodeId, Connection> {
        let shared = &self.node.shared;
        let closed = self
            .links
            .iter()
            .filter(|(_, connections)| !connections.iter().all(Outgoing::is_connected));
        shared.monitor.set_closed(position, closed.map(|(id, _)| *id).collect());
        shared.monitor.connections(self.links.keys().copied(), &shared.meters.traffic)
    }

    /// Uses the routes that the monitor has chosen. The first executor, at `position` 0, logs their
    /// changes.
    pub fn follow_routes(&mut self, now: Time, position: usize) {
        let node = self.node.clone();
        let routes = node.shared.monitor.with(|monitor| monitor.links().routes());
        if position == 0 {
            self.log_changes(&routes);
        }
        for (next, envelope) in self.detours.set_routes(now, self.bootstrap_id, &routes) {
            self.send_directly(next, DEFAULT_GROUP, &envelope);
        }

        // Other threads get a copy of the routes, so that they need no lock of the executor.
        let senders: BTreeMap<_, _> =
            self.links.iter().map(|(to, [urgent, _])| (*to, urgent.sender().clone())).collect();
        let mut detours = Detours::new(node.me);
        detours.set_routes(now, self.bootstrap_id, &routes);
        *self.senders.0.hold() = Some(Arc::new(UrgentConnections { senders, detours }));
        self.flush();
    }

    /// Sends a report of the monitor on the direct link.
    pub fn send_report(&mut self, to: NodeId, report: Report) {
        // Without a direct link, there is no handshake that tells the peer these addresses.
        if self.detours.via(to).is_some() {
            let client_urls = self.hello.client_urls.clone();
            self.send(to, DEFAULT_GROUP, &PeerMessage::Introduction { client_urls });
        }

        // A report without a connection must not count as a dropped message.
        if self.links.get(&to).is_some_and(|[urgent, _]| urgent.is_connected()) {
            self.send_directly(to, DEFAULT_GROUP, &PeerMessage::Links(report));
        }
    }

    fn log_changes(&self, routes: &BTreeMap<NodeId, Route>) {
        let name = |id: NodeId| self.node.peer_directory.name_of(id);
        for (to, route) in routes.iter().filter(|(to, route)| route.via != self.detours.via(**to)) {
            let member = name(*to);
            if let Some(via) = route.via.map(name) {
                tracing::warn!(
                    member,
                    via,
                    "the link to a member is broken, so messages take a detour: check the network between the two"
                );
            } else {
                tracing::info!(member, "messages to a member no longer take a detour");
            }
        }
    }

    fn dial(&self, to: NodeId, addresses: &[String], priority: Priority) -> Outgoing {
        let hello =
            Hello { to, connection: self.hello.connection | priority as u8, ..self.hello.clone() };
        let peer_directory = self.node.peer_directory.clone();
        let traffic = self.node.shared.meters.traffic.with(to);
        Outgoing::start(
            addresses.to_vec(),
            hello,
            self.security.clone(),
            peer_directory,
            traffic,
            self.node.clock,
        )
    }

    /// Queues a message. If there is no connection, it is dropped, as the network could have
    /// dropped it. A client should not wait for a timeout in this case, so the next
    /// [`Peers::unsent`] contains a response to its request.
    pub fn send(&mut self, to: NodeId, group: GroupId, message: &PeerMessage) {
        if !self.send_on_route(to, group, message) {
            let responses = message.unsent().into_iter();
            let sent_at = self.node.clock.now();
            self.unsent.extend(responses.map(|message| Input::Peer {
                from: to,
                group,
                message,
                sent_at,
            }));
        }
    }

    /// Queues a message for `to`, or for the relay of its detour. Returns whether it was queued.
    fn send_on_route(&mut self, to: NodeId, group: GroupId, message: &PeerMessage) -> bool {
        let via = self.detours.via(to);
        if via.is_none() && !Detours::may_keep(message) {
            return self.send_directly(to, group, message);
        }

        // An envelope needs the encoded message, and so does a later repetition on a detour.
        let Some(direct) = connection(&self.links, to, message) else { return false };
        let sent = direct.sender().stamp();
        self.body.clear();
        put_message(group, message, sent, &mut self.body);
        let Some(via) = via else {
            let is_queued = direct.send_encoded(&self.body);
            self.detours.keep(sent.at, to, message, &self.body, is_queued);
            return is_queued;
        };

        let body = Bytes::from(std::mem::take(&mut self.body));
        let is_queued =
            self.send_directly(via, DEFAULT_GROUP, &self.detours.wrap(to, message, body.clone()));
        self.detours.keep(sent.at, to, message, &body, is_queued);
        is_queued
    }

    /// Queues a message on the connection to `to`, even if there is a detour. Returns whether it
    /// was queued.
    pub fn send_directly(&self, to: NodeId, group: GroupId, message: &PeerMessage) -> bool {
        connection(&self.links, to, message)
            .is_some_and(|connection| connection.send(group, message))
    }

    /// Takes the responses to requests that could not be sent.
    pub fn unsent(&mut self) -> Vec<Input> {
        std::mem::take(&mut self.unsent)
    }

    /// Writes the queued messages, as far as the sockets accept them now.
    pub fn flush(&self) {
        for connection in self.links.values().flatten() {
            connection.flush();
        }
    }

    /// The peers with a connection or a relay.
    pub fn connected(&self) -> BTreeSet<NodeId> {
        let is_connected =
            |id: &NodeId| self.links[id][0].is_connected() || self.detours.via(*id).is_some();
        self.links.keys().copied().filter(is_connected).collect()
    }
}

/// The connection that carries this message directly.
fn connection<'a>(
    links: &'a BTreeMap<NodeId, [Outgoing; 2]>,
    to: NodeId,
    message: &PeerMessage,
) -> Option<&'a Outgoing> {
    links
        .get(&to)
        .map(|[urgent, bulk]| if message.priority() == Priority::Urgent { urgent } else { bulk })
}

/// Accepts the connections of peers on these ports, and passes them to the `workers`.
pub fn receive_from_peers(
    ports: Vec<TcpListener>,
    workers: &Arc<Workers>,
    default_keyspace: &Keyspace,
    security: &PeerSecurity,
) {
    let HandleInner { cluster, me, peer_directory, shared, config, .. } = &*default_keyspace.node;
    let count = ports.len();
    for port in ports {
        let accepted = Accepted {
            cluster: *cluster,
            me: *me,
            security: security.clone(),
            peer_directory: peer_directory.clone(),
            default_keyspace: default_keyspace.clone(),
            traffic: shared.meters.traffic.clone(),
            workers: workers.clone(),
        };
        match tokio::net::TcpListener::from_std(port) {
            Ok(listener) => {
                let handshakes_max = config.handshakes_max(count);
                tokio::task::spawn_local(accept_peers(listener, handshakes_max, accepted));
            }
            Err(error) => tracing::error!(%error, "cannot listen for peers"),
        }
    }
}

/// Completes the bootstrap. After that, the executors connect with the peers. The node rejoins if
/// it was started before.
pub async fn bootstrap(hello: Hello, security: PeerSecurity, node: MembersChanged) {
    if let Err(by) = register_with_all(&hello, &security, &node.peer_directory).await {
        return node.peer_directory.on_superseded(format!(
            "it has been started before, according to {by}, and has lost that data directory"
        ));
    }
    tracing::info!("all initial members have started");
    node.relink();
}

#[cfg(test)]
mod tests {
    use super::protect;
    use crate::config::NodeConfig;
    use crate::peer_auth::PeerSecret;
    use crate::start_error::StartError;
    use quorate_tls::TlsOptions;

    #[test]
    fn a_port_that_other_hosts_can_reach_needs_protection() {
        let check = |address: &str, is_allowed: bool| {
            let config = NodeConfig {
                listen_peer: Some(address.to_owned()),
                trusts_peer_network: false,
                ..NodeConfig::default()
            };
            let protected = protect(&config);
            assert_eq!(protected.is_ok(), is_allowed, "{address}");
            assert!(
                is_allowed || matches!(protected, Err(StartError::Exposed { .. })),
                "{address}"
            );
            let trusting = NodeConfig { trusts_peer_network: true, ..config.clone() };
            assert!(protect(&trusting).is_ok());
            let secret = Some(PeerSecret::generate().expect("random"));
            assert!(protect(&NodeConfig { peer_secret: secret, ..config }).is_ok());
        };
        for loopback in
            ["127.0.0.1:1", "127.8.0.1:1", "[::1]:1", "[::ffff:127.0.0.1]:1", "localhost:1"]
        {
            check(loopback, true);
        }
        for exposed in
            ["127.0.0.1:1,10.0.0.1:1", "10.0.0.1:1", "0.0.0.0:1", "[::]:1", "[fe80::1]:1"]
        {
            check(exposed, false);
        }
        assert!(protect(&NodeConfig::default()).is_ok(), "a single node does not listen");
    }

    #[test]
    fn encryption_without_authentication_is_not_enough() {
        let dir = tempfile::tempdir().expect("a directory");
        let identity = quorate_tls::self_signed(dir.path(), &["h".to_owned()]).expect("written");
        let options =
            TlsOptions { identity: Some(identity), skip_verify: true, ..TlsOptions::default() };
        let config = NodeConfig {
            listen_peer: Some("0.0.0.0:1".to_owned()),
            peer_tls: Some(options),
            ..NodeConfig::default()
        };
        assert!(matches!(protect(&config), Err(StartError::Exposed { .. })));
    }
}
