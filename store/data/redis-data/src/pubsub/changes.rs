//! Which topics have gained or lost subscribers on this node, in the order of the last change of
//! each.
//!
//! A peer that knows everything up to some number needs only the topics after it, each with its
//! present number of subscribers. Topics without subscribers stay in the list until all peers know
//! that they have none.

use crate::pubsub::topic::Topic;
use quorate_types::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Topics without subscribers that are remembered. Peers that lack an older one start again.
const ENDED_MAX: usize = 65_536;

#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// The number of the last change; 0 if there was none.
    last: u64,
    by_number: BTreeMap<u64, Topic>,
    /// The number of each topic's last change.
    numbers: BTreeMap<Topic, u64>,
    /// The last changes of topics that have no subscribers.
    ended: BTreeSet<u64>,
    /// Changes up to this number may be missing.
    forgotten: u64,
}

impl Changes {
    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    /// Records a change of a setting that all messages contain.
    pub(crate) fn record_other(&mut self) {
        self.last += 1;
    }

    /// A topic has another number of subscribers now.
    pub(crate) fn record(&mut self, topic: &Topic, has_subscribers: bool) {
        self.last += 1;
        if let Some(before) = self.numbers.insert(topic.clone(), self.last) {
            self.by_number.remove(&before);
            self.ended.remove(&before);
        }
        self.by_number.insert(self.last, topic.clone());
        if !has_subscribers {
            self.ended.insert(self.last);
        }
        if self.ended.len() > ENDED_MAX
            && let Some(oldest) = self.ended.first().copied()
        {
            self.forget(oldest);
            self.forgotten = oldest;
        }
    }

    fn forget(&mut self, number: u64) {
        self.ended.remove(&number);
        if let Some(topic) = self.by_number.remove(&number) {
            self.numbers.remove(&topic);
        }
    }

    /// All peers know everything up to `number`.
    pub(crate) fn known_to_all(&mut self, number: u64) {
        while let Some(oldest) = self.ended.first().copied().filter(|oldest| *oldest <= number) {
            self.forget(oldest);
        }
    }

    /// Where a peer that knows everything up to `known` has to continue: there, or at the start.
    pub(crate) fn continue_after(&self, known: u64) -> u64 {
        if known < self.forgotten || known > self.last { 0 } else { known }
    }

    /// The topics that changed after `number`, up to a total length, and the number of the last
    /// one. It is the number of the last change if none is left out.
    pub(crate) fn after(&self, number: u64, len_max_bytes: usize) -> (Vec<Topic>, u64) {
        let mut topics = Vec::new();
        let mut len_bytes = 0;
        for (at, topic) in self.by_number.range(number + 1..) {
            if len_bytes >= len_max_bytes {
                return (topics, at - 1);
            }
            len_bytes += size_of::<Bytes>() + topic.name.len();
            topics.push(topic.clone());
        }
        (topics, self.last)
    }
}
