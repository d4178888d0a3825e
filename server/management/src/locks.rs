//! `GET /v1/locks`: the holder of each lock or the leader of each election, and the waiting clients.
//! `docs/using/locks.md` describes them.

use http::StatusCode;
use http::request::Parts;
use quorate_front_end::error;
use quorate_front_end::etcd::queue;
use quorate_front_end::extract::{Node, Page};
use quorate_front_end::home::Home;
use quorate_front_end::http_request::CAPACITY_TIMEOUT;
use quorate_front_end::large_requests::MemoryWaiter;
use quorate_http::{ErrorCode, Response, json_error, json_response};
use quorate_kv::{KeyRange, KeyValue, Need};
use quorate_types::Bytes;
use serde_json::{Value, json};

/// The maximum number of locks in a list.
const LOCKS_MAX: usize = 1000;
/// The maximum number of listed clients of each lock.
const CLIENTS_MAX: usize = 20;
/// The memory for building a list. Keys are in it twice, and can be six times as long in JSON.
const LIST_LEN_BYTES: u64 = 24 * queue::LISTED_LEN_MAX_BYTES as u64;
/// Idempotency keys have leases with keys of the same form. They are not locks.
const NO_LOCKS: &[u8] = b"idempotency/";

/// The locks whose keys the client may read. The first client of each one holds it.
pub(super) async fn locks(Node(server): Node, parts: Parts) -> Result<Page, Page> {
    let home = Home::enter(server.clone(), &parts).await?;
    let memory_waiter = MemoryWaiter { server: &server, timeout: CAPACITY_TIMEOUT };
    Ok(Page(match memory_waiter.on_thread(LIST_LEN_BYTES, move || list(&home)).await {
        Ok((page, _)) => page,
        Err(status) => json_error(ErrorCode::Overloaded, status.message()),
    }))
}

fn list(home: &Home) -> Response {
    let keyspace = &home.served.keyspace;
    let view = keyspace.local_view();
    let now_ns = keyspace.log_time_ns();
    let queues = match queue::all(&view) {
        Ok(queues) => queues,
        Err(failed) => return json_error(ErrorCode::Internal, error::read(&failed).message()),
    };
    let may_read = |name: &[u8]| {
        let range = KeyRange::prefix(&[name, b"/"].concat());
        home.may(&[Need::Read(&range)])
    };
    let client = |client: &KeyValue| {
        let lease = client.lease.and_then(|id| view.lease(id, false, now_ns).ok().flatten());
        json!({
            "fencing_token": client.create_revision.0,
            "key": String::from_utf8_lossy(&client.key),
            "value": String::from_utf8_lossy(&client.value),
            "expires_in_s": lease.map(|lease| lease.remaining_ttl_s),
        })
    };
    let lock = |(name, clients): (&Bytes, &Vec<KeyValue>)| {
        // With many leases, the list can lack its key.
        let holder = queue::first_listed(&view, name).filter(|first| first.key != clients[0].key);
        json!({
            "name": String::from_utf8_lossy(name),
            "count": clients.len() + usize::from(holder.is_some()),
            "clients": holder.iter().chain(clients).take(CLIENTS_MAX).map(client).collect::<Vec<Value>>(),
        })
    };
    let locks = queues.iter().filter(|(name, _)| !name.starts_with(NO_LOCKS) && may_read(name));
    let locks: Vec<Value> = locks.take(LOCKS_MAX).map(lock).collect();
    json_response(StatusCode::OK, &json!({ "locks": locks }))
}
