//! The leases of the store, sorted by expiry.
//!
//! **Invariant:** the index contains exactly the leases in the table `leases`.

use crate::tables::row::{self, Lease};
use crate::tables::staged_rows::StagedRows;
use imbl::OrdMap;
use quorate_table::{Direction, Read, TableError};
use quorate_types::{Bytes, LeaseId};
use std::ops::Bound;

pub(crate) const NS_PER_S: u64 = 1_000_000_000;

/// The renewal numbers of all leases, sorted by expiry. A copy costs O(1).
#[derive(Clone, Debug)]
pub(crate) struct LeaseIndex {
    by_expiry: OrdMap<(u64, LeaseId), u64>,
}

impl LeaseIndex {
    pub(crate) fn open(rows: &dyn Read) -> Result<Self, TableError> {
        let mut by_expiry = OrdMap::new();
        for item in
            rows.range(row::LEASES, (Bound::Unbounded, Bound::Unbounded), Direction::Forward)
        {
            let (key, value) = item?;
            let lease = row::lease(&value)?;
            by_expiry.insert((lease.expiry_ns, row::lease_id(&key)?), lease.renewal);
        }
        Ok(LeaseIndex { by_expiry })
    }

    /// Creates, changes or ends a lease. `from` is its current state.
    pub(crate) fn set(
        &mut self,
        rows: &mut StagedRows,
        id: LeaseId,
        from: Option<Lease>,
        to: Option<Lease>,
    ) {
        if let Some(from) = from {
            let known = self.by_expiry.remove(&(from.expiry_ns, id));
            assert_eq!(known, Some(from.renewal), "the index contains every lease");
        }
        if let Some(to) = to {
            self.by_expiry.insert((to.expiry_ns, id), to.renewal);
        }
        let key = Bytes::copy_from_slice(&row::lease_key(id));
        let from = from.map(row::lease_row);
        rows.replace(row::LEASES, key, from.as_deref(), to.map(row::lease_row));
    }

    pub(crate) fn len(&self) -> usize {
        self.by_expiry.len()
    }

    /// Expiry, id and renewal number of each lease, starting with the next one to expire.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, LeaseId, u64)> + '_ {
        self.by_expiry.iter().map(|((expiry_ns, id), renewal)| (*expiry_ns, *id, *renewal))
    }
}

pub(crate) fn find(rows: &dyn Read, id: LeaseId) -> Result<Option<Lease>, TableError> {
    rows.get(row::LEASES, &row::lease_key(id))?.map(|row| row::lease(&row)).transpose()
}

/// The keys of lease `id`, in order.
pub(crate) fn keys(
    rows: &dyn Read,
    id: LeaseId,
) -> impl Iterator<Item = Result<Bytes, TableError>> + '_ {
    keys_from(rows, id, &[])
}

/// The keys of lease `id` from `first` on, in order.
pub(crate) fn keys_from<'a>(
    rows: &'a dyn Read,
    id: LeaseId,
    first: &[u8],
) -> impl Iterator<Item = Result<Bytes, TableError>> + use<'a> {
    let from = row::lease_member_key(id, first);
    let to = (id.0 as u64).checked_add(1).map(u64::to_be_bytes);
    let to = to.as_ref().map_or(Bound::Unbounded, |to| Bound::Excluded(&to[..]));
    rows.range(row::LEASE_KEYS, (Bound::Included(&from), to), Direction::Forward)
        .map(|item| Ok(item?.0.slice(8..)))
}

/// Whether all keys of lease `id` pass `check`.
pub(crate) fn all_keys(
    rows: &dyn Read,
    id: LeaseId,
    check: &dyn Fn(&[u8]) -> bool,
) -> Result<bool, TableError> {
    for key in keys(rows, id) {
        if !check(&key?) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The leases that keys refer to but that do not exist, in order.
pub(crate) fn missing(rows: &dyn Read) -> Result<Vec<LeaseId>, TableError> {
    let mut missing: Vec<LeaseId> = Vec::new();
    for item in
        rows.range(row::LEASE_KEYS, (Bound::Unbounded, Bound::Unbounded), Direction::Forward)
    {
        let (member, _) = item?;
        let id = member.get(..8).ok_or_else(|| row::corrupt("lease key", &member))?;
        let id = row::lease_id(id)?;
        if missing.last() != Some(&id) && find(rows, id)?.is_none() {
            missing.push(id);
        }
    }
    Ok(missing)
}

/// Whole seconds until `expiry_ns`; 0 if it has passed.
pub(crate) fn remaining_s(expiry_ns: u64, now_ns: u64) -> i64 {
    (expiry_ns.saturating_sub(now_ns) / NS_PER_S) as i64
}
