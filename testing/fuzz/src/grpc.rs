//! The body of a call of the etcd API. Its messages are decoded, and transactions are applied to a
//! store.
//!
//! The first byte selects the form of the rest.

use crate::repository::{self, NUMBERS};
use flate2::Compression;
use flate2::write::GzEncoder;
use prost::Message;
use quorate_api::fuzzing;
use quorate_kv::{Command, Envelope, Kv};
use quorate_proto::etcdserverpb as pb;
use quorate_table::MemoryTables;
use quorate_types::{Bytes, LeaseId, Term};
use std::io::Write;

/// Messages with their prefixes, which may be compressed.
const FRAMES: u8 = 0;
/// A single message without a prefix.
const MESSAGE: u8 = 1;
/// A path of the JSON gateway, a space, and the body.
const JSON: u8 = 2;

pub(crate) fn run(input: &[u8]) {
    let messages = match input.split_first() {
        Some((&FRAMES, body)) => {
            let whole = fuzzing::grpc_messages(body, usize::MAX);
            assert_eq!(
                whole,
                fuzzing::grpc_messages(body, 3),
                "the messages depend on how their bytes arrive"
            );
            whole
        }
        Some((&MESSAGE, message)) => vec![Bytes::copy_from_slice(message)],
        Some((&JSON, request)) => from_json(request).into_iter().collect(),
        _ => return,
    };
    for message in messages {
        drop(pb::WatchRequest::decode(message.clone()));
        if let Some(request) = fuzzing::transaction(message) {
            execute(&request);
        }
    }
}

fn from_json(request: &[u8]) -> Option<Bytes> {
    let (path, body) = request.split_at(request.iter().position(|byte| *byte == b' ')?);
    fuzzing::from_json(str::from_utf8(path).ok()?, body)
}

/// Executes a transaction three times, so that it finds its own keys.
fn execute(request: &quorate_kv::TxnRequest) {
    if quorate_kv::validate_txn(request).is_err() {
        return;
    }
    let mut kv = Kv::open(Box::new(MemoryTables::new())).expect("the tables are empty");
    let grant = Command::LeaseGrant { id: LeaseId(1), ttl_s: 10 };
    for command in std::iter::once(grant).chain(vec![Command::Txn(request.clone()); 3]) {
        let entry = Envelope::decode(Envelope::from(command).encode())
            .expect("a follower can read the log");
        kv.apply(kv.applied().0.next(), Term(1), Some(&entry)).expect("memory does not fail");
    }
    let view = kv.commit().expect("memory does not fail").view;
    quorate_kv::verify(&view).expect("the store is intact");
    if quorate_kv::is_read_only(request) {
        drop(view.read_txn(request, quorate_kv::Cost::ANY));
    }
}

const REQUESTS: [&str; 6] = [
    r#"kv/txn {"compare":[{"key":"YQ==","range_end":"eg==","target":"MOD","result":"LESS","mod_revision":3}],
        "success":[{"request_put":{"key":"YQ==","value":"MQ==","lease":1}},{"request_put":{"key":"Yg=="}}],
        "failure":[{"request_delete_range":{"key":"YQ==","range_end":"AA==","prev_kv":true}}]}"#,
    r#"kv/txn {"success":[{"request_put":{"key":"YQ==","prev_kv":true}},{"request_txn":{"success":[{"request_range":
        {"key":"AA==","range_end":"AA==","limit":1,"revision":1,"sort_order":2,"sort_target":4,"min_mod_revision":1,
        "max_create_revision":9,"keys_only":true}}]}}]}"#,
    r#"kv/txn {"compare":[{"key":"YQ==","target":"VALUE","value":"MQ=="},{"key":"YQ==","target":4,"lease":1}],
        "success":[{"request_put":{"key":"YQ==","ignore_value":true,"ignore_lease":true}}],
        "failure":[{"request_put":{"key":"YQ==","value":"MQ==","lease":1}}]}"#,
    r#"watch {"create_request":{"key":"YQ==","filters":["NOPUT",1],"start_revision":"2"}}"#,
    r#"auth/role/grant {"name":"a","perm":{"permType":"READ","key":"YQ=="}}"#,
    r#"cluster/member/add {"peerURLs":["http://a:1"],"isLearner":true}"#,
];

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let frame = |flag: u8, message: &[u8]| {
        [&[flag], &(message.len() as u32).to_be_bytes()[..], message].concat()
    };
    let mut seeds = Vec::new();
    for request in REQUESTS {
        let message = from_json(request.as_bytes()).expect("the seed is valid");
        let mut gzip = GzEncoder::new(Vec::new(), Compression::default());
        let compressed =
            gzip.write_all(&message).and_then(|()| gzip.finish()).expect("memory does not fail");
        seeds.push([vec![FRAMES], frame(0, &message), frame(1, &compressed)].concat());
        seeds.push([&[MESSAGE], &message[..]].concat());
        seeds.push([&[JSON], request.as_bytes()].concat());
    }
    seeds
}

pub(crate) fn words() -> Vec<String> {
    repository::words(&format!(
        r#"{NUMBERS} null true [] {{}} "count_only": "version": "create_revision": "AA==""#
    ))
}
