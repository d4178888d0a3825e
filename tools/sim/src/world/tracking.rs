//! Connects the [`Caches`] of each node with its state machines, its timer and the network.

use crate::world::clients::caches::{Caches, Outbox, TICK_NS};
use crate::world::nodes::host::Host;
use crate::world::{Local, World};
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::{PeerMessage, RedisResponse, ToMachine};
use quorate_redis_data::pubsub;
use quorate_types::NodeId;

impl World {
    /// Gives a node that has started its clients that cache, if the scenario has any. It has no
    /// shards yet.
    pub(crate) fn start_caches(&mut self, id: NodeId) {
        if !self.env.scenario.redis.as_ref().is_some_and(|redis| redis.tracking) {
            return;
        }
        let host = &mut self.hosts[&id];
        host.up().caches = Some(Caches::new(host.starts()));
        self.env.timeline.schedule_local(host.incarnation(), TICK_NS, Local::Caches);
    }

    pub(crate) fn tick_caches(&mut self, id: NodeId) {
        let is_any_paused = self.hosts.iter().any(Host::is_paused);
        let host = &mut self.hosts[&id];
        let env = &mut self.env;
        env.timeline.schedule_local(host.incarnation(), TICK_NS, Local::Caches);
        let local = host.clock.local(env.now());
        let running = host.up();
        let Some(caches) = &mut running.caches else { return };
        // Members that never change are in no list.
        let listed = &running.known.list().present;
        let mut peers = env.initial_members();
        if !listed.is_empty() {
            peers = listed.keys().copied().collect();
        }
        let peers = peers.into_iter().filter(|other| *other != id).collect();
        let (messages, reads) = caches.tick(id, local, &peers, env);
        caches.check(id, is_any_paused, env);
        for (group, request) in reads {
            if host.up().has_opened(group) {
                host.send_to_redis(group, ToMachine::Execute { requests: vec![request] }, env);
            }
        }
        self.send_pubsub(id, messages);
    }

    /// Handles the result of a read of a client that caches.
    pub(crate) fn on_cache_read(
        &mut self,
        id: NodeId,
        sequence: u64,
        response: Option<&RedisResponse>,
    ) {
        self.host(id)
            .up()
            .caches
            .iter_mut()
            .for_each(|caches| caches.on_response(sequence, response));
    }

    pub(crate) fn on_pubsub(&mut self, id: NodeId, from: NodeId, message: pubsub::PeerMessage) {
        let local = self.hosts[&id].clock.local(self.env.now());
        let messages = self
            .host(id)
            .up()
            .caches
            .as_mut()
            .map(|caches| caches.on_message(local, from, message));
        self.send_pubsub(id, messages.unwrap_or_default());
    }

    /// Sends the messages about changed keys that a step of a state machine has caused.
    pub(crate) fn send_changes(&mut self, id: NodeId) {
        let messages = self.host(id).up().caches.as_ref().map(Caches::take_unsent);
        self.send_pubsub(id, messages.unwrap_or_default());
    }

    fn send_pubsub(&mut self, id: NodeId, messages: Outbox) {
        for (to, message) in messages {
            self.send(id, to, DEFAULT_GROUP, &PeerMessage::PubSub(message));
        }
    }
}
