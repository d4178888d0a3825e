//! Tests of the embedded store through its public interface.

use quorate_driver::{Quorate, RedisOptions, Watched};
use quorate_kv::{
    Compare, CompareResult, CompareTarget, KeyRange, Operation, PutRequest, RangeRequest, TxnRequest,
};
use quorate_node::declaration::Declarations;
use quorate_redis_data::{Command, Request};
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
        store.range(RangeRequest { range: all, ..RangeRequest::default() }).await.expect("read").count,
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
        assert!(error.contains("its log is missing"), "{error}");
    }
    std::fs::remove_dir_all(dir.path().join("tables")).expect("removed");
    let error = Quorate::open(dir.path()).err().expect("refused").to_string();
    assert!(error.contains("its log is missing"), "the log is also required without tables: {error}");
}

/// A typo in the configuration must not hide data. But an accidental keyspace can be removed again.
#[tokio::test]
async fn a_keyspace_can_be_undeclared_while_it_has_no_data() {
    const KEYSPACES: [(&str, &str); 5] = [
        ("orders", "level = \"linearizable\""),
        ("catalogue", "level = \"sequential\""),
        ("players", "level = \"linearizable\"\ndata = \"redis\"\nselect = 1"),
        ("carts", "level = \"causal\"\ndata = \"redis\"\nselect = 2\nwrites = 1"),
        ("visits", "level = \"eventual\"\ndata = \"redis\"\nselect = 3\nwrites = 1"),
    ];
    let dir = tempfile::tempdir().expect("a directory");
    let open = |without: &[&str]| {
        let declared = KEYSPACES.iter().filter(|(name, _)| !without.contains(name));
        let text: String =
            declared.map(|(name, more)| format!("[[keyspace]]\nname = {name:?}\n{more}\n")).collect();
        Quorate::open_with(Some(dir.path().to_owned()), Declarations::parse(&text).expect("valid"))
    };
    let change = async |args: [&'static str; 3], delete: bool| {
        let mut store = open(&[]).expect("all are declared");
        for (name, more) in KEYSPACES {
            store.use_keyspace(name).expect("declared");
            if more.contains("redis") {
                let args = args.iter().filter(|arg| !arg.is_empty());
                let args = args.map(|arg| Bytes::from_static(arg.as_bytes())).collect();
                let request = Request::Commands(vec![Command::parse(args, 0).expect("a command")]);
                let keyspace = store.handle().keyspace(name).expect("declared");
                keyspace.execute_redis(request, RedisOptions::default()).await.expect("written");
            } else if delete {
                assert_eq!(store.delete(one("k")).await.expect("deleted"), 1);
            } else {
                store.put("k", "v").await.expect("written");
            }
        }
        store.close().await;
    };
    let all = KEYSPACES.map(|(name, _)| name);
    open(&[]).expect("a new store").close().await;
    open(&all).expect("they have no data").close().await;
    change(["SET", "k", "v"], false).await;
    for name in all {
        let refused = open(&[name]).err().expect("it has data").to_string();
        assert!(refused.contains(&format!("keyspace {name} has data")), "{refused}");
    }
    change(["DEL", "k", ""], true).await;
    open(&all).expect("they have no data any more").close().await;
}
