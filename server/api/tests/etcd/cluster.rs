//! Three nodes, each with its front end.

use super::{Front, get, put, serve_node, with};
use quorate_driver::{Handle, Member, NodeConfig, Running, node_id, start};
use quorate_node::declaration::{DEFAULT_KEYSPACE, Declarations};
use quorate_proto::etcdserverpb as pb;
use quorate_types::NodeId;
use std::time::Duration;
use tonic::{Code, Request};

const TOKEN: &str = "t";
const CATALOGUE: &str = "[[keyspace]]\nname = \"catalogue\"\nlevel = \"sequential\"\n";

pub(super) struct Cluster {
    pub(super) nodes: Vec<(Running, Front)>,
}

impl Cluster {
    pub(super) async fn start() -> Self {
        let member = |name: &str| {
            let port = quorate_processes::free_port().unwrap();
            Member::new(node_id(TOKEN, name), name, &format!("127.0.0.1:{port}"))
        };
        let members = ["a", "b", "c"].map(member).to_vec();
        let mut nodes = Vec::new();
        for member in &members {
            let node = start(&NodeConfig {
                name: member.name.clone(),
                cluster_token: TOKEN.to_owned(),
                members: members.clone(),
                listen_peer: Some(member.peer_address().to_owned()),
                declarations: Declarations::parse(CATALOGUE).unwrap(),
                ..NodeConfig::default()
            });
            let node = node.unwrap();
            let front = serve_node(node.handle().clone()).await;
            nodes.push((node, front));
        }
        for (node, _) in &nodes {
            let handle = node.handle();
            handle.generations().wait_for(|_| handle.declarations().version() > 0).await.unwrap();
        }
        Cluster { nodes }
    }

    /// The position of the leader, once all know it.
    pub(super) async fn leader(&self) -> usize {
        let mut leader = None;
        for (node, _) in &self.nodes {
            let mut status =
                node.handle().keyspace(DEFAULT_KEYSPACE).unwrap().first_shard().status();
            leader = status.wait_for(|status| status.leader.is_some()).await.unwrap().leader;
        }
        self.nodes.iter().position(|(node, _)| Some(node.handle().node_id()) == leader).unwrap()
    }

    /// All nodes' handles.
    pub(super) fn handles(&self) -> Vec<Handle> {
        self.nodes.iter().map(|(node, _)| node.handle().clone()).collect()
    }

    /// A connection to each node's front end.
    pub(super) async fn channels(&self) -> Vec<tonic::transport::Channel> {
        let mut channels = Vec::new();
        for (_, front) in &self.nodes {
            channels.push(front.channel().await);
        }
        channels
    }

    /// Stops all nodes but the first one.
    pub(super) async fn lose_majority(&mut self) {
        Cluster { nodes: self.nodes.split_off(1) }.close().await;
    }

    pub(super) async fn close(self) {
        let (nodes, fronts): (Vec<_>, Vec<_>) = self.nodes.into_iter().unzip();
        for front in fronts {
            front.close().await;
        }
        for node in nodes {
            node.shut_down().await;
        }
    }
}

