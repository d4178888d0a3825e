//! A typical server: some workers, and a queue in front of them.

use quorate_resilience::Outcome;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, timeout_at};

/// Requests that wait for a worker. More are rejected.
const QUEUE_MAX: u64 = 1_000;

pub(super) struct Server {
    workers: Semaphore,
    waiting: AtomicU64,
    /// Requests, also those that were rejected.
    pub(super) received: AtomicU64,
    /// Responses that no caller waited for anymore.
    pub(super) wasted: AtomicU64,
}

impl Server {
    pub(super) fn new(workers: usize) -> Arc<Server> {
        Arc::new(Server {
            workers: Semaphore::new(workers),
            waiting: AtomicU64::new(0),
            received: AtomicU64::new(0),
            wasted: AtomicU64::new(0),
        })
    }

    /// Works on a request when a worker is free, in the order of arrival.
    ///
    /// If the caller leaves, the server does not notice, and does the work all the same. Only a
    /// deadline that came with the request ends it early.
    pub(super) async fn serve(
        self: Arc<Self>,
        deadline: Option<Instant>,
        work: impl Future<Output = Outcome> + Send + 'static,
    ) -> Outcome {
        self.received.fetch_add(1, Ordering::Relaxed);
        if self.waiting.load(Ordering::Relaxed) >= QUEUE_MAX {
            return Outcome::Failed;
        }
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let (sender, receiver) = oneshot::channel();
        tokio::spawn(async move {
            let worker = self.workers.acquire().await;
            self.waiting.fetch_sub(1, Ordering::Relaxed);
            let outcome = match deadline {
                None => work.await,
                Some(deadline) if deadline <= Instant::now() => Outcome::TimedOut,
                Some(deadline) => timeout_at(deadline, work).await.unwrap_or(Outcome::TimedOut),
            };
            drop(worker);
            let is_wasted = sender.send(outcome).is_err() && deadline.is_none();
            self.wasted.fetch_add(u64::from(is_wasted), Ordering::Relaxed);
        });
        receiver.await.unwrap_or(Outcome::Failed)
    }
}
