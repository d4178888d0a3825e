//! Decides which thread runs the actors of a node.
//!
//! **Problem.** Each actor has a thread, and a request crosses several actors. Waking the next thread costs more than
//! most of the work that it then does.
//!
//! **Idea.** Any thread can run an actor, but only one at a time. A thread that gives work to an actor and has nothing
//! else to do runs that actor itself (*inline*). Under load, threads wake each other, and many requests share each
//! wake-up.
//!
//! **Invariant.** Work that was given to an actor is either done by this thread before it sleeps, or the actor's own
//! thread is woken.

use crate::job_queue::JobQueue;
use quorate_types::Time;
use std::cell::RefCell;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// After this many requests, a thread wakes the actors that it has given them to. An event loop may always have
/// something else to do.
const REQUESTS_MAX: usize = 64;
/// It also wakes them after it has been busy with other work for this long.
const DELAY_MAX: Duration = Duration::from_millis(1);

/// An actor that exceeds this time twice in a row is left to its own thread. A single slow run can also mean that the
/// calling thread was not scheduled.
const QUICK: Duration = Duration::from_millis(1);
/// An actor that exceeds this time once is left to its own thread.
const LONG: Duration = Duration::from_millis(10);
/// Backoff of inline runs, as a multiple of the slow run's duration. It keeps the other work of calling threads from
/// waiting often.
const PAUSE_FACTOR: u32 = 16;

/// Which actors a thread may run inline.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InlinePolicy {
    /// Only actors that never block, and take no longer than a heartbeat can wait.
    Short,
    /// Also state machines, as long as they are [quick](InlineRuns). They do not wait for the log.
    Data,
    /// All actors, as long as they are [quick](InlineRuns).
    All,
}

/// Whether other threads can run an actor with more than [`InlinePolicy::Short`].
#[derive(Default)]
pub struct InlineRuns {
    not_before: Time,
    was_slow: bool,
}

impl InlineRuns {
    pub fn may_run(&self, now: Time) -> bool {
        now >= self.not_before
    }

    /// Records the duration of an inline run.
    pub fn note(&mut self, begun_at: Time, now: Time) {
        let took = now.since(begun_at);
        let was_slow = std::mem::replace(&mut self.was_slow, took > QUICK);
        if took > LONG || self.was_slow && was_slow {
            self.not_before = now + took * PAUSE_FACTOR;
        }
    }
}

/// An actor of a node, with a queue of its own.
pub trait Actor: Send + Sync {
    /// Does the waiting work, if this thread may, and no other thread is running this actor. Returns false if the actor
    /// needs its own thread.
    fn try_run(&self, help: InlinePolicy) -> bool;

    /// Wakes the actor's own thread.
    fn wake(&self);
}

/// The actors that this thread has given work to.
#[derive(Default)]
struct Notified {
    actors: Vec<Arc<dyn Actor>>,
    /// The number of requests in that work.
    requests: usize,
    /// When [`wake_overdue`] has first seen that work.
    seen_at: Option<Instant>,
}

thread_local! {
    /// `None`: this thread runs no actors inline.
    static NOTIFIED: RefCell<Option<Notified>> = const { RefCell::new(None) };
}

/// Call this after giving `actor` work for this number of requests.
pub fn notify(actor: &Arc<dyn Actor>, requests: usize) {
    let late = NOTIFIED.with_borrow_mut(|notified| {
        let Notified { actors, requests: all_requests, .. } = notified.as_mut()?;
        let is_same = |other: &Arc<dyn Actor>| std::ptr::addr_eq(Arc::as_ptr(other), Arc::as_ptr(actor));
        if !actors.iter().any(is_same) {
            actors.push(actor.clone());
        }
        *all_requests += requests;
        Some(if *all_requests < REQUESTS_MAX { Vec::new() } else { std::mem::take(actors) })
    });
    match late {
        Some(late) => late.iter().for_each(|actor| actor.wake()),
        None => actor.wake(),
    }
}

/// Runs the actors that this thread has given work to. The event loops that serve clients call this whenever they are
/// about to sleep. With a single request, nothing else can be done meanwhile. Several requests are worth waking the log
/// thread: then the loop can take the next ones during the sync.
pub fn help_before_sleep() {
    let counts = |notified: &Notified| (notified.requests, notified.actors.len());
    run_notified(match NOTIFIED.with_borrow(|notified| notified.as_ref().map_or((0, 0), counts)) {
        (0 | 1, _) => InlinePolicy::All,
        (_, 1) => InlinePolicy::Data,
        // One of them could be slow, and delay the others.
        _ => InlinePolicy::Short,
    });
}

/// Runs the actors that this thread has given work to. After the first call, the thread must call this or
/// [`wake_notified`] whenever it is about to sleep.
pub fn run_notified(help: InlinePolicy) {
    while let Some(actor) = next() {
        if help == InlinePolicy::All {
            // This actor may wait for the disk. The others must not.
            wake_notified();
        }
        let guard = WakeOnPanic(actor);
        if !guard.0.try_run(help) {
            guard.0.wake();
        }
    }
}

/// Runs an actor on its own thread until `run` returns `None`. Otherwise, `run` returns how long the thread can sleep.
pub fn run_on_own_thread<T>(jobs: &JobQueue<T>, run: impl Fn() -> Option<Duration>) {
    while let Some(idle_time) = run() {
        if jobs.len() == 0 {
            run_notified(InlinePolicy::Short);
        } else {
            wake_notified();
        }
        jobs.sleep(idle_time);
    }
    jobs.close();
}

