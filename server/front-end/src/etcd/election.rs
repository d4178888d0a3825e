//! The Election service: the first one in the queue with the election's name is the leader, as long
//! as its key exists.
//!
//! The value of the key is what the leader proclaims. Calls of a leader contain the create revision
//! of its key, so they have no effect once the key has been replaced. Other systems can reject an
//! old leader by the same number.

use super::queue::{self, Candidate, QueuedKey, Seen};
use super::{convert::key_value, convert::lease_id, kv};
use crate::grpc::{CallError, Code, Reply};
use crate::requests::call::{Rpc, WriteOutcome};
use quorate_kv::{
    Command, Compare, CompareResult, CompareTarget, DeleteRequest, KeyRange, Need, Operation,
    Outcome, PutRequest, TxnRequest,
};
use quorate_node::RefusalCause;
use quorate_proto::v3electionpb as pb;

const NOT_LEADER: &str = "election: not leader";
const NO_LEADER: &str = "election: no leader";

pub(super) async fn campaign(call: Rpc, request: pb::CampaignRequest) -> Result<Reply, CallError> {
    let contender = Candidate {
        name: request.name,
        lease: request.lease,
        value: request.value,
        lost: NOT_LEADER,
    };
    queue::enter(call, contender, elected).await
}

fn elected(call: &Rpc, queued_key: &QueuedKey, seen: Seen) -> Result<Reply, CallError> {
    let leader = pb::LeaderKey {
        name: queued_key.name.clone(),
        key: queued_key.key.clone(),
        rev: queued_key.token.0,
        lease: queued_key.lease.0,
    };
    let header = Some(call.header(seen.revision));
    call.reply(&pb::CampaignResponse { header, leader: Some(leader) }, seen.index)
}

pub(super) async fn proclaim(call: Rpc, request: pb::ProclaimRequest) -> Result<Reply, CallError> {
    let leader = given(request.leader)?;
    let lease = lease_id(leader.lease);
    let put = PutRequest {
        key: leader.key.clone(),
        value: request.value,
        lease,
        ignore_lease: lease.is_none(),
        ..PutRequest::default()
    };
    let (done, is_leader) = as_leader(&call, &leader, Operation::Put(put)).await?;
    if !is_leader {
        return Err(CallError::new(Code::Unknown, NOT_LEADER).caused_by(RefusalCause::Client));
    }
    call.reply(&pb::ProclaimResponse { header: Some(call.header(done.revision)) }, done.index)
}

/// If the caller no longer leads, there is nothing to do.
pub(super) async fn resign(call: Rpc, request: pb::ResignRequest) -> Result<Reply, CallError> {
    let leader = given(request.leader)?;
    let delete = DeleteRequest { range: KeyRange::one(leader.key.clone()), prev_kv: false };
    let (done, _) = as_leader(&call, &leader, Operation::Delete(delete)).await?;
    call.reply(&pb::ResignResponse { header: Some(call.header(done.revision)) }, done.index)
}

pub(super) async fn leader(call: Rpc, request: pb::LeaderRequest) -> Result<Reply, CallError> {
    let view = call.view(false).await?;
    call.permit(&view, &[Need::Anybody, Need::Read(&queue::range(&request.name))])?;
    let (first, permit) = queue::first(&call, &view, &request.name, false).await?;
    let first = first
        .ok_or_else(|| CallError::new(Code::Unknown, NO_LEADER).caused_by(RefusalCause::Client))?;
    let header = Some(call.header(view.revision()));
    let reply =
        call.reply(&pb::LeaderResponse { header, kv: Some(key_value(first)) }, view.applied().0)?;
    Ok(Reply { permit: Some(permit), ..reply })
}

fn given(leader: Option<pb::LeaderKey>) -> Result<pb::LeaderKey, CallError> {
    leader.ok_or_else(|| {
        CallError::new(Code::Unknown, "\"leader\" field must be provided")
            .caused_by(RefusalCause::Client)
    })
}

/// Executes `operation` if the key still belongs to the leader. Returns whether it does.
async fn as_leader(
    call: &Rpc,
    leader: &pb::LeaderKey,
    operation: Operation,
) -> Result<(WriteOutcome, bool), CallError> {
    kv::allow_conditions(call)?;
    let is_same = Compare {
        range: KeyRange::one(leader.key.clone()),
        result: CompareResult::Equal,
        target: CompareTarget::Create(leader.rev),
    };
    let txn = TxnRequest { compare: vec![is_same], success: vec![operation], failure: Vec::new() };
    let done = call.execute(Command::Txn(txn)).await.map_err(queue::uncoded)?;
    let Outcome::Txn(response) = &done.outcome else {
        unreachable!("a transaction has a transaction's outcome")
    };
    let succeeded = response.succeeded;
    Ok((done, succeeded))
}
