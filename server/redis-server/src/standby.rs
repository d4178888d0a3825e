//! Lets another thread run an event loop while the loop's own thread waits for a disk.
//!
//! **Problem.** A lone write is fastest if the thread of its connection also syncs the log. But a
//! sync can hang, and nothing can interrupt it. **Idea.** The thread leaves its event loop for such
//! work. A *standby* thread enters the loop if the work takes long, and leaves when it is done.
//!
//! **Invariant:** no thread blocks on a disk while it runs an event loop.
//!
//! Source: ADR 71.

use std::cell::Cell;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use tokio::sync::watch;

/// The standby thread looks at this interval, so connections wait at most twice as long.
const TAKEOVER_AFTER: Duration = Duration::from_millis(20);

/// Work that can block on a disk. With `false`, it must leave that to another thread.
pub type DiskWork = fn(may_block: bool);

/// What an event loop calls whenever no task is ready. It runs the returned work before it sleeps.
pub type BeforeSleep = fn() -> Option<DiskWork>;

/// Why a thread leaves its event loop.
pub(crate) enum Exit {
    Work(DiskWork),
    End,
}

thread_local! {
    /// Whether this is the own thread of a loop that has a standby thread.
    static HAS_STANDBY: Cell<bool> = const { Cell::new(false) };
}

/// The thread in an event loop has no ready task.
pub(crate) fn on_idle(before_sleep: BeforeSleep, exits: &UnboundedSender<Exit>) {
    let Some(work) = before_sleep() else { return };
    if !HAS_STANDBY.get() || exits.send(Exit::Work(work)).is_err() {
        work(false);
    }
}

/// Lets this thread do its remaining work without a disk, because it runs no event loop now.
pub(crate) fn finish(before_sleep: BeforeSleep) {
    if let Some(work) = before_sleep() {
        work(false);
    }
}

/// Runs the event loop until [`Exit::End`]. Without a `standby` thread, it never blocks.
pub(crate) fn run(
    runtime: &Runtime,
    mut exits: UnboundedReceiver<Exit>,
    standby: thread::Builder,
    before_sleep: BeforeSleep,
) {
    thread::scope(|scope| {
        // The standby thread ends when these senders are dropped, also after a panic.
        let (absence, watched) = watch::channel(None);
        let (left, has_left) = sync_channel(1);
        let body = move || stand_by(runtime, &has_left, watched, before_sleep);
        HAS_STANDBY.set(standby.spawn_scoped(scope, body).is_ok());

        let mut count = 0_u64;
        while let Some(Exit::Work(work)) = runtime.block_on(exits.recv()) {
            count += 1;
            absence.send_replace(Some(count));
            // This wakes the standby thread only after a pause, so most writes wake no thread.
            let _ = left.try_send(());

            work(true);
            absence.send_replace(None);
        }
    });
}

/// `absence` has the number of the work for which the loop's own thread has left it.
fn stand_by(
    runtime: &Runtime,
    has_left: &Receiver<()>,
    mut absence: watch::Receiver<Option<u64>>,
    before_sleep: BeforeSleep,
) {
    while has_left.recv().is_ok() {
        let seen = *absence.borrow();
        thread::sleep(TAKEOVER_AFTER);

        if seen.is_some() && *absence.borrow() == seen {
            // An error means that the other thread has panicked.
            let _ = runtime.block_on(absence.wait_for(|present| *present != seen));
            finish(before_sleep);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::DiskWork;
    use crate::threads::Threads;
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::sync::mpsc::channel;
    use std::time::Duration;

    static HAS_WORK: AtomicBool = AtomicBool::new(false);
    /// The test and the work meet here when the work begins, and again before it ends.
    static DISK: Barrier = Barrier::new(2);

    fn hang(may_block: bool) {
        if may_block {
            DISK.wait();
            DISK.wait();
        } else {
            HAS_WORK.store(true, Ordering::SeqCst);
        }
    }

    fn before_sleep() -> Option<DiskWork> {
        HAS_WORK.swap(false, Ordering::SeqCst).then_some(hang)
    }

    #[test]
    fn tasks_and_timers_run_while_the_thread_of_their_loop_hangs() {
        let threads = Threads::start("test", 1, before_sleep).unwrap();
        let run_task = || {
            let (done, is_done) = channel();
            threads.next().spawn(async move {
                tokio::time::sleep(Duration::from_millis(1)).await;
                done.send(()).unwrap();
            });
            is_done.recv_timeout(Duration::from_secs(60)).expect("the task runs");
        };

        // The second work can begin only if the thread has its loop back.
        for _ in 0..2 {
            threads.next().spawn(async { HAS_WORK.store(true, Ordering::SeqCst) });
            DISK.wait();
            run_task();
            DISK.wait();
        }
        run_task();
    }
}
