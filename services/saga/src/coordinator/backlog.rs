//! How many sagas a node takes from each [queue](crate::index) in the store.
//!
//! **Problem.** 100,000 sagas can wait for a service that is down. Each one that a node takes costs
//! two commits, only to learn that the breaker is still open. **Idea.** A blocked call closes its
//! queue until the breaker allows a probe. Then the node takes a few sagas, and more only once that
//! call has worked again.
//!
//! **Invariant.** The sagas in memory are limited for each queue, and not in sum. So none takes the
//! room of another.

use quorate_types::Time;
use std::collections::BTreeMap;

/// A node takes no further sagas from a queue while it drives this many that belong there. This is
/// more than can wait for their turn in memory, so that new sagas cannot overtake the stored ones
/// for ever.
pub(crate) const DRIVEN_MAX: usize = 2 * super::services::WAITING_MAX;
/// The same for a queue whose service is not known to work.
const PROBING_MAX: usize = 32;

/// The queues whose calls were blocked, and have not worked since, with the time of their next
/// probe.
#[derive(Default)]
pub(super) struct Backlog(BTreeMap<String, Time>);

/// How many further sagas a node takes from each queue, at one moment.
#[derive(Clone, Default, Debug)]
pub(crate) struct Room(BTreeMap<String, usize>);

impl Room {
    pub(crate) fn of(&self, queue: &str) -> usize {
        self.0.get(queue).copied().unwrap_or(DRIVEN_MAX)
    }
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn on_blocked(&mut self, queue: String, probe_at: Time) {
        self.0.insert(queue, probe_at);
    }

    /// The service has responded to a call. The names of its queues start with `queues`.
    pub(super) fn on_success(&mut self, queues: &str) {
        self.0.retain(|queue, _| !queue.starts_with(queues));
    }

    /// `driven` has the queue of each saga in memory.
    pub(super) fn room(&self, now: Time, driven: impl Iterator<Item = String>) -> Room {
        let mut room = BTreeMap::new();
        for (queue, probe_at) in &self.0 {
            room.insert(queue.clone(), if now < *probe_at { 0 } else { PROBING_MAX });
        }

        for queue in driven {
            let left = room.entry(queue).or_insert(DRIVEN_MAX);
            *left = left.saturating_sub(1);
        }
        Room(room)
    }
}