fn in_session<T>(message: T, token: &str) -> Request<T> {
    let mut request = with(message, "quorate-keyspace", "catalogue");
    request.metadata_mut().insert("quorate-session", token.parse().unwrap());
    request
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_goes_from_node_to_node() {
    let cluster = Cluster::start().await;
    let mut clients = Vec::new();
    for (_, front) in &cluster.nodes {
        clients.push(pb::kv_client::KvClient::new(front.channel().await));
    }
    let mut token = String::new();
    for round in 1..=100 {
        let request = in_session(put("a", "1"), &token);
        let written = clients[round % 3].put(request).await.unwrap();
        token = written.metadata().get("quorate-session").unwrap().to_str().unwrap().to_owned();
        let request = in_session(get("a"), &token);
        let read = clients[(round + 1) % 3].range(request).await.unwrap().into_inner();
        assert_eq!(
            read.kvs[0].version, round as i64,
            "a session reads its own write, on whatever node"
        );
    }
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_transfers_leadership_on_request() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let target_id = cluster.nodes[(leader + 1) % 3].0.handle().node_id().0;
    let send_request = async |position: usize| {
        let channel = cluster.nodes[position].1.channel().await;
        let mut client = pb::maintenance_client::MaintenanceClient::new(channel);
        client.move_leader(pb::MoveLeaderRequest { target_id }).await
    };
    let refused = send_request((leader + 2) % 3).await.unwrap_err();
    assert_eq!(
        (refused.code(), refused.message()),
        (Code::FailedPrecondition, "etcdserver: not leader")
    );
    send_request(leader).await.unwrap();
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_that_does_not_run_is_not_promoted_by_any_member() {
    let cluster = Cluster::start().await;
    cluster.leader().await;
    let mut id = None;
    for channel in cluster.channels().await {
        let mut client = pb::cluster_client::ClusterClient::new(channel);
        if id.is_none() {
            let peer_ur_ls = vec!["http://127.0.0.1:1".to_owned()];
            let added = client
                .member_add(pb::MemberAddRequest { peer_ur_ls, is_learner: true })
                .await
                .unwrap();
            id = added.into_inner().member.map(|member| member.id);
        }
        let mut request = Request::new(pb::MemberPromoteRequest { id: id.unwrap() });
        request.set_timeout(Duration::from_secs(30));
        let refused = client.member_promote(request).await.unwrap_err();
        let text = "etcdserver: can only promote a learner member which is in sync with leader";
        assert_eq!((refused.code(), refused.message()), (Code::FailedPrecondition, text));
    }
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_that_need_a_leader_end_without_one() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let channel = cluster.nodes[leader].1.channel().await;
    let open = tokio_stream::pending::<pb::WatchRequest>();
    let open = with(open, "hasleader", "true");
    let mut watch =
        pb::watch_client::WatchClient::new(channel.clone()).watch(open).await.unwrap().into_inner();
    let open = with(tokio_stream::pending::<pb::LeaseKeepAliveRequest>(), "hasleader", "true");
    let mut leases = pb::lease_client::LeaseClient::new(channel);
    let mut renewals = leases.lease_keep_alive(open).await.unwrap().into_inner();
    let (kept, others): (Vec<_>, Vec<_>) =
        cluster.nodes.drain(..).enumerate().partition(|(position, _)| *position == leader);
    for (_, (node, front)) in others {
        front.close().await;
        drop(node);
    }
    let ended = watch.message().await.unwrap_err();
    assert_eq!((ended.code(), ended.message()), (Code::Unavailable, "etcdserver: no leader"));
    let ended = renewals.message().await.unwrap_err();
    assert_eq!((ended.code(), ended.message()), (Code::Unavailable, "etcdserver: no leader"));
    for (_, (node, front)) in kept {
        front.close().await;
        drop(node);
    }
}

/// The configuration of the new node does not declare the keyspace `catalogue`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_member_gets_its_keyspaces_from_the_catalog() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start().await;
    cluster.leader().await;
    let mut client = pb::cluster_client::ClusterClient::new(cluster.channels().await.remove(0));
    let address = quorate_processes::free_address();
    let peer_ur_ls = vec![format!("http://{address}")];
    let added =
        client.member_add(pb::MemberAddRequest { peer_ur_ls, is_learner: false }).await.unwrap();
    let listed =
        client.member_list(pb::MemberListRequest::default()).await.unwrap().into_inner().members;
    let new = Member::new(NodeId(added.into_inner().member.unwrap().id), "d", &address);
    let join = &listed.iter().find(|member| member.id != new.id.0).unwrap().peer_ur_ls[0];
    let node = start(&NodeConfig {
        name: "d".to_owned(),
        cluster_token: TOKEN.to_owned(),
        members: vec![new.clone()],
        join: vec![join.trim_start_matches("http://").to_owned()],
        listen_peer: Some(address),
        data_dir: Some(dir.path().to_owned()),
        ..NodeConfig::default()
    });
    let node = node.unwrap();
    let front = serve_node(node.handle().clone()).await;
    let mut status =
        cluster.nodes[0].0.handle().keyspace(DEFAULT_KEYSPACE).unwrap().first_shard().status();
    status.wait_for(|status| status.members.is_voter(new.id)).await.unwrap();
    drop(status);

    let remove = |id: NodeId| pb::MemberRemoveRequest { id: id.0, ..Default::default() };
    let old = cluster.nodes[2].0.handle().node_id();
    let mut status =
        node.handle().find_keyspace("catalogue").await.unwrap().unwrap().first_shard().status();
    status
        .wait_for(|status| status.members.is_voter(new.id) && !status.members.is_joint())
        .await
        .unwrap();
    drop(status);
    client.member_remove(remove(old)).await.unwrap();
    cluster.nodes.push((node, front));
    cluster.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_address_is_no_peer_address() {
    let cluster = Cluster::start().await;
    cluster.leader().await;
    let advertise_client_urls = vec!["https://10.9.0.2:2379".to_owned()];
    let options = quorate_api::ServerOptions { advertise_client_urls, ..Default::default() };
    let front = super::serve_with(cluster.handles().remove(0), options).await;
    let mut client = pb::cluster_client::ClusterClient::new(front.channel().await);
    while cluster.handles()[0]
        .keyspace("default")
        .unwrap()
        .local_view()
        .members()
        .present
        .is_empty()
    {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    let peer_ur_ls = vec!["http://10.9.0.2:2379".to_owned()];
    let refused =
        client.member_add(pb::MemberAddRequest { peer_ur_ls, is_learner: true }).await.unwrap_err();
    assert!(refused.message().contains("serves clients at http://10.9.0.2:2379"), "{refused}");
    front.close().await;
    cluster.close().await;
}
