//! Stores pairs of another keyspace or another cluster.
//!
//! **Problem:** clients compare revisions, use them as fencing tokens, and order the waiters of a
//! lock by them. A copy with ordinary puts would change all of these.
//!
//! **Idea:** the pairs keep their revisions, versions and leases, but have no history. The store
//! moves to a revision above those of both keyspaces, and compacts everything before it.
//!
//! **Invariant:** no revision goes back for a client that moves from the source to the copy. Its
//! watchers learn that their revision is compacted, and read again.

use crate::operations::meter::{Cost, Meter};
use crate::requests::request::{Copied, KeyValue, Outcome, Refusal};
use crate::requests::validate::{KEY_LEN_MAX_BYTES, LEASE_TTL_MAX_S};
use crate::tables::lease::{self, LeaseIndex};
use crate::tables::row::Position;
use crate::tables::state::ReadError;
use crate::tables::store::Store;
use quorate_types::Revision;

/// Leaves room for all later writes.
const REVISION_MAX: Revision = Revision(i64::MAX / 2);

impl Copied {
    pub(crate) fn validate(&self) -> Result<(), Refusal> {
        let is_in_order = |pair: &KeyValue| {
            Revision(0) < pair.create_revision
                && pair.create_revision <= pair.mod_revision
                && pair.mod_revision <= self.revision
                && pair.version > 0
        };
        let mut keys = self.pairs.iter().map(|pair| &pair.key).chain(&self.deleted);
        if keys.any(|key| !(1..=KEY_LEN_MAX_BYTES).contains(&key.len())) {
            Err(Refusal::EmptyKey)
        } else if self.revision > REVISION_MAX || !self.pairs.iter().all(is_in_order) {
            Err(Refusal::FutureRevision)
        } else if self
            .leases
            .iter()
            .any(|(id, ttl_s)| id.0 == 0 || !(1..=LEASE_TTL_MAX_S).contains(ttl_s))
        {
            Err(Refusal::LeaseTtlTooLarge)
        } else {
            Ok(())
        }
    }

    pub(crate) fn apply(
        &self,
        store: &mut Store,
        leases: &mut LeaseIndex,
    ) -> Result<Outcome, ReadError> {
        for id in self.pairs.iter().filter_map(|pair| pair.lease) {
            if self.leases.iter().all(|(other, _)| *other != id)
                && lease::find(&store.rows.read(), id)?.is_none()
            {
                return Err(Refusal::LeaseNotFound.into());
            }
        }
        for (id, ttl_s) in &self.leases {
            leases.replace(store, *id, *ttl_s, LEASE_TTL_MAX_S)?;
        }
        // A watcher of this keyspace waits for the next revision, so that one must be compacted,
        // too.
        let revision = store.meta.revision.max(self.revision).next().next();
        store.meta.revision = revision;
        store.meta.compacted = revision;
        let puts = self.pairs.iter().map(|pair| (&pair.key, Some(pair)));
        for (key, pair) in puts.chain(self.deleted.iter().map(|key| (key, None))) {
            let previous = store.read(revision, |state| state.get(key))?;
            store.import(Position::start_of(Revision(0)), key, pair, previous.as_ref())?;
        }
        for id in &self.revoked {
            match leases.revoke(store, *id, &Meter::of_entry(Cost::ANY)) {
                // A refusal must leave the store unchanged. If a lease has too many keys, the
                // comparison finds them.
                Ok(_) | Err(ReadError::Refused(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Outcome::Done)
    }
}
