//! Session tokens of leaderless keyspaces. Clients keep the tokens that routers return. Separately,
//! this module records what replicas have shown to each client, and checks that none of it is
//! missing later.

use crate::scenario::Keyspace;
use crate::violation::Invariant;
use crate::world::environment::Environment;
use crate::world::nodes::hosts::Hosts;
use quorate_leaderless::Leaderless;
use quorate_node::declaration::Durability;
use quorate_node::{Input, PeerMessage, RedisMessage, Replica};
use quorate_redis_data::ShardResponse;
use quorate_router::{SeenConversions, SeenUpdates};
use quorate_types::{GroupId, NodeId, VersionVector};
use std::collections::BTreeMap;

/// The weakest durability of a shard whose clients use session tokens. `None` if they do not.
fn durability_seen(group: GroupId, env: &Environment) -> Option<Durability> {
    let mut with_tokens = env.scenario.leaderless.iter().filter(|settings| settings.session_tokens);
    let settings =
        with_tokens.find(|settings| env.keyspaces.shards(settings.keyspace()).contains(&group))?;
    Some(if env.scenario.may_be_in_memory(settings.keyspace()) {
        Durability::Memory
    } else {
        Durability::Disk
    })
}

/// A client and a shard.
type Session = (u64, GroupId);

#[derive(Default)]
pub struct Sessions {
    /// What each client with a session token has seen of each shard.
    seen: BTreeMap<Session, VersionVector>,
    /// By client and id of the keyspace.
    tokens: BTreeMap<(u64, GroupId), SeenUpdates>,
    /// The other part of each client's token.
    conversions: BTreeMap<u64, SeenConversions>,
    responder: Option<NodeId>,
}

impl Sessions {
    /// Called before any node handles an input.
    pub fn on_input(&mut self, input: &Input) {
        self.responder = match input {
            Input::Peer {
                from,
                message: PeerMessage::Redis(RedisMessage::Response { .. }),
                ..
            } => Some(*from),
            _ => None,
        };
    }

    /// The node whose response is being forwarded to a client in the current step.
    #[must_use]
    pub fn responder(&self) -> Option<NodeId> {
        self.responder
    }

    /// The token of a client, if the clients of this keyspace use tokens.
    #[must_use]
    pub fn token(&self, client: u64, keyspace: GroupId, env: &Environment) -> Option<SeenUpdates> {
        // A client keeps its token for a replaced keyspace, which a node that is cut off can still
        // serve.
        let held = self.tokens.get(&(client, keyspace)).cloned();
        held.or_else(|| durability_seen(keyspace, env).map(|_| SeenUpdates::default()))
    }

    /// The conversions in the token of a client, if the clients of this keyspace use tokens.
    pub fn conversions(
        &mut self,
        client: u64,
        keyspace: Keyspace,
        env: &Environment,
    ) -> Option<&mut SeenConversions> {
        let mut all = env.scenario.leaderless.iter();
        let has_tokens =
            all.any(|settings| settings.session_tokens && settings.keyspace() == keyspace);
        has_tokens.then(|| self.conversions.entry(client).or_default())
    }

    /// A client gets a response with this token. Its shards have `shown` these updates.
    pub fn on_response(
        &mut self,
        client: u64,
        keyspace: GroupId,
        token: SeenUpdates,
        shown: BTreeMap<GroupId, VersionVector>,
    ) {
        self.tokens.insert((client, keyspace), token);
        self.seen.extend(shown.into_iter().map(|(group, shown)| ((client, group), shown)));
    }

    /// Removes the updates that a response shows, if it belongs to a session.
    pub fn take_shown(body: &mut ShardResponse) -> Option<VersionVector> {
        let ShardResponse::Session { shown, response } = body else { return None };
        let shown = std::mem::take(shown);
        *body = std::mem::replace(response, ShardResponse::Done);
        Some(shown)
    }

    /// Checks that the responding node, which can be a different one than `node`, has everything
    /// that the client has seen before.
    pub fn check_responder(
        &self,
        session: Session,
        node: NodeId,
        hosts: &Hosts,
        env: &mut Environment,
    ) {
        let (client, group) = session;
        let seen = self.seen.get(&session).cloned().unwrap_or_default();
        // The other node may have crashed since it responded.
        let is_here =
            self.responder.is_none() || durability_seen(group, env) == Some(Durability::Disk);
        if env.members_change() || !is_here {
            return;
        }
        let node = self.responder.unwrap_or(node);
        let core =
            hosts.running(node).and_then(|running| running.replica(group)).map(Replica::core);
        if let Some(core) = core.filter(|core| !core.covers(&seen)) {
            let version = core.version();
            let description = format!(
                "client {client} has seen {seen}, but node {node} responds although it has {version}"
            );
            env.report_violation(Invariant::Sessions, description);
        }
    }

    /// Checks that no session refers to lost data: if no node is lost, all replicas have everything
    /// that any session has seen.
    pub fn check(&self, core: &[NodeId], hosts: &Hosts, env: &mut Environment) {
        if env.members_change() || core.len() < hosts.len() {
            return;
        }
        let nodes = || core.iter().filter_map(|id| Some((*id, hosts.running(*id)?)));
        let is_durable = |group: GroupId| durability_seen(group, env) == Some(Durability::Disk);
        let lacking = self.seen.iter().filter(|((_, group), _)| is_durable(*group)).find_map(
            |((client, group), seen)| {
                let replicas =
                    nodes().filter_map(|(id, node)| Some((id, node.replica(*group)?.core())));
                let lacks = |core: &Leaderless| core.has_data() && !core.covers(seen);
                let (node, core) =
                    replicas.filter(|(_, core)| lacks(core)).min_by_key(|(node, _)| *node)?;
                let version = core.version();
                Some(format!(
                    "in the end, node {node} has {version}, but client {client} has seen {seen}"
                ))
            },
        );
        if let Some(description) = lacking {
            env.report_violation(Invariant::Sessions, description);
        }
    }
}
