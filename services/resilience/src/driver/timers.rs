//! Timers for deadlines that are rarely reached.
//!
//! **Problem.** Nearly all calls end long before their deadline. To register a timer for each of
//! them, and to remove it again, costs more than all policies. **Idea.** The next call takes over
//! the timer of an earlier one as it is. It is set to the right time only if it completes too
//! early. **Invariant.** No deadline completes before its time.

use quorate_types::Lock;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use tokio::time::{Instant, Sleep, sleep_until};

/// More unused timers are removed.
const UNUSED_MAX: usize = 256;

/// Timers that deadlines use one after another. All of them must be in the same runtime.
#[derive(Clone, Default, Debug)]
pub struct Timers(Arc<Mutex<Vec<Pin<Box<Sleep>>>>>);

/// A future that completes at its time.
#[derive(Debug)]
pub struct Deadline {
    at: Instant,
    /// `None` until somebody waits.
    timer: Option<Pin<Box<Sleep>>>,
    timers: Timers,
}

impl Timers {
    #[must_use]
    pub fn until(&self, at: Instant) -> Deadline {
        Deadline { at, timer: None, timers: self.clone() }
    }

    /// Waits for a future, but only until `at`. Returns `None` then.
    pub async fn wait_until<F: Future>(&self, at: Instant, future: F) -> Option<F::Output> {
        let mut future = pin!(future);
        let mut deadline = self.until(at);
        poll_fn(|context| match future.as_mut().poll(context) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending => Pin::new(&mut deadline).poll(context).map(|()| None),
        })
        .await
    }
}

impl Future for Deadline {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let Deadline { at, timer, timers } = self.get_mut();
        let timer = timer.get_or_insert_with(|| {
            let unused = timers.0.hold().pop();
            unused.unwrap_or_else(|| Box::pin(sleep_until(*at)))
        });
        if timer.deadline() > *at {
            timer.as_mut().reset(*at);
        }
        loop {
            ready!(timer.as_mut().poll(context));
            if timer.deadline() == *at {
                return Poll::Ready(());
            }
            timer.as_mut().reset(*at);
        }
    }
}

impl Drop for Deadline {
    fn drop(&mut self) {
        if let Some(timer) = self.timer.take() {
            let mut unused = self.timers.0.hold();
            if unused.len() < UNUSED_MAX {
                unused.push(timer);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Timers;
    use quorate_types::Lock;
    use std::time::Duration;
    use tokio::time::{Instant, timeout};

    #[tokio::test(start_paused = true)]
    async fn a_deadline_completes_at_its_time_whatever_its_timer_did_before() {
        let timers = Timers::default();
        for (wait_ms, is_reached) in
            [(100, false), (500, true), (50, true), (900, false), (70, true)]
        {
            let start = Instant::now();
            let deadline = timers.until(start + Duration::from_millis(wait_ms));
            let ended =
                timeout(Duration::from_millis(if is_reached { 1_000 } else { 10 }), deadline).await;
            assert_eq!(ended.is_ok(), is_reached);
            assert_eq!(
                start.elapsed(),
                Duration::from_millis(if is_reached { wait_ms } else { 10 })
            );
        }
        assert_eq!(timers.0.hold().len(), 1);
    }
}
