//! How long requests were executed. With it, the node of a client tells a slow request from those
//! that wait behind it.

use crate::messages::redis_messages::Origin;
use std::collections::VecDeque;
use std::time::Duration;

/// Shorter times are not kept, so the list is nearly always empty.
const KEPT_MIN: Duration = Duration::from_millis(1);
const KEPT_MAX: usize = 64;

/// For the requests that have no response yet.
#[derive(Default)]
pub(super) struct ExecutionTimes(VecDeque<(Origin, Duration)>);

impl ExecutionTimes {
    /// Adds an attempt to execute a request.
    pub fn add(&mut self, origin: Origin, took: Duration) {
        if took >= KEPT_MIN {
            let earlier = self.take(origin);
            self.0.truncate(KEPT_MAX - 1);
            self.0.push_front((origin, earlier + took));
        }
    }

    pub fn take(&mut self, origin: Origin) -> Duration {
        let position = self.0.iter().position(|(other, _)| *other == origin);
        position
            .and_then(|position| self.0.remove(position))
            .map_or(Duration::ZERO, |(_, took)| took)
    }
}
