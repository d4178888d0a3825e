//! Undos, restores and imports: what they change, what they leave alone, and that their comparison
//! can fail.

use crate::harness::cluster::{Cluster, config_as_root, redis_as_root, steady};
use crate::harness::process::{run, wait_until};
use crate::transfers::redis_files::{redis, send_request};
use quorate_client::{Client, Keys, WatchOptions, pb};
use quorate_control::jobs::{Feed, FeedRequest};
use quorate_resp::Reply;
use quorate_types::codec::{Codec, decode_whole};
use serde_json::{Value, json};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The report of a command, or its error.
pub(super) fn quorate(endpoints: &str, line: &str) -> Result<Value, String> {
    let output =
        run(&format!("{line} --json --endpoints {endpoints}").split(' ').collect::<Vec<_>>());
    if output.status.success() {
        Ok(serde_json::from_slice(&output.stdout).unwrap())
    } else {
        Err(String::from_utf8(output.stderr).unwrap())
    }
}

pub(super) fn changes(report: &Value) -> Value {
    json!(["created", "changed", "deleted"].map(|name| &report["changes"][name]))
}

fn client(cluster: &Cluster, keyspace: &str) -> Client {
    let mut config = config_as_root(cluster.endpoints().split(',').map(str::to_owned));
    config.keyspace = Some(keyspace.to_owned());
    config.timeout = Duration::from_secs(60);
    Client::connect(config).unwrap()
}

async fn put(client: &Client, key: &str, value: &str, lease: i64) -> i64 {
    let request = pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        lease,
        ..Default::default()
    };
    client.put_with(request).await.unwrap().header.unwrap().revision
}

async fn all(client: &Client) -> pb::RangeResponse {
    let Keys { key, range_end } = Keys::all();
    client.range(pb::RangeRequest { key, range_end, ..Default::default() }).await.unwrap()
}

async fn shown(client: &Client) -> String {
    let pairs = all(client)
        .await
        .kvs
        .into_iter()
        .map(|pair| format!("{}={}", pair.key.escape_ascii(), pair.value.escape_ascii()));
    pairs.collect::<Vec<_>>().join(" ")
}

