//! Routes messages around broken links, with the code of production.

use crate::world::{Local, World, coverage_points};
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::links::{Connection, Detours, Envelope, Handling};
use quorate_node::{Input, PeerMessage};
use quorate_types::codec::{Codec, decode_whole};
use quorate_types::{Bytes, GroupId, NodeId, Time};
use std::collections::BTreeMap;
use std::time::Duration;

/// The links of a running node.
pub struct Links {
    detours: Detours,
    /// The processes of peers to which it has opened a connection.
    connected: BTreeMap<NodeId, u64>,
    /// In simulated time.
    pub started_at: Time,
}

impl Links {
    #[must_use]
    pub fn new(me: NodeId, started_at: Time) -> Links {
        Links { detours: Detours::new(me), connected: BTreeMap::new(), started_at }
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
