//! The subscribers of a node's clients and of the other nodes.

use crate::pubsub::changes::Changes;
use crate::pubsub::exchange::{Exchange, Pause, PeerMessage, Setting};
use crate::pubsub::notifications::Notifications;
use crate::pubsub::script_monitors::ScriptMonitors;
use crate::pubsub::topic::{Kind, Message, Topic};
use crate::pubsub::tracked_keys::TrackedKeys;
use quorate_resp::GlobMatcher;
use quorate_types::{Bytes, GroupId, NodeId, Time};
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// A message on its way to a subscriber.
#[derive(Debug)]
pub struct Delivery<'a> {
    pub message: &'a Message,
    /// The pattern that matched, if the client did not subscribe to the channel itself.
    pub pattern: Option<&'a Bytes>,
    encoded: [OnceCell<Bytes>; 2],
}

impl<'a> Delivery<'a> {
    #[must_use]
    pub fn new(message: &'a Message, pattern: Option<&'a Bytes>) -> Delivery<'a> {
        Delivery { message, pattern, encoded: [const { OnceCell::new() }; 2] }
    }

    /// The bytes that a client receives. There are two formats, and each is encoded only once for
    /// all subscribers.
    pub fn encoded(
        &self,
        is_second: bool,
        encode: impl FnOnce(&Delivery<'a>) -> Vec<u8>,
    ) -> &Bytes {
        self.encoded[usize::from(is_second)].get_or_init(|| encode(self).into())
    }
}

/// The work of one call of [`Broker::advance`], and what costs as much as a delivery.
const DELIVERIES_PER_CALL: usize = 1024;
const COMPARISONS_PER_DELIVERY: usize = 256;
const BYTES_PER_DELIVERY: usize = 1024;

/// The progress of one message. By default, the clients of this node get it.
#[derive(Default)]
pub struct Fanout {
    /// The other nodes with subscribers.
    pub nodes: BTreeSet<NodeId>,
    /// The deliveries on all nodes.
    pub count: usize,
    only_counts: bool,
    last_pattern: Option<Bytes>,
    matcher: GlobMatcher,
}

impl Fanout {
    /// No client gets the message.
    #[must_use]
    pub fn counting() -> Fanout {
        Fanout { only_counts: true, ..Fanout::default() }
    }
}

/// A client that can subscribe.
pub trait Subscriber: Send + Sync {
    /// Never used for another client of this node.
    fn id(&self) -> u64;

    /// Accepts a message. It must not block, nor use the [`Broker`].
    fn deliver(&self, delivery: &Delivery<'_>);
}

/// The subscribers of one topic.
#[derive(Default)]
struct TopicSubscribers {
    clients: BTreeMap<u64, Arc<dyn Subscriber>>,
    /// How many clients other nodes have.
    nodes: BTreeMap<NodeId, u64>,
}

impl TopicSubscribers {
    fn deliver(&self, message: &Message, pattern: Option<&Bytes>) {
        let delivery = Delivery::new(message, pattern);
        self.clients.values().for_each(|client| client.deliver(&delivery));
    }
}

type Topics = BTreeMap<(GroupId, Kind), BTreeMap<Bytes, TopicSubscribers>>;

fn find<'a>(topics: &'a Topics, topic: &Topic) -> Option<&'a TopicSubscribers> {
    topics.get(&(topic.keyspace, topic.kind))?.get(&topic.name)
}

/// The publish/subscribe state of one node. The [module](super) describes the protocol.
pub struct Broker {
    /// By keyspace and kind, and then by name. None of the inner maps is empty.
    topics: Topics,
    changes: Changes,
    exchange: Exchange,
    script_monitors: Arc<ScriptMonitors>,
    tracked_keys: Arc<TrackedKeys>,
}