#[tokio::test]
#[ignore = "slow"]
async fn an_undo_of_default_leaves_coordination_in_the_present_and_can_be_undone() {
    let cluster = Cluster::start(&steady().nodes(1));
    let dir = tempfile::tempdir().unwrap();
    let quorate = |line: &str| quorate(&cluster.endpoints(), line);
    let etcd = &client(&cluster, "default");
    etcd.lease_grant(600, 1).await.unwrap();
    let mut revision = 0;
    for (key, lease) in [
        ("changed", 0),
        ("deleted", 0),
        ("excluded", 0),
        ("lock/a", 1),
        ("taken", 0),
        ("transactions/1", 0),
    ] {
        revision = put(etcd, key, "old", lease).await;
    }
    quorate(&format!("backup enable {}", dir.path().display())).unwrap();
    for key in ["deleted", "lock/a", "transactions/1"] {
        etcd.delete(key).await.unwrap();
    }
    let mut newest = 0;
    for (key, lease) in [("added", 0), ("changed", 0), ("excluded", 0), ("lock/b", 1), ("taken", 1)]
    {
        newest = put(etcd, key, "new", lease).await;
    }
    quorate("keyspace create later --level linearizable").unwrap();
    let present = shown(etcd).await;
    let mut watcher = etcd
        .watch(Keys::all(), WatchOptions { start_revision: newest + 1, ..WatchOptions::default() });

    let undo = format!("backup restore default --revision {revision} --in-place --exclude excl");
    let refusal = quorate(&undo).unwrap_err();
    assert!(
        refusal.contains("1 created, 1 changed, 1 deleted") && refusal.contains("--yes"),
        "{refusal}"
    );
    assert_eq!(shown(etcd).await, present);
    let report = quorate(&format!("{undo} --yes")).unwrap();
    assert_eq!(changes(&report), json!([1, 1, 1]));
    assert_eq!(shown(etcd).await, "changed=old deleted=old excluded=new lock/b=new taken=new");
    let mut events = Vec::new();
    while events.is_empty() {
        events = watcher.next().await.unwrap().events;
    }
    assert_eq!(events.len(), 3);
    quorate("keyspace show later").unwrap();

    quorate(&format!(
        "backup restore default --revision {} --in-place --yes",
        report["undo_revision"]
    ))
    .unwrap();
    assert_eq!(shown(etcd).await, present);
    assert_eq!(changes(&quorate(&format!("{undo} --missing --yes")).unwrap()), json!([1, 0, 0]));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_difference_of_etcd_keys_is_one_revision_if_it_fits() {
    let cluster = Cluster::start(&steady().nodes(3));
    let dir = tempfile::tempdir().unwrap();
    let quorate = |line: &str| quorate(&cluster.endpoints(), line).unwrap();
    let etcd = &client(&cluster, "default");

    let value = "x".repeat(1 << 20);
    let mut revision = 0;
    for number in 0..25 {
        revision = put(etcd, &format!("{}/{number}", number / 16), &value, 0).await;
    }
    quorate(&format!("backup enable {}", dir.path().display()));

    for (options, created, is_at_once) in
        [("--prefix 0/", 16, true), ("--exclude 1/ --missing", 16, true), ("--missing", 25, false)]
    {
        etcd.delete(Keys::all()).await.unwrap();
        let before = all(etcd).await.header.unwrap().revision;
        let watch = WatchOptions { start_revision: before + 1, ..WatchOptions::default() };
        let mut watcher = etcd.watch(Keys::all(), watch);

        let undo = format!("backup restore default --revision {revision} --in-place --yes");
        assert_eq!(changes(&quorate(&format!("{undo} {options}"))), json!([created, 0, 0]));

        let mut events = Vec::new();
        while events.len() < created {
            events.extend(watcher.next().await.unwrap().events);
        }
        let last = events.pop().unwrap().kv.unwrap().mod_revision;
        assert_eq!(last == before + 1, is_at_once, "{options}");
    }
}

#[test]
fn an_undo_of_some_redis_keys_keeps_the_others_and_can_be_undone() {
    let cluster = Cluster::start(&steady().nodes(1));
    let dir = tempfile::tempdir().unwrap();
    let quorate = |line: &str| quorate(&cluster.endpoints(), line).unwrap();
    quorate("keyspace create carts --level linearizable --data redis --select 2 --shards 3");
    let mut redis = redis_as_root(cluster[0].addresses.redis_socket());
    for line in
        ["SELECT 2", "MSET a1 old a2 old a9 old b1 old b2 old", "PEXPIREAT a2 4102444800000"]
    {
        send_request(&mut redis, line);
    }
    let status = quorate(&format!("backup enable {}", dir.path().display()));
    let at = status["keyspaces"][0]["windows"][0]["until"].as_str().unwrap();
    send_request(&mut redis, "MSET a1 new a3 new a9 new b1 new");
    send_request(&mut redis, "DEL a2 b2");
    let mut check = |options: &str, changed: Value, values: &str| {
        let report = quorate(&format!("backup restore carts --yes {options}"));
        assert_eq!(changes(&report), changed, "{options}");
        let reply = |value: &str| {
            if value == "-" { Reply::Null } else { Reply::Bulk(value.to_owned().into()) }
        };
        assert_eq!(
            send_request(&mut redis, "MGET a1 a2 a3 a9 b1 b2"),
            Reply::Array(values.split(' ').map(reply).collect())
        );
        report["undo_at"].as_str().unwrap_or_default().to_owned()
    };
    let before = check(
        &format!("--at {at} --in-place --prefix a --exclude a9"),
        json!([1, 1, 1]),
        "old old - new new -",
    );
    check(&format!("--at {before} --in-place"), json!([1, 1, 1]), "new - new new new -");
    check(&format!("--at {at} --in-place --missing"), json!([2, 0, 0]), "new old new new new old");
    quorate("keyspace delete carts --yes");
    check(&format!("--at {at} --as carts"), json!([null, null, null]), "old old - old old old");
    assert_eq!(send_request(&mut redis, "PEXPIRETIME a2"), Reply::Integer(4_102_444_800_000));
}

/// Takes new snapshots, and returns a moment that all keyspaces have.
pub(super) fn backed_up(cluster: &Cluster, dir: &Path) -> String {
    let enable =
        || quorate(&cluster.endpoints(), &format!("backup enable {}", dir.display())).unwrap();
    enable();
    enable()["keyspaces"][0]["windows"][0]["until"].as_str().unwrap().to_owned()
}

#[test]
#[ignore = "slow"]
fn an_undo_is_refused_if_its_keys_would_not_fit_or_be_out_of_reach() {
    let cluster = Cluster::start(&steady().nodes(1));
    let dir = tempfile::tempdir().unwrap();
    let quorate = |line: &str| quorate(&cluster.endpoints(), line);
    let create = "keyspace create carts --level linearizable --data redis --maxmemory 2mb --select";
    quorate(&format!("{create} 2")).unwrap();
    let mut redis = redis_as_root(cluster[0].addresses.redis_socket());
    send_request(&mut redis, "SELECT 2");
    send_request(&mut redis, &format!("SET old {}", "x".repeat(1_500_000)));
    let undo =
        format!("backup restore carts --at {} --in-place --yes", backed_up(&cluster, dir.path()));
    send_request(&mut redis, "RENAME old new");
    assert!(quorate(&format!("{undo} --missing")).unwrap_err().contains("raise its quota_bytes"));
    assert_eq!(send_request(&mut redis, "KEYS *"), Reply::Array(vec![Reply::text("new")]));

    quorate("keyspace delete carts --yes").unwrap();
    quorate(&format!("{create} 3")).unwrap();
    assert!(quorate(&undo).unwrap_err().contains("keys in database 2"));
}

#[test]
#[ignore = "slow"]
fn a_causal_keyspace_is_restored_while_a_node_is_down() {
    let mut cluster = Cluster::start(&steady());
    let dir = tempfile::tempdir().unwrap();
    quorate(&cluster.endpoints(), "keyspace create carts --level causal --data redis --writes 3")
        .unwrap();
    let send = |address, keyspace: &str, line| {
        let mut redis = redis_as_root(address);
        send_request(&mut redis, &format!("KEYSPACE {keyspace}"));
        send_request(&mut redis, line)
    };
    let [first, last] = [0, 2].map(|node| cluster[node].addresses.redis_socket());
    send(first, "carts", "SADD cart lamp desk");
    backed_up(&cluster, dir.path());
    cluster[2].kill();
    assert_eq!(
        quorate(&cluster.endpoints(), "backup restore carts --as before").unwrap()["loaded"],
        1
    );
    assert_eq!(send(first, "before", "SCARD cart"), Reply::Integer(2));
    cluster.start_all();
    wait_until("the node catches up", || {
        let mut redis = redis_as_root(last);
        redis.send_request(&["KEYSPACE".into(), "before".into()]);
        redis.send_request(&["SCARD".into(), "cart".into()]) == Reply::Integer(2)
    });
}

/// What happens to the first page with data on its way to the cluster.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Fault {
    Drop,
    Double,
    Misplace,
    /// The page is stored, but the command gets no response.
    LoseResponse,
}

