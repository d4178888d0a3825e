//! Sends messages along their routes, and repeats those that a broken link has lost.
//!
//! **Problem:** a node needs more than a second to notice a broken link. Most protocols repeat
//! their messages, but a forwarded request and its response are sent only once. Their client would
//! wait until its deadline. **Idea:** the node keeps the bytes of its latest requests and
//! responses, and sends them again when their route changes. Receivers ignore duplicates.
//!
//! **Invariant:** a request is repeated only to the process that it was first sent to, and never if
//! its sender was told that it was [not sent](PeerMessage::unsent). A request that took a detour is
//! not repeated, because its relay could still deliver it to a later process.

use super::monitor::Route;
use crate::coverage_points;
use crate::messages::envelope::Envelope;
use crate::messages::peer::PeerMessage;
use crate::messages::priority::Priority;
use quorate_types::{Bytes, NodeId, Time, bug};
use std::collections::BTreeMap;
use std::time::Duration;

/// Older messages are not repeated, because their clients are about to give up.
const KEPT_FOR: Duration = Duration::from_secs(4);
/// At least this much of the latest messages to a peer is kept. A larger message is not kept.
const KEPT_LEN_BYTES: usize = 1 << 20;

struct Kept {
    at: Time,
    incarnation: Option<u64>,
    len_bytes: usize,
}

/// Encoded messages in one buffer, so that keeping one costs only a copy.
#[derive(Default)]
struct Generation {
    messages: Vec<Kept>,
    bytes: Vec<u8>,
}

#[derive(Default)]
struct Peer {
    route: Route,
    /// The older one is first.
    generations: [Generation; 2],
}

/// The routes of one sender of messages.
pub struct Detours {
    me: NodeId,
    bootstrap_id: u64,
    peers: BTreeMap<NodeId, Peer>,
}

impl Peer {
    fn keep(&mut self, kept: Kept, body: &[u8]) {
        let [older, newer] = &mut self.generations;
        let is_old =
            newer.messages.first().is_some_and(|first| kept.at.since(first.at) >= KEPT_FOR);
        if is_old || newer.bytes.len() >= KEPT_LEN_BYTES {
            std::mem::swap(older, newer);
            newer.messages.clear();
            newer.bytes.clear();
        }
        newer.messages.push(kept);
        newer.bytes.extend_from_slice(body);
    }

    fn release_old(&mut self, now: Time) {
        for generation in &mut self.generations {
            if generation.messages.last().is_some_and(|last| now.since(last.at) >= KEPT_FOR) {
                *generation = Generation::default();
            }
        }
    }

    /// Oldest first.
    fn kept(&self) -> impl Iterator<Item = (&Kept, &[u8])> {
        self.generations.iter().flat_map(|generation| {
            generation.messages.iter().scan(&generation.bytes[..], |rest, kept| {
                Some((kept, rest.split_off(..kept.len_bytes)?))
            })
        })
    }
}

impl Detours {
    /// All messages are sent directly at first.
    #[must_use]
    pub fn new(me: NodeId) -> Detours {
        Detours { me, bootstrap_id: 0, peers: BTreeMap::new() }
    }

    /// Sets the routes, and the bootstrap id of the cluster. Returns the repeated messages, each
    /// with the node to which it must be sent directly.
    pub fn set_routes(
        &mut self,
        now: Time,
        bootstrap_id: u64,
        routes: &BTreeMap<NodeId, Route>,
    ) -> Vec<(NodeId, PeerMessage)> {
        self.bootstrap_id = bootstrap_id;
        self.peers.retain(|id, _| routes.contains_key(id));
        let from = self.me;
        let mut repeated = Vec::new();
        for (&to, route) in routes {
            let peer = self.peers.entry(to).or_default();
            peer.release_old(now);
            if std::mem::replace(&mut peer.route, *route).via == route.via {
                continue;
            }
            bug!(LOST_REQUESTS_FORGOTTEN, continue);
            for (&Kept { incarnation, .. }, body) in
                peer.kept().filter(|(kept, _)| now.since(kept.at) < KEPT_FOR)
            {
                coverage_points::REPEATED_ON_NEW_ROUTE.reach();
                let priority = Priority::Bulk;
                let body = Bytes::copy_from_slice(body);
                let envelope = Envelope {
                    from,
                    to,
                    bootstrap_id,
                    incarnation,
                    priority,
                    is_pubsub: false,
                    body,
                };
                repeated.push((route.via.unwrap_or(to), PeerMessage::Envelope(envelope)));
            }
        }
        repeated
    }

    /// The relay for messages to a peer.
    #[must_use]
    pub fn via(&self, to: NodeId) -> Option<NodeId> {
        self.peers.get(&to)?.route.via
    }

