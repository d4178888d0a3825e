//! The console and its data.

use super::json_api::send;
use super::outside::http_get;
use super::{Fixture, put};
use serde_json::Value;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

#[tokio::test]
async fn a_browser_gets_a_page_and_a_stream_of_states() {
    let fixture = Fixture::start().await;
    fixture.kv().await.put(put("a", "1")).await.unwrap();
    let (status, page) = http_get(fixture.front.address, "/console/").await;
    assert!(status == 200 && page.starts_with("<!doctype html>"), "{status} {page}");
    assert_eq!(http_get(fixture.front.address, "/console/none").await.0, 404);
    let (status, overview) = http_get(fixture.front.address, "/v1/overview").await;
    let overview: Value = serde_json::from_str(&overview).unwrap();
    assert_eq!((status, &overview["node"]), (200, &Value::from("embedded")), "{overview}");
    let mut socket = TcpStream::connect(fixture.front.address).await.unwrap();
    socket.write_all(b"GET /v1/overview/stream HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();
    let mut lines = BufReader::new(socket).lines();
    let mut newest = overview;
    while !newest["health"]["severity"].is_null() {
        let line = lines.next_line().await.unwrap().expect("the stream does not end");
        if let Some(event) = line.strip_prefix("data: ") {
            newest = serde_json::from_str(event).unwrap();
        }
    }
    assert_eq!(newest["health"]["keyspaces"][0]["keys"], 1, "{newest}");
    assert_eq!(newest["nodes"][0]["version"], env!("CARGO_PKG_VERSION"), "{newest}");
    assert_eq!(newest["timeline"]["nodes"][0]["name"], "embedded", "{newest}");
    assert_eq!(http_get(fixture.front.address, "/v1/health/history?period=week").await.0, 400);
    fixture.close().await;
}

#[tokio::test]
async fn requests_of_the_console_are_no_load_but_their_refusals_count() {
    let declared =
        "[[keyspace]]\nname = 'redis'\nlevel = 'linearizable'\ndata = 'redis'\nmaxmemory = '1mb'";
    let fixture = Fixture::with(declared).await;
    let address = fixture.front.address;
    let node = fixture.node.handle().clone();
    let counts =
        || node.keyspaces().flat_map(|keyspace| keyspace.request_counts()).collect::<Vec<_>>();
    let marker = "quorate-console: 1\r\n";
    let commands = "POST /v1/keyspaces/redis/commands";
    for (headers, expect) in [(marker, [0, 0]), ("", [2, 1])] {
        for (line, body) in [
            ("POST /v3/kv/put", r#"{"key":"YQ=="}"#),
            ("POST /v3/kv/range", r#"{"key":"YQ=="}"#),
            (commands, r#"["GET","a"]"#),
        ] {
            assert_eq!(send(address, line, headers, body).await.status, 200, "{line}");
        }
        assert_eq!(counts(), expect, "{headers}");
    }
    for attempt in 0.. {
        send(address, commands, marker, r#"["SETRANGE","a",2000000,"x"]"#).await;
        let status = send(address, "GET /v1/status", "", "").await.json();
        if status["keyspaces"][1]["refusals"][0]["cause"] == "quota" {
            break;
        }
        assert!(attempt < 1200, "{status}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(counts(), [2, 1]);
    fixture.close().await;
}
