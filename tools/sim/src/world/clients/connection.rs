//! What a client has seen of shards with leaders, on its connection to one node.

use quorate_redis_data::{ShardRequest, ShardResponse};
use quorate_router::{CallId, ShardPositions};
use quorate_types::{GroupId, LogIndex};
use std::collections::BTreeMap;

#[derive(Clone, Default)]
pub(crate) struct Connection {
    /// What the router has recorded.
    pub positions: ShardPositions,
    /// What stale reads must show. This does not depend on the router.
    floors: BTreeMap<GroupId, LogIndex>,
    /// The requests whose responses the client will see, with the shards of their transactions.
    calls: BTreeMap<CallId, Vec<GroupId>>,
}

impl Connection {
    pub fn floor(&self, shard: GroupId) -> LogIndex {
        self.floors.get(&shard).copied().unwrap_or_default()
    }

    pub fn on_request(&mut self, keyspace: GroupId, call: CallId, body: &ShardRequest) {
        let shards = match body {
            ShardRequest::Coordinate(transaction) => {
                transaction.steps.keys().map(|shard| keyspace.shard(*shard)).collect()
            }
            ShardRequest::Commands(commands) | ShardRequest::Transaction { commands, .. }
                if commands.iter().any(|command| command.keys().next().is_some()) =>
            {
                Vec::new()
            }
            _ => return,
        };
        self.calls.insert(call, shards);
    }

    /// `shard` has responded at the index `seen`. `newest` returns the last applied index of a
    /// shard.
    pub fn on_response(
        &mut self,
        call: CallId,
        shard: GroupId,
        body: &ShardResponse,
        seen: LogIndex,
        mut newest: impl FnMut(GroupId) -> LogIndex,
    ) {
        match (self.calls.remove(&call), body) {
            (Some(shards), ShardResponse::Committed(_)) => {
                self.floors.extend(shards.into_iter().map(|shard| (shard, newest(shard))));
            }
            (Some(_), ShardResponse::Replies(_)) => {
                self.floors.insert(shard, seen.max(self.floor(shard)));
            }
            _ => {}
        }
    }
}
