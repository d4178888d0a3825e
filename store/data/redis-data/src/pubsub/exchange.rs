//! Exchanges subscriber counts with the other nodes.
//!
//! Each node sends its changes to each peer, one message at a time. The response says which changes
//! the peer now has, and the next message continues there. So a lost message is repeated, and a
//! peer that was restarted gets everything. Once a peer is up to date, one short heartbeat per
//! second shows that the node still runs. A node that never had a subscriber says so once to each
//! process of a peer, and is silent otherwise.
//!
//! **Invariant:** a peer applies a message only if it continues, without a gap, what the peer
//! knows.

use crate::pubsub::change_feed::FeedMessage;
use crate::pubsub::changes::Changes;
use crate::pubsub::notifications::Notifications;
use crate::pubsub::topic::{Message, Topic};
use quorate_types::{NodeId, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A message without a response is repeated after this time.
const REPEAT: Duration = Duration::from_millis(250);
/// Clients do not wait for a peer that has not responded for this time.
const LATE: Duration = Duration::from_millis(500);
/// The interval of messages while nothing changes.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// The subscribers of a node that was silent for this time are forgotten.
const SILENCE: Duration = Duration::from_secs(5);
/// Longer lists of changes are sent in several messages.
const CHANGES_LEN_MAX_BYTES: usize = 128 << 10;

/// A message between nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerMessage {
    /// Deliver this to your clients.
    Published(Message),
    /// The sender has these subscribers now.
    Subscribers(Subscribers),
    /// The response to `Subscribers`, with its incarnation and round.
    Received {
        incarnation: u64,
        round: u64,
        /// The receiver knows all changes up to this number.
        until: u64,
    },
    /// About keys that clients cache.
    Feed(FeedMessage),
}

/// A value that is the same on all nodes.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Setting<T> {
    /// Grows with each change, so that the last one wins. The lower half identifies the node that
    /// has changed it. So all nodes choose the same one of two changes at the same time.
    pub version: u64,
    pub value: T,
}

impl<T> Setting<T> {
    fn set(&mut self, incarnation: u64, value: T) {
        let count = (self.version >> 32) + 1;
        *self = Setting { version: count << 32 | incarnation & u64::from(u32::MAX), value };
    }

    /// Adopts another node's value if it is newer. Returns whether it is.
    fn merge(&mut self, other: Setting<T>) -> bool {
        let is_newer = other.version > self.version;
        if is_newer {
            *self = other;
        }
        is_newer
    }
}

/// For how long the commands of Redis clients wait (`CLIENT PAUSE`).
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Pause {
    /// The time that is left when this is sent. Nodes do not compare their clocks.
    pub left_ms: u64,
    /// Commands that only read do not wait.
    pub only_writes: bool,
}

/// Changes of the numbers of subscribers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Subscribers {
    /// Differs after each start of the sender.
    pub incarnation: u64,
    /// Grows with each message.
    pub round: u64,
    /// The changes follow this number. 0: the receiver forgets what it knew.
    pub after: u64,
    pub until: u64,
    /// The number of the sender's last change. If it is above `until`, more messages follow.
    pub last: u64,
    /// Which changes of keys are published.
    pub notifications: Setting<Notifications>,
    pub pause: Setting<Pause>,
    /// Clients of the sender.
    pub counts: Vec<(Topic, u64)>,
}

/// How many of this node's changes a peer has acknowledged.
#[derive(Debug, Default)]
struct Peer {
    /// It knows all changes up to this number.
    known: u64,
    /// Whether its present process has acknowledged a message.
    has_responded: bool,
    /// The round that waits for a response, and when it was sent.
    in_flight: Option<(u64, Time)>,
    sent_at: Time,
    /// When it should have responded, if it has not since.
    silent_since: Option<Time>,
    is_late: bool,
}

