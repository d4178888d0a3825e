//! Messages that commands publish: `PUBLISH` in scripts, and notifications about changed keys.
//!
//! Like replies, they may only leave once the effects of their commands are committed. So they wait
//! here until the caller takes them, and disappear if the effects are undone. They are not part of
//! the state.

use crate::pubsub::{Kind, Message, Notifications, SubscriberInterest};
use bytes::Bytes;
use std::sync::Arc;

#[derive(Clone, Debug, Default)]
pub(crate) struct Published {
    /// Nothing is published without it.
    interest: Option<Arc<dyn SubscriberInterest>>,
    /// What the keyspace declares. It replaces [`SubscriberInterest::notifications`].
    pub(crate) declared: Option<Notifications>,
    messages: Vec<Message>,
    /// How many messages were taken.
    taken: u64,
}

impl Published {
    pub(crate) fn set_interest(&mut self, interest: Option<Arc<dyn SubscriberInterest>>) {
        self.interest = interest;
    }

    pub(crate) fn interest(&self) -> Option<&Arc<dyn SubscriberInterest>> {
        self.interest.as_ref()
    }

    /// Adds a message, and returns how many clients will get it.
    pub(crate) fn add(&mut self, kind: Kind, channel: Bytes, payload: Bytes) -> usize {
        let Some(interest) = &self.interest else { return 0 };
        let message = Message { keyspace: interest.keyspace(), kind, channel, payload };
        let count = interest.count(&message);
        if count > 0 {
            self.messages.push(message);
        }
        count
    }

    /// The number of messages since the start.
    pub(crate) fn count(&self) -> u64 {
        self.taken + self.messages.len() as u64
    }

    /// The messages after the first `count`. None of them was taken.
    pub(crate) fn since(&self, count: u64) -> &[Message] {
        &self.messages[usize::try_from(count - self.taken).unwrap_or(usize::MAX)..]
    }

    /// Removes all messages after the first `count`, except those that were taken.
    pub(crate) fn undo(&mut self, count: u64) {
        self.messages
            .truncate(usize::try_from(count.saturating_sub(self.taken)).unwrap_or(usize::MAX));
    }

    /// Takes the messages since the last call.
    pub(crate) fn take(&mut self) -> Vec<Message> {
        let messages = std::mem::take(&mut self.messages);
        self.taken += messages.len() as u64;
        messages
    }
}
