//! The threads that run state machines.
//!
//! **Problem:** a node has hundreds of keyspaces, and most are idle. But a command that takes long
//! must delay no other keyspace, so a fixed number of threads is not enough.
//!
//! **Idea:** a machine that has work takes an idle thread, or starts one, and gives it back when it
//! is done. Threads that stay idle end. One more thread wakes machines at their deadlines.
//!
//! **Invariant:** no machine waits for another one, and there are no more threads than machines.

use crate::clock::Clock;
use crate::runtime::sync::thread::{self, Thread};
use crate::runtime::sync::{Condvar, Instant, Lock, Mutex, MutexGuard};
use crate::runtime::threads::Threads;
use quorate_types::{GroupId, Time, bug};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;

/// A thread ends after this time without work, unless it is the last one.
const IDLE_MAX: Duration = Duration::from_secs(5);

pub trait Task: Send + Sync {
    /// Works until there is nothing to do.
    fn run(&self);
    /// Its timer has expired.
    fn on_timer(&self);
}

pub struct Pool {
    clock: Clock,
    state: Mutex<PoolState>,
    /// `None` once the pool has stopped.
    timers: Mutex<Option<Timers>>,
    timers_changed: Condvar,
}

type Timers = BTreeMap<(Time, GroupId), Weak<dyn Task>>;

struct PoolState {
    ready: VecDeque<Arc<dyn Task>>,
    /// The thread that has worked last is at the end. It gets the next task, so that the others
    /// can end.
    idle: Vec<Thread>,
    /// Whether a thread is on its way to `ready`. It calls the next one if more tasks wait then. So
    /// a burst of short tasks needs few wake-ups.
    is_calling: bool,
    /// `None` once the pool has stopped.
    threads: Option<Threads>,
}

impl Pool {
    /// # Errors
    /// The system starts no thread.
    pub fn start(clock: Clock, threads: Threads) -> std::io::Result<Arc<Pool>> {
        let state = Mutex::new(PoolState {
            ready: VecDeque::new(),
            idle: Vec::new(),
            is_calling: true,
            threads: None,
        });
        let timers = Mutex::new(Some(Timers::new()));
        let pool = Arc::new(Pool { clock, state, timers, timers_changed: Condvar::new() });

        let of_timers = pool.clone();
        let of_work = pool.clone();
        let started = {
            let mut state = pool.state.hold();
            let threads = state.threads.insert(threads);
            threads
                .spawn("timers", move || of_timers.run_timers())
                .and_then(|()| threads.spawn("apply", move || of_work.work()))
        };
        started.inspect_err(|_| pool.stop()).map(|()| pool)
    }

    /// Runs `task` on a thread of its own.
    pub fn push(self: &Arc<Self>, task: Arc<dyn Task>) {
        let mut state = self.state.hold();
        if state.threads.is_some() {
            state.ready.push_back(task);
            self.call_thread(state);
        }
    }

    /// Wakes or starts a thread if a task waits, unless one is on its way.
    fn call_thread(self: &Arc<Self>, mut state: MutexGuard<'_, PoolState>) {
        let PoolState { ready, idle, is_calling, threads: Some(threads) } = &mut *state else {
            return;
        };
        if ready.is_empty() || std::mem::replace(is_calling, true) {
            return;
        }

        if let Some(thread) = idle.pop() {
            drop(state);
            return thread.unpark();
        }

        let pool = self.clone();
        if let Err(error) = threads.spawn("apply", move || pool.work()) {
            *is_calling = false;
            tracing::warn!(%error, "a keyspace waits for the thread of another one");
        }
    }

    /// Replaces the timer of `group`, which expires at `before` if it is set.
    pub fn set_timer(&self, group: GroupId, before: Option<Time>, at: Time, task: Weak<dyn Task>) {
        let mut timers = self.timers.hold();
        let Some(timers) = timers.as_mut() else { return };
        if let Some(before) = before {
            timers.remove(&(before, group));
        }

        // The thread of the timers sleeps until the first one expires.
        if timers.first_key_value().is_none_or(|((first, _), _)| at < *first) {
            self.timers_changed.notify_one();
        }
        timers.insert((at, group), task);
    }

    /// Returns when the tasks that were pushed before are done. Later ones are dropped.
    pub fn stop(&self) {
        *self.timers.hold() = None;
        self.timers_changed.notify_one();

        let mut state = self.state.hold();
        let threads = state.threads.take();
        for thread in state.idle.drain(..) {
            thread.unpark();
        }
        drop(state);

        if let Some(mut threads) = threads {
            threads.join();
        }
    }

    fn work(self: &Arc<Self>) {
        self.state.hold().is_calling = false;
        while let Some(task) = self.next_task() {
            task.run();
        }
    }

    /// `None` if this thread must end.
    fn next_task(self: &Arc<Self>) -> Option<Arc<dyn Task>> {
        let me = thread::current();
        let mut idle_since = None;
        loop {
            let mut state = self.state.hold();
            let place = idle_since
                .and_then(|_| state.idle.iter().rposition(|thread| thread.id() == me.id()));
            // This thread was called if it is no longer listed as idle.
            state.is_calling &= idle_since.is_none() || place.is_some();

            match place {
                // This thread has been idle for long, and another idle one remains.
                Some(place)
                    if state.idle.len() > 1
                        && idle_since.is_some_and(|at: Instant| at.elapsed() >= IDLE_MAX) =>
                {
                    state.idle.remove(place);
                    return None;
                }
                // The thread has woken up without a call, and sleeps again.
                Some(_) => {}
                None if state.threads.is_none() || !state.ready.is_empty() => {
                    let task = state.ready.pop_front();
                    bug!(NEXT_THREAD_NOT_CALLED, return task);
                    self.call_thread(state);
                    return task;
                }
                None => {
                    state.idle.push(me.clone());
                    idle_since = Some(Instant::now());
                }
            }

            drop(state);
            thread::park_timeout(IDLE_MAX);
        }
    }

    fn run_timers(&self) {
        let mut locked = self.timers.hold();
        while let Some(timers) = locked.as_mut() {
            let wait =
                timers.first_key_value().map_or(IDLE_MAX, |((at, _), _)| self.clock.until(*at));
            if wait.is_zero() {
                let task = timers.pop_first().and_then(|(_, task)| task.upgrade());
                // The task takes the lock of its own timer, which comes before this one.
                drop(locked);
                if let Some(task) = task {
                    task.on_timer();
                }
                locked = self.timers.hold();
            } else {
                locked = self
                    .timers_changed
                    .wait_timeout(locked, wait)
                    .unwrap_or_else(PoisonError::into_inner)
                    .0;
            }
        }
    }
}
