//! A last-writer-wins register that can also count.
//!
//! A write replaces the value. An increment does not: each replica has its own *share*, the sum of its increments since
//! the last write that it saw. The register shows its value plus all shares. This is a PN-counter whose shares are
//! deleted with the value that they were added to. Leaderboards can use the highest or lowest share instead of the sum.
//!
//! An update contains the replica's whole share, not only the last increment. So it does no harm if it arrives twice,
//! or after a newer one.

use crate::stamp::Stamp;
use crate::value::{Combine, Value};
use quorate_types::{ReplicaId, bug};

/// The state of one element. The default is an element that was never written.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Register {
    /// When `value` was written. If the value is absent, this is a tombstone.
    pub written: Stamp,
    pub value: Value,
    /// Whether this write also deleted everything older under the key, as `SET` does. Most keys need no other
    /// tombstone.
    pub replaces_key: bool,
    /// At most one for each replica, ordered by replica. All are newer than `written`.
    pub shares: Vec<ReplicaIncrements>,
}

/// The increments of one replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaIncrements {
    /// The first increment.
    pub since: Stamp,
    /// The last increment.
    pub last: Stamp,
    pub combine: Combine,
    pub amount: Value,
}

impl ReplicaIncrements {
    pub fn replica(&self) -> ReplicaId {
        self.since.timestamp.replica
    }
}

impl Register {
    /// The value that clients see.
    pub fn visible(&self) -> Value {
        let add = |sum: Value, share: &ReplicaIncrements| sum.combined(share.combine, &share.amount);
        self.shares.iter().fold(self.value.clone(), add)
    }

    /// Whether it keeps older writes from coming back, and must be cleaned up when they can no longer arrive.
    pub fn is_tombstone(&self) -> bool {
        self.value == Value::Absent && self.written != Stamp::NEVER
    }

    pub fn heap_bytes(&self) -> usize {
        let shares = self.shares.iter().map(|share| size_of_val(share) + share.amount.heap_bytes());
        self.value.heap_bytes() + shares.sum::<usize>()
    }

    /// Everything under the key that was written at this stamp or before is deleted.
    pub fn deletes_upto(&self) -> Stamp {
        if self.replaces_key { self.written.previous() } else { Stamp::NEVER }
    }

    /// When it changed last.
    pub fn newest(&self) -> Stamp {
        self.shares.iter().map(|share| share.last).fold(self.written, Stamp::max)
    }

    /// Merges another state of the same register. This is commutative, associative and idempotent.
    pub fn merge(&mut self, other: Register) {
        let mut is_newer = other.written > self.written;
        bug!(TIE_BY_ARRIVAL, is_newer = other.written.timestamp.time >= self.written.timestamp.time);
        if is_newer {
            self.written = other.written;
            self.value = other.value;
            self.replaces_key = other.replaces_key;
        }
        other.shares.into_iter().for_each(|share| self.merge_share(share));
        bug!(SHARE_OUTLIVES_SET, return);
        self.shares.retain(|share| share.since > self.written);
    }

    fn merge_share(&mut self, share: ReplicaIncrements) {
        match self.shares.binary_search_by_key(&share.replica(), ReplicaIncrements::replica) {
            Err(at) => {
                self.shares.reserve_exact(1);
                self.shares.insert(at, share);
            }
            Ok(at) => {
                let known = &mut self.shares[at];
                bug!(SHARE_ADDED_TWICE, {
                    known.amount = known.amount.combined(share.combine, &share.amount);
                    return;
                });
                if (share.since, share.last) > (known.since, known.last) {
                    *known = share;
                }
            }
        }
    }

    /// Whether any part of it was written at `upto` or before.
    pub fn has(&self, upto: Stamp) -> bool {
        bug!(CLEAR_ENDS_NEWER, return true);
        (self.written != Stamp::NEVER && self.written <= upto)
            || self.shares.iter().any(|share| share.since <= upto)
    }

    /// Deletes what was written at `upto` or before, without a tombstone.
    pub fn delete(&mut self, upto: Stamp) {
        let mut is_older = self.written <= upto;
        bug!(CLEAR_ENDS_NEWER, is_older = true);
        if is_older {
            self.written = Stamp::NEVER;
            self.value = Value::Absent;
            self.replaces_key = false;
        }
        self.shares.retain(|share| share.since > upto);
    }
}