/// Changes the last key of a page. Returns whether it has one.
fn damage(feed: &mut Feed, fault: Fault) -> bool {
    fn damage_last<T: Clone>(items: &mut Vec<T>, fault: Fault, misplace: fn(&mut T)) -> bool {
        let Some(last) = items.pop() else { return false };
        let mut misplaced = last.clone();
        misplace(&mut misplaced);
        items.extend(match fault {
            Fault::Drop => vec![],
            Fault::Double => vec![last, misplaced],
            Fault::Misplace => vec![misplaced],
            Fault::LoseResponse => vec![last],
        });
        true
    }
    match feed {
        Feed::Values(values) if fault == Fault::Double => {
            damage_last(&mut values.effects, fault, |_| {})
        }
        Feed::Values(values) => {
            damage_last(&mut values.effects, fault, |effect| effect.database += 1)
        }
        Feed::Pairs(copied) => {
            damage_last(&mut copied.pairs, fault, |pair| pair.key = "other".into())
        }
        _ => false,
    }
}

/// Passes the requests of one connection on, and injects the fault once.
fn relay(client: &TcpStream, to: &str, pending: &Mutex<Option<Fault>>) -> io::Result<()> {
    let mut node = TcpStream::connect(to)?;
    let mut responses = node.try_clone()?;
    let mut receiver = client.try_clone()?;
    std::thread::spawn(move || io::copy(&mut responses, &mut receiver));
    let mut requests = BufReader::new(client);
    loop {
        let mut head = String::new();
        let mut body = Vec::new();
        for line in
            requests.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty())
        {
            match line.strip_prefix("content-length: ") {
                Some(len) => body.resize(len.parse().unwrap(), 0),
                None => head += &format!("{line}\r\n"),
            }
        }
        if head.is_empty() {
            return node.shutdown(Shutdown::Both);
        }
        requests.read_exact(&mut body)?;
        if head.contains("/data ") {
            let mut request: FeedRequest = decode_whole(body.into()).unwrap();
            if pending.lock().unwrap().take_if(|fault| damage(&mut request.feed, *fault))
                == Some(Fault::LoseResponse)
            {
                client.shutdown(Shutdown::Write)?;
            }
            body = request.encoded();
        }
        node.write_all(
            &[format!("{head}content-length: {}\r\n\r\n", body.len()).as_bytes(), &body].concat(),
        )?;
    }
}

