//! Decides which thread runs the actors of a node.
//!
//! **Problem.** Each actor has a thread, and a request crosses several actors. Waking the next
//! thread costs more than most of the work that it then does.
//!
//! **Idea.** Any thread can run an actor, but only one at a time. A thread that has given work to
//! actors runs them itself (*inline*) before it sleeps. Each actor limits what it does then, and
//! leaves the rest to its own thread.
//!
//! **Invariant.** Work that was given to an actor is either done by this thread before it sleeps,
//! or the actor's own thread is woken.

use crate::runtime::job_queue::JobQueue;
use crate::runtime::sync::{self, Instant};
use quorate_types::bug;
use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

/// After this many jobs, a thread wakes the actors that it has given them to, so that they work in
/// parallel.
pub(super) const JOBS_MAX: usize = 64;
/// A thread that never sleeps runs its actors after this time. It also spends no more time on them.
pub(super) const DELAY_MAX: Duration = Duration::from_millis(2);
/// The number of actor runs before the thread reads the clock. One write needs this many.
const UNTIMED_RUNS: usize = 6;

/// An actor of a node, with a queue of its own.
pub trait Actor: Send + Sync {
    /// Does the waiting work as far as that is short, unless another thread runs this actor. It
    /// uses the disk only if the thread `may_block_on_disk`. Returns false if the actor needs its
    /// own thread.
    fn try_run(&self, may_block_on_disk: bool) -> bool;

    /// Wakes the actor's own thread.
    fn wake(&self);
}

/// The actors that this thread has given work to.
#[derive(Default)]
struct Notified {
    actors: Vec<Arc<dyn Actor>>,
    jobs: usize,
    /// The requests of clients since the thread was last about to sleep.
    requests: usize,
    /// When [`help_if_overdue`] runs them.
    due_at: Option<Instant>,
}

sync::thread_local! {
    /// `None`: this thread runs no actors inline.
    static NOTIFIED: RefCell<Option<Notified>> = const { RefCell::new(None) };
}

/// Call this after giving `actor` this number of jobs. Work that is cheaper on this thread counts
/// as 0.
pub fn notify(actor: &Arc<dyn Actor>, jobs: usize) {
    let has_many_jobs = NOTIFIED.with_borrow_mut(|notified| {
        let notified = notified.as_mut()?;
        let is_same =
            |other: &Arc<dyn Actor>| std::ptr::addr_eq(Arc::as_ptr(other), Arc::as_ptr(actor));
        if !notified.actors.iter().any(is_same) {
            notified.actors.push(actor.clone());
        }
        notified.jobs += jobs;
        Some(notified.jobs >= JOBS_MAX)
    });

    match has_many_jobs {
        Some(true) => wake_notified(),
        Some(false) => {}
        // This thread runs no actors, so it would never do the work.
        None => actor.wake(),
    }
}

/// Counts a request of a client. Returns how many came before it since this thread was about to
/// sleep: always 0 if the thread runs no actors.
pub fn count_request() -> usize {
    NOTIFIED.with_borrow_mut(|notified| {
        let Some(notified) = notified else { return 0 };
        notified.requests += 1;
        notified.requests - 1
    })
}

/// Runs the actors that this thread has given work to. The event loops that serve clients call this
/// whenever they are about to sleep.
///
/// After a single request, this thread may also sync the log, because it has nothing else to do.
/// After several ones, it wakes the log thread. A sync can hang, so this function only returns such
/// work. The caller must run it before it sleeps: outside of its event loop, or with `false`.
#[must_use]
pub fn help_before_sleep() -> Option<fn(may_block_on_disk: bool)> {
    let is_alone = NOTIFIED.with_borrow_mut(|notified| {
        let notified = notified.get_or_insert_default();
        std::mem::take(&mut notified.requests).max(notified.jobs) <= 1
    });
    let declined = run_all(false)?;
    if !is_alone {
        declined.wake();
        return None;
    }

    notify(&declined, 0);
    Some(run)
}

/// An event loop calls this between pieces of work, because it may never be about to sleep.
pub fn help_if_overdue(now: Instant) {
    let is_overdue = NOTIFIED.with_borrow_mut(|notified| match notified {
        Some(Notified { actors, due_at, .. }) if !actors.is_empty() => {
            now >= *due_at.get_or_insert_with(|| now + DELAY_MAX)
        }
        _ => false,
    });
    if is_overdue {
        run_notified();
    }
}

/// Runs the actors that this thread has given work to. After the first call, the thread must call
/// this or [`wake_notified`] whenever it is about to sleep.
pub fn run_notified() {
    run(false);
}

fn run(may_block_on_disk: bool) {
    if let Some(declined) = run_all(may_block_on_disk) {
        declined.wake();
    }
}

/// Returns the last actor, and does not wake it, if it has left work although there was time.
fn run_all(may_block_on_disk: bool) -> Option<Arc<dyn Actor>> {
    let mut begun_at = None;
    let mut runs = 0;
    while let Some((actor, is_last)) = next() {
        runs += 1;
        let has_time =
            runs <= UNTIMED_RUNS || begun_at.get_or_insert_with(Instant::now).elapsed() < DELAY_MAX;

        let _guard = WakeOnPanic(&*actor);
        // Only the last actor may use the disk, so that no other one waits behind it.
        if !has_time || !actor.try_run(may_block_on_disk && is_last) {
            bug!(
                BUSY_ACTOR_NOT_WOKEN,
                if has_time {
                    continue;
                }
            );
            if has_time && is_idle() {
                return Some(actor.clone());
            }
            actor.wake();
        }
    }
    None
}

/// Whether no actor waits for this thread.
fn is_idle() -> bool {
    NOTIFIED.with_borrow_mut(|notified| notified.get_or_insert_default().actors.is_empty())
}

/// Runs an actor on its own thread until `run` returns `None`. Otherwise, `run` returns how long
/// the thread can sleep.
pub fn run_on_own_thread<T>(jobs: &JobQueue<T>, run: impl Fn() -> Option<Duration>) {
    while let Some(idle_time) = run() {
        if jobs.len() == 0 {
            run_notified();
        } else {
            // This thread has more work of its own, so the other actors run in parallel.
            wake_notified();
        }
        jobs.sleep(idle_time);
    }
    jobs.close();
}

/// If this thread panics in an actor, the actor's own thread learns that at once, and the node
/// fails.
pub struct WakeOnPanic<'a>(pub &'a dyn Actor);

impl Drop for WakeOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.wake();
        }
    }
}

/// Leaves the work that this thread has given to actors to their own threads, because this one is
/// busy.
pub fn wake_notified() {
    while let Some((actor, _)) = next() {
        actor.wake();
    }
}

/// Takes the next actor, and returns whether it is the last one. From the first call on, this
/// thread runs actors inline.
fn next() -> Option<(Arc<dyn Actor>, bool)> {
    NOTIFIED.with_borrow_mut(|notified| {
        let Notified { actors, jobs, due_at, .. } = notified.get_or_insert_default();
        *due_at = None;
        *jobs = 0;

        if actors.is_empty() {
            return None;
        }
        let actor = actors.remove(0);
        Some((actor, actors.is_empty()))
    })
}
