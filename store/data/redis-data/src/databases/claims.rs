//! The missing values that clients are computing (single flight).
//!
//! A claim only saves work, so it is not in the log. If the leader loses one, a second client
//! computes the value.

use crate::databases::entry::UnixMs;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The memory for the claims of one shard. Beyond it, the oldest ones end.
const MEMORY_MAX_BYTES: usize = 1 << 20;
/// What a claim takes beside its key.
const OVERHEAD_BYTES: usize = 200;

/// A database and a key.
type Key = (u16, Bytes);

#[derive(Clone, Copy, Debug)]
struct Claim {
    number: u64,
    since: UnixMs,
    timeout_ms: u64,
}

impl Claim {
    fn is_younger_than(&self, timeout_ms: u64, now: UnixMs) -> bool {
        now.0.abs_diff(self.since.0) < timeout_ms
    }
}

/// **Invariant:** both maps contain the same keys.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    by_key: BTreeMap<Key, Claim>,
    by_number: BTreeMap<u64, Key>,
    granted: u64,
    memory_bytes: usize,
}

impl Claims {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Gives the caller the claim, unless another client has one.
    ///
    /// A claim ends with the timeout of its owner, or with that of a later caller. So a user who
    /// may only read cannot delay others for longer than they allow.
    pub(crate) fn take(
        &mut self,
        database: u16,
        key: &Bytes,
        timeout_ms: u64,
        now: UnixMs,
    ) -> bool {
        let earlier = self.by_key.get(&(database, key.clone()));
        if earlier.is_some_and(|claim| claim.is_younger_than(claim.timeout_ms.min(timeout_ms), now))
        {
            return false;
        }
        self.release(database, key);

        // A slice would keep the connection's whole buffer alive.
        let key = (database, Bytes::copy_from_slice(key));
        self.granted += 1;
        self.memory_bytes += OVERHEAD_BYTES + key.1.len();
        self.by_number.insert(self.granted, key.clone());
        self.by_key.insert(key, Claim { number: self.granted, since: now, timeout_ms });
        self.trim(now);
        true
    }

    /// Ends the claim for a key, if there is one.
    pub(crate) fn release(&mut self, database: u16, key: &Bytes) {
        if let Some(claim) = self.by_key.remove(&(database, key.clone())) {
            self.by_number.remove(&claim.number).expect("both maps contain the key");
            self.memory_bytes -= OVERHEAD_BYTES + key.len();
        }
    }

    /// Ends the oldest claims while they have timed out, or all take too much memory.
    pub(crate) fn trim(&mut self, now: UnixMs) {
        while let Some((_, oldest)) = self.by_number.first_key_value() {
            let claim = self.by_key[oldest];
            if self.memory_bytes <= MEMORY_MAX_BYTES && claim.is_younger_than(claim.timeout_ms, now)
            {
                return;
            }
            let (database, key) = oldest.clone();
            self.release(database, &key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Claims, MEMORY_MAX_BYTES};
    use crate::UnixMs;
    use bytes::Bytes;

    const KEY: Bytes = Bytes::from_static(b"page");

    #[test]
    fn a_claim_ends_with_the_shorter_timeout() {
        for (first_ms, second_ms) in [(100, 60_000), (60_000, 100)] {
            let mut claims = Claims::default();
            assert!(claims.take(0, &KEY, first_ms, UnixMs(0)));
            assert!(!claims.take(0, &KEY, second_ms, UnixMs(99)));
            assert!(claims.take(0, &KEY, second_ms, UnixMs(100)));
            assert!(!claims.take(0, &KEY, second_ms, UnixMs(101)));
        }
    }

    #[test]
    fn memory_is_bounded_and_returned() {
        let mut claims = Claims::default();
        let key = |number: usize| Bytes::from(format!("{number:01000}"));
        for number in 0..2_000 {
            assert!(claims.take(0, &key(number), 500, UnixMs(0)));
            assert!(claims.memory_bytes <= MEMORY_MAX_BYTES);
        }
        assert!(!claims.take(0, &key(1_999), 500, UnixMs(0)));
        assert!(claims.take(0, &key(0), 500, UnixMs(0)));

        claims.trim(UnixMs(500));
        assert_eq!((claims.is_empty(), claims.memory_bytes), (true, 0));
    }
}
