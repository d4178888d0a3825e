//! Lets the groups of a node hand over one after the other.
//!
//! A handover is an election, and waits for several syncs. If many groups start one at the same
//! moment, their votes wait for each other, and the elections can time out.

use quorate_types::Time;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A turn ends after this time, even if the handover has not.
const TURN_MAX: Duration = Duration::from_secs(2);

/// When the next handover may begin. Clones share it, because groups can be on different threads.
#[derive(Clone, Default)]
pub struct HandoverTurns(Arc<AtomicU64>);

impl HandoverTurns {
    /// Begins a turn, unless another one lasts. Returns whether it did.
    pub(crate) fn begin(&self, now: Time) -> bool {
        let take = |free_at| (free_at <= now.0).then_some((now + TURN_MAX).0);
        self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok()
    }

    /// The handover that began at `began_at` has led to a new leader. The turn lasts as long again,
    /// because that leader must still commit its first entry.
    pub(crate) fn end(&self, now: Time, began_at: Time) {
        let limit = began_at + TURN_MAX;
        let free_at = limit.min(now + now.since(began_at));
        // This fails if the turn was over, and another one has begun.
        let _ = self.0.compare_exchange(limit.0, free_at.0, Ordering::Relaxed, Ordering::Relaxed);
    }
}