impl Broker {
    /// Without subscribers. `incarnation` must differ after each start of the node.
    #[must_use]
    pub fn new(incarnation: u64) -> Broker {
        let topics = Default::default();
        let changes = Changes::default();
        Broker {
            topics,
            changes,
            exchange: Exchange::new(incarnation),
            script_monitors: Arc::default(),
            tracked_keys: Arc::default(),
        }
    }

    /// The clients that monitor the commands of scripts on this node.
    #[must_use]
    pub fn script_monitors(&self) -> &Arc<ScriptMonitors> {
        &self.script_monitors
    }

    /// The keys that the clients of this node cache.
    #[must_use]
    pub fn tracked_keys(&self) -> &Arc<TrackedKeys> {
        &self.tracked_keys
    }

    /// A client is about to cache values. It should wait until [`TrackedKeys::is_ready`].
    pub fn begin_tracking(&mut self, now: Time, out: &mut Vec<(NodeId, PeerMessage)>) {
        self.tracked_keys.follow(now);
        self.tick(now, out);
    }

    /// Adds a subscription. Returns its number for [`Broker::known_until`], or 0 if the client has
    /// it already.
    pub fn subscribe(&mut self, client: &Arc<dyn Subscriber>, topic: &Topic) -> u64 {
        if self.change(topic, |subscribers| {
            subscribers.clients.insert(client.id(), client.clone()).is_some()
        }) {
            return 0;
        }
        self.changes.record(topic, true);
        self.changes.last()
    }

    /// Removes a subscription, if the client has it.
    pub fn unsubscribe(&mut self, client: u64, topic: &Topic) {
        let left = self.change(topic, |subscribers| {
            subscribers.clients.remove(&client).map(|_| subscribers.clients.len())
        });
        left.into_iter().for_each(|left| self.changes.record(topic, left > 0));
    }

    /// Changes the subscribers of a topic, and removes it if none is left.
    fn change<T>(&mut self, topic: &Topic, change: impl FnOnce(&mut TopicSubscribers) -> T) -> T {
        let named = self.topics.entry((topic.keyspace, topic.kind)).or_default();
        let subscribers = named.entry(topic.name.clone()).or_default();
        let result = change(subscribers);
        if subscribers.clients.is_empty() && subscribers.nodes.is_empty() {
            named.remove(&topic.name);
        }
        if named.is_empty() {
            self.topics.remove(&(topic.keyspace, topic.kind));
        }
        result
    }

    /// Continues to find the subscribers of a message, for less than a millisecond. Returns whether
    /// it is done. Subscriptions may change between two calls.
    pub fn advance(&self, message: &Message, fanout: &mut Fanout) -> bool {
        let named = |kind| self.topics.get(&(message.keyspace, kind));
        if fanout.last_pattern.is_none()
            && let Some(subscribers) =
                named(message.kind).and_then(|named| named.get(&message.channel))
        {
            self.visit(message, None, subscribers, fanout);
        }
        let Some(patterns) = named(Kind::Pattern).filter(|_| message.kind == Kind::Channel) else {
            return true;
        };
        let mut work = 0;
        for (pattern, subscribers) in patterns.range((
            fanout.last_pattern.take().map_or(Bound::Unbounded, Bound::Excluded),
            Bound::Unbounded,
        )) {
            work +=
                1 + pattern.len().saturating_mul(message.channel.len()) / COMPARISONS_PER_DELIVERY;
            if fanout.matcher.matches(pattern, &message.channel) {
                self.visit(message, Some(pattern), subscribers, fanout);
                work += subscribers.clients.len() + message.payload.len() / BYTES_PER_DELIVERY;
            }
            if work >= DELIVERIES_PER_CALL {
                fanout.last_pattern = Some(pattern.clone());
                return false;
            }
        }
        true
    }

    fn visit(
        &self,
        message: &Message,
        pattern: Option<&Bytes>,
        subscribers: &TopicSubscribers,
        fanout: &mut Fanout,
    ) {
        if !fanout.only_counts {
            subscribers.deliver(message, pattern);
        }
        fanout.nodes.extend(self.reachable(subscribers).map(|(node, _)| node));
        fanout.count += self.clients(subscribers);
    }

