//! Session tokens of leaderless keyspaces, as in the driver. A request contains what its client has seen, and the
//! response contains what it sees now.

use super::World;
use super::requests::FIRST_PROBE;
use crate::client::{RequestId, client_of};
use crate::violation::Invariant;
use quorate_leaderless::Leaderless;
use quorate_node::declaration::Durability;
use quorate_node::{RedisResponse, Replica};
use quorate_redis_data::{Request, Response};
use quorate_types::{GroupId, NodeId};

impl World {
    /// The durability of a shard whose clients use session tokens. `None` if they do not.
    fn durability_seen(&self, group: GroupId) -> Option<Durability> {
        let mut with_tokens = self.env.scenario.leaderless.iter().filter(|settings| settings.session_tokens);
        let settings = with_tokens.find(|of| self.env.keyspaces.shards(of.keyspace()).contains(&group))?;
        Some(settings.durability)
    }

    /// The client of a request, unless the simulator itself sent it.
    fn client(&self, request: RequestId) -> Option<u64> {
        let request = self.requests.divided.whole(request);
        (request < FIRST_PROBE).then(|| client_of(&self.env.scenario.operations, request))
    }

    /// Adds the session token of the client to a request, if it has one.
    pub(super) fn in_session(&self, group: GroupId, request: RequestId, body: Request) -> Request {
        let client = self.durability_seen(group).and_then(|_| self.client(request));
        let Some(client) = client else { return body };
        let seen = self.sessions.get(&(client, group)).cloned().unwrap_or_default();
        Request::Session { seen, request: Box::new(body) }
    }

    /// Checks and updates the session of a client when it gets a response. The responding node, which can be a
    /// different one than `node`, must have everything that the client has seen before.
    pub(super) fn note_seen(
        &mut self,
        node: NodeId,
        group: GroupId,
        request: RequestId,
        answer: &mut RedisResponse,
    ) {
        let Some(client) = self.client(request) else { return };
        let body = std::mem::replace(&mut answer.body, Response::Replies(Vec::new()));
        let Response::Session { shown, response } = body else {
            answer.body = body;
            return;
        };
        answer.body = *response;
        let seen = self.sessions.insert((client, group), shown).unwrap_or_default();
        // The other node may have crashed since it responded.
        let is_here = self.responder.is_none() || self.durability_seen(group) == Some(Durability::Disk);
        if self.env.members_change() || !is_here {
            return;
        }
        let node = self.responder.unwrap_or(node);
        let running = self.hosts.running(node);
        let core = running.and_then(|running| running.replica(group)).map(Replica::core);
        if let Some(core) = core.filter(|core| !core.covers(&seen)) {
            let version = core.version();
            let words = format!(
                "client {client} has seen {seen}, but node {node} responds although it has {version}"
            );
            self.env.break_promise(Invariant::Sessions, words);
        }
    }

    /// Checks that no session refers to lost data: if no node is lost, all replicas have everything that any session
    /// has seen.
    pub(super) fn check_sessions(&mut self, core: &[NodeId]) {
        if self.env.members_change() || core.len() < self.hosts.len() {
            return;
        }
        let nodes = || core.iter().filter_map(|id| Some((*id, self.hosts.running(*id)?)));
        let is_durable = |group: GroupId| self.durability_seen(group) == Some(Durability::Disk);
        let lacking = self.sessions.iter().filter(|((_, group), _)| is_durable(*group)).find_map(
            |((client, group), seen)| {
                let replicas = nodes().filter_map(|(id, node)| Some((id, node.replica(*group)?.core())));
                let lacks = |core: &Leaderless| core.has_data() && !core.covers(seen);
                let (node, core) = replicas.filter(|(_, core)| lacks(core)).min_by_key(|(node, _)| *node)?;
                let version = core.version();
                Some(format!("in the end, node {node} has {version}, but client {client} has seen {seen}"))
            },
        );
        if let Some(words) = lacking {
            self.env.break_promise(Invariant::Sessions, words);
        }
    }
}
