//! The KV service.

use super::convert;
use crate::budget::{Permit, UNKNOWN_LEN_BYTES};
use crate::call::Rpc;
use crate::error;
use crate::grpc::{Reply, Status};
use crate::large::{answer_len_bytes, large_rows, large_rows_deleted};
use quorate_kv::{Command, Need, Operation, Outcome, RangeRequest, Refusal, TxnRequest, View};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_types::Revision;
use std::sync::Arc;

pub(super) async fn put(call: Rpc, request: pb::PutRequest) -> Result<Reply, Status> {
    let done = call.execute(Command::Put(convert::put_request(request))).await?;
    let Outcome::Put { prev_kv } = done.outcome else { unreachable!("a put has a put's outcome") };
    call.reply(&convert::put_response(call.header(done.revision), prev_kv), done.index)
}

pub(super) async fn delete_range(call: Rpc, request: pb::DeleteRangeRequest) -> Result<Reply, Status> {
    let request = convert::delete_request(request);
    let permit =
        room_for_read(&call, large_rows_deleted(&call.served.keyspace.local_view(), &request)).await?;
    let done = call.execute(Command::Delete(request)).await?;
    let Outcome::Delete { deleted, prev_kvs } = done.outcome else {
        unreachable!("a deletion has a deletion's outcome")
    };
    let response = convert::delete_response(call.header(done.revision), deleted, prev_kvs);
    call.reply(&response, done.index).map(|reply| Reply { permit, ..reply })
}

/// Waits for memory, if the response of a write also contains much data.
async fn room_for_read(call: &Rpc, large: Option<u64>) -> Result<Option<Permit>, Status> {
    let Some(rows) = large else { return Ok(None) };
    let len_bytes = answer_len_bytes(&call.served.keyspace.local_view(), rows);
    call.room(&call.server.reads, len_bytes).await.map(Some)
}

/// Deviation: `physical` does not wait until the space is free. Compacted revisions cannot be read in any case.
pub(super) async fn compact(call: Rpc, request: pb::CompactionRequest) -> Result<Reply, Status> {
    let done = call.execute(Command::Compact { revision: Revision(request.revision) }).await?;
    let response = pb::CompactionResponse { header: Some(call.header(done.revision)) };
    call.reply(&response, done.index)
}

pub(super) async fn range(call: Rpc, request: pb::RangeRequest) -> Result<Reply, Status> {
    let serializable = request.serializable;
    let request = convert::range_request(request)?;
    quorate_kv::validate_range(&request).map_err(error::refusal)?;
    let view = call.view(serializable).await?;
    call.permit(&view, &[Need::Anybody, Need::Read(&request.range)])?;
    let large = large_rows(&view, &request);
    read(call, view, large, move |call, view| answer_range(call, view, &request)).await
}

fn answer_range(call: &Rpc, view: &View, request: &RangeRequest) -> Result<Reply, Status> {
    let response = view.range(request).map_err(|refused| error::read(&refused))?;
    let response = convert::range_response(call.header(view.revision()), response);
    call.reply(&response, view.applied().0)
}

pub(super) async fn txn(call: Rpc, request: pb::TxnRequest) -> Result<Reply, Status> {
    let serializable = is_serializable(&request);
    let request = convert::txn_request(request)?;
    if !quorate_kv::has_at_most(&request, call.server.options.txn_operations_max) {
        return Err(error::refusal(Refusal::TooManyOperations));
    }
    if quorate_kv::is_read_only(&request) {
        return read_txn(call, request, serializable).await;
    }
    refuse_conditions(&call, &request)?;
    let permit =
        room_for_read(&call, large_rows_of_txn(&call.served.keyspace.local_view(), &request)).await?;
    let done = call.execute(Command::Txn(request)).await?;
    let Outcome::Txn(response) = done.outcome else {
        unreachable!("a transaction has a transaction's outcome")
    };
    let response = convert::txn_response(call.header(done.revision), response);
    call.reply(&response, done.index).map(|reply| Reply { permit, ..reply })
}

async fn read_txn(call: Rpc, request: TxnRequest, serializable: bool) -> Result<Reply, Status> {
    quorate_kv::validate_txn(&request).map_err(error::refusal)?;
    let view = call.view(serializable).await?;
    call.permit(&view, &quorate_kv::txn_needs(&request))?;
    let large = large_rows_of_txn(&view, &request);
    read(call, view, large, move |call, view| {
        let response = view.read_txn(&request).map_err(|refused| error::read(&refused))?;
        let response = convert::txn_response(call.header(view.revision()), response);
        call.reply(&response, view.applied().0)
    })
    .await
}

/// Reads as soon as there is memory for the response. Large reads run on a separate thread.
pub(super) async fn read(
    call: Rpc,
    view: Arc<View>,
    large: Option<u64>,
    answer: impl FnOnce(&Rpc, &View) -> Result<Reply, Status> + Send + 'static,
) -> Result<Reply, Status> {
    let Some(rows) = large else {
        // The size is known after the read.
        let longest = call.server.options.max_request_len_bytes.min(UNKNOWN_LEN_BYTES) as u64;
        let permit = call.room(&call.server.answers, longest).await?;
        return answer(&call, &view).map(|reply| Reply { permit: Some(permit), ..reply });
    };
    let permit = call.room(&call.server.reads, answer_len_bytes(&view, rows)).await?;
    let reading = tokio::task::spawn_blocking(move || answer(&call, &view));
    let reply = reading.await.map_err(|_| Status::internal("the read failed on this member"))?;
    reply.map(|reply| Reply { permit: Some(permit), ..reply })
}

fn refuse_conditions(call: &Rpc, request: &TxnRequest) -> Result<(), Status> {
    if has_compare(request) { allow_conditions(call) } else { Ok(()) }
}

/// Conditional writes need a linearizable keyspace.
pub(super) fn allow_conditions(call: &Rpc) -> Result<(), Status> {
    let keyspace = &call.served.keyspace;
    let level = keyspace.level();
    if level.allows_conditional_writes() {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "keyspace {:?} is {level}: a conditional write needs a linearizable keyspace, because the client may have read stale \
         data before",
        keyspace.name()
    )))
}

fn has_compare(request: &TxnRequest) -> bool {
    !request.compare.is_empty()
        || request.success.iter().chain(&request.failure).any(|operation| match operation {
            Operation::Txn(nested) => has_compare(nested),
            _ => false,
        })
}

/// Whether all ranges of a transaction may be stale. A transaction without ranges does not say so.
fn is_serializable(request: &pb::TxnRequest) -> bool {
    fn ranges(request: &pb::TxnRequest, of_all: &mut Vec<bool>) {
        for operation in request.success.iter().chain(&request.failure) {
            match &operation.request {
                Some(Request::RequestRange(range)) => of_all.push(range.serializable),
                Some(Request::RequestTxn(nested)) => ranges(nested, of_all),
                _ => {}
            }
        }
    }
    let mut of_all = Vec::new();
    ranges(request, &mut of_all);
    !of_all.is_empty() && of_all.into_iter().all(|serializable| serializable)
}

fn large_rows_of_txn(view: &View, request: &TxnRequest) -> Option<u64> {
    let operations = request.success.iter().chain(&request.failure);
    let rows = operations.filter_map(|operation| match operation {
        Operation::Range(range) => large_rows(view, range),
        Operation::Txn(nested) => large_rows_of_txn(view, nested),
        Operation::Delete(deletion) => large_rows_deleted(view, deletion),
        Operation::Put(_) => None,
    });
    rows.reduce(u64::saturating_add)
}
