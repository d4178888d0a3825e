//! Tests of the embedded store through its public interface.

use quorate_driver::{Quorate, RedisOptions, Watched};
use quorate_kv::{
    Compare, CompareResult, CompareTarget, KeyRange, Operation, PutRequest, RangeRequest,
    TxnRequest,
};
use quorate_node::declaration::{Change, Declarations, Keyspace};
use quorate_redis_data::{Command, Request, Response};
use quorate_resp::Reply;
use quorate_types::{Bytes, Revision};

fn one(key: &'static str) -> KeyRange {
    KeyRange { key: Bytes::from(key), end: Bytes::new() }
}

#[tokio::test]
async fn acknowledged_writes_survive_a_restart() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = Quorate::open(dir.path()).expect("a new store");
    let first = store.put("a", "1").await.expect("written");
    let second = store.put("b", "2").await.expect("written");
    assert_eq!((first, second), (Revision(2), Revision(3)));
    store.close().await;
    let store = Quorate::open(dir.path()).expect("the same store");
    let pair = store.get("b").await.expect("read").expect("there");
    assert_eq!((pair.value, pair.mod_revision), (Bytes::from("2"), second));
    let all = KeyRange { key: Bytes::from_static(b"\0"), end: Bytes::from_static(b"\0") };
    assert_eq!(
        store
            .range(RangeRequest { range: all, ..RangeRequest::default() })
            .await
            .expect("read")
            .count,
        2
    );
}

#[tokio::test]
async fn a_directory_can_only_be_opened_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let _store = Quorate::open(dir.path()).expect("a new store");
    let error = Quorate::open(dir.path()).err().expect("in use");
    assert!(error.to_string().contains("in use"), "{error}");
}

#[tokio::test]
async fn transactions_are_conditional_and_watchers_get_old_and_new_pairs() {
    let store = Quorate::in_memory().expect("a store");
    let mut watcher = store.watch(one("k"), Revision(2));
    let create = TxnRequest {
        compare: vec![Compare {
            range: one("k"),
            result: CompareResult::Equal,
            target: CompareTarget::Create(0),
        }],
        success: vec![Operation::Put(PutRequest {
            key: Bytes::from("k"),
            value: Bytes::from("v"),
            ..PutRequest::default()
        })],
        failure: Vec::new(),
    };
    assert!(store.txn(create.clone()).await.expect("done").succeeded);
    assert!(!store.txn(create).await.expect("done").succeeded);
    assert_eq!(store.delete(one("k")).await.expect("done"), 1);
    let mut seen = Vec::new();
    while seen.len() < 2 {
        match watcher.next().await.expect("the store runs") {
            Watched::Events(events) => seen.extend(events),
            Watched::Compacted(at) => panic!("nothing was compacted at {at}"),
        }
    }
    assert_eq!(seen[0].kv.value, Bytes::from("v"));
    assert_eq!(seen[1].prev_kv.as_ref().map(|prev| prev.value.clone()), Some(Bytes::from("v")));
}

#[tokio::test]
async fn the_keys_of_a_revoked_lease_are_deleted() {
    let store = Quorate::in_memory().expect("a store");
    let lease = store.lease_grant(60).await.expect("granted");
    let put = PutRequest { key: Bytes::from("k"), lease: Some(lease), ..PutRequest::default() };
    store.put_with(put).await.expect("written");
    let status = store.lease(lease).await.expect("read").expect("there");
    assert_eq!((status.keys, status.granted_ttl_s), (vec![Bytes::from("k")], 60));
    assert_eq!(store.lease_renew(lease).await.expect("renewed"), Some(60));
    store.lease_revoke(lease).await.expect("revoked");
    assert_eq!(store.get("k").await.expect("read"), None);
    assert_eq!(store.lease_renew(lease).await.expect("answered"), None);
}

