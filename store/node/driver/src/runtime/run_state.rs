//! Decides when a task needs a thread of the [pool](crate::runtime::pool), and when it gives the
//! thread back.
//!
//! **Invariant:** a task has at most one thread of the pool. After each [`RunState::wake`], that
//! thread looks for work at least once more.

use crate::runtime::sync::AtomicU8;
use quorate_types::bug;
use std::sync::atomic::Ordering;

/// The task has no thread of the pool.
const IDLE: u8 = 0;
const RUNNING: u8 = 1;
/// The task has a thread or waits for one, and must look for work again.
const WOKEN: u8 = 2;

pub struct RunState(AtomicU8);

impl RunState {
    pub fn idle() -> RunState {
        RunState(AtomicU8::new(IDLE))
    }

    /// Returns whether the caller must push the task to the pool.
    #[must_use]
    #[inline]
    pub fn wake(&self) -> bool {
        self.0.swap(WOKEN, Ordering::SeqCst) == IDLE
    }

    /// The thread of the task calls this each time before it looks for work.
    #[inline]
    pub fn begin(&self) {
        self.0.store(RUNNING, Ordering::SeqCst);
    }

    /// Gives up the thread. Fails if the task was woken since [`RunState::begin`].
    #[must_use]
    #[inline]
    pub fn try_release(&self) -> bool {
        bug!(WOKEN_TASK_RELEASED, self.begin());
        self.0.compare_exchange(RUNNING, IDLE, Ordering::SeqCst, Ordering::SeqCst).is_ok()
    }
}
