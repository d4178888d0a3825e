//! The KV service.

use super::convert;
use crate::budget::Permit;
use crate::error;
use crate::failure::Effect;
use crate::grpc::{CallError, Reply};
use crate::requests::call::Rpc;
use crate::requests::large_requests::{RangeReading, ReadFailure, Reading, SMALL};
use quorate_kv::{Command, Cost, Need, Operation, Outcome, ReadError, Refusal, TxnRequest, View};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_types::Revision;
use std::sync::Arc;

pub(super) async fn put(call: Rpc, request: pb::PutRequest) -> Result<Reply, CallError> {
    let done = call.execute(Command::Put(convert::put_request(request))).await?;
    let Outcome::Put { prev_kv } = done.outcome else { unreachable!("a put has a put's outcome") };
    let reply =
        call.reply(&convert::put_response(call.header(done.revision), prev_kv), done.index)?;
    Ok(Reply { permit: done.permit, ..reply })
}

pub(super) async fn delete_range(
    call: Rpc,
    request: pb::DeleteRangeRequest,
) -> Result<Reply, CallError> {
    let done = call.execute(Command::Delete(convert::delete_request(request))).await?;
    let Outcome::Delete { deleted, prev_kvs } = done.outcome else {
        unreachable!("a deletion has a deletion's outcome")
    };
    respond(call, done.permit, move |call| {
        call.reply(
            &convert::delete_response(call.header(done.revision), deleted, prev_kvs),
            done.index,
        )
    })
    .await
}

/// Encodes the response of a write, on a separate thread if it is large.
async fn respond(
    call: Rpc,
    permit: Option<Permit>,
    encode: impl FnOnce(&Rpc) -> Result<Reply, CallError> + Send + 'static,
) -> Result<Reply, CallError> {
    let is_large =
        permit.as_ref().is_some_and(|permit| permit.len_bytes() > SMALL.response_len_bytes);
    let encode = move || encode(&call).map(|reply| Reply { permit, ..reply });
    if !is_large {
        return encode();
    }
    let encoded = tokio::task::spawn_blocking(encode).await;
    encoded.map_err(|_| {
        CallError::unavailable("the write was applied, but its response cannot be encoded")
            .with_effect(Effect::Applied)
    })?
}

/// Deviation: `physical` does not wait until the space is free. Compacted revisions cannot be read
/// in any case.
pub(super) async fn compact(call: Rpc, request: pb::CompactionRequest) -> Result<Reply, CallError> {
    let done = call.execute(Command::Compact { revision: Revision(request.revision) }).await?;
    let response = pb::CompactionResponse { header: Some(call.header(done.revision)) };
    call.reply(&response, done.index)
}

pub(super) async fn range(call: Rpc, request: pb::RangeRequest) -> Result<Reply, CallError> {
    let serializable = request.serializable;
    let request = convert::range_request(request)?;
    quorate_kv::validate_range(&request).map_err(error::refusal)?;
    let view = call.view(serializable).await?;
    call.permit(&view, &[Need::Anybody, Need::Read(&request.range)])?;
    call.count_key(&request.range.key);
    let call = Arc::new(call);
    let revision = view.revision();
    let index = view.applied().0;
    let own = call.clone();
    let convert =
        move |response| own.reply(&convert::range_response(own.header(revision), response), index);
    call.respond(RangeReading { view, request, convert }).await
}

pub(super) async fn txn(call: Rpc, request: pb::TxnRequest) -> Result<Reply, CallError> {
    let serializable = is_serializable(&request);
    let request = convert::txn_request(request)?;
    if !quorate_kv::has_at_most(&request, call.server.options.txn_operations_max) {
        return Err(error::refusal(Refusal::TooManyOperations));
    }
    if quorate_kv::is_read_only(&request) {
        return read_txn(call, request, serializable).await;
    }
    refuse_conditions(&call, &request)?;
    let done = call.execute(Command::Txn(request)).await?;
    let Outcome::Txn(response) = done.outcome else {
        unreachable!("a transaction has a transaction's outcome")
    };
    respond(call, done.permit, move |call| {
        call.reply(&convert::txn_response(call.header(done.revision), response), done.index)
    })
    .await
}

async fn read_txn(call: Rpc, request: TxnRequest, serializable: bool) -> Result<Reply, CallError> {
    quorate_kv::validate_txn(&request).map_err(error::refusal)?;
    let view = call.view(serializable).await?;
    call.permit(&view, &quorate_kv::txn_needs(&request))?;
    let call = Arc::new(call);
    call.respond(TxnReading { call: call.clone(), view, request }).await
}

struct TxnReading {
    call: Arc<Rpc>,
    view: Arc<View>,
    request: TxnRequest,
}

impl Reading for TxnReading {
    type Output = Reply;

    fn measure(&self, limit: Cost) -> Result<Cost, ReadError> {
        self.view.cost(&Command::Txn(self.request.clone()), limit)
    }

    fn run(&self, max_cost: Cost) -> Result<Reply, ReadFailure> {
        let TxnReading { call, view, request } = self;
        let response =
            convert::txn_response(call.header(view.revision()), view.read_txn(request, max_cost)?);
        Ok(call.reply(&response, view.applied().0)?)
    }
}

fn refuse_conditions(call: &Rpc, request: &TxnRequest) -> Result<(), CallError> {
    if has_compare(request) { allow_conditions(call) } else { Ok(()) }
}

/// Conditional writes need a linearizable keyspace.
pub(super) fn allow_conditions(call: &Rpc) -> Result<(), CallError> {
    let keyspace = &call.served.keyspace;
    let level = keyspace.level();
    if level.allows_conditional_writes() {
        return Ok(());
    }
    Err(CallError::failed_precondition(format!(
        "keyspace \"{}\" is {level}: a conditional write needs a linearizable keyspace, because the client may have read stale \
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