/// How far this node knows the subscribers of another one.
#[derive(Debug)]
struct Inbound {
    incarnation: u64,
    round: u64,
    until: u64,
    /// Whether this node has had all of its changes at some time.
    is_complete: bool,
    at: Time,
}

impl Inbound {
    fn new(incarnation: u64, at: Time) -> Inbound {
        Inbound { incarnation, round: 0, until: 0, is_complete: false, at }
    }
}

/// How a message about subscribers relates to what is known.
pub(crate) struct Accepted {
    /// Everything that was known about the sender is void.
    pub(crate) starts_again: bool,
    /// Whether its changes apply.
    pub(crate) is_next: bool,
    /// This node now has all changes up to this number.
    pub(crate) until: u64,
}

pub(crate) struct Exchange {
    incarnation: u64,
    round: u64,
    notifications: Setting<Notifications>,
    pause: Setting<Pause>,
    paused_until: Time,
    peers: BTreeMap<NodeId, Peer>,
    inbound: BTreeMap<NodeId, Inbound>,
}

impl Exchange {
    pub(crate) fn new(incarnation: u64) -> Exchange {
        let peers = BTreeMap::new();
        let inbound = BTreeMap::new();
        Exchange {
            incarnation,
            round: 0,
            notifications: Setting::default(),
            pause: Setting::default(),
            paused_until: Time(0),
            peers,
            inbound,
        }
    }

    pub(crate) fn knows_subscribers_of(&self, node: NodeId) -> bool {
        self.is_connected(node) && self.inbound.get(&node).is_some_and(|from| from.is_complete)
    }

    pub(crate) fn notifications(&self) -> Setting<Notifications> {
        self.notifications
    }

    /// Takes a stored setting if it is newer. Returns whether it is.
    pub(crate) fn merge_notifications(&mut self, stored: Setting<Notifications>) -> bool {
        self.notifications.merge(stored)
    }

    /// The nodes that this one is connected with.
    pub(crate) fn peers(&self) -> Vec<NodeId> {
        self.peers.keys().copied().collect()
    }

    pub(crate) fn set_notifications(&mut self, notifications: Notifications) {
        self.notifications.set(self.incarnation, notifications);
    }

    /// Until when commands wait, and whether only writes do.
    pub(crate) fn pause(&self) -> (Time, bool) {
        (self.paused_until, self.pause.value.only_writes)
    }

    /// The default ends the pause. Any other only makes a running one longer or stricter.
    pub(crate) fn set_pause(&mut self, now: Time, mut pause: Pause) {
        if pause != Pause::default() && self.paused_until > now {
            let left_ms = self.paused_until.since(now).as_nanos().div_ceil(1_000_000);
            pause.left_ms = pause.left_ms.max(left_ms as u64);
            pause.only_writes &= self.pause.value.only_writes;
        }
        self.pause.set(self.incarnation, pause);
        self.start_pause(now);
    }

    fn start_pause(&mut self, now: Time) {
        self.paused_until = now + Duration::from_millis(self.pause.value.left_ms);
    }

    /// Takes the newer settings of another node. Returns whether there are any.
    pub(crate) fn merge_settings(&mut self, now: Time, news: &Subscribers) -> bool {
        let is_pause_new = self.pause.merge(news.pause);
        if is_pause_new {
            self.start_pause(now);
        }
        self.notifications.merge(news.notifications) || is_pause_new
    }

    pub(crate) fn is_connected(&self, node: NodeId) -> bool {
        self.peers.contains_key(&node)
    }

    pub(crate) fn set_connected(&mut self, now: Time, nodes: &BTreeSet<NodeId>) {
        self.peers.retain(|id, _| nodes.contains(id));
        for id in nodes {
            self.peers.entry(*id).or_insert_with(|| Peer { sent_at: now, ..Peer::default() });
        }
    }

