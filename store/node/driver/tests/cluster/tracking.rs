//! Invalidations, notifications and scripts in a keyspace whose shards are on three of four nodes.

use super::configs;
use quorate_driver::{NodeConfig, RedisOptions, Running, start};
use quorate_node::declaration::Declarations;
use quorate_redis_data::pubsub::{
    Broker, CachingClient, Delivery, Kind, Notifications, Subscriber, Topic,
};
use quorate_redis_data::{Command, Request, Response};
use quorate_resp::Reply;
use quorate_types::{Bytes, Lock};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

const DECLARED: &str = "[[keyspace]]\nname = \"data\"\nlevel = \"linearizable\"\ndata = \"redis\"\nreplicas = 3\nshards = 4";
/// One in each shard.
const KEYS: [&str; 4] = ["b", "c", "d", "a"];
const SCRIPT: &str = "return 1";
const SCRIPT_NAME: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";

/// Collects the keys in invalidations, and those in notifications.
#[derive(Default)]
struct Client {
    invalidated: Mutex<BTreeSet<Bytes>>,
    notified: Mutex<BTreeSet<Bytes>>,
}

impl CachingClient for Client {
    /// Ignores invalidations of all keys. They are allowed, but would hide that single keys are
    /// missing.
    fn invalidate(&self, key: Option<&Bytes>) {
        self.invalidated.hold().extend(key.cloned());
    }
}

impl Subscriber for Client {
    fn id(&self) -> u64 {
        1
    }

    fn deliver(&self, delivery: &Delivery<'_>) {
        self.notified.hold().insert(delivery.message.payload.clone());
    }
}

/// Repeats `attempt` until it succeeds.
async fn until(what: &str, mut attempt: impl AsyncFnMut() -> bool) {
    let repeated = async {
        while !attempt().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), repeated).await.expect(what);
}

/// Repeats a command until it gets a reply.
async fn call(node: &Running, args: &[&'static str]) -> Reply {
    let command =
        Command::parse(args.iter().copied().map(Bytes::from).collect(), 0).expect("a command");
    let keyspace = crate::served(node, "data");
    let mut reply = None;
    until("a reply", async || {
        let response = keyspace
            .execute_redis(Request::Commands(vec![command.clone()]), RedisOptions::default());
        let response = response.await.ok().filter(|response| response.failures.is_empty());
        if let Some(Response::Replies(mut replies)) = response.map(|response| response.body) {
            reply = replies.pop();
        }
        reply.is_some()
    })
    .await;
    reply.expect("it has arrived")
}

/// Checks that a client of each node is informed about the keys of all shards.
async fn check_informed(nodes: &[Running]) {
    let mut clients = Vec::new();
    for node in nodes {
        let client = Arc::new(Client::default());
        let pubsub = node.handle().pubsub();
        let keyspace = node.handle().selected(0).expect("a keyspace has database 0").id();
        let topic = Topic { keyspace, kind: Kind::Channel, name: "__keyevent@0__:set".into() };
        pubsub.subscribe(&(client.clone() as Arc<dyn Subscriber>), &[topic]).await;
        pubsub.begin_tracking().await;
        let caching: Weak<Client> = Arc::downgrade(&client);
        pubsub.broker(|broker| broker.tracked_keys().add(1, caching, keyspace, &[Bytes::new()]));
        clients.push(client);
    }
    let all: BTreeSet<Bytes> = KEYS.into_iter().map(Bytes::from).collect();
    until("all clients are informed", async || {
        for key in KEYS {
            call(&nodes[0], &["SET", key, "new"]).await;
        }
        clients
            .iter()
            .all(|client| *client.invalidated.hold() == all && *client.notified.hold() == all)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_reports_all_shards_and_a_restart_loses_nothing() {
    let dir = tempfile::tempdir().expect("a directory");
    let declarations = Declarations::parse(DECLARED).expect("valid");
    let declared = |config| NodeConfig { declarations: declarations.clone(), ..config };
    let configs: Vec<NodeConfig> = configs(dir.path(), 4).into_iter().map(declared).collect();
    let start_all =
        || configs.iter().map(|config| start(config).expect("starts")).collect::<Vec<_>>();
    let nodes = start_all();
    for key in KEYS {
        assert_eq!(call(&nodes[1], &["EVAL", SCRIPT, "1", key]).await, Reply::Integer(1));
    }
    let notifications = Notifications::parse(b"E$").expect("valid");
    nodes[2].handle().pubsub().set_notifications(notifications).await;
    let lacks_a_shard = |node: &Running| {
        let keyspace = crate::served(node, "data");
        keyspace
            .shards()
            .any(|shard| !shard.status().borrow().members.contains(node.handle().node_id()))
    };
    until("the shards have their nodes", async || nodes.iter().all(lacks_a_shard)).await;
    check_informed(&nodes).await;
    drop(nodes);
    let nodes = start_all();
    for (node, key) in nodes.iter().zip(KEYS) {
        assert_eq!(call(node, &["EVALSHA", SCRIPT_NAME, "1", key]).await, Reply::Integer(1));
    }
    assert!(
        nodes
            .iter()
            .all(|node| node.handle().pubsub().broker(Broker::notifications) == notifications)
    );
    check_informed(&nodes).await;
}
