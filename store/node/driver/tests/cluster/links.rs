//! Nodes whose links can be cut. Each node is behind a proxy that knows which node dials.

use super::{configs, count, default_of, leader_position};
use quorate_driver::{
    DIALER_LEN_BYTES, Freshness, NodeConfig, PeerSecret, RequestFailure, RequestOptions, Running,
    dialer, start,
};
use quorate_kv::{Command, PutRequest};
use quorate_types::{Bytes, NodeId};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// Only ends a test that fails.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The links, from one node to another, whose connections silently stop.
type Cut = watch::Sender<Vec<(NodeId, NodeId)>>;

async fn behind_proxies(configs: &mut [NodeConfig]) -> Cut {
    let cut = Cut::default();
    let secret = PeerSecret::generate().expect("random");
    for (at, config) in configs.iter_mut().enumerate() {
        let hidden = format!("127.0.0.1:{}", quorate_processes::free_port().expect("a free port"));
        let public = config.listen_peer.replace(hidden.clone()).expect("it has peers");
        config.peer_secret = Some(secret.clone());
        let proxy = TcpListener::bind(public).await.expect("it is free");
        let cut = cut.clone();
        let to = config.members[at].id;
        tokio::spawn(async move {
            while let Ok((near, _)) = proxy.accept().await {
                tokio::spawn(carry(near, to, hidden.clone(), cut.clone()));
            }
        });
    }
    cut
}

async fn carry(mut near: TcpStream, to: NodeId, address: String, cut: Cut) -> io::Result<()> {
    let mut head = [0; DIALER_LEN_BYTES];
    near.read_exact(&mut head).await?;
    let link = (dialer(&head), to);
    let mut cut = cut.subscribe();
    if !cut.borrow().contains(&link) {
        let mut far = TcpStream::connect(address).await?;
        far.write_all(&head).await?;
        tokio::select! {
            copied = copy_bidirectional(&mut near, &mut far) => return copied.map(drop),
            _ = cut.wait_for(|cut| cut.contains(&link)) => {}
        }
    }
    let _ = cut.wait_for(|cut| !cut.contains(&link)).await;
    Ok(())
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let poll = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, poll).await.expect(what);
}

async fn put(node: &Running, key: &'static str, len_bytes: usize) -> Result<(), RequestFailure> {
    let put = PutRequest {
        key: key.into(),
        value: Bytes::from(vec![0; len_bytes]),
        ..PutRequest::default()
    };
    default_of(node).execute(Command::Put(put), RequestOptions::default()).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_follower_serves_clients_while_its_link_to_the_leader_is_broken() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut configs = configs(dir.path(), 3);
    let cut = behind_proxies(&mut configs).await;
    let mut nodes: Vec<_> =
        configs.iter().map(|config| Some(start(config).expect("starts"))).collect();
    let leader = leader_position(&nodes).await;
    let at = (leader + 1) % 3;
    let [leader, me, third] = [0, 1, 2].map(|step| configs[0].members[(leader + step) % 3].id);
    let via = |node: &Running| node.handle().links().get(&leader).and_then(|link| link.via);
    let follower = nodes[at].take().expect("it runs");
    until("a write", async || put(&follower, "before", 1).await.is_ok()).await;

    cut.send_replace(vec![(me, leader)]);
    // This message is encoded and read on another thread, also by the relay.
    until("a large write", async || put(&follower, "one way", 1_200_000).await.is_ok()).await;
    until("a detour", async || via(&follower) == Some(third)).await;

    drop(follower);
    cut.send_replace(vec![(me, leader), (leader, me)]);
    let follower = start(&configs[at]).expect("starts again");
    until("a write after a restart", async || put(&follower, "both ways", 1).await.is_ok()).await;
    until("a detour after a restart", async || via(&follower) == Some(third)).await;
    until("a connection", async || follower.handle().connected_members().len() == 3).await;

    cut.send_replace(Vec::new());
    until("the end of the detour", async || via(&follower).is_none()).await;
    assert_eq!(count(&follower).await, 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_node_without_a_majority_refuses_what_needs_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut configs = configs(dir.path(), 2);
    let cut = behind_proxies(&mut configs).await;
    let nodes: Vec<_> = configs.iter().map(|config| start(config).expect("starts")).collect();
    let node = &nodes[0];
    let [me, other] = [0, 1].map(|at| nodes[at].handle().node_id());
    until("a write", async || put(node, "before", 1).await.is_ok()).await;
    until("a report", async || node.handle().links().contains_key(&other)).await;

    cut.send_replace(vec![(me, other)]);
    let read = async |freshness| {
        default_of(node).view(freshness, RequestOptions::default()).await.map(drop)
    };
    until("it knows", async || node.handle().cut_off_for().is_some()).await;
    until("a refused read", async || {
        read(Freshness::Linearizable).await == Err(RequestFailure::NoMajority)
    })
    .await;
    assert_eq!(put(node, "refused", 1).await, Err(RequestFailure::NoMajority));
    assert_eq!(read(Freshness::Local).await, Ok(()));

    cut.send_replace(Vec::new());
    until("a write after the repair", async || put(node, "after", 1).await.is_ok()).await;
    assert_eq!(count(node).await, 2);
}
