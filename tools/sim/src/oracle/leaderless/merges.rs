//! **Convergence** of values that only grow: at the end, sets, bitmaps, best scores and
//! HyperLogLogs include every acknowledged write. A value includes a write if repeating it changes
//! nothing.

use super::requests::OpenRequest;
use crate::oracle::broken::{Check, broken};
use crate::violation::Invariant;
use quorate_node::{RedisResponse, Replica};
use quorate_redis_data::{Command, ShardRequest, ShardResponse, UnixMs};
use quorate_resp::Reply;
use quorate_types::{Dot, NodeId};

/// The acknowledged writes, with their updates.
#[derive(Default)]
pub(super) struct Merges(Vec<(Dot, Command)>);

impl Merges {
    pub(super) fn on_response(&mut self, open: &OpenRequest, response: &RedisResponse) {
        let ShardRequest::Transaction { commands, .. } = &open.body else { return };
        let [write, renewal, ..] = &commands[..] else { return };
        let is_done = matches!(&response.body, ShardResponse::Replies(replies) if matches!(replies[..], [Reply::Array(_)]));
        // Clients use `PEXPIRE` for the keys that expire during the run.
        let is_lasting = renewal.spec().name == "expire";
        if is_done && is_lasting && ["sadd", "setbit", "zadd", "pfadd"].contains(&write.spec().name)
        {
            self.0.extend(open.written.map(|dot| (dot, write.clone())));
        }
    }

    /// Another check covers the updates that the replica lacks.
    pub(super) fn check_end(&self, node: NodeId, replica: &Replica) -> Check {
        let mut dataset = replica.data().dataset().clone();
        let before = dataset.state_hash();
        for (dot, write) in self.0.iter().filter(|(dot, _)| replica.core().version().contains(*dot))
        {
            dataset.evaluate(UnixMs(0), 0, write);
            if dataset.state_hash() != before {
                let words = write.arguments().join(&b' ');
                let write = String::from_utf8_lossy(&words);
                return broken(
                    Invariant::Convergence,
                    format!(
                        "At the end, node {node} has the update {dot}, but has lost its `{write}`."
                    ),
                );
            }
        }
        Ok(())
    }
}
