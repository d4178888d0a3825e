//! A greedy client must not starve a client with small requests.

use super::outside::http_get;
use super::{Front, all, get, put, serve_with};
use quorate_api::{ServerOptions, WRITE_OVERHEAD_LEN_BYTES};
use quorate_driver::Quorate;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::watch_client::WatchClient;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_redis_server::Memory;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Code, Request, Streaming};
use tonic_prost::ProstCodec;

const KEYS: usize = 3000;
const GREEDY_READERS: usize = 16;
const GREEDY_WATCHERS: usize = 2000;
const GREEDY_WRITES: usize = 300;
const SMALL_ROUNDS: usize = 50;

async fn start(options: ServerOptions) -> (Quorate, Front) {
    let node = Quorate::in_memory().unwrap();
    let front = serve_with(node.handle().clone(), options).await;
    for keyspace in node.handle().keyspaces() {
        keyspace.first_shard().status().wait_for(|status| status.leader.is_some()).await.unwrap();
    }
    (node, front)
}

fn with_pool(len_bytes: usize) -> ServerOptions {
    ServerOptions { memory: Memory::with_pool(len_bytes), ..ServerOptions::default() }
}

type WatchSender = mpsc::Sender<pb::WatchRequest>;

async fn watch(
    front: &Front,
) -> Result<(WatchSender, Streaming<pb::WatchResponse>), tonic::Status> {
    let mut client = WatchClient::new(front.channel().await);
    open(&mut client).await
}

async fn open(
    client: &mut WatchClient<Channel>,
) -> Result<(WatchSender, Streaming<pb::WatchResponse>), tonic::Status> {
    let (sender, requests) = mpsc::channel(16);
    let responses = client.watch(ReceiverStream::new(requests)).await?.into_inner();
    Ok((sender, responses))
}