    /// Delivers a message to the clients of this node at once. Returns the other nodes with
    /// subscribers, and the number of all deliveries.
    pub fn publish(&self, message: &Message) -> (BTreeSet<NodeId>, usize) {
        let mut fanout = Fanout::default();
        while !self.advance(message, &mut fanout) {}
        (fanout.nodes, fanout.count)
    }

    /// The subscribers on all connected nodes.
    fn clients(&self, subscribers: &TopicSubscribers) -> usize {
        let others = self.reachable(subscribers).map(|(_, clients)| clients).sum::<u64>();
        subscribers.clients.len() + usize::try_from(others).unwrap_or(usize::MAX)
    }

    fn reachable<'a>(
        &'a self,
        subscribers: &'a TopicSubscribers,
    ) -> impl Iterator<Item = (NodeId, u64)> + 'a {
        let is_connected = |node: &(NodeId, u64)| self.exchange.is_connected(node.0);
        subscribers.nodes.iter().map(|(node, clients)| (*node, *clients)).filter(is_connected)
    }

    /// The topics of a kind in a keyspace that have subscribers, with their number.
    pub fn topics(&self, keyspace: GroupId, kind: Kind) -> impl Iterator<Item = (&Bytes, usize)> {
        let all = self.topics.get(&(keyspace, kind)).into_iter().flatten();
        let all = all.map(|(name, subscribers)| (name, self.clients(subscribers)));
        all.filter(|(_, count)| *count > 0)
    }

    /// How many different patterns the clients of all nodes have in a keyspace. Its messages are
    /// compared with them.
    #[must_use]
    pub fn patterns(&self, keyspace: GroupId) -> usize {
        self.topics.get(&(keyspace, Kind::Pattern)).map_or(0, BTreeMap::len)
    }

    /// The keyspaces in which this channel has subscribers.
    pub fn keyspaces_with<'a>(&'a self, channel: &'a Bytes) -> impl Iterator<Item = GroupId> + 'a {
        let found = self
            .topics
            .iter()
            .filter(|((_, kind), named)| *kind == Kind::Channel && named.contains_key(channel));
        found.map(|((keyspace, _), _)| *keyspace)
    }

    /// The number of subscribers of a topic.
    #[must_use]
    pub fn subscribers(&self, topic: &Topic) -> usize {
        find(&self.topics, topic).map_or(0, |subscribers| self.clients(subscribers))
    }

    /// The number of subscribers of a topic on this node.
    #[must_use]
    pub fn local_subscribers(&self, topic: &Topic) -> usize {
        find(&self.topics, topic).map_or(0, |subscribers| subscribers.clients.len())
    }

    /// Which changes of keys are published.
    #[must_use]
    pub fn notifications(&self) -> Notifications {
        self.exchange.notifications().value
    }

    /// The same with its version, to store it.
    #[must_use]
    pub fn notifications_setting(&self) -> Setting<Notifications> {
        self.exchange.notifications()
    }

    /// Continues with the setting that this node has stored. The newest one of all nodes wins.
    pub fn restore_notifications(&mut self, stored: Setting<Notifications>) {
        if self.exchange.merge_notifications(stored) {
            self.on_set();
        }
    }

    /// Sets it for all nodes. Returns the number of the change for [`Broker::known_until`].
    pub fn set_notifications(&mut self, notifications: Notifications) -> u64 {
        self.exchange.set_notifications(notifications);
        self.on_set()
    }

    /// Until when the commands of Redis clients wait, and whether only writes do.
    #[must_use]
    pub fn pause(&self) -> (Time, bool) {
        self.exchange.pause()
    }

    /// Sets it for all nodes. Returns the number of the change for [`Broker::known_until`].
    pub fn set_pause(&mut self, now: Time, pause: Pause) -> u64 {
        self.exchange.set_pause(now, pause);
        self.on_set()
    }

    fn on_set(&mut self) -> u64 {
        self.changes.record_other();
        self.changes.last()
    }

    /// Subscriptions up to this number are known to all other nodes that respond.
    #[must_use]
    pub fn known_until(&self) -> u64 {
        self.exchange.known_until(self.changes.last())
    }

    /// This node is connected with exactly these others.
    pub fn set_connected(&mut self, now: Time, nodes: &BTreeSet<NodeId>) {
        self.exchange.set_connected(now, nodes);
    }

    /// Whether this node has just learned all subscribers and settings of another one, and can send
    /// messages to it. Nodes without subscribers are silent, so it says that only for some seconds.
    #[must_use]
    pub fn knows_subscribers_of(&self, node: NodeId) -> bool {
        self.exchange.knows_subscribers_of(node)
    }

    /// Handles a message of another node about its subscribers. Published messages are for
    /// [`Broker::advance`].
    pub fn on_message(
        &mut self,
        now: Time,
        from: NodeId,
        message: PeerMessage,
        out: &mut Vec<(NodeId, PeerMessage)>,
    ) {
        match message {
            PeerMessage::Published(_) => {}
            PeerMessage::Feed(message) => {
                let mut sent = Vec::new();
                self.tracked_keys.on_message(now, from, message, &mut sent);
                out.extend(sent.into_iter().map(|(to, message)| (to, PeerMessage::Feed(message))));
            }
            PeerMessage::Received { incarnation, round, until } => {
                self.exchange.on_received(from, incarnation, round, until);
                self.send_changes(now, out);
            }
            PeerMessage::Subscribers(news) => {
                if self.exchange.merge_settings(now, &news) {
                    // The other nodes may learn of it only from this node.
                    self.changes.record_other();
                }
                let accepted = self.exchange.accept(now, from, &news);
                if accepted.starts_again {
                    self.forget(from);
                }
                if accepted.is_next {
                    news.counts
                        .into_iter()
                        .for_each(|(topic, count)| self.set_count(from, &topic, count));
                }
                let incarnation = news.incarnation;
                let round = news.round;
                let until = accepted.until;
                out.push((from, PeerMessage::Received { incarnation, round, until }));
                self.send_changes(now, out);
            }
        }
    }

    /// Removes the subscribers of a node.
    fn forget(&mut self, node: NodeId) {
        self.topics.retain(|_, named| {
            named.retain(|_, subscribers| {
                subscribers.nodes.remove(&node);
                !subscribers.clients.is_empty() || !subscribers.nodes.is_empty()
            });
            !named.is_empty()
        });
    }

    fn set_count(&mut self, node: NodeId, topic: &Topic, count: u64) {
        self.change(topic, |subscribers| match count {
            0 => subscribers.nodes.remove(&node),
            _ => subscribers.nodes.insert(node, count),
        });
    }

    /// Sends changes to the other nodes, and resends lost ones. Call it after each change and every
    /// 100 ms.
    pub fn tick(&mut self, now: Time, out: &mut Vec<(NodeId, PeerMessage)>) {
        for node in self.exchange.forget_silent(now) {
            self.forget(node);
        }
        self.send_changes(now, out);
        let mut sent = Vec::new();
        self.tracked_keys.tick(now, &self.exchange.peers(), &mut sent);
        out.extend(sent.into_iter().map(|(to, message)| (to, PeerMessage::Feed(message))));
    }

    fn send_changes(&mut self, now: Time, out: &mut Vec<(NodeId, PeerMessage)>) {
        let topics = &self.topics;
        let count = |topic: &Topic| {
            find(topics, topic).map_or(0, |subscribers| subscribers.clients.len() as u64)
        };
        self.exchange.send(now, &self.changes, count, out);
        self.changes.known_to_all(self.exchange.known_to_all());
    }
}
