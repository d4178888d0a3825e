//! The Lock service.

use super::{Fixture, check, get};
use crate::outside::http_get;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::v3lockpb::lock_client::LockClient;
use quorate_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest};
use std::time::Duration;
use tokio::task::JoinHandle;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

async fn lease(fixture: &Fixture) -> i64 {
    let mut leases = pb::lease_client::LeaseClient::new(fixture.channel().await);
    leases.lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 0 }).await.unwrap().into_inner().id
}

async fn revoke(fixture: &Fixture, id: i64) {
    let mut leases = pb::lease_client::LeaseClient::new(fixture.channel().await);
    leases.lease_revoke(pb::LeaseRevokeRequest { id }).await.unwrap();
}

async fn client(fixture: &Fixture) -> LockClient<Channel> {
    LockClient::new(fixture.channel().await)
}

fn named(name: &'static str, lease: i64) -> LockRequest {
    LockRequest { name: name.into(), lease }
}

/// A call that has to wait; returns once its key is in the queue.
async fn waiting(
    fixture: &Fixture,
    request: impl tonic::IntoRequest<LockRequest> + Send + 'static,
    before: i64,
) -> JoinHandle<Result<LockResponse, Status>> {
    let mut client = client(fixture).await;
    let call =
        tokio::spawn(async move { client.lock(request).await.map(tonic::Response::into_inner) });
    in_line(fixture, before + 1).await;
    call
}

/// The keys of the lock `l`, once there are `count` of them.
async fn in_line(fixture: &Fixture, count: i64) -> Vec<quorate_proto::mvccpb::KeyValue> {
    let mut kv = fixture.kv().await;
    loop {
        let range = pb::RangeRequest { range_end: "l0".into(), ..get("l/") };
        let response = kv.range(range).await.unwrap().into_inner();
        if response.count == count {
            return response.kvs;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn a_lock_goes_from_holder_to_holder_in_the_order_of_arrival() {
    let fixture = Fixture::start().await;
    let mut locks = client(&fixture).await;
    let leases = [lease(&fixture).await, lease(&fixture).await, lease(&fixture).await];
    let held = locks.lock(named("l", leases[0])).await.unwrap().into_inner();
    assert_eq!(held.key, format!("l/{:x}", leases[0]));
    assert_eq!(held.header.unwrap().revision, in_line(&fixture, 1).await[0].create_revision);
    let second = waiting(&fixture, named("l", leases[1]), 1).await;
    let third = waiting(&fixture, named("l", leases[2]), 2).await;
    // The holder may lock again, and keeps its token.
    let again = locks.lock(named("l", leases[0])).await.unwrap().into_inner();
    assert_eq!(again.key, held.key);
    let standing = in_line(&fixture, 3).await;
    let own = standing.iter().find(|pair| pair.key == held.key).unwrap();
    assert!(standing.iter().all(|pair| own.create_revision <= pair.create_revision));
    let (status, listed) = http_get(fixture.front.address, "/v1/locks").await;
    let listed: serde_json::Value = serde_json::from_str(&listed).unwrap();
    assert_eq!(
        (status, &listed["locks"][0]["name"], &listed["locks"][0]["count"]),
        (200, &"l".into(), &3.into())
    );
    assert_eq!(listed["locks"][0]["clients"][0]["fencing_token"], own.create_revision);
    locks.unlock(UnlockRequest { key: held.key }).await.unwrap();
    let held = second.await.unwrap().unwrap();
    assert!(held.key == format!("l/{:x}", leases[1]) && !third.is_finished());
    // The end of a holder's lease is the end of its lock.
    revoke(&fixture, leases[1]).await;
    assert_eq!(third.await.unwrap().unwrap().key, format!("l/{:x}", leases[2]));
    fixture.close().await;
}

#[tokio::test]
async fn a_waiter_that_lost_its_lease_gets_no_lock() {
    let fixture = Fixture::start().await;
    let mut locks = client(&fixture).await;
    let held = locks.lock(named("l", 0)).await.unwrap().into_inner();
    let short = lease(&fixture).await;
    let call = waiting(&fixture, named("l", short), 1).await;
    revoke(&fixture, short).await;
    // It gets the error although the lock is still held.
    check(call.await.unwrap(), Code::Unknown, "mutex: session is expired");
    assert_eq!(in_line(&fixture, 1).await[0].key, held.key);
    check(locks.lock(named("l", 77)).await, Code::Unknown, "etcdserver: requested lease not found");
    fixture.close().await;
}

#[tokio::test]
async fn a_canceled_waiter_leaves_the_queue() {
    let fixture = Fixture::start().await;
    let mut locks = client(&fixture).await;
    let held = locks.lock(named("l", 0)).await.unwrap().into_inner();
    let call = waiting(&fixture, named("l", lease(&fixture).await), 1).await;
    call.abort();
    assert_eq!(in_line(&fixture, 1).await[0].key, held.key);
    let mut hurried = Request::new(named("l", 0));
    hurried.set_timeout(Duration::from_millis(300));
    let status = locks.lock(hurried).await.unwrap_err();
    assert!([Code::DeadlineExceeded, Code::Cancelled].contains(&status.code()), "{status}");
    assert_eq!(in_line(&fixture, 1).await[0].key, held.key);
    let mut leases = pb::lease_client::LeaseClient::new(fixture.channel().await);
    // The leases of the holder and of the aborted call remain; the lease of the call that timed out
    // was revoked.
    loop {
        let left =
            leases.lease_leases(pb::LeaseLeasesRequest {}).await.unwrap().into_inner().leases.len();
        if left == 2 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    fixture.close().await;
}

#[tokio::test]
async fn a_call_that_ends_does_not_take_the_key_of_a_later_one() {
    let fixture = Fixture::start().await;
    let mut locks = client(&fixture).await;
    let held = locks.lock(named("l", 0)).await.unwrap().into_inner();
    let shared = lease(&fixture).await;
    let first = waiting(&fixture, named("l", shared), 1).await;
    let mut other = client(&fixture).await;
    let second = tokio::spawn(async move { other.lock(named("l", shared)).await });
    // The second call has written the key once more.
    while in_line(&fixture, 2).await.iter().all(|pair| pair.version == 1) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    first.abort();
    assert!(first.await.unwrap_err().is_cancelled());
    locks.unlock(UnlockRequest { key: held.key }).await.unwrap();
    assert_eq!(second.await.unwrap().unwrap().into_inner().key, format!("l/{shared:x}"));
    assert_eq!(in_line(&fixture, 1).await[0].lease, shared);
    fixture.close().await;
}

#[tokio::test]
async fn locks_need_a_linearizable_keyspace() {
    let fixture = Fixture::with("[[keyspace]]\nname = \"feeds\"\nlevel = \"sequential\"\n").await;
    let mut locks = client(&fixture).await;
    let refused =
        locks.lock(super::with(named("l", 0), "quorate-keyspace", "feeds")).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    fixture.close().await;
}