    /// The number of the last change that all peers know, without those that do not respond.
    pub(crate) fn known_until(&self, last: u64) -> u64 {
        let responding = self.peers.values().filter(|peer| !peer.is_late);
        responding.map(|peer| peer.known).fold(last, u64::min)
    }

    /// The number of the last change that all peers know, including those that do not respond.
    pub(crate) fn known_to_all(&self) -> u64 {
        self.peers.values().map(|peer| peer.known).min().unwrap_or(u64::MAX)
    }

    pub(crate) fn on_received(&mut self, from: NodeId, incarnation: u64, round: u64, until: u64) {
        let Some(peer) = self.peers.get_mut(&from).filter(|_| incarnation == self.incarnation)
        else {
            return;
        };
        if peer.in_flight.is_some_and(|(in_flight, _)| in_flight == round) {
            let sent_at = peer.sent_at;
            *peer = Peer { known: until, has_responded: true, sent_at, ..Peer::default() };
        }
    }

    pub(crate) fn accept(&mut self, now: Time, from: NodeId, news: &Subscribers) -> Accepted {
        let inbound = self.inbound.entry(from).or_insert(Inbound::new(0, now));
        inbound.at = now;
        let is_new = inbound.incarnation != news.incarnation;
        if !is_new && news.round <= inbound.round {
            return Accepted { starts_again: false, is_next: false, until: inbound.until };
        }
        if is_new {
            *inbound = Inbound::new(news.incarnation, now);
            // It may have restarted between two ticks, and then waits for the subscribers here.
            self.peers.entry(from).and_modify(|peer| peer.has_responded = false);
        }

        inbound.round = news.round;
        let is_next = news.after == 0 || news.after == inbound.until;
        if is_next {
            inbound.until = news.until;
            inbound.is_complete |= news.until == news.last;
        }
        Accepted { starts_again: is_new || news.after == 0, is_next, until: inbound.until }
    }

    /// Forgets the nodes that were silent for too long, and returns them.
    pub(crate) fn forget_silent(&mut self, now: Time) -> Vec<NodeId> {
        let silent = |inbound: &Inbound| now.since(inbound.at) > SILENCE;
        let ids: Vec<_> =
            self.inbound.iter().filter(|(_, inbound)| silent(inbound)).map(|(id, _)| *id).collect();
        for id in &ids {
            self.inbound.remove(id);
        }
        ids
    }

    /// Sends each peer the changes that it lacks, or a heartbeat if one is due.
    pub(crate) fn send(
        &mut self,
        now: Time,
        changes: &Changes,
        count: impl Fn(&Topic) -> u64,
        out: &mut Vec<(NodeId, PeerMessage)>,
    ) {
        let left_ms = self.paused_until.since(now).as_millis() as u64;
        let last = changes.last();
        let notifications = self.notifications;
        let mut pause = self.pause;
        pause.value.left_ms = left_ms;
        for (id, peer) in &mut self.peers {
            if let Some(since) = peer.silent_since {
                peer.is_late |= now.since(since) > LATE;
            }
            let is_due = match peer.in_flight {
                Some((_, sent_at)) => now.since(sent_at) > REPEAT,
                None if !peer.has_responded || peer.known != last => true,
                None => last > 0 && now.since(peer.sent_at) > HEARTBEAT,
            };
            if !is_due {
                continue;
            }

            self.round += 1;
            let after = changes.continue_after(peer.known);
            let (topics, until) = changes.after(after, CHANGES_LEN_MAX_BYTES);
            let counts = topics.into_iter().map(|topic| (topic.clone(), count(&topic))).collect();
            let incarnation = self.incarnation;
            let round = self.round;
            let news = Subscribers {
                incarnation,
                round,
                after,
                until,
                last,
                notifications,
                pause,
                counts,
            };
            out.push((*id, PeerMessage::Subscribers(news)));
            peer.in_flight = Some((round, now));
            peer.silent_since.get_or_insert(now);
            peer.sent_at = now;
        }
    }
}
