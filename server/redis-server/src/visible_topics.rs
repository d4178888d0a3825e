//! Hides the channels and patterns that a user may not subscribe to.

use bytes::Bytes;
use quorate_redis_data::pubsub::{Broker, Kind, Topic};

/// The topics that the user of a connection may see.
pub(crate) struct VisibleTopics<'a> {
    pub(crate) broker: &'a Broker,
    pub(crate) may_see: &'a dyn Fn(&Topic) -> bool,
}

impl VisibleTopics<'_> {
    pub(crate) fn names(&self, kind: Kind) -> impl Iterator<Item = &Bytes> {
        let names = self.broker.topics(kind).map(|(name, _)| name);
        names.filter(move |name| (self.may_see)(&Topic { kind, name: (*name).clone() }))
    }
}
