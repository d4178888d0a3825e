//! A last-writer-wins register that can also count.
//!
//! A write replaces the value. An increment does not: each replica has its own *share*, the sum of
//! its increments since the last write that it saw. The register shows its value plus all shares.
//! This is a PN-counter whose shares are deleted with the value that they were added to.
//! Leaderboards can use the highest or lowest share instead of the sum.
//!
//! An update contains the replica's whole share, not only the last increment. So it does no harm if
//! it arrives twice, or after a newer one.
//!
//! Expiry and eviction are no writes of a client, so they must not win over one. They name the
//! value and the increments that they have seen, and remove only these.

use crate::bitmap::BitChanges;
use crate::stamp::Stamp;
use crate::value::{Combine, Value};
use quorate_types::{ReplicaId, bug};
use std::cmp::Ordering;

/// The state of one element. The default is an element that was never written.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Register {
    /// When `value` was written. If the value is absent, this is a tombstone.
    pub written: Stamp,
    pub value: Value,
    /// When expiry or eviction has removed the value that was `written`.
    pub removed: Stamp,
    /// Whether this write also deleted everything older under the key, as `SET` does. Most keys
    /// need no other tombstone.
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
    pub removal: Option<Box<Removal>>,
}

/// The part of a share that expiry or eviction has removed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Removal {
    /// The last increment that it has seen, and the amount after it.
    pub upto: Stamp,
    pub amount: Value,
    pub at: Stamp,
}

impl ReplicaIncrements {
    /// When all of it was removed.
    pub fn removed_at(&self) -> Option<Stamp> {
        self.removal.as_ref().filter(|removal| removal.upto >= self.last).map(|removal| removal.at)
    }

    /// The updates that have made its state.
    pub fn stamps(&self) -> impl Iterator<Item = Stamp> {
        self.removal.iter().map(|removal| removal.at).chain([self.last])
    }

    /// Merges a state with the same first increment.
    fn merge(&mut self, other: ReplicaIncrements) {
        if self.combine.is_sent_in_parts() {
            self.amount = self.amount.combined(self.combine, &other.amount);
        } else if other.last > self.last {
            self.amount = other.amount;
        }
        self.last = self.last.max(other.last);
        self.removal = self
            .removal
            .take()
            .into_iter()
            .chain(other.removal)
            .max_by_key(|removal| (removal.upto, removal.at));
    }

    pub fn replica(&self) -> ReplicaId {
        self.since.timestamp.replica
    }
}

impl Register {
    /// A string that deletes everything older under its key.
    pub fn replacing(written: Stamp, value: Value) -> Register {
        Register { written, value, replaces_key: true, ..Register::default() }
    }

    /// The value that clients see.
    pub fn visible(&self) -> Value {
        let mut value = self.value.clone();
        if self.shares.is_empty() {
            return value;
        }
        for share in self.live_shares().filter(|share| share.combine != Combine::Bits) {
            value = value.combined(share.combine, &share.amount);
            if let Some(removal) = share.removal.as_ref().filter(|_| share.combine == Combine::Sum)
            {
                value = value.combined(Combine::Sum, &removal.amount.negated());
            }
        }
        let has_bits = self.live_shares().any(|share| share.combine == Combine::Bits);
        if has_bits {
            Value::Bytes(self.bit_changes().applied_to(value.text()).into())
        } else {
            value
        }
    }

    /// Whether it has a value that clients can see.
    pub fn is_visible(&self) -> bool {
        self.value != Value::Absent || self.live_shares().next().is_some()
    }

    pub fn live_shares(&self) -> impl Iterator<Item = &ReplicaIncrements> {
        self.shares.iter().filter(|share| share.removed_at().is_none())
    }

    pub fn bit_changes(&self) -> BitChanges {
        let mut changes = BitChanges::default();
        self.live_shares()
            .filter(|share| share.combine == Combine::Bits)
            .for_each(|share| changes.add(share.amount.text()));
        changes
    }

    /// The delta that removes what it has now, and nothing else. `None` if it has nothing.
    pub fn removal(&self, at: Stamp) -> Option<Register> {
        let remove = |share: &ReplicaIncrements| {
            let amount =
                if share.combine == Combine::Sum { share.amount.clone() } else { Value::Absent };
            ReplicaIncrements {
                removal: Some(Box::new(Removal { upto: share.last, amount, at })),
                ..share.clone()
            }
        };
        let mut removal =
            Register { shares: self.live_shares().map(remove).collect(), ..Register::default() };
        if self.value != Value::Absent {
            removal.written = self.written;
            removal.removed = at;
        }
        (removal != Register::default()).then_some(removal)
    }

    /// When its parts were deleted.
    pub fn tombstones(&self) -> impl Iterator<Item = Stamp> {
        self.deleted_at()
            .into_iter()
            .chain(self.shares.iter().filter_map(ReplicaIncrements::removed_at))
    }

    fn deleted_at(&self) -> Option<Stamp> {
        (self.value == Value::Absent && self.written != Stamp::NEVER)
            .then(|| self.written.max(self.removed))
    }

    /// Drops the tombstones that every replica has. Returns whether there were any.
    pub fn forget(&mut self, is_stable: impl Fn(&Stamp) -> bool) -> bool {
        let has_some = self.tombstones().any(|stamp| is_stable(&stamp));
        if self.deleted_at().as_ref().is_some_and(&is_stable) {
            self.written = Stamp::NEVER;
            self.removed = Stamp::NEVER;
        }
        self.shares.retain(|share| !share.removed_at().as_ref().is_some_and(&is_stable));
        has_some
    }

    /// Whether it keeps older writes from coming back, and must be cleaned up when they can no
    /// longer arrive.
    pub fn is_tombstone(&self) -> bool {
        self.tombstones().next().is_some()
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
        let mut is_newer = (other.written, other.removed) > (self.written, self.removed);
        bug!(
            TIE_BY_ARRIVAL,
            is_newer = other.written.timestamp.time >= self.written.timestamp.time
        );
        if is_newer {
            self.written = other.written;
            self.value = other.value;
            self.removed = other.removed;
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
                match share.since.cmp(&known.since) {
                    Ordering::Greater => *known = share,
                    Ordering::Equal => known.merge(share),
                    Ordering::Less => {}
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
            self.removed = Stamp::NEVER;
            self.replaces_key = false;
        }
        self.shares.retain(|share| share.since > upto);
    }
}
