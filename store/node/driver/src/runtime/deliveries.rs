//! Published messages that wait for the thread that delivers them. Their keyspaces take turns.
//!
//! **Invariant:** the messages of a keyspace keep their order, and leave as much space to the
//! others as they use.

use quorate_redis_data::pubsub::{Fanout, Message};
use quorate_types::GroupId;
use std::collections::{BTreeMap, VecDeque};

/// The maximum size of all messages, besides one for each keyspace.
const LEN_MAX_BYTES: usize = 64 << 20;

pub struct Waiting {
    pub message: Message,
    pub fanout: Fanout,
    /// Whether a command on this node has published it, so that other nodes need it, too.
    pub is_own: bool,
}

impl Waiting {
    fn len_bytes(&self) -> usize {
        size_of::<Waiting>() + self.message.channel.len() + self.message.payload.len()
    }
}

#[derive(Default)]
pub struct Deliveries {
    /// With their size. No queue is empty.
    queues: BTreeMap<GroupId, (usize, VecDeque<Waiting>)>,
    len_bytes: usize,
    last: GroupId,
}

impl Deliveries {
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Returns false if the message is dropped.
    pub fn push(&mut self, message: Message, is_own: bool) -> bool {
        let waiting = Waiting { message, fanout: Fanout::default(), is_own };
        let has_space = |(own_bytes, _): &(usize, _)| {
            own_bytes + waiting.len_bytes() + self.len_bytes <= LEN_MAX_BYTES
        };
        let fits = self.queues.get(&waiting.message.keyspace).is_none_or(has_space);
        if fits {
            self.queue_for(&waiting).push_back(waiting);
        }
        fits
    }

    /// Returns a message whose delivery is not complete.
    pub fn put_back(&mut self, waiting: Waiting) {
        self.queue_for(&waiting).push_front(waiting);
    }

    fn queue_for(&mut self, waiting: &Waiting) -> &mut VecDeque<Waiting> {
        let (own_bytes, queue) = self.queues.entry(waiting.message.keyspace).or_default();
        *own_bytes += waiting.len_bytes();
        self.len_bytes += waiting.len_bytes();
        queue
    }

    /// The first message of the next keyspace.
    pub fn pop(&mut self) -> Option<Waiting> {
        let later = self.queues.range(self.last..).find(|(keyspace, _)| **keyspace != self.last);
        self.last = *later.or(self.queues.first_key_value())?.0;
        let (own_bytes, queue) = self.queues.get_mut(&self.last)?;
        let waiting = queue.pop_front()?;
        *own_bytes -= waiting.len_bytes();
        self.len_bytes -= waiting.len_bytes();
        if queue.is_empty() {
            self.queues.remove(&self.last);
        }
        Some(waiting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_redis_data::pubsub::Kind;

    #[test]
    fn a_flooded_keyspace_leaves_space_and_turns_to_another() {
        let flood = Message {
            keyspace: GroupId(256),
            kind: Kind::Channel,
            channel: "c".into(),
            payload: vec![0; 1 << 20].into(),
        };
        let mut deliveries = Deliveries::default();
        assert_eq!((0..100).filter(|_| deliveries.push(flood.clone(), false)).count(), 32);
        assert!(
            (0..10).all(
                |_| deliveries.push(Message { keyspace: GroupId(512), ..flood.clone() }, false)
            )
        );
        assert_eq!(
            [(); 4].map(|()| deliveries.pop().unwrap().message.keyspace.0),
            [256, 512, 256, 512]
        );
    }
}
