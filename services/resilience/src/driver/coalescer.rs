//! Sends equal requests once.
//!
//! **Problem.** When a popular entry of a cache expires, a thousand callers compute it at the same
//! moment. **Idea.** The first caller does the work, and the others wait for its response.
//! **Invariant.** If the caller that works leaves, one of those that wait takes over.

use quorate_types::Lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::OnceCell;

/// Coalesces equal requests. It is not a cache: a request that begins after the response is a new
/// one.
///
/// The key must contain everything that the response depends on, also the rights of the caller.
#[derive(Debug)]
pub struct Coalescer<K, V> {
    running: Mutex<BTreeMap<K, Arc<OnceCell<V>>>>,
}

impl<K: Ord + Clone, V: Clone> Default for Coalescer<K, V> {
    fn default() -> Self {
        Coalescer { running: Mutex::default() }
    }
}

impl<K: Ord + Clone, V: Clone> Coalescer<K, V> {
    /// Returns the response to this request: of `work`, or of an equal request that is already
    /// running.
    pub async fn call<F: Future<Output = V>>(&self, key: K, work: impl FnOnce() -> F) -> V {
        let cell = {
            let mut running = self.running.hold();
            running.entry(key.clone()).or_default().clone()
        };
        // Its end is noticed also if this caller leaves.
        let shared = Shared { coalescer: self, key, cell };
        shared.cell.get_or_init(work).await.clone()
    }
}

/// One caller of a request. The request is forgotten when it completes, or when its last caller
/// leaves.
struct Shared<'a, K: Ord, V> {
    coalescer: &'a Coalescer<K, V>,
    key: K,
    cell: Arc<OnceCell<V>>,
}

impl<K: Ord, V> Drop for Shared<'_, K, V> {
    fn drop(&mut self) {
        let mut running = self.coalescer.running.hold();
        let is_same = running.get(&self.key).is_some_and(|cell| Arc::ptr_eq(cell, &self.cell));
        // The map and this value hold one each.
        if is_same && (self.cell.initialized() || Arc::strong_count(&self.cell) == 2) {
            running.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Coalescer;
    use std::cell::Cell;
    use std::time::Duration;
    use tokio::time::{sleep, timeout};

    #[tokio::test(start_paused = true)]
    async fn equal_requests_share_one_response() {
        let coalescer = Coalescer::default();
        let runs = Cell::new(0);
        let call = async |key: &'static str| {
            let work = async || {
                runs.set(runs.get() + 1);
                sleep(Duration::from_millis(10)).await;
                runs.get()
            };
            coalescer.call(key, work).await
        };
        assert_eq!(tokio::join!(call("a"), call("a"), call("b")), (2, 2, 2));
        assert_eq!(call("a").await, 3, "it is no cache");
        assert!(coalescer.running.lock().expect("no panic").is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn another_caller_takes_over_if_the_first_one_leaves() {
        let coalescer = Coalescer::default();
        let slow = async || {
            sleep(Duration::from_millis(10)).await;
            "done"
        };
        let first = timeout(Duration::from_millis(5), coalescer.call(1, slow));
        let (first, second) = tokio::join!(first, coalescer.call(1, slow));
        assert!(first.is_err());
        assert_eq!(second, "done");
        drop(timeout(Duration::from_millis(5), coalescer.call(1, slow)).await);
        assert!(coalescer.running.lock().expect("no panic").is_empty());
    }
}
