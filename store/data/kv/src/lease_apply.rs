//! Leases: keys that are deleted when their owner stops renewing the lease.
//!
//! A lease expires at a point of the cluster time. This clock runs only while the group has a leader, and the next
//! leader continues it. So a change of the leader does not reduce the remaining time. A leader that finds an expired
//! lease proposes to end it, with its own term and the renewal number of the lease. The entry has no effect if there is
//! a newer term or if the lease was renewed in the meantime.

use crate::lease::{LeaseIndex, NS_PER_S, find, keys};
use crate::marks;
use crate::request::{Outcome, Refusal};
use crate::row::{self, Lease, Stored};
use crate::state::ReadError;
use crate::store::Store;
use quorate_table::TableError;
use quorate_types::LeaseId;
use quorate_types::bug;

impl LeaseIndex {
    pub(crate) fn grant(&mut self, store: &mut Store, id: LeaseId, ttl_s: i64) -> Result<Outcome, ReadError> {
        if find(&store.rows.read(), id)?.is_some() {
            return Err(Refusal::LeaseExists.into());
        }
        self.add(store, id, ttl_s, ttl_s);
        Ok(Outcome::LeaseGranted { id, ttl_s })
    }

    /// Adds a lease that does not exist yet.
    pub(crate) fn add(&mut self, store: &mut Store, id: LeaseId, ttl_s: i64, remaining_ttl_s: i64) {
        let lease = Lease { ttl_s, expiry_ns: expiry_after(store, remaining_ttl_s), renewal: 0 };
        self.set(&mut store.rows, id, None, Some(lease));
    }

    pub(crate) fn revoke(&mut self, store: &mut Store, id: LeaseId) -> Result<Outcome, ReadError> {
        let lease = find(&store.rows.read(), id)?.ok_or(Refusal::LeaseNotFound)?;
        self.end(store, id, lease)?;
        Ok(Outcome::LeaseRevoked)
    }

    pub(crate) fn renew(&mut self, store: &mut Store, ids: &[LeaseId]) -> Result<Outcome, ReadError> {
        let mut ttls_s = Vec::with_capacity(ids.len());
        for id in ids {
            let lease = find(&store.rows.read(), *id)?;
            if let Some(lease) = lease {
                let expiry_ns = expiry_after(store, lease.ttl_s);
                let renewed = Lease { expiry_ns, renewal: lease.renewal + 1, ..lease };
                self.set(&mut store.rows, *id, Some(lease), Some(renewed));
            }
            ttls_s.push(lease.map(|lease| lease.ttl_s));
        }
        Ok(Outcome::LeaseRenewed { ttls_s })
    }

    pub(crate) fn expire(
        &mut self,
        store: &mut Store,
        leases: &[(LeaseId, u64)],
        term: u64,
    ) -> Result<Outcome, ReadError> {
        if store.meta.term.0 != term {
            return Ok(Outcome::Done);
        }
        for (id, renewal) in leases {
            let Some(lease) = find(&store.rows.read(), *id)? else { continue };
            let mut has_expired = lease.renewal == *renewal;
            bug!(LeaseExpiryUnfenced, has_expired = true);
            if has_expired {
                marks::LEASE_EXPIRED.reach();
                self.end(store, *id, lease)?;
            } else {
                marks::EXPIRY_CAME_TOO_LATE.reach();
            }
        }
        Ok(Outcome::Done)
    }

    /// Deletes the keys of the lease in one revision, and then the lease.
    fn end(&mut self, store: &mut Store, id: LeaseId, lease: Lease) -> Result<(), TableError> {
        let doomed: Vec<Stored> = store.read(store.meta.revision, |state| {
            let mut doomed = Vec::new();
            for key in keys(state.rows, id) {
                let key = key?;
                doomed.push(state.get(&key)?.ok_or_else(|| row::corrupt("lease without its key", &key))?);
            }
            Ok::<_, TableError>(doomed)
        })?;
        let mut writing = store.begin();
        for stored in doomed {
            store.stage_delete(&mut writing, stored);
        }
        store.end(&writing);
        self.set(&mut store.rows, id, Some(lease), None);
        Ok(())
    }
}

fn expiry_after(store: &Store, ttl_s: i64) -> u64 {
    store.meta.cluster_time_ns.saturating_add((ttl_s.max(0) as u64).saturating_mul(NS_PER_S))
}
