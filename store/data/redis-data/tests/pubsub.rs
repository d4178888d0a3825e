//! Nodes that lose messages, lose connections and restart, and what their clients receive.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use proptest::prelude::*;
use quorate_redis_data::pubsub::{
    Broker, Delivery, Kind, Message, Notifications, Pause, PeerMessage, Subscriber, Topic,
};
use quorate_types::codec::Reader;
use quorate_types::{Bytes, NodeId, Rng, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const NODES: u64 = 3;
const STEP: Duration = Duration::from_millis(100);

struct Client {
    id: u64,
    received: Mutex<Vec<(Option<Bytes>, Bytes)>>,
}

impl Subscriber for Client {
    fn id(&self) -> u64 {
        self.id
    }

    fn deliver(&self, delivery: &Delivery<'_>) {
        let received = (delivery.pattern.cloned(), delivery.message.payload.clone());
        self.received.lock().unwrap().push(received);
    }
}

fn topic(kind: Kind, name: &'static str) -> Topic {
    Topic { keyspace: Default::default(), kind, name: Bytes::from_static(name.as_bytes()) }
}

const TOPICS: [(Kind, &str); 5] = [
    (Kind::Channel, "a"),
    (Kind::Channel, "ab"),
    (Kind::Pattern, "a*"),
    (Kind::Pattern, "*b"),
    (Kind::ShardChannel, "a"),
];

struct Cluster {
    now: Time,
    nodes: BTreeMap<NodeId, Broker>,
    clients: BTreeMap<NodeId, (Arc<Client>, BTreeSet<Topic>)>,
    last_id: u64,
    in_flight: Vec<(NodeId, NodeId, PeerMessage)>,
}

impl Cluster {
    fn new() -> Cluster {
        let now = Time::from_millis(1);
        let nodes = BTreeMap::new();
        let clients = BTreeMap::new();
        let mut cluster = Cluster { now, nodes, clients, last_id: 0, in_flight: Vec::new() };
        (1..=NODES).for_each(|id| cluster.restart(NodeId(id)));
        cluster
    }

    /// A restarted node has no clients.
    fn restart(&mut self, id: NodeId) {
        self.last_id += 1;
        let client = Client { id: self.last_id, received: Mutex::default() };
        self.nodes.insert(id, Broker::new(self.last_id));
        self.clients.insert(id, (Arc::new(client), BTreeSet::new()));
    }

    fn toggle(&mut self, id: NodeId, topic: &Topic) {
        let broker = self.nodes.get_mut(&id).unwrap();
        let (client, topics) = self.clients.get_mut(&id).unwrap();
        if topics.remove(topic) {
            broker.unsubscribe(client.id, topic);
        } else {
            let client: Arc<dyn Subscriber> = client.clone();
            assert!(broker.subscribe(&client, topic) > 0);
            assert_eq!(broker.subscribe(&client, topic), 0, "it has it already");
            topics.insert(topic.clone());
        }
    }

    /// Time passes, and messages arrive unless `is_lost`.
    fn step(
        &mut self,
        connected: &dyn Fn(NodeId, NodeId) -> bool,
        mut is_lost: impl FnMut() -> bool,
    ) {
        self.now = self.now + STEP;
        for (from, to, message) in std::mem::take(&mut self.in_flight) {
            let mut bytes = Vec::new();
            message.encode(&mut bytes);
            assert_eq!(PeerMessage::decode(&mut Reader::new(bytes.into())).unwrap(), message);
            if connected(from, to) && !is_lost() {
                let mut out = Vec::new();
                self.nodes.get_mut(&to).unwrap().on_message(self.now, from, message, &mut out);
                self.in_flight.extend(out.into_iter().map(|(next, message)| (to, next, message)));
            }
        }
        for (id, broker) in &mut self.nodes {
            let others =
                (1..=NODES).map(NodeId).filter(|other| other != id && connected(*id, *other));
            broker.set_connected(self.now, &others.collect());
            let mut out = Vec::new();
            broker.tick(self.now, &mut out);
            self.in_flight.extend(out.into_iter().map(|(to, message)| (*id, to, message)));
        }
    }

    fn heal(&mut self) {
        for _ in 0..100 {
            self.step(&|_, _| true, || false);
        }
    }

    /// Every node must know all subscribers, and a message must reach each of them once.
    fn check(&self) {
        for (kind, name) in TOPICS {
            let topic = topic(kind, name);
            let expect =
                self.clients.values().filter(|(_, topics)| topics.contains(&topic)).count();
            for (id, broker) in &self.nodes {
                assert_eq!(broker.subscribers(&topic), expect, "{id} {topic:?}");
                assert_eq!(
                    broker.topics(Default::default(), kind).any(|(known, _)| *known == topic.name),
                    expect > 0
                );
            }
        }
        for (id, broker) in &self.nodes {
            let message = Message {
                keyspace: Default::default(),
                kind: Kind::Channel,
                channel: "ab".into(),
                payload: id.to_string().into(),
            };
            let (nodes, mut count) = broker.publish(&message);
            nodes.iter().for_each(|node| _ = self.nodes[node].publish(&message));
            for (client, topics) in self.clients.values() {
                let received = std::mem::take(&mut *client.received.lock().unwrap());
                let selects = |topic: &&Topic| {
                    topic.kind == Kind::Pattern
                        || (topic.kind == Kind::Channel && topic.name == "ab")
                };
                assert_eq!(received.len(), topics.iter().filter(selects).count());
                count -= received.len();
                assert!(received.iter().all(|(_, payload)| *payload == message.payload));
            }
            assert_eq!(count, 0, "the publisher knows how many there are");
        }
    }
}

proptest! {
    #![proptest_config(quorate_testkit::cases(64))]

    #[test]
    fn after_faults_all_nodes_know_all_subscribers(seed: u64) {
        let mut rng = Rng::new(seed);
        let mut cluster = Cluster::new();
        for _ in 0..rng.below(80) {
            let id = NodeId(1 + rng.below(NODES));
            match rng.below(20) {
                0 => cluster.restart(id),
                1..9 => {
                    let (kind, name) = TOPICS[rng.below(TOPICS.len() as u64) as usize];
                    cluster.toggle(id, &topic(kind, name));
                }
                9 => (0..60).for_each(|_| cluster.step(&|from, to| from != id && to != id, || false)),
                _ => cluster.step(&|_, _| true, || rng.below(3) == 0),
            }
        }
        cluster.heal();
        cluster.check();
    }
}

#[test]
fn a_subscription_is_known_when_all_nodes_that_respond_have_it() {
    let mut cluster = Cluster::new();
    cluster.heal();
    let news = topic(Kind::Channel, "news");
    let first = NodeId(1);
    let client: Arc<dyn Subscriber> = cluster.clients[&first].0.clone();
    let number = cluster.nodes.get_mut(&first).unwrap().subscribe(&client, &news);
    let is_known = |cluster: &Cluster| cluster.nodes[&first].known_until() >= number;
    assert!(!is_known(&cluster));
    for _ in 0..3 {
        cluster.step(&|_, _| true, || false);
    }
    assert!(is_known(&cluster) && cluster.nodes[&NodeId(3)].subscribers(&news) == 1);
    // Node 3 is connected but does not respond: the client waits for it only for a while.
    let number =
        cluster.nodes.get_mut(&first).unwrap().subscribe(&client, &topic(Kind::Channel, "more"));
    let rounds = (0..100).take_while(|_| {
        cluster.in_flight.retain(|(from, _, _)| *from != NodeId(3));
        cluster.step(&|_, _| true, || false);
        cluster.nodes[&first].known_until() < number
    });
    assert!((3..10).contains(&rounds.count()));
}

#[test]
fn the_last_setting_counts_on_all_nodes() {
    let mut cluster = Cluster::new();
    for (id, letters) in [(1, "KEA"), (3, "Kx")] {
        let notifications = Notifications::parse(letters.as_bytes()).unwrap();
        cluster.nodes.get_mut(&NodeId(id)).unwrap().set_notifications(notifications);
        cluster.heal();
        assert!(cluster.nodes.values().all(|broker| broker.notifications() == notifications));
    }
    cluster.restart(NodeId(3));
    cluster.heal();
    assert_eq!(cluster.nodes[&NodeId(3)].notifications().to_string(), "xK");
}

#[test]
fn a_member_that_joins_later_gets_the_setting_from_any_node() {
    let setter = NodeId(1);
    let other = NodeId(2);
    let new = NodeId(3);
    let run_without = |cluster: &mut Cluster, absent| {
        (0..100).for_each(|_| cluster.step(&|from, to| from != absent && to != absent, || false));
    };
    for is_restarted in [false, true] {
        let mut cluster = Cluster::new();
        let notifications = Notifications::parse(b"KEA").unwrap();
        cluster.nodes.get_mut(&setter).unwrap().set_notifications(notifications);
        run_without(&mut cluster, new);
        if is_restarted {
            let stored = cluster.nodes[&other].notifications_setting();
            cluster.restart(other);
            cluster.nodes.get_mut(&other).unwrap().restore_notifications(stored);
        }
        assert_ne!(cluster.nodes[&new].notifications(), notifications);
        run_without(&mut cluster, setter);
        assert_eq!(cluster.nodes[&new].notifications(), notifications, "{is_restarted}");
    }
}

#[test]
fn clients_are_paused_on_all_nodes_for_the_same_time() {
    let mut cluster = Cluster::new();
    let first = NodeId(1);
    let now = cluster.now;
    let pause = Pause { left_ms: 60_000, only_writes: true };
    cluster.nodes.get_mut(&first).unwrap().set_pause(now, pause);
    cluster.heal();
    for broker in cluster.nodes.values() {
        let (until, only_writes) = broker.pause();
        assert!(only_writes && until.since(now).as_secs().abs_diff(60) <= 1, "{until:?}");
    }
    cluster.nodes.get_mut(&first).unwrap().set_pause(cluster.now, Pause::default());
    cluster.heal();
    assert!(cluster.nodes.values().all(|broker| broker.pause().0 <= cluster.now));
}

#[test]
fn a_short_pause_does_not_end_a_long_one() {
    let mut cluster = Cluster::new();
    let start = cluster.now;
    for (node, left_ms, only_writes) in [(1, 60_000, false), (2, 100, true)] {
        cluster
            .nodes
            .get_mut(&NodeId(node))
            .unwrap()
            .set_pause(cluster.now, Pause { left_ms, only_writes });
        cluster.heal();
    }
    for (until, only_writes) in cluster.nodes.values().map(Broker::pause) {
        assert!(!only_writes && until.since(start).as_secs() >= 60, "{until:?}");
    }
}

/// Both orders of the nodes are tested: without an order of the changes, each node would keep its
/// own one.
#[test]
fn nodes_agree_on_one_of_two_changes_at_the_same_time() {
    for (pausing, resuming) in [(1, 2), (2, 1)] {
        let mut cluster = Cluster::new();
        let pause = Pause { left_ms: 60_000, only_writes: false };
        let now = cluster.now;
        let nodes = &mut cluster.nodes;
        nodes.get_mut(&NodeId(pausing)).unwrap().set_pause(now, pause);
        nodes.get_mut(&NodeId(resuming)).unwrap().set_pause(now, Pause::default());
        // Another setting, which is changed at the same time, takes effect in any case.
        let notifications = Notifications::parse(b"KEA").unwrap();
        nodes.get_mut(&NodeId(3)).unwrap().set_notifications(notifications);
        cluster.heal();
        let is_paused = |broker: &Broker| broker.pause().0 > cluster.now;
        let paused = cluster.nodes.values().filter(|broker| is_paused(broker)).count() as u64;
        assert!(paused == 0 || paused == NODES, "{paused} nodes are paused");
        assert!(cluster.nodes.values().all(|broker| broker.notifications() == notifications));
    }
}

#[test]
fn a_long_list_is_sent_in_chunks() {
    let mut cluster = Cluster::new();
    let client: Arc<dyn Subscriber> = cluster.clients[&NodeId(1)].0.clone();
    for number in 0..3_000 {
        let name = format!("{number:0>100}").into();
        let broker = cluster.nodes.get_mut(&NodeId(1)).unwrap();
        broker
            .subscribe(&client, &Topic { keyspace: Default::default(), kind: Kind::Channel, name });
    }
    cluster.heal();
    assert_eq!(cluster.nodes[&NodeId(2)].topics(Default::default(), Kind::Channel).count(), 3_000);
}

#[test]
fn a_restarted_node_knows_when_it_has_all_subscribers() {
    let mut cluster = Cluster::new();
    // The list of node 1 needs several messages, and node 3 has never had a subscriber.
    for number in 0..3_000 {
        let name = format!("{number:0>100}").into();
        cluster
            .toggle(NodeId(1), &Topic { keyspace: Default::default(), kind: Kind::Channel, name });
    }
    cluster.heal();

    // The others notice no lost connection.
    cluster.restart(NodeId(2));
    let is_informed = |cluster: &Cluster| {
        [1, 3].into_iter().all(|id| cluster.nodes[&NodeId(2)].knows_subscribers_of(NodeId(id)))
    };
    for _ in 0..20 {
        if !is_informed(&cluster) {
            cluster.step(&|_, _| true, || false);
        }
    }

    assert!(is_informed(&cluster));
    assert_eq!(cluster.nodes[&NodeId(2)].topics(Default::default(), Kind::Channel).count(), 3_000);
}

#[test]
fn nodes_without_subscribers_become_silent() {
    let mut cluster = Cluster::new();
    cluster.heal();
    for _ in 0..100 {
        cluster.step(&|_, _| true, || false);
        assert_eq!(cluster.in_flight, []);
    }
}
