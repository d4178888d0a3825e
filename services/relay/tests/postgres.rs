//! The relay with a real PostgreSQL server and a real HTTP receiver.

#![expect(clippy::unwrap_used, reason = "the functions here are parts of tests")]

use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use quorate_redis_oracle::Server;
use quorate_relay::{
    DeadLetters, GiveUp, Metrics, OUTBOX_SQL, Options, RelayError, Target, retarget, run,
};
use quorate_resp::Protocol;
use quorate_tls::TlsOptions;
use quorate_types::Bytes;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio_postgres::{Client, NoTls};

const TIMEOUT: Duration = Duration::from_secs(30);

/// What arrives: the aggregate's id, and the payload.
type Received = mpsc::UnboundedReceiver<(String, String)>;

/// Rejects payloads that contain `bad`.
async fn receiver() -> (String, Received) {
    repairable_receiver(Arc::new(AtomicBool::new(true))).await
}

/// Rejects them only while `is_strict` is set.
async fn repairable_receiver(is_strict: Arc<AtomicBool>) -> (String, Received) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/events/{{aggregatetype}}", listener.local_addr().unwrap());
    let (sender, received) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        loop {
            let (socket, _) = listener.accept().await.unwrap();
            let sender = sender.clone();
            let is_strict = is_strict.clone();
            tokio::spawn(async move {
                let response = service_fn(|request| {
                    respond(&sender, is_strict.load(Ordering::Relaxed), request)
                });
                http1::Builder::new().serve_connection(TokioIo::new(socket), response).await
            });
        }
    });
    (url, received)
}

async fn respond(
    sender: &mpsc::UnboundedSender<(String, String)>,
    is_strict: bool,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    assert_eq!(request.uri().path(), "/events/order");
    let subject = request.headers()["ce-subject"].to_str().unwrap().to_owned();
    assert!(
        subject != "a" || request.headers().get("ce-tenant").is_none_or(|tenant| tenant == "7")
    );
    let body = String::from_utf8(request.into_body().collect().await.unwrap().to_bytes().to_vec())
        .unwrap();
    let is_bad = is_strict && body.contains("bad");
    let _ = sender.send((subject, body));
    let mut response = Response::new(Full::default());
    *response.status_mut() =
        if is_bad { StatusCode::UNPROCESSABLE_ENTITY } else { StatusCode::NO_CONTENT };
    Ok(response)
}

async fn connect(url: &str) -> Client {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}

async fn insert(client: &Client, aggregate: &str, payload: &str) {
    let insert = format!(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload)
         VALUES (gen_random_uuid(), 'order', '{aggregate}', 'Changed', '{payload}')"
    );
    client.batch_execute(&insert).await.unwrap();
}

fn options() -> Options {
    Options {
        table: "outbox".parse().unwrap(),
        types: Vec::new(),
        slot: None,
        set_up: true,
        give_up: None,
        concurrency: 8,
        until_empty: true,
        tls: TlsOptions::default(),
        tracer: None,
    }
}

struct Running {
    task: JoinHandle<Result<(), RelayError>>,
    metrics: Arc<Metrics>,
    stop: oneshot::Sender<()>,
}

fn start(database: &str, url: &str, options: Options) -> Running {
    start_to(database, target(url), options)
}

fn target(url: &str) -> Target {
    Target::new(url, None, None, &TlsOptions::default(), TIMEOUT).unwrap()
}

fn start_to(database: &str, target: Target, options: Options) -> Running {
    let (stop, stopped) = oneshot::channel();
    let config = database.parse().unwrap();
    let metrics = Arc::new(Metrics::default());
    let shared = metrics.clone();
    let task = tokio::spawn(async move {
        run(&config, &options, target, shared, async { drop(stopped.await) }).await
    });
    Running { task, metrics, stop }
}

async fn next(received: &mut Received) -> (String, String) {
    tokio::time::timeout(TIMEOUT, received.recv()).await.unwrap().unwrap()
}