/// Returns the address of a proxy in front of the cluster.
fn start_proxy(cluster: &Cluster, pending: Arc<Mutex<Option<Fault>>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let to = cluster[0].addresses.client.clone();
    std::thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let to = to.clone();
            let pending = pending.clone();
            std::thread::spawn(move || relay(&client, &to, &pending));
        }
    });
    address
}

#[tokio::test]
#[ignore = "slow"]
async fn each_source_finds_a_key_that_was_dropped_doubled_or_misplaced() {
    let cluster = Cluster::start(&steady().nodes(1));
    let dir = tempfile::tempdir().unwrap();
    let Some((server, mut source)) = redis(dir.path(), "source.rdb") else { return };
    let mut ours = redis_as_root(cluster[0].addresses.redis_socket());
    for line in ["CONFIG SET repl-diskless-sync-delay 0", "RPUSH list a b", "SAVE"] {
        send_request(&mut source, line);
    }
    send_request(&mut ours, "RPUSH list a b");
    let etcd = client(&cluster, "default");
    for lease in [1, 2] {
        etcd.lease_grant(600, lease).await.unwrap();
    }
    put(&etcd, "lock", "holder", 1).await;
    put(&etcd, "plain", "value", 0).await;
    let pending = Arc::default();
    let proxy = &start_proxy(&cluster, Arc::clone(&pending));
    let base = dir.path().display();
    quorate(proxy, &format!("backup enable {base}/bucket")).unwrap();
    quorate(proxy, "keyspace create moved --level linearizable").unwrap();
    let to = &cluster[0].addresses.redis;
    for line in [
        format!("backup restore redis --from {base}/bucket --as redis-copy"),
        format!("backup restore default --from {base}/bucket --as default-copy"),
        format!("import {base}/source.rdb --to {to} --replace --yes"),
        format!("import redis://{} --to {to} --replace --yes", server.address()),
        format!("import etcd://root:pw@{} --keyspace moved", cluster[0].addresses.client),
    ] {
        for fault in [Fault::Drop, Fault::Double, Fault::Misplace] {
            *pending.lock().unwrap() = Some(fault);
            let outcome = quorate(proxy, &line);
            assert!(
                outcome.as_ref().is_err_and(|error| error.contains("differs from the source")),
                "{line}, {fault:?}: {outcome:?}"
            );
        }
        // The failed jobs have left nothing that would be in the way.
        *pending.lock().unwrap() = Some(Fault::LoseResponse);
        assert_eq!(quorate(proxy, &line).unwrap()["different"], 0, "{line}");
        assert!(
            quorate(proxy, "job list").unwrap()["jobs"][0]["attempt"].as_u64() >= Some(2),
            "{line}"
        );
        assert_eq!(send_request(&mut ours, "LLEN list"), Reply::Integer(2), "{line}");
    }
    let moved = client(&cluster, "moved");
    assert_eq!(all(&moved).await.kvs, all(&etcd).await.kvs, "keys keep their revisions and leases");
    assert_eq!(
        moved.lease_ttl(2, false).await.unwrap().granted_ttl,
        600,
        "a lease without keys moves, too"
    );
}
