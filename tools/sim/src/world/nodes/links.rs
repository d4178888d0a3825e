//! Routes messages around broken links, with the code of production.

use crate::world::{Local, World, coverage_points};
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::links::{Connection, Detours, Envelope, Handling, PING_INTERVAL, Padding};
use quorate_node::{Input, PeerMessage, Priority};
use quorate_types::codec::{Codec, decode_whole};
use quorate_types::{Bytes, GroupId, NodeId, Time};
use std::collections::BTreeMap;
use std::time::Duration;

/// What a link with a small MTU still carries.
const SMALL_MTU_BYTES: usize = 1_000;
/// The system closes a blocked connection after this time, and the node opens a new one.
const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(3);

/// One of the two TCP connections to a peer. Its pings have no receiver: only their size counts.
#[derive(Default)]
struct Stream {
    padding: Padding,
    ping_at: Time,
    /// When it has lost a packet. Nothing after that one arrives.
    blocked_at: Option<Time>,
}

impl Stream {
    /// Returns whether the data arrives.
    fn write(&mut self, now: Time, len_bytes: usize, has_small_mtu: bool) -> bool {
        if !has_small_mtu {
            self.blocked_at = None;
        } else if len_bytes > SMALL_MTU_BYTES {
            self.blocked_at.get_or_insert(now);
        }
        self.blocked_at.is_none()
    }

    fn ping_if_due(&mut self, now: Time, has_small_mtu: bool) {
        if self.blocked_at.is_some_and(|at| now.since(at) >= UNACKNOWLEDGED_TIMEOUT) {
            *self = Stream::default();
        }
        if now >= self.ping_at {
            self.ping_at = now + PING_INTERVAL;
            let len_bytes = self.padding.on_ping();
            self.write(now, len_bytes, has_small_mtu);
        }
    }
}

/// The links of a running node.
pub struct Links {
    detours: Detours,
    /// The processes of peers to which it has opened a connection.
    connected: BTreeMap<NodeId, u64>,
    /// The urgent and the bulk connection to each peer.
    streams: BTreeMap<NodeId, [Stream; 2]>,
    /// In simulated time.
    pub started_at: Time,
}

impl Links {
    #[must_use]
    pub fn new(me: NodeId, started_at: Time) -> Links {
        let detours = Detours::new(me);
        Links { detours, connected: BTreeMap::new(), streams: BTreeMap::new(), started_at }
    }
}

impl World {
    /// The connections of `id`. Only runs with detours simulate them.
    pub(crate) fn connections(&mut self, id: NodeId) -> BTreeMap<NodeId, Connection> {
        let Some(running) = self.hosts.running(id).filter(|running| running.links.is_some()) else {
            return BTreeMap::new();
        };
        let members = running.known.list().present.keys().copied();
        let peers: Vec<NodeId> = members.chain(running.known.needed_removed()).collect();
        let connection = |to: NodeId| {
            let round_trip = Duration::from_micros(self.network.between_regions_us((id.0, to.0)));
            (to, Connection { is_open: self.is_connected(id, to), round_trip })
        };
        peers.into_iter().filter(|to| *to != id).map(connection).collect()
    }

    /// Uses the routes that the monitor has chosen.
    pub(crate) fn follow_routes(&mut self, id: NodeId) {
        let local = self.hosts[&id].clock.local(self.env.now());
        let running = self.hosts[&id].up();
        let Some(links) = &mut running.links else { return };
        let routes = running.monitor.links().routes();
        for (to, route) in routes.iter().filter(|(to, route)| links.detours.via(**to) != route.via)
        {
            let how =
                || route.via.map_or("directly".to_owned(), |via| format!("through node {via}"));
            self.env.timeline.note(id, || format!("it sends to node {to} {}", how()));
        }
        for (next, envelope) in
            links.detours.set_routes(local, running.known.list().bootstrap_id, &routes)
        {
            self.send_directly(id, next, DEFAULT_GROUP, &envelope);
        }
    }

    /// Sends the pings of `id` that are due.
    pub(crate) fn ping_peers(&mut self, id: NodeId) {
        if !self.env.scenario.settings.detours {
            return;
        }

        let now = self.env.now();
        for to in self.hosts.ids() {
            let has_small_mtu = self.has_small_mtu(id, to);
            for stream in self.links(id).streams.get_mut(&to).into_iter().flatten() {
                stream.ping_if_due(now, has_small_mtu);
            }
        }
    }

