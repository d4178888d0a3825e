//! Finds one moment for a backup of all shards of a keyspace.
//!
//! **Problem:** the shards have logs of their own. Saved one after the other, they could show a
//! write without an earlier one, or half of a transaction.
//!
//! **Idea:** two rounds. First, each leader logs a *barrier* entry, and pauses. All replicas keep
//! their rows as they are at this entry (`backups`). When all shards have done that, each leader
//! confirms that it has logged nothing since, and resumes. So all shards had exactly these rows at
//! the moment between the rounds (ADR 0031).
//!
//! **Invariant:** only the confirmation decides whether a barrier counts. The pause makes it
//! likely, and ends by itself.
//!
//! **Invariant:** a backup that has paused shards never waits for another backup. Else, each could
//! hold a shard that the other needs.

use super::SpeculativeReplica;
use super::execution::Batch;
use crate::coverage_points;
use crate::machine::input::MachineEffect;
use crate::machine::redis::entry::EntryKind;
use crate::messages::redis_messages::{Origin, RedisRequest, RedisResponse};
use quorate_redis_data::{BarrierRequest, ShardRequest, ShardResponse};
use quorate_types::{LogIndex, Time, bug};
use std::time::Duration;

/// How long a shard waits for the barriers of the others.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Whether the request asks for a barrier.
pub(super) fn begins(request: &RedisRequest) -> bool {
    matches!(request.body, ShardRequest::Barrier(BarrierRequest::Begin { .. }))
}

impl SpeculativeReplica {
    /// The log index of the barrier, if it is the last entry that the data contains.
    pub(super) fn barrier(&self) -> Option<LogIndex> {
        self.rows.barrier().filter(|_| self.in_flight.is_empty())
    }

    /// Executes a step of a backup.
    pub(super) fn execute_barrier(
        &self,
        request: &BarrierRequest,
        batch: &mut Batch,
    ) -> ShardResponse {
        batch.kind = match request {
            BarrierRequest::Begin { backup } => EntryKind::Barrier(*backup),
            BarrierRequest::End { backup } => EntryKind::EndBarrier(*backup),
            BarrierRequest::Resume { upto } => {
                return ShardResponse::Barrier(self.confirm_barrier(*upto));
            }
            // The machine has already searched its backups for these rows.
            BarrierRequest::Read { .. } => return ShardResponse::RowsGone,
        };
        ShardResponse::Done
    }

    /// Like all responses, this one is held until it is certain that this node led when it was
    /// executed.
    fn confirm_barrier(&self, upto: LogIndex) -> Option<LogIndex> {
        let is_whole = !self.dataset.is_partly_merged();
        let mut barrier = self.barrier().filter(|barrier| *barrier <= upto && is_whole);
        bug!(BACKUP_UNCONFIRMED, barrier = Some(upto));
        if barrier.is_none() {
            coverage_points::BARRIER_TOO_OLD.reach();
        }
        barrier
    }

    /// An entry of this kind was proposed.
    pub(super) fn pause_after(&mut self, now: Time, kind: EntryKind, out: &mut Vec<MachineEffect>) {
        bug!(BACKUP_UNCONFIRMED, return);
        if matches!(kind, EntryKind::Barrier(_)) {
            self.queue.pause_at_barrier(now + PAUSE_MAX);

            // A backup must not wait for another one, so their requests are refused.
            let others: Vec<_> = self
                .queue
                .iter()
                .filter(|request| begins(request))
                .map(|request| request.origin)
                .collect();
            for origin in others {
                self.refuse_barrier(origin, out);
            }
            self.queue.retain(|request| !begins(request));
        }
    }

    /// Another backup has paused the shard.
    pub(super) fn refuse_barrier(&mut self, origin: Origin, out: &mut Vec<MachineEffect>) {
        let response = RedisResponse::new(ShardResponse::Barrier(None), LogIndex(0));
        self.respond(origin, Ok(response), out);
    }
}

#[cfg(test)]
mod tests {
    use super::{BarrierRequest, MachineEffect, Origin, RedisRequest, ShardRequest, ShardResponse};
    use super::{LogIndex, PAUSE_MAX, SpeculativeReplica, Time};
    use crate::machine::redis::speculative_replica::ToMachine;
    use quorate_table::MemoryTables;
    use quorate_types::Term;

    const NOW: Time = Time(7);

    fn leader() -> SpeculativeReplica {
        let mut replica = SpeculativeReplica::of(&MemoryTables::default());
        replica.on_role(Term(1), true, &mut Vec::new());
        replica.on_other(LogIndex(1), Term(1), &mut Vec::new());
        replica
    }

    /// Returns the backups that are refused.
    fn begin(replica: &mut SpeculativeReplica, backups: &[u64]) -> Vec<u64> {
        let request = |&backup: &u64| {
            let body = ShardRequest::Barrier(BarrierRequest::Begin { backup });
            RedisRequest::new(Origin::Here(backup), body, NOW + 10 * PAUSE_MAX)
        };
        let requests = backups.iter().map(request).collect();
        let mut out = Vec::new();
        replica.on_message(NOW, ToMachine::Execute { requests }, &mut out);
        replica.work(NOW, &mut out);
        let refused = |effect| match effect {
            MachineEffect::Respond { sequence, response: Ok(response) } => {
                (response.body == ShardResponse::Barrier(None)).then_some(sequence)
            }
            _ => None,
        };
        out.into_iter().filter_map(refused).collect()
    }

    #[test]
    fn a_backup_does_not_wait_for_another_one() {
        let mut replica = leader();
        assert_eq!(begin(&mut replica, &[1, 2, 3]), [2, 3]);
        assert_eq!(begin(&mut replica, &[4]), [4]);
        assert!(replica.queue.is_empty() && replica.queue.paused_until() == Some(NOW + PAUSE_MAX));
    }

    #[test]
    fn a_rejected_barrier_is_proposed_again_before_its_pause_would_end() {
        let mut replica = leader();
        begin(&mut replica, &[1]);
        let number = replica.in_flight.newest();
        replica.on_message(NOW, ToMachine::Rejected { number }, &mut Vec::new());
        assert!(replica.in_flight.is_empty());
        replica.work(NOW + PAUSE_MAX / 10, &mut Vec::new());
        assert!(!replica.in_flight.is_empty() && replica.queue.is_at_barrier());
    }
}
