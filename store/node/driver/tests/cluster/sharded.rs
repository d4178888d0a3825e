//! A keyspace whose data is distributed over the nodes. Each node responds, whichever ones have the
//! key.

use super::{configs, default_of};
use quorate_driver::{
    BackupStep, Keyspace, Member, NodeConfig, RedisOptions, RequestOptions, Running, SeenUpdates,
    start,
};
use quorate_kv::Command as KvCommand;
use quorate_membership::MemberCommand;
use quorate_node::Quorum;
use quorate_node::declaration::Declarations;
use quorate_redis_data::{Command, Request, Response};
use quorate_resp::Reply;
use quorate_types::Bytes;
use std::time::Duration;

const DECLARED: &str = "[[keyspace]]\nname = \"visits\"\nlevel = \"eventual\"\ndata = \"redis\"\nreplicas = 2\nreads = 2\nshards = 8";
const TIMEOUT: Duration = Duration::from_secs(60);

fn visits(node: &Running) -> Keyspace {
    crate::served(node, "visits")
}

/// The replies to commands that are sent together, after all shards have their nodes.
async fn send_request(node: &Running, lines: &[String]) -> Vec<Reply> {
    let args =
        |line: &String| line.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
    let commands =
        lines.iter().map(|line| Command::parse(args(line), 0).expect("a command")).collect();
    let response =
        visits(node).execute_redis(Request::Commands(commands), RedisOptions::default()).await;
    match response.expect("an answer").body {
        Response::Replies(replies) => replies,
        _ => unreachable!("these are commands"),
    }
}

/// Waits until the nodes have exactly this number of copies of shards.
async fn placed(nodes: &[Running], copies: usize) {
    let kept = |node: &Running| {
        let replicas = visits(node).replica_status().expect("it has no leader");
        replicas.shards * usize::from(replicas.has_data)
    };
    let settled = async {
        while nodes.iter().map(kept).sum::<usize>() != copies
            || nodes.iter().any(|node| kept(node) == 0)
        {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, settled).await.expect("the shards have their nodes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_node_takes_its_share_and_no_key_is_lost() {
    let dir = tempfile::tempdir().expect("a directory");
    let declarations = Declarations::parse(DECLARED).expect("valid");
    let configs: Vec<NodeConfig> = configs(dir.path(), 4)
        .into_iter()
        .map(|config| NodeConfig { declarations: declarations.clone(), ..config })
        .collect();
    let initial = |config: &NodeConfig| {
        let members = config.members[..3].to_vec();
        start(&NodeConfig { members, ..config.clone() }).expect("starts")
    };
    let mut nodes: Vec<Running> = configs[..3].iter().map(initial).collect();
    placed(&nodes, 16).await;
    for (round, node) in nodes.iter().enumerate() {
        let lines: Vec<String> = (0..40).map(|key| format!("SET {round}:{key} {key}")).collect();
        assert!(send_request(node, &lines).await.iter().all(|reply| *reply == Reply::OK));
    }
    let new = configs[3].me().expect("it is listed").clone();
    let join = vec![configs[0].members[0].peer_address().to_owned()];
    let unnamed = Member { name: String::new(), client_urls: Vec::new(), ..new.clone() };
    let add = KvCommand::Members(MemberCommand::Add { member: unnamed });
    let added =
        default_of(&nodes[0]).execute(add, RequestOptions::default()).await.expect("an outcome");
    assert!(added.outcome.is_ok());
    nodes.push(
        start(&NodeConfig { members: vec![new], join, ..configs[3].clone() }).expect("joins"),
    );
    placed(&nodes, 16).await;
    for node in &nodes {
        assert_eq!(send_request(node, &["DBSIZE".to_owned()]).await, [Reply::Integer(120)]);
        let lines: Vec<String> =
            (0..120).map(|key| format!("GET {}:{}", key / 40, key % 40)).collect();
        let expect = (0..120).map(|key| Reply::Bulk((key % 40).to_string().into()));
        assert!(send_request(node, &lines).await.into_iter().eq(expect));
    }
    check_session(&nodes).await;
    check_backup(&nodes).await;
}

/// A client that uses one node after the other sees its own writes.
async fn check_session(nodes: &[Running]) {
    let mut seen = SeenUpdates::new();
    for (round, node) in nodes.iter().cycle().take(40).enumerate() {
        for (line, expect) in [
            ("INCR counter", Reply::Integer(round as i64 + 1)),
            ("EXISTS counter", Reply::Integer(1)),
        ] {
            let args = line.split(' ').map(|arg| Bytes::from_static(arg.as_bytes())).collect();
            let request = Request::Commands(vec![Command::parse(args, 0).expect("a command")]);
            let quorum = Quorum { reads: Some(1), writes: Some(1) };
            let options =
                RedisOptions { quorum, updates: Some(&mut seen), ..RedisOptions::default() };
            let response = visits(node).execute_redis(request, options).await;
            assert_eq!(
                response.expect("an answer").body,
                Response::Replies(vec![expect]),
                "{line}"
            );
        }
    }
}

/// Every node can read all shards.
async fn check_backup(nodes: &[Running]) {
    for keyspace in nodes.iter().map(visits) {
        let mut backup = keyspace.backup();
        for expected in
            keyspace.shards().map(|shard| shard.number()).collect::<Vec<_>>().into_iter().rev()
        {
            let step = backup.next().await.expect("a node has it");
            let BackupStep::Rows { shard, rows, is_first: true, is_last: true } = step else {
                panic!("{step:?}")
            };
            assert!(shard == expected && !rows.is_empty());
        }
        assert_eq!(backup.next().await, Ok(BackupStep::Done));
    }
}
