//! The order of published messages that take different routes.

use quorate_types::{Lock, NodeId, Time};
use std::sync::Mutex;
use std::time::Duration;

/// A change of the route can reorder messages for this long.
const REORDERED_FOR: Duration = Duration::from_secs(5);

/// Keeps the published messages of a peer in order when their route changes. Subscribers may miss a
/// message, but must not get it after a later one.
#[derive(Default)]
pub struct PublishOrder(Mutex<Option<Published>>);

/// The last message that was admitted.
struct Published {
    /// The node whose connection has delivered it: the peer itself, or a relay.
    neighbor: NodeId,
    /// On the clock of the peer, which starts again after a restart.
    sent_at: Time,
    arrived_at: Time,
}

impl PublishOrder {
    /// A message has arrived on a connection of `neighbor`. Returns false if a later one has
    /// overtaken it.
    pub fn admit(&self, now: Time, neighbor: NodeId, sent_at: Time) -> bool {
        let mut last = self.0.hold();
        let is_overtaken = last.as_ref().is_some_and(|last| {
            last.neighbor != neighbor
                && sent_at < last.sent_at
                && now.since(last.arrived_at) < REORDERED_FOR
        });
        if !is_overtaken {
            *last = Some(Published { neighbor, sent_at, arrived_at: now });
        }
        !is_overtaken
    }
}

#[cfg(test)]
mod tests {
    use super::{NodeId, PublishOrder, Time};

    #[test]
    fn a_published_message_that_was_overtaken_is_dropped() {
        let order = PublishOrder::default();
        let at = Time::from_millis;
        let admit = |now, neighbor, sent| order.admit(at(now), NodeId(neighbor), at(sent));
        assert!(admit(0, 3, 100) && admit(1, 2, 102));
        assert!(!admit(2, 3, 101));
        assert!(admit(900, 2, 5), "the peer has restarted");
        assert!(admit(9_000, 3, 1), "it has restarted again");
    }
}