fn create(key: &'static str) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest { key: key.into(), ..Default::default() };
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_greedy_client_starves_nobody() {
    // Memory for one large response at a time.
    let (node, front) = start(with_pool(12 << 20)).await;
    let mut small = KvClient::new(front.channel().await);
    for n in 0..KEYS {
        let value =
            pb::PutRequest { key: format!("k{n}").into(), value: "v".into(), ..Default::default() };
        small.put(value).await.unwrap();
    }
    small.put(put("small", "0")).await.unwrap();
    let greedy = KvClient::new(front.channel().await);
    let stop = Arc::new(AtomicBool::new(false));
    let served = Arc::new(AtomicUsize::new(0));
    let readers: Vec<_> = (0..GREEDY_READERS)
        .map(|_| {
            let mut greedy = greedy.clone();
            let stop = stop.clone();
            let served = served.clone();
            tokio::spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    assert_eq!(greedy.range(all()).await.unwrap().into_inner().kvs.len(), KEYS + 1);
                    served.fetch_add(1, Ordering::Relaxed);
                }
            })
        })
        .collect();
    let (sender, mut responses) = watch(&front).await.unwrap();
    let watching = tokio::spawn(async move {
        for _ in 0..GREEDY_WATCHERS {
            sender.send(create("small")).await.unwrap();
        }
        let mut created = 0;
        while created < GREEDY_WATCHERS {
            created += usize::from(responses.message().await.unwrap().unwrap().created);
        }
        // From here on, it reads no responses.
        (sender, responses)
    });
    let held = watching.await.unwrap();
    let (small_sender, mut events) = watch(&front).await.unwrap();
    small_sender.send(create("small")).await.unwrap();
    assert!(events.message().await.unwrap().unwrap().created);
    for _ in 0..SMALL_ROUNDS {
        let written =
            small.put(put("small", "1")).await.unwrap().into_inner().header.unwrap().revision;
        let read = small.range(get("small")).await.unwrap().into_inner();
        assert_eq!(read.kvs[0].mod_revision, written);
        let responses = events.message().await.unwrap().unwrap();
        assert_eq!(responses.events[0].kv.as_ref().unwrap().mod_revision, written);
    }
    // Its large reads get their turns, too.
    assert_eq!(small.range(all()).await.unwrap().into_inner().kvs.len(), KEYS + 1);
    stop.store(true, Ordering::Relaxed);
    for reader in readers {
        reader.await.unwrap();
    }
    assert!(served.load(Ordering::Relaxed) > 0, "the greedy one is served too");
    drop((held, events, small_sender));
    front.close().await;
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_are_taken_in_turns() {
    // Memory for two small writes at a time.
    let write_budget_len_bytes = 3 * WRITE_OVERHEAD_LEN_BYTES;
    let (node, front) =
        start(ServerOptions { write_budget_len_bytes, ..ServerOptions::default() }).await;
    let greedy = KvClient::new(front.channel().await);
    let mut small = KvClient::new(front.channel().await);
    small.put(put("small", "0")).await.unwrap();
    let (done, mut written) = mpsc::channel(GREEDY_WRITES);
    for _ in 0..GREEDY_WRITES {
        let mut greedy = greedy.clone();
        let done = done.clone();
        tokio::spawn(async move {
            greedy.put(put("greedy", "1")).await.unwrap();
            done.send(()).await.unwrap();
        });
    }
    written.recv().await.unwrap();
    small.put(put("small", "1")).await.unwrap();
    let before = small.range(get("greedy")).await.unwrap().into_inner().kvs[0].version;
    assert!(
        usize::try_from(before).unwrap() < GREEDY_WRITES,
        "the small write did not wait for all of the other's"
    );
    for _ in 1..GREEDY_WRITES {
        written.recv().await.unwrap();
    }
    front.close().await;
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_one_client_may_have_is_bounded() {
    let options =
        ServerOptions { client_streams_max: 1, client_watchers_max: 2, ..ServerOptions::default() };
    let (node, front) = start(options).await;
    let mut client = WatchClient::new(front.channel().await);
    let (sender, mut responses) = open(&mut client).await.unwrap();
    let refused = open(&mut client).await.unwrap_err();
    assert_eq!(
        (refused.code(), refused.message()),
        (Code::ResourceExhausted, "etcdserver: too many requests")
    );
    assert!(watch(&front).await.is_ok(), "another client has its own");
    for _ in 0..3 {
        sender.send(create("k")).await.unwrap();
    }
    let mut next = async || responses.message().await.unwrap().unwrap();
    assert_eq!([next().await.watch_id, next().await.watch_id], [0, 1]);
    let refused = next().await;
    assert_eq!(refused.cancel_reason, "etcdserver: the client has too many watchers");
    assert!(refused.created && refused.canceled, "in its turn, as other refusals");
    let cancel = pb::WatchCancelRequest { watch_id: 0 };
    let cancel = pb::WatchRequest { request_union: Some(RequestUnion::CancelRequest(cancel)) };
    sender.send(cancel).await.unwrap();
    assert!(next().await.canceled);
    sender.send(create("k")).await.unwrap();
    let created = next().await;
    assert!(created.created && !created.canceled, "one that has ended frees its slot");
    drop((sender, responses));
    front.close().await;
    node.close().await;
}

/// Sends a range of one key whose response is read only as far as the first window, 64 KiB.
async fn unread(channel: &Channel, key: &'static str) -> Streaming<pb::RangeResponse> {
    let mut grpc = tonic::client::Grpc::new(channel.clone());
    grpc.ready().await.unwrap();
    let codec = ProstCodec::<pb::RangeRequest, pb::RangeResponse>::default();
    let path = PathAndQuery::from_static("/etcdserverpb.KV/Range");
    grpc.server_streaming(Request::new(get(key)), path, codec).await.unwrap().into_inner()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_responses_take_their_clients_share_and_no_more() {
    // A client's share is less than two responses.
    let (node, front) = start(with_pool(12 << 20)).await;
    let mut small = KvClient::new(front.channel().await);
    let value = vec![b'v'; 1 << 20].into();
    small.put(pb::PutRequest { key: "large".into(), value, ..Default::default() }).await.unwrap();
    small.put(put("small", "1")).await.unwrap();
    let address = Channel::from_shared(format!("http://{}", front.address)).unwrap();
    let greedy = address.initial_stream_window_size(1 << 16).connect().await.unwrap();
    let first = unread(&greedy, "large").await;
    let mut second = pin!(unread(&greedy, "large"));
    for _ in 0..SMALL_ROUNDS {
        tokio::select! {
            biased;
            _ = &mut second => panic!("the first response is still in memory"),
            read = small.range(get("small")) => assert_eq!(read.unwrap().into_inner().count, 1),
        }
    }
    drop(first);
    let read = second.await.message().await.unwrap().unwrap();
    assert_eq!(read.kvs[0].value.len(), 1 << 20);
    front.close().await;
    node.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_that_is_not_read_ends_and_can_be_resumed() {
    let watch_read_timeout = Duration::from_millis(50);
    let (node, front) =
        start(ServerOptions { watch_read_timeout, ..ServerOptions::default() }).await;
    let address = Channel::from_shared(format!("http://{}", front.address)).unwrap();
    let channel = address.initial_stream_window_size(1 << 16).connect().await.unwrap();
    let (_sender, mut responses) = {
        let mut client = WatchClient::new(channel);
        let (sender, responses) = open(&mut client).await.unwrap();
        sender.send(create("k")).await.unwrap();
        (sender, responses)
    };
    assert!(responses.message().await.unwrap().unwrap().created);
    let mut writer = KvClient::new(front.channel().await);
    for _ in 0..4 {
        let value = vec![b'v'; 1 << 20].into();
        writer.put(pb::PutRequest { key: "k".into(), value, ..Default::default() }).await.unwrap();
    }
    while !http_get(front.address, "/metrics").await.1.contains("quorate_watch_streams 0") {
        tokio::task::yield_now().await;
    }
    let mut seen = 0;
    let ended = loop {
        match responses.message().await {
            Ok(message) => seen += message.unwrap().events.len(),
            Err(status) => break status,
        }
    };
    assert_eq!(ended.code(), Code::Unavailable, "etcd clients resume after this");
    assert!((1..4).contains(&seen), "{seen}");
    front.close().await;
    node.close().await;
}

#[tokio::test]
async fn clients_that_send_slowly_do_not_make_a_node_look_broken() {
    // Memory for fewer requests than these.
    let (node, front) = start(with_pool(4 << 20)).await;
    let head = "PUT /v1/limits/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n";
    let mut slow = Vec::new();
    for _ in 0..40 {
        let mut client = TcpStream::connect(front.address).await.unwrap();
        client.write_all(head.as_bytes()).await.unwrap();
        slow.push(client);
    }
    let mut responses = [0; 12];
    slow[0].read_exact(&mut responses).await.unwrap();
    assert_eq!(&responses, b"HTTP/1.1 100", "the request has its memory, and waits for the body");
    for check in ["/health", "/livez", "/readyz"] {
        assert_eq!(http_get(front.address, check).await.0, 200, "{check}");
    }
    drop(slow);
    front.close().await;
    node.close().await;
}
