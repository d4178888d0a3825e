//! The consumer with a Redis server.

use http::Response;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use quorate_redis_oracle::{Connection, Server};
use quorate_relay::{
    Action, Aggregate, Consumer, ConsumerMetrics, ConsumerOptions, Event, Format, Outcome, Source,
    Target,
};
use quorate_resp::{Protocol, Reply};
use quorate_tls::TlsOptions;
use quorate_types::Bytes;
use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::net::TcpListener;

const PLAYERS: usize = 10;

fn send_request(connection: &mut Connection, args: &str) -> Reply {
    let args: Vec<Bytes> =
        args.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
    connection.send_request(&args)
}

/// A consumer that adds scores from a stream.
fn consumer(
    redis: &Server,
    dead_letters: Option<&str>,
    metrics: &Arc<ConsumerMetrics>,
) -> Consumer {
    let args = ["ZINCRBY", "board", "{value.score}", "{value.player}"].map(str::to_owned);
    consumer_with(redis, Action::command(&args).expect("valid placeholders"), dead_letters, metrics)
}

fn consumer_with(
    redis: &Server,
    action: Action,
    dead_letters: Option<&str>,
    metrics: &Arc<ConsumerMetrics>,
) -> Consumer {
    let options = ConsumerOptions { dead_letters: dead_letters.map(str::to_owned), ..options() };
    consumer_of(redis, action, options, metrics)
}

fn options() -> ConsumerOptions {
    ConsumerOptions {
        name: "ranks".to_owned(),
        types: Vec::new(),
        new_only: false,
        dead_letters: None,
        dead_letters_after: None,
        until_end: true,
        tracer: None,
    }
}

