//! The routers that run on all hosts, and their requests to shards.

use crate::client::{RedisCall, RequestId};
use crate::world::clients::backup::BackupReader;
use crate::world::clients::connection::Connection;
use crate::world::environment::event::Timer;
use quorate_node::declaration::Declarations;
use quorate_router::{CallId, Retry, Router, Routing};
use quorate_types::{GroupId, LogIndex, NodeId, RequestFailure, VersionVector};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Requests to a single shard have ids above this number. All others have lower ids.
pub(crate) const FIRST_SHARD: RequestId = 1 << 42;

/// The router for the request of a client.
pub(crate) struct Routed {
    pub router: Router,
    /// Unlike in the driver, each router begins with the shards in the catalog. So more requests
    /// assume old ranges.
    pub routing: Arc<Routing>,
    pub node: NodeId,
    /// The id of the keyspace.
    pub id: GroupId,
    pub has_leader: bool,
    /// Clients add this to the log indexes of the keyspace. So they see higher ones after a
    /// conversion.
    pub first_position: u64,
    pub is_write: bool,
    /// The failure of further requests to shards, if the keyspace has stopped serving on the node
    /// since the request began.
    pub retired: Option<RequestFailure>,
    /// Whether the deletion of the keyspace was complete when the request began.
    pub is_after_delete: bool,
    /// Whether a conversion had replaced the keyspace when the request began.
    pub is_after_switch: bool,
    /// What the client requires. The oracle gets it from here, not from the router.
    pub seen: LogIndex,
    pub max_staleness: Option<Duration>,
    /// Replaces `seen` if the keyspace is sharded.
    pub connection: Option<Connection>,
    /// The timeout of each request to a shard.
    pub timeout: Duration,
    pub timer: Timer,
    /// What replicas without a leader have shown. The client has seen it once it has its response.
    pub shown: BTreeMap<GroupId, VersionVector>,
    pub backup: Option<BackupReader>,
}

/// The request of a client that is repeated while a fence refuses it.
pub(crate) struct Repeated {
    pub retry: Retry,
    pub node: NodeId,
    pub call: RedisCall,
    /// The keyspace of the last attempt.
    pub id: GroupId,
}

#[derive(Default)]
pub(crate) struct Routers {
    /// By the requests of the clients.
    pub repeated: BTreeMap<RequestId, Repeated>,
    /// By the requests of the clients.
    running: BTreeMap<RequestId, Routed>,
    /// For each request to a shard, the request of the client and the router's name for it.
    calls: BTreeMap<RequestId, (RequestId, CallId)>,
    /// By client, node and id of the keyspace.
    pub connections: BTreeMap<(u64, NodeId, GroupId), Connection>,
    last: u64,
}

impl Routers {
    pub fn insert(&mut self, request: RequestId, routed: Routed) {
        self.running.insert(request, routed);
    }

    pub fn remove(&mut self, request: RequestId) -> Option<Routed> {
        self.running.remove(&request)
    }

    /// Returns the id of a new request to a shard.
    pub fn add_call(&mut self, request: RequestId, call: CallId) -> RequestId {
        self.last += 1;
        self.calls.insert(FIRST_SHARD + self.last, (request, call));
        FIRST_SHARD + self.last
    }

    pub fn find_call(&self, request: RequestId, call: CallId) -> Option<RequestId> {
        self.calls.iter().find(|(_, other)| **other == (request, call)).map(|(id, _)| *id)
    }

    /// Removes a request to a shard. Returns the request of its client, and the router's name for
    /// it.
    pub fn remove_call(&mut self, id: RequestId) -> Option<(RequestId, CallId)> {
        self.calls.remove(&id)
    }

    /// Whether the router of a request has not ended yet.
    pub fn is_running(&self, request: RequestId) -> bool {
        self.running.contains_key(&request)
    }

    /// Marks the requests at `node` whose keyspace no longer serves there.
    pub fn retire(&mut self, node: NodeId, declarations: &Declarations) {
        for routed in self.running.values_mut().filter(|routed| routed.node == node) {
            if declarations.iter().all(|serving| serving.id != routed.id) {
                let is_fenced = declarations
                    .hosted()
                    .any(|hidden| hidden.id == routed.id && hidden.restrictions.stage.is_closed());
                let failure =
                    if is_fenced { RequestFailure::Fenced } else { RequestFailure::NoKeyspace };
                routed.retired.get_or_insert(failure);
            }
        }
    }

    /// A keyspace has another declaration at `node`.
    pub fn declare(&self, node: NodeId, keyspace: &quorate_node::declaration::Keyspace) {
        for routed in
            self.running.values().filter(|routed| (routed.node, routed.id) == (node, keyspace.id))
        {
            routed.routing.declare(keyspace.shard_map(), keyspace.shard_set());
        }
    }

    /// The routers of this node are gone.
    pub fn abort_at(&mut self, node: NodeId) {
        self.connections.retain(|(_, to, _), _| *to != node);
        self.repeated.retain(|_, repeated| repeated.node != node);
        self.running.retain(|_, routed| routed.node != node);
        self.calls.retain(|_, (request, _)| self.running.contains_key(request));
    }
}
