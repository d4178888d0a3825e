//! Streams a range in chunks: in key order, without overlaps, and all from one revision.

use super::convert;
use crate::budget::UNKNOWN_LEN_BYTES;
use crate::error;
use crate::grpc::{CallError, Incoming, Messages, Responses, Streamed, decode, encode};
use crate::requests::call::Rpc;
use crate::requests::large_requests::SMALL_ROWS;
use prost::Message;
use quorate_kv::{
    Cost, Need, RangeRequest, RangeResponse, ReadError, Refusal, SortOrder, SortTarget, View,
};
use quorate_proto::etcdserverpb as pb;
use quorate_types::Bytes;
use std::sync::Arc;

/// The number of rows in the first chunk. Later ones have half or twice as many as the previous
/// one, to approach the maximum request size.
const FIRST_ROWS: u64 = 10;

pub(super) async fn range_stream(
    call: Rpc,
    mut messages: Messages<Incoming>,
) -> Result<Streamed, CallError> {
    let request: pb::RangeRequest = decode(messages.only().await?)?;
    let serializable = request.serializable;
    let request = convert::range_request(request)?;
    quorate_kv::validate_range(&request).map_err(error::refusal)?;
    if !is_in_key_order(&request) {
        return Err(CallError::unimplemented(
            "etcdserver: a range stream supports only the order by key, and no filters",
        ));
    }
    let view = call.view(serializable).await?;
    call.permit(&view, &[Need::Anybody, Need::Read(&request.range)])?;
    let server = call.server.clone();
    let (responses, streamed) =
        Streamed::channel(call.server.outbox(), call.revoked(Some(request.range.clone())));
    let paging = Paging::new(call, view, request);
    tokio::spawn(server.fairly(async move {
        if let Err(status) = paging.run(&responses).await {
            // The client may have disconnected.
            let _ = responses.send(Err(status)).await;
        }
    }));
    Ok(streamed)
}

fn is_in_key_order(request: &RangeRequest) -> bool {
    request.sort_target == SortTarget::Key
        && request.sort_order != SortOrder::Descend
        && !request.has_filter()
}

struct Paging {
    call: Rpc,
    view: Arc<View>,
    /// The remaining range.
    request: RangeRequest,
    /// The remaining limit.
    left: u64,
    /// The number of rows in the next chunk.
    rows: u64,
    /// The number of keys in the whole range, once it is known.
    count: Option<i64>,
}

impl Paging {
    fn new(call: Rpc, view: Arc<View>, request: RangeRequest) -> Self {
        let left = u64::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(u64::MAX);
        Paging { call, view, request, left, rows: FIRST_ROWS, count: None }
    }

    async fn run(mut self, responses: &Responses) -> Result<(), CallError> {
        loop {
            // A chunk is about as long as the largest request. Its length is known after the read.
            let len_bytes = self.call.server.options.max_request_len_bytes.min(UNKNOWN_LEN_BYTES);
            let Ok(permit) = responses.capacity(len_bytes).await else { return Ok(()) };
            let reading = tokio::task::spawn_blocking(move || {
                let chunk = self.next();
                (self, chunk)
            });
            let chunk;
            (self, chunk) =
                reading.await.map_err(|_| CallError::internal("the read failed on this member"))?;
            let (frame, is_last) = chunk?;
            if responses.send_in(permit, frame).await.is_err() || is_last {
                return Ok(());
            }
        }
    }

    /// The next chunk, and whether it is the last one.
    fn next(&mut self) -> Result<(Bytes, bool), CallError> {
        let mut chunk = self.read().map_err(|refused| error::read(&refused))?;
        let count = *self.count.get_or_insert(chunk.count);
        self.left -= (chunk.kvs.len() as u64).min(self.left);
        let is_last = !chunk.more || self.left == 0 || self.request.range.is_one_key();
        if let Some(last) = chunk.kvs.last().filter(|_| !is_last) {
            self.request.range.key = [&last.key[..], &[0]].concat().into();
            // The remaining range starts after the last key.
        }
        chunk.count = count;
        let header = self.call.header(self.view.revision());
        let mut response = convert::range_response(header, chunk);
        if !is_last {
            response = pb::RangeResponse { header: None, more: false, count: 0, ..response };
        }
        let response = pb::RangeStreamResponse { range_response: Some(response) };
        self.adapt(response.encoded_len());
        Ok((encode(&response)?, is_last))
    }

    /// Reads fewer rows if they are much larger than the previous ones.
    fn read(&mut self) -> Result<RangeResponse, ReadError> {
        loop {
            let rows = self.rows.min(self.left);
            self.request.limit = i64::try_from(rows).unwrap_or(i64::MAX);
            let len_max_bytes = 2 * self.call.server.options.max_request_len_bytes as u64;
            let response_len_bytes = if rows > 1 { len_max_bytes } else { u64::MAX };
            match self.view.range_within(&self.request, Cost { response_len_bytes, ..Cost::ANY }) {
                Err(ReadError::Refused(Refusal::NeedsLargerBudget)) => self.rows = rows.div_ceil(4),
                read => return read,
            }
        }
    }

    fn adapt(&mut self, len_bytes: usize) {
        let wanted = self.call.server.options.max_request_len_bytes;
        if len_bytes > wanted {
            self.rows = (self.rows / 2).max(1);
        } else if len_bytes < wanted / 2 {
            self.rows = (self.rows * 2).min(SMALL_ROWS);
        }
    }
}
