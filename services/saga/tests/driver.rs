//! Sagas with a real HTTP service, and records in memory or in PostgreSQL.

#![expect(clippy::unwrap_used, reason = "the functions here are parts of tests")]

use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use quorate_postgres::PostgresRecordStore;
use quorate_record_store::{Commit, Freshness, MemoryRecordStore, RecordStore, Write};
use quorate_saga::driver::{Client, Deleted, Options, Page, Right, SagaError, Sagas, api};
use quorate_saga::{
    DUE, Definition, Filter, Json, Order, RUNNING, Refusal, Saga, Signal, Status, running_key,
};
use quorate_tls::TlsOptions;
use quorate_types::Bytes;
use serde_json::json;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;

const WAIT: Option<Duration> = Some(Duration::from_secs(30));

/// The requests that the service got.
type Calls = Arc<Mutex<Vec<String>>>;

fn city(name: &str) -> Json {
    json!({ "city": name }).into()
}

async fn service() -> (SocketAddr, Calls) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let calls = Calls::default();
    let seen = calls.clone();
    tokio::spawn(async move {
        loop {
            let (socket, _) = listener.accept().await.unwrap();
            let seen = seen.clone();
            tokio::spawn(async move {
                let response = service_fn(|request| respond(&seen, request));
                http1::Builder::new().serve_connection(TokioIo::new(socket), response).await
            });
        }
    });
    (address, calls)
}

