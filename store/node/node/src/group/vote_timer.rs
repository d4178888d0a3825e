//! Notices when the disk is too slow for a short election.
//!
//! **Problem:** a handover is an election. On a saturated disk, it leaves the group without a
//! leader for several election timeouts. **Idea:** after a slow vote, the balancing of leaders
//! waits until writes are fast again, or until the group has been idle for a while.

use quorate_consensus::raft::WriteId;
use quorate_types::Time;
use std::time::Duration;

/// The disk counts as slow for this long after the last slow write.
const SLOW_FOR: Duration = Duration::from_secs(30);
/// This many fast writes in sequence end that earlier.
const FAST_WRITES: u32 = 16;

/// Measures how long votes take to become durable. After a slow one, it measures other writes, too.
#[derive(Default)]
pub(super) struct VoteTimer {
    /// The write that is being measured, and its start.
    pending: Option<(WriteId, Time)>,
    slow_until: Time,
    /// The number of measured writes since the last slow one.
    fast_writes: u32,
}

impl VoteTimer {
    pub fn on_written(&mut self, now: Time, write: WriteId, has_vote: bool) {
        if has_vote || self.is_slow(now) {
            self.pending.get_or_insert((write, now));
        }
    }

    /// All writes up to `synced` are durable. One that has taken longer than `limit` was slow.
    pub fn on_synced(&mut self, now: Time, synced: WriteId, limit: Duration) {
        let Some((_, written_at)) = self.pending.take_if(|(write, _)| *write <= synced) else {
            return;
        };
        if now.since(written_at) > limit {
            self.slow_until = now + SLOW_FOR;
            self.fast_writes = 0;
        } else {
            self.fast_writes = self.fast_writes.saturating_add(1);
        }
    }

    pub fn is_slow(&self, now: Time) -> bool {
        now < self.slow_until && self.fast_writes < FAST_WRITES
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, FAST_WRITES, SLOW_FOR, Time, VoteTimer, WriteId};

    #[test]
    fn a_slow_vote_counts_until_writes_are_fast_or_stop() {
        let limit = Duration::from_millis(150);
        let mut timer = VoteTimer::default();
        let mut now = Time(0);
        let mut is_slow_after = |took: Duration, has_vote: bool| {
            let write = WriteId(now.0);
            timer.on_written(now, write, has_vote);
            now = now + took;
            timer.on_synced(now, write, limit);
            assert!(!timer.is_slow(now + SLOW_FOR));
            timer.is_slow(now)
        };
        assert!(!is_slow_after(limit, true));
        assert!(!is_slow_after(2 * limit, false));
        assert!(is_slow_after(2 * limit, true));
        assert!((0..1000).all(|_| is_slow_after(2 * limit, false)));
        assert!((1..FAST_WRITES).all(|_| is_slow_after(limit, false)));
        assert!(!is_slow_after(limit, false));
    }
}
