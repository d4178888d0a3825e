//! Hides the channels and patterns that a user may not subscribe to.

use bytes::Bytes;
use quorate_redis_data::pubsub::{Broker, Kind, Topic};
use quorate_types::GroupId;

/// The topics that the user of a connection may see.
pub(crate) struct VisibleTopics<'a> {
    pub(crate) broker: &'a Broker,
    pub(crate) keyspace: GroupId,
    pub(crate) may_see: &'a dyn Fn(&Topic) -> bool,
    /// Whether only the subscribers on this node count. Clients of Redis Cluster add up the replies
    /// of all nodes.
    pub(crate) is_local: bool,
}

impl VisibleTopics<'_> {
    pub(crate) fn names(&self, kind: Kind) -> impl Iterator<Item = &Bytes> {
        let names = self.broker.topics(self.keyspace, kind).map(|(name, _)| name);
        names.filter(move |name| self.subscribers(kind, name) > 0)
    }

    pub(crate) fn subscribers(&self, kind: Kind, name: &Bytes) -> usize {
        let topic = &Topic { keyspace: self.keyspace, kind, name: name.clone() };
        match topic {
            _ if !(self.may_see)(topic) => 0,
            _ if self.is_local => self.broker.local_subscribers(topic),
            _ => self.broker.subscribers(topic),
        }
    }
}
