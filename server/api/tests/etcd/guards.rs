//! Locks of `quorate-client`, and the writes that need them.

use super::Fixture;
use super::outside::http_get;
use quorate_client::pb::RangeRequest;
use quorate_client::{Client, Config, Error, Guard, Op, Txn};
use std::time::Duration;

/// A client learns after a third of it that it has lost its lock.
const TTL: Duration = Duration::from_secs(6);

fn client(fixture: &Fixture) -> Client {
    Client::connect(Config::new([fixture.front.address.to_string()])).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_that_has_lost_its_lock_cannot_write() {
    let fixture = Fixture::start().await;
    let first = client(&fixture);
    let second = client(&fixture);
    let old = first.lock("stock", TTL).await.unwrap();
    old.put("books", "7").await.unwrap();
    let waiting = tokio::spawn(async move { second.lock("stock", TTL).await });
    // The key of the first holder is the oldest one in the queue, and names its lease.
    let queue =
        RangeRequest { key: "stock/".into(), range_end: "stock0".into(), ..Default::default() };
    let lease = loop {
        let keys = first.range(queue.clone()).await.unwrap().kvs;
        if keys.len() == 2 {
            break keys.iter().min_by_key(|key| key.create_revision).unwrap().lease;
        }
    };
    assert!(!waiting.is_finished());
    // The lease of the first holder ends. It has not noticed that yet.
    first.lease_revoke(lease).await.unwrap();
    let new: Guard = waiting.await.unwrap().unwrap();
    assert!(matches!(old.put("books", "6").await, Err(Error::LockLost { .. })));
    new.put("books", "5").await.unwrap();
    let read = new.txn(Txn::new().then(Op::get("books"))).await.unwrap();
    assert!(read.succeeded && read.responses.len() == 1);
    assert_eq!(first.get("books").await.unwrap().unwrap().value, "5");
    old.lost().await;
    assert!(matches!(old.token(), Err(Error::LockLost { .. })));
    assert!(new.token().unwrap().number() > 0);
    new.release().await.unwrap();
    first.lock("stock", TTL).await.unwrap().release().await.unwrap();
    fixture.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_waits_quietly_for_a_holder_that_is_older_than_the_history() {
    let fixture = Fixture::start().await;
    let first = client(&fixture);
    let second = client(&fixture);
    let ttl = Duration::from_secs(600);
    let held = first.lock("stock", ttl).await.unwrap();
    held.put("books", "7").await.unwrap();
    let revision = first.put("books", "6").await.unwrap().header.unwrap().revision;
    first.compact(revision, false).await.unwrap();
    let waiting = tokio::spawn(async move { second.lock("stock", ttl).await });
    let watches = async || {
        let (_, page) = http_get(fixture.front.address, "/metrics").await;
        let is_it = |line: &&str| {
            line.starts_with("grpc_server_started_total") && line.contains("\"Watch\"")
        };
        page.lines().find(is_it).map_or(0, |line| line.rsplit(' ').next().unwrap().parse().unwrap())
    };
    while watches().await == 0 {}
    for _ in 0..20 {
        held.put("books", "5").await.unwrap();
    }
    held.release().await.unwrap();
    waiting.await.unwrap().unwrap();
    assert_eq!(watches().await, 1);
    fixture.close().await;
}
