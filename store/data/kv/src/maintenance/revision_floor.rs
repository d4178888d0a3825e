//! Raises the revision of a restored cluster to a number that follows from the time.
//!
//! **Problem:** two restores of one backup would hand out the same fencing tokens. Each machine
//! restores by itself, so they cannot agree on a number before the cluster runs. The number must
//! also stay below 10^14, because Lua writes only 14 digits.
//!
//! **Idea:** a restored store is marked. Its nodes then put the time into their entries, and the
//! first one sets the revision: 50,000 for each second since 2026. A store that is ahead of this
//! count gets it with a lead of whole steps, so its restores differ by their times, too.
//!
//! **Invariant:** a restore raises the revision. It begins above all revisions of an earlier
//! restore, if the clocks are right, and if that store has never been ahead of the count.
//!
//! Source: ADR 81.

use crate::tables::row;
use crate::tables::store::Store;
use crate::view::View;
use quorate_table::{Read, TableError};
use quorate_types::{Bytes, Revision};

const MARK_KEY: &[u8] = b"awaits-floor";
/// The start of 2026, in milliseconds since 1970.
const EPOCH_MS: i64 = 1_767_225_600_000;
const REVISIONS_PER_MS: i64 = 50;
/// The count reaches this in 2083. The rest up to 10^14 is for leads and writes.
const COUNT_MAX: i64 = 90_000_000_000_000;
/// A lead is a multiple of this. The count needs 23 days for one step.
const LEAD_STEP: i64 = 100_000_000_000;

pub(crate) fn is_awaited(rows: &dyn Read) -> Result<bool, TableError> {
    Ok(rows.get(row::META, MARK_KEY)?.is_some())
}

pub(crate) fn mark(store: &mut Store) {
    store.rows.put_unhashed(row::META, Bytes::from_static(MARK_KEY), Bytes::new());
}

/// Earlier revisions are compacted, so the watchers of an earlier cluster learn that they have
/// missed changes.
pub(crate) fn set(store: &mut Store, unix_ms: i64) {
    store.meta.revision = floor(store.meta.revision, unix_ms);
    store.meta.compacted = store.meta.revision;
    store.rows.delete_unhashed(row::META, Bytes::from_static(MARK_KEY));
}

/// The revision with which a store continues that was restored with the revision `restored`.
fn floor(restored: Revision, unix_ms: i64) -> Revision {
    let count = unix_ms.saturating_sub(EPOCH_MS).saturating_mul(REVISIONS_PER_MS);
    // A watcher waits for the next revision, so that one must be compacted, too.
    let least = restored.next().next().0;
    if (least..COUNT_MAX).contains(&count) {
        return Revision(count);
    }

    // The store is ahead, or the clock is wrong. Only the position within a step is used, so a
    // clock that is far ahead does not use up the revisions.
    let distance = (count.rem_euclid(LEAD_STEP) - least).rem_euclid(LEAD_STEP);
    Revision(least.saturating_add(distance))
}

impl View {
    /// Whether the next entry needs [`Envelope::unix_ms`](crate::Envelope::unix_ms).
    #[must_use]
    pub fn awaits_revision_floor(&self) -> bool {
        self.indexes.awaits_floor
    }
}

#[cfg(test)]
mod tests {
    use super::{EPOCH_MS, LEAD_STEP, floor};
    use quorate_types::Revision;

    const YEAR_MS: i64 = 365 * 86_400_000;
    const NOW_MS: i64 = EPOCH_MS + YEAR_MS;
    const LUA_MAX: Revision = Revision(100_000_000_000_000);

    #[test]
    fn a_restore_each_hour_for_60_years_keeps_14_digits() {
        let mut revision = Revision(1);
        for unix_ms in (NOW_MS..NOW_MS + 60 * YEAR_MS).step_by(3_600_000) {
            let raised = floor(revision, unix_ms);
            assert!(revision < raised && raised < LUA_MAX, "{unix_ms}");
            revision = Revision(raised.0 + 1_000_000);
        }
    }

    #[test]
    fn a_later_restore_begins_above_the_writes_of_an_earlier_one() {
        // The last two are from imports that are ahead of the count.
        for original in [7, 5_000_000_000_000, 1 << 55].map(Revision) {
            let mut newest = original;
            for second in 0..100 {
                // The backup of the first cluster, or that of the last one.
                let restored = if second % 3 == 0 { original } else { newest };
                let raised = floor(restored, NOW_MS + 1000 * second);
                assert!(raised > newest, "{original} after {second} s");
                newest = Revision(raised.0 + 49_000);
            }
        }
    }

    #[test]
    fn a_clock_that_is_far_off_adds_at_most_one_step() {
        let restored = floor(Revision(1), NOW_MS);
        for unix_ms in [i64::MIN, 0, NOW_MS - 1000, NOW_MS + 100 * YEAR_MS, i64::MAX] {
            let added = floor(restored, unix_ms).0 - restored.0;
            assert!((2..LEAD_STEP + 2).contains(&added), "{unix_ms}");
        }
    }
}
