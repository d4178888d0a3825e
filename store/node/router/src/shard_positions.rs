//! What a connection has seen of each shard, so that its stale reads never go back (ADR 0048).
//!
//! **Invariant:** a position is only compared with the log of its own shard. A new shard needs
//! none: its first state contains all that its parent has shown of its keys.

use quorate_redis_data::{ShardRequest, ShardResponse};
use quorate_types::{LogIndex, bug, reach};
use std::collections::{BTreeMap, BTreeSet};

/// The log positions that a connection has seen, in a keyspace whose shards have leaders.
#[derive(Clone, Default, Debug)]
pub struct ShardPositions {
    seen: BTreeMap<usize, LogIndex>,
    /// The shards of its cross-shard transactions. The coordinator does not report their positions.
    unknown: BTreeSet<usize>,
}

impl ShardPositions {
    /// The position that a stale read must show. `None`: the read must be linearizable.
    pub(crate) fn required(&self, shard: usize) -> Option<LogIndex> {
        let mut seen = self.seen.get(&shard).copied();
        bug!(SHARD_POSITION_IGNORED, seen = None);
        reach!(
            "router: a read followed a transaction whose position was unknown",
            if self.unknown.contains(&shard)
        );
        (!self.unknown.contains(&shard)).then(|| seen.unwrap_or_default())
    }

    pub(crate) fn on_request(&mut self, body: &ShardRequest) {
        bug!(OWN_TRANSACTION_MISSED, return);
        if let ShardRequest::Coordinate(transaction) = body {
            self.unknown.extend(transaction.steps.keys());
        }
    }

    pub(crate) fn note(&mut self, shard: usize, seen: LogIndex) {
        let position = self.seen.entry(shard).or_default();
        *position = seen.max(*position);
    }

    pub(crate) fn on_response(&mut self, shard: usize, body: &ShardResponse, seen: LogIndex) {
        self.note(shard, seen);
        if matches!(body, ShardResponse::Replies(_)) {
            self.unknown.remove(&shard);
        }
    }
}