#[tokio::test]
async fn a_lease_that_is_not_renewed_expires() {
    let store = Quorate::in_memory().expect("a store");
    let lease = store.lease_grant(1).await.expect("granted");
    let put = PutRequest { key: Bytes::from("k"), lease: Some(lease), ..PutRequest::default() };
    let (written, _) = store.put_with(put).await.expect("written");
    let mut watcher = store.watch(one("k"), written.next());
    match watcher.next().await.expect("the store runs") {
        Watched::Events(events) => assert_eq!(events[0].kv.key, Bytes::from("k")),
        Watched::Compacted(at) => panic!("nothing was compacted at {at}"),
    }
    assert!(store.lease(lease).await.expect("read").is_none());
}

/// A node that has lost its promises to other members must not continue as if it had made none.
#[tokio::test]
async fn a_lost_log_is_detected() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = Quorate::open(dir.path()).expect("a new store");
    store.put("a", "1").await.expect("written");
    store.close().await;
    std::fs::remove_dir_all(dir.path().join("log")).expect("removed");
    for _ in 0..2 {
        let error = Quorate::open(dir.path()).err().expect("refused").to_string();
        assert!(error.contains("the log is missing"), "{error}");
    }
    std::fs::remove_dir_all(dir.path().join("tables")).expect("removed");
    let error = Quorate::open(dir.path()).err().expect("refused").to_string();
    assert!(
        error.contains("the log is missing"),
        "the log is also required without tables: {error}"
    );
}

/// Every kind of keyspace keeps its data without the file, and while it is deleted. A purge deletes
/// its files.
#[tokio::test]
async fn keyspaces_follow_the_catalog() {
    const KEYSPACES: [(&str, &str); 4] = [
        ("orders", "level = 'sequential'"),
        (
            "players",
            "level = 'linearizable', data = 'redis', select = 1, shards = 2, durability = 'memory'",
        ),
        ("carts", "level = 'causal', data = 'redis', select = 2, writes = 1"),
        ("visits", "level = 'eventual', data = 'redis', select = 3, writes = 1"),
    ];
    let dir = tempfile::tempdir().expect("a directory");
    let open = || {
        let declarations = Declarations::default().with_redis().expect("valid");
        Quorate::open_with(Some(dir.path().to_owned()), declarations).expect("it opens")
    };
    let count = async |store: &mut Quorate, name: &str| {
        store.use_keyspace(name).expect("it serves");
        if name == "orders" {
            return Reply::Integer(store.put("k", "v").await.expect("written").0 - 1);
        }
        let command =
            Command::parse(vec![Bytes::from_static(b"INCR"), Bytes::from_static(b"k")], 0);
        let keyspace = store.handle().keyspace(name).expect("it serves");
        let request = Request::Commands(vec![command.expect("a command")]);
        match keyspace.execute_redis(request, RedisOptions::default()).await.expect("written").body
        {
            Response::Replies(mut replies) => replies.remove(0),
            Response::Watching(_) => unreachable!("it is no WATCH"),
        }
    };
    let spaces = || std::fs::read_dir(dir.path().join("tables")).expect("it exists").count();
    for (name, more) in KEYSPACES {
        let declared = Keyspace::parse_all(&format!("keyspace = [{{ name = '{name}', {more} }}]"));
        let declared = declared.expect("valid").remove(0);
        let delete =
            |_: &Declarations| Ok(Change::Delete { name: name.to_owned(), until_s: u64::MAX });
        let mut store = open();
        let id = store.handle().create_keyspace(&declared).await.expect("created").id;
        assert_eq!(count(&mut store, name).await, Reply::Integer(1), "{name}");
        let old = store.handle().keyspace(name).expect("it serves");
        store.handle().change_keyspace(delete).await.expect("deleted");
        assert!(old.is_retired() && store.handle().keyspace(name).is_none());
        drop(old);
        store.close().await;

        let mut store = open();
        store
            .handle()
            .change_keyspace(|_| Ok(Change::Undelete { name: name.to_owned(), id: None }))
            .await
            .expect("undeleted");
        assert_eq!((count(&mut store, name).await, spaces()), (Reply::Integer(2), 3), "{name}");
        store.handle().change_keyspace(delete).await.expect("deleted");
        store.handle().change_keyspace(|_| Ok(Change::Purge { id })).await.expect("purged");
        assert_eq!(spaces(), 2, "{name}");
        store.close().await;
    }
}
