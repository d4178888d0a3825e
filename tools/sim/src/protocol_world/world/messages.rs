//! Sends and delivers messages between members.

use super::{Event, MS, World};
use crate::protocol_world::connections::{Arrival, MessagePosition};
use crate::protocols::{Bug, Core, Input, Summary};
use crate::trace::{Actor, EventKind};
use crate::world::devices::network::Fate;
use quorate_types::{NodeId, Term, Time};

/// How often TCP sends a packet before the connection ends.
const ATTEMPTS: u64 = 6;
const REPEAT_NS: u64 = 20 * MS;

impl<C: Core> World<'_, C> {
    pub(super) fn send(&mut self, from: NodeId, to: NodeId, message: C::Message) {
        if from == to {
            let incarnation = self.host(from).incarnation;
            return self.queue.put(self.now, Event::Own { node: from, incarnation, message });
        }

        self.counts.messages += 1;
        let number = self.counts.messages;
        let summary = C::describe(&message, Summary::new(self.trace.keeps()));
        self.counts.message_bytes += summary.len_bytes as u64;
        let term = self.host(from).core.as_ref().map_or(0, Core::leadership);
        let kind = summary.kind;
        let description = summary.into_text();
        self.happened(
            Actor::Node(from),
            EventKind::Sent { message: number, to, kind, term: Term(term), description },
        );

        let fate = if C::USES_CONNECTIONS {
            self.fate_of_packet(from, to)
        } else {
            self.network.fate((from.0, to.0))
        };
        let mut place = MessagePosition::default();
        match fate {
            Fate::Lost(why) => {
                if C::USES_CONNECTIONS {
                    self.connections.send(from, to, self.now);
                }
                self.lose(to, number, why);
            }
            Fate::Arrives(delays) => {
                for delay in delays {
                    let mut at = Time(self.now.0 + delay);
                    if C::USES_CONNECTIONS {
                        (place, at) = self.connections.send(from, to, at);
                    }
                    let event = Event::Arrive { to, from, number, place, message: message.clone() };
                    if let Some(event) = self.network.hold((from.0, to.0), event) {
                        self.queue.put(at, event);
                    }
                }
            }
        }
    }

    /// TCP repeats lost packets, and drops repeated ones.
    fn fate_of_packet(&mut self, from: NodeId, to: NodeId) -> Fate {
        for attempt in 0..ATTEMPTS {
            match self.network.fate((from.0, to.0)) {
                Fate::Lost("loss") => {}
                Fate::Arrives(delays) => {
                    return Fate::Arrives(vec![delays[0] + attempt * REPEAT_NS]);
                }
                fate @ Fate::Lost(_) => return fate,
            }
        }
        Fate::Lost("loss")
    }

    fn lose(&mut self, to: NodeId, message: u64, why: &'static str) {
        self.counts.lost_messages += 1;
        self.happened(Actor::Node(to), EventKind::Lost { message, why });
    }

    pub(super) fn deliver(&mut self, event: Event<C::Message>) {
        let Event::Arrive { to, from, number, place, message } = event else { return };
        if self.host(to).core.is_none() {
            return self.lose(to, number, "down");
        }
        if C::USES_CONNECTIONS && !self.is_connected(to, from, place) {
            return self.lose(to, number, "disconnected");
        }
        self.happened(Actor::Node(to), EventKind::Delivered { message: number, from });
        self.step(to, Input::Message { from, message });
    }

    /// Whether a message arrives on the current connection. If a connection has ended, both ends
    /// learn of it.
    fn is_connected(&mut self, to: NodeId, from: NodeId, place: MessagePosition) -> bool {
        let arrival = self.connections.receive(to, from, place);
        if self.bug == Some(Bug::ConnectionForgotten) {
            return true;
        }
        if matches!(arrival, Arrival::AcceptAfterEnd | Arrival::Break) {
            self.step(to, Input::Disconnected { from });
        }
        if matches!(arrival, Arrival::Discard | Arrival::Break) {
            let connection = self.connections.current(to, from);
            let at = self.one_way();
            self.queue.put(at, Event::Disconnect { node: from, from: to, connection });
            return false;
        }
        true
    }

    pub(super) fn release_clogged(&mut self) {
        for (at, event) in self.network.release() {
            self.queue.put(Time(self.now.0 + at), event);
        }
    }
}
