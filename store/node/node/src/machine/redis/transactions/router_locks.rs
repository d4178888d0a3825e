//! The keys that routers have locked, so that their next optimistic attempt succeeds.
//!
//! These locks are not in the log, and end by themselves. No result depends on them: a router
//! checks the versions of its keys nevertheless.

use quorate_redis_data::LockId;
use quorate_types::{Bytes, Time};
use std::collections::BTreeMap;
use std::time::Duration;

/// The maximum number of locked keys. Beyond it, a router gets no lock.
const KEYS_MAX: usize = 65_536;
/// The maximum duration of a lock. Writers wait this long if the router's node dies.
const DURATION_MAX: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(super) struct RouterLocks {
    owners: BTreeMap<Bytes, LockId>,
    /// The keys of each lock, and its end.
    locks: BTreeMap<LockId, (Vec<Bytes>, Time)>,
    /// No lock ends earlier.
    next_end: Time,
}

impl RouterLocks {
    pub fn is_empty(&self) -> bool {
        self.locks.is_empty()
    }

    pub fn contains(&self, id: LockId) -> bool {
        self.locks.contains_key(&id)
    }

    /// Whether any lock but `own` has this key.
    pub fn excludes(&self, key: &Bytes, own: Option<LockId>) -> bool {
        self.owners.get(key).is_some_and(|owner| Some(*owner) != own)
    }

    /// Locks keys that no other lock has.
    pub fn lock(&mut self, now: Time, id: LockId, keys: Vec<Bytes>, duration: Duration) {
        self.unlock(id);
        if self.owners.len() + keys.len() <= KEYS_MAX {
            let end = now + duration.min(DURATION_MAX);
            self.next_end = if self.is_empty() { end } else { self.next_end.min(end) };
            self.owners.extend(keys.iter().map(|key| (key.clone(), id)));
            self.locks.insert(id, (keys, end));
        }
    }

    /// Returns whether the lock existed.
    pub fn unlock(&mut self, id: LockId) -> bool {
        let keys = self.locks.remove(&id).map(|(keys, _)| keys);
        keys.iter().flatten().for_each(|key| _ = self.owners.remove(key));
        assert!(
            !self.is_empty() || self.owners.is_empty(),
            "no key stays locked after the last lock ends"
        );
        keys.is_some()
    }

    /// Ends the locks whose time is over. Returns whether there were any.
    pub fn expire(&mut self, now: Time) -> bool {
        if self.is_empty() || now < self.next_end {
            return false;
        }
        let ended: Vec<LockId> =
            self.locks.iter().filter(|(_, (_, end))| *end <= now).map(|(id, _)| *id).collect();
        ended.iter().for_each(|id| _ = self.unlock(*id));
        self.next_end = self.locks.values().map(|(_, end)| *end).min().unwrap_or_default();
        !ended.is_empty()
    }
}