async fn respond(
    calls: &Calls,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let operation = request.headers()["saga-operation"].to_str().unwrap();
    calls.lock().unwrap().push(format!("{operation} {}", request.uri()));
    let mut response = Response::new(Full::new(Bytes::from(r#"{"id": 7}"#)));
    if request.uri().path() == "/broken" {
        *response.status_mut() = StatusCode::BAD_REQUEST;
        *response.body_mut() = Full::default();
    } else if request.uri().path() == "/full" {
        *response.status_mut() = StatusCode::CONFLICT;
        *response.body_mut() =
            Full::new(Bytes::from(r#"{"type": "full", "title": "no seat is left"}"#));
    }
    Ok(response)
}

async fn sagas(record_store: impl RecordStore, address: SocketAddr, flight: &str) -> Sagas {
    let definition = format!(
        r#"
        [saga]
        name = "trip"
        [[step]]
        name = "hotel"
        call = "http://{address}/hotels/{{input.city}}"
        undo = "http://{address}/cancel/{{hotel.id}}"
        [[step]]
        name = "flight"
        kind = "pivot"
        call = "http://{address}/{flight}"
        refusals = ["full"]
        "#
    );
    let sagas = Sagas::start(
        "n1".to_owned(),
        Arc::new(record_store),
        Options { hosts: vec![address.to_string().parse().unwrap()], ..Options::default() },
    )
    .unwrap();
    let definition = Definition::parse(&definition).unwrap();
    assert_eq!(sagas.define(&definition).await.unwrap(), 1);
    assert_eq!(sagas.define(&definition).await.unwrap(), 1, "it has not changed");
    sagas
}

#[tokio::test]
async fn a_saga_that_is_started_twice_runs_once() {
    runs_once(MemoryRecordStore::default()).await;
}

#[tokio::test]
async fn sagas_can_be_stored_in_postgresql() {
    let Some(database) = quorate_processes::postgres_database() else { return };
    let record_store =
        PostgresRecordStore::open(database.parse().unwrap(), TlsOptions::default()).await.unwrap();
    runs_once(record_store).await;
}

async fn runs_once(record_store: impl RecordStore) {
    let (address, calls) = service().await;
    let sagas = sagas(record_store, address, "flights").await;
    let id = Some("t1".to_owned());
    let input = city("Oslo");
    for _ in 0..2 {
        let started = sagas.begin("trip", id.clone(), input.clone(), WAIT, None).await.unwrap();
        assert_eq!(started.saga.unwrap().status, Status::Completed);
    }
    assert_eq!(*calls.lock().unwrap(), ["action /hotels/Oslo", "action /flights"]);
    let other = sagas.begin("trip", id, city("Rome"), WAIT, None).await;
    assert!(matches!(other, Err(SagaError::Refused(Refusal::Exists))));
    let unknown = sagas.begin("tour", None, Json::Null, WAIT, None).await;
    assert!(matches!(unknown, Err(SagaError::Refused(Refusal::UnknownDefinition))));
    let order = sagas.operate("t1", &Filter::default(), &Order::Pause).await;
    assert!(matches!(order, Err(SagaError::Refused(Refusal::Ended))));
}

#[tokio::test]
async fn a_refused_step_undoes_the_earlier_ones() {
    let (address, calls) = service().await;
    let sagas = sagas(MemoryRecordStore::default(), address, "full").await;
    let started = sagas.begin("trip", None, city("Oslo"), WAIT, None).await.unwrap();
    let saga = started.saga.unwrap();
    assert_eq!(
        saga.reason.as_deref(),
        Some("flight refused: no seat is left (full, HTTP status 409)")
    );
    assert_eq!(
        *calls.lock().unwrap(),
        ["action /hotels/Oslo", "action /full", "compensation /cancel/7"]
    );
    let undone = Filter { status: Some(Status::Compensated), ..Filter::default() };
    assert_eq!(list(&sagas, &undone).await, [saga]);
    let stuck = Filter { needs_operator: true, ..Filter::default() };
    assert_eq!(list(&sagas, &stuck).await, []);
    for (text, count) in [("Osl", 1), ("Rome", 0)] {
        let found = Filter { search: Some(text.to_owned()), ..Filter::default() };
        assert_eq!(list(&sagas, &found).await.len(), count, "{text}");
    }
}

async fn list(sagas: &Sagas, filter: &Filter) -> Vec<Saga> {
    let page = Page { after: String::new(), limit: 10 };
    sagas.list(filter, &page, |saga| saga).await.unwrap().items
}

#[tokio::test]
async fn many_sagas_are_found_and_changed_in_pages() {
    let (address, _) = service().await;
    let sagas = sagas(MemoryRecordStore::default(), address, "broken").await;
    for number in 0..25 {
        let id = Some(format!("t{number:02}"));
        sagas.begin("trip", id, city("Oslo"), None, None).await.unwrap();
    }
    let send_request = async |method: &str, query: &str, body: &'static str| {
        let uri = format!("/v1/sagas?{query}");
        let request = Request::builder().method(method).uri(uri).body(Bytes::from(body)).unwrap();
        let response = call_api(&sagas, &request).await;
        let body: serde_json::Value = serde_json::from_slice(response.body()).unwrap();
        assert_eq!(response.status(), 200, "{body}");
        body
    };
    let stuck = "needs_operator&step=flight&because=400";
    let mut summary = json!({});
    while summary["count"] != 25 {
        // The service runs on this thread, too.
        tokio::time::sleep(Duration::from_millis(10)).await;
        summary = send_request("GET", &format!("count&{stuck}"), "").await;
    }
    let group = json!({
        "count": 25, "definition": "trip", "status": "running", "step": "flight", "because": "flight: HTTP status 400",
    });
    assert_eq!(summary["groups"], json!([group]));
    let mut after = String::new();
    let mut pages = Vec::new();
    while pages.len() < 3 {
        let query = format!("operation=done&{stuck}&limit=10&after={after}");
        let page =
            send_request("POST", &query, r#"{"step": "flight", "reason": "booked by phone"}"#)
                .await;
        assert_eq!(page["refused"], json!([]));
        pages.push(page["changed"].as_u64().unwrap());
        after = page["next"].as_str().unwrap_or_default().to_owned();
    }
    assert_eq!((pages, after.as_str()), (vec![10, 10, 5], ""));
    assert_eq!(send_request("GET", "status=completed&count", "").await["count"], 25);
    let mut ids = Vec::new();
    for _ in 0..3 {
        let page = send_request("GET", &format!("limit=10&after={after}"), "").await;
        ids.extend(page["sagas"].as_array().unwrap().iter().map(|saga| saga["id"].to_string()));
        after = page["next"].as_str().unwrap_or_default().to_owned();
    }
    assert!(after.is_empty() && ids.len() == 25 && ids.is_sorted());
}

#[tokio::test]
async fn an_id_and_a_stuck_saga_are_found_behind_any_number_of_others() {
    let (address, _) = service().await;
    let record_store = MemoryRecordStore::default();
    let other = |number| Write::Put {
        key: running_key(&format!("a{number}")),
        value: Bytes::new(),
        lease: None,
    };
    record_store.apply(Commit { conditions: Vec::new(), writes: (0..21_000).map(other).collect() });
    let sagas = sagas(record_store, address, "broken").await;
    for id in ["t1", "t10"] {
        sagas.begin("trip", Some(id.to_owned()), city("Oslo"), None, None).await.unwrap();
    }

    let by_id = Filter { search: Some("t1".to_owned()), ..Filter::default() };
    let mut pages = Vec::new();
    let mut next = Some(String::new());
    while let Some(after) = next {
        let found = sagas.list(&by_id, &Page { after, limit: 1 }, |saga| saga.id).await.unwrap();
        pages.push(found.items);
        next = found.next;
    }
    assert_eq!(pages, [["t1"], ["t10"]]);

    let stuck = Filter { needs_operator: true, ..Filter::default() };
    let both = async {
        while list(&sagas, &stuck).await.len() < 2 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(WAIT.unwrap(), both).await.unwrap();
}

#[tokio::test]
async fn an_event_that_arrives_twice_starts_one_saga() {
    let (address, calls) = service().await;
    let sagas = sagas(MemoryRecordStore::default(), address, "flights").await;
    let start = async |key: &str, query: &str, input: &str| {
        let request =
            Request::post(format!("/v1/sagas/trip?{query}")).header("idempotency-key", key);
        let response =
            call_api(&sagas, &request.body(Bytes::from(input.to_owned())).unwrap()).await;
        let body: serde_json::Value = serde_json::from_slice(response.body()).unwrap();
        (response.status().as_u16(), body["id"].as_str().unwrap_or_default().to_owned())
    };
    let oslo = r#"{"city": "Oslo"}"#;
    let first = start("\"e1\"", "wait=30", oslo).await;
    assert_eq!(first.0, 200);
    assert_eq!(start("e1", "wait=30", oslo).await, first);
    assert_eq!(calls.lock().unwrap().len(), 2, "one saga with two steps");
    assert_eq!(start("e1", "", r#"{"city": "Rome"}"#).await.0, 422);
    assert_eq!(start("", "", oslo).await.0, 400);
    assert_eq!(
        start("e1", "id=t1&wait=30", oslo).await,
        (200, "t1".to_owned()),
        "the id says which saga is meant"
    );
    assert_ne!(start("e2", "wait=30", oslo).await, first);
}

#[tokio::test]
async fn parameters_are_decoded_and_checked() {
    let (address, _) = service().await;
    let sagas = sagas(MemoryRecordStore::default(), address, "flights").await;
    let send_request = async |method: &str, url: &str| {
        let request =
            Request::builder().method(method).uri(url).body(r#"{"city": "Oslo"}"#.into()).unwrap();
        let response = call_api(&sagas, &request).await;
        (response.status().as_u16(), String::from_utf8_lossy(response.body()).into_owned())
    };
    let (status, saga) = send_request("POST", "/v1/sagas/trip?id=trip%3A1&wait=30").await;
    assert!(status == 200 && saga.contains(r#""id":"trip:1""#), "{saga}");
    assert_eq!(send_request("GET", "/v1/sagas/trip%3A1").await.0, 200);
    let (status, error) = send_request("GET", "/v1/sagas?state=running").await;
    assert!(
        status == 400
            && error
                .contains("unknown parameter `state`; there are: count, definition, step, status"),
        "{error}"
    );
}

const REMINDER: &str = "[saga]\nname = 'trip'\n[[step]]\nname = 'wait'\nkind = 'wait'\nsignal = true\n\
    [[step]]\nname = 'later'\nkind = 'wait'\nwait_s = '{wait}'";

#[tokio::test]
#[ignore = "slow"]
async fn another_node_continues_the_timers_of_one_that_has_stopped() {
    let Some(database) = quorate_processes::postgres_database() else { return };
    let record_store = Arc::new(
        PostgresRecordStore::open(database.parse().unwrap(), TlsOptions::default()).await.unwrap(),
    );
    let start = |name: &str| {
        Sagas::start(name.to_owned(), record_store.clone(), Options::default()).unwrap()
    };
    let first = start("n1");
    first.define(&Definition::parse(REMINDER).unwrap()).await.unwrap();
    let order = Order::Signal { step: "wait".to_owned(), signal: Signal::Done(json!(1).into()) };
    for id in ["a", "b", "gone"] {
        first.begin("trip", Some(id.to_owned()), Json::Null, None, None).await.unwrap();
        assert!(first.operate(id, &Filter::default(), &order).await.unwrap());
    }
    drop(first);
    // The connections that it has opened end with its thread.
    let record_store = Arc::new(
        PostgresRecordStore::open(database.parse().unwrap(), TlsOptions::default()).await.unwrap(),
    );
    // An operator deletes a record, and forgets its entry in the index.
    record_store
        .commit(Commit {
            conditions: Vec::new(),
            writes: vec![Write::Delete { key: running_key("gone") }],
        })
        .await
        .unwrap();
    let second = Sagas::start("n2".to_owned(), record_store.clone(), Options::default()).unwrap();
    let is_empty = async |prefix| {
        record_store.scan(prefix, "", 1, Freshness::Linearizable).await.unwrap().is_empty()
    };
    let ended = async {
        while !is_empty(DUE).await || !is_empty(RUNNING).await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), ended).await.unwrap();
    assert_eq!(second.get("a").await.unwrap().unwrap().status, Status::Completed);
}

#[tokio::test]
async fn a_deleted_definition_stays_for_the_sagas_that_use_it() {
    let record_store = Arc::new(MemoryRecordStore::default());
    let [first, second] = ["n1", "n2"].map(|name| {
        Sagas::start(name.to_owned(), record_store.clone(), Options::default()).unwrap()
    });
    let define = async |text: &str| first.define(&Definition::parse(text).unwrap()).await.unwrap();
    let begin =
        async |id: &str| second.begin("trip", Some(id.to_owned()), Json::Null, None, None).await;
    define(REMINDER).await;
    define(&REMINDER.replace("later", "then")).await;
    assert_eq!(
        first.delete("trip", Some(2)).await.unwrap(),
        Deleted { removed: vec![2], in_use: vec![] }
    );
    begin("a").await.unwrap();
    assert_eq!(
        first.delete("trip", None).await.unwrap(),
        Deleted { removed: vec![], in_use: vec![1] }
    );
    assert!(matches!(begin("b").await, Err(SagaError::Refused(Refusal::UnknownDefinition))));
    assert!(begin("a").await.is_ok(), "a start can still be repeated");
    let order = Order::Signal { step: "wait".to_owned(), signal: Signal::Done(json!(0).into()) };
    assert!(first.operate("a", &Filter::default(), &order).await.unwrap());
    assert_eq!(
        first.delete("trip", None).await.unwrap(),
        Deleted { removed: vec![1], in_use: vec![] }
    );
    assert_eq!((first.versions("trip").await.unwrap(), define(REMINDER).await), (Vec::new(), 3));
}

#[tokio::test]
async fn the_request_of_a_step_needs_the_right_to_read_its_definition() {
    let (address, _) = service().await;
    let sagas = sagas(MemoryRecordStore::default(), address, "full").await;
    sagas.begin("trip", Some("a".to_owned()), city("Rome"), WAIT, None).await.unwrap();
    let get = async |sagas: &Sagas, query: &str| {
        let request = Request::get(format!("/v1/sagas/a{query}")).body(Bytes::new()).unwrap();
        let response = call_api(sagas, &request).await;
        let body: serde_json::Value = serde_json::from_slice(response.body()).unwrap();
        (response.status().as_u16(), body["request"].clone())
    };

    let url = format!("http://{address}/hotels/Rome");
    let request = json!({ "method": "POST", "url": url, "body": { "city": "Rome" } });
    assert_eq!(get(&sagas, "?step=hotel").await, (200, request));
    assert_eq!(get(&sagas, "?step=other").await, (200, json!(null)));

    let reader = sagas.for_client(Client::new(None, |right, _| right == Right::Read));
    assert_eq!(get(&reader, "").await, (200, json!(null)));
    assert_eq!(get(&reader, "?step=hotel").await, (403, json!(null)));
}

async fn call_api(sagas: &Sagas, request: &Request<Bytes>) -> Response<Bytes> {
    match api::ROUTES.resolve(request.method(), request.uri()).await {
        Ok(route) => api::respond(sagas, &route, request).await,
        Err(refusal) => refusal,
    }
}
