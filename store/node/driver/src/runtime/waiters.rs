//! The requests that wait on this node for their completion, by number.
//!
//! Any thread registers requests. The apply thread completes writes and Redis requests, an executor
//! completes all others. The numbers are spread over 16 lock stripes, so these threads seldom block
//! each other.
//!
//! **Problem:** completing a request from another thread wakes the thread of its client, which
//! often costs more than the request. **Idea:** if several clients share a thread with its own
//! event loop, one task on that thread completes all of them.

use quorate_node::{RedisResponse, WriteResult};
use quorate_types::{Lock, NO_WAITER, RequestFailure};
use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;

const STRIPES: usize = 16;

/// How a request was completed.
#[derive(Debug)]
pub enum Completion {
    /// A write has this result.
    Write(WriteResult),
    /// A Redis request has this response.
    Redis(RedisResponse),
    /// The newest view can serve the read.
    ReadReady,
    Failed(RequestFailure),
}

impl Completion {
    pub fn of_redis(response: Result<RedisResponse, RequestFailure>) -> Completion {
        response.map_or_else(Completion::Failed, Completion::Redis)
    }
}

type Delivery = (oneshot::Sender<Completion>, Completion);

struct Waiter {
    sender: oneshot::Sender<Completion>,
    /// The event loop of the client's thread, if the thread has one of its own.
    event_loop: Option<Handle>,
}

/// The event loop of this thread, if it has one of its own and runs this task.
fn event_loop() -> Option<Handle> {
    let handle = tokio::task::try_id().and_then(|_| Handle::try_current().ok())?;
    (handle.runtime_flavor() == RuntimeFlavor::CurrentThread).then_some(handle)
}

pub struct Waiters {
    first: u64,
    next: AtomicU64,
    stripes: [Mutex<HashMap<u64, Waiter>>; STRIPES],
}

impl Waiters {
    /// Numbers start at `first`. It must be random at each start of the node, so that no number is
    /// used twice.
    #[must_use]
    pub fn new(first: u64) -> Self {
        Waiters {
            first,
            next: AtomicU64::new(first),
            stripes: std::array::from_fn(|_| Mutex::default()),
        }
    }

    /// The number of the first request.
    pub fn first(&self) -> u64 {
        self.first
    }

    fn stripe(&self, sequence: u64) -> std::sync::MutexGuard<'_, HashMap<u64, Waiter>> {
        // Every change is one call, so the map is valid even if a thread panicked.
        self.stripes[sequence as usize % STRIPES].hold()
    }

    /// Registers a request. Returns its number, and the receiver of its completion. Dropping the
    /// guard forgets the request.
    pub fn register(&self) -> (Waiting<'_>, oneshot::Receiver<Completion>) {
        let mut sequence = self.next.fetch_add(1, Ordering::Relaxed);
        // The numbers begin at a random one, so they can wrap around to this reserved value.
        if sequence == NO_WAITER {
            sequence = self.next.fetch_add(1, Ordering::Relaxed);
        }

        let (sender, receiver) = oneshot::channel();
        self.stripe(sequence).insert(sequence, Waiter { sender, event_loop: event_loop() });
        (Waiting { waiters: self, sequence }, receiver)
    }

    /// Forgets a request whose guard was [detached](Waiting::detach).
    pub fn forget(&self, sequence: u64) {
        self.stripe(sequence).remove(&sequence);
    }

    /// Ends all waiting requests when the node stops.
    pub fn close(&self) {
        for stripe in &self.stripes {
            stripe.hold().clear();
        }
    }

    /// Completes those of these requests that still wait.
    pub fn complete_all(&self, completions: Vec<(u64, Completion)>) {
        let mut by_event_loop: Vec<(Handle, Vec<Delivery>)> = Vec::new();
        for (sequence, completion) in completions {
            // A request is forgotten when its client stops waiting.
            let Some(Waiter { sender, event_loop }) = self.stripe(sequence).remove(&sequence)
            else {
                continue;
            };
            let Some(event_loop) = event_loop else {
                deliver([(sender, completion)]);
                continue;
            };
            match by_event_loop.iter_mut().find(|(other, _)| other.id() == event_loop.id()) {
                Some((_, all)) => all.push((sender, completion)),
                None => by_event_loop.push((event_loop, vec![(sender, completion)])),
            }
        }

        for (event_loop, all) in by_event_loop {
            // A single completion wakes the thread only once, so it needs no task.
            if all.len() == 1 {
                deliver(all);
            } else {
                event_loop.spawn(async move { deliver(all) });
            }
        }
    }
}

fn deliver(deliveries: impl IntoIterator<Item = Delivery>) {
    for (sender, completion) in deliveries {
        // The client may have disconnected at this moment.
        let _ = sender.send(completion);
    }
}

/// A registered request.
pub struct Waiting<'a> {
    waiters: &'a Waiters,
    pub sequence: u64,
}

impl Waiting<'_> {
    /// Keeps the request registered without this guard. Returns its number.
    pub fn detach(self) -> u64 {
        let sequence = self.sequence;
        std::mem::forget(self);
        sequence
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.waiters.forget(self.sequence);
    }
}

#[cfg(test)]
mod tests {
    use super::{Completion, Waiters};
    use quorate_types::RequestFailure;

    #[test]
    fn a_completion_finds_its_request_and_a_dropped_one_is_forgotten() {
        let waiters = Waiters::new(u64::MAX);
        let (first, mut receiver) = waiters.register();
        let (second, mut gone) = waiters.register();
        assert_ne!(second.sequence, 0, "0 names no request");
        let sequence = second.sequence;
        drop(second);
        waiters.complete_all(vec![(sequence, Completion::ReadReady)]);
        assert!(gone.try_recv().is_err());
        let failed = Completion::Failed(RequestFailure::Overloaded);
        waiters.complete_all(vec![(first.sequence, failed)]);
        assert!(matches!(receiver.try_recv(), Ok(Completion::Failed(RequestFailure::Overloaded))));
    }

    /// Completes three requests from another thread. Returns how many completions arrive.
    async fn arrived() -> usize {
        let waiters = Waiters::new(1);
        let all: Vec<_> = (0..3).map(|_| waiters.register()).collect();
        let completions = all.iter().map(|(waiting, _)| (waiting.sequence, Completion::ReadReady));
        let completions: Vec<_> = completions.chain([(99, Completion::ReadReady)]).collect();
        std::thread::scope(|scope| scope.spawn(|| waiters.complete_all(completions)).join())
            .unwrap();
        let mut count = 0;
        for (_, completion) in all {
            count += usize::from(matches!(completion.await, Ok(Completion::ReadReady)));
        }
        count
    }

    #[tokio::test]
    async fn completions_for_one_thread_arrive_together() {
        assert_eq!(
            tokio::spawn(arrived()).await.unwrap(),
            3,
            "a task, whose thread runs others too"
        );
        assert_eq!(arrived().await, 3, "no task: there may be no thread for another one");
    }
}
