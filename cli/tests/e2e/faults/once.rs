//! Lost responses: the client retries, and each write is applied once.

use crate::harness::cluster::{Cluster, config_as_root, steady};
use crate::harness::process::{TIMEOUT, run, wait_until};
use crate::harness::web::Web;
use quorate_client::Client;
use quorate_processes::SmallDisk;
use std::process::Output;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::{TcpListener, TcpStream};

const WRITES: i64 = 8;
const BUFFER_LEN_BYTES: usize = 16 << 10;

/// Forwards connections to `server`. Each response counts `lose` down. The one that reaches 0 is
/// dropped, and its connection is closed.
async fn proxy(listener: TcpListener, server: String, lose: Arc<AtomicUsize>) {
    while let Ok((client, _)) = listener.accept().await {
        let server = server.clone();
        let lose = lose.clone();
        tokio::spawn(async move {
            let server = TcpStream::connect(server).await.unwrap();
            let (mut from_client, mut to_client) = client.into_split();
            let (mut from_server, mut to_server) = server.into_split();
            let asking = tokio::spawn(async move { copy(&mut from_client, &mut to_server).await });
            let mut buffer = vec![0; BUFFER_LEN_BYTES];
            while let Ok(len) = from_server.read(&mut buffer).await
                && len > 0
                && !is_response_to_lose(&buffer[..len], &lose)
                && to_client.write_all(&buffer[..len]).await.is_ok()
            {}
            asking.abort();
        });
    }
}

/// Whether to drop these bytes: an HTTP/2 DATA frame (type 0), not a control frame.
fn is_response_to_lose(bytes: &[u8], lose: &AtomicUsize) -> bool {
    let mut rest = bytes;
    while let Some((head, body)) = rest.split_at_checked(9) {
        if head[3] == 0 {
            return lose.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1))
                == Ok(1);
        }
        let len = usize::from(head[0]) << 16 | usize::from(head[1]) << 8 | usize::from(head[2]);
        rest = body.get(len..).unwrap_or_default();
    }
    false
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_whose_response_is_lost_is_sent_again_and_done_once() {
    let cluster = Cluster::start(&steady());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut config = config_as_root([listener.local_addr().unwrap().to_string()]);
    config.timeout = TIMEOUT;
    let lose = Arc::new(AtomicUsize::new(0));
    let proxy = tokio::spawn(proxy(listener, cluster.endpoint(0).to_owned(), lose.clone()));
    let client = Client::connect(config).unwrap();
    client.put("k", "0").await.unwrap();
    for number in 1..=WRITES {
        lose.store(1, Ordering::SeqCst);
        client.put("k", number.to_string()).await.unwrap();
        assert_eq!(lose.load(Ordering::SeqCst), 0, "the response to write {number} was lost");
    }
    let pair = client.get("k").await.unwrap().unwrap();
    assert_eq!((pair.value.as_ref(), pair.version), (b"8".as_slice(), WRITES + 1));
    proxy.abort();
}

/// Responses to `quorate kv`, in their order.
const LOGGED_IN: usize = 1;
const SESSION_OPENED: usize = 2;
const WRITE_DONE: usize = 3;

/// Runs a command, and drops one of the responses to it.
async fn run_and_lose(cluster: &Cluster, line: &str, response: usize) -> Output {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let line =
        format!("{line} --endpoints {} --timeout {TIMEOUT:?}", listener.local_addr().unwrap());
    let lose = Arc::new(AtomicUsize::new(response));
    tokio::spawn(proxy(listener, cluster.endpoint(0).to_owned(), lose.clone()));
    let output = run(&Vec::from_iter(line.split(' ')));
    assert_eq!(lose.load(Ordering::SeqCst), 0, "response {response} was lost: {output:?}");
    output
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kv_put_is_done_once_whichever_response_is_lost() {
    let cluster = Cluster::start(&steady().nodes(1));
    for response in [LOGGED_IN, SESSION_OPENED, WRITE_DONE] {
        let output = run_and_lose(&cluster, "kv put k v", response).await;
        assert!(output.status.success(), "{output:?}");
    }
    assert_eq!(cluster.client(&[0], TIMEOUT).get("k").await.unwrap().unwrap().version, 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_write_does_not_count_twice_for_a_quota() {
    let cluster = Cluster::start(&steady().nodes(1).flags(&["--quota-backend-bytes", "120000"]));
    let output =
        run_and_lose(&cluster, &format!("kv put k {}", "x".repeat(80_000)), WRITE_DONE).await;
    assert!(output.status.success(), "{output:?}");
    // No alarm was raised.
    cluster.run("kv put small 1");
}

#[test]
fn a_repeated_write_gets_its_response_although_the_disk_is_low() {
    if !SmallDisk::is_possible_or_skip() {
        return;
    }
    let reserve = ["--disk-reserve-bytes", "67108864", "--segment-bytes", "1048576"];
    let cluster = Cluster::start(&steady().nodes(1).small_disks(128 << 20).flags(&reserve));
    let web = Web::as_root(cluster.endpoint(0));
    let opened = web.with("quorate-write", "open").send("POST /v3/maintenance/status", "{}");
    let session = opened.headers["quorate-write"].to_str().unwrap();
    let put = |web: &Web| web.send("POST /v3/kv/put", r#"{"key": "aw==", "value": "dg=="}"#).status;
    let numbered = |number: u32| web.with("quorate-write", &format!("{session}/{number}/0"));
    assert_eq!(put(&numbered(1)), 200);

    cluster[0].disk().occupy(80 << 20);
    wait_until("writes are refused", || put(&web) != 200);
    assert_eq!(put(&numbered(1)), 200);
    assert_ne!(put(&numbered(2)), 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delete_whose_response_was_not_kept_is_not_reported_as_rejected() {
    let cluster = Cluster::start(&steady().nodes(1));
    let client = cluster.client(&[0], TIMEOUT);
    client.put("k", "x".repeat(300_000)).await.unwrap();
    let output = run_and_lose(&cluster, "kv delete k --prev", WRITE_DONE).await;
    assert_eq!(client.get("k").await.unwrap(), None);
    assert_eq!(output.status.code(), Some(4), "{output:?}");
}

#[test]
fn kv_put_counts_as_one_request_for_a_quota() {
    let cluster = Cluster::start(&steady().nodes(1));
    cluster.run("keyspace create slow --level linearizable --quota-requests-per-s 3");
    for _ in 0..3 {
        cluster.run("kv put k v --keyspace slow");
    }
}
