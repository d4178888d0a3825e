//! Refuses what the catalog forbids, logs fences, and executes the requests of jobs.
//!
//! **Invariant:** no request of a client is executed with a declaration that is older than a fence
//! in the log.

use super::execution::Batch;
use crate::coverage_points;
use crate::declaration::{Admission, Keyspace};
use crate::machine::redis::entry::EntryKind;
use quorate_redis_data::transfer::{TransferRequest, TransferResponse};
use quorate_redis_data::{Dataset, ShardRequest, UnixMs};
use quorate_types::{RequestFailure, Rng, bug};

pub(super) struct Fence {
    admission: Admission,
    /// The highest version of the catalog that a fence names. It includes fences in flight, and
    /// never decreases: to refuse too much is safe.
    version: u64,
}

impl Fence {
    pub fn new(keyspace: &Keyspace, version: u64) -> Fence {
        Fence { admission: keyspace.admission(), version }
    }

    /// Follows another declaration. Returns whether it admits other requests.
    pub fn declare(&mut self, keyspace: &Keyspace) -> bool {
        let admission = keyspace.admission();
        std::mem::replace(&mut self.admission, admission) != admission
    }

    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn raise(&mut self, version: u64) {
        bug!(FENCE_UNLOGGED, return);
        self.version = self.version.max(version);
    }

    fn is_behind(&self) -> bool {
        self.admission.restrictions.version < self.version
    }

    /// Whether no client sees the data. Then no key expires or is evicted, so that a job finds what
    /// it expects.
    pub fn is_closed(&self) -> bool {
        self.admission.restrictions.stage.is_closed() || self.is_behind()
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
        let is_partial = self.admission.restrictions.is_loaded && self.version == 0;
        !is_partial && self.refusal(read).is_none()
    }

    /// Whether the shard has a merge whose job has ended without it, as after a forced recovery.
    #[inline]
    pub fn has_abandoned_merge(&self, dataset: &Dataset) -> bool {
        dataset.running_merge().is_some_and(|merge| {
            self.admission.restrictions.version >= merge.version
                && !self.admission.is_merging(merge.version)
        })
    }

    /// Executes the request of a job. `moment` is the time that the batch has in a backup.
    pub fn execute_transfer(
        &mut self,
        moment: UnixMs,
        request: &TransferRequest,
        dataset: &mut Dataset,
        rng: &mut Rng,
        batch: &mut Batch,
    ) -> TransferResponse {
        if !self.admission.allows(request) {
            return TransferResponse::NotYet;
        }
        match request {
            TransferRequest::Fence { version } => {
                self.raise(*version);
                batch.kind = EntryKind::Fence(*version);
                TransferResponse::Counts(dataset.counts())
            }
            TransferRequest::Count => TransferResponse::Counts(dataset.counts()),
            TransferRequest::Inspect { target, from } => dataset.inspect(*target, *from),
            TransferRequest::Summarize { merge, has_digests, from } => {
                dataset.summarize(merge, *has_digests, *from)
            }
            TransferRequest::Merge(request) => {
                // The job deletes its data once all shards have responded.
                batch.kind = EntryKind::Synced;
                dataset.merge(moment, request, &mut batch.effects)
            }
            TransferRequest::Match(checks) => dataset.match_checks(checks),
            TransferRequest::Read(read) => dataset.export(batch.at, rng.next_u64(), read),
            TransferRequest::Load(values) => {
                dataset.load_values(batch.at, values, &mut batch.effects)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Fence;
    use crate::declaration::{Data, Keyspace};
    use quorate_membership::Restrictions;
    use quorate_redis_data::ShardRequest;

    #[test]
    fn a_replica_of_a_loaded_keyspace_serves_reads_only_after_the_last_fence() {
        let restrictions = Restrictions { version: 4, is_loaded: true, ..Restrictions::default() };
        let mut fence =
            Fence::new(&Keyspace { restrictions, ..Keyspace::plain("copy", Data::Redis) }, 0);
        let read = ShardRequest::Commands(Vec::new());
        assert!(!fence.allows_local(&read));
        fence.raise(4);
        assert!(fence.allows_local(&read));
        fence.raise(5);
        assert!(!fence.allows_local(&read), "its catalog is older than this fence");
    }
}