    /// Writes a message to its connection. Returns false if a lost packet blocks that.
    pub(crate) fn passes_connection(
        &mut self,
        from: NodeId,
        to: NodeId,
        priority: Priority,
        len_bytes: usize,
    ) -> bool {
        let now = self.env.now();
        let has_small_mtu = self.has_small_mtu(from, to);
        let Some(links) = &mut self.host(from).up().links else { return true };

        let stream = &mut links.streams.entry(to).or_default()[priority as usize];
        stream.ping_if_due(now, has_small_mtu);
        stream.padding.on_message();
        stream.write(now, len_bytes, has_small_mtu)
    }

    /// Whether `from` has a connection to `to`. Opening one needs both directions, and it ends with
    /// either process.
    fn is_connected(&mut self, from: NodeId, to: NodeId) -> bool {
        let can_open =
            !self.network.is_blocked((from.0, to.0)) && !self.network.is_blocked((to.0, from.0));
        let process = self.hosts.is_up(to).then(|| self.hosts[&to].starts());
        let connected = &mut self.links(from).connected;
        connected.extend(process.filter(|_| can_open).map(|process| (to, process)));
        process.is_some() && connected.get(&to).copied() == process
    }

    /// Sends a message if there is a connection. Returns whether there is one.
    pub(crate) fn send_directly(
        &mut self,
        from: NodeId,
        to: NodeId,
        group: GroupId,
        message: &PeerMessage,
    ) -> bool {
        let is_connected = self.is_connected(from, to);
        if is_connected {
            self.transmit(from, to, group, message);
        }
        is_connected
    }

    /// Sends a message along its route. As in the driver, a request without a connection gets a
    /// response at once.
    pub(crate) fn route(
        &mut self,
        from: NodeId,
        to: NodeId,
        group: GroupId,
        message: &PeerMessage,
    ) {
        let now = self.env.now();
        let local = self.hosts[&from].clock.local(self.env.now());
        let detours = &self.links(from).detours;
        let mut body = Vec::new();
        if detours.via(to).is_some() || Detours::may_keep(message) {
            (now.0, group).encode(&mut body);
            message.encode(&mut body);
        }
        let body = Bytes::from(body);
        let is_queued =
            match detours.via(to).map(|via| (via, detours.wrap(to, message, body.clone()))) {
                Some((via, envelope)) => self.send_directly(from, via, DEFAULT_GROUP, &envelope),
                None => self.send_directly(from, to, group, message),
            };
        self.links(from).detours.keep(local, to, message, &body, is_queued);
        for message in if is_queued { Vec::new() } else { message.unsent() } {
            let response = Local::Report(Input::Peer { from: to, group, message, sent_at: local });
            self.env.timeline.schedule_local(self.hosts[&from].incarnation(), 0, response);
        }
    }

    fn links(&mut self, id: NodeId) -> &mut Links {
        self.host(id).up().links.as_mut().expect("all nodes of a run with detours have them")
    }

    /// Relays or opens an envelope that has arrived at `id` in the message with this number.
    pub(crate) fn on_envelope(
        &mut self,
        id: NodeId,
        neighbor: NodeId,
        number: u64,
        envelope: Envelope,
    ) {
        let incarnation = self.host(id).up().monitor.links().incarnation();
        match envelope.handling(id, incarnation, neighbor) {
            Handling::Relay => {
                coverage_points::RELAYED.reach();
                self.send_directly(
                    id,
                    envelope.to,
                    DEFAULT_GROUP,
                    &PeerMessage::Envelope(envelope),
                );
            }
            Handling::Open => {
                let (sent_at, group, message) =
                    decode_whole(envelope.body).expect("`route` has encoded it");
                if self.accepts(id, envelope.from, envelope.bootstrap_id, &message) {
                    self.receive(id, envelope.from, group, message, Time(sent_at));
                }
            }
            Handling::Drop => {
                self.env.timeline.note(id, || format!("#{number} was for an earlier process"));
            }
        }
    }
}