fn consumer_of(
    redis: &Server,
    action: Action,
    options: ConsumerOptions,
    metrics: &Arc<ConsumerMetrics>,
) -> Consumer {
    let url = format!("redis://{}", redis.address());
    let tls = TlsOptions::default();
    let source = Source::new(&url, Some("scores"), &tls).expect("a valid URL");
    Consumer::new(source, action, &url, &tls, options, metrics.clone()).expect("a valid URL")
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_that_stop_at_any_moment_apply_each_message_once() {
    let Some(redis) = Server::start() else { return };
    let mut connection = redis.connect(Protocol::Resp2);
    for score in 0..5000 {
        send_request(
            &mut connection,
            &format!("XADD scores * player p{} score {score}", score % PLAYERS),
        );
    }
    let metrics = Arc::new(ConsumerMetrics::default());
    for delay_ms in 1..20 {
        // The second one meets positions that it does not expect.
        let stop = || tokio::time::sleep(Duration::from_millis(delay_ms));
        let both = [
            consumer(&redis, None, &metrics).run(stop()),
            consumer(&redis, None, &metrics).run(stop()),
        ];
        for ended in both.map(tokio::spawn) {
            ended.await.unwrap().unwrap();
        }
    }
    consumer(&redis, None, &metrics).run(pending()).await.unwrap();
    for player in 0..PLAYERS {
        let expect: usize = (0..5000).filter(|score| score % PLAYERS == player).sum();
        let score = send_request(&mut connection, &format!("ZSCORE board p{player}"));
        assert_eq!(score, Reply::Bulk(expect.to_string().into()), "p{player}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_cannot_be_applied_ends_the_consumer_or_becomes_a_dead_letter() {
    let Some(redis) = Server::start() else { return };
    let mut connection = redis.connect(Protocol::Resp2);
    for entry in ["player ann score 1", "player bob", "player bob score many", "player ann score 2"]
    {
        send_request(&mut connection, &format!("XADD scores * {entry}"));
    }
    let metrics = Arc::new(ConsumerMetrics::default());
    let error = consumer(&redis, None, &metrics).run(pending()).await.unwrap_err();
    assert!(error.contains("\"score\"") && error.contains("--dead-letters"), "{error}");
    assert_eq!(send_request(&mut connection, "ZSCORE board ann"), Reply::text("1"));
    consumer(&redis, Some("dead"), &metrics).run(pending()).await.unwrap();
    assert_eq!(send_request(&mut connection, "ZSCORE board ann"), Reply::text("3"));
    let Reply::Array(dead) = send_request(&mut connection, "LRANGE dead 0 -1") else {
        panic!("no list")
    };
    let [Reply::Bulk(first), Reply::Bulk(second)] = &dead[..] else { panic!("{dead:?}") };
    assert!(
        first.starts_with(b"{\"id\":\"scores/")
            && str::from_utf8(second).unwrap().contains("not a valid float")
    );
    let counts = [&metrics.applied, &metrics.dead].map(|counter| counter.load(Ordering::Relaxed));
    assert_eq!(counts, [2, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_command_makes_no_dead_letters() {
    let Some(redis) = Server::start() else { return };
    let mut connection = redis.connect(Protocol::Resp2);
    send_request(&mut connection, "XADD scores * score 1");
    for args in [&["ZINCRBBY", "board"][..], &["ZINCRBY", "board", "{value.score}"]] {
        let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
        let action = Action::command(&args).unwrap();
        let consumer = consumer_with(&redis, action, Some("dead"), &Arc::default());
        let error = consumer.run(pending()).await.unwrap_err();
        assert!(error.contains("Correct the command"), "{error}");
    }
    assert_eq!(send_request(&mut connection, "LLEN dead"), Reply::Integer(0));
}

/// A service that counts the messages that it accepts. It fails on those that contain `poison`.
async fn service(requests: Arc<AtomicUsize>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("it works");
    let url = format!("http://{}", listener.local_addr().expect("it works"));
    tokio::spawn(async move {
        loop {
            let (socket, _) = listener.accept().await.expect("it works");
            let requests = requests.clone();
            let response = service_fn(move |request: http::Request<Incoming>| {
                let requests = requests.clone();
                async move {
                    let body = request.into_body().collect().await.expect("it works").to_bytes();
                    let mut response = Response::new(Full::<Bytes>::default());
                    if String::from_utf8_lossy(&body).contains("poison") {
                        *response.status_mut() = http::StatusCode::INTERNAL_SERVER_ERROR;
                    } else {
                        requests.fetch_add(1, Ordering::Relaxed);
                    }
                    Ok::<_, Infallible>(response)
                }
            });
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(socket), response));
        }
    });
    url
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_with_the_same_name_send_each_message_once() {
    const MESSAGES: usize = 300;
    let Some(redis) = Server::start() else { return };
    let mut connection = redis.connect(Protocol::Resp2);
    for score in 0..MESSAGES {
        send_request(&mut connection, &format!("XADD scores * score {score}"));
    }
    let requests = Arc::new(AtomicUsize::new(0));
    let url = service(requests.clone()).await;
    let start = || {
        let target =
            Target::new(&url, None, None, &TlsOptions::default(), Duration::from_secs(30)).unwrap();
        let consumer =
            consumer_with(&redis, Action::post("scores", target).unwrap(), None, &Arc::default());
        tokio::spawn(consumer.run(pending()))
    };
    // The other one stands by.
    let first = start();
    let second = start();
    let ended = tokio::select! { ended = first => ended, ended = second => ended };
    ended.unwrap().unwrap();
    assert_eq!(requests.load(Ordering::Relaxed), MESSAGES);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_poison_message_becomes_a_dead_letter() {
    let Some(redis) = Server::start() else { return };
    let mut connection = redis.connect(Protocol::Resp2);
    for score in ["poison"].into_iter().chain(["1"; 200]) {
        send_request(&mut connection, &format!("XADD scores * score {score}"));
    }
    let requests = Arc::new(AtomicUsize::new(0));
    let metrics = Arc::new(ConsumerMetrics::default());
    let url = service(requests.clone()).await;
    let target =
        Target::new(&url, None, None, &TlsOptions::default(), Duration::from_secs(30)).unwrap();
    let dead_letters = Some("dead".to_owned());
    let dead_letters_after = Some(Duration::from_millis(200));
    let options = ConsumerOptions { dead_letters, dead_letters_after, ..options() };
    consumer_of(&redis, Action::post("scores", target).unwrap(), options, &metrics)
        .run(pending())
        .await
        .unwrap();
    assert_eq!((requests.load(Ordering::Relaxed), metrics.dead.load(Ordering::Relaxed)), (200, 1));
    assert!(metrics.failures.load(Ordering::Relaxed) > 0);
    let dead = format!("{:?}", send_request(&mut connection, "LRANGE dead 0 -1"));
    assert!(dead.contains("poison") && dead.contains("500 Internal"), "{dead}");
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_that_were_trimmed_before_they_were_read_are_reported_once() {
    let Some(redis) = Server::start() else { return };
    let mut connection = redis.connect(Protocol::Resp2);
    // How many entries are added, how many of them stay, and how many the consumer applies and
    // misses then.
    for (added, kept, expect) in
        [(5, 3, [0, 0]), (10, 10, [10, 0]), (100, 10, [10, 90]), (7, 0, [0, 7]), (1, 1, [1, 0])]
    {
        for _ in 0..added {
            send_request(&mut connection, &format!("XADD scores MAXLEN {kept} * score 1"));
        }
        let action = Action::command(&["INCR", "n"].map(str::to_owned)).unwrap();
        let metrics = Arc::default();
        let options = ConsumerOptions { new_only: true, ..options() };
        let ended = consumer_of(&redis, action, options, &metrics).run(pending()).await;
        assert_eq!(
            [&metrics.applied, &metrics.lost].map(|counter| counter.load(Ordering::Relaxed)),
            expect
        );
        assert_eq!(ended.is_err(), expect[1] > 0, "{ended:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_no_message_chose_makes_no_dead_letters() {
    let Some(redis) = Server::start() else { return };
    let mut connection = redis.connect(Protocol::Resp2);
    send_request(&mut connection, "XADD scores * player ann score 1");
    send_request(&mut connection, "SET board text");
    let error = consumer(&redis, Some("dead"), &Arc::default()).run(pending()).await.unwrap_err();
    assert!(error.contains("WRONGTYPE") && error.contains("No message was skipped"), "{error}");
    send_request(&mut connection, "DEL board");
    consumer(&redis, Some("dead"), &Arc::default()).run(pending()).await.unwrap();
    assert_eq!(send_request(&mut connection, "ZSCORE board ann"), Reply::text("1"));
    assert_eq!(send_request(&mut connection, "LLEN dead"), Reply::Integer(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_consumer_saves_a_lost_position_again() {
    let Some(redis) = Server::start() else { return };
    let mut connection = redis.connect(Protocol::Resp2);
    let metrics = Arc::new(ConsumerMetrics::default());
    let action = Action::command(&["INCR", "n"].map(str::to_owned)).unwrap();
    let options = ConsumerOptions { until_end: false, ..options() };
    let running = tokio::spawn(consumer_of(&redis, action, options, &metrics).run(pending()));
    for count in 1..=2 {
        send_request(&mut connection, "XADD scores * score 1");
        while metrics.applied.load(Ordering::Relaxed) < count {
            assert!(!running.is_finished());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(send_request(&mut connection, "GET n"), Reply::Bulk(count.to_string().into()));
        assert_eq!(
            send_request(&mut connection, "DEL quorate:consumer:ranks:scores"),
            Reply::Integer(1)
        );
    }
    assert_eq!(metrics.failures.load(Ordering::Relaxed), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_was_created_again_is_noticed() {
    let Some(redis) = Server::start() else { return };
    let mut connection = redis.connect(Protocol::Resp2);
    send_request(&mut connection, "XADD scores 1-0 player ann score 1");
    consumer(&redis, None, &Arc::default()).run(pending()).await.unwrap();
    for line in
        ["DEL scores", "XADD scores 1-0 player bob score 1", "XADD scores 2-0 player bob score 1"]
    {
        send_request(&mut connection, line);
    }
    let error = consumer(&redis, None, &Arc::default()).run(pending()).await.unwrap_err();
    assert!(error.contains("created again"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fields_of_a_saga_arrive_as_headers() {
    let Some(redis) = Server::start() else { return };
    let mut connection = redis.connect(Protocol::Resp2);
    let call =
        "saga-id order:7 saga-run 1 saga-step reserve saga-operation compensation tenant shop";
    let event = "id e1 aggregatetype saga aggregateid order:7 type reserve payload {}";
    send_request(&mut connection, &format!("XADD scores * {event} {call}"));
    send_request(&mut connection, &format!("XADD scores * {call}"));

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (sender, requests) = std::sync::mpsc::channel();
    let respond = service_fn(move |request: http::Request<Incoming>| {
        sender.send(request.headers().clone()).unwrap();
        async { Ok::<_, Infallible>(Response::new(Full::<Bytes>::default())) }
    });
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(
                http1::Builder::new().serve_connection(TokioIo::new(socket), respond.clone()),
            );
        }
    });

    let target =
        Target::new(&url, None, None, &TlsOptions::default(), Duration::from_secs(30)).unwrap();
    let action = Action::post("scores", target).unwrap();
    consumer_with(&redis, action, None, &Arc::default()).run(pending()).await.unwrap();

    let requests: Vec<_> = requests.try_iter().collect();
    assert_eq!(requests.len(), 2);
    for headers in requests {
        let values =
            ["saga-id", "saga-run", "saga-step", "saga-operation"].map(|name| &headers[name]);
        assert_eq!(values, ["order:7", "1", "reserve", "compensation"]);
        // Only an event has further headers. The body of another entry contains all its fields.
        assert_eq!(headers.contains_key("ce-tenant"), headers["ce-id"] == "e1");
    }
}

/// A writer whose stream takes three entries.
fn capped(redis: &Server) -> Target {
    let url = format!("redis://{}?max-len=3", redis.address());
    Target::new(&url, Some("scores"), None, &TlsOptions::default(), Duration::from_secs(30))
        .expect("a valid URL")
}

/// Publishes events until the stream is full. Returns their number, and the reason for the refusal.
async fn fill(target: &Target) -> (usize, String) {
    let batch = [Arc::new(Event {
        seq: 0,
        id: "e1".to_owned(),
        aggregate: Aggregate { kind: "order".to_owned(), id: "7".to_owned() },
        kind: "Placed".to_owned(),
        payload: None,
        format: Format::Json,
        traceparent: None,
        headers: Vec::new(),
    })];
    for count in 0..10 {
        match target.publish(&batch).await {
            Outcome::Published => {}
            Outcome::Unreached { reason } => return (count, reason),
            other => panic!("{other:?}"),
        }
    }
    panic!("the stream has no cap");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_capped_stream_waits_for_its_slowest_reader() {
    let Some(redis) = Server::start() else { return };
    let target = capped(&redis);
    let check = async |expect: usize, advice: &str| {
        let (count, reason) = fill(&target).await;
        assert!(count == expect && reason.contains(advice), "{count}: {reason}");
    };
    let metrics = Arc::new(ConsumerMetrics::default());
    let consume = async |name: &str| {
        let action = Action::command(&["INCR", name].map(str::to_owned)).unwrap();
        let options = ConsumerOptions { name: name.to_owned(), ..options() };
        consumer_of(&redis, action, options, &metrics).run(pending()).await.unwrap();
    };

    check(3, "no consumer group").await;
    consume("fast").await;
    consume("slow").await;
    check(3, "is behind").await;
    consume("fast").await;
    check(0, "XGROUP DESTROY scores quorate:consumer:slow").await;
    consume("slow").await;

    // Sagas read their replies like this. Entries are finished when the reader continues after
    // them.
    let url = format!("redis://{}?max-len=3", redis.address());
    let source = Source::new(&url, Some("scores"), &TlsOptions::default()).unwrap();
    let mut partition = source.partitions(0).await.unwrap().remove(0);
    let start = partition.start(false).await.unwrap();
    let messages = partition.read(&start).await.unwrap();
    check(0, "quorate:reader").await;
    partition.read(&messages[2].position).await.unwrap();
    check(3, "is behind").await;

    consume("slow").await;
    assert_eq!(
        [&metrics.applied, &metrics.lost].map(|counter| counter.load(Ordering::Relaxed)),
        [6 + 9, 0]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_capped_stream_keeps_unacknowledged_entries() {
    let Some(redis) = Server::start() else { return };
    let mut connection = redis.connect(Protocol::Resp2);
    for id in 1..=3 {
        send_request(&mut connection, &format!("XADD scores {id}-0 score 1"));
    }
    send_request(&mut connection, "XGROUP CREATE scores mailers 0");
    send_request(&mut connection, "XREADGROUP GROUP mailers ann STREAMS scores >");

    let target = capped(&redis);
    assert_eq!(fill(&target).await.0, 0);
    send_request(&mut connection, "XACK scores mailers 1-0 3-0");
    assert_eq!(fill(&target).await.0, 1);
    send_request(&mut connection, "XACK scores mailers 2-0");
    assert_eq!(fill(&target).await.0, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_may_not_write_its_bookmark_still_works() {
    let Some(redis) = Server::start() else { return };
    let mut connection = redis.connect(Protocol::Resp2);
    send_request(&mut connection, "XADD scores * player ann score 1");
    send_request(&mut connection, "ACL SETUSER default -xgroup");
    consumer(&redis, None, &Arc::default()).run(pending()).await.unwrap();
    assert_eq!(send_request(&mut connection, "ZSCORE board ann"), Reply::text("1"));
}
