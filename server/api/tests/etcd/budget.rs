//! Requests that need more than their first reservation, or more than the node allows.

use super::{all, get, put, serve_with};
use quorate_api::ServerOptions;
use quorate_driver::Quorate;
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_redis_server::Memory;
use quorate_types::Bytes;
use tonic::{Code, Status};

fn txn(requests: Vec<Request>) -> pb::TxnRequest {
    let success =
        requests.into_iter().map(|request| pb::RequestOp { request: Some(request) }).collect();
    pb::TxnRequest { success, ..Default::default() }
}

fn check_refused<T>(response: Result<T, Status>, text: &str) {
    let status = response.map(drop).unwrap_err();
    assert!(
        status.code() == Code::InvalidArgument && status.message().contains(text),
        "{status:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_requests_are_served_up_to_the_limit_of_the_node() {
    let node = Quorate::in_memory().unwrap();
    let options =
        ServerOptions { memory: Memory::with_pool(192 << 20), ..ServerOptions::default() };
    let front = serve_with(node.handle().clone(), options).await;
    let mut kv = KvClient::new(front.channel().await).max_decoding_message_size(usize::MAX);
    let value = Bytes::from(vec![1; 1 << 20]);
    for number in 10..80 {
        node.put(format!("k{number}"), value.clone()).await.unwrap();
    }
    // With these, the average says nothing about the others.
    for number in 0..700 {
        node.put(format!("s{number}"), "").await.unwrap();
    }
    let page = pb::RangeRequest { limit: 8, ..all() };
    assert_eq!(kv.range(page.clone()).await.unwrap().into_inner().kvs.len(), 8);
    check_refused(kv.range(all()).await, "more than the 128 MiB");
    let write = Request::RequestPut(put("x", "1"));
    let read = Request::RequestRange(page);
    check_refused(kv.txn(txn(vec![read.clone(); 20])).await, "more than the 128 MiB");
    check_refused(
        kv.txn(txn([vec![write.clone()], vec![read.clone(); 20]].concat())).await,
        "nothing was changed",
    );
    let delete = |end: &'static str| pb::DeleteRangeRequest {
        key: "k".into(),
        range_end: end.into(),
        prev_kv: true,
    };
    check_refused(kv.delete_range(delete("l")).await, "more than the 128 MiB");
    assert_eq!(kv.range(get("x")).await.unwrap().into_inner().count, 0);
    assert_eq!(kv.txn(txn(vec![write, read])).await.unwrap().into_inner().responses.len(), 2);
    assert_eq!(
        kv.range(get("x")).await.unwrap().into_inner().kvs[0].version,
        1,
        "it was applied once"
    );
    assert_eq!(kv.delete_range(delete("k2")).await.unwrap().into_inner().prev_kvs.len(), 10);
    front.close().await;
    node.close().await;
}
