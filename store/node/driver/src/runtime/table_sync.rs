//! Lets the log wait for a sync of the tables that hangs.
//!
//! **Problem:** entries stay in memory until the tables are durable. If only the tables hang, the
//! node acknowledges entries until its memory is full.
//!
//! **Idea:** the next sync of the log then waits, too. The cores already handle a log that hangs: a
//! leader resigns, a follower gets no more than its window, and a replica drops updates.
//!
//! **Invariant:** a sync of the tables never waits for the log. So both continue when it ends.

use quorate_types::Lock;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// A busy node can write much during a usual flush or merge step, so the log waits only if the
/// tables have completed none for this long.
const USUAL_MAX: Duration = Duration::from_secs(5);
/// A slow disk can take long for a usual sync, so the log may always grow by this much.
const GROWTH_MAX_BYTES: u64 = 32 << 20;

/// When a sync has begun its current step, and how much the log had written before the first one.
#[derive(Clone, Copy)]
struct Begun {
    at: Instant,
    written_bytes: u64,
}

impl Begun {
    fn holds_log(self, now: Instant, written_bytes: u64) -> bool {
        now >= self.at + USUAL_MAX && written_bytes >= self.written_bytes + GROWTH_MAX_BYTES
    }
}

/// The sync that the maintenance thread waits for, if there is one.
#[derive(Default)]
pub struct TableSync {
    begun: Mutex<Option<Begun>>,
    /// The sync has ended, or one of its steps.
    ended: Condvar,
}

impl TableSync {
    /// Runs a sync of tables. The log has written `written_bytes` so far.
    pub fn run<T>(&self, written_bytes: u64, sync: impl FnOnce() -> T) -> T {
        let earlier = self.begun.hold().replace(Begun { at: Instant::now(), written_bytes });
        assert!(earlier.is_none(), "only the maintenance thread syncs like this");

        let result = sync();
        *self.begun.hold() = None;
        self.ended.notify_all();
        result
    }

    /// The tables have completed a step of the sync. So they are only slow, and do not hang.
    pub fn on_progress(&self, now: Instant) {
        if let Some(begun) = self.begun.hold().as_mut() {
            begun.at = now;
        }
        self.ended.notify_all();
    }

    /// Returns when the log may sync, which has written `written_bytes` so far.
    pub fn wait(&self, now: Instant, written_bytes: u64) {
        let holds_log = |begun: &mut Option<Begun>| {
            begun.is_some_and(|begun| begun.holds_log(now, written_bytes))
        };
        let waited = self.ended.wait_while(self.begun.hold(), holds_log);
        drop(waited.unwrap_or_else(PoisonError::into_inner));
    }
}

#[cfg(test)]
mod tests {
    use super::{Begun, GROWTH_MAX_BYTES, Instant, TableSync, USUAL_MAX};
    use quorate_types::Lock;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::thread;

    #[test]
    fn the_log_waits_only_if_it_has_grown_during_a_long_sync() {
        let at = Instant::now();
        let holds_log = |(elapsed, grown_bytes)| {
            Begun { at, written_bytes: 7 }.holds_log(at + elapsed, 7 + grown_bytes)
        };
        let cases = [
            (USUAL_MAX / 2, 100 * GROWTH_MAX_BYTES),
            (100 * USUAL_MAX, GROWTH_MAX_BYTES - 1),
            (USUAL_MAX, GROWTH_MAX_BYTES),
        ];
        assert_eq!(cases.map(holds_log), [false, false, true]);
    }

    #[test]
    fn the_log_does_not_wait_for_tables_that_make_progress() {
        let table_sync = TableSync::default();
        table_sync.run(0, || {
            let later = Instant::now() + 100 * USUAL_MAX;
            table_sync.on_progress(later);
            let begun = table_sync.begun.hold().expect("a sync runs");
            assert!(!begun.holds_log(later, GROWTH_MAX_BYTES));
            assert!(begun.holds_log(later + USUAL_MAX, GROWTH_MAX_BYTES));
        });
    }

    #[test]
    fn the_log_continues_when_the_sync_has_ended() {
        let table_sync = TableSync::default();
        let is_synced = AtomicBool::new(false);
        let log = || {
            table_sync.wait(Instant::now() + USUAL_MAX, GROWTH_MAX_BYTES);
            assert!(is_synced.load(Ordering::SeqCst));
        };
        thread::scope(|scope| {
            table_sync.run(0, || {
                scope.spawn(log);
                thread::yield_now();
                is_synced.store(true, Ordering::SeqCst);
            });
        });
    }
}