    /// An envelope for a message to `to`, whose encoding is `body`.
    #[must_use]
    pub fn wrap(&self, to: NodeId, message: &PeerMessage, body: Bytes) -> PeerMessage {
        PeerMessage::Envelope(Envelope {
            from: self.me,
            to,
            bootstrap_id: self.bootstrap_id,
            incarnation: None,
            priority: message.priority(),
            is_pubsub: message.is_pubsub(),
            body,
        })
    }

    /// Whether [`Detours::keep`] needs the encoding of this message.
    #[must_use]
    pub fn may_keep(message: &PeerMessage) -> bool {
        message.is_sent_once() && message.data_len_bytes() < KEPT_LEN_BYTES
    }

    /// A message with the encoding `body` was sent, directly or not. `is_queued` is false if it has
    /// not left this node.
    pub fn keep(
        &mut self,
        now: Time,
        to: NodeId,
        message: &PeerMessage,
        body: &[u8],
        is_queued: bool,
    ) {
        let Some(peer) = self.peers.get_mut(&to).filter(|_| Detours::may_keep(message)) else {
            return;
        };
        let incarnation = peer.route.incarnation.filter(|_| message.is_request());
        if !message.is_request() || is_queued && incarnation.is_some() && peer.route.via.is_none() {
            peer.keep(Kept { at: now, incarnation, len_bytes: body.len() }, body);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Detours, KEPT_LEN_BYTES, NodeId, PeerMessage, Route, Time};
    use crate::RedisMessage;
    use quorate_consensus::raft::{Body, ForwardId, Message};
    use quorate_types::{RequestFailure, Term};

    const PEER: NodeId = NodeId(2);

    fn request() -> PeerMessage {
        let body = Body::Forward {
            forward: ForwardId { incarnation: 1, number: 1 },
            proposals: Vec::new(),
        };
        PeerMessage::Raft(Message { term: Term(1), body })
    }

    fn response() -> PeerMessage {
        PeerMessage::Redis(RedisMessage::Response {
            number: 1,
            response: Err(RequestFailure::Overloaded),
        })
    }

    /// Returns the first byte of each repeated message, and the process that it is for.
    fn route(
        detours: &mut Detours,
        at_ms: u64,
        via: Option<u64>,
        incarnation: Option<u64>,
    ) -> Vec<(u8, Option<u64>)> {
        let route = Route { via: via.map(NodeId), incarnation };
        let open = |(next, message)| {
            let PeerMessage::Envelope(envelope) = message else { panic!("{message:?}") };
            assert_eq!((next, envelope.to), (route.via.unwrap_or(PEER), PEER));
            (envelope.body[0], envelope.incarnation)
        };
        detours
            .set_routes(Time::from_millis(at_ms), 0, &[(PEER, route)].into())
            .into_iter()
            .map(open)
            .collect()
    }

    #[test]
    fn requests_and_responses_are_repeated_when_the_route_changes() {
        let mut detours = Detours::new(NodeId(1));
        let at = Time::from_millis;
        route(&mut detours, 0, None, None);
        detours.keep(at(0), PEER, &request(), b"any process may have it", true);
        route(&mut detours, 0, None, Some(7));
        detours.keep(at(0), PEER, &request(), &[1], true);
        detours.keep(at(500), PEER, &request(), b"its sender tries again", false);
        detours.keep(
            at(500),
            PEER,
            &PeerMessage::Room {
                disk: crate::Room::Full,
                memory: crate::Room::Full,
                max_delete_len_bytes: 0,
            },
            b"not needed",
            true,
        );
        detours.keep(at(500), PEER, &response(), &[2, 0], false);
        assert_eq!(route(&mut detours, 1_000, None, Some(8)), []);
        assert_eq!(route(&mut detours, 1_500, Some(3), Some(8)), [(1, Some(7)), (2, None)]);
        detours.keep(at(1_500), PEER, &request(), b"the relay may have it", true);
        assert_eq!(route(&mut detours, 1_600, Some(3), Some(8)), []);
        assert_eq!(route(&mut detours, 4_000, None, Some(8)), [(2, None)]);
        assert_eq!(route(&mut detours, 4_500, Some(3), Some(8)), []);
        assert_eq!(detours.peers[&PEER].kept().count(), 0, "the memory is released");
    }

    #[test]
    fn only_the_latest_messages_are_kept() {
        let mut detours = Detours::new(NodeId(1));
        route(&mut detours, 0, None, None);
        for number in 0..9 {
            detours.keep(Time(0), PEER, &response(), &vec![number; KEPT_LEN_BYTES / 2], true);
        }
        assert_eq!(route(&mut detours, 0, Some(3), None), [(6, None), (7, None), (8, None)]);
    }
}
