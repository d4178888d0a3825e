//! What clients of Redis Cluster and Redis Sentinel need from three real nodes.

use quorate_api::RedisStore;
use quorate_driver::{Member, NodeConfig, Running, Timing, node_id, start};
use quorate_node::declaration::Declarations;
use quorate_redis_data::{Command, Request, Response};
use quorate_redis_server::{Client, Session, Store};
use quorate_resp::Reply;
use std::time::{Duration, Instant};

const TOKEN: &str = "t";
const KEYSPACES: &str = "[[keyspace]]\nname = \"redis\"\nlevel = \"linearizable\"\ndata = \"redis\"\nshards = 3\n\
                         [[keyspace]]\nname = \"carts\"\nlevel = \"causal\"\ndata = \"redis\"\nselect = 1\n\
                         [[keyspace]]\nname = \"visits\"\nlevel = \"eventual\"\ndata = \"redis\"\nselect = 2\n";

fn start_nodes() -> Vec<(Running, RedisStore)> {
    let member =
        |name: &str| Member::new(node_id(TOKEN, name), name, &quorate_processes::free_address());
    let members = ["a", "b", "c"].map(member).to_vec();
    let election_min = Duration::from_millis(500);
    let election_max = Duration::from_secs(1);
    let node = |member: &Member| {
        let node = start(&NodeConfig {
            name: member.name.clone(),
            cluster_token: TOKEN.to_owned(),
            members: members.clone(),
            listen_peer: Some(member.peer_address().to_owned()),
            redis_address: format!("{}:6379", member.name),
            declarations: Declarations::parse(KEYSPACES).unwrap(),
            timing: Timing { election_min, election_max, ..Timing::default() },
            ..NodeConfig::default()
        });
        let node = node.unwrap();
        let store = RedisStore::new(node.handle(), 4);
        (node, store)
    };
    members.iter().map(node).collect()
}

fn session(store: &RedisStore) -> impl Session {
    store.session(&Client {
        id: 1,
        address: quorate_tls::ClientAddress::Tcp(([127, 0, 0, 1], 1).into()),
        certificate_name: None,
    })
}

async fn send(session: &mut impl Session, line: &str) -> Reply {
    let command =
        Command::parse(line.split(' ').map(|word| word.to_owned().into()).collect(), 0).unwrap();
    match session.execute(Request::Commands(vec![command])).await {
        Ok(Response::Replies(mut replies)) => replies.remove(0),
        other => Reply::error(format!("{other:?}")),
    }
}

/// Leaders can change at any time, so a single attempt proves nothing.
async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !holds().await {
        assert!(Instant::now() < deadline, "{what}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_node_that_loses_the_others_sends_its_clients_to_them() {
    let mut nodes = start_nodes();
    let store = nodes[0].1.clone();
    let mut session = session(&store);
    eventually("the node serves clients, and knows the others", async || {
        let reply = send(&mut session, "SET a 1").await;
        let info = store.info(0).await;
        reply == Reply::OK && !store.is_cut_off(0) && !info.is_in_minority && info.nodes.len() == 3
    })
    .await;
    let names_master = async |database| {
        quorate_redis_server::sentinel_master(&store.info(database).await.nodes).is_some()
    };
    eventually("it is the master of the eventual keyspace", async || names_master(2).await).await;
    for (node, _) in nodes.split_off(1) {
        node.shut_down().await;
    }
    eventually("the node is cut off", async || {
        store.is_cut_off(0) && store.info(0).await.is_in_minority
    })
    .await;
    eventually("it names both other nodes in turn", async || {
        let mut hosts =
            [(); 2].map(|()| session.leader_elsewhere(0, &"a".into(), false).map(|to| to.host));
        hosts.sort();
        hosts == ["b", "c"].map(|host| Some(host.to_owned()))
    })
    .await;
    assert!(!store.reads_without_leader(0));
    assert!(
        !store.is_cut_off(1) && !store.info(1).await.is_in_minority,
        "a causal keyspace needs no leader"
    );
    eventually("a write to the eventual keyspace needs two nodes", async || store.is_cut_off(2))
        .await;
    assert_eq!(
        [names_master(0).await, names_master(1).await, names_master(2).await],
        [false, true, false]
    );
    nodes.remove(0).0.shut_down().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_primaries_together_list_each_key_once() {
    let nodes = start_nodes();
    let mut sessions: Vec<_> = nodes.iter().map(|(_, store)| session(store)).collect();
    // Each of these keys is in another shard.
    eventually("the keys are written", async || {
        send(&mut sessions[0], "MSET a 1 b 1 c 1").await == Reply::OK
    })
    .await;
    eventually("a plain client sees all keys", async || {
        send(&mut sessions[1], "DBSIZE").await == Reply::Integer(3)
    })
    .await;
    sessions.iter_mut().for_each(|session| session.list_only_own_shards(true));
    eventually("each node lists only the key of the shard that it leads", async || {
        let mut listed = Vec::new();
        for session in &mut sessions {
            let Reply::Bulk(key) = send(session, "RANDOMKEY").await else { return false };
            let keys = Reply::Array(vec![Reply::Bulk(key.clone())]);
            let is_alone = send(session, "DBSIZE").await == Reply::Integer(1)
                && send(session, "KEYS *").await == keys
                && send(session, "SCAN 0").await == Reply::Array(vec![Reply::text("0"), keys]);
            if is_alone && session.leader_elsewhere(0, &key, false).is_none() {
                listed.push(key);
            }
        }
        listed.sort();
        listed == ["a", "b", "c"]
    })
    .await;
    for (node, _) in nodes {
        node.shut_down().await;
    }
}
