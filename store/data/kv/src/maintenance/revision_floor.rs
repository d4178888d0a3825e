//! Raises the revision of a restored cluster to its wall clock, in microseconds.
//!
//! **Problem:** two restores of one backup would hand out the same fencing tokens. Each machine
//! restores by itself, so they cannot agree on a number before the cluster runs.
//!
//! **Idea:** a restored store is marked. Its nodes then put the time into their entries, and the
//! first one sets the revision. No store makes a million revisions a second, so a later restore
//! begins above all of them.

use crate::tables::row;
use crate::tables::store::Store;
use crate::view::View;
use quorate_table::{Read, TableError};
use quorate_types::{Bytes, Revision};

const MARK_KEY: &[u8] = b"awaits-floor";
/// Whatever a clock shows, revisions stay exact in the numbers of JavaScript.
const FLOOR_MAX: i64 = 1 << 52;

pub(crate) fn is_awaited(rows: &dyn Read) -> Result<bool, TableError> {
    Ok(rows.get(row::META, MARK_KEY)?.is_some())
}

pub(crate) fn mark(store: &mut Store) {
    store.rows.put_unhashed(row::META, Bytes::from_static(MARK_KEY), Bytes::new());
}

/// Earlier revisions are compacted, so the watchers of an earlier cluster learn that they have
/// missed changes.
pub(crate) fn set(store: &mut Store, unix_ms: i64) {
    let floor = Revision(unix_ms.saturating_mul(1000).min(FLOOR_MAX));
    store.meta.revision = floor.max(store.meta.revision.next().next());
    store.meta.compacted = store.meta.revision;
    store.rows.delete_unhashed(row::META, Bytes::from_static(MARK_KEY));
}

impl View {
    /// Whether the next entry needs [`Envelope::unix_ms`](crate::Envelope::unix_ms).
    #[must_use]
    pub fn awaits_revision_floor(&self) -> bool {
        self.indexes.awaits_floor
    }
}
