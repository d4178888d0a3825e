//! Adds and removes members of a running cluster, through the public interface.

use quorate_driver::{
    Freshness, Keyspace, Member, NodeConfig, NodeFailure, RedisOptions, RequestFailure,
    RequestOptions, RoutedResponse, Running, StartError, node_id, start,
};
use quorate_kv::{Command, KeyRange, Outcome, PutRequest, RangeRequest, Refusal};
use quorate_membership::{MemberCommand, MemberRefusal};
use quorate_node::declaration::{DEFAULT_KEYSPACE, Declarations};
use quorate_redis_data::{Request, Response};
use quorate_resp::Reply;
use quorate_types::{Bytes, NodeId};
use std::path::Path;
use std::time::Duration;

const TOKEN: &str = "test";
/// Far more time than any step needs, even on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

fn free_address() -> String {
    quorate_processes::free_address()
}

/// A node that starts a new cluster alone, or joins the one with members at `join`.
fn config(dir: &Path, name: &str, address: &str, join: &[String]) -> NodeConfig {
    let me = Member {
        client_urls: vec![format!("http://{name}")],
        ..Member::new(node_id(TOKEN, name), name, address)
    };
    NodeConfig {
        name: name.to_owned(),
        cluster_token: TOKEN.to_owned(),
        members: vec![me],
        join: join.to_vec(),
        data_dir: Some(dir.join(name)),
        listen_peer: Some(address.to_owned()),
        declarations: declare(&["second"]),
        ..NodeConfig::default()
    }
}

/// Linearizable keyspaces with these names, and a causal one.
fn declare(names: &[&str]) -> Declarations {
    let linearizable =
        |name: &&str| format!("[[keyspace]]\nname = \"{name}\"\nlevel = \"linearizable\"\n");
    let mut text: String = names.iter().map(linearizable).collect();
    text += "[[keyspace]]\nname = \"carts\"\nlevel = \"causal\"\ndata = \"redis\"\nselect = 2";
    Declarations::parse(&text).expect("valid")
}

/// The reply of a node in the causal keyspace, after it has copied the data.
async fn cart(node: &Running, line: &str) -> Reply {
    let args = line.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes()));
    let command = quorate_redis_data::Command::parse(args.collect(), 0).expect("a command");
    let keyspace = crate::served(node, "carts");
    loop {
        match keyspace
            .execute_redis(Request::Commands(vec![command.clone()]), RedisOptions::default())
            .await
        {
            Ok(RoutedResponse { body: Response::Replies(mut replies), .. }) => {
                return replies.remove(0);
            }
            Err(RequestFailure::Loading) => tokio::time::sleep(Duration::from_millis(50)).await,
            other => panic!("{line}: {other:?}"),
        }
    }
}

fn default_of(node: &Running) -> Keyspace {
    node.handle().keyspace(DEFAULT_KEYSPACE).expect("always there")
}

async fn execute(keyspace: &Keyspace, command: Command) -> Outcome {
    let response = keyspace.execute(command, RequestOptions::default()).await.expect("an outcome");
    response.outcome.expect("not refused")
}

async fn add(node: &Running, id: u64, address: &str) {
    let peer_urls = vec![format!("http://{address}")];
    let member = Member { id: NodeId(id), peer_urls, ..Member::default() };
    let command = Command::Members(MemberCommand::Add { member });
    // An initial member that has just started may not have recorded the members yet.
    loop {
        let response = default_of(node).execute(command.clone(), RequestOptions::default()).await;
        match response.expect("an outcome").outcome {
            Err(Refusal::Members(MemberRefusal::NotBootstrapped)) => tokio::task::yield_now().await,
            outcome => return drop(outcome.expect("not refused")),
        }
    }
}

