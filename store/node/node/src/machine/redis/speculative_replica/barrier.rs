//! Finds one moment for a backup of all shards of a keyspace.
//!
//! **Problem:** the shards have logs of their own. Saved one after the other, they could show a write without an
//! earlier one, or half of a transaction.
//!
//! **Idea:** two rounds. First, each leader logs a *barrier* entry, and pauses. All replicas keep their rows as they
//! are at this entry (`backups`). When all shards have done that, each leader confirms that it has logged nothing
//! since, and resumes. So all shards had exactly these rows at the moment between the rounds (ADR 0031).
//!
//! **Invariant:** only the confirmation decides whether a barrier counts. The pause makes it likely, and ends by
//! itself.

use super::SpeculativeReplica;
use super::execution::Batch;
use crate::coverage_points;
use crate::machine::redis::entry::EntryKind;
use quorate_redis_data::{BarrierRequest, ShardResponse};
use quorate_types::{LogIndex, Time, bug};
use std::time::Duration;

/// How long a shard waits for the barriers of the others.
const PAUSE_MAX: Duration = Duration::from_secs(1);

impl SpeculativeReplica {
    /// The log index of the barrier, if it is the last entry that the data contains.
    pub(super) fn barrier(&self) -> Option<LogIndex> {
        self.rows.barrier().filter(|_| self.in_flight.is_empty())
    }

    /// Executes a step of a backup.
    pub(super) fn execute_barrier(&self, request: &BarrierRequest, batch: &mut Batch) -> ShardResponse {
        batch.kind = match request {
            BarrierRequest::Begin { backup } => EntryKind::Barrier(*backup),
            BarrierRequest::End { backup } => EntryKind::EndBarrier(*backup),
            BarrierRequest::Resume { upto } => return ShardResponse::Barrier(self.confirm_barrier(*upto)),
            // The machine has already searched its backups for these rows.
            BarrierRequest::Read { .. } => return ShardResponse::RowsGone,
        };
        ShardResponse::Done
    }

    /// Like all responses, this one is held until it is certain that this node led when it was executed.
    fn confirm_barrier(&self, upto: LogIndex) -> Option<LogIndex> {
        let mut barrier = self.barrier().filter(|barrier| *barrier <= upto);
        bug!(BackupUnconfirmed, barrier = Some(upto));
        if barrier.is_none() {
            coverage_points::BARRIER_TOO_OLD.reach();
        }
        barrier
    }

    /// An entry of this kind was proposed.
    pub(super) fn pause_after(&mut self, now: Time, kind: EntryKind) {
        bug!(BackupUnconfirmed, return);
        if matches!(kind, EntryKind::Barrier(_)) {
            self.queue.pause_until(now + PAUSE_MAX);
        }
    }
}
