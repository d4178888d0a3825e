//! The parsers of this crate, without a connection and a node. The fuzz targets in `testing/fuzz`
//! call them.

use futures_util::FutureExt;
use http::{HeaderMap, HeaderValue};
use http_body::Frame;
use http_body_util::StreamBody;
use quorate_front_end::etcd::convert;
use quorate_front_end::grpc::{self, CallError, Messages, PREFIX_LEN_BYTES};
use quorate_kv::TxnRequest;
use quorate_types::Bytes;

const MESSAGE_LEN_MAX_BYTES: usize = 2 << 20;

/// The messages before the first error, in a body that arrives in chunks and may be compressed with
/// gzip.
#[must_use]
pub fn grpc_messages(body: &[u8], chunk_len_bytes: usize) -> Vec<Bytes> {
    let frame = |chunk| Ok::<_, CallError>(Frame::data(Bytes::copy_from_slice(chunk)));
    let body = StreamBody::new(futures_util::stream::iter(body.chunks(chunk_len_bytes).map(frame)));
    let mut headers = HeaderMap::new();
    headers.insert("grpc-encoding", HeaderValue::from_static("gzip"));
    let mut messages = Messages::new(body, MESSAGE_LEN_MAX_BYTES).encoded(&headers);
    std::iter::from_fn(|| messages.next().now_or_never()?.ok()?).collect()
}

/// The message for a request to the JSON gateway, if it is valid. `path` is the part after `/v3/`.
#[must_use]
pub fn from_json(path: &str, body: &[u8]) -> Option<Bytes> {
    Some(crate::json_api::frame_of(path, body)?.slice(PREFIX_LEN_BYTES..))
}

/// The transaction in a message, if it is valid.
#[must_use]
pub fn transaction(message: Bytes) -> Option<TxnRequest> {
    convert::txn_request(grpc::decode(message).ok()?).ok()
}
