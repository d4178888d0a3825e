//! Refuses what the catalog forbids, logs fences, and executes the requests of jobs.
//!
//! **Invariant:** no request of a client is executed with a declaration that is older than a fence
//! in the log.

use super::SpeculativeReplica;
use super::execution::Batch;
use crate::coverage_points;
use crate::declaration::{Admission, Keyspace};
use crate::machine::input::MachineEffect;
use crate::machine::redis::entry::EntryKind;
use crate::messages::redis_messages::RedisRequest;
use quorate_redis_data::transfer::{TransferRequest, TransferResponse};
use quorate_redis_data::{Refusal, ShardRequest};
use quorate_types::{RequestFailure, Time, bug};

pub(super) struct Fence {
    admission: Admission,
    /// The highest version of the catalog that a fence names. It includes fences in flight, and
    /// never decreases: to refuse too much is safe.
    pub version: u64,
}

impl Fence {
    pub fn new(keyspace: &Keyspace, version: u64) -> Fence {
        Fence { admission: keyspace.admission(), version }
    }

    pub fn raise(&mut self, version: u64) {
        bug!(FENCE_UNLOGGED, return);
        self.version = self.version.max(version);
    }

    fn is_behind(&self) -> bool {
        self.admission.gate.version < self.version
    }

    /// Whether no client sees the data. Then no key expires or is evicted, so that a job finds what
    /// it expects.
    pub fn is_closed(&self) -> bool {
        self.admission.gate.stage.is_closed() || self.is_behind()
    }

    #[inline]
    pub fn refusal(&self, request: &ShardRequest) -> Option<RequestFailure> {
        if self.is_behind() {
            coverage_points::FENCE_AHEAD_OF_CATALOG.reach();
            return request.client_commands().map(|_| RequestFailure::Fenced);
        }
        self.admission.refusal(request)
    }

    /// Whether a replica may execute a read without asking the leader.
    pub fn allows_local(&self, read: &ShardRequest) -> bool {
        // A job logs a fence after its last value. Before that entry, this replica has only a part
        // of the keys.
        let is_partial = self.admission.gate.is_loaded && self.version == 0;
        !is_partial && self.refusal(read).is_none()
    }
}

impl SpeculativeReplica {
    pub(super) fn follow_gate(&mut self, keyspace: &Keyspace) {
        let admission = keyspace.admission();
        if std::mem::replace(&mut self.fence.admission, admission) != admission {
            self.dataset.keep_export_to(admission.gate.stage.destination());
            // Blocking commands may have to continue in another keyspace.
            self.queue.put_first(self.participant.take_waiting());
            self.queue.put_first(self.waiters.take_all());
        }
    }

    /// Returns the request if the catalog allows it. Otherwise it fails, and nothing is done.
    pub(super) fn pass_fence(
        &mut self,
        now: Time,
        request: RedisRequest,
        out: &mut Vec<MachineEffect>,
    ) -> Option<RedisRequest> {
        let Some(failure) = self.fence.refusal(&request.body) else { return Some(request) };
        if matches!(request.body, ShardRequest::Requeue { .. }) && self.dataset.is_exporting() {
            // The element still reaches the destination. A refusal would lose it.
            return Some(request);
        }
        coverage_points::REFUSED_BY_FENCE.reach();
        if self.coordinator.own_step(&request).is_some() {
            // This aborts the steps of the other shards.
            let mut actions = Vec::new();
            let _ = self.coordinator.decide(now, &request, Err(Refusal::Changed), &mut actions);
            self.act(actions, out);
        }
        self.respond(request.origin, Err(failure), out);
        None
    }

    pub(super) fn execute_transfer(
        &mut self,
        request: &TransferRequest,
        batch: &mut Batch,
    ) -> TransferResponse {
        if !self.fence.admission.allows(request) {
            return TransferResponse::NotYet;
        }
        match request {
            TransferRequest::Fence { version } => {
                self.fence.raise(*version);
                batch.kind = EntryKind::Fence(*version);
                TransferResponse::Counts(self.dataset.counts())
            }
            TransferRequest::Count => TransferResponse::Counts(self.dataset.counts()),
            TransferRequest::Inspect { target, from } => self.dataset.inspect(*target, *from),
            TransferRequest::Summarize(from) => self.dataset.summarize(*from),
            TransferRequest::Match(checks) => self.dataset.match_checks(checks),
            TransferRequest::Read(read) => self.dataset.export(batch.at, self.rng.next_u64(), read),
            TransferRequest::Load(values) => {
                self.dataset.load_values(batch.at, values, &mut batch.effects)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Fence;
    use crate::declaration::{Data, Keyspace};
    use quorate_membership::Gate;
    use quorate_redis_data::ShardRequest;

    #[test]
    fn a_replica_of_a_loaded_keyspace_serves_reads_only_after_the_last_fence() {
        let gate = Gate { version: 4, is_loaded: true, ..Gate::default() };
        let mut fence = Fence::new(&Keyspace { gate, ..Keyspace::plain("copy", Data::Redis) }, 0);
        let read = ShardRequest::Commands(Vec::new());
        assert!(!fence.allows_local(&read));
        fence.raise(4);
        assert!(fence.allows_local(&read));
        fence.raise(5);
        assert!(!fence.allows_local(&read), "its catalog is older than this fence");
    }
}
