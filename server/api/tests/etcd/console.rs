//! The console and its data.

use super::outside::http_get;
use super::{Fixture, put};
use serde_json::Value;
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
    // The first sample can be older than the election.
    let mut newest = overview;
    while newest["heading"]["text"] != "Everything works." {
        let line = lines.next_line().await.unwrap().expect("the stream does not end");
        if let Some(event) = line.strip_prefix("data: ") {
            newest = serde_json::from_str(event).unwrap();
        }
    }
    assert_eq!(newest["keyspaces"][0]["keys"], 1, "{newest}");
    fixture.close().await;
}
