//! Connections, for protocols that rely on them.
//!
//! **Problem:** the simulated network loses, repeats and reorders messages. ZAB runs over TCP,
//! which does not, until a connection ends.
//!
//! **Idea:** each end numbers the connection with each other member, and the messages on it. If a
//! message is missing, the receiver ends the connection: it takes a new number, discards what
//! belongs to the old one, and informs the sender. Both ends learn of it at different times.
//! **Invariant:** what a member gets on one connection has no gap.

use quorate_types::{NodeId, Time};
use std::collections::BTreeMap;

/// The number of a connection, and that of a message on it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct MessagePosition {
    pub connection: u64,
    message: u64,
}

/// One end of a connection.
#[derive(Default)]
struct End {
    connection: u64,
    sent: u64,
    received: u64,
    /// When the last message to the other end arrives. Later ones do not overtake it.
    busy_until: Time,
}

/// What to do with a message that arrives.
#[derive(PartialEq, Eq, Debug)]
pub enum Arrival {
    Accept,
    /// The message belongs to a newer connection: the receiver must first learn that the old one
    /// has ended.
    AcceptAfterEnd,
    /// The message belongs to an older connection: the sender must learn that it has ended.
    Discard,
    /// A message before it is missing: the connection ends for both.
    Break,
}

/// All ends, by their own member and the other one.
#[derive(Default)]
pub struct Connections(BTreeMap<(NodeId, NodeId), End>);

impl Connections {
    /// The position of the next message, and its earliest arrival time.
    pub fn send(&mut self, from: NodeId, to: NodeId, arrives_at: Time) -> (MessagePosition, Time) {
        let end = self.0.entry((from, to)).or_default();
        end.sent += 1;
        end.busy_until = arrives_at.max(Time(end.busy_until.0 + 1));
        (MessagePosition { connection: end.connection, message: end.sent }, end.busy_until)
    }

    pub fn receive(&mut self, to: NodeId, from: NodeId, place: MessagePosition) -> Arrival {
        let end = self.0.entry((to, from)).or_default();
        if place.connection < end.connection {
            return Arrival::Discard;
        }
        let is_newer = place.connection > end.connection;
        if is_newer {
            end.restart(place.connection);
        }
        if place.message != end.received + 1 {
            end.restart(end.connection + 1);
            return Arrival::Break;
        }
        end.received += 1;
        if is_newer { Arrival::AcceptAfterEnd } else { Arrival::Accept }
    }

    /// The current connection of one end.
    pub fn current(&mut self, of: NodeId, with: NodeId) -> u64 {
        self.0.entry((of, with)).or_default().connection
    }

    /// One end learns that all connections before this one have ended. Returns whether that is new.
    pub fn end(&mut self, of: NodeId, with: NodeId, connection: u64) -> bool {
        let end = self.0.entry((of, with)).or_default();
        let is_new = end.connection < connection;
        if is_new {
            end.restart(connection);
        }
        is_new
    }

    /// A member has restarted.
    pub fn restart(&mut self, id: NodeId) {
        for (_, end) in self.0.iter_mut().filter(|((owner, _), _)| *owner == id) {
            end.restart(end.connection + 1);
        }
    }
}

impl End {
    fn restart(&mut self, connection: u64) {
        self.connection = connection;
        self.sent = 0;
        self.received = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::{Arrival, Connections};
    use quorate_types::{NodeId, Time};

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    #[test]
    fn a_missing_message_ends_the_connection_for_both() {
        let mut connections = Connections::default();
        let send = |connections: &mut Connections| connections.send(A, B, Time(5)).0;
        let [first, _lost, third] = [(); 3].map(|()| send(&mut connections));
        assert_eq!(connections.receive(B, A, first), Arrival::Accept);
        assert_eq!(connections.receive(B, A, third), Arrival::Break);
        let late = send(&mut connections);
        assert_eq!(connections.receive(B, A, late), Arrival::Discard, "A does not know it yet");
        let current = connections.current(B, A);
        assert!(connections.end(A, B, current));
        let next = send(&mut connections);
        assert_eq!(connections.receive(B, A, next), Arrival::Accept);
    }

    #[test]
    fn a_restart_is_noticed_with_the_first_message() {
        let mut connections = Connections::default();
        let before = connections.send(A, B, Time(5)).0;
        connections.restart(A);
        let after = connections.send(A, B, Time(5)).0;
        assert_eq!(connections.receive(B, A, after), Arrival::AcceptAfterEnd);
        assert_eq!(connections.receive(B, A, before), Arrival::Discard);
    }

    #[test]
    fn messages_keep_their_order() {
        let mut connections = Connections::default();
        let times = [9, 3, 20].map(|at| connections.send(A, B, Time(at)).1.0);
        assert_eq!(times, [9, 10, 20]);
    }
}
