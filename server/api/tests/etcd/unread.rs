//! Whatever a client does not read, and whatever no handler reads, counts for the pool.

use super::outside::http_get;
use super::{Front, serve_with};
use quorate_api::ServerOptions;
use quorate_driver::Quorate;
use quorate_redis_server::{Memory, Purpose};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpSocket;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const UNKNOWN: u8 = 0xf0;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let len_bytes = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&len_bytes[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// The start of a connection whose streams have this window.
fn preface(window_bytes: u32) -> Vec<u8> {
    let settings = [&[0, 4][..], &window_bytes.to_be_bytes()].concat();
    [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(SETTINGS, 0, 0, &settings)].concat()
}

fn headers(method: &str, path: &str, content_type: &str) -> Vec<u8> {
    let fields = [
        (":method", method),
        (":scheme", "http"),
        (":path", path),
        (":authority", "localhost"),
        ("content-type", content_type),
    ];
    let text = |text: &str| [&[u8::try_from(text.len()).unwrap()], text.as_bytes()].concat();
    fields.iter().flat_map(|(name, value)| [vec![0], text(name), text(value)].concat()).collect()
}

async fn start() -> (Quorate, Front, Memory) {
    let node = Quorate::in_memory().unwrap();
    let memory = Memory::with_pool(4 << 20);
    let options = ServerOptions { memory: memory.clone(), ..ServerOptions::default() };
    let front = serve_with(node.handle().clone(), options).await;
    (node, front, memory)
}

/// Sends `first`, and then the results of `next` without reading, until the node closes the
/// connection. Then all its memory must return.
async fn check_closed(first: Vec<u8>, mut next: impl FnMut() -> Vec<u8>) {
    let (node, front, memory) = start().await;
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(1 << 10).unwrap();
    let mut client = socket.connect(front.address).await.unwrap();

    let flood = async {
        client.write_all(&first).await.unwrap();
        while client.write_all(&next()).await.is_ok() {
            tokio::task::yield_now().await;
        }
        while Purpose::ALL.into_iter().any(|purpose| memory.pool().held_bytes(purpose) > 0) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), flood).await.expect("the node closes it");

    assert_eq!(http_get(front.address, "/version").await.0, 200);
    front.close().await;
    node.close().await;
}

async fn check_unread(window_bytes: u32, head: Vec<u8>) {
    let mut streams = (1..).step_by(2);
    let request = move || frame(HEADERS, END_HEADERS | END_STREAM, streams.next().unwrap(), &head);
    check_closed(preface(window_bytes), request).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_pages_and_errors_close_their_connection() {
    for (window_bytes, path) in [(0, "/version"), (1, "/version"), (1, "/v3/nothing")] {
        check_unread(window_bytes, headers("GET", path, "text/plain")).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn unread_refusals_without_a_body_close_their_connection() {
    check_unread(1 << 16, headers("POST", "/no.such/Method", "application/grpc")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_frames_are_charged_with_the_buffers_that_they_keep() {
    // The stream cannot send its responses, so it soon reads no more requests.
    let head = headers("POST", "/etcdserverpb.Lease/LeaseKeepAlive", "application/grpc");
    let first = [preface(0), frame(HEADERS, END_HEADERS, 1, &head)].concat();

    let mut sent = 0;
    let padded = || {
        sent += 1;
        assert!(sent < 4_000, "64 MB are in the node or in the sockets");
        [frame(DATA, 0, 1, &[0, 0, 0, 0, 2, 8, 1]), frame(UNKNOWN, 0, 0, &[0; 16_000])].concat()
    };
    check_closed(first, padded).await;
}