fn pair(aggregate: &str, payload: &str) -> (String, String) {
    (aggregate.to_owned(), payload.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn events_of_slow_transactions_are_not_lost() {
    let Some(database) = quorate_processes::postgres_database() else { return };
    let (url, mut received) = receiver().await;
    let slow = connect(&database).await;
    let fast = connect(&database).await;
    fast.batch_execute(OUTBOX_SQL).await.unwrap();
    slow.batch_execute("BEGIN").await.unwrap();
    insert(&slow, "a", "1").await;
    insert(&fast, "b", "2").await;
    let relay = start(&database, &url, Options { until_empty: false, ..options() });
    assert_eq!(next(&mut received).await, pair("b", "2"), "the later number is committed first");
    // A second relay waits, and takes over when the first one stops.
    let standby = start(&database, &url, Options { until_empty: false, ..options() });
    insert(&slow, "a", "3").await;
    slow.batch_execute("COMMIT").await.unwrap();
    assert_eq!(next(&mut received).await, pair("a", "1"));
    assert_eq!(next(&mut received).await, pair("a", "3"));
    assert!(!standby.metrics.is_active.load(Ordering::Relaxed));
    relay.stop.send(()).unwrap();
    relay.task.await.unwrap().unwrap();
    insert(&fast, "b", "4").await;
    assert_eq!(next(&mut received).await, pair("b", "4"));
    standby.stop.send(()).unwrap();
    standby.task.await.unwrap().unwrap();
    assert!(received.try_recv().is_err(), "nothing was sent twice");
    let left = fast.query_one("SELECT count(*) FROM outbox", &[]).await.unwrap();
    assert_eq!(left.get::<_, i64>(0), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_event_becomes_a_dead_letter() {
    let Some(database) = quorate_processes::postgres_database() else { return };
    let (url, mut received) = receiver().await;
    let client = connect(&database).await;
    // A table as Debezium describes it.
    let create = "CREATE TABLE outbox (id uuid NOT NULL, aggregatetype varchar(255) NOT NULL,
        aggregateid varchar(255) NOT NULL, type varchar(255) NOT NULL, payload jsonb)";
    client.batch_execute(create).await.unwrap();
    for (aggregate, payload) in [("a", r#""bad""#), ("a", "1"), ("b", "2")] {
        insert(&client, aggregate, payload).await;
    }
    let refused =
        start(&database, &url, Options { set_up: false, ..options() }).task.await.unwrap();
    let reason = refused.unwrap_err().to_string();
    assert!(reason.contains("no column seq") && reason.contains("--setup"), "{reason}");
    let relay = start(&database, &url, Options { give_up: Some(GiveUp::Attempts(2)), ..options() });
    relay.task.await.unwrap().unwrap();
    let mut events = Vec::new();
    while let Ok((aggregate, payload)) = received.try_recv() {
        events.extend((aggregate == "a").then_some(payload));
    }
    assert_eq!(events, [r#""bad""#, r#""bad""#, "1"]);
    let dead =
        client.query_one("SELECT reason, payload::text FROM outbox_dead", &[]).await.unwrap();
    assert_eq!(dead.get::<_, &str>(0), "422 Unprocessable Entity: ");
    assert_eq!(relay.metrics.published.load(Ordering::Relaxed), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_can_be_sent_again_with_all_their_columns() {
    let Some(database) = quorate_processes::postgres_database() else { return };
    let (url, mut received) = receiver().await;
    let client = connect(&database).await;
    client
        .batch_execute(&format!("{OUTBOX_SQL}; ALTER TABLE outbox ADD COLUMN \"Tenant\" int"))
        .await
        .unwrap();
    let insert = "INSERT INTO outbox (aggregatetype, aggregateid, type, payload, \"Tenant\")
        VALUES ('order', 'a', 'Paid', '\"bad\"', 7), ('order', 'b', 'Sent', '\"bad\"', 8)";
    client.batch_execute(insert).await.unwrap();
    let dying = Options { give_up: Some(GiveUp::Attempts(1)), ..options() };
    start(&database, &url, dying).task.await.unwrap().unwrap();
    while received.try_recv().is_ok() {}
    let config = database.parse().unwrap();
    let dead = DeadLetters::open(&config, &TlsOptions::default(), &"outbox".parse().unwrap())
        .await
        .unwrap();
    let (count, found) = dead.list("", 1).await.unwrap();
    assert_eq!(
        (count, found.len(), found[0].reason.as_str()),
        (2, 1, "422 Unprocessable Entity: ")
    );
    assert_eq!((dead.resend("Paid").await.unwrap(), dead.list("", 9).await.unwrap().0), (1, 1));
    let again = client
        .query_one("SELECT aggregateid, payload::text, \"Tenant\" FROM outbox", &[])
        .await
        .unwrap();
    assert_eq!((again.get(0), again.get(1), again.get(2)), ("a", r#""bad""#, 7));
}

#[tokio::test(flavor = "multi_thread")]
async fn any_event_can_become_a_dead_letter() {
    let Some(database) = quorate_processes::postgres_database() else { return };
    let (url, mut received) = receiver().await;
    let client = connect(&database).await;
    // The payload is not JSON, the id is no UUID, and the table of dead letters only takes such
    // ones.
    let change =
        "ALTER TABLE outbox ALTER payload TYPE text, ALTER id DROP DEFAULT, ALTER id TYPE text,
        ALTER aggregateid DROP NOT NULL";
    client.batch_execute(&format!("{OUTBOX_SQL}; {change}")).await.unwrap();
    let bad = "INSERT INTO outbox VALUES ('7', 'order', NULL, 'Changed', '<bad>')";
    client.batch_execute(bad).await.unwrap();
    let dying = || Options { give_up: Some(GiveUp::Attempts(1)), ..options() };
    start(&database, &url, dying()).task.await.unwrap().unwrap();
    assert_eq!(next(&mut received).await, pair("", "<bad>"));
    let dead = client.query_one("SELECT id, payload FROM outbox_dead", &[]).await.unwrap();
    assert_eq!((dead.get(0), dead.get(1)), ("7", "<bad>"));

    // A dead letter that the database refuses holds up only its aggregate, and is not sent again.
    let refuse = "DELETE FROM outbox_dead; ALTER TABLE outbox_dead ADD CHECK (id <> '7')";
    client.batch_execute(&format!("{refuse}; {bad}")).await.unwrap();
    let relay = start(&database, &url, Options { until_empty: false, ..dying() });
    assert_eq!(next(&mut received).await, pair("", "<bad>"));
    for payload in ["1", "2", "3", "4"] {
        insert(&client, "b", payload).await;
        assert_eq!(next(&mut received).await, pair("b", payload));
    }
    relay.stop.send(()).unwrap();
    relay.task.await.unwrap().unwrap();
    let left = client.query_one("SELECT string_agg(id, ',') FROM outbox", &[]).await.unwrap();
    assert_eq!(left.get::<_, &str>(0), "7");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redis_server_gets_lists_and_streams() {
    let (Some(database), Some(redis)) = (quorate_processes::postgres_database(), Server::start())
    else {
        return;
    };
    let client = connect(&database).await;
    client.batch_execute(OUTBOX_SQL).await.unwrap();
    let url = format!("redis://{}", redis.address());
    for list in [Some("events.{aggregatetype}"), None] {
        insert(&client, "a", r#"{"n": 12345678901234567890}"#).await;
        insert(&client, "a", "2").await;
        let target = Target::new(&url, None, list, &TlsOptions::default(), TIMEOUT).unwrap();
        retarget(&database.parse().unwrap(), &options(), &target).await.unwrap();
        start_to(&database, target, options()).task.await.unwrap().unwrap();
    }
    let mut connection = redis.connect(Protocol::Resp2);
    let mut send_request = |args: &[&'static str]| {
        format!(
            "{:?}",
            connection.send_request(&args.iter().map(|arg| Bytes::from(*arg)).collect::<Vec<_>>())
        )
    };
    let item = send_request(&["LPOP", "events.order"]).replace('\\', "");
    assert!(
        item.contains(r#""aggregateid":"a""#)
            && item.contains(r#""payload":{"n": 12345678901234567890}"#),
        "{item}"
    );
    assert!(
        send_request(&["LPOP", "events.order"]).contains("payload")
            && send_request(&["XLEN", "outbox.event.order"]).contains('2')
    );
    let entry = send_request(&["XRANGE", "outbox.event.order", "-", "+"]);
    assert!(entry.contains("aggregateid") && entry.contains("12345678901234567890"), "{entry}");
}

#[tokio::test(flavor = "multi_thread")]
async fn events_are_read_from_the_log() {
    let Some(database) = quorate_processes::postgres_database() else { return };
    let (url, mut received) = receiver().await;
    let client = connect(&database).await;
    client.batch_execute(OUTBOX_SQL).await.unwrap();
    // A slot belongs to the whole server, and other tests use it, too.
    let slot = || Some("relay_test".parse().unwrap());
    let missing = start(&database, &url, Options { slot: slot(), set_up: false, ..options() });
    let reason = missing.task.await.unwrap().unwrap_err().to_string();
    assert!(reason.contains("no replication slot relay_test: use --setup"), "{reason}");

    insert(&client, "a", "1").await;
    let logical = || Options { slot: slot(), give_up: Some(GiveUp::Attempts(2)), ..options() };
    start(&database, &url, logical()).task.await.unwrap().unwrap();
    assert_eq!(next(&mut received).await, pair("a", "1"), "it was there before the slot");

    // The service deletes its events immediately. A transaction that is rolled back has none.
    let delete = "DELETE FROM outbox; COMMIT";
    for (payload, end) in [("2", delete), ("3", "ROLLBACK"), (r#""bad""#, delete), ("4", delete)] {
        client.batch_execute("BEGIN").await.unwrap();
        insert(&client, "a", payload).await;
        client.batch_execute(end).await.unwrap();
    }
    // More than are read at once, in one transaction.
    let many = "INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
        SELECT 'order', 'b', 'Changed', to_jsonb(number) FROM generate_series(1, 300) AS number";
    client.batch_execute(many).await.unwrap();
    start(&database, &url, logical()).task.await.unwrap().unwrap();
    let mut first = Vec::new();
    let mut second = Vec::new();
    while let Ok((aggregate, payload)) = received.try_recv() {
        if aggregate == "a" { first.push(payload) } else { second.push(payload) }
    }
    assert_eq!(first, ["2", r#""bad""#, r#""bad""#, "4"]);
    assert_eq!(second, (1..=300).map(|number| number.to_string()).collect::<Vec<_>>());
    let dead = client.query_one("SELECT payload::text FROM outbox_dead", &[]).await.unwrap();
    assert_eq!(dead.get::<_, &str>(0), r#""bad""#);

    start(&database, &url, logical()).task.await.unwrap().unwrap();
    assert!(received.try_recv().is_err(), "the slot has moved");
    client.batch_execute("SELECT pg_drop_replication_slot('relay_test')").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_slot_is_an_alarm_until_it_is_replaced() {
    let Some(database) = quorate_processes::postgres_database() else { return };
    let (url, mut received) = receiver().await;
    let client = connect(&database).await;
    let logical =
        |until_empty| Options { slot: Some("lost".parse().unwrap()), until_empty, ..options() };
    start(&database, &url, logical(true)).task.await.unwrap().unwrap();
    // A failover does the same. Although the relay may create a slot, it must not do so silently.
    client.batch_execute("SELECT pg_drop_replication_slot('lost')").await.unwrap();
    insert(&client, "a", "1").await;
    let reason = start(&database, &url, logical(true)).task.await.unwrap().unwrap_err().to_string();
    assert!(reason.contains("slot lost is lost"), "{reason}");

    let relay = start(&database, &url, logical(false));
    while !relay.metrics.is_slot_lost.load(Ordering::Relaxed) {
        assert!(!relay.task.is_finished());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let repair = &reason[reason.find("SELECT").unwrap()..reason.rfind(';').unwrap()];
    client.batch_execute(repair).await.unwrap();
    assert_eq!(next(&mut received).await, pair("a", "1"));
    assert!(!relay.metrics.is_slot_lost.load(Ordering::Relaxed));
    relay.stop.send(()).unwrap();
    relay.task.await.unwrap().unwrap();
}

/// Options for these types, and a slot unless its name is empty.
fn selecting(types: &[&str], slot: &str) -> Options {
    Options {
        types: types.iter().map(|kind| (*kind).to_owned()).collect(),
        slot: slot.parse().ok(),
        ..options()
    }
}

/// Runs a relay until it has no events left.
async fn drain(database: &str, url: &str, options: Options) -> Result<(), String> {
    let relay = start(database, url, options);
    let ended = tokio::time::timeout(TIMEOUT, relay.task).await.unwrap();
    ended.unwrap().map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_relay_with_another_target_takes_no_events() {
    let Some(database) = quorate_processes::postgres_database() else { return };
    let (inventory, mut received) = receiver().await;
    let (payment, mut taken) = receiver().await;
    let client = connect(&database).await;
    client.batch_execute(OUTBOX_SQL).await.unwrap();
    let check_refusals = async || {
        for options in [options(), selecting(&["Changed"], ""), selecting(&[], "payment")] {
            let reason = drain(&database, &payment, options).await.unwrap_err();
            assert!(
                reason.contains("service consume") && reason.contains("--retarget"),
                "{reason}"
            );
        }
    };

    let first = start(&database, &inventory, Options { until_empty: false, ..options() });
    insert(&client, "a", "1").await;
    assert_eq!(next(&mut received).await, pair("a", "1"));
    check_refusals().await;

    first.stop.send(()).unwrap();
    first.task.await.unwrap().unwrap();
    insert(&client, "a", "2").await;
    check_refusals().await;

    // A standby can have another login, and more hosts.
    let standby = inventory.replace("://", "://ann:secret@127.0.0.1:1,");
    drain(&database, &standby, options()).await.unwrap();
    assert_eq!(next(&mut received).await, pair("a", "2"));
    assert!(taken.try_recv().is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn relays_with_different_targets_share_no_type_and_no_slot() {
    let Some(database) = quorate_processes::postgres_database() else { return };
    let check = async |url: &str, types: &[&str], slot: &str, expect: &str| {
        let reason = drain(&database, url, selecting(types, slot)).await.err().unwrap_or_default();
        assert!(
            reason.contains(expect) && reason.is_empty() == expect.is_empty(),
            "{types:?}: {reason}"
        );
    };

    check("http://inventory", &["Placed", "Paid"], "shared", "").await;
    check("http://mailer", &["Sent", "Paid"], "", "events of type Paid go to http://inventory:80")
        .await;
    check("http://mailer", &[], "", "go to http://inventory:80").await;
    check("http://payment", &["Sent"], "shared", "a slot of its own").await;
    check("http://inventory", &["Placed"], "shared", "a slot of its own").await;

    // The refused relays have claimed nothing.
    check("http://shipping", &["Sent"], "", "").await;
    check("http://inventory", &[], "", "events of type Sent go to http://shipping:80").await;
    connect(&database)
        .await
        .batch_execute("SELECT pg_drop_replication_slot('shared')")
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn events_move_to_a_new_target_on_purpose() {
    let Some(database) = quorate_processes::postgres_database() else { return };
    let config = database.parse().unwrap();
    let (new, mut received) = receiver().await;
    let client = connect(&database).await;
    drain(&database, "http://old", options()).await.unwrap();
    insert(&client, "a", "1").await;

    // One type moves, and the others stay.
    retarget(&config, &selecting(&["Changed"], ""), &target(&new)).await.unwrap();
    drain(&database, "http://old", options()).await.unwrap_err();
    drain(&database, "http://old", selecting(&["Other"], "")).await.unwrap();
    drain(&database, &new, selecting(&["Third"], "")).await.unwrap_err();
    drain(&database, &new, selecting(&["Changed"], "")).await.unwrap();
    assert_eq!(next(&mut received).await, pair("a", "1"));

    retarget(&config, &options(), &target(&new)).await.unwrap();
    drain(&database, "http://old", selecting(&["Other"], "")).await.unwrap_err();
    drain(&database, &new, options()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_does_not_take_over_events_that_have_moved() {
    let Some(database) = quorate_processes::postgres_database() else { return };
    let client = connect(&database).await;
    client.batch_execute(OUTBOX_SQL).await.unwrap();

    // The test has the lock while it changes the target, as `retarget` does.
    let lock = "SELECT pg_advisory_lock(hashtextextended('quorate service relay', 'outbox'::regclass::oid::bigint))";
    client.batch_execute(lock).await.unwrap();
    let standby = start(&database, "http://old", options());
    while client.execute("UPDATE outbox_targets SET target = 'http://new:80/'", &[]).await.unwrap()
        == 0
    {
        assert!(!standby.task.is_finished());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    client.batch_execute("SELECT pg_advisory_unlock_all()").await.unwrap();

    assert!(matches!(standby.task.await.unwrap(), Err(RelayError::RouteConflict(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn events_flow_beside_more_blocked_aggregates_than_fit_into_memory() {
    const BLOCKED: u64 = 2_100;
    let Some(database) = quorate_processes::postgres_database() else { return };
    let is_strict = Arc::new(AtomicBool::new(true));
    let (url, mut received) = repairable_receiver(is_strict.clone()).await;
    let client = connect(&database).await;
    let blocked = format!(
        "{OUTBOX_SQL}; INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
         SELECT 'order', number, 'Changed', '\"bad\"' FROM generate_series(1, {BLOCKED}) AS number"
    );
    client.batch_execute(&blocked).await.unwrap();
    let last = BLOCKED.to_string();
    insert(&client, &last, r#""later""#).await;
    insert(&client, "good", "1").await;

    // The good event arrives, and the last aggregate is tried again. Its later event waits.
    let relay = start(&database, &url, options());
    let flow = async {
        let mut missing = vec![pair("good", "1"), pair(&last, r#""bad""#), pair(&last, r#""bad""#)];
        while !missing.is_empty() {
            let event = next(&mut received).await;
            assert_ne!(event.1, r#""later""#);
            if let Some(at) = missing.iter().position(|expected| *expected == event) {
                missing.remove(at);
            }
        }
    };
    tokio::time::timeout(4 * TIMEOUT, flow)
        .await
        .expect("the blocked aggregates hold up the others");

    // An operator gives parked events another aggregate.
    let rename = "UPDATE outbox SET aggregateid = 'moved' WHERE seq BETWEEN 1500 AND 1600";
    client.batch_execute(rename).await.unwrap();

    // After the repair, the relay ends only when it has published everything.
    is_strict.store(false, Ordering::Relaxed);
    tokio::time::timeout(4 * TIMEOUT, relay.task).await.unwrap().unwrap().unwrap();
    assert_eq!(relay.metrics.published.load(Ordering::Relaxed), BLOCKED + 2);
    assert_eq!(relay.metrics.database_errors.load(Ordering::Relaxed), 0);
    let rest = std::iter::from_fn(|| received.try_recv().ok());
    let rest: Vec<_> = rest.filter(|(id, _)| *id == last).collect();
    assert!(rest.ends_with(&[pair(&last, r#""bad""#), pair(&last, r#""later""#)]), "{rest:?}");
}
