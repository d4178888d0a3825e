//! Messages between clients of different nodes.

use super::configs;
use quorate_driver::{Running, start};
use quorate_redis_data::pubsub::{Delivery, Kind, Message, Subscriber, Topic};
use quorate_types::Bytes;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

struct Client(Sender<Bytes>);

impl Subscriber for Client {
    fn id(&self) -> u64 {
        1
    }

    fn deliver(&self, delivery: &Delivery<'_>) {
        let _ = self.0.send(delivery.message.payload.clone());
    }
}

async fn subscribe(node: &Running, topics: &[(Kind, &'static str)]) -> Receiver<Bytes> {
    let (sender, received) = channel();
    let client: Arc<dyn Subscriber> = Arc::new(Client(sender));
    let topics = topics.iter().map(|(kind, name)| Topic {
        keyspace: Default::default(),
        kind: *kind,
        name: Bytes::from_static(name.as_bytes()),
    });
    node.handle().pubsub().subscribe(&client, &topics.collect::<Vec<_>>()).await;
    received
}

fn publish(node: &Running, channel: &'static str, payload: &str) -> usize {
    let channel = Bytes::from_static(channel.as_bytes());
    let payload = Bytes::from(payload.to_owned());
    node.handle().pubsub().publish(&Message {
        keyspace: Default::default(),
        kind: Kind::Channel,
        channel,
        payload,
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_reaches_the_subscribers_of_all_nodes_once_and_in_order() {
    let dir = tempfile::tempdir().expect("a directory");
    let nodes = configs(dir.path(), 3).into_iter().map(|config| start(&config).expect("started"));
    let nodes: Vec<Running> = nodes.collect();
    // A subscription waits only for connected nodes.
    while nodes.iter().any(|node| node.handle().connected_members().len() < 3) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let first = subscribe(&nodes[0], &[(Kind::Channel, "news"), (Kind::Pattern, "n*")]).await;
    let second = subscribe(&nodes[1], &[(Kind::Channel, "news")]).await;
    for number in 0..100 {
        assert_eq!(publish(&nodes[2], "news", &number.to_string()), 3);
    }
    assert_eq!(publish(&nodes[2], "other", "x"), 0);
    let next = |received: &Receiver<Bytes>| {
        received.recv_timeout(Duration::from_secs(10)).expect("in time")
    };
    for number in 0..100 {
        let expect = number.to_string();
        assert_eq!([next(&first), next(&first), next(&second)], [&*expect; 3]);
    }
    assert!(first.try_recv().is_err() && second.try_recv().is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_message_of_a_node_reaches_earlier_subscribers() {
    let dir = tempfile::tempdir().expect("a directory");
    let configs = configs(dir.path(), 3);
    let mut nodes = Vec::from_iter(configs.iter().map(|config| start(config).expect("started")));
    super::put(&nodes[2], "joined".to_owned(), String::new()).await;
    nodes.remove(2).shut_down().await;
    let received = subscribe(&nodes[0], &[(Kind::Channel, "news")]).await;

    let restarted = start(&configs[2]).expect("started");
    restarted.handle().pubsub().informed().await;

    assert_eq!(publish(&restarted, "news", "first"), 1);
    assert_eq!(received.recv_timeout(Duration::from_secs(10)).expect("in time"), "first");
}