/// If this thread panics in an actor, the actor's own thread learns that at once, and the node fails.
struct WakeOnPanic(Arc<dyn Actor>);

impl Drop for WakeOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.wake();
        }
    }
}

/// Leaves the work that this thread has given to actors to their own threads, because this one is busy.
pub fn wake_notified() {
    while let Some(actor) = next() {
        actor.wake();
    }
}

/// An event loop calls this between pieces of work, because it may never be about to sleep.
pub fn wake_overdue() {
    let is_overdue = NOTIFIED.with_borrow_mut(|notified| match notified {
        Some(Notified { actors, seen_at, .. }) if !actors.is_empty() => {
            seen_at.get_or_insert_with(Instant::now).elapsed() >= DELAY_MAX
        }
        _ => false,
    });
    if is_overdue {
        wake_notified();
    }
}

fn next() -> Option<Arc<dyn Actor>> {
    NOTIFIED.with_borrow_mut(|notified| {
        let Notified { actors, requests, seen_at } = notified.get_or_insert_default();
        *seen_at = None;
        *requests = 0;
        (!actors.is_empty()).then(|| actors.remove(0))
    })
}

#[cfg(test)]
mod tests {
    use super::{
        Actor, InlinePolicy, InlineRuns, REQUESTS_MAX, help_before_sleep, notify, run_notified, wake_notified,
    };
    use quorate_types::Time;
    use std::sync::{Arc, Mutex};

    /// An actor that records the calls to it.
    #[derive(Default)]
    struct RecordingActor {
        events: Mutex<Vec<&'static str>>,
        /// Gets work when this runs.
        next: Option<Arc<dyn Actor>>,
        is_busy: bool,
    }

    impl Actor for RecordingActor {
        fn try_run(&self, help: InlinePolicy) -> bool {
            self.events.lock().unwrap().push(match help {
                InlinePolicy::Short => "runs shortly",
                InlinePolicy::Data => "runs without the log",
                InlinePolicy::All => "runs",
            });
            self.next.iter().for_each(|next| notify(next, 1));
            !self.is_busy
        }

        fn wake(&self) {
            self.events.lock().unwrap().push("is woken");
        }
    }

    fn assert_noted(actor: &RecordingActor, expect: &[&str]) {
        assert_eq!(std::mem::take(&mut *actor.events.lock().unwrap()), expect);
    }

    #[test]
    fn a_thread_that_never_sleeps_wakes_the_actors() {
        let actor = Arc::<RecordingActor>::default();
        help_before_sleep();
        notify(&(actor.clone() as Arc<dyn Actor>), 1);
        super::wake_overdue();
        std::thread::sleep(super::DELAY_MAX);
        super::wake_overdue();
        assert_noted(&actor, &["is woken"]);
    }

    #[test]
    fn work_runs_inline_or_wakes_the_thread_of_its_actor() {
        let last = Arc::<RecordingActor>::default();
        let first = Arc::new(RecordingActor { next: Some(last.clone()), ..RecordingActor::default() });
        let actor: Arc<dyn Actor> = first.clone();
        notify(&actor, 1);
        assert_noted(&first, &["is woken"]);
        // From now on, this thread runs actors.
        help_before_sleep();
        notify(&actor, 1);
        assert_noted(&first, &[]);
        help_before_sleep();
        assert_noted(&first, &["runs"]);
        assert_noted(&last, &["runs"]);
        (0..2).for_each(|_| notify(&actor, 1));
        help_before_sleep();
        assert_noted(&first, &["runs without the log"]);
        assert_noted(&last, &["runs without the log"]);
        notify(&actor, 1);
        wake_notified();
        assert_noted(&first, &["is woken"]);
        (0..REQUESTS_MAX).for_each(|_| notify(&actor, 1));
        assert_noted(&first, &["is woken"]);
    }

    #[test]
    fn an_actor_that_needs_its_own_thread_wakes_it() {
        let busy = Arc::new(RecordingActor { is_busy: true, ..RecordingActor::default() });
        run_notified(InlinePolicy::Short);
        notify(&(busy.clone() as Arc<dyn Actor>), 1);
        run_notified(InlinePolicy::Short);
        assert_noted(&busy, &["runs shortly", "is woken"]);
    }

    #[test]
    fn inline_runs_pause_after_a_slow_run() {
        let ms = Time::from_millis;
        let check = |runs: &[(u64, u64)], pauses_until: u64| {
            let mut inline_runs = InlineRuns::default();
            runs.iter().for_each(|(begun_at, now)| inline_runs.note(ms(*begun_at), ms(*now)));
            assert!(
                inline_runs.may_run(ms(pauses_until)) && !inline_runs.may_run(ms(pauses_until - 1)),
                "{runs:?}"
            );
        };
        check(&[(0, 2), (2, 4)], 4 + 32);
        check(&[(0, 2), (2, 3), (3, 14)], 14 + 176);
        let mut inline_runs = InlineRuns::default();
        [(0, 2), (2, 3), (3, 5)].iter().for_each(|(begun_at, now)| inline_runs.note(ms(*begun_at), ms(*now)));
        assert!(inline_runs.may_run(ms(5)), "it was never slow twice in a row");
    }
}
