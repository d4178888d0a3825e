//! Reads all shards of a linearizable keyspace as they were at one moment, for a backup (ADR 0031).

use super::RedisOptions;
use crate::keyspace::{Keyspace, RequestOptions};
use futures_util::future::{join_all, try_join_all};
use quorate_node::{Origin, Quorum, RedisRequest, RedisResponse};
use quorate_redis_data::{BarrierRequest, Request, Response};
use quorate_resp::Reply;
use quorate_table::{MemoryTables, Snapshot, SnapshotWriter};
use quorate_types::{LogIndex, RequestFailure};
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of attempts to pause the shards, and to read the rows of one shard from the start.
const ATTEMPTS_MAX: u32 = 5;
/// The maximum time between two attempts. It is random, so that two backups do not disturb each other again.
const RETRY_MAX_MS: u64 = 2_000;

/// Why the shards of a keyspace cannot be read at one moment. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum BarrierError {
    #[error("{0}")]
    Request(#[from] RequestFailure),
    #[error("not all shards paused within a second: try again when the cluster is less busy")]
    NoMoment,
    #[error("a shard no longer has the rows of this backup, because its nodes have changed: try again")]
    RowsGone,
}

/// One shard at the moment of a backup. Its replicas keep these rows until this is dropped, at most for an hour.
pub struct ShardBarrier {
    shard: Keyspace,
    backup: u64,
    /// The log index of the barrier. Until the leader has confirmed it, it can be a later one.
    index: LogIndex,
}

impl Keyspace {
    /// Finds a moment after this call, and returns each shard as it was then. Requests wait meanwhile, for about two
    /// commits of the slowest shard, and at most for a second in each attempt.
    ///
    /// # Errors
    /// [`BarrierError`].
    pub async fn barrier(&self) -> Result<Vec<ShardBarrier>, BarrierError> {
        for _ in 0..ATTEMPTS_MAX {
            // A shard without a leader must not let the others pause.
            try_join_all(self.shards().map(async |shard| shard.redis_position().await)).await?;
            let backup = getrandom::u64().unwrap_or(self.node.clock.now().0);
            let barriers = join_all(self.shards().map(|shard| ShardBarrier::begin(shard, backup)))
                .await
                .into_iter()
                .flatten();
            let barriers: Vec<ShardBarrier> =
                join_all(barriers.map(ShardBarrier::confirm)).await.into_iter().flatten().collect();
            if barriers.len() == self.shards.len() {
                return Ok(barriers);
            }
            drop(barriers);
            wait_a_while().await;
        }
        Err(BarrierError::NoMoment)
    }

    async fn execute_step(&self, step: BarrierRequest) -> Result<RedisResponse, RequestFailure> {
        self.execute_once(Request::Barrier(step), RedisOptions::default()).await
    }
}

impl ShardBarrier {
    async fn begin(shard: Keyspace, backup: u64) -> Option<ShardBarrier> {
        // The barrier may be logged even if there is no response.
        let mut barrier = ShardBarrier { shard, backup, index: LogIndex(0) };
        barrier.index = barrier.shard.execute_step(BarrierRequest::Begin { backup }).await.ok()?.seen;
        Some(barrier)
    }

    async fn confirm(mut self) -> Option<ShardBarrier> {
        let response = self.shard.execute_step(BarrierRequest::Resume { upto: self.index }).await.ok()?;
        let Response::Replies(replies) = response.body else { return None };
        let [Reply::Integer(index)] = replies[..] else { return None };
        self.index = LogIndex(index.cast_unsigned());
        Some(self)
    }

    /// Copies the rows into memory: from this node if it has them, or else from the leader.
    ///
    /// # Errors
    /// [`BarrierError`] if no node sends all of them.
    pub async fn rows(self) -> Result<Arc<dyn Snapshot>, BarrierError> {
        let mut attempts = 1..ATTEMPTS_MAX;
        loop {
            match self.try_to_read(attempts.start.into()).await {
                Err(_) if attempts.next().is_some() => wait_a_while().await,
                outcome => return outcome,
            }
        }
    }

    async fn try_to_read(&self, reader: u64) -> Result<Arc<dyn Snapshot>, BarrierError> {
        let mut rows = SnapshotWriter::new(Box::new(MemoryTables::new()));
        loop {
            let step = BarrierRequest::Read { barrier: self.index, reader, chunk: rows.next_sequence() };
            let Response::Rows { rows: chunk, .. } = self.shard.execute_step(step).await?.body else {
                return Err(BarrierError::RowsGone);
            };
            if rows.store(&chunk).map_err(|_| BarrierError::RowsGone)? {
                return Ok(rows.finish().map_err(|_| BarrierError::RowsGone)?.snapshot());
            }
        }
    }
}

impl Drop for ShardBarrier {
    /// Nobody waits for the response.
    fn drop(&mut self) {
        let origin = Origin::Here(self.shard.node.shared.waiters.register().0.sequence);
        let body = Request::Barrier(BarrierRequest::End { backup: self.backup });
        let request = RedisRequest::new(origin, body, self.shard.deadline(RequestOptions::default()));
        let _ = self.shard.submit(request, Quorum::default());
    }
}

async fn wait_a_while() {
    tokio::time::sleep(Duration::from_millis(getrandom::u64().unwrap_or(0) % RETRY_MAX_MS)).await;
}
