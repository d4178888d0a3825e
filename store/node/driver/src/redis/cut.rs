//! Reads all parts of a linearizable keyspace as they were at one moment, for a backup (ADR 0031).

use super::RedisOptions;
use crate::keyspace::{Keyspace, RequestOptions};
use futures_util::future::{join_all, try_join_all};
use quorate_node::{Origin, Quorum, RedisRequest, RedisResponse};
use quorate_redis_data::{CutRequest, Request, Response};
use quorate_resp::Reply;
use quorate_table::{MemoryTables, Snapshot, SnapshotWriter};
use quorate_types::{LogIndex, RequestFailure};
use std::sync::Arc;
use std::time::Duration;

/// How often the parts are paused, and how often the rows of one are read from the start.
const ATTEMPTS_MAX: u32 = 5;
/// The maximum time between two attempts. It is random, so that two backups do not disturb each other again.
const RETRY_MAX_MS: u64 = 2_000;

/// Why the parts of a keyspace cannot be read at one moment. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum CutError {
    #[error("{0}")]
    Request(#[from] RequestFailure),
    #[error("not all parts paused within a second: try again when the cluster is less busy")]
    NoMoment,
    #[error("a part no longer has the rows of this backup, because its nodes have changed: try again")]
    RowsGone,
}

/// One part at the moment of a backup. Its replicas keep these rows until this is dropped, at most for an hour.
pub struct PartCut {
    part: Keyspace,
    backup: u64,
    /// The log index of the cut. Until the leader has confirmed it, it can be a later one.
    index: LogIndex,
}

impl Keyspace {
    /// Finds a moment after this call, and returns each part as it was then. Requests wait meanwhile, for about two
    /// commits of the slowest part, and at most for a second in each attempt.
    ///
    /// # Errors
    /// [`CutError`].
    pub async fn cut(&self) -> Result<Vec<PartCut>, CutError> {
        for _ in 0..ATTEMPTS_MAX {
            // A part without a leader must not let the others pause.
            try_join_all(self.shards().map(async |part| part.redis_position().await)).await?;
            let backup = getrandom::u64().unwrap_or(self.node.clock.now().0);
            let cuts =
                join_all(self.shards().map(|part| PartCut::begin(part, backup))).await.into_iter().flatten();
            let cuts: Vec<PartCut> =
                join_all(cuts.map(PartCut::confirm)).await.into_iter().flatten().collect();
            if cuts.len() == self.shards.len() {
                return Ok(cuts);
            }
            drop(cuts);
            wait_a_while().await;
        }
        Err(CutError::NoMoment)
    }

    async fn execute_step(&self, step: CutRequest) -> Result<RedisResponse, RequestFailure> {
        self.execute_once(Request::Cut(step), RedisOptions::default()).await
    }
}

impl PartCut {
    async fn begin(part: Keyspace, backup: u64) -> Option<PartCut> {
        // The cut may be logged even if there is no response.
        let mut cut = PartCut { part, backup, index: LogIndex(0) };
        cut.index = cut.part.execute_step(CutRequest::Begin { backup }).await.ok()?.seen;
        Some(cut)
    }

    async fn confirm(mut self) -> Option<PartCut> {
        let response = self.part.execute_step(CutRequest::Resume { upto: self.index }).await.ok()?;
        let Response::Replies(replies) = response.body else { return None };
        let [Reply::Integer(index)] = replies[..] else { return None };
        self.index = LogIndex(index.cast_unsigned());
        Some(self)
    }

    /// Copies the rows into memory: from this node if it has them, or else from the leader.
    ///
    /// # Errors
    /// [`CutError`] if no node sends all of them.
    pub async fn rows(self) -> Result<Arc<dyn Snapshot>, CutError> {
        let mut attempts = 1..ATTEMPTS_MAX;
        loop {
            match self.try_to_read(attempts.start.into()).await {
                Err(_) if attempts.next().is_some() => wait_a_while().await,
                outcome => return outcome,
            }
        }
    }

    async fn try_to_read(&self, reader: u64) -> Result<Arc<dyn Snapshot>, CutError> {
        let mut rows = SnapshotWriter::new(Box::new(MemoryTables::new()));
        loop {
            let step = CutRequest::Read { cut: self.index, reader, piece: rows.next_sequence() };
            let Response::Rows { rows: piece, .. } = self.part.execute_step(step).await?.body else {
                return Err(CutError::RowsGone);
            };
            if rows.store(&piece).map_err(|_| CutError::RowsGone)? {
                return Ok(rows.finish().map_err(|_| CutError::RowsGone)?.snapshot());
            }
        }
    }
}

impl Drop for PartCut {
    /// Nobody waits for the response.
    fn drop(&mut self) {
        let origin = Origin::Here(self.part.node.shared.waiters.register().0.sequence);
        let body = Request::Cut(CutRequest::End { backup: self.backup });
        let request = RedisRequest::new(origin, body, self.part.deadline(RequestOptions::default()));
        let _ = self.part.submit(request, Quorum::default());
    }
}

async fn wait_a_while() {
    tokio::time::sleep(Duration::from_millis(getrandom::u64().unwrap_or(0) % RETRY_MAX_MS)).await;
}
