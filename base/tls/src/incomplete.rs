//! Handshakes and requests that clients have not completed.
//!
//! **Problem.** Anybody who can reach a port can open connections and send nothing. If the port
//! only limited their number, a thousand silent connections would block everybody else. **Idea.**
//! If there are too many, the oldest one is closed. A real client needs only a few round trips, so
//! it is done long before. The same holds for requests.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;

#[derive(Debug)]
pub struct Incomplete {
    max: usize,
    state: Mutex<Registry>,
}

#[derive(Debug, Default)]
struct Registry {
    next: u64,
    /// By age. A connection is closed when its sender is dropped.
    pending: BTreeMap<u64, oneshot::Sender<()>>,
}

struct Registration<'a> {
    all: &'a Incomplete,
    number: u64,
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.all.state().pending.remove(&self.number);
    }
}

impl Incomplete {
    /// Allows `max` handshakes or requests at a time.
    #[must_use]
    pub fn new(max: usize) -> Self {
        Incomplete { max, state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, Registry> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs a handshake, or receives a request. Returns `None` if a newer one replaced it.
    pub async fn run<T>(&self, receive: impl Future<Output = T>) -> Option<T> {
        let (place, mut evicted) = self.enter();
        let done = tokio::select! {
            biased;
            done = receive => Some(done),
            _ = &mut evicted => None,
        };
        drop(place);
        done
    }

    fn enter(&self) -> (Registration<'_>, oneshot::Receiver<()>) {
        let (evict, evicted) = oneshot::channel();
        let mut state = self.state();
        if state.pending.len() >= self.max {
            state.pending.pop_first();
        }
        let number = state.next;
        state.next += 1;
        state.pending.insert(number, evict);
        (Registration { all: self, number }, evicted)
    }
}

#[cfg(test)]
mod tests {
    use super::Incomplete;
    use std::future::{pending, ready};
    use std::task::{Context, Waker};

    #[tokio::test]
    async fn the_oldest_one_is_evicted() {
        let handshakes = Incomplete::new(2);
        let mut silent = [0, 1].map(|_| Box::pin(handshakes.run(pending::<()>())));
        let mut context = Context::from_waker(Waker::noop());
        assert!(silent.iter_mut().all(|silent| silent.as_mut().poll(&mut context).is_pending()));
        assert_eq!(handshakes.run(ready(3)).await, Some(3));
        let [oldest, mut other] = silent;
        assert_eq!(oldest.await, None);
        assert!(other.as_mut().poll(&mut context).is_pending());
        drop(other);
        assert!(handshakes.state().pending.is_empty());
    }
}
