//! `GET /v1/locks`: the holder of each lock or the leader of each election, and the waiting
//! clients. `docs/using/locks.md` describes them.

use http::StatusCode;
use http::request::Parts;
use quorate_front_end::error;
use quorate_front_end::etcd::queue;
use quorate_front_end::gate::Caller;
use quorate_front_end::home::Home;
use quorate_front_end::http_request::CAPACITY_TIMEOUT;
use quorate_front_end::large_requests::MemoryWaiter;
use quorate_front_end::page::Page;
use quorate_http::{ErrorCode, Response, json_error, json_response};
use quorate_kv::{KeyRange, KeyValue, Need};
use quorate_types::Bytes;
use schemars::JsonSchema;
use serde::Serialize;

/// The maximum number of locks in a list.
const LOCKS_MAX: usize = 1000;
/// The maximum number of listed clients of each lock.
const CLIENTS_MAX: usize = 20;
/// The memory for building a list. Keys are in it twice, and can be six times as long in JSON.
const LIST_LEN_BYTES: u64 = 24 * queue::LISTED_LEN_MAX_BYTES as u64;
/// Idempotency keys have leases with keys of the same form. They are not locks.
const NO_LOCKS: [&[u8]; 2] = [b"idempotency/", b"idempotency-commands/"];

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct LockList {
    locks: Vec<Lock>,
}

/// A lock or an election.
#[derive(Serialize, JsonSchema)]
struct Lock {
    name: String,
    /// The number of its clients.
    count: usize,
    /// The first ones, beginning with the holder.
    clients: Vec<LockClient>,
}

#[derive(Serialize, JsonSchema)]
struct LockClient {
    fencing_token: i64,
    key: String,
    value: String,
    expires_in_s: Option<i64>,
}

/// The locks whose keys the client may read. The first client of each one holds it.
pub(super) async fn locks(caller: Caller, parts: Parts) -> Page {
    let server = caller.server.clone();
    let home = match Home::enter(caller, &parts).await {
        Ok(home) => home,
        Err(refusal) => return Page(refusal),
    };
    let memory_waiter = MemoryWaiter { server: &server, timeout: CAPACITY_TIMEOUT };
    Page(match memory_waiter.on_thread(LIST_LEN_BYTES, move || list(&home)).await {
        Ok((page, _)) => page,
        Err(status) => json_error(ErrorCode::Overloaded, status.message()),
    })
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
        LockClient {
            fencing_token: client.create_revision.0,
            key: String::from_utf8_lossy(&client.key).into(),
            value: String::from_utf8_lossy(&client.value).into(),
            expires_in_s: lease.map(|lease| lease.remaining_ttl_s),
        }
    };
    let lock = |(name, clients): (&Bytes, &Vec<KeyValue>)| {
        // With many leases, the list can lack its key.
        let holder = queue::first_listed(&view, name).filter(|first| first.key != clients[0].key);
        Lock {
            name: String::from_utf8_lossy(name).into(),
            count: clients.len() + usize::from(holder.is_some()),
            clients: holder.iter().chain(clients).take(CLIENTS_MAX).map(client).collect(),
        }
    };
    let is_lock = |name: &[u8]| !NO_LOCKS.iter().any(|prefix| name.starts_with(prefix));
    let locks = queues.iter().filter(|(name, _)| is_lock(name) && may_read(name));
    let locks = locks.take(LOCKS_MAX).map(lock).collect();
    json_response(StatusCode::OK, &LockList { locks })
}
