//! Leases: keys that are deleted when their owner stops renewing the lease.
//!
//! A lease expires at a point of the log time. This clock runs only while the group has a leader,
//! and the next leader continues it. So a change of the leader does not reduce the remaining time.
//! A leader that finds an expired lease proposes to end it, with its own term and the renewal
//! number of the lease. The entry has no effect if there is a newer term or if the lease was
//! renewed in the meantime.
//!
//! A revocation can be refused for its size, but an expiry cannot. So a lease with more than
//! [`EXPIRED_LEN_MAX_BYTES`] of keys expires in several entries. From the first one on, its time to
//! live is 0, and it cannot be renewed.

use crate::coverage_points;
use crate::operations::measure::Measure;
use crate::operations::meter::{Meter, REPEATED_LEN_MAX_BYTES, change_len_bytes};
use crate::requests::request::{Outcome, Refusal};
use crate::tables::lease::{LeaseIndex, NS_PER_S, find, keys_from};
use crate::tables::row::{self, Lease};
use crate::tables::state::ReadError;
use crate::tables::store::Store;
use quorate_table::TableError;
use quorate_types::bug;
use quorate_types::{Bytes, LeaseId};

/// The memory for the keys of one lease that expire at once.
const EXPIRED_LEN_MAX_BYTES: u64 = 256 << 20;
/// How many keys of a lease are read at a time.
const KEYS_AT_ONCE: usize = 256;

impl LeaseIndex {
    pub(crate) fn grant(
        &mut self,
        store: &mut Store,
        id: LeaseId,
        ttl_s: i64,
    ) -> Result<Outcome, ReadError> {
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

    /// Adds a lease, or gives an existing one these times. That counts as a renewal.
    pub(crate) fn replace(
        &mut self,
        store: &mut Store,
        id: LeaseId,
        ttl_s: i64,
        remaining_ttl_s: i64,
    ) -> Result<(), TableError> {
        let was = find(&store.rows.read(), id)?;
        let renewal = was.map_or(0, |was| was.renewal + 1);
        let lease = Lease { ttl_s, expiry_ns: expiry_after(store, remaining_ttl_s), renewal };
        self.set(&mut store.rows, id, was, Some(lease));
        Ok(())
    }

    pub(crate) fn revoke(
        &mut self,
        store: &mut Store,
        id: LeaseId,
        meter: &Meter,
    ) -> Result<Outcome, ReadError> {
        let lease = find(&store.rows.read(), id)?.ok_or(Refusal::LeaseNotFound)?;
        store.read(store.meta.revision, |state| {
            meter.read(state, |state| Ok(Measure::new(state, meter).revoke(id)?))
        })?;
        self.end(store, id, lease, u64::MAX)?;
        Ok(Outcome::LeaseRevoked)
    }

    pub(crate) fn renew(
        &mut self,
        store: &mut Store,
        ids: &[LeaseId],
    ) -> Result<Outcome, ReadError> {
        let mut ttls_s = Vec::with_capacity(ids.len());
        for id in ids {
            let lease = find(&store.rows.read(), *id)?.filter(|lease| lease.ttl_s > 0);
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
        let mut len_bytes = 0;
        for (id, renewal) in leases {
            if len_bytes > REPEATED_LEN_MAX_BYTES {
                // The leader proposes the others again.
                break;
            }
            let Some(lease) = find(&store.rows.read(), *id)? else { continue };
            let mut has_expired = lease.renewal == *renewal;
            bug!(LEASE_EXPIRY_UNFENCED, has_expired = true);
            if has_expired {
                coverage_points::LEASE_EXPIRED.reach();
                len_bytes += self.end(store, *id, lease, EXPIRED_LEN_MAX_BYTES)?;
            } else {
                coverage_points::EXPIRY_CAME_TOO_LATE.reach();
            }
        }
        Ok(Outcome::Done)
    }

    /// Deletes the keys of the lease in one revision, and then the lease. Stops when that has taken
    /// more memory than `len_max_bytes`. Returns how much it has taken.
    fn end(
        &mut self,
        store: &mut Store,
        id: LeaseId,
        lease: Lease,
        len_max_bytes: u64,
    ) -> Result<u64, TableError> {
        let mut writing = store.begin();
        let mut len_bytes = 0;
        let mut from = Bytes::new();
        let left = 'keys: loop {
            let keys: Vec<Bytes> = keys_from(&store.rows.read(), id, &from)
                .take(KEYS_AT_ONCE)
                .collect::<Result<_, _>>()?;
            let Some(last) = keys.last() else { break None };
            from = last.clone();
            for key in keys {
                if len_bytes > len_max_bytes {
                    break 'keys Some(Lease { ttl_s: 0, ..lease });
                }
                let stored = store.read(store.meta.revision, |state| state.get(&key))?;
                let stored = stored.ok_or_else(|| row::corrupt("lease without its key", &key))?;
                len_bytes += change_len_bytes(&store.stage_delete(&mut writing, &stored));
            }
        };
        store.end(&writing);
        self.set(&mut store.rows, id, Some(lease), left);
        Ok(len_bytes)
    }
}

fn expiry_after(store: &Store, ttl_s: i64) -> u64 {
    store.meta.log_time_ns.saturating_add((ttl_s.max(0) as u64).saturating_mul(NS_PER_S))
}
