//! The queue of an actor that has its own thread, but that other threads can run inline.
//!
//! **Invariant:** a sender adds its job before it wakes the thread, and the thread looks at the
//! queue before it sleeps. A wake-up between that look and the sleep ends the sleep at once.

use crate::runtime::sync::thread::{self, Thread};
use crate::runtime::sync::{Lock, Mutex};
use std::collections::VecDeque;
use std::sync::OnceLock;
use std::time::Duration;

pub struct JobQueue<J> {
    /// `None` after the thread has ended.
    jobs: Mutex<Option<VecDeque<J>>>,
    /// The thread, once it runs.
    thread: OnceLock<Thread>,
}

impl<J> Default for JobQueue<J> {
    fn default() -> Self {
        JobQueue { jobs: Mutex::new(Some(VecDeque::new())), thread: OnceLock::new() }
    }
}

impl<J> JobQueue<J> {
    /// Adds a job, or drops it after the thread has ended.
    pub fn push(&self, job: J) {
        if let Some(jobs) = &mut *self.jobs.hold() {
            jobs.push_back(job);
        }
    }

    /// Adds a job before all others, or drops it after the thread has ended.
    pub fn put_back(&self, job: J) {
        if let Some(jobs) = &mut *self.jobs.hold() {
            jobs.push_front(job);
        }
    }

    pub fn pop(&self) -> Option<J> {
        self.jobs.hold().as_mut()?.pop_front()
    }

    pub fn len(&self) -> usize {
        self.jobs.hold().as_ref().map_or(0, VecDeque::len)
    }

    pub fn sum(&self, measure: impl Fn(&J) -> usize) -> usize {
        self.jobs.hold().iter().flatten().map(measure).sum()
    }

    /// Removes the waiting jobs for which `keep` returns false. It may change the others.
    pub fn retain(&self, keep: impl FnMut(&mut J) -> bool) {
        if let Some(jobs) = &mut *self.jobs.hold() {
            jobs.retain_mut(keep);
        }
    }

    /// The calling thread waits for this queue from now on.
    pub fn open(&self) {
        let _ = self.thread.set(thread::current());
    }

    /// Closes the queue: no more jobs are taken.
    pub fn close(&self) {
        *self.jobs.hold() = None;
    }

    /// Wakes the thread, so that it polls the queue.
    pub fn wake(&self) {
        // A thread that has not started yet looks at the queue before its first sleep.
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }

    /// Waits until the thread is woken, if there are no jobs. It can also wake up for no reason.
    pub fn sleep(&self, timeout: Duration) {
        if self.len() == 0 {
            thread::park_timeout(timeout);
        }
    }
}