/// Removes a member after another one has the data of the causal keyspace.
async fn remove(node: &Running, id: NodeId) {
    let command = Command::Members(MemberCommand::Remove { id });
    loop {
        let response = default_of(node).execute(command.clone(), RequestOptions::default()).await;
        match response.expect("an outcome").outcome {
            Err(Refusal::Members(MemberRefusal::LastReplica)) => {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            outcome => return drop(outcome.expect("not refused")),
        }
    }
}

async fn put(node: &Running, keyspace: &str, key: &str) {
    let put = PutRequest { key: Bytes::copy_from_slice(key.as_bytes()), ..PutRequest::default() };
    let keyspace = crate::served(node, keyspace);
    execute(&keyspace, Command::Put(put)).await;
}

async fn count(node: &Running, keyspace: &str) -> i64 {
    let keyspace = crate::served(node, keyspace);
    let view =
        keyspace.view(Freshness::Linearizable, RequestOptions::default()).await.expect("a view");
    let range = KeyRange { key: Bytes::from_static(b"\0"), end: Bytes::from_static(b"\0") };
    view.range(&RangeRequest { range, count_only: true, ..RangeRequest::default() })
        .expect("read")
        .count
}

/// Waits until `node` reports exactly these voters for all groups.
async fn settled(node: &Running, voters: &[NodeId]) {
    crate::served(node, "second");
    for keyspace in node.handle().keyspaces() {
        let mut status = keyspace.first_shard().status();
        let wanted = |status: &quorate_node::ShardStatus| {
            let members = &status.members;
            !members.is_joint() && members.learners().is_empty() && members.voters() == voters
        };
        tokio::time::timeout(TIMEOUT, status.wait_for(wanted))
            .await
            .expect("in time")
            .expect("it runs");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_cluster_grows_from_one_to_three_and_removes_its_first_member() {
    let dir = tempfile::tempdir().expect("a directory");
    let addresses = [free_address(), free_address(), free_address()];
    let initial = config(dir.path(), "n1", &addresses[0], &[]);
    let n1 = start(&initial).expect("starts");
    let first = n1.handle().node_id();
    for keyspace in [DEFAULT_KEYSPACE, "second"] {
        put(&n1, keyspace, "before").await;
    }
    assert_eq!(cart(&n1, "SADD cart apple").await, Reply::Integer(1));

    add(&n1, 22, &addresses[1]).await;
    let n2 = start(&config(dir.path(), "n2", &addresses[1], &addresses[..1])).expect("joins");
    assert_eq!(
        (n2.handle().node_id(), n2.handle().cluster_id()),
        (NodeId(22), n1.handle().cluster_id())
    );
    let mut voters = vec![first, NodeId(22)];
    voters.sort_unstable();
    settled(&n1, &voters).await;
    add(&n2, 33, &addresses[2]).await;
    let n3 = start(&config(dir.path(), "n3", &addresses[2], &addresses[..2])).expect("joins");
    voters.push(NodeId(33));
    voters.sort_unstable();
    settled(&n1, &voters).await;
    settled(&n3, &voters).await;
    for keyspace in [DEFAULT_KEYSPACE, "second"] {
        put(&n3, keyspace, "between").await;
        assert_eq!(count(&n3, keyspace).await, 2);
    }
    assert_eq!(cart(&n3, "SADD cart apple pear").await, Reply::Integer(1));

    remove(&n2, first).await;
    settled(&n2, &[NodeId(22), NodeId(33)]).await;
    let mut failure = n1.handle().failure();
    let is_reported = |failure: &Option<NodeFailure>| matches!(failure, Some(NodeFailure::Removed));
    tokio::time::timeout(TIMEOUT, failure.wait_for(is_reported))
        .await
        .expect("in time")
        .expect("it runs");
    drop(n1);
    for keyspace in [DEFAULT_KEYSPACE, "second"] {
        put(&n2, keyspace, "after").await;
        assert_eq!(count(&n3, keyspace).await, 3);
    }
    assert_eq!(cart(&n2, "SADD cart plum").await, Reply::Integer(1));

    // A removed node also learns of its removal after a restart.
    let back = start(&initial).expect("its data is its own");
    let mut failure = back.handle().failure();
    tokio::time::timeout(TIMEOUT, failure.wait_for(is_reported))
        .await
        .expect("in time")
        .expect("it runs");

    // A member that joined restarts with its own data, even if no node responds at the `join`
    // addresses.
    drop(n3);
    let n3 = start(&config(dir.path(), "n3", &addresses[2], &[free_address()])).expect("starts");
    assert_eq!(n3.handle().node_id(), NodeId(33));
    assert_eq!(count(&n3, DEFAULT_KEYSPACE).await, 3);
    assert_eq!(cart(&n3, "SCARD cart").await, Reply::Integer(3));
    let is_published = |n3: &Running| {
        let names: Vec<String> =
            n3.handle().members().into_iter().map(|member| member.name).collect();
        names == ["n2", "n3"]
    };
    let published = async {
        while !is_published(&n3) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, published).await.expect("both members publish their names");

    // A new keyspace starts with the current members, not with the initial ones.
    drop((n2, n3));
    let restarted = [("n2", &addresses[1]), ("n3", &addresses[2])].map(|(name, address)| {
        start(&config(dir.path(), name, address, &addresses[..1])).expect("starts")
    });
    create_third(&restarted[0]).await;
    tokio::time::timeout(TIMEOUT, put(&restarted[0], "third", "first"))
        .await
        .expect("it has a leader");
    assert_eq!(count(&restarted[1], "third").await, 1);
}

async fn create_third(node: &Running) {
    let third = declare(&["third"]);
    node.handle().create_keyspace(third.get("third").expect("declared")).await.expect("created");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_keyspace_does_not_wait_for_a_member_that_never_started() {
    let dir = tempfile::tempdir().expect("a directory");
    let initial = config(dir.path(), "n1", &free_address(), &[]);
    let n1 = start(&initial).expect("starts");
    add(&n1, 22, &free_address()).await;
    create_third(&n1).await;
    tokio::time::timeout(TIMEOUT, put(&n1, "third", "first")).await.expect("it has a leader");
}

#[test]
fn a_node_without_a_data_directory_cannot_join() {
    let dir = tempfile::tempdir().expect("a directory");
    let address = free_address();
    let mut joining = config(dir.path(), "n2", &address, std::slice::from_ref(&address));
    joining.data_dir = None;
    assert!(matches!(start(&joining), Err(StartError::JoinsWithoutData)));
}

/// The node does not know the newest member, which is now the leader. Only the lists of the other
/// members contain its address.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_member_follows_a_leader_that_joined_in_the_meantime() {
    let dir = tempfile::tempdir().expect("a directory");
    let addresses = [free_address(), free_address(), free_address(), free_address()];
    let n1 = start(&config(dir.path(), "n1", &addresses[0], &[])).expect("starts");
    let mut voters = vec![n1.handle().node_id()];
    let mut joined = Vec::new();
    for (at, name, id) in [(1, "n2", 22), (2, "n3", 33), (3, "n4", 44)] {
        if id == 44 {
            drop(joined.pop());
        }
        add(&n1, id, &addresses[at]).await;
        joined.push(
            start(&config(dir.path(), name, &addresses[at], &addresses[..at])).expect("joins"),
        );
        voters.push(NodeId(id));
        voters.sort_unstable();
        settled(&n1, &voters).await;
    }
    for keyspace in n1.handle().keyspaces().filter(|keyspace| keyspace.level().has_leader()) {
        let mut status = keyspace.first_shard().status();
        let leads = async {
            while status.borrow_and_update().leader != Some(NodeId(44)) {
                keyspace.first_shard().transfer_leadership(NodeId(44)).expect("it runs");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, leads).await.expect("the newest member leads");
    }
    put(&n1, DEFAULT_KEYSPACE, "meanwhile").await;
    let n3 = start(&config(dir.path(), "n3", &addresses[2], &addresses[..2])).expect("starts");
    let found = tokio::time::timeout(TIMEOUT, count(&n3, DEFAULT_KEYSPACE)).await;
    assert_eq!(found.expect("it follows"), 1);
}
