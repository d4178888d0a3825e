//! Whether a connection is busy enough to keep its buffers.
//!
//! **Problem:** most connections of a pool are idle, and their buffers can need more memory than
//! the data. But a busy connection cannot afford to allocate them for each request.
//!
//! **Idea:** count how often the connection waits for input. Only a busy one has a timer, which
//! wakes it once per period to count again.

use std::pin::{Pin, pin};
use std::task::{Context, Waker};
use std::time::Duration;
use tokio::task::unconstrained;
use tokio::time::{Instant, Sleep, sleep_until};

/// A shorter timer would cost a system call: see [`crate::threads`].
const PERIOD: Duration = Duration::from_secs(1);
/// A busy connection waits at least this often in a period.
const WAITS_MIN: u32 = 32;

pub(crate) struct Activity {
    period_ends_at: Instant,
    /// The number of waits in this period.
    waits: u32,
    /// While the connection is busy: the timer for the end of the period, and the task it wakes.
    timer: Option<(Pin<Box<Sleep>>, Waker)>,
}

impl Activity {
    pub(crate) fn new() -> Activity {
        Activity { period_ends_at: Instant::now() + PERIOD, waits: 0, timer: None }
    }

    /// Counts a wait for input, and returns whether the connection is busy. If so, its task is
    /// woken when that may have changed.
    #[inline]
    pub(crate) fn is_busy(&mut self, context: &mut Context<'_>) -> bool {
        self.waits = self.waits.saturating_add(1);
        match &self.timer {
            // The waker changes if the task moves to another thread.
            Some((timer, waker)) if !timer.is_elapsed() && waker.will_wake(context.waker()) => true,
            _ => self.decide(context),
        }
    }

    #[cold]
    fn decide(&mut self, context: &mut Context<'_>) -> bool {
        let now = Instant::now();
        let mut is_busy = self.waits >= WAITS_MIN;
        if now >= self.period_ends_at {
            (self.period_ends_at, self.waits) = (now + PERIOD, 0);
        } else {
            is_busy |= self.timer.is_some();
        }

        self.timer = is_busy.then(|| self.start_timer(context)).flatten();
        self.timer.is_some()
    }

    /// `None` if the period has just ended.
    fn start_timer(&self, context: &mut Context<'_>) -> Option<(Pin<Box<Sleep>>, Waker)> {
        let mut timer = Box::pin(sleep_until(self.period_ends_at));
        // The timer must learn its waker now, even if the task has used up its budget.
        let is_waiting = pin!(unconstrained(timer.as_mut())).poll(context).is_pending();
        is_waiting.then(|| (timer, context.waker().clone()))
    }
}
