//! The API as JSON over HTTP.

use super::{Fixture, serve_with};
use futures_util::{SinkExt, StreamExt};
use quorate_api::ServerOptions;
use serde_json::{Value, json};
use std::net::SocketAddr;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::{WebSocketStream, client_async};

pub(super) struct TestResponse {
    pub(super) status: u16,
    /// In lower case.
    pub(super) head: String,
    session: String,
    pub(super) body: String,
}

impl TestResponse {
    /// The session token; empty without one.
    pub(super) fn session(&self) -> &str {
        &self.session
    }

    /// The body without what differs from run to run.
    pub(super) fn json(&self) -> Value {
        let mut value =
            serde_json::from_str(&self.body).unwrap_or_else(|_| panic!("no JSON: {}", self.body));
        mask(&mut value);
        value
    }
}

fn mask(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for id in ["cluster_id", "member_id", "raft_term"] {
                fields.remove(id);
            }
            fields.values_mut().for_each(mask);
        }
        Value::Array(values) => values.iter_mut().for_each(mask),
        _ => {}
    }
}

/// Sends a request with the old HTTP version, so that the response ends with its connection.
pub(super) async fn open(address: SocketAddr, line: &str, headers: &str, body: &str) -> TcpStream {
    let mut socket = TcpStream::connect(address).await.unwrap();
    let request = format!(
        "{line} HTTP/1.0\r\nHost: localhost:1\r\n{headers}Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    socket.write_all(request.as_bytes()).await.unwrap();
    socket
}

pub(super) async fn send(
    address: SocketAddr,
    line: &str,
    headers: &str,
    body: &str,
) -> TestResponse {
    let mut text = String::new();
    open(address, line, headers, body).await.read_to_string(&mut text).await.unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    TestResponse {
        status: head.split(' ').nth(1).unwrap().parse().unwrap(),
        head: head.to_ascii_lowercase(),
        session: head
            .lines()
            .find_map(|line| line.strip_prefix("quorate-session: "))
            .unwrap_or("")
            .to_owned(),
        body: body.to_owned(),
    }
}

async fn post(fixture: &Fixture, path: &str, body: &str) -> TestResponse {
    send(fixture.front.address, &format!("POST {path}"), "", body).await
}

async fn check(fixture: &Fixture, path: &str, body: &str, status: u16, expect: Value) {
    let response = post(fixture, path, body).await;
    assert_eq!((response.status, response.json()), (status, expect), "{path} {body}");
    assert!(response.head.contains("content-type: application/json"), "{}", response.head);
}

fn at(revision: u64) -> Value {
    json!({ "revision": revision.to_string() })
}

#[tokio::test]
async fn keys_and_leases() {
    let fixture = Fixture::start().await;
    let check =
        async |path: &str, body: &str, expect| check(&fixture, path, body, 200, expect).await;
    check("/v3/kv/put", r#"{"key":"YQ==","value":"MQ=="}"#, json!({ "header": at(2) })).await;
    let pair = json!({
        "key": "YQ==", "create_revision": "2", "mod_revision": "2", "version": "1", "value": "MQ==",
    });
    let found = json!({ "header": at(2), "kvs": [pair], "count": "1" });
    check("/v3/kv/range", r#"{"key":"YQ=="}"#, found.clone()).await;
    check("/v3beta/kv/range", r#"{"key":"YQ"}"#, found).await;
    check("/v3/kv/range", r#"{"key":"Yg=="}"#, json!({ "header": at(2) })).await;
    let put = r#"{"key":"YQ==","value":"Mg==","prevKv":true}"#;
    check("/v3/kv/put", put, json!({ "header": at(3), "prev_kv": pair })).await;
    let txn = r#"{
        "compare": [{"target": "VALUE", "key": "YQ==", "value": "Mg=="}],
        "success": [{"requestPut": {"key": "Yg==", "value": "eA=="}}, {"request_range": {"key": "YQ==", "count_only": true}}]
    }"#;
    let done = json!({
        "header": at(4),
        "succeeded": true,
        "responses": [
            { "response_put": { "header": at(4) } },
            { "response_range": { "header": at(4), "count": "1" } },
        ],
    });
    check("/v3/kv/txn", txn, done).await;
    let delete = r#"{"key":"AA==","range_end":"AA=="}"#;
    check("/v3/kv/deleterange", delete, json!({ "header": at(5), "deleted": "2" })).await;
    check("/v3/kv/compaction", r#"{"revision":"3"}"#, json!({ "header": at(5) })).await;
    check(
        "/v3/lease/grant",
        r#"{"TTL":100,"ID":"7"}"#,
        json!({ "header": at(5), "ID": "7", "TTL": "100" }),
    )
    .await;
    let leases = json!({ "header": at(5), "leases": [{ "ID": "7" }] });
    check("/v3/lease/leases", "", leases.clone()).await;
    check("/v3/kv/lease/leases", "{}", leases).await;
    check(
        "/v3/lease/timetolive",
        r#"{"ID":8}"#,
        json!({ "header": at(5), "ID": "8", "TTL": "-1" }),
    )
    .await;
    check("/v3/lease/revoke", r#"{"ID":7}"#, json!({ "header": at(5) })).await;
    fixture.close().await;
}

#[tokio::test]
async fn locks_elections_and_operators() {
    let fixture = Fixture::start().await;
    let check =
        async |path: &str, body: &str, expect| check(&fixture, path, body, 200, expect).await;
    check(
        "/v3/lease/grant",
        r#"{"TTL":100,"ID":7}"#,
        json!({ "header": at(1), "ID": "7", "TTL": "100" }),
    )
    .await;
    check(
        "/v3/lock/lock",
        r#"{"name":"bA==","lease":7}"#,
        json!({ "header": at(2), "key": "bC83" }),
    )
    .await;
    check("/v3/lock/unlock", r#"{"key":"bC83"}"#, json!({ "header": at(3) })).await;
    let leader = json!({ "name": "ZQ==", "key": "ZS83", "rev": "4", "lease": "7" });
    let campaign = r#"{"name":"ZQ==","lease":"7","value":"eA=="}"#;
    check("/v3/election/campaign", campaign, json!({ "header": at(4), "leader": leader })).await;
    let pair = json!({
        "key": "ZS83", "create_revision": "4", "mod_revision": "4", "version": "1", "value": "eA==", "lease": "7",
    });
    check("/v3/election/leader", r#"{"name":"ZQ=="}"#, json!({ "header": at(4), "kv": pair }))
        .await;
    let proclaim = json!({ "leader": leader, "value": "eQ==" }).to_string();
    check("/v3/election/proclaim", &proclaim, json!({ "header": at(5) })).await;
    let resign = json!({ "leader": leader }).to_string();
    check("/v3/election/resign", &resign, json!({ "header": at(6) })).await;
    check("/v3/auth/status", "{}", json!({ "header": at(6), "authRevision": "1" })).await;
    let members =
        post(&fixture, "/v3/cluster/member/list", r#"{"linearizable":true}"#).await.json();
    let id = fixture.node.handle().node_id().0.to_string();
    assert_eq!(members["members"][0]["ID"], id);
    let status = post(&fixture, "/v3/maintenance/status", "").await.json();
    assert_eq!((&status["version"], &status["leader"]), (&json!("3.6.14"), &json!(id)));
    assert!(status["dbSize"].is_string() && status["raftIndex"].is_string(), "{status}");
    fixture.close().await;
}

#[tokio::test]
async fn failures_have_a_status_a_code_and_a_text() {
    let fixture = Fixture::start().await;
    let failed = |code: i32, text: &str| json!({ "code": code, "message": text, "details": [] });
    let table = [
        ("kv/put", "{}", 400, failed(3, "etcdserver: key is not provided")),
        (
            "kv/range",
            r#"{"key":"YQ==","revision":9}"#,
            400,
            failed(11, "etcdserver: mvcc: required revision is a future revision"),
        ),
        ("lease/revoke", r#"{"ID":9}"#, 404, failed(5, "etcdserver: requested lease not found")),
        ("election/leader", r#"{"name":"ZQ=="}"#, 500, failed(2, "election: no leader")),
        (
            "lock/lock",
            r#"{"name":"bA==","lease":9}"#,
            500,
            failed(2, "etcdserver: requested lease not found"),
        ),
        (
            "auth/authenticate",
            r#"{"name":"a"}"#,
            400,
            failed(9, "etcdserver: authentication is not enabled"),
        ),
        ("kv/get", "{}", 404, failed(5, "Not Found")),
    ];
    for (path, body, status, expect) in table {
        check(&fixture, &format!("/v3/{path}"), body, status, expect).await;
    }
    for path in ["kv/put", "watch"] {
        let broken = post(&fixture, &format!("/v3/{path}"), r#"{"key": "#).await;
        assert_eq!((broken.status, broken.json()["code"].clone()), (400, json!(3)), "{path}");
    }
    let address = fixture.front.address;
    let got = send(address, "GET /v3/kv/range", "", "").await;
    assert_eq!((got.status, got.json()), (501, failed(12, "Method Not Allowed")));
    let large = format!(r#"{{"key":"{}"}}"#, "QUFB".repeat(2 << 20));
    assert_eq!(post(&fixture, "/v3/kv/put", &large).await.status, 429);
    let elsewhere = "Grpc-Metadata-quorate-keyspace: none\r\n";
    let refused = send(address, "POST /v3/kv/range", elsewhere, r#"{"key":"YQ=="}"#).await;
    assert_eq!((refused.status, refused.json()["code"].clone()), (404, json!(5)));
    fixture.close().await;
}

/// A stream's lines.
struct Lines(BufReader<TcpStream>);

impl Lines {
    async fn open(fixture: &Fixture, path: &str, body: &str) -> Self {
        let socket = open(fixture.front.address, &format!("POST {path}"), "", body).await;
        let mut lines = Lines(BufReader::new(socket));
        assert!(lines.line().await.unwrap().contains("200"));
        while lines.line().await.is_some_and(|line| !line.is_empty()) {}
        lines
    }

    async fn line(&mut self) -> Option<String> {
        let mut line = String::new();
        let len_bytes = self.0.read_line(&mut line).await.unwrap();
        (len_bytes > 0).then(|| line.trim_end().to_owned())
    }

    async fn json(&mut self) -> Option<Value> {
        let mut value = serde_json::from_str(&self.line().await?).unwrap();
        mask(&mut value);
        Some(value)
    }
}

#[tokio::test]
async fn streams_come_line_by_line() {
    let fixture = Fixture::start().await;
    let create = r#"{"create_request":{"key":"YQ==","range_end":"Yg=="}} {"progress_request":{}}"#;
    let mut watch = Lines::open(&fixture, "/v3/watch", create).await;
    let created = json!({ "result": { "header": at(1), "created": true } });
    assert_eq!(watch.json().await, Some(created));
    let progress = json!({ "result": { "header": at(1), "watch_id": "-1" } });
    assert_eq!(watch.json().await, Some(progress));
    post(&fixture, "/v3/kv/put", r#"{"key":"YWI=","value":"MQ=="}"#).await;
    let pair = json!({
        "key": "YWI=", "create_revision": "2", "mod_revision": "2", "version": "1", "value": "MQ==",
    });
    let put = json!({ "result": { "header": at(2), "events": [{ "kv": pair }] } });
    assert_eq!(watch.json().await, Some(put));
    post(&fixture, "/v3/kv/deleterange", r#"{"key":"YWI="}"#).await;
    let gone = json!({ "type": "DELETE", "kv": { "key": "YWI=", "mod_revision": "3" } });
    assert_eq!(
        watch.json().await,
        Some(json!({ "result": { "header": at(3), "events": [gone] } }))
    );
    post(&fixture, "/v3/lease/grant", r#"{"ID":7,"TTL":100}"#).await;
    let mut renewals = Lines::open(&fixture, "/v3/lease/keepalive", r#"{"ID":7}{"ID":"8"}"#).await;
    let renewed = json!({ "result": { "header": at(3), "ID": "7", "TTL": "100" } });
    assert_eq!(renewals.json().await, Some(renewed));
    assert_eq!(renewals.json().await, Some(json!({ "result": { "header": at(3), "ID": "8" } })));
    assert_eq!(renewals.json().await, None);
    let mut backup = Lines::open(&fixture, "/v3/maintenance/snapshot", "").await;
    let mut chunks = Vec::new();
    while let Some(chunk) = backup.json().await {
        chunks.push(chunk);
    }
    assert!(chunks.iter().all(|chunk| chunk["result"]["blob"].is_string()), "{chunks:?}");
    // The file and its checksum.
    assert!(chunks.len() > 1 && chunks[0]["result"]["version"] == "3.6.0", "{}", chunks.len());
    let mut news = Lines::open_later(&fixture, "/v3/election/observe", r#"{"name":"ZQ=="}"#).await;
    post(&fixture, "/v3/election/campaign", r#"{"name":"ZQ==","lease":"7","value":"eA=="}"#).await;
    news.skip_head().await;
    assert_eq!(news.json().await.unwrap()["result"]["kv"]["value"], "eA==");
    fixture.close().await;
    let stopped = json!({ "code": 14, "message": "etcdserver: server stopped", "details": [] });
    assert_eq!(watch.json().await, Some(json!({ "error": stopped })));
    assert_eq!(watch.json().await, None);
}

impl Lines {
    /// For a stream without a message yet, whose response has not begun.
    async fn open_later(fixture: &Fixture, path: &str, body: &str) -> Self {
        Lines(BufReader::new(open(fixture.front.address, &format!("POST {path}"), "", body).await))
    }

    async fn skip_head(&mut self) {
        while self.line().await.is_some_and(|line| !line.is_empty()) {}
    }
}

#[tokio::test]
async fn pages_from_elsewhere_are_kept_out_if_that_is_wanted() {
    let fixture = Fixture::start().await;
    let headers = "Origin: http://a.example\r\nAccess-Control-Request-Method: POST\r\n";
    let refused =
        send(fixture.front.address, "POST /v3/kv/put", headers, r#"{"key":"YQ=="}"#).await;
    assert_eq!(refused.status, 403);
    let options = ServerOptions { cors: Some(vec!["*".to_owned()]), ..ServerOptions::default() };
    let open = serve_with(fixture.node.handle().clone(), options).await;
    let preflight = send(open.address, "OPTIONS /v3/kv/put", headers, "").await;
    assert_eq!(preflight.status, 200);
    for header in [
        "access-control-allow-origin: *",
        "access-control-allow-methods: post, get, options, put, delete",
        "access-control-allow-headers: accept, content-type, authorization",
    ] {
        assert!(preflight.head.contains(header), "{}", preflight.head);
    }
    let options = ServerOptions {
        cors: Some(vec!["http://b.example".to_owned()]),
        host_whitelist: Some(vec!["localhost".to_owned()]),
        ..ServerOptions::default()
    };
    let front = serve_with(fixture.node.handle().clone(), options).await;
    let refused = send(front.address, "OPTIONS /v3/kv/put", headers, "").await;
    assert!(!refused.head.contains("access-control"), "{}", refused.head);
    let listed = send(front.address, "GET /version", "Origin: http://b.example\r\n", "").await;
    assert!(
        listed.head.contains("access-control-allow-origin: http://b.example"),
        "{}",
        listed.head
    );
    let mut socket = TcpStream::connect(front.address).await.unwrap();
    socket.write_all(b"GET /version HTTP/1.0\r\nHost: c.example\r\n\r\n").await.unwrap();
    let mut text = String::new();
    socket.read_to_string(&mut text).await.unwrap();
    assert!(text.starts_with("HTTP/1.0 421") || text.starts_with("HTTP/1.1 421"), "{text}");
    assert!(text.contains("--host-whitelist"), "{text}");
    open.close().await;
    front.close().await;
    fixture.close().await;
}

/// A call over WebSocket.
struct Socket(WebSocketStream<TcpStream>);

impl Socket {
    async fn open(fixture: &Fixture, path: &str) -> Self {
        let stream = TcpStream::connect(fixture.front.address).await.unwrap();
        Socket(client_async(format!("ws://localhost{path}"), stream).await.unwrap().0)
    }

    async fn say(&mut self, text: &str) {
        self.0.send(Message::text(text)).await.unwrap();
    }

    /// The next message; `None` when the call has ended.
    async fn receive(&mut self) -> Option<Value> {
        let Message::Text(text) = self.0.next().await?.unwrap() else { return None };
        let mut value = serde_json::from_str(&text).unwrap();
        mask(&mut value);
        Some(value)
    }
}

#[tokio::test]
async fn pages_in_browsers_talk_over_a_websocket() {
    let fixture = Fixture::start().await;
    let mut watch = Socket::open(&fixture, "/v3/watch").await;
    watch.say(r#"{"create_request":{"key":"YQ=="}}"#).await;
    let created = json!({ "result": { "header": at(1), "created": true } });
    assert_eq!(watch.receive().await, Some(created));
    let mut put = Socket::open(&fixture, "/v3/kv/put").await;
    put.say(r#"{"key":"YQ==","value":"MQ=="}"#).await;
    assert_eq!(put.receive().await, Some(json!({ "header": at(2) })));
    assert_eq!(put.receive().await, None);
    assert_eq!(watch.receive().await.unwrap()["result"]["events"][0]["kv"]["value"], "MQ==");
    watch.say(r#"{"cancel_request":{"watch_id":"0"}}"#).await;
    let canceled = json!({ "result": { "header": at(2), "canceled": true } });
    assert_eq!(watch.receive().await, Some(canceled));
    let mut unknown = Socket::open(&fixture, "/v3/election/leader").await;
    unknown.say(r#"{"name":"ZQ=="}"#).await;
    let refused = json!({ "code": 2, "message": "election: no leader", "details": [] });
    assert_eq!(unknown.receive().await, Some(refused));
    watch.0.close(None).await.unwrap();
    fixture.close().await;
}
