//! A message on its way through a relay.

use crate::messages::priority::Priority;
use quorate_types::{Bytes, NodeId, bug, layout};

/// A message with its sender and its receiver. The relay does not decode it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Envelope {
    pub from: NodeId,
    pub to: NodeId,
    /// The bootstrap id of the sender's cluster. The receiver checks the sender as if it had
    /// connected.
    pub bootstrap_id: u64,
    /// If set, only this process of the receiver may open it. A later one does not know which
    /// requests it has seen.
    pub incarnation: Option<u64>,
    pub priority: Priority,
    /// Whether it is a message of publish/subscribe. A relay drops these first.
    pub is_pubsub: bool,
    /// The message with its group and the time when it was first sent, in the encoding of the
    /// driver.
    pub body: Bytes,
}

/// What a node does with an envelope.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Handling {
    /// Handle the message in it, unless that is another envelope.
    Open,
    /// Send it directly to its receiver.
    Relay,
    Drop,
}

impl Envelope {
    /// What the process `incarnation` of the node `me` does with this envelope, which has arrived
    /// from `neighbor`.
    #[must_use]
    pub fn handling(&self, me: NodeId, incarnation: u64, neighbor: NodeId) -> Handling {
        let mut is_for_this_process = self.incarnation.is_none_or(|only| only == incarnation);
        bug!(REPEATED_AFTER_RESTART, is_for_this_process = true);
        if self.from == me || self.from == self.to {
            Handling::Drop
        } else if self.to == me {
            if is_for_this_process { Handling::Open } else { Handling::Drop }
        } else if self.from == neighbor {
            Handling::Relay
        } else {
            Handling::Drop
        }
    }
}

layout! {
    struct Envelope { from, to, bootstrap_id, incarnation, priority, is_pubsub, body }
}

#[cfg(test)]
mod tests {
    use super::{Bytes, Envelope, Handling, NodeId, Priority};
    use crate::bugs;

    fn check(me: u64, incarnation: u64, neighbor: u64, expect: Handling) {
        let envelope = Envelope {
            from: NodeId(1),
            to: NodeId(2),
            bootstrap_id: 0,
            incarnation: Some(7),
            priority: Priority::Bulk,
            is_pubsub: false,
            body: Bytes::new(),
        };
        assert_eq!(envelope.handling(NodeId(me), incarnation, NodeId(neighbor)), expect);
    }

    #[test]
    fn an_envelope_passes_at_most_one_relay() {
        check(3, 9, 1, Handling::Relay);
        check(4, 9, 3, Handling::Drop);
        check(1, 9, 3, Handling::Drop);
        check(2, 7, 3, Handling::Open);
        check(2, 7, 1, Handling::Open);
    }

    #[test]
    fn a_request_for_an_earlier_process_is_dropped() {
        let after_restart = || check(2, 8, 3, Handling::Drop);
        after_restart();
        assert!(bugs::REPEATED_AFTER_RESTART.inject_into(after_restart).is_err());
    }
}
